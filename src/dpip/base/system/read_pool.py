"""Pool of read-only SQLite connections, each used by one query at a time.

Overlapping statements on one connection share a snapshot: a query that starts while another
thread's query is running would not see what was committed in between. So overlapping queries get
connections of their own.

Closing a connection while another thread uses it can crash the process. So a connection that is in
use is closed by its own query, and a query returns all its rows rather than a cursor.
"""

from __future__ import annotations

import contextlib
import sqlite3
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path


class ReadPool:
    """Read-only connections to one database, opened on demand. `timeout` is in seconds."""

    def __init__(self, path: Path, timeout: float = 5.0) -> None:
        self._path = path
        self._timeout = timeout
        self._idle: list[sqlite3.Connection] = []
        self._closed = False
        self._idle.append(self.connect())

    def all(self, query: str, values: Sequence[Any]) -> list[tuple[Any, ...]]:
        """Return the rows of a query. Raises sqlite3.Error."""
        try:
            connection = self._idle.pop()
        except IndexError:
            connection = self.connect()
        try:
            return connection.execute(query, values).fetchall()
        finally:
            self._idle.append(connection)
            if self._closed:
                self.close()

    def close(self) -> None:
        """Close all connections; those in use are closed when their query ends."""
        self._closed = True
        # Other threads take connections from the list too, and may get the last one.
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop().close()

    def connect(self) -> sqlite3.Connection:
        """Return a new connection, which the caller closes."""
        if self._closed:
            raise sqlite3.ProgrammingError("the database is closed")
        connection = sqlite3.connect(
            self._path, timeout=self._timeout, check_same_thread=False, isolation_level=None
        )
        try:
            connection.execute("PRAGMA query_only=1")
        except BaseException:
            connection.close()
            raise
        return connection
