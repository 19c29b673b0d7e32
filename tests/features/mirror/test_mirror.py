"""A sync as `dpip mirror sync` builds it."""

from __future__ import annotations

import json
import zipfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.features.mirror.syncing import sync, sync_in_running_node
from tests.features.peers.processes import fetch
from tests.features.resolve.resolving import built_sdist
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel

from dpip.features.mirror import mirror
from dpip.store.databases import Databases

pytestmark = pytest.mark.process


def upstream() -> FixtureIndex:
    index = FixtureIndex()
    index.add("thing", wheel("thing", "1.0"))
    index.add("other", wheel("other", "1.0"))
    return index


@pytest.fixture
def beside(tmp_path: Path) -> Iterator[tuple[AnyNode, FixtureIndex, Archive]]:
    """Yield a node with a file, while the node of a home `b` knows it as a peer."""
    made = wheel("thing", "1.0", size=200_000)
    with FixtureIndex() as index:
        index.add("thing", made)
        flags = ("--index-url", index.url)
        with node(tmp_path / "a", *flags) as a:
            fetch(f"{a.url}/simple/thing/")
            assert fetch(f"{a.url}/files/{made.sha256}/{made.filename}") == made.content
            with node(tmp_path / "b", *flags, "--first-contact", a.url) as b:
                until(lambda: json.loads(fetch(f"{b.url}/healthz"))["peers"])
                index.requests.clear()
                mirror.write(tmp_path / "b", {})
                yield a, index, made


def test_a_sync_downloads_from_peers(
    tmp_path: Path, beside: tuple[AnyNode, FixtureIndex, Archive]
) -> None:
    _, index, made = beside
    done, covered = sync_in_running_node(tmp_path / "b", index)
    assert covered.complete
    assert (done.files, done.from_peers, done.bytes) == (1, 1, len(made.content))
    assert index.count("/packages/") == 0


def test_a_sync_is_complete_despite_a_lying_peer(
    tmp_path: Path, beside: tuple[AnyNode, FixtureIndex, Archive]
) -> None:
    a, index, made = beside
    [held] = (a.home / "archives" / "whole").glob(f"*/{made.sha256}/*")
    held.write_bytes(made.content[:-1] + b"x")
    done, covered = sync_in_running_node(tmp_path / "b", index)
    assert covered.complete
    assert (done.files, done.from_peers) == (1, 0)
    [kept] = (tmp_path / "b" / "archives" / "whole").glob(f"*/{made.sha256}/*")
    assert kept.read_bytes() == made.content


def test_a_sync_is_complete_despite_an_unreachable_peer(
    tmp_path: Path, beside: tuple[AnyNode, FixtureIndex, Archive]
) -> None:
    a, index, _ = beside
    a.stop()
    done, covered = sync_in_running_node(tmp_path / "b", index)
    assert covered.complete
    assert (done.files, done.from_peers) == (1, 0)


def test_a_sync_does_not_ask_for_a_private_name(tmp_path: Path) -> None:
    with Databases(tmp_path) as databases:
        databases.state.set_route("thing", "private")
    mirror.write(tmp_path, {})
    with upstream() as index:
        done, _ = sync(tmp_path, index)
        assert done.files == 1
        assert index.count("/simple/thing/") == 0


def test_new_configuration_keeps_the_comments_of_the_file(tmp_path: Path) -> None:
    path = tmp_path / "mirror.toml"
    path.write_text("# Office\n[mirror]\nallow = ['a']  # for CI\nlatest = 1\n")
    table = {"allow": ["a"], "publish": "🐍", "versions": {"a": ">1"}, "sdists": False}
    mirror.write(tmp_path, table)
    assert path.read_text("utf-8").startswith("# Office\n[mirror]\nallow = ['a']  # for CI\n")
    assert mirror.read(tmp_path).table == table


@pytest.mark.parametrize("text", ["[mirror", "mirror = 1", "[other]"])
def test_new_configuration_replaces_an_invalid_file(tmp_path: Path, text: str) -> None:
    (tmp_path / "mirror.toml").write_text(text)
    mirror.write(tmp_path, {"latest": 1})
    assert mirror.read(tmp_path).table == {"latest": 1}


def mirrored(home: Path, *names: str) -> list[str]:
    """Return the releases that a mirror lists of some projects."""
    with Databases(home) as databases:
        files = [file.filename for name in names for file in databases.catalog.files(name)]
    return sorted({"-".join(name.removesuffix(".tar.gz").split("-")[:2]) for name in files})


@pytest.mark.parametrize("rule", ["", "release", "hash", "feed", "deny"])
@pytest.mark.parametrize("for_build", [False, True])
def test_a_sync_neither_builds_nor_chooses_a_forbidden_release(
    tmp_path: Path, index: FixtureIndex, rule: str, for_build: bool
) -> None:
    home, log = tmp_path / "home", tmp_path / "builds"
    bad = built_sdist(wheel("lamp", "2.0"), log)
    index.add("lamp", wheel("lamp", "1.0"), bad)
    if for_build:
        index.add("desk", built_sdist(wheel("desk", "1.0"), log, ["lamp"]))
    else:
        index.add("desk", wheel("desk", "1.0", requires=["lamp"]))
    table = {"allow": ["desk"], "with-dependencies": True, "latest": 1}
    mirror.write(home, table | {"deny": ["la*"] if rule == "deny" else []})
    if subject := {"release": "lamp==2.0", "hash": bad.sha256}.get(rule):
        assert dpip("block", subject, "--why", "steals", "--home", str(home)).returncode == 0
    if rule == "feed":
        affected = [{"package": {"ecosystem": "PyPI", "name": "lamp"}, "versions": ["2.0"]}]
        record = {"id": "MAL-2026-1", "modified": "2026-01-01T00:00:00Z", "affected": affected}
        with zipfile.ZipFile(feed := tmp_path / "feed.zip", "w") as archive:
            archive.writestr("MAL-2026-1.json", json.dumps(record))
        assert dpip("config", "set", "osv_feeds", str(feed), "--home", str(home)).returncode == 0
    done, _ = sync(home, index)
    assert (log.exists() and bad.filename in log.read_text()) == (not rule)
    assert bool(done.problems) == (rule == "deny"), done.problems
    assert ("lamp-1.0" in mirrored(home, "lamp")) == (rule not in {"", "deny"})


def test_a_dependency_in_cooldown_is_not_built(tmp_path: Path, index: FixtureIndex) -> None:
    home, log = tmp_path / "home", tmp_path / "builds"
    young = replace(built_sdist(wheel("lamp", "2.0"), log), upload_time="2999-01-01T00:00:00Z")
    index.add("lamp", wheel("lamp", "1.0"), young)
    mirror.write(home, {"allow": ["lamp"], "latest": 1, "with-dependencies": True})
    assert dpip("config", "set", "cooldown", "7d", "--home", str(home)).returncode == 0
    assert sync(home, index)[1].complete
    assert not log.exists()
    assert "lamp-1.0" in mirrored(home, "lamp")


@pytest.mark.parametrize("with_dependencies", [False, True])
def test_a_block_of_the_latest_release_does_not_empty_a_project_in_silence(
    tmp_path: Path, index: FixtureIndex, with_dependencies: bool
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    mirror.write(tmp_path, {"allow": ["lamp"], "latest": 1, "with-dependencies": with_dependencies})
    assert dpip("block", "lamp==2.0", "--why", "steals", "--home", str(tmp_path)).returncode == 0
    done, _ = sync(tmp_path, index)
    assert ("lamp-1.0" in mirrored(tmp_path, "lamp")) == with_dependencies
    assert any("blocked or in cooldown" in each for each in done.problems) != with_dependencies


@pytest.mark.parametrize(
    ("rules", "local", "expected"),
    [
        ({"allow": ["desk"], "versions": {"desk": "<2"}}, "", ["desk-1.0", "lamp-1.0"]),
        ({"requirements": ["a.txt"], "versions": {"desk": "<2"}}, "", ["desk-1.0", "lamp-1.0"]),
        (
            {"allow": ["desk"], "latest": 2},
            "+cpu",
            ["desk-1.0+cpu", "desk-2.0+cpu", "lamp-1.0", "rug-1.0"],
        ),
    ],
)
def test_a_mirror_has_the_dependencies_of_the_releases_that_it_keeps(
    tmp_path: Path, index: FixtureIndex, rules: dict[str, object], local: str, expected: list[str]
) -> None:
    for version, name in (("1.0", "lamp"), ("2.0", "rug")):
        index.add("desk", wheel("desk", version + local, requires=[name]))
        index.add(name, wheel(name, "1.0"))
    (tmp_path / "a.txt").write_text("desk")
    mirror.write(tmp_path, rules | {"with-dependencies": True})
    assert sync(tmp_path, index)[1].complete
    assert mirrored(tmp_path, "desk", "lamp", "rug") == expected


def test_dependencies_stay_while_a_project_has_no_solution(
    tmp_path: Path, index: FixtureIndex
) -> None:
    index.switches.max_age = 0
    index.add("desk", wheel("desk", "1.0", requires=["lamp", "rug"]))
    index.add("lamp", wheel("lamp", "1.0"))
    index.add("rug", wheel("rug", "1.0"))
    mirror.write(tmp_path, {"allow": ["desk"], "with-dependencies": True})
    assert sync(tmp_path, index)[1].complete
    del index.projects["rug"]
    sync(tmp_path, index)
    assert mirrored(tmp_path, "lamp", "rug") == ["lamp-1.0", "rug-1.0"]
    assert "no solution for desk" in dpip("mirror", "status", "--home", str(tmp_path)).stdout


def test_a_mirror_is_complete_only_after_a_sync_with_its_rules(tmp_path: Path) -> None:
    status = ("mirror", "status", "--home", str(tmp_path))
    with upstream() as index:
        for names in (["thing"], ["thing", "other"]):
            mirror.write(tmp_path, {"allow": names})
            assert dpip(*status).returncode == 1
            sync(tmp_path, index)
            assert dpip(*status).returncode == 0


def test_a_new_upstream_is_synced_whatever_its_serials_are(tmp_path: Path) -> None:
    mirror.write(tmp_path, {"allow": ["t*"]})
    with upstream() as former, upstream() as new:
        new.add("thing", wheel("thing", "2.0"))
        sync(tmp_path, former)
        assert sync(tmp_path, new)[1].complete
    assert mirrored(tmp_path, "thing") == ["thing-1.0", "thing-2.0"]


def test_a_routed_project_is_not_missing_from_a_mirror(tmp_path: Path) -> None:
    mirror.write(tmp_path, {"allow": ["thing"]})
    with upstream() as index, upstream() as own:
        with Databases(tmp_path) as databases:
            databases.state.set_route("other", own.url)
        with node(tmp_path, "--index-url", index.url) as running:
            assert b"other-1.0" in fetch(f"{running.url}/simple/other/")
        assert sync(tmp_path, index)[1].complete
    assert "missing" not in dpip("mirror", "status", "--home", str(tmp_path)).stdout


def test_a_denied_project_is_not_taken_for_a_deleted_one(tmp_path: Path) -> None:
    mirror.write(tmp_path, {})
    with upstream() as index, node(tmp_path, "--index-url", index.url) as running:
        sync_in_running_node(tmp_path, index)
        mirror.write(tmp_path, {"deny": ["thing"]})
        running.run_tasks("changes of other processes")
        assert running.ask("/simple/thing/").status == 404
        _, covered = sync_in_running_node(tmp_path, index)
    assert (covered.gone, covered.projects) == ({"filtered": 1}, 1)
