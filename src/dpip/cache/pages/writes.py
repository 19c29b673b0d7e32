"""The first pages of projects, on their way into the catalog.

A tool does not wait for such a page to be stored, but later requests about that project do.

An install from a lock file requests no pages. The node fetches them all the same: they show a
quarantine, and other tools need them offline. That takes longer than the whole install, so it waits
until tools pause (`fetch_later`). Some files cannot be found without their page, such as those of
an upstream that is not in `public_hosts`. Then the page is fetched first, and only its storing is
postponed (`add`). A kill meanwhile loses only pages that no tool has asked for.

A file that has not come from its host may have been deleted there, which the command has to say. So
its page is fetched at once, beside the install, and the command's end waits for it (`fetch_now`).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.postponement import Postponement
from dpip.simple.client import QUICK

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Hashable

    from dpip.base.timeouts import Timeouts

log = logging.getLogger(__name__)
SMALL = 2**14
"""Bytes of a page that is never postponed: searching it for a file costs as much as storing it."""
MAX_POSTPONED = 32 * 2**20
"""Bytes of all postponed pages."""
FETCHES_AT_ONCE = 4
"""Pages that are fetched at a time although no tool waits for them."""
LARGE_AT_ONCE = 2
"""Large pages that are decoded and written at a time. More would only take more memory."""


class PageWrites:
    """Stores pages in the background, by the name of their project."""

    def __init__(self, timeouts: Timeouts) -> None:
        self._timeouts = timeouts
        self._tasks: dict[str, dict[asyncio.Task[None], asyncio.Event]] = {}
        """Each write, with the event that ends its postponement."""
        self._large = asyncio.Semaphore(LARGE_AT_ONCE)
        self._postponed = 0
        self._until_tools_pause = Postponement(timeouts.quiet_tools, self._start_all)
        self._fetches: dict[Hashable, asyncio.Task[None]] = {}
        self._urgent: dict[asyncio.Task[None], float] = {}
        """Each task of `fetch_now`, with its start by `time.monotonic`."""
        self._fetching = asyncio.Semaphore(FETCHES_AT_ONCE)

    def answering(self) -> contextlib.AbstractContextManager[None]:
        """Note that a tool is waiting for a response."""
        return self._until_tools_pause.busy()

    def fetch_later(self, key: Hashable, fetch: Callable[[], Awaitable[object]]) -> None:
        """Fetch a page once tools pause, unless one with the same key is waiting already."""

        async def run() -> None:
            try:
                async with self._fetching:
                    await self._until_tools_pause.wait(deadline - time.monotonic())
                    await fetch()
            except DpipError as error:
                log.debug("cannot fetch a page after its file: %s", error.message)
            finally:
                del self._fetches[key]

        deadline = time.monotonic() + self._timeouts.postponed_page
        if key not in self._fetches:
            self._fetches[key] = asyncio.create_task(run())

    def fetch_now(self, fetch: Callable[[], Awaitable[object]]) -> None:
        """Fetch a page in the background, without waiting for a pause."""

        async def run() -> None:
            try:
                await fetch()
            except DpipError as error:
                log.debug("cannot fetch a page beside its file: %s", error.message)

        self._urgent[task := asyncio.create_task(run())] = time.monotonic()
        task.add_done_callback(self._urgent.pop)

    async def wait_for_urgent(self, since: float, seconds: float) -> None:
        """Wait at most some seconds for what `fetch_now` has begun since a `time.monotonic`."""
        if tasks := [task for task, began in self._urgent.items() if began >= since]:
            await asyncio.wait(tasks, timeout=seconds)

    async def settle(self) -> None:
        """Fetch and store now all that was put off, for a command that reads the catalog."""
        self._until_tools_pause.end()
        if tasks := (*self._fetches.values(), *self._urgent):
            await asyncio.wait(tasks, timeout=self._timeouts.postponed_page)
        await self.finish_all()

    async def finish_fetches(self, seconds: float) -> None:
        """Do what `fetch_later` has put off, and cancel what has not ended after some seconds."""
        self._until_tools_pause.end()
        if tasks := (*self._fetches.values(), *self._urgent):
            await asyncio.wait(tasks, timeout=seconds)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def add(
        self, name: str, write: Callable[[], Awaitable[None]], size: int, *, postpone: bool
    ) -> None:
        """Store a page of `size` bytes. With `postpone`, that may wait until tools pause."""
        is_large = size > QUICK
        may_wait = postpone and size > SMALL and self._postponed + size <= MAX_POSTPONED
        postponed, due = size if may_wait else 0, asyncio.Event()

        async def store() -> None:
            try:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self._timeouts.postponed_page):
                        await due.wait()
                async with self._large if is_large else contextlib.nullcontext():
                    await write()
            except DpipError as error:
                log.warning("cannot store the page of %s: %s", name, error.message)
            finally:
                self._postponed -= postponed
                del tasks[task]
                if not tasks:
                    del self._tasks[name]

        self._postponed += postponed
        if not postponed:
            due.set()
        tasks = self._tasks.setdefault(name, {})
        tasks[task := asyncio.create_task(store())] = due

    def is_postponed(self, name: str) -> bool:
        """Return whether all pages of a project are postponed, and there are any."""
        tasks = self._tasks.get(name, {})
        return bool(tasks) and not any(due.is_set() for due in tasks.values())

    async def finish(self, name: str) -> None:
        """Wait until the pages of a project are in the catalog."""
        if tasks := self._tasks.get(name):
            for due in tasks.values():
                due.set()
            await asyncio.wait(tuple(tasks))

    async def finish_for_command(self) -> None:
        """Wait for the pages that tools have read, which they need again offline.

        Of the postponed ones, those of one project are enough to show if storing works.
        """
        read = [name for name in self._tasks if not self.is_postponed(name)]
        for name in read or list(self._tasks)[:1]:
            await self.finish(name)

    async def finish_all(self) -> None:
        """Wait until all pages are in the catalog."""
        self._start_all()
        for name in list(self._tasks):
            await self.finish(name)

    def _start_all(self) -> None:
        for tasks in self._tasks.values():
            for due in tasks.values():
                due.set()
