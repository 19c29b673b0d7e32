"""The threads of a gateway, and how its clients share them and its memory.

A client of an open gateway may ask for any block. So the gateway never uses the default thread pool
of the event loop, which the rest of a server needs.
"""

from __future__ import annotations

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, TypeVar

from dpip.base.handlers.turns import Turns

from ..unixfs.tasks import run_walk

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence

    from starlette.requests import Request

T = TypeVar("T")
THREADS, THREADS_PER_CLIENT = 4, 2
RESPONSES, RESPONSES_PER_CLIENT = 32, 16
"""Responses in progress. Each holds a block, or two pieces of a file, until its client has read."""
LONG_WALKS, LONG_WALKS_PER_CLIENT = 16, 4
"""CAR responses among them. Each also holds decoded nodes."""
PATIENCE = 5.0
"""Seconds for which a client may read nothing while another client waits for its turn."""


@contextlib.asynccontextmanager
async def giving_way(held: Sequence[Turns]) -> AsyncIterator[None]:
    """End a `with` block that waits for a client, with TimeoutError, if others need its turns.

    That is checked every `PATIENCE` seconds, so a slow client is left alone while there is room.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check() -> None:
        nonlocal timer
        if any(turns.waiting for turns in held):
            deadline.reschedule(loop.time())
        else:
            timer = loop.call_later(PATIENCE, check)

    async with asyncio.timeout(None) as deadline:
        timer = loop.call_later(PATIENCE, check)
        try:
            yield
        finally:
            timer.cancel()


class GatewayWorkers:
    """The threads and the turns of a gateway or a router. Threads start when they are needed.

    Clients that must never wait for each other, such as members and strangers, get one each.
    """

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="ipfs-gateway")
        self._running = Turns(THREADS, THREADS_PER_CLIENT)
        self.responses = Turns(RESPONSES, RESPONSES_PER_CLIENT)
        self.long_walks = Turns(LONG_WALKS, LONG_WALKS_PER_CLIENT)

    async def run(self, request: Request, work: Callable[[], T]) -> T:
        """Return the result of a function that blocks. If this is cancelled, its walks end.

        The work counts for the network of the client of `request`, until the thread is free again.
        Otherwise a client could take all threads by hanging up.
        """
        turn = await self._running.take(request)
        return await run_walk(self._threads, work, after_work=turn.close)

    def close(self) -> None:
        """Start nothing new, and let the threads end."""
        self._threads.shutdown(wait=False, cancel_futures=True)
