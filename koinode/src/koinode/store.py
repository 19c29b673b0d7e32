"""SQLite database of a node: one file in WAL mode, with one writing connection.

The cache, the incoming queue (inbox), the outgoing queue (outbox), tombstones and the signatures
of earlier messages are in one database, so that they can change in one transaction. Statements in
one `with store.change()` block are committed together.

`change()` commits immediately. `change(later=True)` leaves the commit to a later block. The
pipeline uses it, so that a burst of events takes one commit; after a crash, whole events are
processed again. Commits in WAL mode with `synchronous=NORMAL` survive a crash of the process at
any time. `FULL` (`sync=True`) also survives a power cut, at the cost of one disk flush per
commit.
"""

from __future__ import annotations

import sqlite3
import threading
import weakref
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from .errors import AlreadyRunning, UnreadableState
from .schema import UPGRADES, VERSION

if TYPE_CHECKING:
    from collections.abc import Sequence

OLDEST_SQLITE = (3, 34)
"""That of RHEL 9 and Debian 11. It lacks RETURNING, DROP COLUMN, STRICT tables and `->>`."""


class RunLock:
    """Keeps a second node from running on a database, where it would take the first one's events.

    The lock is a transaction on an empty SQLite file: that works on every platform, and the
    operating system releases it when the process is killed.
    """

    def __init__(self, database: str) -> None:
        self._database = database
        self._connection: sqlite3.Connection | None = None

    def start(self) -> None:
        """Take the lock; raise AlreadyRunning or UnreadableState."""
        path = f"{self._database}.lock"
        try:
            self._connection = sqlite3.connect(path, timeout=0, check_same_thread=False)
            self._connection.executescript("PRAGMA journal_mode=OFF; BEGIN EXCLUSIVE")
        except sqlite3.Error as error:
            self.stop()
            if error.sqlite_errorcode != sqlite3.SQLITE_BUSY:
                raise UnreadableState(f"{path}: {error}") from None
            raise AlreadyRunning(
                f"another node is using {self._database}; stop it, or use another directory"
            ) from None

    def stop(self) -> None:
        """Release the lock."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None


class Change:
    """A block of statements, created by `Store.change`."""

    __slots__ = ("_later", "_store")

    def __init__(self, store: Store, *, later: bool) -> None:
        self._store = store
        self._later = later

    def __enter__(self) -> sqlite3.Connection:
        return self._store.begin(later=self._later)

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self._store.end(error)


class Store:
    """The open database. Thread-safe; raises UnreadableState."""

    def __init__(self, path: Path | str, *, sync: bool = False) -> None:
        if sqlite3.sqlite_version_info < OLDEST_SQLITE:
            needed = ".".join(map(str, OLDEST_SQLITE))
            raise UnreadableState(
                f"koinode needs SQLite {needed} or later, but this Python has"
                f" {sqlite3.sqlite_version}; use another Python, such as one from"
                " `uv python install`"
            )
        self.path = str(path)
        self.sync = sync
        self.lock = threading.RLock()
        self._depth = 0
        self._must_commit = False
        self.rollbacks = 0
        """The number of times that uncommitted changes were rolled back."""
        self._reader_lock = threading.Lock()
        self._reader: sqlite3.Connection | None = None
        try:
            Path(self.path).parent.mkdir(parents=True, exist_ok=True)
            self._connection = self._connect()
            self._prepare(sync=sync)
        except (OSError, sqlite3.Error) as error:
            raise UnreadableState(f"{self.path}: {error}") from None

    def _connect(self) -> sqlite3.Connection:
        connection = sqlite3.connect(
            self.path, isolation_level=None, check_same_thread=False, timeout=30
        )
        # Programs written for koi-net never close a cache, and Python 3.13 would warn about that.
        weakref.finalize(self, connection.close).atexit = False
        return connection

    def _prepare(self, *, sync: bool) -> None:
        execute = self._connection.execute
        execute("PRAGMA journal_mode=WAL")
        execute(f"PRAGMA synchronous={'FULL' if sync else 'NORMAL'}")
        execute("PRAGMA fullfsync=ON")  # on macOS, fsync leaves data in the cache of the drive
        execute("PRAGMA cache_size=-16000")
        execute("PRAGMA wal_autocheckpoint=4000")  # in pages; each checkpoint takes a disk flush
        version = execute("PRAGMA user_version").fetchone()[0]
        if version in UPGRADES:
            script = f"BEGIN IMMEDIATE; {UPGRADES[version]} PRAGMA user_version={VERSION}; COMMIT;"
            self._connection.executescript(script)
        elif version != VERSION:
            self._connection.close()
            remedy = "a newer version; update, or" if version > VERSION else "an older version;"
            raise UnreadableState(f"{self.path} was written by {remedy} move the file away")

    def change(self, *, later: bool = False) -> Change:
        """Return a context manager that holds the lock and a transaction.

        Blocks may be nested; the outermost one commits, if any of them requires it. A database
        error rolls back all uncommitted changes.
        """
        return Change(self, later=later)

    def begin(self, *, later: bool) -> sqlite3.Connection:
        """Enter a block; see `change`."""
        self.lock.acquire()
        self._depth += 1
        self._must_commit = self._must_commit or not later
        try:
            if not self._connection.in_transaction:
                self._connection.execute("BEGIN IMMEDIATE")
        except BaseException as error:
            # Also for Ctrl-C: with the lock held, the node could not stop.
            self.end(error)
            raise
        return self._connection

    def end(self, error: BaseException | None) -> None:
        """Leave a block; see `change`."""
        try:
            if isinstance(error, sqlite3.Error):
                self._fail(error)
            if error is None and self._must_commit and self._depth == 1:
                self._must_commit = False
                self._commit()
        finally:
            self._depth -= 1
            self.lock.release()

    def commit(self) -> None:
        """Commit all changes that were left for later."""
        with self.lock:
            if self._connection.in_transaction:
                self._commit()

    def _commit(self) -> None:
        try:
            self._connection.execute("COMMIT")
        except sqlite3.Error as error:
            self._fail(error)

    def _fail(self, error: sqlite3.Error) -> NoReturn:
        self.rollbacks += 1
        # If the disk is full, SQLite has already rolled back by itself, and this does nothing.
        with suppress(sqlite3.Error):
            self._connection.rollback()
        raise UnreadableState(f"{self.path}: {error}") from None

    def rows(self, statement: str, values: Sequence[Any] = ()) -> list[Any]:
        """Return all rows of a query, including uncommitted changes."""
        with self.lock:
            try:
                return self._connection.execute(statement, values).fetchall()
            except sqlite3.Error as error:
                raise UnreadableState(f"{self.path}: {error}") from None

    def rows_up_to(self, size: int, statement: str, values: Sequence[Any] = ()) -> list[Any]:
        """Return the first rows whose last columns have `size` bytes together, but at least one."""
        with self.lock:
            try:
                return _first_rows(self._connection.execute(statement, values), size)
            except sqlite3.Error as error:
                raise UnreadableState(f"{self.path}: {error}") from None

    def row(self, statement: str, values: Sequence[Any] = ()) -> Any:
        """Return the first row of a query, or None."""
        with self.lock:
            try:
                return self._connection.execute(statement, values).fetchone()
            except sqlite3.Error as error:
                raise UnreadableState(f"{self.path}: {error}") from None

    def committed_rows(
        self, statement: str, values: Sequence[Any] = (), *, size: int | None = None
    ) -> list[Any]:
        """Return all rows of a query on committed data, without waiting for the lock.

        It uses a separate connection, so the result remains valid after a crash. `size` limits
        the result as in `rows_up_to`.
        """
        with self._reader_lock:
            try:
                if self._reader is None:
                    self._reader = self._connect()
                cursor = self._reader.execute(statement, values)
                return cursor.fetchall() if size is None else _first_rows(cursor, size)
            except sqlite3.Error as error:
                raise UnreadableState(f"{self.path}: {error}") from None

    @property
    def size(self) -> int:
        """The number of bytes in use in the file."""
        count, free, page = (
            self.row(f"PRAGMA {name}")[0] for name in ("page_count", "freelist_count", "page_size")
        )
        return int((count - free) * page)

    def abandon(self) -> None:
        """Close without a commit, to simulate a crash."""
        with self.lock:
            self._connection.rollback()
            self._release()

    def close(self) -> None:
        """Commit and close; the store cannot be used afterwards."""
        with self.lock:
            self.commit()
            self._release()

    def _release(self) -> None:
        with self._reader_lock:
            if self._reader is not None:
                self._reader.close()
                self._reader = None
        self._connection.close()


def _first_rows(cursor: sqlite3.Cursor, size: int) -> list[Any]:
    rows: list[Any] = []
    with closing(cursor):
        for row in cursor:
            size -= len(row[-1])
            if rows and size < 0:
                break
            rows.append(row)
    return rows
