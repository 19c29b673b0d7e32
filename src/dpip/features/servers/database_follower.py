"""One of several servers of a team: it applies what the others have changed in their database.

`postgres/__init__.py` explains why no request misses a change that was acknowledged before it.
During an outage, a server goes on with the rules that it has. But one that has not reached the
database since its start serves nothing, because its cache may be empty or months old.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from concurrent.futures import ThreadPoolExecutor
from math import inf
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.features.servers.pin_follower import PinFollower
from dpip.features.servers.postgres.model import DatabaseBehind, Position
from dpip.settings import OF_THE_TEAM, Settings
from dpip.store.checks.problems import Problem
from dpip.store.state.shared_database import LEASE, DatabaseUnavailable
from dpip.store.team_config import with_team_settings

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.features.servers.postgres.database import TeamDatabase
    from dpip.node.core import NodeCore

log = logging.getLogger(__name__)
FOLLOW_INTERVAL = 0.5
"""Seconds between looks at the database without a request, for the members that wait for news."""
WATERMARK_INTERVAL = LEASE
"""Seconds between fetches for the watermark. A writer waits this long in any case."""
SHARING_INTERVAL = 0.5
"""Seconds between looks for new pins of the team, and for new page entries of this server."""
COPY_CHECK_INTERVAL = 300.0
"""Seconds between comparisons of all rows with the database."""
QUICK_ATTEMPTS = 5
"""After this many failures to write the same watermark, the database counts as read-only."""
SLOW_ATTEMPT_ROUNDS = 15
"""From then on, one of this many rounds tries again, because each failure costs a connection."""
_ABOUT_THE_SERVER = frozenset({"healthz", "readyz", "metrics", "proof"})
"""The first segments of the paths that need no rules."""


class DatabaseFollower:
    """Keeps a node's rules current."""

    def __init__(self, core: NodeCore, database: TeamDatabase) -> None:
        self._core = core
        self._state = core.stored.state
        self._database = database
        # All requests wait for this thread, so it must not queue behind slow work of others.
        self._thread = ThreadPoolExecutor(1, "database")
        # Likewise, the writers on all servers wait for this one.
        self._watermark_thread = ThreadPoolExecutor(1, "watermark")
        self._position_to_confirm = Position()
        self._unconfirmed_rounds = 0
        """For how many rounds of `confirm_changes` the watermark has not reached that position."""
        self._looking: asyncio.Task[None] | None = None
        self._looked_at = -inf
        self._applied: object = None
        self._applied_position = Position()
        self._applying = asyncio.Lock()
        self.pins = PinFollower(core, database)

    def around(self, handler: Handler) -> Handler:
        """Return a handler that first applies all changes, even before a token is checked."""

        async def answer(request: Request) -> Response:
            segment = request["path"].removeprefix("/").partition("/")[0]
            if segment == "admin":
                # The owner has to be able to look at a server in any state, and to stop it.
                with contextlib.suppress(DpipError):
                    await self._require_current()
            elif segment not in _ABOUT_THE_SERVER:
                await self._require_current()
                await self.pins.require_fetched()
            return await handler(request)

        return answer

    async def follow(self) -> None:
        """Look at the database, or wait for the look that has begun. An outage raises nothing."""
        # A client that hangs up must not leave the rules half applied.
        await asyncio.shield(self._start_looking())

    def _start_looking(self) -> asyncio.Task[None]:
        if self._looking is None or self._looking.done():
            self._looking = asyncio.create_task(self._look())
            # If nobody waits for this look, the next one reports its error.
            self._looking.add_done_callback(lambda task: task.cancelled() or task.exception())
        return self._looking

    async def confirm_changes(self) -> None:
        """Fetch changes and raise this server's watermark. An outage raises nothing.

        This is separate from `follow`, because applying rules can be slow, and must not hold up
        the writers. What is in the cache is applied before the next request, even in an outage.
        """
        with contextlib.suppress(DatabaseUnavailable):  # The next round tries again.
            await asyncio.get_running_loop().run_in_executor(self._watermark_thread, self._confirm)

    def _confirm(self) -> None:
        """Do one round of `confirm_changes`. Blocks, and raises DatabaseUnavailable."""
        try:
            if self._applying.locked():
                # No look can start now, so nobody else would notice that the database is back.
                self._state.catch_up()
            else:
                self._state.require_database()
        except DatabaseBehind:
            self._database.report_being_ahead()
            return
        if (position := self._database.position) != self._position_to_confirm:
            # Somebody could write, and may be waiting for this server.
            self._position_to_confirm, self._unconfirmed_rounds = position, 0
        earlier_rounds = self._unconfirmed_rounds
        self._unconfirmed_rounds += 1
        if earlier_rounds >= QUICK_ATTEMPTS and earlier_rounds % SLOW_ATTEMPT_ROUNDS:
            return
        try:
            self._database.write_watermark()
        except DatabaseUnavailable as error:
            if self._unconfirmed_rounds == QUICK_ATTEMPTS:
                log.warning("this server cannot write to the database: %s", error.message)
                self._note_writing(error.message)
        else:
            self._unconfirmed_rounds = 0
            tables = ", ".join(self._database.read_only_tables)
            self._note_writing(tables and f"its user may not change the tables {tables}")

    def _note_writing(self, failure: str) -> None:
        message = (
            "This server cannot write to the database, so it refuses changes, and those on other"
            " servers do not wait for it."
        )
        hint = "check that database_url leads to the primary, and that its user owns the tables"
        problem = Problem("database", message, hint, f"({failure})", is_degraded=True)
        self._core.problems.note("writing to the database", problem if failure else None)

    async def check_copy(self) -> None:
        """Compare the cache with the database, and apply a repair. An outage raises nothing."""
        with contextlib.suppress(DatabaseUnavailable):  # The next look reports it.
            await asyncio.to_thread(self._state.check_copy)
        await self.follow()

    async def update_marker(self) -> None:
        """Do what a crash or an outage of the bucket has left undone. An outage raises nothing."""
        failure = self._database.failure
        if failure is None or isinstance(failure, DatabaseBehind):
            with contextlib.suppress(DatabaseUnavailable):
                await asyncio.to_thread(self._database.restore_detector.update)

    async def aclose(self) -> None:
        """Wait for the last watermark and the last look."""
        await self.pins.aclose()
        await asyncio.to_thread(self._watermark_thread.shutdown)
        if self._looking is not None:
            await asyncio.gather(self._looking, return_exceptions=True)
        self._thread.shutdown()

    async def _require_current(self) -> None:
        # Until its first rules, a server has nothing to rely on, so it tries for each request.
        lease = 0 if self._applied is None else LEASE
        oldest = time.monotonic() - lease
        if self._looked_at <= oldest + lease / 2:
            self._start_looking()  # Early, so that on a busy server no request has to wait.
        # While the database hangs, only the background task waits for it. One that refuses
        # connections is tried as usual, so that it is used from the moment when it is back.
        while self._looked_at <= oldest and not self._database.is_unresponsive:
            await self.follow()
        # `confirm_changes` may have fetched what the last look could not, and told the writer so.
        if (position := self._database.position) != self._applied_position:
            await asyncio.shield(self._apply(self._state.version))
            self._applied_position = position
        if self._applied is None:
            message = "this server has not reached the team's database yet"
            raise DatabaseUnavailable(message, retry_after=1)

    async def _look(self) -> None:
        began = time.monotonic()
        version = await asyncio.get_running_loop().run_in_executor(self._thread, self._catch_up)
        await self._apply(version)
        self._looked_at = began

    async def _apply(self, version: object) -> None:
        async with self._applying:
            if self._database.confirmed_at is None or version == self._applied:
                return
            uploaded = await asyncio.to_thread(self._state.uploaded_hashes)
            self._core.index.private_files.add(uploaded)
            await self._core.reload()
            if self._applied is None:
                self._warn_of_ignored_settings()
            self._applied = version

    def _catch_up(self) -> object:
        with contextlib.suppress(DatabaseUnavailable):  # `KnownProblems` reports it
            self._state.catch_up()
        return self._state.version

    def _warn_of_ignored_settings(self) -> None:
        own = self._core.settings
        in_force = with_team_settings(own, self._state)
        # A server's own name is still the one that its peers see.
        for name in sorted(set(OF_THE_TEAM) - {"name"}):
            value, of_team = getattr(own, name), getattr(in_force, name)
            is_included = name == "followed_indexes" and set(value) <= set(of_team)
            if value not in {Settings._field_defaults[name], of_team} and not is_included:
                log.warning(
                    "this server's own setting %s is ignored; change the team's with"
                    " `dpip config set %s VALUE`",
                    name,
                    name,
                )
