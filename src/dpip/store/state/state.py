"""`state.db`: what a home knows that cannot be fetched again.

That is uploads, tokens, routes, blocks and exceptions, quarantines, the team's rules, removed
peers, and what pinned and prefetched files need to install.

Only this database says which names are private, so an empty one never takes its place: a mark
beside it says that the home has one, and without a readable one nothing runs until the owner
restores a backup or runs `dpip node recover`.

Its tables are all made in `schema.py`, and a missing one counts as damage.
Features have the queries on theirs. The core reads only what says which names and files are private
and whether there are rules, which must hold without the features too
(docs/design.md#core-and-features).

It has no write-ahead log. Writes are rare, and so each commit is in the one file, whose loss is
noticed.

With the setting `database_url`, changes go to PostgreSQL instead, and this file is only a cache for
reading (`shared_database.py`). `State` hides that, if each change is written as `sql.py` says.
"""

from __future__ import annotations

import contextlib
import json
import logging
import sqlite3
import threading
import time
from dataclasses import dataclass, replace
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict, TypeVar

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.system.databases import check_integrity, is_damage, rename_damaged
from dpip.home import Home, disk_errors, prepare, protect
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, add_team_routes, project_of, uploads_of
from dpip.store import disk_reserve
from dpip.store.sqlite import DatabaseDamaged, from_sqlite, open_database
from dpip.store.state import owner_log, shared_state
from dpip.store.state.owner_log import Step
from dpip.store.state.roles import Role, role_of
from dpip.store.state.route_rows import write_route
from dpip.store.state.schema import FORMAT
from dpip.store.state.shared_database import DatabaseUnavailable, WrongDatabase, driver
from dpip.store.state.sql import upsert_into
from dpip.store.state.tables import TABLES

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator
    from pathlib import Path

    from dpip.store.state.listed_server import ListedServer
    from dpip.store.state.shared_database import SharedDatabase
    from dpip.store.state.sql import SqlConnection

log = logging.getLogger(__name__)
T = TypeVar("T")
LISTED_UPLOADS = "SELECT filename, sha256, size, project FROM uploads WHERE deleted=0"
"""The query for each `UploadRecord`."""
UPLOADS_AT_ONCE = 500
_COPY_ID = "database_id || COALESCE((SELECT body FROM notes WHERE kind='copy'), '')"
_MARK = "This home has a state.db. dpip refuses to run without it, as it lists the private names.\n"


class StateLost(DpipError):
    """`state.db` is missing or damaged, so dpip cannot tell which names are private."""

    slug = "state-lost"
    exit_code = 3
    default_hint = (
        "stop the node, rename the data directory, and restore a backup with"
        " `dpip node restore FILE`;"
        " without a backup, keep what is left with `dpip node recover`"
    )


class TokenName(NamedTuple):
    """What identifies a token to people."""

    id: str
    name: str


class UploadRecord(NamedTuple):
    """An uploaded file. `size` is in bytes."""

    filename: str
    sha256: str
    size: int
    page: str
    """The name of its project, or `uploads_of` that name."""


class LostUploadJson(TypedDict):
    """A `LostUpload` in JSON."""

    filename: str
    sha256: str
    problem: str


@dataclass(frozen=True, slots=True)
class LostUpload:
    """An upload whose bytes cannot be had. `problem` says why, for people."""

    filename: str
    sha256: str
    problem: str

    def __str__(self) -> str:
        """Return the loss as one line."""
        return f"{self.filename}: {self.problem}"

    def as_dict(self) -> LostUploadJson:
        """Return the JSON form."""
        return {"filename": self.filename, "sha256": self.sha256, "problem": self.problem}


class State:
    """The open `state.db` of a home, which is created if necessary. Thread-safe.

    Opening and all methods raise StateLost, HomeNotWritable, DiskFull, DatabaseBusy, HomeTooOld and
    DatabaseTooNew. With PostgreSQL, opening and changes also raise DatabaseUnavailable.

    `for_node` refuses a wrong database, but not one that is down or being restored.
    `without_database` ignores the setting `database_url`, for a home that is being put together.
    """

    def __init__(
        self, home: Path, *, for_node: bool = False, without_database: bool = False
    ) -> None:
        paths = Home(home)
        uses_database = not without_database and settings.has_database(home)
        self.database: SharedDatabase | None = None
        if uses_database:
            self.database = driver().open_database(paths, self.connection, for_node=for_node)
        self._home, self._path, self._lock = paths, paths.state, threading.Lock()
        self._thread = threading.local()  # A node runs the commands of several people at once.
        prepare(home)
        paths.claim_databases()
        is_cache = uses_database and paths.cache_mark.exists()
        if is_cache and for_node:
            _discard_if_damaged(paths)
        if paths.is_secondary and not self._path.exists():
            # A secondary has only a copy, which the cleaning of temporary files may take.
            with disk_errors(home):
                paths.state_mark.unlink(missing_ok=True)
                paths.state_version.unlink(missing_ok=True)
        # The mark is written after the database and read before it, so a new home is never refused.
        had_one = paths.needs_state() and not is_cache
        if paths.restore_lock.exists():
            raise StateLost(
                f"the restore of a backup into {home} has not finished",
                hint="wait for it, or run `dpip node restore FILE` again",
            )

        def schema() -> str:
            if had_one:
                raise StateLost(f"{self._path} is missing or empty; it lists the private names")
            return FORMAT.schema()

        format_ = replace(FORMAT, schema=schema)
        with _damage_as_loss():
            self._connection, _ = open_database(self._path, format_, repair=False)
        protect(self._path)
        with contextlib.suppress(OSError):  # the next process tries again
            if not paths.state_mark.exists():
                paths.state_mark.write_text(_MARK)
        try:
            self.is_in_postgres = self._is_copy_of_postgres(without_database=without_database)
            """Whether PostgreSQL has the state, even if this process lacks its URL."""
            self._catch_up_at_start(for_node=for_node)
        except BaseException:
            self.close()
            raise

    def _is_copy_of_postgres(self, *, without_database: bool) -> bool:
        # A copy's rows come before its mark, and a process may have been killed in between.
        if self.database is not None or self.database_id():
            return True
        if without_database:
            return self._home.cache_mark.exists()
        return role_of(self._home.root) is Role.SERVER

    def _catch_up_at_start(self, *, for_node: bool) -> None:
        # In this order, because another process may be filling the cache.
        if self.database is not None and self.has_decisions() and not self.database_id():
            raise WrongDatabase(
                f"{self._home.root} has tokens, uploads or rules of its own, which the database"
                " would replace",
                hint="move them to an empty database with `dpip node migrate`,"
                " or use a new data directory",
            )
        if for_node and self.is_in_postgres and self.database is None:
            raise database_url_missing(self._home.root)
        try:
            self.catch_up()
        except DatabaseUnavailable as error:
            if for_node and not isinstance(error, WrongDatabase):
                return  # The node serves nothing until the database is back.
            if for_node or not self.database_id():
                raise
            _warn_of_outage(error.message)

    @property
    def version(self) -> object:
        """A value that changes when this file gets new rules from PostgreSQL; None without that."""
        rows = self.read(f"SELECT {_COPY_ID}, rules_number FROM cached_database")
        return rows[0] if rows else None

    def copy_id(self) -> str:
        """Return a value that changes when rows from PostgreSQL are replaced, not just added."""
        return "".join(row[0] for row in self.read(f"SELECT {_COPY_ID} FROM cached_database"))

    def database_id(self) -> str:
        """Return the ID of the database that this file is a cache of; "" if it is none."""
        return "".join(row[0] for row in self.read("SELECT database_id FROM cached_database"))

    def require_database(self) -> None:
        """Catch up with PostgreSQL. Raises DatabaseUnavailable, at once if it is known to hang."""
        self.configured_database().require_response()
        self.catch_up()

    def check_copy(self) -> list[str]:
        """Compare this file with PostgreSQL, and fetch and return the tables that differ.

        Returns none without PostgreSQL. Raises DatabaseUnavailable.
        """
        return (
            self.even_if_full(self.configured_database().check_copy) if self.is_in_postgres else []
        )

    def require_good_copy(self) -> None:
        """Like `check_copy`, before the state is written elsewhere, which an outage must not stop.

        Raises WrongDatabase if the database cannot be asked, and the bucket knows of more rows.
        """
        try:
            self.check_copy()
        except DatabaseUnavailable as error:
            self.configured_database().require_whole_copy()
            _warn_of_outage(error.message)

    def configured_database(self) -> SharedDatabase:
        """Return `database`. Raises WrongDatabase without the setting `database_url`."""
        if self.database is None:
            raise database_url_missing(self._home.root)
        return self.database

    def catch_up(self) -> None:
        """Apply what other machines that share the home or the database have changed."""
        if self.database is not None:
            self.even_if_full(self.database.update_cache)
            return
        update = shared_state.copy_in if self._home.is_secondary else shared_state.take_in

        def apply() -> None:
            with disk_errors(self._home.root), self.connection() as connection:
                update(self._home, connection)

        # Until this has succeeded, no command runs and no package is served.
        self.even_if_full(apply)

    def check(self) -> None:
        """Read the whole file, and raise StateLost if any of it is damaged."""
        if not self._path.exists():
            raise StateLost(f"{self._path} is missing; it lists the private names")
        with _damage_as_loss():
            try:
                # Not by the open connection, which would answer from the pages in its memory.
                check_integrity(self._path, FORMAT.tables)
            except sqlite3.Error as error:
                raise from_sqlite(error, self._path) from None

    def passing_on(self) -> contextlib.AbstractContextManager[None]:
        """Return the context in which a command on a secondary makes a change for all machines."""
        return shared_state.passing_on(self._home, self._connection)

    def close(self) -> None:
        """Close the database."""
        if self.database is not None:
            self.database.close()
        with self._lock:
            self._connection.close()

    @contextlib.contextmanager
    def connection(self) -> Iterator[sqlite3.Connection]:
        """Yield the file's connection to one thread at a time. Each statement commits by itself."""
        with self._lock, _damage_as_loss():
            try:
                yield self._connection
            except sqlite3.Error as error:
                raise from_sqlite(error, self._path) from None

    @contextlib.contextmanager
    def transaction(self, *, even_if_behind: bool = False) -> Iterator[SqlConnection]:
        """Yield a transaction, beside which no other one runs. It is durable when the context ends.

        With PostgreSQL, `read` may be used inside, and shows the state from before.
        `even_if_behind` allows the change while a restored database lacks what this file has. It is
        only for a change that reads nothing from this file.
        """
        if self.is_in_postgres:
            with self.configured_database().transaction(even_if_behind=even_if_behind) as database:
                yield database
            self._thread.has_waited = True
            self.catch_up()
        else:
            with self.local_transaction() as connection:
                # A process that has the setting may have made the file a cache since it was opened.
                if connection.execute("SELECT 1 FROM cached_database").fetchall():
                    raise database_url_missing(self._home.root)
                yield connection

    def run_command(self, change: Callable[[], T]) -> T:
        """Make the change of a command, even on a full disk, and return its result.

        Raises the errors of the change and of `command`.
        """
        with self.command():
            return self.even_if_full(change)

    @contextlib.contextmanager
    def command(self) -> Iterator[None]:
        """Return the context of a command's change. At its end, what it saw holds on all servers.

        A transaction waits for the servers by itself. But a command may find nothing to do, because
        an earlier attempt made the change and lost the database before the other servers had
        fetched it. So a command without a transaction waits too. Raises DatabaseUnavailable.
        """
        self._thread.has_waited = False
        try:
            yield
        except DatabaseUnavailable:
            raise
        except DpipError:
            # Whoever repeats a failed revocation takes "no such token" to mean that it is revoked.
            self._wait_for_servers()
            raise
        if not self._thread.has_waited:
            self._wait_for_servers()

    def _wait_for_servers(self) -> None:
        def change_nothing() -> None:
            with self.transaction():
                pass

        if self.is_in_postgres:
            self.even_if_full(change_nothing)

    @contextlib.contextmanager
    def local_transaction(self) -> Iterator[sqlite3.Connection]:
        """Like `transaction`, for the tables that stay in this file (`OnServers.LOCAL`)."""
        with self.connection() as connection, connection:
            connection.execute("BEGIN IMMEDIATE")
            yield connection

    @contextlib.contextmanager
    def transaction_for_all_machines(self) -> Iterator[SqlConnection]:
        """Like `transaction`, for a change that the node of a secondary passes on to the others."""
        if self._home.is_secondary:
            with self.connection() as connection, self.passing_on(), connection:
                connection.execute("BEGIN IMMEDIATE")
                yield connection
        else:
            with self.transaction() as database:
                yield database

    def transaction_for_notes(self) -> contextlib.AbstractContextManager[SqlConnection]:
        """Return a transaction for the tables that are `OnServers.UNCACHED`: see `notes.py`."""
        if self.is_in_postgres:
            return self.configured_database().for_notes()
        return self.local_transaction()

    def listed_servers(self) -> list[ListedServer]:
        """Return the servers of the team; none without PostgreSQL. Raises DatabaseUnavailable."""
        return self.configured_database().listed_servers() if self.is_in_postgres else []

    def read(self, query: str, *values: object) -> list[Any]:
        """Return the rows of a query. It never waits for the network."""
        with self.connection() as connection:
            return connection.execute(query, values).fetchall()

    def write(self, statement: str, *values: object) -> int:
        """Execute a statement durably; return the number of changed rows."""
        with self.transaction() as database:
            return database.execute(statement, values).rowcount

    def write_locally(self, statement: str, *values: object) -> None:
        """Like `write`, for the tables that stay in this file."""
        with self.connection() as connection:
            connection.execute(statement, values)

    def even_if_full(self, change: Callable[[], T]) -> T:
        """Make a change that must not wait for free space. See `disk_reserve.with_room`."""
        return disk_reserve.with_room(self._path.parent, change)

    def routes(self) -> dict[str, str]:
        """Return the routes that the owner has set: project name or `prefix*` to source."""
        return dict(self.read("SELECT pattern, source FROM routes ORDER BY pattern"))

    def set_route(self, pattern: str, source: str, user: str = "") -> None:
        """Set the source of a project name or `prefix*`, and log that.

        An extended project that becomes private ceases to be extended, and keeps its uploads.
        """
        with self.transaction() as database:
            write_route(database, pattern, source, user)

    def remove_route(self, pattern: str, user: str = "") -> None:
        """Remove a route, and log that."""
        step = Step.ROUTE if self.routes().get(pattern) == DEFAULT_SOURCE else Step.UNROUTE
        with self.transaction() as database:
            database.execute("DELETE FROM routes WHERE pattern=?", (pattern,))
            owner_log.add(database, step, pattern, user, "route removed")

    def logged(self, *steps: Step) -> list[owner_log.LoggedStep]:
        """Return the entries of the owner's log about some kinds of steps, oldest first."""
        marks = ",".join("?" * len(steps))
        query = f"SELECT at, step, subject, author, detail FROM owner_log WHERE step IN ({marks})"
        return [owner_log.LoggedStep(*row) for row in self.read(f"{query} ORDER BY at", *steps)]

    def routing_table(self) -> dict[str, str]:
        """Return all routes in force: the team's, then uploads, then the owner's."""
        table, of_team = self.own_routing_table(), self.team_routes()
        return add_team_routes(table, of_team) if of_team else table

    def has_team(self) -> bool:
        """Return whether the rules of a team hold in this home."""
        return self.team_key() is not None

    def team_key(self) -> str | None:
        """Return the key of the team whose rules hold in this home, if any."""
        rows = self.read("SELECT key FROM teams WHERE is_joined=1")
        return rows[0][0] if rows else None

    def team_routes(self) -> dict[str, str]:
        """Return the routes of the team that the home has joined, if any."""
        rows = self.read("SELECT routes FROM teams WHERE is_joined")
        return json.loads(rows[0][0]) if rows else {}

    def overridden(self) -> list[str]:
        """Return the uploaded names and own routes that the team's routes have replaced, sorted."""
        own, in_force = self.own_routing_table(), self.routing_table()
        return sorted(pattern for pattern in own if in_force.get(pattern) != own[pattern])

    def team_hosts(self) -> list[str]:
        """Return the entries that the rules of the team add to the setting `public_hosts`."""
        query = (
            "SELECT value FROM teams, json_each(CAST(rules AS TEXT), '$.public_hosts')"
            " WHERE is_joined"
        )
        return [entry for (entry,) in self.read(query)]

    def team_snapshots(self) -> tuple[list[str], bool]:
        """Return the CIDs of the team's snapshots, and whether they are for readers only."""
        query = (
            "SELECT value, json_extract(CAST(rules AS TEXT), '$.are_snapshots_restricted')"
            " FROM teams, json_each(CAST(rules AS TEXT), '$.snapshots') WHERE is_joined"
        )
        rows = self.read(query)
        return [root for root, _ in rows], any(is_restricted for _, is_restricted in rows)

    def uploaded_names(self) -> list[str]:
        """Return the names that uploads have made private, whatever their routes say; sorted."""
        uploaded = self.read("SELECT DISTINCT project FROM uploads ORDER BY project")
        return [name for (name,) in uploaded if name == project_of(name)]

    def own_routing_table(self) -> dict[str, str]:
        """Return the routes of the owner and those of uploads, without the team's."""
        return self.routes() | dict.fromkeys(self.uploaded_names(), PRIVATE)

    def uploaded_hashes(self) -> set[str]:
        """Return the SHA-256 of all files ever uploaded, including deleted ones."""
        return {sha256 for (sha256,) in self.read("SELECT sha256 FROM uploads")}

    def was_uploaded(self, sha256: str) -> bool:
        """Return whether a hash is among the `uploaded_hashes`."""
        return bool(self.read("SELECT 1 FROM uploads WHERE sha256=? LIMIT 1", sha256))

    def listed_upload_hashes(self) -> set[str]:
        """Return the SHA-256 of all private files that are not deleted."""
        return {sha256 for (sha256,) in self.read("SELECT sha256 FROM uploads WHERE NOT deleted")}

    def listed_uploads(self, sha256: str | None = None) -> list[UploadRecord]:
        """Return the uploads that are not deleted: all, or those with a hash."""
        if sha256 is None:
            rows = self.read(f"{LISTED_UPLOADS} ORDER BY filename")
        else:
            rows = self.read(f"{LISTED_UPLOADS} AND sha256=?", sha256)
        return [UploadRecord(*row) for row in rows]

    def each_listed_upload(self, projects: Collection[str] = ()) -> Iterator[UploadRecord]:
        """Stream the uploads that are not deleted, sorted: all, or those of normalized projects."""
        if projects:
            query = f"{LISTED_UPLOADS} AND project IN (SELECT value FROM json_each(?))"
            pages = json.dumps([*projects, *map(uploads_of, projects)])
            yield from sorted(UploadRecord(*row) for row in self.read(query, pages))
            return
        query, last = f"{LISTED_UPLOADS} AND filename>? ORDER BY filename LIMIT ?", ""
        while rows := self.read(query, last, UPLOADS_AT_ONCE):
            yield from (UploadRecord(*row) for row in rows)
            last = rows[-1][0]

    def upload_named(self, filename: str) -> UploadRecord | None:
        """Return an upload, even if it is deleted."""
        query = "SELECT filename, sha256, size, project FROM uploads WHERE filename=?"
        return next((UploadRecord(*row) for row in self.read(query, filename)), None)

    def metadata_of_wheel(self, sha256: str) -> bytes:
        """Return the METADATA file of an uploaded wheel; empty if it is not known."""
        rows = self.read("SELECT metadata FROM uploads WHERE sha256=? AND is_wheel=1", sha256)
        return bytes(rows[0][0]) if rows else b""

    def lost_uploads(self) -> list[LostUpload]:
        """Return the listed uploads that the last check has found to be lost."""
        rows = self.read(
            "SELECT filename, uploads.sha256, problem FROM lost_uploads CROSS JOIN uploads"
            " WHERE uploads.sha256=lost_uploads.sha256 AND deleted=0 ORDER BY filename"
        )
        return [LostUpload(*row) for row in rows]

    def record_loss(self, sha256: str, problem: str) -> None:
        """Record that the bytes of an upload are lost."""
        self.write_locally(upsert_into("lost_uploads", "sha256", "problem"), sha256, problem)

    def forget_loss(self, sha256: str) -> None:
        """Record that the bytes of an upload are intact."""
        self.write_locally("DELETE FROM lost_uploads WHERE sha256=?", sha256)

    def valid_tokens(self) -> list[TokenName]:
        """Return the tokens and invitations that have not expired, sorted by name."""
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        query = "SELECT id, name FROM tokens WHERE expires IS NULL OR expires>? ORDER BY name, id"
        return [TokenName(*row) for row in self.read(query, now)]

    def admits_members(self) -> bool:
        """Return whether anybody can join: by a token that only reads, or by a trust rule."""
        query = "SELECT 1 FROM tokens WHERE projects='[]' UNION ALL SELECT 1 FROM trust_rules"
        return bool(self.read(f"{query} LIMIT 1"))

    def trust_rule_names(self) -> list[str]:
        """Return the names of the rules under which CI jobs and people sign in, sorted."""
        return [name for (name,) in self.read("SELECT name FROM trust_rules ORDER BY name")]

    def has_decisions(self) -> bool:
        """Return whether there is anything that must not be lost: tokens, uploads or rules."""
        tables = (table.name for table in TABLES if table.has_decisions)
        return any(self.read(f"SELECT 1 FROM {table} LIMIT 1") for table in tables)

    def has_rule_entries(self) -> bool:
        """Return whether anything was ever blocked, allowed or in quarantine."""
        return bool(self.read("SELECT 1 FROM rulings UNION ALL SELECT 1 FROM quarantines LIMIT 1"))


def database_url_missing(home: Path) -> WrongDatabase:
    """Return the error for a process that lacks the setting, in a home that is only a cache."""
    return WrongDatabase(
        f"the state of {home} is in PostgreSQL, but database_url is not set",
        hint="set it, and restart the node if it runs without it. To go back to SQLite, restore a"
        " backup into a new data directory",
    )


@cache
def _warn_of_outage(message: str) -> None:
    """Warn only once: a command may open the state several times."""
    log.warning("%s; using this server's last copy of it", message)


def _discard_if_damaged(home: Home) -> None:
    """Move a damaged `state.db` aside. It is filled again from PostgreSQL."""
    try:
        if home.state.exists():
            check_integrity(home.state)
    except sqlite3.Error as error:
        if is_damage(error):
            with disk_errors(home.root):
                log.warning("%s was damaged; it is now %s", home.state, rename_damaged(home.state))


@contextlib.contextmanager
def _damage_as_loss() -> Iterator[None]:
    try:
        yield
    except DatabaseDamaged as error:
        raise StateLost(error.message) from None
