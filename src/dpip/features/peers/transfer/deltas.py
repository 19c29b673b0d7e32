"""Deltas: a file is rebuilt from its recipe, and only the missing blocks are transferred.

The blocks of a recipe contain the decompressed members of the archive, so they are many times its
size, and travel compressed with zstd. The tree shows how much is missing before any content is
transferred; if that is not clearly less than the archive, the archive is transferred whole.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import struct
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from functools import lru_cache, partial
from typing import TYPE_CHECKING, BinaryIO

import zstandard

from dpip.ipfs import CID, DAG_PB, Block, BudgetedBlockstore, WalkBudget, inline, verify
from dpip.ipfs.errors import IpfsError, LimitExceeded, NotFound, Unavailable
from dpip.ipfs.recipes import rebuild
from dpip.ipfs.unixfs import children, get, named_links, run_walk

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from dpip.ipfs import WritableBlockstore

log = logging.getLogger(__name__)
MIN_SIZE = 2**16
"""Smaller files are transferred whole: a delta needs several round trips."""
MAX_MISSING = 0.5
"""Fraction of the file's size that a delta may cost."""
COMPRESSION = 3
"""Typical compression ratio of blocks."""
MAX_STORED = 2
"""How many times the file's size a delta may add to the store, whatever its tree claims."""
MAX_BLOCKS, MAX_NODES_SIZE = 200_000, 32 * 2**20
"""The budget for the tree of a recipe: its blocks, and the bytes of those that have links."""
BATCH = 64
"""Blocks in one request. Their CIDs are in a header, which proxies limit to 8 kB."""
BATCH_SIZE = 2**21
"""Bytes of blocks after which an answer ends."""
BATCHES_AT_ONCE = 4
"""Requests for blocks that are under way at the same time, to save round trips."""
MAX_UNPACKED = BATCH_SIZE + 2**22
LEVEL = 6
REBUILDS_AT_ONCE = 3
REBUILD_RATE = 2**18
"""Bytes of an archive per second. Compressing is several times as fast, also on slow machines."""
_LENGTH = struct.Struct(">I")


class Recipes:
    """The recipes in `blocks`: their blocks for peers, and files that are rebuilt from them.

    `has_public` returns whether a block is stored, and everybody may know that.
    """

    def __init__(self, blocks: WritableBlockstore, has_public: Callable[[CID], bool]) -> None:
        self.blocks = blocks
        self.has_public = has_public
        # Not the default thread pool, which a sync of many files would fill.
        self._threads = ThreadPoolExecutor(REBUILDS_AT_ONCE, thread_name_prefix="recipes")
        self._parts = lru_cache(maxsize=8)(self._find_parts)

    def close(self) -> None:
        """Start nothing new."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def pack(self, recipe: CID, cids: Sequence[str]) -> bytes:
        """Return the first of these blocks, compressed, each after its length. Blocks the thread.

        Returns nothing if one is not part of the recipe: the caller may have that file only.
        """
        packed = bytearray()
        try:
            for cid in map(CID.parse, cids[:BATCH]):
                if cid.multihash not in self._parts(recipe):
                    return b""
                if len(packed) < BATCH_SIZE:
                    data = get(self.blocks, cid)
                    packed += _LENGTH.pack(len(data)) + data
        except (IpfsError, OSError):
            return b""
        return zstandard.compress(bytes(packed), LEVEL)

    def _find_parts(self, recipe: CID) -> set[bytes]:
        parts, nodes = {recipe.multihash}, [recipe]
        while nodes:
            cid = nodes.pop()
            for child in children(cid, get(self.blocks, cid)):
                if child.multihash not in parts and child.codec == DAG_PB:
                    nodes.append(child)
                parts.add(child.multihash)
        return parts

    async def rebuild(self, recipe: CID, size: int, file: BinaryIO, *, patience: float) -> bool:
        """Write the archive of a recipe to `file`; return False if that fails.

        It also fails if it takes `patience` seconds longer than `REBUILD_RATE` allows: a peer can
        make a recipe that stays within all limits, and is only slow.
        """
        work = partial(rebuild, self.blocks.get, recipe, file.write, size=size)
        try:
            async with asyncio.timeout(patience + size / REBUILD_RATE):
                await run_walk(self._threads, work)
        except (IpfsError, OSError) as error:
            # TimeoutError is an OSError without a message.
            log.info("cannot rebuild the recipe %s: %s", recipe, str(error) or "it takes too long")
            return False
        return True


class Delta:
    """Gets the missing blocks of a file of `size` bytes. `request` asks a peer for `pack`.

    The peer learns which blocks of its recipe are not requested. So those for which `has` is false
    are requested even if they are stored.
    """

    def __init__(
        self,
        blocks: WritableBlockstore,
        size: int,
        request: Callable[[Sequence[CID]], Awaitable[bytes]],
        has: Callable[[CID], bool],
    ) -> None:
        self._blocks = blocks
        self._tree = BudgetedBlockstore(blocks, WalkBudget(MAX_BLOCKS, MAX_NODES_SIZE))
        self._has = has
        self._size = size
        self._request = request
        self._stored = 0
        self._leaves_done = 0.0
        self.received = 0
        """Bytes over the network."""

    @property
    def progress(self) -> int:
        """The bytes of the file that the work so far is worth."""
        return max(self.received, int(self._leaves_done * self._size))

    async def fetch(self, recipe: CID) -> bool:
        """Store all blocks; return False if that is not worth it, or the peer lacks some.

        Raises PeerFailed, and IpfsError for wrong blocks.
        """
        leaves, level, seen = dict[CID, int](), [recipe], {recipe.multihash}
        with contextlib.suppress(NotFound, LimitExceeded):
            while level:
                await self._store(await asyncio.to_thread(self._missing, level))
                level = await run_walk(None, partial(self._descend, level, seen, leaves))
                cost = self.received + sum(leaves.values()) // COMPRESSION
                if cost > self._size * MAX_MISSING:
                    return False
            await self._store(list(leaves), are_leaves=True)
            return True
        return False

    def _missing(self, cids: Sequence[CID]) -> list[CID]:
        return [cid for cid in cids if inline(cid) is None and not self._has(cid)]

    def _descend(self, nodes: list[CID], seen: set[bytes], leaves: dict[CID, int]) -> list[CID]:
        """Return the nodes below `nodes`, and add the missing leaves with their sizes."""
        below = []
        for cid in nodes:
            for link in named_links(get(self._tree, cid)):
                if link.cid.multihash in seen:
                    continue
                self._tree.budget.count_block()
                seen.add(link.cid.multihash)
                if link.cid.codec == DAG_PB:
                    below.append(link.cid)
                elif self._missing([link.cid]):
                    leaves[link.cid] = link.tsize
        return below

    async def _store(self, cids: list[CID], *, are_leaves: bool = False) -> None:
        waiting, done = deque(cids), 0
        unpacking = asyncio.Lock()  # `_unpack` counts the stored bytes, in a thread

        async def work() -> None:
            nonlocal done
            while batch := [waiting.popleft() for _ in range(min(BATCH, len(waiting)))]:
                packed = await self._request(batch)
                self.received += len(packed)
                async with unpacking:
                    count = await asyncio.to_thread(self._unpack, packed, batch)
                # An answer ends after `BATCH_SIZE` bytes, so the rest is requested again.
                waiting.extend(batch[count:])
                done += count
                if are_leaves:
                    self._leaves_done = done / len(cids)

        workers = [asyncio.create_task(work()) for _ in range(BATCHES_AT_ONCE)]
        try:
            await asyncio.gather(*workers)
        finally:
            for worker in workers:
                worker.cancel()
            await asyncio.gather(*workers, return_exceptions=True)

    def _unpack(self, packed: bytes, cids: Sequence[CID]) -> int:
        """Verify and store the blocks of an answer; return their number. Raises NotFound for 0."""
        try:
            with zstandard.ZstdDecompressor().stream_reader(packed) as reader:
                data = reader.read(MAX_UNPACKED)
        except zstandard.ZstdError as error:
            raise Unavailable(f"invalid zstd data: {error}") from None
        self._stored += len(data)
        blocks, at = list[Block](), 0
        for cid in cids:
            if at + _LENGTH.size <= len(data):
                start = at + _LENGTH.size
                at = start + _LENGTH.unpack_from(data, at)[0]
                blocks.append(Block(cid, verify(cid, data[start:at])))
        if not blocks or self._stored > MAX_STORED * self._size:
            raise NotFound("the peer sends no blocks, or more than its tree claims")
        self._blocks.put(blocks)
        return len(blocks)
