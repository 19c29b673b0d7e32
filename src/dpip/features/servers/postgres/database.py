"""A team's database as one server sees it. The package's docstring explains the design."""

from __future__ import annotations

import logging
import marshal
import secrets
import socket
import sqlite3
import tempfile
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from math import inf
from typing import IO, TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace
from psycopg.errors import UndefinedTable

from dpip import __version__
from dpip.base.system.databases import columns, keep_copy, open_existing
from dpip.features.servers.postgres import checks, restore_detection, schema, servers, watermarks
from dpip.features.servers.postgres.connections import Connections
from dpip.features.servers.postgres.markers import Marker, Markers
from dpip.features.servers.postgres.model import (
    DatabaseBehind,
    DatabaseIncomplete,
    Position,
    bucket_location,
    check_database,
    incomplete,
)
from dpip.features.servers.postgres.restore_detection import RestoreDetector
from dpip.home import OLDEST_STATE_FORMAT, disk_errors
from dpip.store.sqlite import from_sqlite
from dpip.store.state import lost_changes
from dpip.store.state.listed_server import HEARTBEAT_INTERVAL, ListedServer
from dpip.store.state.schema import FORMAT
from dpip.store.state.shared_database import LEASE, DatabaseUnavailable, WrongDatabase
from dpip.store.state.sql import insert_into
from dpip.store.state.tables import TABLES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from contextlib import AbstractContextManager

    from dpip.features.servers.postgres.connections import Transaction
    from dpip.home import Home
    from dpip.settings import Settings
    from dpip.store.state.sql import SqlConnection
    from dpip.store.state.state import State

log = logging.getLogger(__name__)
POLL_INTERVAL = 0.05
"""Seconds between a writer's looks at the watermarks that it waits for."""
UPGRADE_TIMEOUT = 600.0
"""Seconds for one statement of a migration, which may copy a large table."""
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
_SERIALS = frozenset(table.name for table in TABLES if table.only_numbers_rules)
_INSTANCE = """
SELECT to_regproc('dpip_note_change')::oid, to_regclass('dpip_team')::oid,
  oid, pg_postmaster_start_time() FROM pg_database WHERE datname=current_database()
"""
"""Some of these change with each restore and each failover, even if no connection is lost."""
_CURRENT_POSITION = f"""
SELECT {_POSITION} FROM dpip_team,
  (SELECT * FROM dpip_changes ORDER BY change_number DESC LIMIT 1) AS last_change
"""
_INSTANCE_AND_POSITION = f"SELECT * FROM ({_INSTANCE}) AS one, ({_CURRENT_POSITION}) AS other"


class _Fetch(NamedTuple):
    """What a cache needs from the database."""

    tables: dict[str, int]
    """Each with the change after which its rows are new; 0 for all rows."""
    replaces_rows: bool = False
    """Whether the cache may lose rows that the database has never had."""
    makes_equal: bool = True
    """False if earlier rows are neither fetched nor compared."""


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
        self._writing = threading.Lock()
        self._lock_failure: DatabaseUnavailable | None = None
        """The last error with which a writer has failed to get the database's lock."""
        machine = socket.gethostname()
        self._server_id = f"{machine}/{secrets.token_hex(4)}"
        self._listed = ListedServer(machine, str(home.root), __version__, id=self._server_id)
        self._last_listed: ListedServer | None = None
        self._listed_at = -inf
        self._silent_server = settings.timeouts.silent_server
        self._writing_watermark = threading.Lock()
        self._watermark: Position | None = None
        markers = Markers(settings.archive_url, settings.timeouts.object_store)
        self.restore_detector = RestoreDetector(markers, self._snapshot, self._locked)
        self._instance: object = None
        """The last value of `_read_instance`. The next two are about this one."""
        self._is_bucket_compared = self._is_cache_compared = False
        self._kept_at: Position | None = None
        """Where the database was when `_keep_later_copy` last looked into it."""
        self.position = Position()
        """What the cache had after the last `update_cache`."""
        self.confirmed_at: float | None = None
        """When this process last knew that the cache was current, in seconds since the epoch."""
        self.failure: DatabaseUnavailable | None = None
        """Why the last `update_cache` has failed."""
        self.read_only_tables: list[str] = []
        """Those for which this server lacks a privilege, as of the last `write_watermark`."""
        self.is_unresponsive = False
        """Whether the last `update_cache` has failed only after a long wait. Until the next one
        succeeds, changes and notes fail at once."""

    @property
    def is_behind(self) -> bool:
        """Whether the database has lost changes that this server's copy still has."""
        return isinstance(self.failure, DatabaseBehind)

    def close(self) -> None:
        """Close the connections. Writers then no longer wait for this process."""
        is_reachable = self.failure is None or self.is_behind
        if self._last_listed is not None and is_reachable:
            # If this fails, the next writer removes the watermark.
            with suppress(DatabaseUnavailable), self._for_watermark() as transaction:
                if self._watermark is not None:
                    watermarks.remove(transaction, self._server_id, self._watermark.change_number)
                servers.remove(transaction, self._server_id)
        self._connections.close()

    @contextmanager
    def transaction(self, *, even_if_behind: bool = False) -> Iterator[Transaction]:
        """Yield a transaction, during which no server makes another. Call `update_cache` after it.

        When the context ends, every server applies the change before it answers its next request,
        except one that has not fetched it within `Timeouts.silent_server`. After an error, the
        change may have been made all the same. `even_if_behind` is for a change that reads nothing
        from the cache, which may be ahead of the database then.
        """
        tolerated = (DatabaseBehind,) if even_if_behind else ()
        self.require_response()
        # Once before the lock too: after a restore, this needs a transaction of its own.
        with suppress(*tolerated):
            self.update_cache()
        with self._locked_in_turn() as transaction:
            # So the caller reads the same from both, and nothing is written to a wrong database.
            with suppress(*tolerated):
                self.update_cache()
            yield transaction
            position = read_position(transaction)
        self.restore_detector.update_unless_down()
        time.sleep(LEASE)
        self._wait_for_servers(position)

    @contextmanager
    def _locked_in_turn(self) -> Iterator[Transaction]:
        """Like `_locked`, but the threads of this process wait here, and not in the database.

        There, each would hold a connection of PgBouncer's pool, and leave none for the writer that
        has the lock, which needs a second one.
        """
        earlier_failure = self._lock_failure
        with self._writing, ExitStack() as stack:
            # Else each writer in the queue would wait for a time limit of its own.
            if (failure := self._lock_failure) is not None and failure is not earlier_failure:
                raise failure
            try:
                transaction = stack.enter_context(self._locked())
            except DatabaseUnavailable as error:
                self._lock_failure = error
                raise
            yield transaction

    @contextmanager
    def _locked(self) -> Iterator[Transaction]:
        with self._connections.transaction(self._begin_writing()) as transaction:
            with self._noting_if_incomplete():
                transaction.execute("SELECT 1 FROM dpip_team FOR UPDATE")
                # Without its trigger, a change would reach no server.
                checks.require_complete(transaction, read_position(transaction))
            yield transaction

    @contextmanager
    def _snapshot(self) -> Iterator[tuple[Transaction, Position]]:
        """Yield a transaction that reads the team's complete database, and its position."""
        with self._cache() as cache:
            cached, _ = read_cached_position(cache)
        with self._connections.transaction(_READ) as transaction, self._noting_if_incomplete():
            _read_instance(transaction)
            current = read_position(transaction)
            check_database(current, cached, self.bucket)
            checks.require_complete(transaction, current)
            yield transaction, current

    @contextmanager
    def _noting_if_incomplete(self) -> Iterator[None]:
        try:
            with _missing_tables_as_incomplete():
                yield
        except DatabaseIncomplete:
            self._is_bucket_compared = False  # Each `update_cache` now looks again, and fails too.
            raise

    def _wait_for_servers(self, position: Position) -> None:
        # Only the pauses count: while the database is slow to answer, no server is to blame.
        waited = 0.0
        while True:
            with self._connections.transaction(_READ) as transaction:
                # After a failover to a lagging replica, all servers would merely seem to be slow.
                if not restore_detection.has_change(transaction, position):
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
        with self.for_notes(even_if_behind=True) as transaction:
            names = {server.id: server.name for server in servers.read(transaction)}
            for server_id, number in behind.items():
                watermarks.remove(transaction, server_id, number)
                if server_id in names and not self._for_node:
                    continue  # A command names the listed servers (`client/node/servers.py`).
                log.warning(
                    "the server %s has not fetched this change; it may have crashed, or be cut off"
                    " from the database",
                    names.get(server_id, server_id.rpartition("/")[0]),
                )

    def update_marker(self) -> str | None:
        """Record in the bucket how far the database has come. Return why that failed, or None."""
        return None if self.restore_detector.update() else self.restore_detector.failure

    def listed_servers(self) -> list[ListedServer]:
        """Return the servers of the team, sorted by name."""
        with self.for_notes(even_if_behind=True) as transaction:
            return servers.read(transaction)

    def remove_servers(self, server_ids: Iterable[str]) -> None:
        """Take servers off the list."""
        with self.for_notes() as transaction:
            for server_id in server_ids:
                servers.remove(transaction, server_id)

    def describe_server(self, **fields: Any) -> None:
        """Change fields of this server's `ListedServer`. The next watermark carries them."""
        self._listed = replace(self._listed, **fields)

    def write_watermark(self) -> None:
        """Tell writers which changes the cache has, and that this server is still there."""
        with self._writing_watermark:
            position, listed, last = self.position, self._listed, self._last_listed
            is_due = time.monotonic() - self._listed_at >= HEARTBEAT_INTERVAL
            if not is_due and (position, listed) == (self._watermark, last):
                return
            with self._for_watermark() as transaction:
                watermarks.write(transaction, self._server_id, position.change_number)
                servers.write(transaction, listed)
                if last is None or last.name != listed.name:
                    servers.remove_earlier_runs(transaction, listed)
                # A note shows that the database takes writes, but not that it takes them all.
                read_only = checks.read_only_tables(transaction)
            self._watermark, self._last_listed = position, listed
            self._listed_at = time.monotonic()
            self.read_only_tables = read_only

    def report_being_ahead(self) -> None:
        """Stay on the list of a restored database, but without a watermark: none would be true."""
        with self._writing_watermark:
            listed = replace(self._listed, is_ahead=True)
            is_due = time.monotonic() - self._listed_at >= HEARTBEAT_INTERVAL
            if is_due or listed != self._last_listed:
                # First, so that a read-only database is not tried in every round.
                self._last_listed, self._listed_at = listed, time.monotonic()
                with self._for_watermark() as transaction:
                    servers.write(transaction, listed)
                    servers.remove_earlier_runs(transaction, listed)

    def _for_watermark(self) -> AbstractContextManager[Transaction]:
        # With the short limit, a server can try again before writers give up on it.
        return self._connections.transaction(self._begin_writing(), self._check_timeout)

    def for_notes(self, *, even_if_behind: bool = False) -> AbstractContextManager[Transaction]:
        """Return a transaction without the lock, for the table `notes`."""
        self.require_response()
        tolerated = (DatabaseBehind,) if even_if_behind else ()
        if self.failure is not None:
            with suppress(*tolerated):
                self.update_cache()
        return self._connections.transaction(self._begin_writing())

    def update_cache(self) -> None:
        """Fetch what has changed. If nothing has, that takes one round trip."""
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
                # These two are answers of the database; a wait before them was for the bucket.
                has_answered = isinstance(error, (DatabaseBehind, DatabaseIncomplete))
                is_slow = time.monotonic() - began >= self._check_timeout
                self.is_unresponsive = is_slow and not has_answered
                raise
            self.is_unresponsive = False
            self.failure = None
            self.confirmed_at = time.time()

    def require_response(self) -> None:
        """Fail at once while the database hangs, or waiting requests would use up all threads."""
        if self.is_unresponsive and (failure := self.failure) is not None:
            raise DatabaseUnavailable(failure.message, retry_after=1)

    def check_copy(self) -> list[str]:
        """Compare all rows of the cache with the database, and that with the bucket.

        Returns the tables that differed, which have been fetched again.
        """
        self.require_response()
        self.update_cache()
        self.restore_detector.update(is_thorough=True)
        differing = None
        while differing is None:
            self.update_cache()
            # Without the lock of `update_cache`, for which requests would wait.
            with self._snapshot() as (transaction, current):
                differing = self._differing_tables(transaction, current)
        if differing:
            self._is_cache_compared = False
            self.update_cache()
        return differing

    def require_whole_copy(self) -> None:
        """Check the cache without the database: raise WrongDatabase if its marker has more rows."""
        with self._cache() as cache:
            own = Marker.of(read_cached_position(cache)[0], checks.count_rows(cache))
        if self.restore_detector.knows_of_more_rows(own):
            raise WrongDatabase(
                "this server's copy of the team's database is incomplete",
                hint="run this on another server, or run `dpip node restore FILE`",
            )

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
        instance, current = self._look(cached, timeout)
        check_database(current, cached, self.bucket)
        if current.format != FORMAT.version:
            self._upgrade()
            return False
        if instance != self._instance:
            # Commands open the state often, so at first they rely on the checks of the servers.
            self._is_cache_compared = not self._for_node and self._instance is None
            self._is_bucket_compared = self._is_cache_compared and cached == current
            self._instance = instance
        if not self._is_bucket_compared:
            # Before anything is fetched, so that no name is public even for a moment.
            self.restore_detector.update(is_thorough=True)
            self._is_bucket_compared = True
            self._watermark = None  # A restore brings back the watermarks of its dump.
            return False
        if cached != current or not self._is_cache_compared:
            fetched = self._try_to_fetch(cached, rules_number)
            # Rows can be compared only at the same position, so that may take another round.
            if fetched is None or not self._is_cache_compared:
                return False
            current = fetched
        if current != self.position:
            with suppress(OSError):
                self._home.cache_mark.touch()
        self.position = current
        return True

    def _look(self, cached: Position, timeout: float) -> tuple[object, Position]:
        """Return the instance and the position. Requests wait for this, so no news is quick."""
        row = self._connections.read_row(_INSTANCE_AND_POSITION, timeout)
        if row is not None and cached.format == FORMAT.version:
            instance, position = row[: -len(cached)], row[-len(cached) :]
            if position == cached:
                return instance, cached
        # These say what is wrong, if anything is.
        with self._connections.transaction(_READ, timeout) as transaction:
            return _read_instance(transaction), read_position(transaction)

    def _try_to_fetch(self, cached: Position, rules_number: int) -> Position | None:
        """Fetch what the cache lacks or has wrong. Return its position, or None to try again."""
        with tempfile.SpooledTemporaryFile(2**24, dir=str(self._home.root)) as fetched:
            with self._snapshot() as (transaction, current):
                if _read_instance(transaction) != self._instance:
                    return None
                is_behind = _is_behind(transaction, current, cached, rules_number)
                if (plan := self._plan(transaction, cached, current, is_behind=is_behind)) is None:
                    return None
                if plan.replaces_rows and not self._prepare_replacing(
                    transaction, cached, is_behind=is_behind
                ):
                    return None
                # The cache is not locked meanwhile, because the event loop reads tokens from it.
                for table, after in plan.tables.items():
                    self._fetch(transaction, table, after, fetched)
            if plan.tables.keys() - _SERIALS:
                rules_number = current.change_number
            if plan.tables and not self._store(
                fetched, cached, current, rules_number, is_replaced=plan.replaces_rows
            ):
                return None
        if plan.makes_equal:
            self._is_cache_compared = True
        return current

    def _plan(
        self, database: SqlConnection, cached: Position, current: Position, *, is_behind: bool
    ) -> _Fetch | None:
        """Decide what to fetch. Returns None if another process has updated the cache since."""
        everything = dict.fromkeys(schema.CACHED_TABLES, 0)
        if cached == current:
            if (differing := self._differing_tables(database, current)) is None:
                return None
            return _Fetch(dict.fromkeys(differing, 0), replaces_rows=bool(differing))
        if not cached.database_id:
            return _Fetch(everything)  # The cache is new.
        if is_behind or cached.database_id != current.database_id:
            return _Fetch(everything, replaces_rows=True)
        if cached.format != current.format:
            return _Fetch(everything)
        return _Fetch(_changed_tables(database, cached), makes_equal=False)

    def _differing_tables(self, database: SqlConnection, current: Position) -> list[str] | None:
        """Return `checks.differing_tables`; None if the cache is at another position."""
        try:
            # With a connection of its own, because the event loop reads tokens from the other.
            with open_existing(self._home.state) as copy:
                copy.execute("BEGIN")
                is_current = read_cached_position(copy)[0] == current
                return checks.differing_tables(database, copy) if is_current else None
        except sqlite3.Error as error:
            raise from_sqlite(error, self._home.state) from None

    def _prepare_replacing(
        self, database: SqlConnection, cached: Position, *, is_behind: bool
    ) -> bool:
        """Make sure that the database knows what it has lost, before the cache is replaced.

        Returns False if this has written to the database, so that the caller has to start again.
        Raises DatabaseBehind until the owner has given up the changes that only the cache has.
        """
        current, confirmed_at = read_position(database), time.time()
        with suppress(OSError):
            confirmed_at = self._home.cache_mark.stat().st_mtime
        if not restore_detection.has_merged(database, cached):
            with self._cache() as cache:
                summary = restore_detection.summarize(cache, confirmed_at)
            if self.restore_detector.merge(current, cached, summary, is_loss=is_behind):
                self.restore_detector.update_unless_down()
                return False
        if is_behind and restore_detection.is_waiting_since(database, confirmed_at):
            self._keep_later_copy(database, cached, current)
            # Such a copy is not older than the database, so even a restarted server may use it.
            self.confirmed_at = self.confirmed_at or confirmed_at
            raise DatabaseBehind(
                "the database has gone back in time: it lacks changes that this server has"
            )
        return True

    def _keep_later_copy(
        self, database: SqlConnection, cached: Position, current: Position
    ) -> None:
        """Add to a cache that is ahead what it must not lack: private names, and what is lost.

        New servers follow the restored database meanwhile, and may accept an upload of a new name.
        """
        if self._kept_at == current:
            return
        names = restore_detection.summarize(database, time.time())
        with tempfile.SpooledTemporaryFile(2**24, dir=str(self._home.root)) as fetched:
            for table in ("team_recovery", "lost_changes"):
                self._fetch(database, table, 0, fetched)
            with self._changing_cache(cached) as cache:
                if cache is not None:
                    own = restore_detection.summarize(cache, names.issued_at)
                    # First, because it replaces the notes that the next step adds to.
                    _run_statements(cache, fetched)
                    lost_changes.take_back_names(cache, names, own, "the restored database")
                    _renew_copy_id(cache)
        self._kept_at = current

    def _upgrade(self) -> None:
        with self._locked() as transaction:
            transaction.timeout = max(transaction.timeout, UPGRADE_TIMEOUT)
            # Another server may be doing the same.
            schema.upgrade(transaction, read_position(transaction).format)

    def _fetch(self, database: SqlConnection, table: str, after: int, into: IO[bytes]) -> None:
        """Write statements for the cache to a file: the rows after a change, or all for 0."""
        with self._cache() as cache:
            names = columns(cache, table)
        statement = insert_into(table, names).replace("INSERT", "REPLACE", 1)

        def write(statement: str, rows: list[tuple[object, ...]]) -> None:
            with disk_errors(self._home.root):
                marshal.dump((statement, rows), into)

        if not after:
            write(f"DELETE FROM {table}", [()])
        for rows in checks.batches(database, table, [f'"{name}"' for name in names], after):
            write(statement, rows)

    @contextmanager
    def _changing_cache(self, cached: Position) -> Iterator[sqlite3.Connection | None]:
        """Yield a transaction of the cache; None if another process has updated that since."""
        with disk_errors(self._home.root), self._cache() as cache, cache:
            cache.execute("BEGIN IMMEDIATE")
            yield cache if read_cached_position(cache)[0] == cached else None

    def _store(
        self,
        fetched: IO[bytes],
        cached: Position,
        current: Position,
        rules_number: int,
        *,
        is_replaced: bool,
    ) -> bool:
        """Run the statements of `_fetch`, unless another process has updated the cache since."""
        with self._changing_cache(cached) as cache:
            if cache is None:
                return False
            if is_replaced:
                # The database may be from a backup, and this the last trace of later changes.
                earlier = self._home.state.with_suffix(f".before-{secrets.token_hex(4)}.db")
                keep_copy(self._home.state, earlier)
                log.warning(
                    "this server's copy differed from the team's database, and was replaced; the"
                    " earlier one is in %s",
                    earlier,
                )
                _renew_copy_id(cache)
            _run_statements(cache, fetched)
            write_cached_position(cache, current, rules_number)
        return True


def database_of(state: State) -> TeamDatabase:
    """Return the database of a server's state. Raises WrongDatabase without `database_url`."""
    database = state.configured_database()
    assert isinstance(database, TeamDatabase), "the driver opens no other kind"
    return database


def _run_statements(cache: SqlConnection, fetched: IO[bytes]) -> None:
    fetched.seek(0)
    with suppress(EOFError):
        while True:
            cache.executemany(*marshal.load(fetched))


def _renew_copy_id(cache: SqlConnection) -> None:
    """Change `State.copy_id`, so that a node of this home applies all rules again."""
    statement = "REPLACE INTO notes (kind, subject, at, body) VALUES ('copy', 'id', ?, ?)"
    cache.execute(statement, (time.time(), secrets.token_hex(8)))


def _read_instance(database: SqlConnection) -> object:
    """Return a value that changes with each restore. Raises WrongDatabase for an empty database."""
    row = database.execute(_INSTANCE).fetchone()
    # The function is the first thing that a restore creates, and the last that `--clean` drops.
    if row[:2] == (None, None):
        raise WrongDatabase(
            "the database has no team",
            hint="check the setting database_url. If the team is new or the database was lost,"
            " run `dpip node migrate` on a server that still has its data directory, or run"
            " `dpip node restore FILE`",
        )
    return row


def read_position(database: SqlConnection) -> Position:
    """Return the position of a database. Raises DatabaseIncomplete and WrongDatabase."""
    with _missing_tables_as_incomplete():
        row = database.execute(_CURRENT_POSITION).fetchone()
    if row is None:
        raise incomplete("the table dpip_team or dpip_changes is empty")
    position = Position(*row)
    if position.format < OLDEST_STATE_FORMAT:
        raise WrongDatabase(
            f"the database has format {position.format}, but this release reads none before"
            f" {OLDEST_STATE_FORMAT}",
            hint="it is from a development version of dpip; start the team with an empty database",
        )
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


def _changed_tables(database: SqlConnection, cached: Position) -> dict[str, int]:
    """Return the `tables` of a `_Fetch` for a cache that only lacks the last changes."""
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


def _is_behind(
    database: SqlConnection, current: Position, cached: Position, rules_number: int
) -> bool:
    """Return whether a database lacks changes that the cache has.

    One from `dpip node restore` does not count, because there the owner has chosen the backup.
    """
    if cached.database_id == current.database_id:
        # PostgreSQL may have been restored, or have failed over to a lagging replica.
        return not restore_detection.has_change(database, cached)
    # `dpip node migrate` may have run in a home that has not been used for months.
    copied_until = restore_detection.copied_until(database, cached.database_id)
    return copied_until is not None and copied_until < rules_number


@contextmanager
def _missing_tables_as_incomplete() -> Iterator[None]:
    try:
        yield
    except UndefinedTable:
        raise incomplete("a table is missing") from None
