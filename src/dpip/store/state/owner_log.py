"""The log of what the owner has done to names and tokens, which `dpip private log` shows.

It is more than a record for people. After a restore, only this log tells a name that the owner has
made public from one that the backup lacks, and a revoked token from a valid one. So an entry is
written in the same transaction as its change, and is never deleted. `State.logged` reads them.
"""

from __future__ import annotations

import enum
import time
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from dpip.store.state.sql import SqlConnection


class Step(enum.StrEnum):
    """What was done. Its subject is a project name or `prefix*`, unless noted otherwise."""

    ROUTE = "route"
    """A change of a route that makes no name public."""
    UNROUTE = "unroute"
    """A route to a private source was removed, or the pattern was routed to upstream."""
    EXTEND = "extend"
    GIVE_BACK = "give-back"
    ADD_TOKEN = "add-token"
    TRUST = "trust"
    REVOKE = "revoke"
    READMIT = "readmit"
    """The subject of these four is the ID of a token, a trust rule or a removal of a person."""
    JOIN = "join"
    LEAVE = "leave"
    RESUME = "resume"
    """The subject of these three is "team"."""
    RECOVER = "recover"
    """`dpip node recover` has made this database. The subject is its name."""
    RESTORE = "restore"
    """A team's database was found to lack a change. The subject is the ID of that change."""


class Extended(enum.StrEnum):
    """The detail of `Step.EXTEND`: what the name was before. These are stored codes."""

    WAS_PUBLIC = "was public"
    WAS_PRIVATE = "was private"


MAKING_PUBLIC = (Step.UNROUTE, Step.EXTEND, Step.GIVE_BACK)


class LoggedStep(NamedTuple):
    """One step. `at` is in seconds since the epoch, and `author` is a user of the machine."""

    at: float
    step: str
    subject: str
    author: str
    detail: str


def add(database: SqlConnection, step: Step, subject: str, author: str, detail: str = "") -> None:
    """Log a step that is taken now."""
    add_entry(
        database,
        LoggedStep(at=time.time(), step=step, subject=subject, author=author, detail=detail),
    )


def add_entry(database: SqlConnection, entry: LoggedStep) -> None:
    """Log a step, unless the log has it already."""
    database.execute(
        "INSERT INTO owner_log (at, step, subject, author, detail) VALUES (?,?,?,?,?)"
        " ON CONFLICT DO NOTHING",
        entry,
    )
