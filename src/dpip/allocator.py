"""Tuning of glibc's allocator, for the many threads of `dpip resolve`.

glibc has a heap for each thread. Memory that is free in one is of no use to the others. Python's
threads mostly take turns, so one heap is as fast.
"""

import contextlib

M_ARENA_MAX = -8


def use_one_heap() -> None:
    """Let new threads share a heap. Does nothing without glibc."""
    with contextlib.suppress(AttributeError, ImportError, OSError):
        import ctypes

        ctypes.CDLL("libc.so.6").mallopt(M_ARENA_MAX, 1)
