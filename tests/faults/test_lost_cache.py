"""After the loss of `cache.db`, what was kept still installs, and nothing else is allowed."""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from tests.faults.disks import lose_cache
from tests.features.guard.records import ask, backdate_pages, command, path_of
from tests.features.peers.processes import filenames, page
from tests.features.prefetch.archives_by_url import LINKED, MODEL, Forge, installed
from tests.features.prefetch.prefetching import prefetch, requirements
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel
from tests.node.index.deleted_release import (
    GONE,
    OLD,
    download,
    home,
    index,
    uv_install,
    uv_sync,
    yanked,
)

from dpip.base.system.databases import mark_damaged
from dpip.store.archives.content_store import Limit, opened
from dpip.store.databases import Databases

__all__ = ["home", "index"]  # fixtures
pytestmark = pytest.mark.process


@pytest.mark.full_except("before")
@pytest.mark.parametrize("deleted", ["before", "after", "with its project", "never, but offline"])
def test_a_pinned_release_installs(index: FixtureIndex, home: Path, deleted: str) -> None:
    with node(home) as running:
        download(running)
        if deleted == "before":
            index.projects["demo"].remove(GONE)
            assert filenames(running.url, "demo") == [OLD.filename]
    command(home, "store", "pin", "demo==2.0")
    lose_cache(home)
    index.projects["demo"] = [OLD]
    if deleted == "with its project":
        del index.projects["demo"]
    elif deleted == "never, but offline":
        index.switches.status = 503
    with node(home):
        done = dpip("download", "demo==2.0")
        assert done.returncode == 0, done.stderr
    assert Path(GONE.filename).read_bytes() == GONE.content


def test_a_release_that_was_deleted_after_its_pin_is_not_offered_as_a_current_one(
    index: FixtureIndex, home: Path
) -> None:
    with node(home) as running:
        download(running)
        command(home, "store", "pin", "demo==2.0")
        index.projects["demo"].remove(GONE)
        assert yanked(running) == [GONE.filename]
    for _ in range(2):
        lose_cache(home)
        with node(home, "--offline") as running:
            assert yanked(running) == [GONE.filename]


def test_a_prefetched_project_installs_offline(
    index: FixtureIndex, home: Path, tmp_path: Path
) -> None:
    index.add("needed", wheel("needed", "2.0"))
    with Forge() as forge, FixtureIndex() as extra, node(home):
        extra.switches.hashes = extra.switches.json = False
        extra.add("acme", wheel("acme", "1.0"))
        options = f"--extra-index-url {extra.url}\n-f {forge.links}\n"
        project = requirements(
            tmp_path / "project", f"{options}acme\nlinked\nmodel @ {forge.model}\n"
        )
        prefetch(home, project)
    lose_cache(home)
    prefetch(home, "--check", project)
    with Databases(home) as databases, opened(home) as archives:
        assert {MODEL.sha256, LINKED.sha256} < Limit(databases, 1).spared(archives)
    with node(home, "--offline"):
        done = dpip(*uv_install("-r", str(project / "requirements.txt")))
        assert done.returncode == 0, done.stderr
    assert installed(Path("target")) == {"acme-1.0", "linked-1.0", "model-1.0", "needed-2.0"}


def test_a_prefetched_project_is_ready_after_the_index_has_deleted_its_release(
    index: FixtureIndex, home: Path, tmp_path: Path
) -> None:
    project = requirements(tmp_path / "project", "demo==2.0\n")
    with node(home) as running:
        prefetch(home, project)
        del index.projects["demo"]
        assert yanked(running) == [GONE.filename]
    lose_cache(home)
    prefetch(home, "--check", project)


@pytest.mark.full
def test_a_prefetched_lock_file_installs_offline(
    index: FixtureIndex, home: Path, tmp_path: Path
) -> None:
    argv = uv_sync(index, tmp_path)
    shutil.rmtree("made")
    with node(home):
        prefetch(home, "uv.lock")
    lose_cache(home)
    index.switches.status = 503
    prefetch(home, "--check", "uv.lock")
    with node(home):
        done = dpip(*argv)
        assert done.returncode == 0, done.stderr


@pytest.mark.promise(name="blocks")
def test_no_page_is_made_from_file_names_but_blocks_find_them(
    index: FixtureIndex, home: Path
) -> None:
    with node(home) as running:
        download(running)
    lose_cache(home)
    with node(home, "--offline") as running:
        assert page(running.url, "demo") is None
        # Events for subscribers are made from these changes.
        assert not running.node.stored.catalog.changed_since(0)
        assert ask(running.url + path_of(GONE)) == (200, GONE.content)
        command(home, "block", "demo==2.0", "--why", "bad")
        assert ask(f"{running.url}/ipfs/f01551220{GONE.sha256}?format=raw")[0] == 410


def test_a_planted_file_does_not_become_a_release(index: FixtureIndex, home: Path) -> None:
    planted = wheel("demo", "99.0")
    with FixtureIndex() as forge, node(home, DPIP_PUBLIC_HOSTS=forge.origin) as running:
        forge.add("demo", planted)
        host = forge.origin.removeprefix("http://")
        assert ask(f"{running.url}/upstream/{host}/packages/{planted.filename}")[0] == 200
    lose_cache(home)
    index.switches.status = 503
    with node(home) as running:
        command(home, "store", "pin", "demo")
        assert planted.filename.encode() not in ask(f"{running.simple}demo/")[1]


def test_a_rescued_page_without_its_record_is_not_taken_for_upstreams(
    index: FixtureIndex, home: Path
) -> None:
    with node(home) as running:
        download(running)
    with closing(sqlite3.connect(home / "cache.db")) as database, database:
        database.execute("DELETE FROM projects")
    mark_damaged(home / "cache.db")
    with node(home, "--offline") as running:
        assert page(running.url, "demo") is None


@pytest.mark.promise(name="blocks")
def test_a_release_without_an_upload_time_stays_in_cooldown(
    index: FixtureIndex, home: Path
) -> None:
    index.switches.upload_times = False
    old = [OLD.filename, GONE.filename]
    with node(home) as running:
        assert filenames(running.url, "demo") == old
    backdate_pages(home, 8)
    with node(home, DPIP_COOLDOWN="7d") as running:
        download(running)
        index.add("demo", wheel("demo", "3.0"))
        assert filenames(running.url, "demo") == old
    lose_cache(home)
    index.add("demo", wheel("demo", "4.0"))
    with node(home, DPIP_COOLDOWN="7d") as running:
        assert filenames(running.url, "demo") == old
