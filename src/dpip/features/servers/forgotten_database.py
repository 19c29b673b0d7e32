"""Notices a server that has the bucket of a team, but not the setting `database_url`.

With an empty home, it would pass for a healthy cache without any rules. Behind the team's load
balancer, it would then serve blocked releases, and a stranger's packages under private names.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.archives import RemoteStoreError
from dpip.home import Home
from dpip.store.checks.problems import Problem
from dpip.store.state.shared_database import WrongDatabase
from dpip.store.team_config import team_id_of

if TYPE_CHECKING:
    from dpip.settings import Settings

TIMEOUT = 2.0
"""Seconds to wait for the bucket. A node must also start during an outage, and checks later."""


class ForgottenDatabase:
    """Looks for the mark that `dpip node migrate` leaves in a bucket."""

    def __init__(self, settings: Settings) -> None:
        """Make the first check. Blocks. Raises WrongDatabase."""
        self._home = Home(settings.home)
        self._bucket = None
        self._is_forgotten = False
        has_rules_from_elsewhere = settings.database_url or settings.team or self._home.is_secondary
        if settings.archive_url and not has_rules_from_elsewhere:
            from dpip.features.servers.team_bucket import open_team_bucket  # noqa: PLC0415 - obstore is optional

            timeouts = settings.timeouts._replace(object_store=TIMEOUT)
            self._bucket = open_team_bucket(settings._replace(timeouts=timeouts))
        self.check()
        if error := self.error():
            raise error

    def check(self) -> None:
        """Ask the bucket. If it does not answer, the last result stays. Blocks."""
        with suppress(RemoteStoreError):
            if self._bucket is not None:
                self._is_forgotten = self._bucket.team_id() not in {None, self._own_team_id()}

    def error(self) -> WrongDatabase | None:
        """Return why this node must not serve packages; None if it may."""
        if not self._is_forgotten:
            return None
        return WrongDatabase(
            "the bucket belongs to a team in PostgreSQL, but database_url is not set",
            hint="set it as on the team's other servers. A node that is not one of them needs"
            " `dpip join`, or another prefix in archive_url",
        )

    def problem(self) -> Problem | None:
        """Return the `error` as a problem of the node."""
        if (error := self.error()) is None:
            return None
        message = "This server lacks the team's database, and serves no packages."
        return Problem("database", message, error.hint, error.message)

    async def refuse_packages(self) -> None:
        """Raise WrongDatabase if the last check has found a team."""
        if error := self.error():
            raise error

    def _own_team_id(self) -> str | None:
        # A team that has gone back to SQLite by a backup may keep its bucket.
        with suppress(OSError):
            return team_id_of(self._home.node_key.read_bytes())
        return None
