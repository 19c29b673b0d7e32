"""The budget of a walk over blocks that somebody else has made.

A hash says nothing about how much work is below it. Ten small nodes that each link sixteen times
to the next describe a trillion blocks, and one node can take a second to decode for one byte of
content. So each walk reads through a `WalkBudget`, which counts blocks as well as bytes.

A walk whose size is not known beforehand earns its budget back with what it delivers. So a file of
any size can be read, also one that has the same block a million times, while a walk that finds
nothing to deliver ends soon.

The default limits are for files, paths, directories and the gateway's CAR files. Other walks pass
their own: a recipe by the size of its archive, and `unixfs/traverse.py` for whole DAGs,
of which it reads each block once.

A budget also ends a walk whose caller has gone: see `stopping_when`, and `unixfs.run_walk`.
"""

from __future__ import annotations

import contextlib
import contextvars
from typing import TYPE_CHECKING

from .blockstore import Blockstore
from .cid import RAW
from .errors import LimitExceeded, WalkStopped

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from .cid import CID

BLOCKS = 10_000
"""Blocks that a walk may read without delivering anything."""
SIZE = 4 * 2**20
"""The same in bytes of nodes. It is the size of the largest block that dpip accepts."""
RAW_DISCOUNT = 64
"""A raw block is hashed but not decoded, so this many of its bytes count as one."""
BYTES_PER_BLOCK = 32
"""Delivered bytes that earn one block. The entry of a directory has more, for its CID alone."""
SIZE_PER_BYTE = 4
"""Bytes of nodes that one delivered byte earns."""
MAX_PENDING_LINKS = 50_000
"""Links that a depth-first walk may hold in memory, at about 200 bytes each."""

_must_stop: contextvars.ContextVar[Callable[[], bool]] = contextvars.ContextVar(
    "must_stop", default=lambda: False
)


class WalkBudget:
    """What one walk may still read: a number of `blocks`, and their `size` in bytes.

    A block that is read twice counts twice. The bytes of raw blocks count less, see `RAW_DISCOUNT`.

    Several threads may share it. They can lose an update, which only makes it a little inexact.
    """

    def __init__(self, blocks: float = BLOCKS, size: float = SIZE) -> None:
        self._blocks = self._max_blocks = blocks
        self._size = self._max_size = size

    def count_block(self) -> None:
        """Count a block that is about to be read.

        Raises LimitExceeded if the budget is used up, and Unavailable if the caller has gone.
        """
        check_stopped()
        if self._blocks < 1 or self._size < 0:
            raise LimitExceeded("the content takes far more work to read than its size explains")
        self._blocks -= 1

    def read(self, get: Callable[[CID], bytes], cid: CID) -> bytes:
        """Return a block, and count it. Raises the errors of `count_block` and of `get`."""
        self.count_block()
        data = get(cid)
        if cid.codec == RAW:
            self._size -= len(data) / RAW_DISCOUNT
        else:
            self._size -= len(data)
        return data

    def earn(self, delivered: int) -> None:
        """Refill the budget for the bytes that the walk has just `delivered` to its caller.

        It never grows beyond what it was at first. Otherwise a gigabyte of zeros at the start of a
        file would pay for minutes of work later.
        """
        self._blocks = min(self._max_blocks, self._blocks + delivered / BYTES_PER_BLOCK)
        self._size = min(self._max_size, self._size + delivered * SIZE_PER_BYTE)


class BudgetedBlockstore(Blockstore):
    """The blocks of a store for one walk. Reads raise the errors of `WalkBudget.count_block`.

    Without a `budget`, it gets a new one with the default limits.
    """

    def __init__(self, inner: Blockstore, budget: WalkBudget | None = None) -> None:
        self._inner = inner
        self.budget = budget or WalkBudget()

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes."""
        return self.budget.read(self._inner.get, cid)

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes. That follows no link, and so is not counted."""
        return self._inner.size(cid)


def check_stopped() -> None:
    """Raise WalkStopped if the caller of the current walk has gone."""
    if _must_stop.get()():
        raise WalkStopped("reading the content was stopped")


def check_pending(links: int) -> None:
    """Raise LimitExceeded if a walk holds too many links that it has yet to follow."""
    if links > MAX_PENDING_LINKS:
        raise LimitExceeded(f"nested nodes have more than {MAX_PENDING_LINKS:,} links")


@contextlib.contextmanager
def stopping_when(must_stop: Callable[[], bool]) -> Iterator[None]:
    """End the walks inside a `with` block, with Unavailable, once a function returns True.

    `must_stop` is called before each block is read. It replaces that of an outer `with` block.
    """
    token = _must_stop.set(must_stop)
    try:
        yield
    finally:
        _must_stop.reset(token)
