"""Supervisor for background tasks: each one runs, fails and restarts on its own.

A task that raises anything is logged under its name and started again after a back-off that grows
with each failure in a row. `failing` is what readiness and the metrics report.
"""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.base.backoff import backoff
from dpip.base.errors import DpipError
from dpip.ipfs.errors import IpfsError
from koinode import KoiError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    Work = Callable[[], Awaitable[object]]

log = logging.getLogger(__name__)
FIRST_BACKOFF = 0.5
LONGEST_BACKOFF = 10.0
START_DELAY = 1.0
"""Seconds before periodic tasks start, so that a new node can answer requests first."""
SETTLED = 2.0
"""Seconds for which a restarted task must run until it is healthy again."""


def restart_backoff(failures: int, longest: float = LONGEST_BACKOFF) -> float:
    """Return the seconds to wait after that many failures in a row."""
    return backoff(failures, first=FIRST_BACKOFF, longest=longest)


def aligned_delay(seconds: float, now: float) -> float:
    """Round a long delay so that it ends at a full second.

    Waking up costs an idle node more than its tasks do, so they all wake up together.
    """
    return round(now + seconds) - now if seconds >= 1 else seconds


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a task fails, and what to do about it."""

    message: str
    hint: str = ""


class Task:
    """One supervised task and its state."""

    def __init__(self, name: str, work: Work, every: float | None, longest_backoff: float) -> None:
        self.name = name
        self._work = work
        self._every = every
        self._longest_backoff = longest_backoff
        self._failures = 0
        self._running_since: float | None = None
        self._failure: Failure | None = None

    @property
    def failure(self) -> Failure | None:
        """The last failure, until a round has worked; or without rounds, it has run for a while."""
        since = self._running_since
        has_settled = since is not None and time.monotonic() - since >= SETTLED
        return None if self._every is None and has_settled else self._failure

    async def run(self, before_work: Callable[[], None]) -> None:
        """Run the task until it returns, forever if it is periodic; restart it after errors."""
        if self._every is not None:
            await asyncio.sleep(min(self._every, START_DELAY))
        while True:
            before_work()
            began = self._running_since = time.monotonic()
            try:
                await self._work()
            except (Exception, asyncio.CancelledError) as error:
                # No failure may end other work. Something that the task has awaited may have been
                # cancelled, and not the task itself.
                current = asyncio.current_task()
                if isinstance(error, asyncio.CancelledError) and current and current.cancelling():
                    raise
                self._failed(error, began)
                delay = restart_backoff(self._failures, self._longest_backoff)
            else:
                self._failure, self._failures = None, 0
                if self._every is None:
                    return
                delay = aligned_delay(self._every, time.monotonic())
            await asyncio.sleep(delay)

    def _failed(self, error: BaseException, began: float) -> None:
        lasted = time.monotonic() - began
        self._failures = 1 if lasted > self._longest_backoff else self._failures + 1
        # An exception keeps objects of its traceback alive, such as open files.
        self._failure = Failure(str(error) or type(error).__name__, getattr(error, "hint", ""))
        self._running_since = None
        # Only unexpected errors need a traceback.
        expected = isinstance(error, DpipError | IpfsError | KoiError | OSError)
        log.error("%s: %s", self.name, self._failure.message, exc_info=None if expected else error)


class Supervisor:
    """Runs background tasks until `stop`."""

    def __init__(self) -> None:
        self.tasks: dict[str, Task] = {}
        self.before_work: Callable[[], None] = lambda: None
        """Called before each request, and each round of a task. Set it before the node serves."""
        self._running: set[asyncio.Task[None]] = set()
        self._reports: list[tuple[Callable[[], Mapping[str, str]], str]] = []

    @property
    def failing(self) -> dict[str, Failure]:
        """The failing tasks. Thread-safe."""
        reported = {
            name: Failure(message, hint)
            for problems, hint in self._reports
            for name, message in problems().items()
            if message
        }
        failures = {name: task.failure for name, task in list(self.tasks.items())}
        return reported | {name: failure for name, failure in failures.items() if failure}

    def include(self, problems: Callable[[], Mapping[str, str]], hint: str = "") -> None:
        """Also report tasks that run elsewhere, such as in threads.

        `problems` returns error messages by task, empty ones for healthy tasks. It is called from
        any thread.
        """
        self._reports.append((problems, hint))

    def start(
        self,
        name: str,
        work: Work,
        *,
        every: float | None = None,
        longest_backoff: float = LONGEST_BACKOFF,
    ) -> asyncio.Task[None]:
        """Start a task. With `every`, it runs again about that many seconds after it ends."""
        task = self.tasks[name] = Task(name, work, every, longest_backoff)
        running = asyncio.create_task(task.run(self.before_work), name=name)
        self._running.add(running)
        running.add_done_callback(self._running.discard)
        return running

    async def together(self, works: Mapping[str, Work]) -> None:
        """Run tasks until the caller is cancelled."""
        running = [self.start(name, work) for name, work in works.items()]
        try:
            await asyncio.wait(running)
        finally:
            await _cancel(running)
            for name in works:
                del self.tasks[name]

    async def stop(self) -> None:
        """Cancel all tasks and wait until they have ended."""
        await _cancel(list(self._running))


async def _cancel(running: list[asyncio.Task[None]]) -> None:
    for task in running:
        task.cancel()
    await asyncio.gather(*running, return_exceptions=True)
