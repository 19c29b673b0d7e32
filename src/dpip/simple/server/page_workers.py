"""Where the work is done that grows with a project page: decoding, rendering and compressing.

A page of 10,000 files takes about a second and 50 MB, and anybody may ask for it. In the default
thread pool, a few such requests would keep all other pages and files waiting.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from dpip.base.handlers.fair_shares import SharedThreads

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from starlette.requests import Request

    from dpip.simple.page import Page, PageRequest, RunInThread

T = TypeVar("T")
LARGE_PAGE = 2**18
"""Bytes of a page, about 400 files, above which work on it needs a turn."""
PAGES, PAGES_PER_CLIENT = 2, 1
"""Large pages that are worked on at once. The work holds the GIL, so more would not be faster."""


class PageWorkers:
    """Lets clients take turns for large pages. Small pages never wait for a turn."""

    def __init__(self) -> None:
        self._workers = SharedThreads("large-page", PAGES, PAGES_PER_CLIENT, threads=PAGES)

    def turn(
        self, request: Request, page: Page
    ) -> contextlib.AbstractAsyncContextManager[RunInThread]:
        """Return a context manager that gives a function like `asyncio.to_thread`.

        Do not wait for upstream or for a second turn inside it. Entering it raises
        ConnectionResetError if the client goes away while it waits.

        The body of `request` must have been read.
        """
        if page.content.size <= LARGE_PAGE:
            return contextlib.nullcontext(asyncio.to_thread)
        return self._workers.turn(request)

    def with_turns(self, request: Request, wanted: PageRequest) -> PageRequest:
        """Return a request for a page whose filters work in the turns of an HTTP client."""
        return replace(wanted, turn=partial(self._turn_of_filter, request))

    @contextlib.asynccontextmanager
    async def _turn_of_filter(self, request: Request, page: Page) -> AsyncIterator[RunInThread]:
        async with self.turn(request, page) as run:
            yield run
        if page.content.size > LARGE_PAGE:
            # The request will queue up for another turn, and many may be waiting with it.
            page.content.forget_decoded()

    async def run(self, request: Request, page: Page, work: Callable[[], T]) -> T:
        """Call a function that blocks, in a `turn` of its own, and return its result.

        The body of `request` must have been read.
        """
        async with self.turn(request, page) as run:
            return await run(work)
