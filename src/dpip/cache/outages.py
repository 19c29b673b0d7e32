"""Whether a host is down: the one record that pages, files and the status all read.

Requests for pages and downloads of files are noted here, and these follow:

    answering     it has answered a moment ago, so a page that it lets caches keep may be reused
    doubted       a check of the network has failed; pages are confirmed before use
    failing       the last request got an error or no response; the same, and the status says so
    down          that was no response at all. Only an answer, or a wake from sleep, ends this
    unresponsive  somebody has waited for it in vain; for a while, nobody with a fallback waits
    slow          it has answered nothing during a wait; as unresponsive, but tools go on waiting
    lost          it has been down for some seconds; clients are told that retries will not help

A denial, or a notice in place of a page, is a *doubt*: it may concern one project only. The status
shows it once `cross_check.py` has found that it concerns all.

A slow host is not down. A tool that would wait for it without dpip also waits with dpip, for as
long as the host accepts connections.

A host that is down may be back at any moment, so no request fails because of an earlier one.
Requests share a *look*: a try to connect. Those for what is not stored wait for it briefly, and are
sent if it succeeds. A stored answer is sent unless the look succeeds at once.

A node with a snapshot may well be on a machine that has no network at all. There every host is
*optional*: no request is sent, repeated or waited for unless the host accepts connections. The same
holds while a member of a team lacks its server, because a firewall may drop all its other packets.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError
from dpip.base.http import network_changes
from dpip.base.http.async_transport import accepts_connections
from dpip.base.http.urls import origin_of
from dpip.base.system.clock import count_wakes
from dpip.simple.answers import NOT_A_PAGE
from dpip.simple.repository import AccessDenied, NoResponse, UpstreamInvalid, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.urls import Origin
    from dpip.base.timeouts import Timeouts

UNRESPONSIVE_FOR = 10.0
"""Seconds for which nobody waits for a host after somebody has done so in vain."""
UNREACHABLE_FOR = 1.0
"""The same if it has not even accepted a connection. Then the next look costs next to nothing."""
LOOK_INTERVAL = 30.0
"""Seconds between two tries to connect to an optional host that leaves them unanswered."""
HELD_UP_INTERVAL = 0.1
"""Seconds between checks whether a slow request is waiting for something else than its host."""


class HostLost(NoResponse):
    """The host had been down for some seconds, and a new attempt has failed too."""


@dataclass(slots=True)
class _Look:
    """A try to connect. Times are those of the monotonic clock."""

    task: asyncio.Task[bool]
    began: float
    ended: float = inf

    @property
    def has_connected(self) -> bool:
        return self.task.done() and not self.task.cancelled() and self.task.result()

    async def connects_within(self, seconds: float | None) -> bool:
        """Wait until some seconds after the beginning at most, or with None until the end."""
        left = None if seconds is None else max(self.began + seconds - time.monotonic(), 0)
        await asyncio.wait([self.task], timeout=left)
        return self.has_connected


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
        self.doubt: DpipError | None = None
        """The last error that may concern one project, or all; None once a page has come."""
        self.doubted_projects: set[str] = set()
        """The first two projects with such an error since the last page."""
        self.has_doubt = asyncio.Event()
        """Set at each such error, for a task that finds out which it is."""
        self.last_page: str | None = None
        """The project whose page has come last."""
        self.general_failure: DpipError | None = None
        """The error that this task has got for all projects; None if the host works."""
        self.has_ever_answered = False
        self.has_answered_team = False
        """Whether it is known to have answered any server of this one's team."""
        self.recoveries = 0
        """How often the host has come back, or the machine has woken."""
        self.is_optional = is_optional
        """Returns whether the node is meant to work without the host."""
        self.may_be_firewalled: Callable[[], bool] = lambda: False
        """Returns whether the node asks the host only because its team server has failed."""
        self._is_failure_doubtful = False
        self._answered_at = self._failed_at = self._reached_at = -inf
        self._down_since: float | None = None
        self._has_timed_out = False
        """Whether the last failure took long, although the host accepted connections."""
        self._may_be_back = False
        """Whether a look has made it worth asking the host, which has not failed since."""
        self._unresponsive_until = self._slow_until = -inf
        self._looks: dict[Origin, _Look] = {}
        """The latest look for the host, and those that are running for the hosts of its files."""
        self._tasks: set[asyncio.Task[bool]] = set()
        self._wakes = count_wakes()

    @property
    def is_answering(self) -> bool:
        """Whether the host has answered a moment ago."""
        self._notice_wake()
        return time.monotonic() - self._answered_at < self._timeouts.answering_host

    @property
    def is_down(self) -> bool:
        """Whether the last request got no response."""
        self._notice_wake()
        return self._down_since is not None

    @property
    def shown_failure(self) -> DpipError | None:
        """Why the host does not work, as every view of the node's health says it."""
        if self.failure is None or self._is_failure_doubtful:
            return self.general_failure
        return self.failure

    @property
    def is_worth_asking(self) -> bool:
        """Whether to ask the host about what is stored. Call `look_again` first."""
        return not self.is_down or self._may_be_back

    @property
    def is_absent(self) -> bool:
        """Whether an optional host has never responded. That is no problem, unlike an outage."""
        is_connected = self.has_ever_answered or self.has_answered_team
        return isinstance(self.failure, NoResponse) and self.is_optional() and not is_connected

    def is_lost(self, at: float) -> bool:
        """Return whether the host had been down for longer than a brief outage at some time."""
        self._notice_wake()
        return self._down_since is not None and at - self._down_since > self._timeouts.outage

    def is_unresponsive(self, *, patient: bool) -> bool:
        """Return whether a client with a fallback should not wait for the host.

        A `patient` client also waits for a host that is only too slow for the others.
        """
        self._notice_wake()
        until = (
            self._unresponsive_until if patient else max(self._unresponsive_until, self._slow_until)
        )
        return time.monotonic() < until

    @contextlib.contextmanager
    def noting(self, *, is_file: bool = False) -> Iterator[None]:
        """Note how the request in the block ends. Raises HostLost in place of a NoResponse."""
        began = time.monotonic()
        try:
            yield
        except UpstreamUnavailable as error:
            if is_notice(error):
                self.note_portal()
            # Pages would not show whether the host of the files accepts the node's login.
            is_denial = isinstance(error, AccessDenied) and not (is_file and error.is_host_failure)
            if is_denial or is_notice(error):
                self.note_doubt(error, error.project)
            if error.is_host_failure:
                self.note_failure(error, began)
            else:
                self.note_answer()
            if isinstance(error, NoResponse) and self.is_lost(began) and not self._has_timed_out:
                lost = HostLost(error.message)
                vars(lost).update(vars(error))
                raise lost from None
            raise
        except UpstreamInvalid as error:
            # That may be a captive portal, or a link that was never followed.
            self.note_portal()
            self.note_doubt(error)
            raise
        except DpipError:
            # "Not found" is an answer too.
            self.note_answer()
            raise
        self.note_answer()

    def note_answer(self) -> None:
        """Note that the host has answered."""
        self._notice_wake()
        self._end_outage()
        # A 503 or a denial may be about one project, whose back-off other answers must not end.
        if isinstance(self.failure, NoResponse) or is_notice(self.failure):
            self.recoveries += 1
        self._answered_at, self.failure = time.monotonic(), None
        self.has_ever_answered = True

    def note_failure(self, error: UpstreamUnavailable, began: float) -> None:
        """Note that a request has failed which was sent at the time `began`."""
        self._notice_wake()
        if not isinstance(error, NoResponse):
            # A 503 comes from a host that is failing, but not down.
            self._down_since = None
        elif self._down_since is None:
            # It was up when it answered another request, while this one was waiting.
            self._down_since = max(began, self._answered_at)
        was_slow = time.monotonic() - began > self._timeouts.new_attempt
        self._has_timed_out = was_slow and not self.last_connect_failed
        self.failure, self._failed_at, self._answered_at = error, time.monotonic(), -inf
        self._is_failure_doubtful = error is self.doubt
        self._may_be_back = False
        self.has_failed.set()

    def note_doubt(self, error: DpipError, project: str = "") -> None:
        """Note an error that may concern one project, or all."""
        self.doubt = error
        if project and len(self.doubted_projects) < 2:
            self.doubted_projects.add(project)
        self.has_doubt.set()

    def note_page(self, name: str) -> None:
        """Note that the index has sent a page, so it does not refuse all projects."""
        self.last_page = name
        self.doubt = self.general_failure = None
        self.doubted_projects.clear()
        self.has_doubt.clear()

    def note_portal(self) -> None:
        """Note an answer that may be from somebody else, to whom the host's name has led."""
        if self.address is not None:
            network_changes.forget(origin_of(self.address[0]).host)

    def note_unresponsive(self) -> None:
        """Note that a page was waited for in vain, so that the next ones need not wait as long."""
        seconds = UNREACHABLE_FOR if self.last_connect_failed else UNRESPONSIVE_FOR
        self._unresponsive_until = time.monotonic() + seconds

    def _notice_wake(self) -> None:
        # The machine may be in another network now.
        if self._wakes != (wakes := count_wakes()):
            self._wakes, self._answered_at, self._reached_at = wakes, -inf, -inf
            self._looks.clear()
            self._end_outage()
            self.recoveries += 1

    def _end_outage(self) -> None:
        self._down_since, self.last_connect_failed = None, False
        self._unresponsive_until = self._slow_until = -inf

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
        began, until_look = time.monotonic(), min(seconds or inf, self._timeouts.slow_page)
        if await self._has_waited_enough(request, until_look, is_held_up):
            return
        look = None
        is_look_due = seconds is None or until_look < seconds
        if self.address is not None and is_look_due and self._answered_at < began:
            look = self._look()
        if seconds is None:
            if look is None or await look.connects_within(None):
                # The host is only slow, like a company's proxy index that fetches the page first.
                await asyncio.wait([request])
        elif await self._has_waited_enough(request, seconds - until_look, is_held_up):
            return
        if request.done() or (seconds is not None and self._answered_at >= began):
            return
        is_unreachable = look is not None and not look.has_connected
        if is_unreachable:
            # Packets vanish, as after a VPN has dropped: no error would come before the time-out.
            self.last_connect_failed = True
            self.note_failure(NoResponse("the host does not respond", retry_after=0), began)
            self.note_unresponsive()
        if not is_unreachable or self.may_be_firewalled():
            self._slow_until = time.monotonic() + UNRESPONSIVE_FOR

    async def _has_waited_enough(
        self, request: asyncio.Task[Any], seconds: float, is_held_up: Callable[[], bool]
    ) -> bool:
        """Wait some seconds. Return true as soon as a request ends, or its host is still down."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds
        while not request.done() and (left := deadline - loop.time()) > 0:
            await asyncio.wait([request], timeout=min(left, HELD_UP_INTERVAL))
            if is_held_up():
                deadline = loop.time() + seconds
            elif not request.done() and self._is_still_silent():
                self.last_connect_failed = True
                self.note_unresponsive()
                return True
        return request.done()

    def _is_still_silent(self) -> bool:
        """Return whether the host is down, and a look for it takes longer than a moment."""
        if self.address is None or not self.is_down:
            return False
        look = self._looks.get(origin_of(self.address[0]))
        if look is None or look.task.done():
            return False
        return time.monotonic() - look.began > self._timeouts.second_look

    async def look_again(self) -> None:
        """If the host is down, give it a moment to show that it `is_worth_asking`."""
        if self.address is not None and not self.is_worth_asking:
            await self._look(max_age=UNREACHABLE_FOR).connects_within(self._timeouts.second_look)

    async def fail_if_absent(self, url: str | None = None) -> None:
        """Raise NoResponse if the host may well be out of reach, and accepts no connections.

        `url` is that of a file, which may be on another host than the pages.
        """
        if self.address is None:
            return
        # On a member, the last answer may have been the team server's.
        if self.may_be_firewalled() or (self.is_optional() and not self.is_answering):
            await self._fail_if_optional_is_absent(origin_of(self.address[0]).host)
        elif not self.is_worth_asking:
            await self._fail_if_still_down(url or self.address[0], self.address[1])

    async def _fail_if_still_down(self, url: str, settings: ConnectionSettings) -> None:
        # The network may have come back since an older look has sent its first packet.
        look = self._look(url, max_age=self._timeouts.second_look)
        if await look.connects_within(self._timeouts.new_attempt) or self.is_worth_asking:
            return
        self.last_connect_failed = True
        cause = f"cannot connect to {_authority(url)}"
        if proxy := settings.proxy_for(url)[0]:
            cause += f" through the proxy {_authority(proxy)}"
        error = NoResponse(cause, retry_after=0)
        error.cause = cause
        raise error

    async def _fail_if_optional_is_absent(self, host: str) -> None:
        self._notice_wake()
        is_firewalled = self.may_be_firewalled()
        if is_firewalled and time.monotonic() - self._reached_at < LOOK_INTERVAL:
            return
        # Behind a firewall that drops packets, each look takes all its time. So only the first one
        # is waited for. The others go on in the background, and notice a network that comes back.
        if self.last_connect_failed:
            look, patience = self._look(max_age=LOOK_INTERVAL), self._timeouts.second_look
        else:
            look, patience = self._look(), None
        if await look.connects_within(patience):
            self._reached_at = time.monotonic()
            return
        self.last_connect_failed = True
        hint = "without it, only snapshots and stored packages can be installed: see"
        raise NoResponse(
            f"{host} cannot be reached",
            hint=None if is_firewalled else f"{hint} `dpip snapshot list`",
        )

    async def accepts_connections(self) -> bool:
        """Return whether the host, or the proxy for it, can be reached. Sends no request."""
        return self.address is not None and await self._look().connects_within(None)

    def _look(self, url: str | None = None, *, max_age: float | None = None) -> _Look:
        """Return a try to connect to the host, or to that of `url`.

        One that is running is shared. With `max_age`, it must have begun within these seconds, and
        one that has failed slowly is shared too.
        """
        assert self.address is not None, "callers have checked that"
        url, now = url or self.address[0], time.monotonic()
        if (look := self._looks.get(origin_of(url))) is not None:
            is_running = not look.task.done()
            was_slow = look.ended - look.began > self._timeouts.second_look
            if max_age is None:
                is_shared = is_running
            else:
                is_shared = now - look.began < max_age and was_slow and not look.has_connected
            if is_shared:
                return look
        task = asyncio.create_task(self._connect(url, self.address))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        self._looks[origin_of(url)] = look = _Look(task, now)
        return look

    async def _connect(self, url: str, address: tuple[str, ConnectionSettings]) -> bool:
        origin = origin_of(url)
        # A proxy may accept connections although it reaches nothing itself.
        asks_proxy = self.may_be_firewalled() or self.is_down
        has_connected = await accepts_connections(
            url, address[1], self._timeouts.probe, asks_proxy=asks_proxy
        )
        is_own = origin == origin_of(address[0])
        if (look := self._looks.get(origin)) is not None and look.task is asyncio.current_task():
            look.ended = time.monotonic()
            if not is_own:
                del self._looks[origin]
        if has_connected and is_own:
            self._note_connection()
        return has_connected

    def _note_connection(self) -> None:
        if self.last_connect_failed:
            # Lookups and connections of the time in between may hang.
            network_changes.forget_all()
            self._unresponsive_until = self._slow_until = -inf
            self._has_timed_out = self.last_connect_failed = False
        # To ask a host that has accepted connections all along would take as long as last time.
        is_recent = time.monotonic() - self._failed_at < UNRESPONSIVE_FOR
        self._may_be_back = not (self._has_timed_out and is_recent)


def is_notice(error: DpipError | None) -> bool:
    """Return whether an index has sent a notice, or a form to sign in, in place of a page."""
    return isinstance(error, UpstreamUnavailable) and error.cause == NOT_A_PAGE


def _authority(url: str) -> str:
    _, host, port = origin_of(url)
    return f"{host}:{port}"
