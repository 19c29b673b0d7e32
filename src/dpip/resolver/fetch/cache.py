"""Resolve cache: an SQLite file that all dpip processes of a user share.

Everything in it can be fetched again. A damaged file is therefore renamed with a warning and
replaced, and a failed write does not fail the command. Two tables:

    pages     parsed project pages with their validators
    metadata  dependency records by file hash, which never expire

The key of a metadata record contains the hash of the file *and* its source (the hash of the
metadata file if the page gives one, else the index), so that no index can supply metadata for
another's file. Writes are collected into few transactions: a killed run loses some records but
leaves no wrong ones. Write-ahead logging lets several processes read while one writes.
"""

from __future__ import annotations

import contextlib
import sqlite3
import sys
import threading
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.cache_directory import SCHEMA

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

BATCH = 64
"""Number of rows that are collected before a write."""
BATCH_SIZE = 2 * 2**20
"""Size in bytes of the rows that are collected before a write."""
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

    With `path` None, the cache is in memory and lasts for one run.
    """

    def __init__(self, path: Path | None, *, warn: Callable[[str], Any] = _print_warning) -> None:
        self._path = path
        self._warn = warn
        self._lock = threading.RLock()
        self._pending: list[tuple[str, Sequence[Any]]] = []
        self._size = 0
        self._closed = False
        self._connection = self._open()

    def close(self) -> None:
        """Write pending rows and close the file. May be called twice."""
        with self._lock:
            if self._closed:
                return
            self.flush()
            self._closed = True
            self._connection.close()

    def page(self, url: str) -> CachedPage | None:
        """Return the cached page for a URL."""
        row = self._read_row(
            "SELECT etag, modified, fresh_until, digest, record FROM pages WHERE url = ?", url
        )
        return CachedPage(*row) if row else None

    def put_page(self, url: str, page: CachedPage) -> None:
        """Store or replace a page."""
        self._write_later("INSERT OR REPLACE INTO pages VALUES (?, ?, ?, ?, ?, ?)", (url, *page))

    def refresh_page(self, url: str, fresh_until: float) -> None:
        """Extend the freshness of a page that the server confirmed."""
        self._write_later("UPDATE pages SET fresh_until = ? WHERE url = ?", (fresh_until, url))

    def metadata(self, key: str) -> bytes | None:
        """Return a dependency record. `key` is from `metadata_key`."""
        row = self._read_row("SELECT record FROM metadata WHERE key = ?", key)
        return row[0] if row else None

    def put_metadata(self, key: str, record: bytes) -> None:
        """Store a dependency record."""
        self._write_later("INSERT OR REPLACE INTO metadata VALUES (?, ?)", (key, record))

    def flush(self) -> None:
        """Write pending rows in one transaction."""
        with self._lock:
            pending, self._pending, self._size = self._pending, [], 0
            if pending and not self._closed:
                with self._handle_errors():
                    for statement, values in pending:
                        self._connection.execute(statement, values)
                    self._connection.commit()

    def _write_later(self, statement: str, values: Sequence[Any]) -> None:
        with self._lock:
            self._pending.append((statement, values))
            self._size += sum(len(each) for each in values if isinstance(each, bytes))
            if len(self._pending) >= BATCH or self._size >= BATCH_SIZE:
                self.flush()

    def _read_row(self, statement: str, *values: Any) -> tuple[Any, ...] | None:
        found: tuple[Any, ...] | None = None
        with self._lock, self._handle_errors():
            if not self._closed:
                found = self._connection.execute(statement, values).fetchone()
        return found

    @contextlib.contextmanager
    def _handle_errors(self) -> Iterator[None]:
        """Handle SQLite's errors: ignore a busy database or a full disk; replace a damaged file."""
        try:
            yield
        except sqlite3.OperationalError:
            with contextlib.suppress(sqlite3.Error):
                self._connection.rollback()
        except sqlite3.DatabaseError as error:
            self._set_aside(error)

    def _open(self) -> sqlite3.Connection:
        if self._path is None:
            return _connect(":memory:")
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            return _connect(str(self._path))
        except sqlite3.OperationalError as error:
            if "locked" not in str(error):
                self._warn(f"cannot use {self._path}: {error}; continuing without a cache")
            return _connect(":memory:")
        except sqlite3.DatabaseError as error:
            return self._recreate(error)
        except OSError as error:
            self._warn(f"cannot use {self._path}: {error}; continuing without a cache")
            return _connect(":memory:")

    def _set_aside(self, error: Exception) -> None:
        with contextlib.suppress(sqlite3.Error):
            self._connection.close()
        self._connection = self._recreate(error)

    def _recreate(self, error: Exception) -> sqlite3.Connection:
        """Rename the damaged file and create a new one."""
        if self._path is None:
            return _connect(":memory:")
        aside = self._path.with_name(f"{self._path.name}.damaged-{int(time.time())}")
        try:
            self._path.rename(aside)
            for extra in ("-wal", "-shm"):
                self._path.with_name(self._path.name + extra).unlink(missing_ok=True)
            self._warn(f"the cache was damaged ({error}); renamed to {aside}")
            return _connect(str(self._path))
        except (OSError, sqlite3.Error):
            return _connect(":memory:")


def _connect(path: str) -> sqlite3.Connection:
    connection = sqlite3.connect(path, timeout=BUSY_TIMEOUT, check_same_thread=False)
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
            if "locked" not in str(error) or time.monotonic() > deadline:
                raise
            time.sleep(0.01)
        else:
            return


def metadata_key(sha256: str, source: str) -> str:
    """Return the key of a file's dependency record. `source` is a metadata hash or an index URL."""
    return f"{sha256} {source}"
