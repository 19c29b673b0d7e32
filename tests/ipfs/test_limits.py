"""Malicious DAGs: too deep, too many blocks, colliding names."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.ipfs.costly import add_leaf, repeated

from dpip.ipfs import car
from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID, DAG_PB
from dpip.ipfs.codecs import dagpb
from dpip.ipfs.errors import InvalidBlock, IpfsError, LimitExceeded
from dpip.ipfs.gateway.unixfs import _body
from dpip.ipfs.unixfs import dag, files, hamt, nodes, traverse

if TYPE_CHECKING:
    from collections.abc import Callable

DEEP = 3000
LEAF = CID.of(b"x")


def node(store: MemoryBlockstore, data: nodes.Data, *links: dagpb.Link) -> CID:
    raw = dagpb.encode(dagpb.PBNode(links, nodes.encode(data)))
    block = Block(CID.of(raw, DAG_PB), raw)
    store.put([block])
    return block.cid


def deep_file(store: MemoryBlockstore) -> CID:
    cid = LEAF
    for _ in range(DEEP):
        data = nodes.Data(nodes.Kind.FILE, filesize=1, blocksizes=(1,))
        cid = node(store, data, dagpb.Link(cid, "", 1))
    return cid


def deep_directory(store: MemoryBlockstore) -> CID:
    cid = LEAF
    for _ in range(DEEP):
        cid = node(store, nodes.Data(nodes.Kind.DIRECTORY), dagpb.Link(cid, "d", 1))
    return cid


def deep_shards(store: MemoryBlockstore) -> CID:
    """More nested shards than a 64-bit hash allows."""
    cid, name = LEAF, "00x"
    for _ in range(DEEP):
        data = nodes.Data(nodes.Kind.HAMT, b"\x01", hash_type=0x22, fanout=256)
        cid, name = node(store, data, dagpb.Link(cid, name, 1)), "00"
    return cid


@pytest.fixture
def store() -> MemoryBlockstore:
    return MemoryBlockstore([Block(LEAF, b"x")])


def loader(store: MemoryBlockstore) -> Callable[[CID], nodes.UnixfsEntry]:
    return lambda cid: dag.load(store, cid)


def test_file_with_too_many_levels_is_rejected(store: MemoryBlockstore) -> None:
    cid = deep_file(store)
    with pytest.raises(LimitExceeded):
        b"".join(files.read(store, cid))
    with pytest.raises(LimitExceeded):
        list(car.select(store, dag.resolve(store, cid, []), "entity"))
    with pytest.raises(LimitExceeded):
        list(car.select(store, dag.resolve(store, cid, []), "all"))


def test_shards_with_too_many_levels_are_rejected(store: MemoryBlockstore) -> None:
    cid = deep_shards(store)
    with pytest.raises(IpfsError):
        list(hamt.entries(loader(store), dag.load(store, cid)))
    with pytest.raises(LimitExceeded):
        list(car.select(store, dag.resolve(store, cid, []), "entity"))
    with pytest.raises(IpfsError):
        dag.resolve(store, cid, ["no such name"])


class Counting(MemoryBlockstore):
    """Fails a test that reads on and on."""

    reads = 0

    def get(self, cid: CID) -> bytes:
        self.reads += 1
        assert self.reads < 1000
        return super().get(cid)


def doubling(store: MemoryBlockstore, levels: int, kind: nodes.Kind = nodes.Kind.FILE) -> CID:
    """Return the first of some nodes, each of which links twice to the next."""
    store.put([Block(LEAF, b"x")])
    cid = LEAF
    for level in range(levels):
        data = nodes.Data(kind, blocksizes=(2**level, 2**level))
        if kind is nodes.Kind.HAMT:
            data = nodes.Data(kind, hash_type=0x22, fanout=256)
        cid = node(store, data, dagpb.Link(cid, "00"), dagpb.Link(cid, "01"))
    return cid


@pytest.mark.parametrize(
    ("kind", "scope", "wanted"),
    [
        (nodes.Kind.FILE, "all", None),
        (nodes.Kind.FILE, "entity", None),
        (nodes.Kind.FILE, "entity", car.ByteRange(1, -2)),
        (nodes.Kind.HAMT, "entity", None),
    ],
)
def test_car_without_duplicates_walks_shared_nodes_once(
    kind: nodes.Kind, scope: car.Scope, wanted: car.ByteRange | None
) -> None:
    store = Counting()
    path = dag.resolve(store, doubling(store, 50, kind), [])
    assert len(list(car.select(store, path, scope, wanted))) == 51


@pytest.mark.parametrize("scope", ["all", "entity"])
def test_car_with_duplicates_repeats_shared_nodes(scope: car.Scope) -> None:
    store = Counting()
    path = dag.resolve(store, doubling(store, 3), [])
    assert len(list(car.select(store, path, scope, duplicates=True))) == 15


def test_gateway_begins_to_send_a_huge_file_at_once() -> None:
    store = Counting()
    cid = add_leaf(store, bytes(2**20))
    for level in range(20, 50):
        cid = repeated(store, cid, 2**level, 2)
    assert next(iter(_body(store, cid, 0, 2**50))) == bytes(2**20)


def test_shards_that_lead_to_no_entry_are_rejected() -> None:
    store = Counting()
    data = nodes.Data(nodes.Kind.HAMT, b"\x01", hash_type=0x22, fanout=256)
    cid = node(store, data)
    assert not list(hamt.entries(loader(store), dag.load(store, cid)))
    for _ in range(7):
        cid = node(store, data, *(dagpb.Link(cid, f"{slot:02X}") for slot in range(256)))
    with pytest.raises(InvalidBlock, match="empty shard"):
        next(hamt.entries(loader(store), dag.load(store, cid)))


def test_walk_is_limited(store: MemoryBlockstore, monkeypatch: pytest.MonkeyPatch) -> None:
    cid = deep_directory(store)
    assert sum(1 for _ in traverse.walk(store, cid)) == DEEP + 1
    monkeypatch.setattr(traverse, "MAX_BLOCKS", 100)
    with pytest.raises(LimitExceeded):
        list(traverse.walk(store, cid))


def test_two_names_with_one_hash_are_refused(
    store: MemoryBlockstore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hamt, "hash_name", lambda name: 7)
    shard = hamt.Shard(loader(store))
    shard.set(dagpb.Link(LEAF, "one", 1))
    with pytest.raises(LimitExceeded):
        shard.set(dagpb.Link(LEAF, "other", 1))


@pytest.mark.parametrize("fanout", [0, 3, 2048, 1 << 40])
def test_invalid_fan_out_is_rejected(store: MemoryBlockstore, fanout: int) -> None:
    data = nodes.Data(nodes.Kind.HAMT, b"\x01", hash_type=0x22, fanout=fanout)
    cid = node(store, data, dagpb.Link(LEAF, "00x", 1))
    with pytest.raises(InvalidBlock):
        list(hamt.entries(loader(store), dag.load(store, cid)))


def test_many_links_use_proportional_memory(store: MemoryBlockstore) -> None:
    """The number of links is limited by the size of blocks."""
    cid = repeated(store, add_leaf(store, b"x" * 64), 64, 40_000)
    assert b"".join(files.read(store, cid)) == b"x" * 64 * 40_000
    assert len(store.get(cid)) < 2 * 2**20
