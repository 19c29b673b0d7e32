"""CIDs from IPIP-499 and Kubo's tests, with their ChaCha20 test data."""

from __future__ import annotations

import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.ipfs.stores import multihashes
from tests.lib.waiting import until

from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID, verify
from dpip.ipfs.unixfs.importer import UNIXFS_V1_2025, FileHasher, Profile, UnixfsFile

HELLO = b"hello world"


def add(
    data: bytes, chosen: Profile, step: int = 1 << 20, store: MemoryBlockstore | None = None
) -> UnixfsFile:
    hasher = FileHasher(chosen, None if store is None else lambda block: store.put([block]))
    for at in range(0, len(data), step):
        hasher.update(data[at : at + step])
    return hasher.finish()


@pytest.mark.parametrize(
    ("data", "chosen", "cid"),
    [
        (HELLO, UNIXFS_V1_2025, "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e"),
        (b"", UNIXFS_V1_2025, "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku"),
    ],
)
def test_small_files(data: bytes, chosen: Profile, cid: str) -> None:
    assert str(add(data, chosen).cid) == cid


@given(st.integers(0, 300), st.integers(1, 64), st.integers(2, 5))
def test_dag_does_not_depend_on_read_size(size: int, step: int, width: int) -> None:
    data = bytes(n * 7 % 251 for n in range(size))
    chosen = Profile(chunker="size-16", max_links=width)
    store = MemoryBlockstore()
    file = add(data, chosen, step, store)
    assert file.cid == add(data, chosen, 1000).cid
    assert file.size == size
    assert b"".join(data[ln.offset : ln.offset + ln.length] for ln in file.leaves) == data
    everything = [CID.v1(0x55, multihash) for multihash in multihashes(store)]
    assert all(verify(cid, store.get(cid)) is not None for cid in everything)
    assert {node.cid.multihash for node in file.nodes} <= {cid.multihash for cid in everything}


def test_sink_gets_leaves_in_order_and_parents_last() -> None:
    seen: list[Block] = []
    hasher = FileHasher(Profile(chunker="size-4"), seen.append)
    hasher.update(b"abcdefghij")
    file = hasher.finish()
    assert [block.data for block in seen[:3]] == [b"abcd", b"efgh", b"ij"]
    assert seen[-1].cid == file.cid
    assert file.tsize == sum(len(block.data) for block in seen)


def test_a_hasher_without_a_sink_keeps_no_data() -> None:
    """A node has one for each download."""
    hasher, piece = FileHasher(), 2**20
    tracemalloc.start()
    try:
        for _ in range(12):
            hasher.update(bytes(piece))
        until(lambda: tracemalloc.get_traced_memory()[0] <= 3 * piece)
    finally:
        tracemalloc.stop()
    assert hasher.finish().size == 12 * piece
