"""Tuning of glibc's allocator, for processes with many threads.

glibc has a heap for each thread. Memory that is free in one is of no use to the others, and only
the first can be shrunk on request. Python's threads mostly take turns, so one heap is as fast.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

M_ARENA_MAX = -8


def use_one_heap() -> Callable[[], object] | None:
    """Let new threads share a heap. Return a function that shrinks it; None without glibc."""
    try:
        import ctypes

        libc = ctypes.CDLL("libc.so.6")
        libc.mallopt(M_ARENA_MAX, 1)
        return partial(libc.malloc_trim, 0)
    except (AttributeError, ImportError, OSError):
        return None
