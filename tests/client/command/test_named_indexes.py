"""An index that the user names is used as without dpip."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import node
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.process, pytest.mark.promise(name="private-names")]

PLAIN = "1.17.0"
NAMED = "0.0.7"
PIP = (sys.executable, "-m", "pip", "download", "--no-deps", "--no-cache-dir", "-d", "out")


@dataclass
class TwoIndexes:
    """A project's folder, and two indexes with different versions of six."""

    machine: Machine
    upstream: FixtureIndex
    named: FixtureIndex

    @property
    def folder(self) -> Path:
        return self.machine.project

    def dpip(self, *argv: str | Path, **environ: str) -> str:
        """Run a command; return the version of six that it takes, and whom it asked."""
        for index in (self.upstream, self.named):
            index.requests.clear()
        done = self.machine.dpip(*argv, code=0, **environ)
        found = [path.name.split("-")[1] for path in (self.folder / "out").glob("*.whl")]
        for path in (self.folder / "out").glob("*.whl"):
            path.unlink()
        asked = {"node": self.upstream, "named": self.named}
        names = [name for name, index in asked.items() if index.count("/simple/six/")]
        return f"{(found or [done.stdout.strip().rpartition('==')[2]])[0]} from {','.join(names)}"


@pytest.fixture
def place(tmp_path: Path) -> Iterator[TwoIndexes]:
    folder = tmp_path / "project"
    machine = Machine.create(tmp_path, HOME=str(folder))
    with FixtureIndex() as upstream, FixtureIndex() as named:
        upstream.add("six", wheel("six", PLAIN))
        named.add("six", wheel("six", NAMED))
        (folder / "named.txt").write_text(f"--index-url {named.url}\nsix\n")
        (folder / "outer.txt").write_text("-r named.txt\n")
        (folder / "in.txt").write_text("six\n")
        with node(machine.data, "--index-url", upstream.url, DPIP_PAGE_MAX_AGE="0"):
            yield TwoIndexes(machine, upstream, named)


@pytest.mark.full
def test_pip_asks_only_the_index_that_is_named(place: TwoIndexes) -> None:
    url, download = place.named.url, PIP[3:]
    assert place.dpip(*download, "six") == f"{PLAIN} from node"
    assert place.dpip("run", "--", *PIP, "six") == f"{PLAIN} from node"
    both = f"{PLAIN} from node,named"
    assert place.dpip(*download, "six", PIP_EXTRA_INDEX_URL=url) == both
    only = f"{NAMED} from named"
    assert place.dpip(*download, "-i", url, "six") == only
    assert place.dpip(*download, f"--index-url={url}", "six") == only
    assert place.dpip(*download, "-r", "outer.txt") == only
    assert place.dpip(*download, "six", PIP_INDEX_URL=url) == only
    assert place.dpip("run", "--", *PIP, "-i", url, "six") == only
    assert place.dpip(*download, "--extra-index-url", url, "six") == both
    (place.folder / "links").mkdir()
    made = wheel("six", "0.1")
    (place.folder / "links" / made.filename).write_bytes(made.content)
    for argv, environ in ((["--no-index"], {}), ([], {"PIP_NO_INDEX": "1"})):
        found = place.dpip(*download, *argv, "--find-links", "links", "six", **environ)
        assert found == "0.1 from "


def test_uv_asks_only_the_index_that_is_named(place: TwoIndexes) -> None:
    url = place.named.url
    uv = ("run", "--", programs.require("uv"), "pip", "compile", "-q", "--no-header", "--no-cache",
          "--no-annotate")  # fmt: skip
    assert place.dpip(*uv, "in.txt") == f"{PLAIN} from node"
    assert place.dpip(*uv, "--no-config", "in.txt") == f"{PLAIN} from node"
    only = f"{NAMED} from named"
    assert place.dpip(*uv, "in.txt", UV_INDEX=url) == only
    for option in ("-i", "--index-url", "--default-index", "--index", "--extra-index-url"):
        assert place.dpip(*uv, option, url, "in.txt") == only
    assert place.dpip(*uv, "outer.txt") == only
    for variable in ("UV_INDEX_URL", "UV_DEFAULT_INDEX"):
        assert place.dpip(*uv, "in.txt", **{variable: url}) == only
    for path, text in (
        ("uv.toml", f'index-url = "{url}"'),
        ("uv.toml", f'[[index]]\nurl = "{url}"\ndefault = true'),
        ("pyproject.toml", f'[[tool.uv.index]]\nurl = "{url}"\ndefault = true'),
        (".config/uv/uv.toml", f'[pip]\nindex-url = "{url}"'),
    ):
        file = place.folder / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        assert place.dpip(*uv, "in.txt") == only, text
        file.unlink()
    (place.folder / "own.toml").write_text(f'index-url = "{url}"')
    assert place.dpip(*uv, "--config-file", "own.toml", "in.txt") == only


def test_resolve_asks_only_the_index_that_is_named(place: TwoIndexes) -> None:
    resolve = ("resolve", "--no-cache", "-q")
    assert place.dpip(*resolve, "six").startswith(PLAIN)
    for argv in (["-i", place.named.url, "six"], ["-r", "outer.txt"]):
        found = place.dpip(*resolve, *argv)
        assert found.startswith(NAMED)
        assert found.endswith("from named")
