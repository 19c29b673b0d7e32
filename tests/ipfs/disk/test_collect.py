from __future__ import annotations

import random

import pytest
from tests.archives import made
from tests.ipfs.conformance.archive_store import put
from tests.ipfs.conformance.blockstore import fill
from tests.ipfs.disk.conftest import Adder, Clock
from tests.ipfs.stores import multihashes

from dpip.ipfs.blockstore import Block
from dpip.ipfs.cid import CID, DAG_CBOR, DAG_PB
from dpip.ipfs.codecs import dagcbor
from dpip.ipfs.codecs.dagpb import Link, PBNode, encode
from dpip.ipfs.disk import size_limit
from dpip.ipfs.disk.archives import PIN, Archives
from dpip.ipfs.disk.garbage import ReachableBlocks, collect, remove_unpinned
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.ipfs.disk.pins import PARTIAL, Pins
from dpip.ipfs.disk.proofs import can_rebuild
from dpip.ipfs.disk.store import DiskBlockstore
from dpip.ipfs.errors import ContentMismatch, Damaged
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


def test_a_missing_pack_stops_a_collection(disk: DiskBlockstore, clock: Clock) -> None:
    Pins(disk).add(directory(disk, CID.of(b"in another pack")))
    disk.packs.drop(1)
    clock.now += 7200
    with pytest.raises(Damaged):
        collect(Archives(disk))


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


@pytest.mark.parametrize("meanwhile", ["nothing", "pinned", "recipe pinned", "used"])
def test_an_archive_that_is_wanted_during_a_collection_stays(
    archives: Archives, add: Adder, clock: Clock, meanwhile: str
) -> None:
    archive, other = (add(made.wheel(year=year)) for year in (2024, 2025))
    assert archive.recipe is not None
    marks = ReachableBlocks(archives.store, frozenset({PIN}))
    archives.pins.add(other.root, "mine")
    marks.update()
    clock.now += 7200
    archives.touch([archive.sha256 if meanwhile == "used" else other.sha256])
    if "pinned" in meanwhile:
        archives.pins.add(archive.root if meanwhile == "pinned" else archive.recipe, "mine")
    forgotten: list[str] = []
    stays = meanwhile != "nothing"
    assert remove_unpinned(archives, archive, marks, forgotten.append) != stays
    assert (
        archives.has(archive.sha256),
        bool(archives.pins.names_of(archive.root)),
        not forgotten,
    ) == (stays,) * 3
    assert archives.find(other.sha256)
    assert archives.pins.names_of(other.root) == {PIN, "mine"}


@pytest.mark.parametrize("name", ["mine", f"{PARTIAL}mine"])
def test_a_pin_keeps_what_a_cbor_node_links_to(
    disk: DiskBlockstore, clock: Clock, name: str
) -> None:
    (child,) = fill(disk, [b"child"])
    data = dagcbor.encode([child])
    node, lookalike = CID.of(data, DAG_CBOR), CID.of(data)
    disk.put([Block(node, data)])
    Pins(disk).add(directory(disk, lookalike, node, lookalike), name)
    clock.now += 7200
    collect(Archives(disk))
    assert disk.has(child)


def test_a_pin_by_the_old_form_of_a_cid_keeps_the_recipe(
    archives: Archives, add: Adder, clock: Clock
) -> None:
    archive = add(made.wheel({"noise": random.Random(0).randbytes(1_100_000)}))
    assert archive.recipe is not None
    # A CIDv0, which begins with Qm, is only the multihash.
    archives.pins.add(CID(archive.root.multihash), "mine")
    clock.now += 7200
    collect(archives, released=[(archive.root, PIN), (archive.recipe, PIN)])
    assert archives.store.has(archive.recipe)


def test_only_settled_blocks_have_the_shorter_grace(disk: DiskBlockstore, clock: Clock) -> None:
    settled, of_running_import = fill(disk, [b"settled", b"new"])
    clock.now += 600
    collect(Archives(disk), settled={settled.multihash}, settled_grace=300)
    assert (disk.has(settled), disk.has(of_running_import)) == (False, True)


def test_only_lost_archives_without_a_pin_are_forgotten(archives: Archives) -> None:
    present, lost, pinned = (
        archives.add(put(archives.files, data, "a-1.zip").sha256, split=False)
        for data in (b"1", b"2", b"3")
    )
    archives.pins.add(pinned.root, "mine")
    archives.files.delete(lost.sha256)
    archives.files.delete(pinned.sha256)
    size_limit.remove_lost(archives, [present.sha256, lost.sha256, pinned.sha256, "0" * 64])
    assert {each.sha256 for each in archives.listing()} == {present.sha256, pinned.sha256}


def test_the_recipe_of_another_file_replaces_no_whole_file(
    archives: Archives, add: Adder, clock: Clock
) -> None:
    archive, other = (add(made.wheel(year=year)) for year in (2024, 2025))
    assert other.recipe is not None
    with archives.store.index.write() as database:
        database.execute("UPDATE archives SET recipe = ?, proof = NULL", (other.recipe.raw,))
    assert can_rebuild(archives.store, other.sha256, other.recipe)
    clock.now += 7200
    size_limit.trim(archives, 0)
    assert archives.whole(archive) is not None
    archives.files.delete(archive.sha256)
    with pytest.raises(ContentMismatch):
        archives.open(archive.sha256)


def test_clearing_a_name_leaves_other_pins_and_the_automatic_ones(disk: DiskBlockstore) -> None:
    (cid,), pins = fill(disk, [b"block"]), Pins(disk)
    for name in (PIN, "mine", "yours"):
        pins.add(cid, name)
    pins.clear("mine")
    pins.clear(PIN)
    assert pins.names_of(cid) == {PIN, "yours"}
    assert [pin.name for pin in pins.except_automatic()] == ["yours"]
    assert pins.named("mine") == pins.named(PIN) == []


@pytest.mark.parametrize("reason", ["pinned", "spared", "in use", "no limit", "stopped"])
def test_what_a_limit_of_size_leaves(archives: Archives, clock: Clock, reason: str) -> None:
    archive = archives.add(put(archives.files, b"content", "a-1.zip").sha256, split=False)
    if reason == "pinned":
        archives.pins.add(archive.root, "mine")
    if reason != "in use":
        clock.now += 7200
    limit, spared = int(reason != "no limit"), [archive.sha256] if reason == "spared" else []
    assert bool(size_limit.plan_removal(archives, limit, spared=spared).archives) == (
        reason == "stopped"
    )
    size_limit.enforce_limit(archives, limit, spared=spared, stop=lambda: reason == "stopped")
    assert archives.has(archive.sha256)


def test_removing_an_archive_leaves_the_blocks_of_another(archives: Archives) -> None:
    removed, kept = (
        archives.add(put(archives.files, data * 2**21, "a-1.zip").sha256, split=False)
        for data in (b"1", b"2")
    )
    archives.remove(removed.sha256)
    assert list(walk(ArchiveBlockstore(archives), kept.root))
