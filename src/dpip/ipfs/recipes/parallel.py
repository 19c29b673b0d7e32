"""Parallel processing with results in order and limited memory."""

from __future__ import annotations

import contextvars
import functools
import os
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

AHEAD = 32
"""Maximum number of items in progress, which limits memory use."""
T = TypeVar("T")
R = TypeVar("R")


def in_order(work: Callable[[T], R], items: Iterable[T]) -> Iterator[R]:
    """Yield `work(item)` for each item in order. Threads work on the next items in advance."""
    waiting: deque[Future[R]] = deque()
    try:
        for item in items:
            # With the context, the threads also notice when the caller has gone (`stopping_when`).
            waiting.append(threads().submit(contextvars.copy_context().run, work, item))
            if len(waiting) >= AHEAD:
                yield waiting.popleft().result()
        while waiting:
            yield waiting.popleft().result()
    finally:
        for left in waiting:
            left.cancel()


@functools.cache
def threads() -> ThreadPoolExecutor:
    """Return the thread pool that all imports and rebuilds in this process share."""
    return ThreadPoolExecutor(os.cpu_count() or 1, thread_name_prefix="archive")
