"""The servers of a team, as each has last described itself in the database.

A server renews its description with its watermark (`watermarks.py`), every few seconds, and removes
both when it stops. A writer that gives up on a server removes only the watermark. So a server that
is listed without one has missed a change: it has crashed, or is cut off and uses outdated rules.
The database cannot tell which, so commands name it until it is back, or has been forgotten.

Each is a row of the table `notes`. Functions with a `database` raise the errors of psycopg.
"""

from __future__ import annotations

import secrets
import time
from typing import TYPE_CHECKING

import msgspec

from dpip.base.system.files import write_atomically
from dpip.features.servers.postgres import watermarks
from dpip.store.state.listed_server import ListedServer
from dpip.store.state.sql import on_conflict_update

if TYPE_CHECKING:
    from dpip.home import Home
    from dpip.store.state.sql import SqlConnection

MAX_AGE = 86400.0
"""Seconds after which a server that is silent counts as gone."""
_KIND = "server"
_NOW = "extract(epoch FROM now())::float8"
"""By the clock of the database, because those of the servers may differ."""


def id_of_home(home: Home) -> str:
    """Return the `home_id` of a server, which the first call creates; empty on a full disk."""
    try:
        if not home.server_id.exists():
            write_atomically(home.server_id, secrets.token_hex(16).encode())
        return home.server_id.read_text("ascii", "replace")
    except OSError:
        return ""


def write(database: SqlConnection, server: ListedServer) -> None:
    """Record that a server is running, and has all changes unless it is ahead."""
    database.execute(
        f"INSERT INTO notes (kind, subject, at, body) VALUES (?, ?, {_NOW}, ?)"
        + on_conflict_update(("kind", "subject"), ("at", "body")),
        (_KIND, server.id, msgspec.json.encode(server).decode()),
    )


def read(database: SqlConnection) -> list[ListedServer]:
    """Return the servers, sorted by name. The transaction must not ask to be read-only."""
    query = f"SELECT {_NOW} - at, body FROM notes WHERE kind=? AND at>{_NOW} - ?"
    rows = database.execute(query, (_KIND, MAX_AGE)).fetchall()
    awaited = watermarks.server_ids(database)
    is_writable, is_waiting = database.execute(
        "SELECT current_setting('transaction_read_only')='off',"
        " EXISTS (SELECT FROM team_recovery WHERE is_waiting=1)"
    ).fetchone()
    listed = []
    for age, body in rows:
        at = time.time() - age
        server = msgspec.json.decode(body, type=ListedServer)
        server = msgspec.structs.replace(server, seen_at=at, can_report=is_writable)
        # Just after `dpip team resume`, such a server has not written its watermark yet.
        is_catching_up = server.is_ahead and server.is_answering and not is_waiting
        has_missed = server.id not in awaited and not is_catching_up
        listed.append(msgspec.structs.replace(server, has_missed_changes=has_missed))
    return sorted(listed, key=lambda server: server.name)


def remove(database: SqlConnection, server_id: str) -> None:
    """Take a server off the list."""
    database.execute("DELETE FROM notes WHERE kind=? AND subject=?", (_KIND, server_id))


def remove_earlier_runs(database: SqlConnection, server: ListedServer) -> None:
    """Take off the list the processes that a new one replaces, and those that are long gone."""
    database.execute(f"DELETE FROM notes WHERE kind=? AND at<{_NOW} - ?", (_KIND, MAX_AGE))
    machine, _, port = server.name.partition(":")
    if not port:
        return  # It has no `home_id` yet either, and is described again when it listens.
    for other in read(database):
        has_same_home = other.home == server.home and other.name.partition(":")[0] == machine
        has_same_port = other.name == server.name
        has_same_volume = bool(server.home_id) and other.home_id == server.home_id
        if other.id != server.id and (has_same_home or has_same_port or has_same_volume):
            remove(database, other.id)
            # Two running containers may have the same name and path, but not the same volume.
            if has_same_volume:
                watermarks.remove(database, other.id)


def remove_all(database: SqlConnection) -> None:
    """Delete the list that was copied from another database."""
    database.execute("DELETE FROM notes WHERE kind=?", (_KIND,))
