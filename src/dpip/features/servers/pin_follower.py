"""One of several servers of a team: it fetches the team's pins and snapshots, and shares its own.

`team_pins.py` does the work. A new server serves nothing until it has tried to fetch all of them:
without a snapshot, it would tell members that its packages do not exist. Later pins are fetched in
the background, while the command that has made them waits (`pin_commands.py`).
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.features.servers.team_pins import TeamPins, read_pins
from dpip.store.checks.problems import Problem
from dpip.store.state.shared_database import DatabaseUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from dpip.features.servers.postgres.database import TeamDatabase
    from dpip.features.servers.team_pins import PinFailure, PinState
    from dpip.ipfs.disk import ContentPin
    from dpip.node.core import NodeCore

RETRY_INTERVAL = 5.0
"""Seconds after a failure until the next attempt."""
THOROUGH_INTERVAL = 600.0
"""Seconds between checks that the bucket still has all files."""
PATIENCE = 2.0
"""Seconds for which a request waits for the first pins, before it is sent to another server."""
_STARTING = "This server is still fetching the team's pins and snapshots, and serves nothing."
_HINT = (
    "check the bucket. If it has lost them, pin or import them again on a server that has them, or"
    " give them up with `dpip store unpin CID` or `dpip snapshot remove CID`"
)


class PinsNotFetched(DpipError):
    """A new server of a team is still fetching the team's pins and snapshots."""

    slug = "pins-not-fetched"
    default_hint = "try again in a moment"
    http_status = 503


class Attempt(NamedTuple):
    """An attempt to make this server's pins agree with the team's. Times are monotonic seconds."""

    table: Mapping[ContentPin, PinState]
    failures: Sequence[PinFailure]
    ended_at: float
    all_checked_at: float
    """When the files of all pins were last looked for in the bucket."""

    @property
    def failed_pins(self) -> set[ContentPin | None]:
        """None stands for a store that cannot be read at all."""
        return {each.pin for each in self.failures}

    def is_thorough_check_due(self, now: float) -> bool:
        """Return whether the next attempt has to check all pins."""
        return now >= self.all_checked_at + THOROUGH_INTERVAL


def is_attempt_due(last: Attempt | None, table: Mapping[ContentPin, PinState], now: float) -> bool:
    """Return whether the team's `table` has to be applied again. Pure."""
    if last is None or table != last.table or last.is_thorough_check_due(now):
        return True
    return bool(last.failures) and now >= last.ended_at + RETRY_INTERVAL


def pins_to_check(
    last: Attempt | None, table: Mapping[ContentPin, PinState], now: float
) -> set[ContentPin]:
    """Return the pins that are applied even if this server has them already. Pure."""
    if last is None:
        return set()
    if last.is_thorough_check_due(now):
        return set(table)
    # To pin something again is the way to repair it, and changes its time in the table.
    return {pin for pin in table if table[pin] != last.table.get(pin) or pin in last.failed_pins}


class PinFollower:
    """Keeps the pins of a node in step with those of its team."""

    def __init__(self, core: NodeCore, database: TeamDatabase) -> None:
        self._core = core
        self._database = database
        stored = core.stored
        self._pins = TeamPins(
            stored,
            stored.contents,
            stored.uploads,
            stored.owner_files,
            core.index.private_files.add,
        )
        self._sharer = _PinSharer(self._pins, core, self._should_stop)
        self._fetching: asyncio.Task[None] | None = None
        """The one attempt that may run at a time."""
        self._last: Attempt | None = None
        self._table = (stored.state.version, read_pins(stored.state))
        self._is_closed = False
        self._note_starting(self._current_table())

    async def require_fetched(self) -> None:
        """Return once the first attempt has ended. Raises PinsNotFetched."""
        if self._last is None:
            await asyncio.wait([self._start_fetching()], timeout=PATIENCE)
        if self._last is None:
            raise PinsNotFetched(_STARTING, retry_after=1)

    async def fetch(self) -> None:
        """Fetch what has changed, or wait for the attempt that has begun."""
        await asyncio.shield(self._start_fetching())

    async def share_new(self) -> None:
        """Share the pins that only this server has, if it is time to look for any."""
        if self._database.failure is None:
            await asyncio.to_thread(self._sharer.share_if_due)

    async def aclose(self) -> None:
        """Wait for the file that is being fetched."""
        self._is_closed = True
        if self._fetching is not None:
            await asyncio.gather(self._fetching, return_exceptions=True)

    def _should_stop(self) -> bool:
        return self._is_closed or self._core.stop.is_set()

    def _start_fetching(self) -> asyncio.Task[None]:
        if self._fetching is None or self._fetching.done():
            self._fetching = asyncio.create_task(asyncio.to_thread(self._fetch_if_due))
            # If nobody waits for this attempt, the next one reports its error.
            self._fetching.add_done_callback(lambda task: task.cancelled() or task.exception())
        return self._fetching

    def _fetch_if_due(self) -> None:
        if self._database.confirmed_at is None:
            return
        # Before the table is read, so that the table is not older than the number that is reported.
        change_number = self._database.position.change_number
        try:
            table = self._current_table()
            if is_attempt_due(self._last, table, time.monotonic()):
                self._attempt(table)
        except Exception as error:
            self._database.describe_server(pins_failure=str(error))
            raise
        finally:
            # Also after a failure, or the command that has made a pin would wait for ever.
            self._database.describe_server(pins_until=change_number)

    def _current_table(self) -> Mapping[ContentPin, PinState]:
        """Return the team's pins. They are read again only if the state has a new version."""
        state = self._core.stored.state
        known_version, table = self._table
        if (version := state.version) != known_version:
            table = read_pins(state)
            self._table = version, table
        return table

    def _attempt(self, table: Mapping[ContentPin, PinState]) -> None:
        last, began = self._last, time.monotonic()
        if last is None:
            self._note_starting(table)
        to_check = pins_to_check(last, table, began)
        failures = self._pins.fetch(stop=self._should_stop, is_to_check=to_check.__contains__)
        if self._should_stop():
            return
        now = time.monotonic()
        if last is None or last.is_thorough_check_due(began):
            all_checked_at = now
        else:
            all_checked_at = last.all_checked_at
        attempt = Attempt(table, failures, now, all_checked_at)
        if last is not None and last.failed_pins - attempt.failed_pins:
            # Pages that were stored meanwhile may lack the files of a snapshot.
            self._core.pages.upstream.expire_all()
        self._last = attempt
        problem = _problem("This server lacks pins or snapshots of its team.", failures)
        self._core.problems.note("fetching pins", problem)
        self._core.problems.note("first pins", None)
        self._database.describe_server(pins_failure=failures[0].error.message if failures else "")

    def _note_starting(self, table: Mapping[ContentPin, PinState]) -> None:
        if any(each.holds for each in table.values()):
            # This part, because a load balancer asks `/readyz/database`.
            self._core.problems.note("first pins", Problem("database", _STARTING, "wait for it"))


class _PinSharer:
    """Gives the team the pins that only this server has."""

    def __init__(self, pins: TeamPins, core: NodeCore, should_stop: Callable[[], bool]) -> None:
        self._pins = pins
        self._core = core
        self._should_stop = should_stop
        self._shared_version: object = None
        self._due_at = 0.0

    def share_if_due(self) -> None:
        """Look for such pins now and then, and whenever the state has changed. Blocks."""
        # The database may have gone back in time, and have lost pins that this server has.
        version = self._core.stored.state.version
        if version == self._shared_version and time.monotonic() < self._due_at:
            return
        failures = self._pins.share_new(self._should_stop)
        # An outage of the database is listed already.
        lasting = [each for each in failures if not isinstance(each.error, DatabaseUnavailable)]
        problem = _problem("Some pins or snapshots hold only on this server.", lasting)
        self._core.problems.note("sharing pins", problem)
        self._shared_version = version
        self._due_at = time.monotonic() + (RETRY_INTERVAL if failures else THOROUGH_INTERVAL)


def _problem(message: str, failures: Sequence[PinFailure]) -> Problem | None:
    if not failures:
        return None
    return Problem("pins", message, _HINT, f"({failures[0]})", is_degraded=True)
