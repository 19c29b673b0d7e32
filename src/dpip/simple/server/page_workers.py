"""Where the work is done that grows with a project page: decoding, rendering and compressing.

A page of 10,000 files takes about a second and 50 MB, and anybody may ask for it. In the default
thread pool, a few such requests would keep all other pages and files waiting.

Filters and rendering are separate steps, but a request queues only once for them. It keeps its turn
and its decoded page from one step to the next, unless it waits for something else in between.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from dpip.base.handlers.fair_shares import SharedThreads

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from starlette.requests import Request

    from dpip.simple.page import Page, PageRequest, RunInThread

T = TypeVar("T")
LARGE_PAGE = 2**18
"""Bytes of a page, about 400 files, above which work on it needs a turn."""
HUGE_PAGE = 2**20
"""Bytes above which a page has a queue of its own, so that it holds up no shorter one."""
LARGE_PAGES, HUGE_PAGES, PAGES_PER_CLIENT = 8, 2, 1
"""Pages that may be decoded in memory at once.

On a busy node, a request spends most of its turn waiting for the event loop. With too few turns,
large pages would get a fraction of their share of the processor.
"""
THREADS = 2
"""For each queue. The work holds the GIL, so more would not be faster."""
_LAST_TURN = "dpip.page_turn"
"""Key of a `_Turn` in the scope of a request."""


class _Turn(NamedTuple):
    """The turn of a request after a step. `ending` gives it back, unless another step follows."""

    held: contextlib.ExitStack
    ending: asyncio.Handle


class PageWorkers:
    """Lets clients take turns for large pages. Small pages never wait for a turn."""

    def __init__(self) -> None:
        self._large = SharedThreads("large-page", LARGE_PAGES, PAGES_PER_CLIENT, threads=THREADS)
        self._huge = SharedThreads("huge-page", HUGE_PAGES, PAGES_PER_CLIENT, threads=THREADS)
        self._interrupted = SharedThreads("stale-page", HUGE_PAGES, PAGES_PER_CLIENT, threads=1)
        """Lets requests pass the queue that have left their turn, as to ask peers in an outage."""

    @contextlib.asynccontextmanager
    async def turn(self, request: Request, page: Page) -> AsyncIterator[RunInThread]:
        """Give a function like `asyncio.to_thread`, for one step of the work on a page.

        Do not wait for upstream or for a second turn inside it. Entering it raises
        ConnectionResetError if the client goes away while it waits.

        The body of `request` must have been read.
        """
        if page.content.size <= LARGE_PAGE:
            yield asyncio.to_thread
            return
        workers = self._huge if page.content.size > HUGE_PAGE else self._large
        held = await self._take(request, workers)

        def end() -> None:
            request.scope[_LAST_TURN] = None
            held.close()
            # Many requests may be waiting, for peers or for their clients.
            page.content.forget_decoded()

        try:
            yield workers.run
        finally:
            # The event loop calls this as soon as the request waits for anything.
            request.scope[_LAST_TURN] = _Turn(held, asyncio.get_running_loop().call_soon(end))

    async def _take(self, request: Request, workers: SharedThreads) -> contextlib.ExitStack:
        if _LAST_TURN not in request.scope:
            return await workers.take(request)
        last: _Turn | None = request.scope[_LAST_TURN]
        if last is None:
            return await self._interrupted.take(request)
        last.ending.cancel()
        request.scope[_LAST_TURN] = None
        return last.held

    def with_turns(self, request: Request, wanted: PageRequest) -> PageRequest:
        """Return a request for a page whose filters work in the turn of an HTTP client."""
        return replace(wanted, turn=partial(self.turn, request))

    async def run(self, request: Request, page: Page, work: Callable[[], T]) -> T:
        """Call a function that blocks, in the request's `turn`, and return its result.

        The body of `request` must have been read.
        """
        async with self.turn(request, page) as run:
            return await run(work)
