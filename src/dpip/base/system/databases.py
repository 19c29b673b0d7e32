"""SQLite files with format versions and recovery from damage.

The format version is the file's `PRAGMA user_version`. An older file is migrated when it is opened,
in one transaction, or refused if there is no migration for it. A damaged file is renamed, never
deleted, and its readable rows are copied into a new one.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import sqlite3
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from .files import FULL_SYNC, rename_new, sync, sync_folder
from .locks import writing

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

BUSY_SECONDS = 60.0
MIN_FREE_BYTES = 2**17
"""Free disk space that SQLite needs to open a database."""
_LOGS = ("-wal", "-journal")
_HEADER, _LOG_HEADER = 100, 32
"""Bytes. The first has a count of changes, the second a random number for each use of the log."""


class FormatTooNew(Exception):
    """A database was written by a newer version, in a format that this version cannot read."""


class FormatTooOld(Exception):
    """A database was written by an older version, in a format that this one no longer reads."""


@dataclass(frozen=True, slots=True)
class Migration:
    """The step from one format of a database to the next.

    `sql` runs first. Each function in `then` gets the connection, and does what SQL cannot. All of
    it runs in one transaction, so the functions must not commit, and must change nothing else.
    """

    sql: str
    then: tuple[Callable[[sqlite3.Connection], None], ...] = ()


@dataclass(frozen=True, slots=True)
class DatabaseFormat:
    """Format of a database file.

    `schema` returns the SQL statements that fill a new file. `tables` are rescued when the file is
    damaged. `journal_mode` and `synchronous` are the values of those pragmas of SQLite.
    `migrations` are keyed by the version that they lead to. With `keeps_copy`, a file is copied
    before it is migrated, for example from `state.db` to `state.format-7.db`.
    """

    version: int
    schema: Callable[[], str]
    tables: tuple[str, ...] = ()
    journal_mode: str = "WAL"
    synchronous: str = "FULL"
    migrations: Mapping[int, Migration] = field(default_factory=dict)
    keeps_copy: bool = False
    can_shrink: bool = False
    """Whether a new file is made so that `PRAGMA incremental_vacuum` works."""


def connect(path: Path, format_: DatabaseFormat) -> sqlite3.Connection:
    """Open or create a database. Raises FormatTooNew, FormatTooOld, OSError and sqlite3.Error.

    Reads only a few pages, whatever the file's size, so damage elsewhere is found later.
    """
    # SQLite would apply the log of a deleted database to ours. It drops that only for an empty one.
    if not path.exists() and not Path(f"{path}-wal").exists():
        _create(path, format_)
    database = sqlite3.connect(
        path, timeout=BUSY_SECONDS, isolation_level=None, check_same_thread=False
    )
    try:
        if format_.can_shrink and path.stat().st_size == 0:
            database.execute("PRAGMA auto_vacuum=INCREMENTAL")
        database.execute(f"PRAGMA journal_mode={format_.journal_mode}")
        database.execute(f"PRAGMA synchronous={format_.synchronous}")
        database.execute(FULL_SYNC)
        if _version(database) != format_.version:
            create_or_migrate(database, path, format_)
        _require_tables(database, format_.tables)
    except BaseException:
        database.close()
        raise
    return database


def connect_or_replace(
    path: Path, format_: DatabaseFormat
) -> tuple[sqlite3.Connection, Path | None]:
    """Open a database as `connect` does. If it is damaged, copy its rows into a new one.

    Returns the connection, and the path of the renamed damaged file or None.
    """
    if database := _connect_unless_damaged(path, format_):
        return database, None
    with writing(path.with_suffix(".repair.lock"), delete_if_empty=True):
        # Another process may have replaced it meanwhile.
        if database := _connect_unless_damaged(path, format_):
            return database, None
        renamed = rename_damaged(path)
        database = connect(path, format_)
        salvage(renamed, database, format_.tables)
        _mark(path).unlink(missing_ok=True)
    return database, renamed


def _connect_unless_damaged(path: Path, format_: DatabaseFormat) -> sqlite3.Connection | None:
    try:
        return None if _mark(path).exists() else connect(path, format_)
    except sqlite3.DatabaseError as error:
        if not is_damage(error):
            raise
        return None


def mark_damaged(path: Path) -> None:
    """Make the next `connect_or_replace` replace the file, after reading it showed damage."""
    with contextlib.suppress(OSError):
        _mark(path).touch()


def is_damage(error: sqlite3.Error) -> bool:
    """Return whether an error means that the file is damaged or not a database."""
    return _code(error) in {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB}


def is_busy(error: BaseException) -> bool:
    """Return whether an error means that another connection has locked the database."""
    return _code(error) in {sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED}


def is_unwritable(error: sqlite3.Error) -> bool:
    """Return whether the system has refused to open, read or write the file. See also `is_full`."""
    return _code(error) in {sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_IOERR}


def _code(error: BaseException) -> int:
    """Return SQLite's primary result code (https://sqlite.org/rescode.html), or 0 for none."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF


def is_full(error: sqlite3.Error, path: Path) -> bool:
    """Return whether an error means that the database's disk is full."""
    code = _code(error)
    if code in {sqlite3.SQLITE_IOERR, sqlite3.SQLITE_CANTOPEN}:
        # SQLite reports this if it cannot create its files next to the database.
        with contextlib.suppress(OSError):
            return shutil.disk_usage(path.parent).free < MIN_FREE_BYTES
    return code == sqlite3.SQLITE_FULL


def rename_damaged(path: Path) -> Path:
    """Rename a database and its log or journal to an unused name, and return it."""
    number = 1
    while (renamed := path.with_name(f"{path.stem}.damaged-{number}{path.suffix}")).exists():
        number += 1
    for suffix in ("-wal", "-shm", "-journal", ""):
        part = path.with_name(path.name + suffix)
        if part.exists():
            part.rename(renamed.with_name(renamed.name + suffix))
    return renamed


def columns(database: sqlite3.Connection, table: str) -> list[str]:
    """Return the names of a table's columns, or an empty list if there is no such table."""
    return [row[1] for row in database.execute(f"PRAGMA table_info({table})")]


def _corrupt(message: str) -> sqlite3.DatabaseError:
    error = sqlite3.DatabaseError(message)
    error.sqlite_errorcode = sqlite3.SQLITE_CORRUPT
    return error


def _mark(path: Path) -> Path:
    return path.with_suffix(".damaged")


@contextlib.contextmanager
def _scratch_beside(path: Path) -> Iterator[Path]:
    """Yield a new, empty file that only its owner can read, and delete it in the end."""
    handle, name = tempfile.mkstemp(dir=path.parent, prefix=f"{path.name}-")
    os.close(handle)
    try:
        yield Path(name)
    finally:
        Path(name).unlink(missing_ok=True)


def _create(path: Path, format_: DatabaseFormat) -> None:
    """Create a database in a temporary file and link it into place: this syncs the disk once."""
    with _scratch_beside(path) as scratch:
        with contextlib.closing(sqlite3.connect(scratch, isolation_level=None)) as database:
            database.execute("PRAGMA synchronous=OFF")
            if format_.can_shrink:
                # This has no effect once anything is written, even the journal mode.
                database.execute("PRAGMA auto_vacuum=INCREMENTAL")
            database.execute(f"PRAGMA journal_mode={format_.journal_mode}")
            create_or_migrate(database, path, format_)
        with scratch.open("rb+") as file:
            sync(file.fileno())
        with contextlib.suppress(OSError):
            # Another process may have created it, or the file system has no hard links.
            rename_new(scratch, path)


def _version(database: sqlite3.Connection) -> int:
    return int(database.execute("PRAGMA user_version").fetchone()[0])


def create_or_migrate(database: sqlite3.Connection, path: Path, format_: DatabaseFormat) -> None:
    """Create the tables of a new file, whose version is 0, or migrate an older one.

    Raises FormatTooNew, FormatTooOld, OSError and sqlite3.Error. The file is unchanged then.
    """
    with database:
        database.execute("BEGIN IMMEDIATE")
        # Another process may have created them while this one waited.
        version = _version(database)
        if version > format_.version:
            raise FormatTooNew(
                f"{path} has format {version}, but this release reads formats up to"
                f" {format_.version} only"
            )
        if version == format_.version:
            return
        if version == 0:
            _execute(database, format_.schema())
        else:
            _migrate(database, path, format_, version)
        database.execute(f"PRAGMA user_version={format_.version}")


def _migrate(
    database: sqlite3.Connection, path: Path, format_: DatabaseFormat, version: int
) -> None:
    later_versions = range(version + 1, format_.version + 1)
    if not all(later in format_.migrations for later in later_versions):
        raise FormatTooOld(f"{path} has format {version}, which this release does not read")
    if format_.keeps_copy:
        keep_copy(path, path.with_suffix(f".format-{version}{path.suffix}"))
    for later in later_versions:
        migration = format_.migrations[later]
        _execute(database, migration.sql)
        for step in migration.then:
            step(database)


def keep_copy(path: Path, target: Path) -> None:
    """Copy a database durably. The caller holds its write lock, so the copy is the last state."""
    with _scratch_beside(path) as scratch:
        snapshot(path, scratch)
        scratch.replace(target)
    sync_folder(path.parent)


def snapshot(path: Path, target: Path) -> None:
    """Write a consistent copy of a database that may be in use. Raises sqlite3.Error."""
    with open_existing(path) as source, contextlib.closing(sqlite3.connect(target)) as copy:
        source.backup(copy)


def check_integrity(path: Path, tables: Iterable[str] = ()) -> None:
    """Read all of a database. Raises sqlite3.Error if it is damaged, or lacks one of `tables`."""
    with open_existing(path) as database:
        (verdict,) = database.execute("PRAGMA integrity_check(1)").fetchone()
        if verdict != "ok":
            raise _corrupt(verdict.splitlines()[-1])
        _require_tables(database, tables)


def _require_tables(database: sqlite3.Connection, tables: Iterable[str]) -> None:
    for table in tables:
        if not columns(database, table):
            raise _corrupt(f"table {table} is missing")
        database.execute(f"SELECT 1 FROM {table} LIMIT 1").fetchone()


def open_existing(path: Path) -> contextlib.closing[sqlite3.Connection]:
    """Open a database as it is. Raises sqlite3.Error if it is missing, instead of creating it."""
    # Not `as_uri`: for a network share on Windows, that has a host name, which SQLite refuses.
    uri = f"file:{quote(os.fsencode(path), safe='')}?mode=rw"
    return contextlib.closing(sqlite3.connect(uri, uri=True, timeout=BUSY_SECONDS))


def _execute(database: sqlite3.Connection, script: str) -> None:
    for statement in _statements(script):
        database.execute(statement)


def _statements(script: str) -> Iterator[str]:
    """Yield the statements of a script. (`executescript` would commit the transaction first.)"""
    statement = ""
    for part in script.split(";"):
        statement += part + ";"
        if sqlite3.complete_statement(statement):
            yield statement
            statement = ""


def salvage(damaged: Path, into: sqlite3.Connection, tables: Iterable[str]) -> None:
    """Copy the readable rows of some tables from a damaged database, which may be an older one.

    Raises sqlite3.Error only if `into` cannot be written.
    """
    with contextlib.closing(sqlite3.connect(damaged)) as source:
        for table in tables:
            try:
                names = [name for name in columns(source, table) if name in columns(into, table)]
            except sqlite3.DatabaseError:
                return  # The list of tables itself is damaged.
            marks = ",".join("?" * len(names))
            insert = f"INSERT OR IGNORE INTO {table} ({','.join(names)}) VALUES ({marks})"
            with into:
                into.execute("BEGIN")
                for row in _readable_rows(source, table, names):
                    with contextlib.suppress(sqlite3.IntegrityError):
                        into.execute(insert, row)


def _readable_rows(source: sqlite3.Connection, table: str, names: list[str]) -> Iterator[Any]:
    """Yield the rows of a table before its first unreadable page, and those after its last."""
    query = f"SELECT {','.join(names)} FROM {table}"
    try:
        yield from source.execute(query)
    except sqlite3.DatabaseError:
        with contextlib.suppress(sqlite3.DatabaseError):
            key = "SELECT name FROM pragma_table_info(?) WHERE pk ORDER BY pk"
            order = [name for (name,) in source.execute(key, (table,))] or ["rowid"]
            yield from source.execute(f"{query} ORDER BY {' DESC, '.join(order)} DESC")


def version_of(path: Path) -> str:
    """Return a string that changes with a database that this process does not have open.

    Raises OSError.
    """
    return repr([_glance(Path(f"{path}{suffix}")) for suffix in ("", *_LOGS)])


@contextlib.contextmanager
def copied(path: Path, scratch: Path) -> Iterator[sqlite3.Connection]:
    """Yield a copy, below `scratch`, of a database that another machine may be writing.

    SQLite never sees the original, so this takes no lock and writes nothing there. If the file and
    the header of its log or journal were the same throughout, the copy is what a crash would have
    left, and SQLite recovers it. Raises OSError and sqlite3.Error.
    """

    def headers() -> list[object]:
        # A log may grow meanwhile: SQLite ignores a last transaction that is incomplete.
        logs = [_glance(Path(f"{path}{suffix}")) for suffix in _LOGS]
        return [*(log and log[0][:_LOG_HEADER] for log in logs), _glance(path)]

    deadline = time.monotonic() + BUSY_SECONDS
    while time.monotonic() < deadline:
        with tempfile.TemporaryDirectory(dir=scratch, prefix="cache.") as folder:
            before = headers()
            for name in (path.name + suffix for suffix in ("", *_LOGS)):
                with contextlib.suppress(FileNotFoundError):
                    shutil.copyfile(path.with_name(name), Path(folder, name))
            if headers() == before:
                with contextlib.closing(sqlite3.connect(Path(folder, path.name))) as database:
                    yield database
                return
        time.sleep(0.05)
    raise TimeoutError(f"{path} changes all the time")


def _glance(path: Path) -> tuple[bytes, int, int] | None:
    """Return the header, size and time of a file; None if there is none."""
    try:
        # NFS asks its server when a file is opened, but may answer `stat` from memory.
        with path.open("rb", buffering=0) as file:
            about = os.fstat(file.fileno())
            return file.read(_HEADER), about.st_size, about.st_mtime_ns
    except OSError as error:
        if error.errno in {errno.ENOENT, errno.ESTALE}:
            return None
        raise
