"""Reads files and DAGs that are partly or wholly on other machines, with few requests.

One request for each block is slow at a distance, and public gateways refuse it. So where many
blocks are missing, they are asked for as one CAR stream. But a stream is only what a gateway says
should come next. Its blocks match their CIDs, yet they may be the wrong ones, and may never end.

So a stream never leads. For a file, the ordinary reader (`unixfs.read`) walks the DAG, with its
checks and its budget, and takes a block from the stream only if it is the one that it needs now.
For a whole DAG, only blocks are taken that a verified block links to, and repeated ones are
skipped within a limit. Anything else ends the stream, and the reader goes on with a new one, or
with single blocks.
"""

from __future__ import annotations

import contextlib
import threading
from collections import deque
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from ..blockstore import Block, Blockstore
from ..budget import check_pending, check_stopped
from ..cid import CID, DAG_PB, inline
from ..errors import IpfsError
from ..unixfs import dag, files
from ..wrappers import CachedBlockstore, FailoverBlockstore, ObservedBlockstore
from .gateways import MAX_SKIPPED, Streaming, in_thread, weight

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator
    from concurrent.futures import Future

    from ..blockstore import Sink

CACHE = 16 * 2**20
"""Bytes of blocks that are cached in memory: directories, pages, and the roots of files."""
READ_AHEAD = 8
"""Without a stream, the blocks of a file that are requested in parallel."""
MAX_AHEAD = 32
"""The same for all files together, which limits the memory."""
REPEATS = 16
"""How often a stream may repeat its blocks on average. Wheels of a release share their metadata."""


class FetchingBlockstore(CachedBlockstore):
    """Local blocks, and behind them those of the network, which are not stored. Thread-safe.

    `local` is asked first, and trusted. `network` has verified blocks, and may be `Streaming`; it
    is None if there is nobody to ask.
    """

    def __init__(self, local: Blockstore, network: Blockstore | None = None) -> None:
        self.local = local
        self.network = network
        self.uncached = local if network is None else FailoverBlockstore([local, network])
        """The same blocks, but each call asks the stores again, and `size` fetches no data."""
        super().__init__(self.uncached, CACHE)
        self._room_ahead = threading.Semaphore(MAX_AHEAD)

    def read_file(self, cid: CID, start: int = 0, sink: Sink | None = None) -> Generator[bytes]:
        """Yield a file's verified data up to its end. Raises the errors of `unixfs.read`.

        `sink` gets each block that is read.
        """
        with contextlib.closing(_FileBlocks(self, cid, start, self._room_ahead)) as blocks:
            store = blocks if sink is None else ObservedBlockstore(blocks, sink)
            for piece in files.read(store, cid, start):
                blocks.position += len(piece)
                yield piece


class _FileBlocks(Blockstore):
    """The blocks of one file, for one reader that goes from `position` to the end."""

    def __init__(
        self, store: FetchingBlockstore, root: CID, position: int, room_ahead: threading.Semaphore
    ) -> None:
        self._store = store
        self._root = root
        self.position = position
        self._room_ahead = room_ahead
        self._upcoming: deque[tuple[CID, int]] = deque()
        """The blocks that the reader will ask for, as far as they are known, with their depths."""
        self._stream: Generator[Block] | None = None
        self._requested: dict[CID, Future[bytes]] = {}

    def size(self, cid: CID) -> int:
        return self._store.size(cid)

    def get(self, cid: CID) -> bytes:
        if cid == self._root:
            depth, data = 0, self._store.get(cid)
        else:
            depth = self._advance_to(cid)
            streamed = self._from_stream(cid, depth)
            data = self._single(cid) if streamed is None else streamed
        if cid.codec == DAG_PB:
            self._upcoming.extendleft((child, depth + 1) for child in dag.children(cid, data)[::-1])
        return data

    def close(self) -> None:
        self._end_stream()
        for _ in self._requested:
            self._room_ahead.release()
        self._requested.clear()

    def _advance_to(self, cid: CID) -> int:
        """Drop the blocks that the reader has skipped, and return the depth of the next one."""
        while self._upcoming:
            upcoming, depth = self._upcoming.popleft()
            if upcoming == cid:
                return depth
        return 1

    def _missing_ahead(self) -> Iterator[CID]:
        for cid, _ in islice(self._upcoming, READ_AHEAD):
            if cid not in self._requested and self._is_missing(cid):
                yield cid

    def _is_missing(self, cid: CID) -> bool:
        has_network = self._store.network is not None
        return has_network and inline(cid) is None and not self._store.local.has(cid)

    def _from_stream(self, cid: CID, depth: int) -> bytes | None:
        """Return a block from the open stream, else from a new one if that is worth it."""
        if (data := self._next_if(cid, after=0)) is not None:
            return data
        network = self._store.network
        if not isinstance(network, Streaming) or cid in self._requested:
            return None
        if not self._is_missing(cid) or next(self._missing_ahead(), None) is None:
            return None
        self._stream = network.stream(self._root, self.position)
        # It begins with the nodes on the way from the root, which the reader has had already.
        return self._next_if(cid, after=depth - 1)

    def _next_if(self, cid: CID, after: int) -> bytes | None:
        """Return the block that follows `after` others in the stream, if it is the right one."""
        if self._stream is None:
            return None
        # Whatever has gone wrong, a request for the single block may work, or else tells why.
        with contextlib.suppress(IpfsError):
            block = next(islice(self._stream, after, None), None)
            if block is not None and block.cid.multihash == cid.multihash:
                return block.data
        self._end_stream()
        return None

    def _end_stream(self) -> None:
        if self._stream is not None:
            self._stream.close()
            self._stream = None

    def _single(self, cid: CID) -> bytes:
        """Return a block by a request of its own. The next ones are requested with it."""
        get = self._store.uncached.get
        if cid not in self._requested and self._is_missing(cid):
            # In batches, so that a stream gets another chance after each.
            for ahead in self._missing_ahead():
                if ahead != cid and self._room_ahead.acquire(blocking=False):
                    self._requested[ahead] = in_thread(partial(get, ahead))
        if (request := self._requested.pop(cid, None)) is None:
            return get(cid)
        self._room_ahead.release()
        return request.result()


def stream_dag(
    network: Blockstore, node: Block, start: int | None, is_stored: Callable[[CID], bool]
) -> Generator[Block]:
    """Yield blocks below a node from one stream. They may be any part of them, or none.

    Args:
        network: Yields nothing unless it is `Streaming`.
        node: A verified block. Only blocks that it links to, directly or not, are yielded.
        start: If the node is a file, the offset from which its blocks are wanted.
        is_stored: Returns whether the caller has all that is below a CID. That is not yielded.
    """
    if not isinstance(network, Streaming):
        return
    linked: dict[bytes, tuple[CID, bool]] = {}
    """By multihash: the CID in the link, which has the true codec, and whether it is wanted."""
    arrived: set[bytes] = set()
    spare = MAX_SKIPPED
    """Bytes of repeated blocks that may still come. New blocks earn them back."""

    def expect_children(parent: Block, *, is_wanted: bool) -> None:
        for child in dag.children(parent.cid, parent.data):
            if child.multihash not in arrived:
                linked[child.multihash] = child, is_wanted and not is_stored(child)
        check_pending(len(linked))

    # After an error, the caller's requests for single blocks may work, or else tell why.
    with (
        contextlib.suppress(IpfsError),
        contextlib.closing(network.stream(node.cid, start)) as sent,
    ):
        expect_children(node, is_wanted=True)
        for block in sent:
            check_stopped()
            if block.cid.multihash not in linked:
                spare -= weight(block)
                if spare < 0 or block.cid.multihash not in arrived:
                    return
                continue
            spare = min(MAX_SKIPPED, spare + REPEATS * weight(block))
            cid, is_wanted = linked.pop(block.cid.multihash)
            arrived.add(cid.multihash)
            expect_children(Block(cid, block.data), is_wanted=is_wanted)
            if is_wanted:
                yield Block(cid, block.data)
