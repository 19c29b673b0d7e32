"""A server's watermark is the number of the last change that it has fetched.

Each is a row of the table `notes`, from the server's start until it stops. If it crashes, the first
writer that waits for it in vain removes the row. Watermarks do not expire by the clock, or an
outage of the database would end them all. All functions raise the errors of psycopg.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from dpip.store.state.sql import upsert_into

if TYPE_CHECKING:
    from dpip.store.state.sql import SqlConnection

_KIND = "watermark"


def write(database: SqlConnection, server_id: str, change_number: int) -> None:
    """Record that a server has all changes up to a number."""
    statement = upsert_into("notes", ("kind", "subject"), "at", "body")
    database.execute(statement, (_KIND, server_id, time.time(), str(change_number)))


def server_ids(database: SqlConnection) -> set[str]:
    """Return the servers that have a watermark."""
    rows = database.execute("SELECT subject FROM notes WHERE kind=?", (_KIND,)).fetchall()
    return {server_id for (server_id,) in rows}


def below(database: SqlConnection, change_number: int) -> dict[str, int]:
    """Return the watermarks of the servers that lack a change, by server ID."""
    # In a fixed order, or two writers could each wait for a row that the other is removing.
    query = "SELECT subject, body FROM notes WHERE kind=? ORDER BY subject"
    rows = database.execute(query, (_KIND,)).fetchall()
    return {server_id: int(number) for server_id, number in rows if int(number) < change_number}


def remove(database: SqlConnection, server_id: str, change_number: int | None = None) -> None:
    """Delete the watermark of a server, unless it has moved on from a given number."""
    statement = "DELETE FROM notes WHERE kind=? AND subject=? AND body=coalesce(?, body)"
    database.execute(
        statement, (_KIND, server_id, None if change_number is None else str(change_number))
    )


def remove_all(database: SqlConnection) -> None:
    """Delete the watermarks that were copied from another database, which had other numbers."""
    database.execute("DELETE FROM notes WHERE kind=?", (_KIND,))
