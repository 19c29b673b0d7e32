"""A mirror that calls itself complete has what its rules select, and nothing unusable."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
from tests.features.mirror.syncing import sync
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import Archive, wheel

from dpip.features.mirror import mirror
from dpip.features.mirror.gaps import gaps
from dpip.store.databases import Databases

pytestmark = pytest.mark.process


@dataclass
class PartlyListed(FixtureIndex):
    """Has the pages of the projects in `unlisted`, but leaves them out of its list."""

    unlisted: set[str] = field(default_factory=set)

    def root(self) -> tuple[str, bytes]:
        listed = {name: [] for name in self.projects if name not in self.unlisted}
        return FixtureIndex(self.switches, listed).root()


@pytest.fixture
def index() -> Iterator[PartlyListed]:
    with PartlyListed() as made:
        made.add("desk", wheel("desk", "1.0", requires=["lamp"]))
        made.add("lamp", wheel("lamp", "1.0"))
        made.add("rug", wheel("rug", "1.0"))
        yield made


def versions(home: Path, name: str) -> list[str]:
    with Databases(home) as databases:
        return sorted(filename.split("-")[1] for filename in databases.catalog.file_urls(name))


def for_platform(archive: Archive, tag: str) -> Archive:
    return replace(archive, filename=archive.filename.replace("-any.", f"-{tag}."))


@pytest.mark.parametrize("unlisted", ["lamp rug", "desk lamp rug"])
def test_the_list_only_expands_patterns(index: PartlyListed, tmp_path: Path, unlisted: str) -> None:
    index.unlisted = set(unlisted.split())
    mirror.write(tmp_path, {"allow": ["desk", "rug", "des*", "tpyo"], "with-dependencies": False})
    assert sync(tmp_path, index)[1].complete
    assert mirror.unknown_projects(tmp_path) == ["tpyo"]
    mirror.write(tmp_path, {"allow": ["desk", "rug", "des*"], "with-dependencies": True})
    sync(tmp_path, index)
    index.add("rug", wheel("rug", "2.0"))
    assert sync(tmp_path, index)[1].complete
    stored = [versions(tmp_path, name) for name in ("desk", "lamp", "rug")]
    assert stored == [["1.0"], ["1.0"], ["1.0", "2.0"]]


def test_a_project_that_has_left_the_list_is_asked_for_until_it_is_gone(
    index: PartlyListed, tmp_path: Path
) -> None:
    mirror.write(tmp_path, {"allow": ["l*"]})
    sync(tmp_path, index)
    index.unlisted = {"lamp"}
    assert sync(tmp_path, index)[1].complete
    assert versions(tmp_path, "lamp") == ["1.0"]
    pages = [seen for seen in index.requests if seen.path == "/simple/lamp/"]
    assert ["no-cache" in seen.headers["cache-control"] for seen in pages] == [False, True]
    index.status["lamp"] = ("quarantined", None)
    sync(tmp_path, index)
    assert versions(tmp_path, "lamp") == []
    del index.projects["lamp"]
    assert sync(tmp_path, index)[1].complete
    asked = index.count("/simple/lamp/")
    sync(tmp_path, index)
    assert index.count("/simple/lamp/") == asked


def test_a_machine_gets_the_wheels_of_its_dependencies(index: PartlyListed, tmp_path: Path) -> None:
    index.projects["lamp"] = [for_platform(wheel("lamp", "1.0"), "manylinux2014_aarch64")]
    rules = {"allow": ["desk"], "with-dependencies": True, "platforms": ["linux_aarch64"]}
    mirror.write(tmp_path, rules)
    assert sync(tmp_path, index)[1].complete
    assert versions(tmp_path, "lamp") == ["1.0"]


def test_a_named_project_without_a_file_is_a_problem(index: PartlyListed, tmp_path: Path) -> None:
    index.projects["rug"] = [for_platform(wheel("rug", "1.0"), "win_amd64")]
    mirror.write(tmp_path, {"allow": ["rug"], "platforms": ["linux"]})
    covered = sync(tmp_path, index)[1]
    assert not covered.complete
    assert "no file of rug is mirrored" in covered.problems[0]
    (tmp_path / "r.txt").write_text("rug; sys_platform == 'win32'\nlamp\n")
    mirror.write(tmp_path, {"requirements": ["r.txt"], "platforms": ["linux"]})
    assert sync(tmp_path, index)[1].complete


def test_an_absent_dependency_is_a_problem(tmp_path: Path) -> None:
    mirror.write(tmp_path, {"allow": ["desk"], "with-dependencies": True})
    closure = {"lamp": frozenset({"lamp-1.0.tar.gz"})}
    with Databases(tmp_path) as databases:
        [problem] = gaps(mirror.read(tmp_path).selection, closure, databases)
    assert "lamp-1.0.tar.gz, which the mirror lacks" in problem


def test_latest_lists_no_release_without_its_dependencies(
    index: PartlyListed, tmp_path: Path
) -> None:
    index.add("lamp", wheel("lamp", "0.9", requires=["rug"]))
    index.add("desk", wheel("desk", "0.9", requires=["rug>5"]), wheel("desk", "0.8"))
    mirror.write(tmp_path, {"allow": ["desk"], "with-dependencies": True, "latest": 2})
    assert sync(tmp_path, index)[1].complete
    assert (versions(tmp_path, "desk"), versions(tmp_path, "lamp")) == (["0.8", "1.0"], ["1.0"])


def test_latest_leaves_no_python_without_a_release(index: PartlyListed, tmp_path: Path) -> None:
    index.add("rug", wheel("rug", "2.0", requires_python=">=3.14"))
    options = "--allow", "rug", "--latest", "1", "--python", "3.12", "--python", "3.14"
    with node(tmp_path, "--index-url", index.url):
        home = {"DPIP_HOME": str(tmp_path)}
        dpip("mirror", "init", *options, **home).check_returncode()
        dpip("mirror", "sync", **home).check_returncode()
        assert versions(tmp_path, "rug") == ["1.0", "2.0"]
        dpip("block", "rug==1.0", "--why", "drill", **home).check_returncode()
        done = dpip("mirror", "sync", **home)
    assert "rug for some Python or platform are blocked" in done.stdout + done.stderr
