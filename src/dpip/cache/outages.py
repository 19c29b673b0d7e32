"""Whether a host is down: the one record that pages, files and the status all read.

Requests for pages and downloads of files are noted here, and these follow:

    answering     it has answered a moment ago, so a page that it lets caches keep may be reused
    doubted       a check of the network has failed; pages are confirmed before use
    failing       the last request got an error or no response; the same, and the status says so
    down          that was no response at all; stored files are sent without asking it again
    unresponsive  somebody has waited for it in vain; for a while, nobody with a fallback waits
    slow          it has answered nothing during a wait; as unresponsive, but tools go on waiting
    lost          it has been down for some seconds; clients are told that retries will not help

A slow host is not down. A tool that would wait for it without dpip also waits with dpip, for as
long as the host accepts connections.

A node with a snapshot may well be on a machine that has no network at all. There every host is
*optional*: no request is sent, repeated or waited for unless the host accepts connections. The same
holds while a member of a team lacks its server, because a firewall may drop all its other packets.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from math import inf
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError
from dpip.base.http.async_transport import accepts_connections
from dpip.base.http.urls import origin_of
from dpip.simple.repository import NoResponse, UpstreamInvalid, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.timeouts import Timeouts

DOWN_FOR = 5.0
"""Seconds for which a host that has not answered counts as down."""
UNRESPONSIVE_FOR = 10.0
"""Seconds for which nobody waits for a host after somebody has done so in vain."""
SAME_OUTAGE = 20.0
"""Seconds between two failures that belong to one outage. Tools wait less between retries."""
LOOK_INTERVAL = 30.0
"""Seconds between two tries to connect to an optional host that leaves them unanswered."""
HELD_UP_INTERVAL = 0.1
"""Seconds between checks whether a slow request is waiting for something else than its host."""


class HostHealth:
    """What recent requests have shown about one host. Times are those of the monotonic clock."""

    def __init__(self, timeouts: Timeouts, is_optional: Callable[[], bool] = lambda: False) -> None:
        self._timeouts = timeouts
        self.address: tuple[str, ConnectionSettings] | None = None
        """A URL of the host and how it is reached; None for a source without a host."""
        self.failure: UpstreamUnavailable | None = None
        """Why the last request has failed; None if it has not."""
        self.last_connect_failed = False
        """Whether the last check could not connect to the host, and it has not answered since."""
        self.has_failed = asyncio.Event()
        """Set at each failure, for a task that watches the host."""
        self.has_ever_answered = False
        self.has_answered_team = False
        """Whether it is known to have answered any server of this one's team."""
        self.is_watched = False
        """Whether such a task asks until the host answers. Otherwise failures are forgotten."""
        self.recoveries = 0
        """How often that task has found the host back."""
        self.is_optional = is_optional
        """Returns whether the node is meant to work without the host."""
        self.may_be_firewalled: Callable[[], bool] = lambda: False
        """Returns whether the node asks the host only because its team server has failed."""
        self._answered_at = self._failed_at = -inf
        self._down_since: float | None = None
        self._unresponsive_until = self._slow_until = -inf
        self._connecting: asyncio.Task[bool] | None = None
        self._looking: asyncio.Task[None] | None = None
        self._looked_at = self._next_look = self._reached_at = -inf

    @property
    def is_answering(self) -> bool:
        """Whether the host has answered a moment ago."""
        return time.monotonic() - self._answered_at < self._timeouts.answering_host

    @property
    def is_down(self) -> bool:
        """Whether the last request got no response, and that is still likely to be so."""
        is_current = self.is_watched or time.monotonic() - self._failed_at < DOWN_FOR
        return self._down_since is not None and is_current

    @property
    def is_absent(self) -> bool:
        """Whether an optional host has never responded. That is no problem, unlike an outage."""
        is_connected = self.has_ever_answered or self.has_answered_team
        return isinstance(self.failure, NoResponse) and self.is_optional() and not is_connected

    def is_lost(self, at: float) -> bool:
        """Return whether the host had been down for longer than a brief outage at some time."""
        return self._down_since is not None and at - self._down_since > self._timeouts.outage

    def is_unresponsive(self, *, patient: bool) -> bool:
        """Return whether a client with a fallback should not wait for the host.

        A `patient` client also waits for a host that is only too slow for the others.
        """
        until = (
            self._unresponsive_until if patient else max(self._unresponsive_until, self._slow_until)
        )
        return time.monotonic() < until

    @contextlib.contextmanager
    def noting(self) -> Iterator[None]:
        """Note how the request in the block ends."""
        began = time.monotonic()
        try:
            yield
        except UpstreamUnavailable as error:
            if error.is_host_failure:
                self.note_failure(error, began)
            else:
                self.note_answer()
            raise
        except UpstreamInvalid:
            # That may be a captive portal, or a link that was never followed.
            raise
        except DpipError:
            # "Not found" is an answer too.
            self.note_answer()
            raise
        self.note_answer()

    def note_answer(self) -> None:
        """Note that the host has answered."""
        self._answered_at, self.failure, self._down_since = time.monotonic(), None, None
        self._unresponsive_until = self._slow_until = -inf
        self.last_connect_failed = False
        self.has_ever_answered = True

    def note_failure(self, error: UpstreamUnavailable, began: float) -> None:
        """Note that a request has failed which was sent at the time `began`."""
        now = time.monotonic()
        is_after_gap = not self.is_watched and began - self._failed_at > SAME_OUTAGE
        if not isinstance(error, NoResponse):
            # A 503 comes from a host that is failing, but not down.
            self._down_since = None
        elif self._down_since is None or is_after_gap:
            # If nobody has asked since a failure an hour ago, the host may have been up meanwhile.
            # And it was up when it answered another request, while this one was waiting.
            self._down_since = max(began, self._answered_at)
        self.failure, self._failed_at, self._answered_at = error, now, -inf
        self.has_failed.set()

    def note_unresponsive(self) -> None:
        """Note that a page was waited for in vain, so that the next ones need not wait as long."""
        self._unresponsive_until = time.monotonic() + UNRESPONSIVE_FOR

    async def wait_for(
        self,
        request: asyncio.Task[Any],
        seconds: float | None,
        is_held_up: Callable[[], bool] = lambda: False,
    ) -> None:
        """Wait for a request for a page of which a copy is stored. It goes on after the wait.

        With `seconds`, the host counts as slow if it answers no request at all in that time.
        Without, the wait ends early only if the host turns out to be unreachable. While
        `is_held_up` returns true, the time does not count: the request waits for something else.
        """
        began = time.monotonic()
        loop, patience = asyncio.get_running_loop(), seconds or self._timeouts.slow_page
        deadline = loop.time() + patience
        while not request.done() and (left := deadline - loop.time()) > 0:
            await asyncio.wait([request], timeout=min(left, HELD_UP_INTERVAL))
            if is_held_up():
                deadline = loop.time() + patience
        if request.done():
            return
        if seconds is not None:
            has_answered_others = self._answered_at >= began
            if not has_answered_others:
                self._slow_until = time.monotonic() + UNRESPONSIVE_FOR
            return
        if self.is_answering or await self.accepts_connections():
            # The host is only slow, like a company's proxy index that fetches the page first.
            await asyncio.wait([request])
        elif not request.done():
            # Packets vanish, as after a VPN has dropped: no error would come before the time-out.
            self.note_failure(NoResponse("the host does not respond", retry_after=0), began)
            self.note_unresponsive()

    async def fail_if_absent(self) -> None:
        """Raise NoResponse if the host may well be out of reach, and accepts no connections."""
        is_firewalled = self.may_be_firewalled()
        # On a member, the last answer may have been the team server's.
        is_in_doubt = is_firewalled or (self.is_optional() and not self.is_answering)
        if self.address is None or not is_in_doubt:
            return
        if is_firewalled and time.monotonic() - self._reached_at < LOOK_INTERVAL:
            return

        now, brief = time.monotonic(), self._timeouts.second_look

        async def look() -> None:
            self.last_connect_failed = not await self.accepts_connections()
            if not self.last_connect_failed:
                self._reached_at = time.monotonic()
            # A name server that is unresponsive holds a thread for each look, far beyond its end.
            was_slow = time.monotonic() - now > brief
            self._next_look = now + LOOK_INTERVAL if was_slow else -inf

        is_due = not self.last_connect_failed or now >= self._next_look
        if self._looking is None or (self._looking.done() and is_due):
            self._looking, self._looked_at = asyncio.create_task(look()), now
        # Behind a firewall that drops packets, each look takes all its time. So only the first one
        # is waited for. The others go on in the background, and notice a network that comes back.
        left = max(self._looked_at + brief - now, 0)
        await asyncio.wait([self._looking], timeout=left if self.last_connect_failed else None)
        if self.last_connect_failed:
            message = f"{origin_of(self.address[0]).host} cannot be reached"
            hint = "without it, only snapshots and stored packages can be installed: see"
            raise NoResponse(
                message, hint=None if is_firewalled else f"{hint} `dpip snapshot list`"
            )

    async def accepts_connections(self) -> bool:
        """Return whether the host, or the proxy for it, can be reached. Sends no request."""
        if self.address is None:
            return False
        if self._connecting is None or self._connecting.done():
            connecting = accepts_connections(
                *self.address, self._timeouts.probe, asks_proxy=self.may_be_firewalled()
            )
            self._connecting = asyncio.create_task(connecting)
        return await asyncio.shield(self._connecting)
