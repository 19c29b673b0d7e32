"""Conformance tests for block stores. Subclass `BlockstoreConformance` and provide `store`."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

import pytest

from dpip.ipfs.blockstore import Block, WritableBlockstore
from dpip.ipfs.cid import CID, DAG_PB, RAW
from dpip.ipfs.errors import NotFound

if TYPE_CHECKING:
    from collections.abc import Iterable


def block(data: bytes, codec: int = RAW) -> Block:
    """Return the block of these bytes."""
    return Block(CID.of(data, codec), data)


class BlockstoreConformance:
    """Conformance tests. `store` is an empty block store."""

    @pytest.fixture
    def store(self) -> WritableBlockstore:
        raise NotImplementedError

    def test_returns_what_was_put(self, store: WritableBlockstore) -> None:
        blocks = [block(b""), block(b"a"), block(bytes(range(256)) * 4096)]
        store.put(blocks)
        for one in blocks:
            assert store.has(one.cid)
            assert store.get(one.cid) == one.data
            assert store.size(one.cid) == len(one.data)

    def test_misses_are_not_found(self, store: WritableBlockstore) -> None:
        absent = CID.of(b"absent")
        assert not store.has(absent)
        for ask in (store.get, store.size):
            with pytest.raises(NotFound):
                ask(absent)

    def test_finds_by_multihash_under_any_codec_and_version(
        self, store: WritableBlockstore
    ) -> None:
        node = block(b"\x0a\x02\x08\x01", DAG_PB)
        store.put([node])
        for alias in (CID.v1(RAW, node.cid.multihash), CID(node.cid.multihash)):
            assert store.get(alias) == node.data

    def test_put_is_idempotent(self, store: WritableBlockstore) -> None:
        store.put([block(b"twice"), block(b"twice")])
        store.put([block(b"twice")])
        assert store.get(CID.of(b"twice")) == b"twice"

    def test_nothing_to_put_is_fine(self, store: WritableBlockstore) -> None:
        store.put([])

    def test_threads_may_share_it(self, store: WritableBlockstore) -> None:
        failures: list[BaseException] = []

        def work(worker: int) -> None:
            try:
                mine = [block(f"{worker}/{n}".encode()) for n in range(20)]
                store.put([*mine, block(b"shared")])
                if any(store.get(one.cid) != one.data for one in mine):
                    failures.append(AssertionError(f"worker {worker} read other bytes"))
            except Exception as error:  # noqa: BLE001 - handed to the test
                failures.append(error)

        threads = [threading.Thread(target=work, args=(n,)) for n in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert not failures
        assert all(store.has(CID.of(b"%d/%d" % (w, n))) for w in range(4) for n in range(20))


def fill(store: WritableBlockstore, blocks: Iterable[bytes]) -> list[CID]:
    """Put raw blocks and return their CIDs."""
    made = [block(data) for data in blocks]
    store.put(made)
    return [one.cid for one in made]
