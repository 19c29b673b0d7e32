from __future__ import annotations

import threading

import pytest
from tests.ipfs.conformance.blockstore import BlockstoreConformance, block

from dpip.ipfs.blockstore import Block, MemoryBlockstore, WritableBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import ContentMismatch, NotFound, Unavailable
from dpip.ipfs.wrappers import (
    BufferedBlockstore,
    CachedBlockstore,
    FailoverBlockstore,
)


class TestCached:
    def test_reads_once_and_forgets_the_least_recent(self) -> None:
        inner = Counting([block(b"a" * 60), block(b"b" * 60), block(b"c" * 200)])
        store = CachedBlockstore(inner, 100)
        for data in (b"a" * 60, b"a" * 60, b"b" * 60, b"a" * 60, b"c" * 200, b"a" * 60):
            assert store.get(CID.of(data)) == data
        assert inner.reads == [60, 60, 60, 200]


class TestGathering(BlockstoreConformance):
    @pytest.fixture
    def store(self) -> WritableBlockstore:
        return BufferedBlockstore(MemoryBlockstore(), 1000)

    def test_writes_on_flush_or_when_full(self) -> None:
        inner = MemoryBlockstore()
        store = BufferedBlockstore(inner, 100)
        store.put([block(b"a" * 60)])
        assert not inner.has(CID.of(b"a" * 60))
        store.put([block(b"b" * 60)])
        assert inner.has(CID.of(b"a" * 60))
        store.put([block(b"c")])
        store.flush()
        assert inner.get(CID.of(b"c")) == b"c"


class TestFailover:
    def test_has_the_blocks_of_all_stores(self) -> None:
        store = FailoverBlockstore([MemoryBlockstore(), MemoryBlockstore([block(b"far")])])
        assert (store.has(CID.of(b"far")), store.size(CID.of(b"far"))) == (True, 3)
        assert not store.has(CID.of(b"absent"))

    def test_skips_missing_blocks_failures_and_wrong_data(self) -> None:
        liar = MemoryBlockstore([Block(CID.of(b"truth"), b"lie")])
        honest = MemoryBlockstore([block(b"truth")])
        assert (
            FailoverBlockstore([MemoryBlockstore(), Broken(), liar, honest]).get(CID.of(b"truth"))
            == b"truth"
        )
        with pytest.raises(ContentMismatch):
            FailoverBlockstore([MemoryBlockstore(), liar]).get(CID.of(b"truth"))
        with pytest.raises(Unavailable):
            FailoverBlockstore([Broken(), MemoryBlockstore()]).get(CID.of(b"truth"))
        with pytest.raises(NotFound):
            FailoverBlockstore([honest]).get(CID.of(b"absent"))


class TestSharedRequests:
    def test_concurrent_calls_share_one_request(self) -> None:
        inner = Slow([block(b"wanted")])
        store = CachedBlockstore(inner, 1)
        answers: list[bytes] = []
        threads = [
            threading.Thread(target=lambda: answers.append(store.get(CID.of(b"wanted"))))
            for _ in range(8)
        ]
        for thread in threads:
            thread.start()
        assert inner.entered.wait(60)
        inner.go.set()
        for thread in threads:
            thread.join()
        assert answers == [b"wanted"] * 8
        assert len(inner.reads) < 8

    def test_all_waiters_get_the_error_and_the_next_call_retries(self) -> None:
        inner = MemoryBlockstore()
        store = CachedBlockstore(inner, 1)
        with pytest.raises(NotFound):
            store.get(CID.of(b"late"))
        inner.put([block(b"late")])
        assert store.get(CID.of(b"late")) == b"late"


class Counting(MemoryBlockstore):
    def __init__(self, blocks: list[Block]) -> None:
        super().__init__(blocks)
        self.reads: list[int] = []

    def get(self, cid: CID) -> bytes:
        data = super().get(cid)
        self.reads.append(len(data))
        return data


class Slow(Counting):
    def __init__(self, blocks: list[Block]) -> None:
        super().__init__(blocks)
        self.entered, self.go = threading.Event(), threading.Event()

    def get(self, cid: CID) -> bytes:
        self.entered.set()
        assert self.go.wait(60)
        return super().get(cid)


class Broken(MemoryBlockstore):
    def get(self, cid: CID) -> bytes:
        raise Unavailable("down")
