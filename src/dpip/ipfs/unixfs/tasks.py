"""Walks over blocks for asyncio: they run in a thread, and end with the task that awaits them."""

from __future__ import annotations

import contextvars
from typing import TYPE_CHECKING, TypeVar

from ..budget import stopping_when

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Executor

T = TypeVar("T")


async def run_walk(threads: Executor | None, work: Callable[[], T]) -> T:
    """Return the result of a function that reads blocks. If this is cancelled, its walks end.

    Args:
        threads: Runs the function. None is the default pool of the event loop.
        work: Its exceptions are raised here.
    """
    import asyncio  # noqa: PLC0415 - slow, and most commands that read blocks need no event loop

    has_gone = False

    def work_while_awaited() -> T:
        with stopping_when(lambda: has_gone):
            return work()

    loop, context = asyncio.get_running_loop(), contextvars.copy_context()
    try:
        return await loop.run_in_executor(threads, context.run, work_while_awaited)
    finally:
        has_gone = True
