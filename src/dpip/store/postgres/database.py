"""A team's database as one server sees it. The package's docstring explains the design."""

from __future__ import annotations

import logging
import marshal
import secrets
import socket
import tempfile
import threading
import time
from contextlib import contextmanager, suppress
from typing import IO, TYPE_CHECKING

from psycopg.errors import UndefinedTable

from dpip.base.system.databases import columns, keep_copy
from dpip.home import disk_errors
from dpip.store.postgres import schema, watermarks
from dpip.store.postgres.connections import Connections
from dpip.store.postgres.model import (
    LEASE,
    DatabaseUnavailable,
    Position,
    WrongDatabase,
    bucket_location,
    check_database,
)
from dpip.store.sql import insert_into
from dpip.store.state_schema import FORMAT

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Iterator
    from contextlib import AbstractContextManager

    from dpip.home import Home
    from dpip.settings import Settings
    from dpip.store.postgres.connections import Transaction
    from dpip.store.sql import SqlConnection

log = logging.getLogger(__name__)
BATCH = 500
"""Rows in one statement, so that even a large table stays within the time limit of each."""
POLL_INTERVAL = 0.05
"""Seconds between a writer's looks at the watermarks that it waits for."""
_READ = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"
# A server that hangs in a transaction must not keep the lock. And a commit must wait for the disk,
# even where the default is not to; stricter settings stay as they are.
WRITE = """
BEGIN ISOLATION LEVEL READ COMMITTED;
SET LOCAL idle_in_transaction_session_timeout = {milliseconds:.0f};
SET LOCAL lock_timeout = {milliseconds:.0f};
SELECT set_config('synchronous_commit', 'on', true)
  WHERE current_setting('synchronous_commit')='off'
"""
_POSITION = ", ".join(Position._fields)
_SERIALS = frozenset({"own_rules", "known_serials"})
"""These tables only number the rules, so a server has nothing to apply when they change."""


class TeamDatabase:
    """The database, and its cache in `state.db`. Thread-safe.

    `cache` yields the connection to that. `for_node` makes writers wait for this process from its
    first update on. Methods block, and raise DatabaseUnavailable and the errors of `cache`.
    """

    def __init__(
        self,
        settings: Settings,
        home: Home,
        cache: Callable[[], AbstractContextManager[sqlite3.Connection]],
        *,
        for_node: bool,
    ) -> None:
        self._for_node = for_node
        self._connections = Connections(settings.database_url, settings.timeouts.database)
        self._check_timeout = settings.timeouts.database_check
        self.bucket = bucket_location(settings.archive_url)
        self._home = home
        self._cache = cache
        self._updating = threading.Lock()
        self._server_id = f"{socket.gethostname()}/{secrets.token_hex(4)}"
        self._silent_server = settings.timeouts.silent_server
        self._writing_watermark = threading.Lock()
        self._watermark: Position | None = None
        self.position = Position()
        """What the cache had after the last `update_cache`."""
        self.confirmed_at: float | None = None
        """When this process last knew that the cache was current, in seconds since the epoch."""
        self.failure: DatabaseUnavailable | None = None
        """Why the last `update_cache` has failed."""
        self.is_unresponsive = False
        """Whether the last `update_cache` has failed only after a long wait. Until the next one
        succeeds, changes and notes fail at once."""

    def close(self) -> None:
        """Close the connections. Writers then no longer wait for this process."""
        if self._watermark is not None and self.failure is None:
            # If this fails, the next writer removes the watermark.
            with suppress(DatabaseUnavailable), self._for_watermark() as transaction:
                watermarks.remove(transaction, self._server_id, self._watermark.change_number)
        self._connections.close()

    @contextmanager
    def transaction(self) -> Iterator[Transaction]:
        """Yield a transaction, during which no server makes another. Call `update_cache` after it.

        When the context ends, every server applies the change before it answers its next request,
        except one that has not fetched it within `Timeouts.silent_server`. After an error, the
        change may have been made all the same.
        """
        self.require_response()
        with self._connections.transaction(self._begin_writing()) as transaction:
            with _missing_tables_as_empty():
                transaction.execute("SELECT 1 FROM dpip_team FOR UPDATE")
            # So the caller reads the same from both, and nothing is written to a wrong database.
            self.update_cache()
            yield transaction
            position = read_position(transaction)
        time.sleep(LEASE)
        self._wait_for_servers(position)

    def _wait_for_servers(self, position: Position) -> None:
        # Only the pauses count: while the database is slow to answer, no server is to blame.
        waited = 0.0
        while True:
            with self._connections.transaction(_READ) as transaction:
                # After a failover to a lagging replica, all servers would merely seem to be slow.
                if not _has_change(transaction, position):
                    message = "the team's database has lost this change, probably in a failover"
                    raise DatabaseUnavailable(message, retry_after=1)
                behind = watermarks.below(transaction, position.change_number)
            if not behind:
                return
            if waited >= self._silent_server:
                break
            time.sleep(POLL_INTERVAL)
            waited += POLL_INTERVAL
        # A lost server must not stop the team. If it comes back, it writes a new watermark.
        with self.for_notes() as transaction:
            for server_id, number in behind.items():
                watermarks.remove(transaction, server_id, number)
                log.warning(
                    "the server %s has not fetched this change; it may have crashed, or be cut off"
                    " from the database",
                    server_id,
                )

    def write_watermark(self) -> None:
        """Tell writers which changes the cache has, unless they know it already."""
        with self._writing_watermark:
            if (position := self.position) != self._watermark:
                with self._for_watermark() as transaction:
                    watermarks.write(transaction, self._server_id, position.change_number)
                self._watermark = position

    def _for_watermark(self) -> AbstractContextManager[Transaction]:
        # With the short limit, a server can try again before writers give up on it.
        return self._connections.transaction(self._begin_writing(), self._check_timeout)

    def for_notes(self) -> AbstractContextManager[Transaction]:
        """Return a transaction without the lock, for the table `notes`."""
        self.require_response()
        if self.failure is not None:
            self.update_cache()
        return self._connections.transaction(self._begin_writing())

    def update_cache(self) -> None:
        """Fetch what has changed. If nothing has, that takes one small query."""
        was_unresponsive = self.is_unresponsive
        with self._updating:
            if not was_unresponsive:
                # The thread before this one may just have waited in vain.
                self.require_response()
            began = time.monotonic()
            try:
                self._update()
                if self._for_node and (self.confirmed_at is None or self.failure is not None):
                    # A new server has no watermark, and after an outage a writer or a failover may
                    # have removed it. Nobody waits for such a server, so it looks once more after
                    # writing one. A database that is read-only must not stop it.
                    self._watermark = None
                    with suppress(DatabaseUnavailable):
                        self.write_watermark()
                    self._update()
            except DatabaseUnavailable as error:
                self.failure = error
                self.is_unresponsive = time.monotonic() - began >= self._check_timeout
                raise
            self.is_unresponsive = False
            self.failure = None
            self.confirmed_at = time.time()

    def require_response(self) -> None:
        """Fail at once while the database hangs, or waiting requests would use up all threads."""
        if self.is_unresponsive and (failure := self.failure) is not None:
            raise DatabaseUnavailable(failure.message, retry_after=1)

    def _begin_writing(self) -> str:
        return WRITE.format(milliseconds=self._connections.timeout * 1000)

    def _update(self) -> None:
        while not self._try_update():
            pass

    def _try_update(self) -> bool:
        """Bring the cache up to date; return False if that has to be tried again."""
        with self._cache() as cache:
            cached, rules_number = read_cached_position(cache)
        # The short limit is for a server whose requests wait for this, and could do without it.
        is_urgent = self.confirmed_at is not None and not self.is_unresponsive
        timeout = self._check_timeout if is_urgent else self._connections.timeout
        with tempfile.SpooledTemporaryFile(2**24, dir=str(self._home.root)) as fetched:
            with self._connections.transaction(_READ, timeout) as transaction:
                current = read_position(transaction)
                check_database(current, cached, self.bucket)
                if current.format != FORMAT.version:
                    self._upgrade()
                    return False
                transaction.timeout = self._connections.timeout
                _require_no_loss(transaction, current, cached, rules_number)
                changed = _changed_tables(transaction, cached, current)
                # The cache is not locked meanwhile, because the event loop reads tokens from it.
                for table, after in changed.items():
                    self._fetch(transaction, table, after, fetched)
            if changed.keys() - _SERIALS:
                rules_number = current.change_number
            if changed and not self._store(fetched, cached, current, rules_number):
                return False
        if current != self.position:
            with suppress(OSError):
                self._home.cache_mark.touch()
        self.position = current
        return True

    def _upgrade(self) -> None:
        with self._connections.transaction(self._begin_writing()) as transaction:
            # Another server may be doing the same.
            [(format_,)] = transaction.execute("SELECT format FROM dpip_team FOR UPDATE").fetchall()
            schema.upgrade(transaction, format_)

    def _fetch(self, database: SqlConnection, table: str, after: int, into: IO[bytes]) -> None:
        """Write statements for the cache to a file: the rows after a change, or all for 0."""
        with self._cache() as cache:
            names = columns(cache, table)
        listed = ", ".join(f'"{name}"' for name in names)
        query = f"SELECT change_number, {listed} FROM {table} WHERE change_number>? ORDER BY 1"
        replace = insert_into(table, names).replace("INSERT", "REPLACE", 1)

        def write(statement: str, rows: list[tuple[object, ...]]) -> None:
            with disk_errors(self._home.root):
                marshal.dump((statement, rows), into)

        if not after:
            write(f"DELETE FROM {table}", [()])
        while rows := database.execute(f"{query} LIMIT {BATCH}", (after,)).fetchall():
            write(replace, [row[1:] for row in rows])
            after = rows[-1][0]

    def _store(
        self, fetched: IO[bytes], cached: Position, current: Position, rules_number: int
    ) -> bool:
        """Run the statements of `_fetch`, unless another process has updated the cache since."""
        with disk_errors(self._home.root), self._cache() as cache, cache:
            cache.execute("BEGIN IMMEDIATE")
            if read_cached_position(cache)[0] != cached:
                return False
            if cached.database_id not in {"", current.database_id}:
                # The new database may be from a backup, and this the last trace of later changes.
                earlier = self._home.state.with_suffix(f".before-{current.database_id[:8]}.db")
                keep_copy(self._home.state, earlier)
                log.warning("the team has a new database; the earlier state is in %s", earlier)
            fetched.seek(0)
            with suppress(EOFError):
                while True:
                    cache.executemany(*marshal.load(fetched))
            write_cached_position(cache, current, rules_number)
        return True


def read_position(database: SqlConnection) -> Position:
    """Return the position of a database. Raises WrongDatabase if it is empty or too new."""
    last_change = "SELECT * FROM dpip_changes ORDER BY change_number DESC LIMIT 1"
    with _missing_tables_as_empty():
        query = f"SELECT {_POSITION} FROM dpip_team, ({last_change}) AS last_change"
        row = database.execute(query).fetchone()
    if row is None:
        raise _empty()
    position = Position(*row)
    if position.format > FORMAT.version:
        raise WrongDatabase(
            f"the database has format {position.format}, but this release reads formats up to"
            f" {FORMAT.version} only",
            hint="update dpip on this server",
        )
    return position


def read_cached_position(cache: SqlConnection) -> tuple[Position, int]:
    """Return the position of a cache, and its `rules_number`.

    That is the `change_number` at which it last got anything but a new serial for the rules.
    """
    row = cache.execute(f"SELECT {_POSITION}, rules_number FROM cached_database").fetchone()
    return (Position(*row[:-1]), row[-1]) if row else (Position(), 0)


def write_cached_position(cache: SqlConnection, position: Position, rules_number: int) -> None:
    """Record what a cache has. From the first call on, a `state.db` is only a cache."""
    cache.execute("DELETE FROM cached_database")
    statement = insert_into("cached_database", [*Position._fields, "rules_number"])
    cache.execute(statement, (*position, rules_number))


def _changed_tables(database: SqlConnection, cached: Position, current: Position) -> dict[str, int]:
    """Return the tables to fetch, each with the change after which its rows are new; 0 for all."""
    if cached == current:
        return {}
    if (cached.database_id, cached.format) != (current.database_id, current.format):
        return dict.fromkeys(schema.CACHED_TABLES, 0)
    rows = database.execute(
        "SELECT table_name, bool_or(is_deletion) FROM dpip_changes WHERE change_number>?"
        " GROUP BY table_name",
        (cached.change_number,),
    )
    # Rows are deleted only from small tables, such as `tokens`, so those are fetched whole.
    return {
        table: 0 if has_deletion else cached.change_number
        for table, has_deletion in rows.fetchall()
        if table in schema.CACHED_TABLES
    }


def _require_no_loss(
    database: SqlConnection, current: Position, cached: Position, rules_number: int
) -> None:
    """Raise WrongDatabase if a database lacks changes that the cache has.

    One from `dpip node restore` is accepted, because the team then waits for its owner's review.
    """
    if cached == current:
        return
    if cached.database_id == current.database_id:
        # PostgreSQL may have been restored, or have failed over to a lagging replica.
        is_behind = not _has_change(database, cached)
    else:
        # `dpip node migrate` may have run in a home that has not been used for months.
        query = "SELECT 1 FROM dpip_copied_from WHERE database_id=? AND change_number<?"
        is_behind = bool(database.execute(query, (cached.database_id, rules_number)).fetchone())
    if is_behind:
        raise WrongDatabase(
            "the database has gone back in time: it lacks changes that this server has",
            hint="to keep them, create an empty database and run `dpip node migrate` on this"
            " server. To give them up, start each server with an empty data directory",
        )


def _has_change(database: SqlConnection, position: Position) -> bool:
    query = "SELECT 1 FROM dpip_changes WHERE change_number=? AND change_id=?"
    return bool(database.execute(query, (position.change_number, position.change_id)).fetchone())


def _empty() -> WrongDatabase:
    return WrongDatabase(
        "the database has no team",
        hint="check the setting database_url. If the team is new or the database was lost,"
        " run `dpip node migrate` on a server that still has its data directory, or run"
        " `dpip node restore FILE`",
    )


@contextmanager
def _missing_tables_as_empty() -> Iterator[None]:
    try:
        yield
    except UndefinedTable:
        raise _empty() from None
