"""Walks over blocks for asyncio: they run in a thread, and end with the task that awaits them."""

from __future__ import annotations

import contextvars
from typing import TYPE_CHECKING, TypeVar

from ..budget import stopping_when

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Executor

T = TypeVar("T")


async def run_walk(
    threads: Executor | None, work: Callable[[], T], after_work: Callable[[], object] | None = None
) -> T:
    """Return the result of a function that reads blocks. If this is cancelled, its walks end.

    With None for `threads`, it runs in the default pool of the event loop. `after_work` is called
    in the loop once the thread is free again. After a cancellation that is later than this function
    ends, because a walk stops only between two blocks.
    """
    import asyncio  # noqa: PLC0415 - slow, and most commands that read blocks need no event loop

    has_gone = False

    def work_while_awaited() -> T:
        with stopping_when(lambda: has_gone):
            return work()

    loop, context = asyncio.get_running_loop(), contextvars.copy_context()
    running = loop.run_in_executor(threads, context.run, work_while_awaited)
    try:
        if after_work is not None:
            running.add_done_callback(lambda _: after_work())
            # asyncio would log the error of a stopped walk, for which nobody waits any more.
            running.add_done_callback(lambda _: running.cancelled() or running.exception())
            # Unlike `await`, this does not cancel the future, which would then count as done.
            await asyncio.wait([running])
        return await running
    finally:
        has_gone = True
