"""A server of a team with several servers, as commands and the web page show it."""

from __future__ import annotations

import time

import msgspec

from dpip.base.units import format_duration

HEARTBEAT_INTERVAL = 2.0
"""Seconds after which a server describes itself again, even if nothing has changed."""


class ListedServer(msgspec.Struct, frozen=True):
    """A server of the team."""

    name: str
    """The name of its machine, and its port once it listens."""
    home: str
    version: str
    pins_until: int = 0
    """The number of the change up to which it has fetched the team's pins, or has tried to."""
    pins_failure: str = ""
    """Why it lacks some of them."""
    id: str = ""
    """Of its process."""
    home_id: str = ""
    """Of its data directory, which outlasts a container and its host name. It may be empty."""
    seen_at: float = 0.0
    """When it last had all changes, in seconds since the epoch."""
    has_missed_changes: bool = False
    is_ahead: bool = False
    """Whether it keeps a later copy than the restored database has, until `dpip team resume`."""
    can_report: bool = True
    """False while the database is read-only, so that no server can renew its description."""

    @property
    def is_answering(self) -> bool:
        """Whether it has lately said that it has all changes, or that it is ahead."""
        is_recent = time.time() - self.seen_at < 5 * HEARTBEAT_INTERVAL
        return is_recent and (self.is_ahead or not self.has_missed_changes)

    @property
    def is_silent(self) -> bool:
        """Whether it does not answer, and a read-only database does not explain that."""
        return not self.is_answering and (self.can_report or self.has_missed_changes)

    @property
    def age(self) -> str:
        """The age of its rules, in words."""
        return format_duration(max(0.0, time.time() - self.seen_at))

    @property
    def state(self) -> str:
        """Whether its rules are those of the team, in words."""
        if self.is_answering:
            return "ahead of the database" if self.is_ahead else "current"
        if self.has_missed_changes:
            return "outdated"
        return "not answering" if self.can_report else "unknown: the database is read-only"
