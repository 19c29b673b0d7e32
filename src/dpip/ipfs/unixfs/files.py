"""Reads UnixFS files, completely or by range. Only the necessary blocks are loaded."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..budget import BudgetedBlockstore, check_pending
from ..cid import CID, RAW
from ..errors import InvalidBlock, InvalidPath, LimitExceeded
from . import dag

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ..blockstore import Blockstore
    from .nodes import UnixfsEntry

MAX_DEPTH = 64
"""Maximum depth of a file's DAG. Balanced DAGs for 2**63 bytes have seven levels."""


@dataclass(frozen=True, slots=True)
class Extent:
    """Part of a file: a slice of a raw block, or data inside a node."""

    cid: CID
    offset: int
    length: int
    data: bytes | None = None
    block_size: int | None = None
    """The size of the whole raw block, as its parent node states it."""


def size(store: Blockstore, cid: CID) -> int:
    """Return a file's length in bytes. Only reads the root block."""
    return dag.block_size(store, cid) if cid.codec == RAW else load_file(store, cid).size


def read(store: Blockstore, cid: CID, start: int = 0, stop: int | None = None) -> Iterator[bytes]:
    """Yield a file's data from `start` up to `stop`, block by block.

    The byte at `stop` is not included. None, or an offset beyond the file, is its end. Only the
    blocks for the range are read. Raises NotFound if a block is missing, InvalidBlock if sizes in
    the DAG are inconsistent, and LimitExceeded if its nodes take far more work than their content
    explains (`WalkBudget`).
    """
    for extent in extents(store, cid, start, stop):
        yield content(store, extent)


def content(store: Blockstore, extent: Extent) -> bytes:
    """Return the data of an extent. `store` is read only if the extent does not carry it."""
    if extent.data is not None:
        return extent.data
    block = dag.get(store, extent.cid)
    # A longer block is refused too: a parent could use one byte of a large block again and again.
    if extent.block_size is not None and len(block) != extent.block_size:
        raise InvalidBlock(f"{extent.cid} does not have the size in its parent node")
    return block[extent.offset : extent.offset + extent.length]


def extents(
    store: Blockstore, cid: CID, start: int = 0, stop: int | None = None
) -> Iterator[Extent]:
    """Yield the extents from `start` up to `stop`. Raw leaves are not read.

    The byte at `stop` is not included. None, or an offset beyond the file, is its end.
    """
    store = BudgetedBlockstore(store)
    entry = None if cid.codec == RAW else load_file(store, cid)
    total = dag.block_size(store, cid) if entry is None else entry.size
    stop = total if stop is None else min(stop, total)
    if start >= stop:
        return
    if entry is None:
        yield Extent(cid, start, stop - start, block_size=total)
        return
    for extent in _extents(store, cid, entry, (start, stop), ()):
        if extent.data is None:
            # The caller reads this leaf, perhaps in another thread.
            store.budget.count_block()
        store.budget.earn(extent.length)
        yield extent


def _extents(
    store: BudgetedBlockstore,
    cid: CID,
    entry: UnixfsEntry,
    wanted: tuple[int, int],
    parents: tuple[UnixfsEntry, ...],
) -> Iterator[Extent]:
    """Yield the extents of one node. The range is relative to its first byte."""
    if len(parents) > MAX_DEPTH:
        raise LimitExceeded(f"file has more than {MAX_DEPTH} levels")
    path = (*parents, entry)
    check_pending(sum(len(node.links) for node in path))
    start, stop = wanted
    own = entry.data.data or b""
    if start < len(own):
        piece = own[start:stop]
        yield Extent(cid, start, len(piece), piece)
    at = len(own)
    for link, length in zip(entry.links, entry.data.blocksizes, strict=True):
        low, high = max(start - at, 0), min(stop - at, length)
        if length == 0:
            # It is never read, but it has taken time to decode, and honest files have none.
            store.budget.count_block()
        elif low < high and link.cid.codec == RAW:
            yield Extent(link.cid, low, high - low, block_size=length)
        elif low < high:
            child = load_file(store, link.cid)
            if child.size != length:
                raise InvalidBlock(f"{link.cid} does not have the size in its parent node")
            yield from _extents(store, link.cid, child, (low, high), path)
        at += length


def load_file(store: Blockstore, cid: CID) -> UnixfsEntry:
    """Return a node of a file, whose sizes agree. Raises InvalidPath and InvalidBlock."""
    entry = dag.load(store, cid)
    if not entry.is_file:
        raise InvalidPath(f"{cid} is a {entry.kind.name.lower()}, not a file")
    if entry.data.filesize is not None:
        counted = len(entry.data.data or b"") + sum(entry.data.blocksizes)
        if counted != entry.data.filesize:
            raise InvalidBlock(f"{cid} says {entry.data.filesize} bytes and has {counted}")
    return entry
