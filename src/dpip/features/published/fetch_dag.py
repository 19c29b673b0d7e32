"""Stores all blocks below a root, for `dpip index use --keep` and `dpip store pin`.

A walk visits each block, and fetches those that the home lacks one by one. That alone would take
21,000 requests for an index of 3,000 small projects. So where most of what is below a node is
missing, the walk first asks for all of it as one CAR stream. It then goes on as before, and finds
these blocks stored. So it does not matter how much a stream has brought, or whether there was one.
"""

from __future__ import annotations

import contextlib
import shutil
from concurrent.futures import ThreadPoolExecutor
from itertools import compress
from typing import TYPE_CHECKING

from dpip.ipfs import (
    CID,
    DAG_PB,
    Block,
    BudgetedBlockstore,
    MemoryBlockstore,
    inline,
    stopping_when,
    unixfs,
)
from dpip.ipfs.disk import Batch
from dpip.ipfs.errors import InvalidBlock, LimitExceeded, OutOfSpace, WalkStopped
from dpip.ipfs.remote import stream_dag
from dpip.ipfs.unixfs import Kind, named_links

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from dpip.ipfs import Blockstore
    from dpip.ipfs.disk import Archives
    from dpip.ipfs.unixfs import Link

AT_ONCE = 8
"""Blocks that are fetched in parallel."""
MOSTLY = 0.75
"""The share of the bytes below a node that must be missing for a stream to be worth it."""
SPARE = 256 * 2**20
"""Free bytes on the disk below which no more is fetched: an index can be of any size."""


def fetch_dag(
    archives: Archives,
    network: Blockstore | None,
    root: CID,
    base: CID | None = None,
    *,
    stop: Callable[[], bool] = lambda: False,
    progress: Callable[[int, int], object] = lambda _, __: None,
) -> bool:
    """Store all blocks below `root` that the home lacks; return False if `stop` ended that.

    `base` is an earlier version that is stored completely: what it shares with `root` is skipped.
    `progress` gets the total bytes as the root states them, and those seen so far. What was fetched
    before an error stays, for the next try. Raises IpfsError.
    """
    fetch = _Fetch(archives, network, stop, progress, is_update=base is not None)
    try:
        with stopping_when(stop):
            fetch.walk(root, base)
    except WalkStopped:
        return False
    finally:
        # Also after an error, so that the next try does not fetch the same blocks again.
        fetch.batch.flush()
    return not stop()


class _Fetch:
    """One call of `fetch_dag`."""

    def __init__(
        self,
        archives: Archives,
        network: Blockstore | None,
        stop: Callable[[], bool],
        progress: Callable[[int, int], object],
        *,
        is_update: bool,
    ) -> None:
        self._archives = archives
        self._store = archives.store
        self._network = network
        self._stop = stop
        self._progress = progress
        self._is_update = is_update
        self.batch = Batch(archives.store)
        self._total = self._walked = self._fetched = 0

    def walk(self, root: CID, base: CID | None) -> None:
        stack, seen = [(root, base)], set[CID]()
        # Each new block is read once, but many may have the same large counterpart in `base`.
        old_blocks = BudgetedBlockstore(self._store)
        has_ended = False

        def read(cid: CID) -> tuple[bytes, bool]:
            is_stored = self._has_block(cid)
            source = self._store if is_stored or self._network is None else self._network
            # After Ctrl-C or an error, the pool must not go on waiting for a gateway's pause.
            with stopping_when(lambda: has_ended or self._stop()):
                return unixfs.get(source, cid), is_stored

        with ThreadPoolExecutor(AT_ONCE, "fetch") as threads:
            try:
                while stack and not self._stop():
                    step = self._next_step(stack, seen)
                    for cid, (data, is_stored) in zip(step, threads.map(read, step), strict=True):
                        block = Block(cid, data)
                        # The first block is the root, whose links state the size of all the rest.
                        self._total = self._total or _stated_size(block)
                        self._walked += len(data)
                        if not is_stored:
                            self._add(block)
                        self._stream_below(block, is_changed=step[cid] is not None)
                        # Also below a block that was stored: an earlier try may have ended there.
                        old_blocks.budget.earn(len(data))
                        stack += _pairs(old_blocks, block, step[cid])
                    self._show_progress()
            finally:
                has_ended = True

    def _next_step(
        self, stack: list[tuple[CID, CID | None]], seen: set[CID]
    ) -> dict[CID, CID | None]:
        """Take the next blocks to read in parallel, each with its counterpart in `base`."""
        step: dict[CID, CID | None] = {}
        while stack and len(step) < 2 * AT_ONCE:
            cid, old = stack.pop()
            if cid == old:
                continue  # All below it is stored already.
            if archive := self._archives.published_as(cid):
                self._walked += archive.size
            elif cid not in seen:
                seen.add(cid)
                step[cid] = old
        return step

    def _stream_below(self, node: Block, *, is_changed: bool) -> None:
        """Fetch what is below a node by a stream, if that is worth it. Resume a file's stream."""
        if self._network is None or node.cid.codec != DAG_PB:
            return
        try:
            entry = unixfs.load(MemoryBlockstore([node]), node.cid)
        except InvalidBlock:
            return  # It is no UnixFS. The walk says so if it is no DAG-PB either.
        if is_changed and not entry.is_file:
            return  # A stream would also have all that the new version of a directory has kept.
        before = None
        while True:
            is_missing = [not self._has_any_of(link.cid) for link in entry.links]
            if is_missing == before or sum(is_missing) < 2:
                return
            before, first, start = is_missing, 0, None
            if entry.is_file and not is_missing[0]:
                first = is_missing.index(True)
                start = len(entry.data.data or b"") + sum(entry.data.blocksizes[:first])
            if not self._is_worth_a_stream(entry.kind, entry.links[first:], is_missing[first:]):
                return
            blocks = stream_dag(self._network, node, start, self._is_archive)
            with contextlib.closing(blocks):
                for block in blocks:
                    self._add(block)
                    self._show_progress()
            self.batch.flush()

    def _is_worth_a_stream(self, kind: Kind, links: Sequence[Link], is_missing: list[bool]) -> bool:
        if self._is_update:
            # A new shard of a directory may have old projects, with all their releases.
            return all(is_missing) and kind is not Kind.HAMT
        missing = sum(link.tsize for link in compress(links, is_missing))
        return missing >= MOSTLY * sum(link.tsize for link in links)

    def _has_block(self, cid: CID) -> bool:
        # Leaves inside other archives do not count: those may be removed later, or be private.
        return inline(cid) is not None or self._store.has(cid)

    def _is_archive(self, cid: CID) -> bool:
        return self._archives.published_as(cid) is not None

    def _has_any_of(self, cid: CID) -> bool:
        return self._has_block(cid) or self._is_archive(cid)

    def _add(self, block: Block) -> None:
        space = shutil.disk_usage(self._store.folder)
        # A small disk may never have SPARE bytes free, so there a tenth is enough.
        if space.free < min(SPARE, space.total // 10):
            raise OutOfSpace(f"the disk is nearly full: {space.free / 2**20:,.0f} MiB are free")
        self.batch.add(block)
        self._fetched += len(block.data)

    def _show_progress(self) -> None:
        # A stream is ahead of the walk, which comes to the same blocks later.
        self._progress(self._total, min(self._total, max(self._walked, self._fetched)))


def _stated_size(block: Block) -> int:
    links = named_links(block.data) if block.cid.codec == DAG_PB else ()
    return len(block.data) + sum(link.tsize for link in links)


def _pairs(store: Blockstore, block: Block, old: CID | None) -> Iterable[tuple[CID, CID | None]]:
    """Return the children of a block, each with the child of the same name in its old version."""
    # Only the links of dag-pb blocks have names by which they can be matched.
    if old is not None and block.cid.codec == old.codec == DAG_PB and store.has(old):
        # Without the old version, the walk only takes longer.
        with contextlib.suppress(LimitExceeded):
            before = {link.name: link.cid for link in named_links(store.get(old))}
            return [(link.cid, before.get(link.name)) for link in named_links(block.data)]
    return [(child, None) for child in unixfs.children(block.cid, block.data)]
