from __future__ import annotations

import os
import shutil
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest
from tests.archives import made
from tests.ipfs.conformance.blockstore import fill
from tests.ipfs.disk.checks import check
from tests.ipfs.disk.conftest import Adder, Clock, path_of
from tests.ipfs.stores import delete, multihashes
from tests.lib.stand_ins import recorded_calls

from dpip.archives import StoredArchive
from dpip.ipfs.cid import CID
from dpip.ipfs.disk import check_archive, frames, size_limit
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.lost_index import reindex
from dpip.ipfs.disk.pins import Pins
from dpip.ipfs.disk.store import DiskBlockstore
from dpip.ipfs.errors import Damaged, Unavailable
from dpip.ipfs.recipes import encoders
from dpip.ipfs.unixfs import walk


def kinds(archives: Archives, *, repair: bool = False) -> list[tuple[str, bool]]:
    return [(one.kind, one.repaired) for one in check(archives, repair=repair)]


def spoil(store: DiskBlockstore, pack: int = 1, at: int = -40) -> None:
    path = store.packs.path(pack)
    data = bytearray(path.read_bytes())
    data[at] ^= 0x55
    path.write_bytes(data)


def test_valid_store_has_no_problems(
    add: Adder, archives: Archives, disk: DiskBlockstore, clock: Clock
) -> None:
    add(made.wheel())
    add(made.sdist(), "demo-1.0.tar.gz")
    fill(disk, [b"loose"])
    assert kinds(archives) == []
    clock.now += 1000
    size_limit.trim(archives, 0)
    assert kinds(archives) == []


def test_damaged_blocks_are_reported_and_removed(disk: DiskBlockstore, archives: Archives) -> None:
    bad = fill(disk, [b"compressible " * 500])
    good = fill(disk, [b"another " * 500])
    size = disk.packs.path(1).stat().st_size // 2
    spoil(disk, at=size - 20)
    assert kinds(archives) == [("damaged-blocks", False)]
    assert disk.has(bad[0])
    assert kinds(archives, repair=True) == [("damaged-blocks", True)]
    assert kinds(archives) == []
    assert not disk.has(bad[0])
    assert disk.get(good[0]) == b"another " * 500
    fill(disk, [b"compressible " * 500])
    assert disk.get(bad[0]) == b"compressible " * 500


def test_missing_pack_is_reported(disk: DiskBlockstore, archives: Archives) -> None:
    fill(disk, [b"data"])
    disk.packs.drop(1)
    assert kinds(archives, repair=True) == [("damaged-blocks", True)]
    assert kinds(archives) == []


def test_missing_recipe_blocks_are_restored_from_the_complete_file(
    add: Adder, archives: Archives, disk: DiskBlockstore, clock: Clock
) -> None:
    archive = add(made.wheel())
    delete(disk, [CID(multihashes(disk)[0])])
    assert kinds(archives) != []
    assert all(repaired for _, repaired in kinds(archives, repair=True))
    assert kinds(archives) == []
    clock.now += 1000
    size_limit.trim(archives, 0)
    assert archives.open(archive.sha256).read() == made.wheel()


def test_damaged_complete_file_is_rebuilt(add: Adder, archives: Archives) -> None:
    archive = add(made.wheel())
    path_of(archives, archive).write_bytes(b"rotten")
    assert kinds(archives, repair=True) == [("damaged-archive", True)]
    assert archives.open(archive.sha256).read() == made.wheel()


def test_lost_archive_is_reported(add: Adder, archives: Archives) -> None:
    archive = add(b"neither zip nor tar", "odd.bin")
    path_of(archives, archive).unlink()
    assert kinds(archives, repair=True) == [("lost-archive", False)]


def test_stray_files_are_deleted(disk: DiskBlockstore, archives: Archives, clock: Clock) -> None:
    folder = disk.folder / "whole" / "ab" / "no-sha256"
    folder.mkdir(parents=True)
    for path in (folder / "x.whl", archives.files.scratch / "making-x", disk.packs.path(77)):
        path.write_bytes(b"left behind")
        os.utime(path, (clock.now - 7200, clock.now - 7200))
    assert sorted(kinds(archives, repair=True)) == [
        ("stray-file", True), ("stray-file", True), ("stray-pack", True),
    ]  # fmt: skip
    assert kinds(archives) == []


@pytest.mark.parametrize("name", [".DS_Store", "README"])
def test_another_file_in_the_folder_of_an_archive_is_the_stray(
    add: Adder, archives: Archives, clock: Clock, name: str
) -> None:
    path = path_of(archives, add(b"neither zip nor tar", "odd.bin"))
    path.with_name(name).write_bytes(b"junk")
    path.with_name("a folder").mkdir()
    for each in path.parent.iterdir():
        os.utime(each, (clock.now - 7200, clock.now - 7200))
    assert kinds(archives, repair=True) == [("stray-file", True)]
    assert (path.exists(), path.with_name(name).exists()) == (True, False)


def test_an_archive_beside_a_stray_is_hashed_once(add: Adder, archives: Archives) -> None:
    path = path_of(archives, add(b"neither zip nor tar", "odd.bin"))
    path.with_name("README").write_bytes(b"junk")
    first = archives.files.find(path.parent.name)
    with recorded_calls(StoredArchive, "hash") as calls:
        assert archives.files.find(path.parent.name) == first
    assert calls == []


def test_repair_keeps_the_intact_blocks_of_a_damaged_frame(
    disk: DiskBlockstore, archives: Archives
) -> None:
    first, second = os.urandom(5000), os.urandom(5000)
    intact, damaged = fill(disk, [first, second])
    spoil(disk)
    assert kinds(archives, repair=True) == [("damaged-blocks", True)]
    assert (disk.get(intact), disk.has(damaged)) == (first, False)


def test_an_archive_is_not_lost_because_the_compressor_has_changed(
    add: Adder, archives: Archives, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = add(made.wheel())
    clock.now += 1000
    assert size_limit.trim(archives, 0).dropped == 1
    monkeypatch.setitem(encoders.ALL, "zlib:6", encoders.ALL["zlib:1"])
    with pytest.raises(Unavailable):
        check_archive(archives, archive.sha256, archive.filename, archive.size)


def test_the_only_good_copy_is_not_trimmed_on_an_old_proof(
    add: Adder, archives: Archives, disk: DiskBlockstore, clock: Clock
) -> None:
    archive = add(made.wheel())
    assert archive.recipe is not None
    clock.now += 1000
    size_limit.trim(archives, 0)
    archives.open(archive.sha256)
    *_, last = walk(disk, archive.recipe)
    delete(disk, [last.cid])
    clock.now += 1000
    assert size_limit.trim(archives, 0).refused == 1


def test_lost_index_is_rebuilt(
    add: Adder, archives: Archives, disk: DiskBlockstore, clock: Clock
) -> None:
    wheel, sdist = add(made.wheel()), add(made.sdist(), "demo-1.0.tar.gz")
    odd = add(b"neither zip nor tar", "odd.bin")
    (loose,) = fill(disk, [b"loose"])
    pins = Pins(disk)
    pins.add(loose, "mine")
    pins.add(loose, "gone")
    pins.remove(loose, "gone")
    clock.now += 1000
    size_limit.trim(archives, 0)
    before = set(multihashes(disk))
    listed = [(one.sha256, one.filename, one.root, one.recipe) for one in archives.listing()]
    pinned = list(pins)
    disk.close()
    (disk.folder / "index.sqlite").write_bytes(b"SQLite format 3\0" + b"nonsense" * 600)
    with pytest.raises(Damaged):
        DiskBlockstore(disk.folder)
    again = reindex(disk.folder, clock)
    restored = Archives(again)
    assert set(multihashes(again)) == before
    assert list(Pins(again)) == pinned
    assert [(o.sha256, o.filename, o.root, o.recipe) for o in restored.listing()] == listed
    assert kinds(restored) == []
    for archive, data in ((wheel, made.wheel()), (sdist, made.sdist())):
        assert restored.open(archive.sha256).read() == data
    assert restored.open(odd.sha256).read() == b"neither zip nor tar"
    assert (disk.folder / "index.damaged-1.sqlite").exists()
    again.close()


@pytest.mark.parametrize("left", [None, b""])
def test_packs_are_kept_if_the_index_is_missing(
    disk: DiskBlockstore, clock: Clock, left: bytes | None
) -> None:
    (cid,) = fill(disk, [b"precious"])
    disk.close()
    for path in disk.folder.glob("index.sqlite*"):
        path.unlink()
    if left is not None:
        (disk.folder / "index.sqlite").write_bytes(left)
    with pytest.raises(Damaged, match="missing"):
        DiskBlockstore(disk.folder)
    again = reindex(disk.folder, clock)
    assert again.get(cid) == b"precious"
    again.close()
    reopened = DiskBlockstore(disk.folder)
    assert reopened.get(cid) == b"precious"
    reopened.close()


def test_rebuilt_index_is_used_only_when_complete(
    disk: DiskBlockstore, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    (cid,) = fill(disk, [b"precious"])
    disk.close()
    (disk.folder / "index.sqlite").write_bytes(b"")
    with monkeypatch.context() as killed:
        killed.setattr(frames, "scan", lambda _: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            reindex(disk.folder, clock)
    with pytest.raises(Damaged):
        DiskBlockstore(disk.folder)
    again = reindex(disk.folder, clock)
    assert again.get(cid) == b"precious"
    again.close()


def test_packs_are_kept_if_the_write_ahead_log_is_missing(
    disk: DiskBlockstore, clock: Clock, tmp_path: Path
) -> None:
    (cid,) = fill(disk, [b"precious"])
    Pins(disk).add(cid)
    copy = shutil.copytree(disk.folder, tmp_path / "copy")
    (copy / "index.sqlite-wal").write_bytes(b"")  # as it is after a kill, and the loss of this
    with pytest.raises(Damaged, match="empty"):
        DiskBlockstore(copy)
    again = reindex(copy, clock)
    assert again.get(cid) == b"precious"
    again.close()


def test_opening_waits_for_a_first_pack_that_is_being_written(disk: DiskBlockstore) -> None:
    Pins(disk).add(CID.parse("bafkqaaa"))
    with ThreadPoolExecutor(1) as other_process:
        with disk.index.write():
            (cid,) = fill(disk, [b"first"])
            opening = other_process.submit(DiskBlockstore, disk.folder)
            wait([opening], timeout=0.3)
        other = opening.result()
    assert other.get(cid) == b"first"
    other.close()


def test_opening_deletes_uncommitted_packs(disk: DiskBlockstore) -> None:
    (cid,) = fill(disk, [b"data"])
    disk.packs.path(9).write_bytes(b"of a write that was killed")
    other = DiskBlockstore(disk.folder)
    assert list(other.packs.on_disk()) == [1]
    assert other.get(cid) == b"data"
    other.close()


def test_other_frames_of_a_damaged_pack_are_recovered(disk: DiskBlockstore, clock: Clock) -> None:
    cids = [cid for n in range(3) for cid in fill(disk, [b"block %d " % n * 500])]
    spoil(disk, at=disk.packs.path(1).stat().st_size // 2)
    disk.close()
    again = reindex(disk.folder, clock)
    assert [again.has(cid) for cid in cids] == [True, False, True]
    assert again.get(cids[2]) == b"block 2 " * 500
    again.close()


def test_incomplete_journal_line_is_skipped(disk: DiskBlockstore) -> None:
    one, two = CID.of(b"one"), CID.of(b"two")
    Pins(disk).add(one, "first")
    with (disk.folder / "journal.jsonl").open("ab") as file:
        file.write(b'{"is":"pin","cid":"ba')
    Pins(disk).add(two, "second")
    assert len(list(disk.journal.read())) == 2


def test_a_recipe_with_an_outdated_encoder_is_repaired(add: Adder, archives: Archives) -> None:
    archives.remove(add(made.wheel()).sha256)
    with archives.store.index.write() as db:
        db.execute("UPDATE proved SET encoder = 'zlib:1'")
    add(made.wheel())
    assert kinds(archives, repair=True) == [("damaged-recipe", True)]
    assert kinds(archives) == []
