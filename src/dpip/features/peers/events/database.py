"""Database of the peer network: the progress of importing and publishing events.

A project is marked as pending before its events leave the queue of the KOI node, and unmarked after
the catalog has the page. So an interrupted import is repeated.
"""

from __future__ import annotations

import sqlite3
import threading
from typing import TYPE_CHECKING, Any

from dpip.base.system.databases import DatabaseFormat
from dpip.store.sqlite import handle_sqlite_error, open_database

if TYPE_CHECKING:
    from pathlib import Path


_DDL = """
CREATE TABLE IF NOT EXISTS pending (name TEXT PRIMARY KEY, stamp INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
"""
FORMAT = DatabaseFormat(2, lambda: _DDL, ("pending", "meta"), synchronous="NORMAL")
_CURSOR = "cursor"


class PeerDatabase:
    """The open database, which only the node uses; a damaged one is replaced. Thread-safe."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        self._connection, _ = open_database(path, FORMAT)

    def close(self) -> None:
        """Close the database."""
        with self._lock:
            self._connection.close()

    def cursor(self, epoch: int) -> int:
        """Return the last published change of the catalog with this epoch, 0 if there is none."""
        row = self._one("SELECT value FROM meta WHERE key=?", _CURSOR)
        known, _, seq = (row[0] if row else "").partition(":")
        return int(seq) if known == str(epoch) else 0

    def set_cursor(self, epoch: int, seq: int) -> None:
        """Store the last published change of the catalog."""
        self._run("REPLACE INTO meta VALUES (?,?)", _CURSOR, f"{epoch}:{seq}")

    def get_value(self, key: str) -> str:
        """Return a stored value, or an empty string."""
        row = self._one("SELECT value FROM meta WHERE key=?", f"recorded {key}")
        return row[0] if row else ""

    def set_value(self, key: str, value: str) -> None:
        """Store a value under a key."""
        self._run("REPLACE INTO meta VALUES (?,?)", f"recorded {key}", value)

    def add_pending(self, name: str) -> None:
        """Mark a project as having events to import."""
        self._run(
            "INSERT INTO pending VALUES (?,1) ON CONFLICT (name) DO UPDATE SET stamp=stamp+1", name
        )

    def add_pending_from(self, key_hash: str) -> None:
        """Mark all projects that a peer was the last to describe."""
        prefix = "recorded sender of "
        self._run(
            "INSERT INTO pending SELECT substr(key,?), 1 FROM meta WHERE key GLOB ? AND value=?"
            " ON CONFLICT (name) DO UPDATE SET stamp=stamp+1",
            len(prefix) + 1,
            f"{prefix}*",
            key_hash,
        )

    def pending(self) -> list[tuple[str, int]]:
        """Return (name, stamp) of projects with events; each event increases the stamp."""
        return self._run("SELECT name, stamp FROM pending ORDER BY name LIMIT 500")

    def remove_pending(self, name: str, stamp: int) -> None:
        """Unmark a project, unless there were more events since `stamp`."""
        self._run("DELETE FROM pending WHERE name=? AND stamp=?", name, stamp)

    def sender(self, name: str) -> str:
        """Return the key hash of the peer that has last described a project; "" for this node."""
        return self.get_value(f"sender of {name}")

    def set_sender(self, name: str, key_hash: str) -> None:
        """Store which peer has described a project. The KOI cache does not keep that."""
        self.set_value(f"sender of {name}", key_hash)

    def _one(self, query: str, *values: Any) -> Any:
        rows = self._run(query, *values)
        return rows[0] if rows else None

    def _run(self, query: str, *values: Any) -> list[Any]:
        try:
            with self._lock:
                return self._connection.execute(query, values).fetchall()
        except sqlite3.Error as error:
            raise handle_sqlite_error(error, self._path) from None
