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
from dpip.base.units import format_duration
from dpip.features.servers.postgres import watermarks
from dpip.store.state.sql import on_conflict_update

if TYPE_CHECKING:
    from dpip.home import Home
    from dpip.store.state.sql import SqlConnection

HEARTBEAT_INTERVAL = 2.0
"""Seconds after which a server describes itself again, even if nothing has changed."""
MAX_AGE = 86400.0
"""Seconds after which a server that is silent counts as gone."""
_KIND = "server"
_NOW = "extract(epoch FROM now())::float8"
"""By the clock of the database, because those of the servers may differ."""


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
