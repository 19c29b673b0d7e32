"""A home of which one file was lost or damaged: what was private stays so, and a node runs.

The home was used: it has a published index, an upload, a route, a package that is kept as a
recipe, and an identity in the network.
"""

from __future__ import annotations

import json
import os
import shutil
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from tests.contract.make_home import PRIVATE, RECIPE, WHOLE, fetch, fill
from tests.features.peers.processes import page
from tests.features.peers.processes import rid as rid_of
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.wheels import wheel

from dpip.base.errors import DpipError
from dpip.store.backup import backup

pytestmark = pytest.mark.process

NAMES = ("acme-tool", "secret-thing")


def emptied(path: Path) -> None:
    path.write_bytes(b"")


def halved(path: Path) -> None:
    os.truncate(path, path.stat().st_size // 2)


def rubbish(path: Path) -> None:
    path.write_bytes(b"\xff\x00rubbish" * 1000)


ESSENTIAL = ("cache.db", "state.db", "blocks/index.sqlite", "keys/self.pem",
             "koi/identity.json", "koi/identity.pem")  # fmt: skip
ALL = [pytest.param(damage, (), marks=pytest.mark.full) for damage in (emptied, halved, rubbish)]


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as opened:
        for archive in (RECIPE, WHOLE, *(wheel(name, "99") for name in NAMES)):
            opened.add(archive.filename.split("-")[0].replace("_", "-"), archive)
        yield opened


@pytest.fixture
def used(tmp_path: Path, index: FixtureIndex) -> Path:
    """Return a home that was used by a node that was killed: logs of databases are left."""
    home = tmp_path / "used"
    (tmp_path / "facts.json").write_text(json.dumps(fill(home, index)))
    with node_process(home, "--index-url", index.url) as running:
        fetch(running.url, "warm")
        rid_of(running.url)
        running.kill()
    return home


def problems(home: Path, name: str, index: FixtureIndex) -> Iterator[str]:
    """Start a node on a home whose file `name` is damaged; yield what is not as it must be."""
    rid = json.loads((home.parent / "facts.json").read_text())["rid"]
    index.requests.clear()
    try:
        with node(home, "--index-url", index.url) as running:
            for archive in (RECIPE, WHOLE):
                try:
                    served = fetch(running.url, archive.filename.split("-")[0])
                except urllib.error.HTTPError as error:
                    with error:
                        served = error.read()
                if served != archive.content:
                    yield f"{archive.filename} is not served: {served[:300]!r}"
            private = page(running.url, "acme-tool")
            page(running.url, "secret-thing")
            found = rid_of(running.url)
            running.run_tasks()
            running.stop()
        log = (home / "node.log").read_text("utf-8", "replace")
        if "Traceback" in log:
            yield f"traceback in the log: {log[-1500:]}"
        if found != rid and not (found and name == "koi/identity.pem"):
            yield f"in the network as {found!r}"
        if not private and name not in log:
            yield "the private package is gone, and the log does not say why"
    except DpipError as error:
        if name not in error.message + error.hint:
            yield f"refused to start: {error.message}"
    for request in index.requests:
        if any(word in str(request) for word in NAMES):
            yield f"asked upstream: {request}"


@pytest.mark.full
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("damage", "names"), [(emptied, ESSENTIAL), *ALL])
def test_node_survives_any_single_damaged_file(
    damage: Callable[[Path], None],
    names: tuple[str, ...],
    used: Path,
    index: FixtureIndex,
    tmp_path: Path,
) -> None:
    found = {}
    files = (path.relative_to(used).as_posix() for path in used.rglob("*") if path.is_file())
    others = (name for name in files if "/whole/" not in name and not name.endswith("-shm"))
    for name in names or sorted(others):
        home = tmp_path / "home"
        shutil.copytree(used, home)
        (home / "node.log").unlink()
        if not (home / name).exists():
            (home / name).touch()
        damage(home / name)
        if here := list(problems(home, name, index)):
            found[name] = here
        shutil.rmtree(home)
    assert not found, "\n".join(f"{name}: {'; '.join(what)}" for name, what in found.items())


@pytest.mark.full_except("unlink")
@pytest.mark.parametrize("damage", [Path.unlink, rubbish])
def test_a_home_without_its_state_is_refused_until_a_backup_is_restored(
    damage: Callable[[Path], None], used: Path, index: FixtureIndex, tmp_path: Path
) -> None:
    backup(used, tmp_path / "home.tar")
    damage(used / "state.db")
    index.requests.clear()
    known = {"DPIP_HOME": str(used), "DPIP_INDEX_URL": index.url, "DPIP_PORT": "0"}
    download = ("download", "acme-tool", "-d", str(tmp_path))
    for argv in (("node", "run"), ("resolve", "secret-thing"), download):
        done = dpip(*argv, **known)
        assert (done.returncode, "dpip node restore" in done.stderr) == (3, True), done.stderr
    used.rename(tmp_path / "damaged")
    assert dpip("node", "restore", str(tmp_path / "home.tar"), **known).returncode == 0
    with node(used, "--index-url", index.url) as running:
        assert fetch(running.url, "acme-tool") == PRIVATE.content
    assert not [one for one in index.requests if any(name in str(one) for name in NAMES)]


def test_empty_files_of_a_killed_start_are_harmless(tmp_path: Path, index: FixtureIndex) -> None:
    home = tmp_path / "home"
    (home / "koi").mkdir(parents=True)
    for name in ("cache.db", "state.db", "koi/ledger.sqlite3", "koi/identity.json"):
        (home / name).touch()
    with node(home, "--index-url", index.url) as running:
        assert fetch(running.url, "warm") == WHOLE.content
        assert rid_of(running.url)
