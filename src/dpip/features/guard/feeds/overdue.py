"""Feeds whose copy is too old to rely on, as after a laptop's sleep. Times are of the wall clock.

The first request that finds such a feed has it fetched, and all requests wait for that, up to a
limit. If the feed is still overdue then, there is an *outage*, in which nobody waits again. The
outage lasts while the node's own attempts keep failing. So it ends with a success, and also with a
long sleep, after which the machine may be in another network.
"""

from __future__ import annotations

import asyncio
import logging
import time
from math import inf
from typing import TYPE_CHECKING

from dpip.base.secrets.url_secrets import hide_secrets
from dpip.base.system.clock import is_recent
from dpip.base.units import format_duration

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection

log = logging.getLogger(__name__)
MAX_FEED_AGE = 12 * 3600.0
"""Seconds after its last fetch from which a feed is overdue."""
_OUTAGE_GAP = 3600.0
"""Seconds without an attempt after which a failure says nothing about the present."""


async def restart_after_sleep(fetch: Callable[[], Awaitable[None]]) -> None:
    """Run a fetch, and begin again if the machine sleeps for hours in the middle of it.

    Its records would be old by then, or its connection dead, and either would pass for an outage.
    """
    while True:
        began, task = time.time(), asyncio.ensure_future(fetch())
        try:
            while is_recent(began, MAX_FEED_AGE / 2):
                if task.done():
                    return task.result()
                await asyncio.wait([task], timeout=0.5)
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


class OverdueFeeds:
    """Makes requests wait for overdue feeds."""

    def __init__(self) -> None:
        self.fetched_at: dict[str, float] = {}
        """For each feed, when its records in memory were last current; 0 if that is unknown."""
        self.never_loaded: Collection[str] = ()
        """Those of them that have no records at all."""
        self.start_fetch: Callable[[], asyncio.Task[None]] | None = None
        """Set by a running node. Returns the task that fetches and applies all feeds."""
        self._outage_seen_at = 0.0
        self._waiting: asyncio.Task[None] | None = None

    async def wait(self, seconds: float) -> None:
        """If a feed is overdue and no outage is known, wait for a fetch, at most some seconds."""
        if self.start_fetch is None or not self._overdue() or self._is_in_outage():
            return
        if self._waiting is None or self._waiting.done():
            self._waiting = asyncio.create_task(self._wait_for(self.start_fetch(), seconds))
        await asyncio.shield(self._waiting)

    def note_attempt(self, *, was_awaited: bool) -> None:
        """Note that a fetch has ended, and whether requests had to wait for it in any case."""
        if not self._overdue():
            self._outage_seen_at = 0.0
        elif was_awaited or self._is_in_outage():
            self._outage_seen_at = time.time()

    def due_in(self, interval: float) -> float:
        """Return the seconds until the first feed is to be fetched again."""
        oldest = min(self.fetched_at.values(), default=inf)
        return oldest + min(interval, MAX_FEED_AGE / 2) - time.time()

    def warnings(self) -> list[str]:
        """Return a sentence about each overdue feed."""
        warnings = []
        for feed, fetched_at in self._overdue().items():
            shown = hide_secrets(feed)
            if feed in self.never_loaded:
                warnings.append(f"the malware feed {shown} is not loaded yet, so it blocks nothing")
                continue
            age = "has not been fetched lately"
            if 0 < fetched_at < time.time():
                age = f"was last fetched {format_duration(time.time() - fetched_at)} ago"
            warnings.append(f"the malware feed {shown} {age}, so new malware may not be blocked")
        return warnings

    async def _wait_for(self, fetch: asyncio.Task[None], seconds: float) -> None:
        await asyncio.wait([fetch], timeout=seconds)
        if warnings := self.warnings():
            self._outage_seen_at = time.time()
            log.warning("%s", "; ".join(warnings))

    def _overdue(self) -> dict[str, float]:
        return {feed: at for feed, at in self.fetched_at.items() if not is_recent(at, MAX_FEED_AGE)}

    def _is_in_outage(self) -> bool:
        return is_recent(self._outage_seen_at, _OUTAGE_GAP)
