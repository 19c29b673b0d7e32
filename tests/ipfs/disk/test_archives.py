from __future__ import annotations

import errno
import random
import threading

import pytest
from tests.archives import made
from tests.ipfs.disk.conftest import Adder, Clock, path_of
from tests.lib.stand_ins import raising

from dpip.ipfs.cid import CID
from dpip.ipfs.disk import size_limit
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.errors import NotFound, OutOfSpace
from dpip.ipfs.recipes import encoders
from dpip.ipfs.unixfs.importer import FileHasher

WHEEL, SDIST = made.wheel(), made.sdist()


def test_archive_is_rebuilt_after_its_file_was_deleted(
    add: Adder, archives: Archives, clock: Clock
) -> None:
    for data, name in ((WHEEL, "demo-1.0-py3-none-any.whl"), (SDIST, "demo-1.0.tar.gz")):
        archive = add(data, name)
        assert path_of(archives, archive).read_bytes() == data
        clock.now += 1000
        assert size_limit.trim(archives, 0).dropped >= 1
        assert archives.whole(archive) is None
        assert archives.open(archive.sha256).read() == data
        assert archives.open(archive.sha256).filename == name


def test_profile_cid_is_that_of_ipfs_add(add: Adder) -> None:
    hasher = FileHasher()
    hasher.update(WHEEL)
    assert add(WHEEL).profile == hasher.finish().cid


def test_least_recently_used_archive_is_removed_first(
    add: Adder, archives: Archives, clock: Clock
) -> None:
    one, two = add(WHEEL), add(made.wheel(level=9), "two.whl")
    clock.now += 1000
    archives.open(one.sha256)
    clock.now += 1000
    trimmed = size_limit.trim(archives, one.size)
    assert (trimmed.dropped, trimmed.freed, trimmed.size) == (1, two.size, one.size)
    assert [archive.sha256 for archive in archives.present()] == [one.sha256]


def test_recently_opened_archive_is_kept(add: Adder, archives: Archives) -> None:
    add(WHEEL)
    assert size_limit.trim(archives, 0).dropped == 0


def test_archive_without_recipe_stays_complete(
    add: Adder, archives: Archives, clock: Clock
) -> None:
    noise = random.Random(5).randbytes(5000)
    archive = add(noise, "noise.bin")
    assert archive.recipe is None
    clock.now += 1000
    assert size_limit.trim(archives, 0).dropped == 0
    assert archives.open(archive.sha256).read() == noise


def test_file_is_kept_if_the_encoder_has_changed(
    add: Adder, archives: Archives, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = add(WHEEL)
    clock.now += 1000
    monkeypatch.setitem(encoders.ALL, "zlib:6", encoders.ALL["zlib:1"])
    encoders.probe.cache_clear()
    trimmed = size_limit.trim(archives, 0)
    encoders.probe.cache_clear()
    assert (trimmed.dropped, trimmed.refused) == (0, 1)
    assert archives.whole(archive) is not None


def test_verification_result_is_cached(
    add: Adder, archives: Archives, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = add(WHEEL)
    clock.now += 1000
    size_limit.trim(archives, 0)
    archives.open(archive.sha256)
    clock.now += 1000
    monkeypatch.setattr("dpip.ipfs.recipes.exporter.rebuild", lambda *_: pytest.fail("made again"))
    assert size_limit.trim(archives, 0).dropped == 1


@pytest.mark.parametrize("sha256", ["", "..", "zz" * 32, "AB" * 32, "ab"])
def test_invalid_sha256_is_not_found(archives: Archives, sha256: str) -> None:
    assert archives.find(sha256) is None
    with pytest.raises(NotFound):
        archives.open(sha256)


def test_an_unknown_archive_is_not_found(archives: Archives) -> None:
    with pytest.raises(NotFound):
        archives.open("0" * 64)


def test_concurrent_requests_rebuild_an_archive_once(
    add: Adder, archives: Archives, clock: Clock
) -> None:
    archive = add(WHEEL)
    clock.now += 1000
    size_limit.trim(archives, 0)
    found: list[bytes] = []
    threads = [
        threading.Thread(target=lambda: found.append(archives.open(archive.sha256).read()))
        for _ in range(8)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert found == [WHEEL] * 8


def test_removing_forgets_everything_about_it(add: Adder, archives: Archives) -> None:
    archive = add(WHEEL)
    archives.remove(archive.sha256)
    archives.remove(archive.sha256)
    assert archives.find(archive.sha256) is None
    assert archives.published_as(archive.root) is None
    assert archives.whole(archive) is None


def test_archives_are_found_by_published_cid(add: Adder, archives: Archives) -> None:
    archive = add(WHEEL)
    found = archives.published_as(archive.root)
    assert found is not None
    assert found.sha256 == archive.sha256
    assert archives.published_as(CID.of(b"other")) is None


def test_many_archives_are_found_at_once(archives: Archives, add: Adder) -> None:
    first, _, last = add(b"first"), add(b"not asked for"), add(b"last")
    unknown = [f"{number:064x}" for number in range(1200)]
    found = archives.find_all([first.sha256, "not a hash", *unknown, last.sha256])
    assert {archive.sha256 for archive in found} == {first.sha256, last.sha256}


def test_a_file_that_is_opened_during_a_trim_stays(
    add: Adder, archives: Archives, clock: Clock
) -> None:
    archive = add(WHEEL)
    clock.now += 1000
    assert size_limit.trim(archives, 0, stop=lambda: not archives.open(archive.sha256)).dropped == 0


def test_an_archive_is_not_recorded_without_its_pin(
    add: Adder, archives: Archives, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(archives.pins, "add", raising(OutOfSpace("full")))
    with pytest.raises(OutOfSpace):
        add(WHEEL)
    assert len(list(archives.new())) == 1, "maintenance adds it again"


def test_a_disk_that_fills_during_a_rebuild_is_reported_as_full(
    add: Adder, archives: Archives, monkeypatch: pytest.MonkeyPatch
) -> None:
    sha256 = add(WHEEL).sha256
    archives.files.delete(sha256)
    full = raising(OSError(errno.ENOSPC, "full"))
    monkeypatch.setattr("dpip.ipfs.recipes.exporter.rebuild", full)
    with pytest.raises(OutOfSpace):
        archives.open(sha256)
