"""The threads of a gateway, and how its clients share them.

A client of an open gateway may ask for any block. So the gateway never uses the default thread pool
of the event loop, which the rest of a server needs.
"""

from __future__ import annotations

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, TypeVar
from weakref import WeakValueDictionary

from ..unixfs.tasks import run_walk

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from starlette.requests import Request

T = TypeVar("T")
THREADS, THREADS_PER_CLIENT = 4, 2
LONG_WALKS, LONG_WALKS_PER_CLIENT = 16, 4
"""CAR responses in progress. Each holds decoded nodes for as long as its client reads."""


class Turns:
    """Limits how many requests do something at once, in total and for each client address."""

    def __init__(self, total: int, per_client: int) -> None:
        self._total = asyncio.Semaphore(total)
        self._per_client = per_client
        self._clients: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        """An entry lasts only as long as a request holds it or waits for it."""

    @contextlib.asynccontextmanager
    async def take(self, request: Request) -> AsyncIterator[None]:
        """Wait for a turn, and hold it. A client's further requests wait behind its own."""
        address = request.client.host if request.client else ""
        of_client = self._clients.setdefault(address, asyncio.Semaphore(self._per_client))
        async with of_client, self._total:
            yield


class GatewayWorkers:
    """The threads of a gateway or a router. They start when they are needed."""

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="ipfs-gateway")
        self._running = Turns(THREADS, THREADS_PER_CLIENT)
        self.long_walks = Turns(LONG_WALKS, LONG_WALKS_PER_CLIENT)

    async def run(self, request: Request, work: Callable[[], T]) -> T:
        """Return the result of a function that blocks. If this is cancelled, its walks end.

        Args:
            request: The work counts for the address of its client.
            work: Its exceptions are raised here.
        """
        async with self._running.take(request):
            return await run_walk(self._threads, work)

    def close(self) -> None:
        """Start nothing new, and let the threads end."""
        self._threads.shutdown(wait=False, cancel_futures=True)
