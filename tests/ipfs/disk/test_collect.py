from __future__ import annotations

import pytest
from tests.ipfs.archive import made
from tests.ipfs.conformance.blockstore import fill
from tests.ipfs.disk.conftest import Adder, Clock
from tests.ipfs.stores import multihashes

from dpip.ipfs.blockstore import Block
from dpip.ipfs.cid import CID, DAG_PB
from dpip.ipfs.codecs.dagpb import Link, PBNode, encode
from dpip.ipfs.disk import size_limit
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.garbage import ReachableBlocks, collect
from dpip.ipfs.disk.pins import PARTIAL, Pins
from dpip.ipfs.disk.store import DiskBlockstore
from dpip.ipfs.unixfs import walk
from dpip.ipfs.unixfs.nodes import DIRECTORY


def directory(store: DiskBlockstore, *children: CID) -> CID:
    links = tuple(Link(cid, f"child-{n}") for n, cid in enumerate(children))
    data = encode(PBNode(links, DIRECTORY))
    store.put([Block(CID.of(data, DAG_PB), data)])
    return CID.of(data, DAG_PB)


def test_unpinned_blocks_are_removed(disk: DiskBlockstore, clock: Clock) -> None:
    kept, lost = fill(disk, [b"kept", b"lost"])
    root = directory(disk, directory(disk, kept))
    Pins(disk).add(root, "mine")
    clock.now += 7200
    planned = collect(Archives(disk), dry_run=True)
    assert disk.has(lost)
    done = collect(Archives(disk))
    assert planned == done
    assert (done.blocks, done.size, done.kept) == (1, 4, 3)
    assert disk.has(kept)
    assert not disk.has(lost)


@pytest.mark.parametrize("name", ["mine", f"{PARTIAL}mine"])
def test_a_file_with_the_bytes_of_a_node_does_not_hide_its_children(
    disk: DiskBlockstore, clock: Clock, name: str
) -> None:
    (child,) = fill(disk, [b"child"])
    node = directory(disk, child)
    lookalike = CID.of(disk.get(node))
    root = directory(disk, lookalike, node, lookalike)
    assert [block.cid for block in walk(disk, root)] == [root, lookalike, child]
    Pins(disk).add(root, name)
    clock.now += 7200
    assert collect(Archives(disk)).blocks == 0


def test_recent_blocks_are_kept(disk: DiskBlockstore, clock: Clock) -> None:
    old, again = fill(disk, [b"old" * 100_000, b"put again" * 100_000])
    clock.now += 7200
    (young,) = fill(disk, [b"young"])
    fill(disk, [b"put again" * 100_000])
    assert collect(Archives(disk)).young == 2
    assert disk.has(young)
    assert disk.has(again)
    assert not disk.has(old)


def test_block_stays_until_its_last_pin_is_removed(disk: DiskBlockstore, clock: Clock) -> None:
    (cid,) = fill(disk, [b"data"])
    pins = Pins(disk)
    pins.add(cid, "one")
    pins.add(cid, "two")
    clock.now += 7200
    assert pins.remove(cid, "one")
    assert not pins.remove(cid, "one")
    assert collect(Archives(disk)).blocks == 0
    assert pins.remove(cid)
    assert collect(Archives(disk)).blocks == 1


def test_replacing_a_pin_moves_its_name(disk: DiskBlockstore) -> None:
    old, new = fill(disk, [b"old head", b"new head"])
    pins = Pins(disk)
    pins.replace("head", old)
    pins.replace("head", new)
    assert [(pin.cid, pin.name) for pin in pins] == [(new, "head")]


def test_a_missing_node_is_counted(disk: DiskBlockstore, clock: Clock) -> None:
    absent = CID.v1(0x70, CID.of(b"never put").multihash)
    Pins(disk).add(directory(disk, absent))
    clock.now += 7200
    assert collect(Archives(disk)).missing == 1


def test_archives_are_kept_by_either_of_their_roots(
    add: Adder, archives: Archives, disk: DiskBlockstore, clock: Clock
) -> None:
    archive = add(made.wheel())
    assert archive.recipe is not None
    pins = Pins(disk)
    for root in (archive.root, archive.recipe, None):
        keep = root or directory(disk, archive.root)
        pins.add(keep, "by one root")
        pins.remove(archive.root, "archive")
        clock.now += 7200
        assert collect(archives).archives == 0
        size_limit.trim(archives, 0)
        assert archives.open(archive.sha256).read() == made.wheel()
        pins.add(archive.root, "archive")
        pins.remove(keep, "by one root")


def test_unpinned_archive_is_removed_with_its_blocks(
    add: Adder, archives: Archives, disk: DiskBlockstore, clock: Clock
) -> None:
    archive = add(made.wheel())
    Pins(disk).remove(archive.root)
    assert collect(archives).archives == 0, "it is young"
    clock.now += 7200
    assert collect(archives).archives == 1
    assert list(multihashes(disk)) == []
    assert archives.whole(archive) is None


def test_a_pin_made_during_the_sweep_is_respected(
    disk: DiskBlockstore, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(disk, [bytes([n]) * 10 for n in range(100)])
    late = max(multihashes(disk))
    clock.now += 7200
    update, first = ReachableBlocks.update, iter([True])

    def update_then_pin(marks: ReachableBlocks, *_: object) -> None:
        update(marks)
        if next(first, False):
            Pins(disk).add(CID.v1(0x55, late), "late")

    monkeypatch.setattr("dpip.ipfs.disk.garbage.STEP", 10)
    monkeypatch.setattr(ReachableBlocks, "update", update_then_pin)
    done = collect(Archives(disk))
    assert (done.blocks, done.kept) == (99, 1)
