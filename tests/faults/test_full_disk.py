"""A home on a disk without a free byte: a node starts and serves, and garbage can be collected."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from tests.contract.make_home import fetch
from tests.faults.disks import in_own_mounts, small_disk
from tests.features.guard.records import ask, command, path_of
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import Archive, wheel

from dpip.base.errors import DiskFull
from dpip.store import disk_reserve
from dpip.store.catalog.catalog import Catalog

pytestmark = pytest.mark.process

MEGABYTE = 2**20
STORED = [wheel(f"big{number}", "1.0", size=3 * MEGABYTE) for number in range(6)]
NEW = wheel("new", "1.0", size=MEGABYTE)


def name_of(archive: Archive) -> str:
    return archive.filename.split("-")[0]


def fill(disk: Path) -> None:
    """Leave no byte free."""
    with (disk / "filler").open("ab", buffering=0) as file:
        for size in (MEGABYTE, 4096, 1):
            while True:
                try:
                    file.write(b"x" * size)
                except OSError:
                    break
    assert shutil.disk_usage(disk).free == 0


def is_kept(home: Path, archive: Archive) -> bool:
    return any((home / "archives" / "whole").glob(f"??/{archive.sha256}/*"))


@pytest.mark.full
def test_start_serving_and_gc_work_on_a_full_disk(
    request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    if not in_own_mounts(request):
        return
    disk = small_disk(tmp_path / "disk", 64 * MEGABYTE)
    home = disk / "home"
    known = {"DPIP_HOME": str(home)}
    with FixtureIndex() as index:
        for archive in [*STORED, NEW]:
            index.add(name_of(archive), archive)
        with node(home, "--index-url", index.url) as running:
            for archive in STORED:
                fetch(running.url, name_of(archive))
        fill(disk)
        collected = dpip("store", "gc", **known)
        assert collected.returncode == 0, collected.stderr
        for flags in ((), ("--offline",), ()):
            fill(disk)
            with node(home, "--index-url", index.url, *flags) as running:
                for archive in STORED:
                    assert fetch(running.url, name_of(archive)) == archive.content
        fill(disk)
        collected = dpip("store", "gc", "--cache", "--grace", "0", **known)
        assert collected.returncode == 0, collected.stderr
        assert shutil.disk_usage(disk).free >= 2 * MEGABYTE
        with node(home, "--index-url", index.url) as running:
            assert fetch(running.url, "new") == NEW.content
        assert is_kept(home, NEW)


@pytest.mark.full
def test_reserve_does_not_fill_a_small_disk(request: pytest.FixtureRequest, tmp_path: Path) -> None:
    if not in_own_mounts(request):
        return
    for size in (1, 8, 64):
        disk = small_disk(tmp_path / f"{size}", size * MEGABYTE)
        disk_reserve.refill(disk)
        disk_reserve.refill(disk)
        assert shutil.disk_usage(disk).free >= size * MEGABYTE // 2
    assert (disk / "reserve").stat().st_size == disk_reserve.SIZE
    fill(disk)
    assert disk_reserve.release(disk)
    assert shutil.disk_usage(disk).free >= disk_reserve.SIZE
    Catalog(disk / "cache.db").close()
    fill(disk)
    with pytest.raises(DiskFull):
        Catalog(disk / "cache.db")


@pytest.mark.promise(name="blocks")
def test_on_full_disks_a_server_blocks_and_its_member_obeys(
    request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    if not in_own_mounts(request):
        return
    disks = [small_disk(tmp_path / name, 64 * MEGABYTE) for name in ("server", "laptop")]
    server, laptop = (disk / "home" for disk in disks)
    releases = [wheel("lamp", f"{number}.0") for number in range(1, 6)]
    with FixtureIndex() as index, node(server, "--index-url", index.url):
        index.add("lamp", *releases)
        invitation = command(server, "invite", "--json")["invitation"]
        with node(laptop, "--index-url", index.url, DPIP_TEAM=invitation) as member:

            def block(release: Archive) -> tuple[int, bytes]:
                # Whatever an earlier change has left free is taken again.
                for disk in disks:
                    fill(disk)
                command(server, "block", f"lamp=={release.version}", "--why", "steals tokens")
                command(laptop, "status")
                return ask(member.url + path_of(release))

            for release in releases:
                assert ask(member.url + path_of(release))[0] == 200
            for release in releases[2:]:
                status, body = block(release)
                assert (status, b"steals tokens" in body) == (403, True), body
            assert ask(member.url + path_of(releases[0]))[0] == 200

            # Without any room for the new rules, the member serves nothing, until there is some.
            (laptop / "reserve").unlink()
            status, body = block(releases[1])
            assert (status, b"new rules cannot be stored" in body) == (504, True), body
            (disks[1] / "filler").unlink()
            command(laptop, "status")
            assert [ask(member.url + path_of(each))[0] for each in releases[:2]] == [200, 403]
