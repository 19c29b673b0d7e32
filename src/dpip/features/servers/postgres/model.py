"""How far a team's database has come, and how a server tells that it is the right one."""

from __future__ import annotations

from typing import NamedTuple

from dpip.store.state.shared_database import DatabaseUnavailable, WrongDatabase


class DatabaseIncomplete(DatabaseUnavailable):
    """The team's database lacks tables, triggers or rows, as it does during a restore."""

    slug = "database-incomplete"
    default_hint = (
        "wait for the restore. If it has ended, check its errors, and repeat it into an empty"
        " database"
    )


class DatabaseBehind(DatabaseUnavailable):
    """The team's database has gone back in time, and this server keeps its later copy."""

    slug = "database-behind"
    default_hint = (
        "to keep these changes, create an empty database and run `dpip node migrate` on this"
        " server. To give them up, see them with `dpip team`, and run `dpip team resume`"
    )


def incomplete(reason: str) -> DatabaseIncomplete:
    """Return the error for a database that is only partly there."""
    message = f"the team's database is incomplete, and may still be being restored: {reason}"
    return DatabaseIncomplete(message, retry_after=1)


class Position(NamedTuple):
    """A database, and the last change in it. The default is that of a home without any."""

    database_id: str = ""
    """Random. Each `dpip node migrate` and `dpip node restore` makes a new one."""
    team_id: str = ""
    """A hash of the team's key, which outlasts both."""
    created: float = 0.0
    """In seconds since the epoch."""
    format: int = 0
    bucket: str = ""
    change_number: int = 0
    change_id: str = ""
    """Random, because a database that has gone back in time uses its numbers again."""


def bucket_location(archive_url: str) -> str:
    """Return a bucket and its prefix. The endpoint is left out: servers may use different ones."""
    return archive_url.partition("?")[0].rstrip("/")


def check_database(database: Position, cached: Position, bucket: str) -> None:
    """Raise WrongDatabase unless a server with this cache and bucket may use a database."""
    if cached.team_id not in {"", database.team_id}:
        raise WrongDatabase("the database belongs to another team than this data directory")
    if database.created < cached.created:
        raise WrongDatabase("the team has moved from this database to a newer one")
    if database.bucket != bucket:
        raise WrongDatabase(
            f"the team in the database has its uploads in {database.bucket}, not in {bucket}"
        )
