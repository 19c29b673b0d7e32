"""Writer thread of the catalog: queued writes share transactions.

Writes that are waiting are committed together, so a burst costs few commits. Each write has a
savepoint of its own: if it fails, only that write is rolled back.
"""

from __future__ import annotations

import sqlite3
import threading
import time
from collections import deque
from concurrent.futures import Future
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.store.sqlite import handle_sqlite_error

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    Write = Callable[[sqlite3.Connection], object]
    """Executed by the writer thread inside a transaction."""
    Queued = tuple[Write, Future[None]]

LONGEST = 0.05
"""Seconds after which a transaction is committed, even if more writes are waiting."""


class NotStorable(DpipError):
    """An index or a peer sent a value that SQLite cannot store."""

    slug = "not-storable"
    side = "theirs"


class Writer:
    """The writer thread of one database connection."""

    def __init__(self, connection: sqlite3.Connection, path: Path) -> None:
        self._connection = connection
        self._path = path
        self._changed = threading.Condition()
        self._queue: deque[Queued] = deque()
        self._closed = False
        self.commits = 0
        self._thread = threading.Thread(target=self._run, name="catalog-writer", daemon=True)
        self._thread.start()

    def submit(self, write: Write) -> Future[None]:
        """Queue a write; the future ends when it is committed, or with a DpipError."""
        done: Future[None] = Future()
        # Nobody can cancel it: the write happens, whether the caller still waits or not.
        done.set_running_or_notify_cancel()
        with self._changed:
            self._queue.append((write, done))
            self._changed.notify()
        return done

    def close(self) -> None:
        """Execute the queued writes and stop the thread."""
        with self._changed:
            self._closed = True
            self._changed.notify()
        self._thread.join()

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._queue or self._closed)
            if not self._queue:
                return
            self._commit(self._queue)

    def _commit(self, queue: deque[Queued]) -> None:
        outcome: list[tuple[Future[None], DpipError | None]] = []
        until = time.monotonic() + LONGEST
        try:
            self._connection.execute("BEGIN IMMEDIATE")
            while queue and (not outcome or time.monotonic() < until):
                write, done = queue.popleft()
                outcome.append((done, None))
                outcome[-1] = (done, self._run_one(write))
            self._connection.execute("COMMIT")
            self.commits += 1
        except sqlite3.Error as error:
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK")
            failure = handle_sqlite_error(error, self._path)
            if not outcome:
                outcome.append((queue.popleft()[1], None))
            outcome = [(done, failure) for done, _ in outcome]
        for done, problem in outcome:
            if problem is None:
                done.set_result(None)
            else:
                done.set_exception(problem)

    def _run_one(self, write: Write) -> DpipError | None:
        self._connection.execute("SAVEPOINT one")
        try:
            write(self._connection)
        except Exception as error:  # This thread must outlive any write.
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK TO one")
                self._connection.execute("RELEASE one")
            elif isinstance(error, sqlite3.Error):
                # SQLite has rolled back the earlier writes too, as it does on a full disk.
                raise
            if isinstance(error, sqlite3.Error):
                return handle_sqlite_error(error, self._path)
            # For example an integer from an index that is too large for SQLite.
            return NotStorable(f"the received data cannot be stored: {error}")
        self._connection.execute("RELEASE one")
        return None
