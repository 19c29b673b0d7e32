"""Each kind of index with each command, with and without a running node, online and offline.

One home has a package from each kind of index. It is built once, and copied for each state. Every
command must see all five, and send no request when the home is offline.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import shutil
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from tests.features.peers.processes import filenames
from tests.ipfs.trees import write_tree
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.uploading import token, upload
from tests.lib.wheels import Archive, wheel

from dpip import settings
from dpip.__main__ import main
from dpip.client.node import control, queries
from dpip.features.published import ipfs_content
from dpip.ipc.process import read_record
from dpip.ipfs import CID
from dpip.store.catalog.records import PageRecord
from dpip.store.databases import Databases

pytestmark = [pytest.mark.process, pytest.mark.timeout(900)]

KINDS = ("upstream", "extra", "routed", "private", "followed")
WHEELS = {kind: wheel(kind, "1.0", size=2000) for kind in KINDS}
"""The package of each kind of index has its name."""
NOT_MIRRORED = {
    "extra": "only the owner may read it",
    "routed": "it may be a company's",
    "private": "it is for readers only",
}
NO_SENSE = {
    "mirror, offline": "a sync downloads, so it is refused",
    "prefetch, offline": "a download is refused; only --check works",
    "gc, private": "an upload has no other source, so it stays",
    "verify, private": "an upload cannot be downloaded again, so its loss is not repaired",
}
"""Cells in which a command must not do its work. They check that it does not."""


class Done(NamedTuple):
    code: int
    out: str
    err: str


def run(*argv: str, code: int | None = 0) -> Done:
    with (
        contextlib.redirect_stdout(io.StringIO()) as out,
        contextlib.redirect_stderr(io.StringIO()) as err,
    ):
        done = Done(main(list(argv)), out.getvalue(), err.getvalue())
    assert code in {None, done.code}, done
    return done


def ask(*argv: str, code: int = 0) -> Any:
    return json.loads(run(*argv, "--json", code=code).out)


@dataclass
class AllIndexes:
    """The indexes, and the home that has all their packages."""

    indexes: dict[str, FixtureIndex]
    home: Path

    @property
    def extra(self) -> tuple[str, str]:
        return "--extra-index-url", self.indexes["extra"].url

    def requests(self) -> list[str]:
        return [seen.path for index in self.indexes.values() for seen in index.requests]

    def forget_requests(self) -> None:
        for index in self.indexes.values():
            index.requests.clear()

    def download(self, folder: Path, *names: str) -> list[str]:
        """Run pip through dpip; return the kinds whose wheels arrived intact."""
        done = dpip("download", "--no-cache-dir", "-d", str(folder), *self.extra, *names)
        assert done.returncode == 0, done.stderr
        files = {path.read_bytes() for path in folder.iterdir()}
        return [kind for kind in KINDS if WHEELS[kind].content in files]


def isolate(patch: pytest.MonkeyPatch, folder: Path, upstream: FixtureIndex) -> None:
    for name in [name for name in os.environ if name.startswith(("DPIP_", "PIP_", "UV_"))]:
        patch.delenv(name)
    patch.setenv("PIP_CONFIG_FILE", os.devnull)
    patch.setenv("PIP_INDEX_URL", upstream.url)
    patch.setenv("PIP_DISABLE_PIP_VERSION_CHECK", "1")
    patch.setenv("PIP_CACHE_DIR", str(folder / "pip-cache"))
    patch.setenv("XDG_CACHE_HOME", str(folder / "cache"))
    patch.setenv("DPIP_HOME", str(folder / "home"))


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AllIndexes]:
    folder = tmp_path_factory.mktemp("world")
    with contextlib.ExitStack() as stack:
        indexes = {kind: stack.enter_context(FixtureIndex()) for kind in KINDS if kind != "private"}
        for kind, index in indexes.items():
            index.add(kind, WHEELS[kind])
        indexes["upstream"].switches.serial = None
        made = AllIndexes(indexes, folder / "home")
        with pytest.MonkeyPatch.context() as patch:
            isolate(patch, folder, indexes["upstream"])
            patch.setenv("DPIP_HOME", str(folder / "publisher"))
            source = ("--index-url", indexes["followed"].url)
            run("mirror", "init", *source, "--allow", "followed", "--publish", "team")
            name = ask("mirror", "sync")["published"]["name"]
            publisher = stack.enter_context(node(folder / "publisher", "--offline"))
            patch.setenv("DPIP_HOME", str(made.home))
            run("config", "set", "index_url", indexes["upstream"].url)
            run("config", "set", "port", "0")
            run("rules", "route", "set", "routed", indexes["routed"].url)
            run("index", "use", f"{name}@{publisher.url}")
            with node(made.home) as running:
                run("index", "refresh", "--wait")
                assert upload(running, token(running), WHEELS["private"])[0] == 200
                assert made.download(folder / "first", *KINDS) == list(KINDS)
        yield made


@dataclass
class Cell:
    """A copy of the home in one of the four states."""

    world: AllIndexes
    folder: Path
    has_node: bool
    offline: bool

    @property
    def home(self) -> Path:
        return self.folder / "home"

    def enter_state(self) -> None:
        """Start or stop the node, which the last command may have started."""
        is_running = read_record(self.home) is not None
        if is_running and not self.has_node:
            control.stop(self.home)
        elif self.has_node and not is_running:
            run("node", "start")

    def stored(self, archive: Archive) -> list[Path]:
        return list(self.home.glob(f"*/whole/*/{archive.sha256}/*"))

    def resolve(self, *argv: str, code: int | None = 0) -> Done:
        options = ("--no-cache", "--no-annotate", *self.world.extra)
        return run("resolve", *options, *argv, code=code)


def check_install(cell: Cell) -> None:
    assert cell.world.download(cell.folder / "installed", *KINDS) == list(KINDS)
    assert not [path for path in cell.world.requests() if path.endswith(".whl")]


def check_resolve(cell: Cell) -> None:
    pins = sorted(f"{kind}==1.0" for kind in KINDS)
    assert cell.resolve("--offline", *KINDS).out.split() == pins
    cell.resolve("--offline", "unknown", code=1)
    assert not cell.world.requests()
    assert cell.resolve(*KINDS).out.split() == pins
    lock = cell.resolve("--format", "pylock", "upstream", "extra", "routed").out
    for kind in ("upstream", "extra", "routed"):
        assert f"{cell.world.indexes[kind].origin}/packages/" in lock, kind
    named = run("resolve", "--no-cache", "-i", cell.world.indexes["extra"].url, "extra")
    assert "extra==1.0" in named.out
    assert not [path for path in cell.world.requests() if path.endswith(".whl")]


def check_prefetch(cell: Cell) -> None:
    project = cell.folder / "project"
    project.mkdir()
    (project / "requirements.txt").write_text("\n".join((" ".join(cell.world.extra), *KINDS)))
    assert ask("prefetch", "--check", str(project))["projects"][0]["missing"] == []
    if cell.offline:
        refused = run("prefetch", str(project), code=2)
        assert "offline" in refused.err, NO_SENSE["prefetch, offline"]
    else:
        assert ask("prefetch", str(project))["files"] == []


def check_verify(cell: Cell) -> None:
    assert ask("store", "verify")["archives"] == len(KINDS)
    for kind, archive in WHEELS.items():
        assert ask("store", "verify", kind)["archives"] == 1, kind
        [path] = cell.stored(archive)
        path.chmod(0o600)
        path.write_bytes(archive.content[:-1] + b"!")
    names = {archive.filename for archive in WHEELS.values()}
    assert {one["name"] for one in ask("store", "verify", code=1)["findings"]} == names
    repaired = json.loads(run("store", "verify", "--repair", "--json", code=None).out)["findings"]
    left = {one["name"] for one in repaired if not one["repaired"]}
    assert left <= {WHEELS["private"].filename}, NO_SENSE["verify, private"]
    # Not even a repair deletes the file of an upload.
    assert [kind for kind in KINDS if cell.stored(WHEELS[kind])] == ["private"]
    after = json.loads(run("store", "verify", "--json", code=len(left)).out)["findings"]
    assert {one["name"] for one in after} == left
    assert not cell.world.requests()
    if not cell.offline:
        again = [kind for kind in KINDS if kind != "private"]
        assert cell.world.download(cell.folder / "repaired", *again) == again


def check_pin_and_gc(cell: Cell) -> None:
    for kind, archive in WHEELS.items():
        for what in (archive.sha256, kind, archive.filename):
            assert len(ask("store", "pin", what)["pinned"]) == 1, what
    assert ask("store", "gc", "--cache", "--grace", "0")["archives"] == 0
    assert ask("store", "verify")["archives"] == len(KINDS)
    run("store", "unpin", *KINDS)
    assert ask("store", "gc", "--cache", "--grace", "0")["archives"] == len(KINDS) - 1
    assert [kind for kind in KINDS if cell.stored(WHEELS[kind])] == ["private"], NO_SENSE[
        "gc, private"
    ]
    assert ask("store", "verify")["archives"] == 1


def check_block(cell: Cell) -> None:
    cell.resolve(*KINDS)
    cell.enter_state()
    for kind in KINDS:
        run("block", f"{kind}==1.0", "--why", f"{kind} steals")
    for kind in KINDS:
        assert f"{kind} steals" in cell.resolve(kind, code=1).err
        cell.resolve("--offline", kind, code=1)
    run("resolve", "--no-cache", "-i", cell.world.indexes["extra"].url, "extra", code=1)


def check_mirror(cell: Cell) -> None:
    run("mirror", "init", *(f"--allow={kind}" for kind in KINDS), "--publish", "all", "--yes")
    if cell.offline:
        assert "offline" in run("mirror", "sync", code=2).err, NO_SENSE["mirror, offline"]
    else:
        assert ask("mirror", "sync")["stored"] >= 2
        asked = [seen.path for seen in cell.world.indexes["upstream"].requests]
        assert not [path for path in asked if "private" in path or "routed" in path]
    listed = published(cell)
    assert listed == [kind for kind in KINDS if kind not in NOT_MIRRORED], NOT_MIRRORED


def published(cell: Cell) -> list[str]:
    """Publish the home; return the kinds whose wheels are anywhere in its index."""
    root = ask("index", "publish", "--key", "self")["root"].removeprefix("/ipfs/")
    shutil.rmtree(cell.folder / "published", ignore_errors=True)
    with ipfs_content.opened(settings.load()) as content:
        write_tree(content, CID.parse(root), cell.folder / "published")
    files = {path.read_bytes() for path in (cell.folder / "published").rglob("*.whl")}
    return [kind for kind in KINDS if WHEELS[kind].content in files]


Check = Callable[[Cell], None]
COMMANDS: dict[str, tuple[Check, ...]] = {
    "use": (check_install, check_resolve, check_prefetch, check_mirror, check_block),
    "verify": (check_verify,),
    "pin, gc": (check_pin_and_gc,),
}
"""The checks of a row share a copy of the home, because starting a node takes the most time."""


@pytest.fixture
def cell(world: AllIndexes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cell]:
    isolate(monkeypatch, tmp_path, world.indexes["upstream"])
    monkeypatch.chdir(tmp_path)
    shutil.copytree(world.home, tmp_path / "home")
    made = Cell(world, tmp_path, has_node=False, offline=False)
    world.forget_requests()
    yield made
    made.has_node = False
    made.enter_state()


@pytest.mark.full_except("use-running-offline")
@pytest.mark.parametrize("network", ["online", "offline"])
@pytest.mark.parametrize("state", ["running", "stopped"])
@pytest.mark.parametrize("row", COMMANDS)
def test_commands_see_every_kind_of_index(cell: Cell, row: str, state: str, network: str) -> None:
    cell.has_node, cell.offline = state == "running", network == "offline"
    run("config", "set", "offline", str(cell.offline))
    for check in COMMANDS[row]:
        cell.enter_state()
        cell.world.forget_requests()
        check(cell)
        assert not (cell.offline and cell.world.requests()), check.__name__


def test_metrics_and_status_count_every_archive(cell: Cell) -> None:
    with node(cell.home) as running:
        before = ask("status")
        cell.world.download(cell.folder / "again", "upstream", "extra")
        with urllib.request.urlopen(f"{running.url}/metrics", timeout=60) as response:
            metrics = response.read().decode()
        after = ask("status")
    assert f"dpip_archives {len(KINDS)}.0" in metrics
    saved = after["savings"]["saved_bytes"] - before["savings"]["saved_bytes"]
    assert saved == len(WHEELS["upstream"].content) + len(WHEELS["extra"].content)


@pytest.mark.full
def test_file_of_the_owner_is_published_only_once_upstream_has_sent_it(cell: Cell) -> None:
    upstream = cell.world.indexes["upstream"]
    upstream.add("extra", WHEELS["extra"])
    try:
        # Expire upstream's 404 from a moment ago.
        with Databases(cell.home) as databases:
            databases.catalog.put_absence(PageRecord("extra", 1.0, absent=True)).result()
        run("node", "start")
        assert filenames(queries.running(cell.home).url, "extra") == [WHEELS["extra"].filename]
        assert not [r for r in upstream.requests if "extra" in r.path and ".whl" in r.path]
        assert published(cell) == ["upstream", "followed"], "a page can list any hash"
        cell.enter_state()
        run("mirror", "init", "--allow", "extra", "--yes")
        assert ask("mirror", "sync")["round"]["files"] == 1
        assert "extra" in published(cell)
    finally:
        del upstream.projects["extra"]


def test_resolve_sees_a_stopped_home_without_rules(
    cell: Cell, monkeypatch: pytest.MonkeyPatch
) -> None:
    run("config", "unset", "followed_indexes")
    (links := cell.folder / "links").mkdir()
    (links / (local := wheel("local", "2.0")).filename).write_bytes(local.content)
    monkeypatch.setenv("PIP_FIND_LINKS", str(links))
    found = cell.resolve("--offline", "upstream", "extra", "local").out
    assert found.split() == ["extra==1.0", "local==2.0", "upstream==1.0"]
    assert not cell.world.requests()
