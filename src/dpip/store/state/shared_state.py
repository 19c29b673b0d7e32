"""The rules of a home that several machines share (decision 47).

Only the home's primary opens `state.db`. A secondary has a database of its own, into which it
copies the primary's rows. What a secondary changes, it also writes to a file in the folder
`changes`. The primary moves such files into its database, and until then each secondary applies
them to its copy. So a change holds everywhere even while the primary is off, no file has two
writers, and nothing needs a lock that reaches other machines.

A secondary reads the files before the database, and the primary deletes them after its commit. So
no change is missed, but one may be applied twice, which does no harm.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NoReturn

from dpip.base import output
from dpip.base.cache_directory import state
from dpip.base.system.databases import columns, copied, create_or_migrate, version_of
from dpip.base.system.locks import writing
from dpip.home import Home, disk_errors
from dpip.store.disk_reserve import with_room
from dpip.store.sqlite import format_errors
from dpip.store.state.schema import FORMAT

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

_PASSED_ON = ("rulings", "routes", "owner_log", "quarantines")
"""The tables that a secondary may change. Their rows need nothing else, and have keys."""
_PREFETCHES = ("prefetches", "prefetch_trials")
"""The tables in which a secondary has the primary's rows beside its own."""
_OF_EACH_NODE = ("teams", "own_rules", "known_serials", "kept_pages", "notes", *_PREFETCHES)
"""The tables that each node writes for itself."""
FROM_PRIMARY = "keeper:"  # stored rows keep the earlier word
"""Before the key of a team, in a secondary's table `teams`: the row with the primary's rules."""
_Row = tuple[Any, ...]
_Change = dict[str, tuple[list[_Row], list[_Row]]]
"""By table: the rows that were removed, and those that were added."""


def rules_version(home: Home) -> str:
    """Return a string that changes whenever any machine changes the rules. Raises OSError."""
    waiting = [path.name for path in _waiting(home)]
    # The primary must not open the file: closing it would release SQLite's locks.
    of_database = version_of(home.shared.state) if home.is_secondary else state(str(home.state))
    return f"{of_database} {waiting}"


def take_in(home: Home, database: sqlite3.Connection) -> None:
    """Move the changes of secondaries into `state.db`. Raises OSError and sqlite3.Error."""
    if not _waiting(home):
        return
    with database:
        database.execute("BEGIN IMMEDIATE")
        changes = _read(home)
        for change in changes.values():
            _apply(change, database)
    for path in changes:
        path.unlink(missing_ok=True)


def copy_in(home: Home, database: sqlite3.Connection) -> None:
    """Bring a secondary's database up to date. Raises OSError and sqlite3.Error."""
    with writing(home.changes_lock):
        version = rules_version(home)
        if home.state_version.exists() and home.state_version.read_text() == version:
            return
        changes = _read(home)
        with _database_of_primary(home) as source, database:
            database.execute("BEGIN IMMEDIATE")
            if source is not None:
                _copy_rows(source, database)
            for change in changes.values():
                _apply(change, database)
        home.state_version.write_text(version)


@contextlib.contextmanager
def passing_on(home: Home, database: sqlite3.Connection) -> Iterator[None]:
    """Tell all machines what the block changes in a secondary's database.

    If that fails, the change is undone. Raises OnAnotherMachine if only the primary can make it,
    and errors of the disk.
    """
    with disk_errors(home.changes), writing(home.changes_lock):
        before = _rows(database)
        # If this process is killed before the change is passed on, the next one copies anew.
        home.state_version.unlink(missing_ok=True)
        yield
        after = _rows(database)
        change = _difference(before, after)
        try:
            if change.keys() - _PASSED_ON:
                home.require_primary("this change")
            if change:
                with_room(home.shared.root, lambda: _write(home, change))
        except BaseException:
            # The node of this machine reads the same database, and a copy removes no rule entries.
            with database:
                database.execute("BEGIN IMMEDIATE")
                _apply(_difference(after, before), database, tables=before)
            raise


def _difference(old: dict[str, set[_Row]], new: dict[str, set[_Row]]) -> _Change:
    return {
        table: (list(old[table] - rows), list(rows - old[table]))
        for table, rows in new.items()
        if rows != old[table]
    }


def _write(home: Home, change: _Change) -> None:
    import msgspec  # noqa: PLC0415 - slow, rarely needed

    with disk_errors(home.changes):
        home.changes.mkdir(mode=0o700, exist_ok=True)
        # After all that are waiting, even if the clocks of the machines differ.
        times = [int(path.name.partition("-")[0]) + 1 for path in _waiting(home)]
        name = f"{max([time.time_ns(), *times]):020}-{os.urandom(8).hex()}.change"
        output.write(home.changes / name, msgspec.msgpack.encode(change), private=True)


def _waiting(home: Home) -> list[Path]:
    """Return the files of changes that the primary has not taken in, the oldest first."""
    return sorted(home.changes.glob("[0-9]*.change")) if home.changes.is_dir() else []


def _read(home: Home) -> dict[Path, _Change]:
    import msgspec  # noqa: PLC0415 - slow, rarely needed

    changes = {}
    for path in _waiting(home):
        try:
            changes[path] = msgspec.msgpack.decode(path.read_bytes(), type=_Change)
        except msgspec.DecodeError as error:
            raise sqlite3.DatabaseError(f"{path} is damaged: {error}") from None
        except OSError:
            # If it is gone, the primary has just taken it in. NFS has several errors for that.
            if path in _waiting(home):
                raise
    return changes


def _apply(
    change: _Change, database: sqlite3.Connection, tables: Iterable[str] = _PASSED_ON
) -> None:
    for table in tables:
        removed, added = change.get(table, ([], []))
        names = columns(database, table)
        condition = " AND ".join(f"{name} IS ?" for name in names)
        database.executemany(f"DELETE FROM {table} WHERE {condition}", removed)
        database.executemany(f"REPLACE INTO {table} VALUES ({_marks(names)})", added)


@contextlib.contextmanager
def _database_of_primary(home: Home) -> Iterator[sqlite3.Connection | None]:
    """Yield a copy of the primary's `state.db`; None if it has not made one yet."""
    shared = home.shared

    def lost() -> NoReturn:
        raise sqlite3.DatabaseError(f"{shared.state} is lost")

    if not shared.has_state():
        yield None
    elif not shared.state.exists():
        lost()
    else:
        with copied(shared.state, home.root) as source:
            # The primary may have another release of dpip. Only this copy is migrated, and with
            # the secondary's own cache, because no database may be opened by two machines.
            format_ = replace(FORMAT, schema=lost, keeps_copy=False)
            with format_errors():
                create_or_migrate(source, shared.state, format_, folder=home.root)
            yield source


def _copy_rows(source: sqlite3.Connection, database: sqlite3.Connection) -> None:
    for table in _shared_tables(database):
        names = columns(database, table)
        # A running node notices new rule entries by the growth of their log.
        if table != "rulings":
            database.execute(f"DELETE FROM {table}")
        rows = source.execute(f"SELECT {','.join(names)} FROM {table}")
        database.executemany(f"INSERT OR IGNORE INTO {table} VALUES ({_marks(names)})", rows)
    for table in _PREFETCHES:
        rows = source.execute(f"SELECT * FROM {table}")
        marks = _marks(columns(database, table))
        database.executemany(f"REPLACE INTO {table} VALUES ({marks})", rows)
    _copy_teams(source, database)


def _copy_teams(source: sqlite3.Connection, database: sqlite3.Connection) -> None:
    """Copy the primary's rules of a team, because a secondary may not reach the team server.

    They never replace rules that the secondary has received by itself. Even newer ones may lack a
    private name, if the team server was restored in between. The secondary's node compares the two:
    see `adopt_rules_of_primary` in `features/team/membership.py`.
    """
    names = columns(database, "teams")
    statement = f"REPLACE INTO teams VALUES ({','.join(f':{name}' for name in names)})"
    serials = dict(database.execute("SELECT key, serial FROM teams"))
    # Which team counts is up to the node here, by its settings.
    is_joined = dict(database.execute("SELECT key, is_joined FROM teams"))
    for row in source.execute(f"SELECT {','.join(names)} FROM teams").fetchall():
        team = dict(zip(names, row, strict=True))
        key = team["key"]
        database.execute(statement, team | {"key": FROM_PRIMARY + key, "is_joined": 0})
        if key not in serials:
            database.execute(statement, team)
            continue
        primary_has_had_them = serials[key] in {team["serial"], serials.get(FROM_PRIMARY + key)}
        if primary_has_had_them and serials[key] <= team["serial"]:
            database.execute(statement, team | {"is_joined": is_joined[key]})


def _shared_tables(database: sqlite3.Connection) -> list[str]:
    tables = database.execute("SELECT name FROM sqlite_master WHERE type='table'").fetchall()
    return [name for (name,) in tables if name not in _OF_EACH_NODE]


def _rows(database: sqlite3.Connection) -> dict[str, set[_Row]]:
    tables = _shared_tables(database)
    return {table: set(database.execute(f"SELECT * FROM {table}")) for table in tables}


def _marks(names: list[str]) -> str:
    return ",".join("?" * len(names))
