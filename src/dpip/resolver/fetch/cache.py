"""Resolve cache: an SQLite file that all dpip processes of a user share.

Everything in it can be fetched again. A damaged file is therefore renamed with a warning and
replaced, and a failed write does not fail the command. Two tables:

    pages     parsed project pages with their validators
    metadata  dependency records, which never expire; for their keys see `metadata/cache_keys.py`

Write-ahead logging lets several processes read while one writes, and makes a transaction for each
row cheap. A cache that cannot be written, as in a sandbox, is still read.
"""

from __future__ import annotations

import os
import sqlite3
import sys
import threading
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.files.cache_directory import SCHEMA
from dpip.base.system.databases import is_busy
from dpip.base.system.folders import make_folder

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

BUSY_TIMEOUT = 10.0
"""Seconds to wait for other processes."""

_TABLES = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS pages (
    url TEXT PRIMARY KEY, etag TEXT, modified TEXT, fresh_until REAL NOT NULL,
    digest BLOB NOT NULL, record BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS metadata (key TEXT PRIMARY KEY, record BLOB NOT NULL) WITHOUT ROWID;
"""


class CachedPage(NamedTuple):
    """A cached project page. `fresh_until` is in seconds since the epoch."""

    etag: str | None
    modified: str | None
    fresh_until: float
    digest: bytes
    record: bytes


def _print_warning(line: str) -> None:
    sys.stderr.write(f"warning: {line}\n")


class ResolveCache:
    """The cache of one process. Thread-safe; its methods do not raise SQLite's errors.

    `path` is the SQLite file, which is created if necessary; with None, the cache is in memory.
    `warn` gets one line if the file is damaged or unusable, and by default prints it.
    """

    def __init__(self, path: Path | None, *, warn: Callable[[str], Any] = _print_warning) -> None:
        self._path = path
        self._warn = warn
        self._lock = threading.Lock()
        self._is_writable = path is None or not is_read_only(path)
        self._connection = self._open()

    def close(self) -> None:
        """Close the file. May be called twice; later reads and writes do nothing."""
        with self._lock:
            self._connection.close()

    def page(self, url: str) -> CachedPage | None:
        """Return the cached page for a URL."""
        row = self._execute(
            "SELECT etag, modified, fresh_until, digest, record FROM pages WHERE url = ?", url
        )
        return CachedPage(*row) if row else None

    def put_page(self, url: str, page: CachedPage) -> None:
        """Store or replace a page."""
        self._write("INSERT OR REPLACE INTO pages VALUES (?, ?, ?, ?, ?, ?)", url, *page)

    def refresh_page(self, url: str, fresh_until: float) -> None:
        """Extend the freshness of a page that the server confirmed, to a Unix time."""
        self._write("UPDATE pages SET fresh_until = ? WHERE url = ?", fresh_until, url)

    def metadata(self, key: str) -> bytes | None:
        """Return a dependency record."""
        row = self._execute("SELECT record FROM metadata WHERE key = ?", key)
        return row[0] if row else None

    def put_metadata(self, key: str, record: bytes) -> None:
        """Store a dependency record.

        It never expires, so `key` must identify the contents of a distribution.
        """
        self._write("INSERT OR REPLACE INTO metadata VALUES (?, ?)", key, record)

    def _write(self, statement: str, *values: Any) -> None:
        if self._is_writable:
            self._execute(statement, *values)

    def _execute(self, statement: str, *values: Any) -> Any:
        """Return the first row of a statement, or None. Replaces a damaged file."""
        with self._lock:
            try:
                return self._connection.execute(statement, values).fetchone()
            except (sqlite3.OperationalError, sqlite3.ProgrammingError):
                # It is busy, full or closed. Each further write might wait for it again.
                self._is_writable = False
            except sqlite3.DatabaseError as error:
                self._connection.close()
                self._connection = self._open(damage=error)
            return None

    def _open(self, damage: Exception | None = None) -> sqlite3.Connection:
        """Connect to the file, or else to memory. After `damage`, the file is renamed first."""
        if self._path is not None:
            try:
                if damage is None and is_read_only(self._path):
                    return _connect_for_reading(self._path)
                if damage is not None:
                    aside = _set_aside(self._path)
                    self._warn(f"the cache was damaged ({damage}); renamed to {aside}")
                make_folder(self._path.parent, 0o700)
                return _connect(str(self._path))
            except (OSError, sqlite3.OperationalError) as error:
                if not is_busy(error):
                    self._warn(f"cannot use {self._path}: {error}; continuing without a cache")
            except sqlite3.DatabaseError as error:
                if damage is None:
                    return self._open(damage=error)
        return _connect(":memory:")


def is_read_only(path: Path) -> bool:
    """Return whether the file of a cache exists, but SQLite cannot write it or its log."""
    return os.access(path, os.R_OK) and not all(os.access(x, os.W_OK) for x in (path, path.parent))


def _connect_for_reading(path: Path) -> sqlite3.Connection:
    # SQLite would create a missing log even to read. Without one, nobody has the file open.
    mode = "mode=ro" if path.with_name(f"{path.name}-wal").exists() else "immutable=1"
    return sqlite3.connect(f"{path.absolute().as_uri()}?{mode}", uri=True, check_same_thread=False)


def _set_aside(path: Path) -> Path:
    """Rename a damaged file, delete its log, and return its new path."""
    aside = path.rename(path.with_name(f"{path.name}.damaged-{int(time.time())}"))
    for extra in ("-wal", "-shm"):
        path.with_name(path.name + extra).unlink(missing_ok=True)
    return aside


def _connect(path: str) -> sqlite3.Connection:
    connection = sqlite3.connect(
        path, timeout=BUSY_TIMEOUT, isolation_level=None, check_same_thread=False
    )
    try:
        connection.execute("PRAGMA synchronous = NORMAL")
        known = connection.execute("PRAGMA user_version").fetchone()[0] == SCHEMA
        if not known:
            _create_tables(connection)
    except sqlite3.Error:
        connection.close()
        raise
    return connection


def _create_tables(connection: sqlite3.Connection) -> None:
    # When it changes the journal mode, SQLite does not wait for another process that is writing.
    deadline = time.monotonic() + BUSY_TIMEOUT
    while True:
        try:
            connection.executescript(_TABLES + f"PRAGMA user_version = {SCHEMA};")
        except sqlite3.OperationalError as error:
            if not is_busy(error) or time.monotonic() > deadline:
                raise
            time.sleep(0.01)
        else:
            return
