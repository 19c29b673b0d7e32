"""Recovery of blocks after a power failure that lost the last commits of the index."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.ipfs.conformance.blockstore import fill
from tests.ipfs.disk.checks import check
from tests.ipfs.stores import delete

from dpip.ipfs.cid import CID
from dpip.ipfs.disk import recovery
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.compaction import compact
from dpip.ipfs.disk.garbage import collect
from dpip.ipfs.disk.pins import Pins
from dpip.ipfs.disk.store import DiskBlockstore

if TYPE_CHECKING:
    from pathlib import Path

INDEX = ("index.sqlite", "index.sqlite-wal")


def remember(folder: Path, aside: Path) -> None:
    """Save a copy of the index file."""
    aside.mkdir(exist_ok=True)
    for name in INDEX:
        if (folder / name).exists():
            shutil.copy(folder / name, aside / name)


def power_cut(store: DiskBlockstore, aside: Path) -> DiskBlockstore:
    """Reopen a store with the index from `remember` and the current packs."""
    store.close()
    for path in store.folder.glob("index.sqlite*"):
        path.unlink()
    for name in INDEX:
        if (aside / name).exists():
            shutil.copy(aside / name, store.folder / name)
    return DiskBlockstore(store.folder, clock=store.clock)


def test_blocks_are_recovered_after_the_index_lost_commits(
    disk: DiskBlockstore, tmp_path: Path
) -> None:
    fill(disk, [b"before" * 100])
    remember(disk.folder, tmp_path / "aside")
    cids = fill(disk, [b"one" * 50, b"two" * 90_000])
    cids += fill(disk, [b"three"])
    store = power_cut(disk, tmp_path / "aside")
    assert [store.get(cid) for cid in cids] == [b"one" * 50, b"two" * 90_000, b"three"]
    fill(store, [b"after" * 100])
    assert store.get(cids[2]) == b"three"
    assert list(check(Archives(store))) == []
    store.close()


@pytest.mark.parametrize("cut", [1, 16, 40, 2000])
def test_incomplete_frame_is_ignored(disk: DiskBlockstore, tmp_path: Path, cut: int) -> None:
    import random

    noise = random.Random(6).randbytes(3000)
    fill(disk, [b"before"])
    remember(disk.folder, tmp_path / "aside")
    (whole,) = fill(disk, [b"whole"])
    end = disk.packs.size(1)
    (part,) = fill(disk, [noise])
    with disk.packs.path(1).open("rb+") as file:
        file.truncate(end + cut)
    store = power_cut(disk, tmp_path / "aside")
    assert (store.has(whole), store.has(part)) == (True, False)
    fill(store, [noise])
    assert store.get(part) == noise
    store.close()


def test_invalid_data_is_truncated_by_the_next_write(disk: DiskBlockstore) -> None:
    fill(disk, [b"before"])
    with disk.packs.path(1).open("ab") as file:
        file.write(b"dpf1" + bytes(5000))
    store = DiskBlockstore(disk.folder)
    fill(store, [b"after"])
    assert store.get(CID.of(b"after")) == b"after"
    assert bytes(5000) not in disk.packs.path(1).read_bytes()
    store.close()


def test_new_pack_is_in_the_index_after_a_power_failure(tmp_path: Path) -> None:
    import random

    noise = random.Random(7)
    store = DiskBlockstore(tmp_path / "store", pack_size=1000)
    fill(store, [noise.randbytes(2000)])
    cids = fill(store, [noise.randbytes(500)])
    # The commit that made the second pack was synced, so the cut cannot undo it.
    remember(store.folder, tmp_path / "aside")
    cids += fill(store, [noise.randbytes(100)])
    store = power_cut(store, tmp_path / "aside")
    assert all(store.has(cid) for cid in cids)
    store.close()


def test_existing_blocks_are_not_moved_by_recovery(disk: DiskBlockstore) -> None:
    """Copies from an interrupted compaction are not added again."""
    cids = fill(disk, [b"kept" * 40, b"gone" * 40])
    other = fill(disk, [b"other" * 30])
    size = disk.packs.size(1)
    with disk.packs.path(1).open("ab") as file:
        file.write(disk.packs.path(1).read_bytes())
    assert recovery.has_unrecorded_frames(disk.index, disk.packs)
    assert recovery.recover_frames(disk.index, disk.packs, 0) == 0
    assert disk.packs.size(1) == 2 * size
    delete(disk, [cids[1]])
    assert compact(disk, dead=0.0).packs == 1
    assert disk.get(cids[0]) == b"kept" * 40
    assert disk.get(other[0]) == b"other" * 30
    (counted,) = disk.index.read_one("SELECT SUM(live) FROM frames")
    assert counted == 2


def test_only_lost_blocks_of_a_frame_are_recovered(disk: DiskBlockstore, tmp_path: Path) -> None:
    fill(disk, [b"known" * 30])
    remember(disk.folder, tmp_path / "aside")
    fill(disk, [b"lost" * 30, b"lost too" * 30])
    store = power_cut(disk, tmp_path / "aside")
    archives = Archives(store)
    Pins(store).add(CID.of(b"lost" * 30))
    done = collect(archives, grace=-60)
    assert (done.kept, done.blocks) == (1, 2)
    assert store.get(CID.of(b"lost" * 30)) == b"lost" * 30
    assert list(check(archives)) == []
    store.close()


def test_a_pin_is_synced_and_syncs_what_came_before(disk: DiskBlockstore) -> None:
    modes: list[str] = []
    disk.index._writer.set_trace_callback(modes.append)
    fill(disk, [b"block"])
    Pins(disk).add(CID.of(b"block"))
    disk.index._writer.set_trace_callback(None)
    told = [line.rpartition("= ")[2] for line in modes if "synchronous" in line]
    assert told == ["NORMAL", "FULL", "FULL"], "blocks, the pack that they began, the pin"


@settings(max_examples=30, deadline=None)
@given(st.lists(st.integers(0, 12), min_size=1, max_size=12), st.data())
def test_any_writes_and_any_power_failure(
    tmp_path_factory: pytest.TempPathFactory, numbers: list[int], data: st.DataObject
) -> None:
    moment = data.draw(st.integers(0, len(numbers)))
    folder = tmp_path_factory.mktemp("cut")
    store = DiskBlockstore(folder / "store")
    fill(store, [b"first"])
    put = []
    for turn, number in enumerate([*numbers, 99]):
        if turn == moment:
            remember(store.folder, folder / "aside")
        put += fill(store, [b"%d" % number * 40, b"%d-%d" % (number, turn)])
    store = power_cut(store, folder / "aside")
    for cid in put:
        assert CID.of(store.get(cid)) == cid
    assert list(check(Archives(store))) == []
    store.close()
