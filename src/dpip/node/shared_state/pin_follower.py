"""One of several servers of a team: it fetches the team's pins and snapshots, and shares its own.

`store/archives/team_pins.py` does the work. A new server serves nothing until it has tried to fetch
all of them: without a snapshot, it would tell members that its packages do not exist. Later pins
are fetched in the background, while the command that has made them waits (`cli/team_pins.py`).
"""

from __future__ import annotations

import asyncio
import time
from math import inf
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.store.archives.team_pins import TeamPins, read_pins
from dpip.store.checks.problems import Problem
from dpip.store.state.postgres.model import DatabaseUnavailable

if TYPE_CHECKING:
    from dpip.ipfs.disk import ContentPin
    from dpip.node.core import NodeCore
    from dpip.store.archives.team_pins import PinFailure, PinState
    from dpip.store.state.postgres.database import TeamDatabase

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
        self._fetching: asyncio.Task[None] | None = None
        """The one attempt that may run at a time. Only its thread writes the next five fields."""
        self._seen_version: object = None
        self._fetched: dict[ContentPin, PinState] | None = None
        """The table at the last attempt; None before the first."""
        self._failed: set[ContentPin | None] = set()
        self._retry_at = inf
        self._check_at = time.monotonic() + THOROUGH_INTERVAL
        self._share_at = -inf
        self._is_closed = False
        if any(each.holds for each in read_pins(stored.state).values()):
            self._note_starting()

    async def require_fetched(self) -> None:
        """Return once the first attempt has ended. Raises PinsNotFetched."""
        if self._fetched is None:
            await asyncio.wait([self._start_fetching()], timeout=PATIENCE)
        if self._fetched is None:
            raise PinsNotFetched(_STARTING, retry_after=1)

    async def fetch(self) -> None:
        """Fetch what has changed, or wait for the attempt that has begun."""
        await asyncio.shield(self._start_fetching())

    async def share_new(self) -> None:
        """Share the pins that only this server has, if it is time to look for any."""
        if self._database.failure is None and time.monotonic() >= self._share_at:
            failures = await asyncio.to_thread(self._pins.share_new, self._should_stop)
            # An outage of the database is listed already.
            lasting = [each for each in failures if not isinstance(each.error, DatabaseUnavailable)]
            self._note("sharing pins", "Some pins or snapshots hold only on this server.", lasting)
            self._share_at = time.monotonic() + (RETRY_INTERVAL if failures else THOROUGH_INTERVAL)

    async def aclose(self) -> None:
        """Wait for the file that is being fetched."""
        self._is_closed = True
        if self._fetching is not None:
            await asyncio.gather(self._fetching, return_exceptions=True)

    def _should_stop(self) -> bool:
        return self._is_closed or self._core.stop.is_set()

    def _start_fetching(self) -> asyncio.Task[None]:
        if self._fetching is None or self._fetching.done():
            self._fetching = asyncio.create_task(asyncio.to_thread(self._fetch))
            # If nobody waits for this attempt, the next one reports its error.
            self._fetching.add_done_callback(lambda task: task.cancelled() or task.exception())
        return self._fetching

    def _fetch(self) -> None:
        """Apply the table if it has changed, or if a retry or a check is due. Blocks."""
        if self._database.confirmed_at is None:
            return
        # In this order, so that the table is not older than the number that is reported.
        change_number, state = self._database.position.change_number, self._core.stored.state
        version, is_due = state.version, time.monotonic() >= min(self._retry_at, self._check_at)
        try:
            if version != self._seen_version or is_due:
                if (wanted := read_pins(state)) != self._fetched or is_due:
                    self._apply(wanted)
                # The database may have gone back in time, and have lost pins that this server has.
                self._seen_version, self._share_at = version, -inf
        except Exception as error:
            self._database.describe_server(pins_failure=str(error))
            raise
        finally:
            # Also after a failure, or the command that has made a pin would wait for ever.
            self._database.describe_server(pins_until=change_number)

    def _apply(self, wanted: dict[ContentPin, PinState]) -> None:
        before, is_thorough = self._fetched, time.monotonic() >= self._check_at
        if before is None and any(each.holds for each in wanted.values()):
            self._note_starting()

        def is_to_check(pin: ContentPin) -> bool:
            is_made_again = before is not None and before.get(pin) != wanted.get(pin)
            return is_thorough or is_made_again or pin in self._failed

        failures = self._pins.fetch(stop=self._should_stop, is_to_check=is_to_check)
        if self._should_stop():
            return
        failed, now = {each.pin for each in failures}, time.monotonic()
        if self._failed - failed:
            # Pages that were stored meanwhile may lack the files of a snapshot.
            self._core.pages.upstream.expire_all()
        self._fetched, self._failed = wanted, failed
        self._retry_at = now + RETRY_INTERVAL if failures else inf
        if is_thorough:
            self._check_at = now + THOROUGH_INTERVAL
        self._note("fetching pins", "This server lacks pins or snapshots of its team.", failures)
        self._core.problems.note("first pins", None)
        self._database.describe_server(pins_failure=failures[0].error.message if failures else "")

    def _note_starting(self) -> None:
        # This part, because a load balancer asks `/readyz/database`.
        self._core.problems.note("first pins", Problem("database", _STARTING, "wait for it"))

    def _note(self, step: str, message: str, failures: list[PinFailure]) -> None:
        problem = None
        if failures:
            detail = f"({failures[0]})"
            problem = Problem("pins", message, _HINT, detail, is_degraded=True)
        self._core.problems.note(step, problem)
