"""Small DAGs that take far more work to read than their content explains."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.ipfs import CID, DAG_PB, Block, MemoryBlockstore
from dpip.ipfs.codecs import dagpb
from dpip.ipfs.unixfs import nodes

if TYPE_CHECKING:
    from dpip.ipfs import WritableBlockstore

EMPTY = CID.parse("bafkqaaa")
"""The empty file, which is inside its CID."""


class CountingStore(MemoryBlockstore):
    """Fails a test that reads more than `limit` blocks, where a node would hang."""

    def __init__(self, limit: int) -> None:
        super().__init__()
        self.limit = limit
        self.reads = 0

    def get(self, cid: CID) -> bytes:
        self.reads += 1
        assert self.reads <= self.limit, "the walk goes on and on"
        return super().get(cid)


def add_node(store: WritableBlockstore, data: nodes.Data, *links: dagpb.Link) -> CID:
    return nodes.write(nodes.encode(data), links, lambda block: store.put([block])).cid


def add_leaf(store: WritableBlockstore, data: bytes) -> CID:
    store.put([Block(CID.of(data), data)])
    return CID.of(data)


def repeated(store: WritableBlockstore, part: CID, size: int, times: int) -> CID:
    """Return a file that has one part of `size` bytes many times."""
    data = nodes.Data(nodes.Kind.FILE, blocksizes=(size,) * times)
    return add_node(store, data, *[dagpb.Link(part)] * times)


def padded(store: WritableBlockstore, content: bytes) -> CID:
    """Return a file whose node has 200 kB besides its content. Unlike `bomb`, it decodes fast."""
    data = nodes.Data(nodes.Kind.FILE, content, blocksizes=(0,))
    return add_node(store, data, dagpb.Link(EMPTY, "-" * 200_000))


def padded_bomb(store: WritableBlockstore, size: int = 5000) -> CID:
    """Return a file that has a node of 200 kB for each of its bytes."""
    return repeated(store, padded(store, b"x"), 1, size)


def bomb(store: WritableBlockstore) -> CID:
    """Return a file of 5,000 bytes, each of which is in a node with 20,000 empty parts."""
    data = nodes.Data(nodes.Kind.FILE, b"x", blocksizes=(0,) * 20_000)
    return repeated(store, add_node(store, data, *[dagpb.Link(EMPTY)] * 20_000), 1, 5000)


def endless_directory(store: WritableBlockstore, name: str) -> CID:
    """Return a sharded directory of seven blocks that lists one name 256**6 times."""
    data = nodes.Data(nodes.Kind.HAMT, b"\x01", hash_type=0x22, fanout=256)
    cid = add_node(store, data, dagpb.Link(EMPTY, f"00{name}"))
    for _ in range(6):
        cid = add_node(store, data, *(dagpb.Link(cid, f"{slot:02X}") for slot in range(256)))
    return cid


def as_node(data: bytes) -> CID:
    """Return the CID under which the bytes of a file would be read as a node."""
    return CID.of(data, DAG_PB)
