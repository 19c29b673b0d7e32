"""A quarantine works as a block does, lasts until its index ends it, and covers only its files."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from tests.faults.disks import lose_cache
from tests.features.guard.records import ask, command, path_of, proxied
from tests.features.peers.processes import filenames, page
from tests.features.prefetch.prefetching import requirements
from tests.features.team.office import BAD, Office, in_office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.stand_ins import raising
from tests.node.index.deleted_release import (
    FORGED,
    GONE,
    OLD,
    download,
    home,
    index,
    uv_install,
    uv_sync,
)

from dpip.base.errors import DiskFull
from dpip.features.private.recovery import recover
from dpip.store.databases import Databases
from dpip.store.quarantine import Quarantine
from dpip.store.state import quarantine_table

__all__ = ["home", "index"]  # fixtures
pytestmark = pytest.mark.process
STATUS = ("quarantined", "steals keys")


@pytest.fixture
def extra() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        yield fixture


@pytest.fixture
def uv_cache(index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.delenv("UV_NO_CACHE")
    monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "uv-cache"))
    return tmp_path / "uv-cache"


def quarantine(index: FixtureIndex, running: LocalNode) -> None:
    index.status["demo"] = STATUS
    assert not filenames(running.url, "demo")


def succeeds(*argv: str) -> None:
    done = dpip(*argv)
    assert (done.returncode, "quarantine" in done.stderr) == (0, False), done.stderr


@pytest.mark.promise(name="blocks")
@pytest.mark.full_except("upstream")
@pytest.mark.parametrize("source", ["upstream", "extra"])
def test_a_quarantine_holds_in_uvs_cache_and_after_the_loss_of_the_catalog(
    *,
    index: FixtureIndex,
    extra: FixtureIndex,
    home: Path,
    tmp_path: Path,
    uv_cache: Path,
    source: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    if source == "extra":
        index = extra
        index.add("demo", GONE)
        monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
    sync = uv_sync(index, tmp_path)[:-1]
    with node(home):
        succeeds(*sync)
        shutil.copytree(uv_cache, "saved", symlinks=True)
        shutil.rmtree(".venv")
        index.status["demo"] = STATUS
        assert "steals keys" in dpip("download", "-i", index.url, "demo").stderr
        assert subprocess.run([*sync[2:], "--offline"], check=False).returncode
    del index.projects["demo"]
    lose_cache(home)
    shutil.rmtree(uv_cache)
    Path("saved").rename(uv_cache)
    with node(home):
        done = dpip(*sync)
        assert (bool(done.returncode), "steals keys" in done.stderr) == (True, True), done.stderr
        assert not list(Path(".venv").rglob("demo*"))
        # The lock file is enough to notice the end.
        index.status.clear()
        index.add("demo", GONE)
        assert dpip(*sync).returncode == 0


@pytest.mark.promise(name="blocks")
def test_only_a_newer_page_of_that_index_ends_it_and_deleted_files_stay_blocked(
    index: FixtureIndex, extra: FixtureIndex, home: Path
) -> None:
    extra.add("demo", OLD, GONE)
    with node(home) as running:
        download(running)
        command(home, "store", "pin", "demo")
        index.switches.serial = 5
        quarantine(index, running)
    lose_cache(home)
    index.status.clear()
    index.switches.serial = 4
    with node(home) as running:
        assert proxied(running, f"{extra.url}demo/", extra.url)[0] == 200
        assert not filenames(running.url, "demo")
        assert index.url in command(home, "rules", "explain", "demo")
    with node(home, DPIP_INDEX_URL=extra.url) as running:
        assert not filenames(running.url, "demo")
    index.switches.serial = 6
    index.projects["demo"].remove(GONE)
    for _ in range(2):
        with node(home) as running:
            assert filenames(running.url, "demo") == [OLD.filename]
            assert ask(running.url + path_of(OLD))[0] == 200
            assert ask(running.url + path_of(GONE))[0] == 403
        lose_cache(home)
    [listed] = command(home, "rules", "--json")
    assert (listed["action"], listed["files"]) == ("quarantine", [GONE.filename])


def test_it_applies_to_the_very_first_page(
    extra: FixtureIndex, index: FixtureIndex, home: Path
) -> None:
    """pip ignores the status, and would choose a listed file."""
    with node(home) as running:
        for each in (extra, index):
            each.projects["demo"] = [GONE]
            each.status["demo"] = STATUS
            status, body = proxied(running, f"{each.url}demo/", each.url)
            assert (status, GONE.filename.encode() in body) == (200, False)


def test_a_recovered_state_gets_it_from_the_catalog(index: FixtureIndex, home: Path) -> None:
    with node(home) as running:
        download(running)
        quarantine(index, running)
    (home / "state.db").unlink()
    assert recover(home, "alice")
    assert "quarantine of demo" in command(home, "rules")


@pytest.mark.full
def test_a_snapshot_does_not_end_it(index: FixtureIndex, home: Path, tmp_path: Path) -> None:
    project = requirements(tmp_path / "project", "demo==2.0\n")
    with node(home) as running:
        succeeds("snapshot", "create", str(project), "-o", "demo.car")
        quarantine(index, running)
        del index.projects["demo"]
        assert dpip("snapshot", "use", "demo.car").returncode == 0
        assert not (page(running.url, "demo") or {}).get("files")
        assert ask(running.url + path_of(GONE))[0] == 403


@pytest.mark.promise(name="blocks")
def test_an_extra_index_cannot_quarantine_upstreams_project(
    index: FixtureIndex, extra: FixtureIndex, home: Path, tmp_path: Path, uv_cache: Path
) -> None:
    """It has sent the very same file, and the node has not seen upstream's page yet."""
    sync = uv_sync(index, tmp_path)[:-1]
    extra.add("demo", GONE)
    page_url, file_url = f"{extra.url}demo/", f"{extra.origin}/packages/{GONE.filename}"
    with node(home) as running:
        assert proxied(running, page_url, extra.url)[0] == 200
        assert proxied(running, file_url, extra.url)[0] == 200
        extra.status["demo"] = STATUS
        assert GONE.filename.encode() not in proxied(running, page_url, extra.url)[1]
        assert proxied(running, file_url, extra.url)[0] == 403
        succeeds(*sync)
        assert extra.url in command(home, "rules", "explain", "demo")
        download(running)
        succeeds(*sync)
        assert list(uv_cache.rglob("demo-2.0.dist-info"))
    lose_cache(home)
    with node(home) as running:
        assert ask(running.url + path_of(GONE))[0] == 200


def test_a_lock_file_with_the_urls_of_the_node_notices_the_end(
    index: FixtureIndex, home: Path
) -> None:
    with node(home) as running:
        download(running)
        quarantine(index, running)
        assert ask(running.url + path_of(GONE))[0] == 403
        index.status.clear()
        assert ask(running.url + path_of(GONE))[0] == 200


def test_upstream_does_not_quarantine_a_companys_package_of_the_same_name(
    index: FixtureIndex, extra: FixtureIndex, home: Path, uv_cache: Path
) -> None:
    extra.add("demo", FORGED)
    with node(home) as running:
        assert filenames(running.url, "demo")
        quarantine(index, running)
        for _ in ("downloaded", "stored"):
            succeeds(*uv_install("--reinstall", "--index", extra.url, "demo"))


@in_office(page_max_age=0)
async def test_members_get_it_without_asking_for_the_page(office: Office) -> None:
    alice, bob = await office.member(), await office.member("bob", page_max_age=0)
    await alice.versions("demo")
    assert (await alice.download(BAD))[0] == 200
    office.index.status["demo"] = STATUS
    assert await bob.versions("demo") == []
    assert await alice.problem() is None
    assert (await alice.download(BAD))[0] == 403
    office.index.status.clear()
    assert await bob.versions("demo")
    assert await alice.problem() is None
    assert (await alice.download(BAD))[0] == 200


def add(databases: Databases, source: str, name: str) -> None:
    databases.quarantines.update({(source, name): lambda _: Quarantine(source, name, "", 1.0)})


def test_a_flood_neither_fills_the_state_nor_lifts_other_quarantines(tmp_path: Path) -> None:
    with (
        Databases(tmp_path) as databases,
        mock.patch.object(quarantine_table, "MAX_OF_EXTRA_INDEXES", 4),
    ):
        add(databases, "https://company.example/", "early")
        for number in range(10):
            add(databases, f"https://stranger.example/{number}/", "flood")
        add(databases, "https://other.example/", "late")
        rows = databases.state.read("SELECT project FROM quarantines ORDER BY project")
    assert rows == [("early",), ("flood",), ("flood",), ("late",)]


def test_it_applies_on_a_full_disk_and_is_saved_later(tmp_path: Path) -> None:
    with Databases(tmp_path) as databases:
        with mock.patch.object(databases.state, "even_if_full", raising(DiskFull("full"))):
            add(databases, "upstream", "demo")
            databases.quarantines.reload()
        assert databases.quarantines.of_project("demo")
    assert "quarantine of demo" in command(tmp_path, "rules")
