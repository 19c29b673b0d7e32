"""Wrappers that add features to block stores. They can be nested:

CachedBlockstore(FailoverBlockstore([disk, remote]), size)
"""

from __future__ import annotations

import threading
from concurrent.futures import Future
from typing import TYPE_CHECKING, TypeVar

from cachetools import LRUCache

from .blockstore import Block, Blockstore, WritableBlockstore
from .cid import CID, verify
from .errors import IpfsError, NotFound, WalkStopped

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from .blockstore import Sink

T = TypeVar("T")


class ObservedBlockstore(Blockstore):
    """Gives each block that is read to `sink`, too, in the thread that reads it."""

    def __init__(self, inner: Blockstore, sink: Sink) -> None:
        self._inner = inner
        self._sink = sink

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes."""
        data = self._inner.get(cid)
        self._sink(Block(cid, data))
        return data

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes."""
        return self._inner.size(cid)


class CachedBlockstore(Blockstore):
    """Keeps recently read blocks in memory, up to `capacity` bytes.

    The least recently used blocks make room. Threads that ask for the same block at the same time
    share one request.
    """

    def __init__(self, inner: Blockstore, capacity: int) -> None:
        self._inner = inner
        self._blocks: LRUCache[bytes, bytes] = LRUCache(capacity, getsizeof=len)
        self._requests: dict[bytes, Future[bytes]] = {}
        self._lock = threading.Lock()

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes. All waiting threads get the same result or error."""
        key, own = cid.multihash, Future[bytes]()
        with self._lock:
            if key in self._blocks:
                return self._blocks[key]
            request = self._requests.setdefault(key, own)
        if request is own:
            try:
                own.set_result(self._inner.get(cid))
            except BaseException as error:  # noqa: BLE001 - raised in all waiting threads
                own.set_exception(error)
            with self._lock:
                del self._requests[key]
                if own.exception() is None and len(own.result()) <= self._blocks.maxsize:
                    self._blocks[key] = own.result()
        elif isinstance(request.exception(), WalkStopped):
            return self.get(cid)  # Only the caller that has sent the request is gone.
        return request.result()

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes.

        The block is read for that. Its reader wants it next, and so needs one request, not two.
        """
        return len(self.get(cid))


class FailoverBlockstore(Blockstore):
    """Reads from the first store that has a block. What the later ones return is verified.

    If a store fails or returns wrong data, the next one is asked. If none has the block, the error
    of a failed store is raised rather than NotFound.
    """

    def __init__(self, stores: Sequence[Blockstore]) -> None:
        self._stores = tuple(stores)

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes from the first store that has it."""

        def read(store: Blockstore) -> bytes:
            return store.get(cid) if store is self._stores[0] else verify(cid, store.get(cid))

        return self._first(cid, read)

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes."""
        return self._first(cid, lambda store: store.size(cid))

    def _first(self, cid: CID, ask: Callable[[Blockstore], T]) -> T:
        failure: IpfsError = NotFound(f"no block {cid}")
        for store in self._stores:
            try:
                return ask(store)
            except NotFound as error:
                if store is not self._stores[0] and isinstance(failure, NotFound):
                    failure = NotFound(f"no block {cid}: {error}")
            except IpfsError as error:
                failure = error
        raise failure


BUFFER_SIZE = 8 * 2**20


class BufferedBlockstore(WritableBlockstore):
    """Collects written blocks in memory until `flush`, or until they fill `capacity` bytes.

    Reads include the buffered blocks. They are lost if the process dies before `flush`. Not
    thread-safe.
    """

    def __init__(self, inner: WritableBlockstore, capacity: int = BUFFER_SIZE) -> None:
        self._inner = inner
        self._capacity = capacity
        self._blocks: dict[bytes, Block] = {}
        self._size = 0

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes."""
        block = self._blocks.get(cid.multihash)
        return self._inner.get(cid) if block is None else block.data

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes."""
        block = self._blocks.get(cid.multihash)
        return self._inner.size(cid) if block is None else len(block.data)

    def put(self, blocks: Iterable[Block]) -> None:
        """Store verified blocks, without checking them again."""
        for block in blocks:
            if block.cid.multihash not in self._blocks:
                self._blocks[block.cid.multihash] = block
                self._size += len(block.data)
        if self._size >= self._capacity:
            self.flush()

    def flush(self) -> None:
        """Write the buffer to the inner store. After an error the buffer is unchanged."""
        self._inner.put(self._blocks.values())
        self._blocks, self._size = {}, 0
