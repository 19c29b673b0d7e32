"""The rules of a home that several machines share (docs/design.md#a-shared-data-directory).

Only the home's primary opens `state.db`. A secondary has a database of its own, into which it
copies the primary's rows. What a secondary changes, it also writes to a file in the folder
`changes`. The primary moves such files into its database, and until then each secondary applies
them to its copy. So a change holds everywhere even while the primary is off, no file has two
writers, and nothing needs a lock that reaches other machines.

A secondary reads the files before the database, and the primary deletes them after its commit. So
no change is missed, but one may be applied twice, which does no harm.

The machines may run different releases of dpip, and a file may wait through an upgrade. So it names
its format and its columns, and a column that it lacks keeps its value or gets its default. Only a
change that uses a new column stops a machine with an earlier release, until that is updated.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import time
from dataclasses import replace
from operator import itemgetter
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

from dpip.base.files import output
from dpip.base.files.cache_directory import state
from dpip.base.system.databases import columns, copied, create_or_migrate, version_of
from dpip.base.system.locks import writing
from dpip.home import Home, disk_errors
from dpip.store.disk_reserve import with_room
from dpip.store.sqlite import DatabaseTooNew, format_errors
from dpip.store.state.schema import FORMAT
from dpip.store.state.sql import insert_into, on_conflict_update
from dpip.store.state.tables import OF_PRIMARY, OnSecondaries, StateTable, on_secondaries

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

_PASSED_ON = on_secondaries(OnSecondaries.PASSED_ON)
_COPIED = on_secondaries(OnSecondaries.COPIED, OnSecondaries.PASSED_ON)
FROM_PRIMARY = "keeper:"  # stored rows keep the earlier word
"""Before the key of a team, in a secondary's table `teams`: the row with the primary's rules."""
_Row = tuple[Any, ...]


class _ChangedRows(NamedTuple):
    columns: list[str]
    removed: list[_Row]
    added: list[_Row]


class _Change(NamedTuple):
    """The content of a file in `changes`, as MessagePack."""

    format: int
    """That of the `state.db` in which the change was made."""
    tables: dict[str, _ChangedRows]


def rules_version(home: Home) -> str:
    """Return a string that changes whenever any machine changes the rules. Raises OSError."""
    waiting = [path.name for path in _waiting(home)]
    # The primary must not open the file: closing it would release SQLite's locks.
    of_database = version_of(home.shared.state) if home.is_secondary else state(str(home.state))
    return f"{of_database} {waiting}"


def take_in(home: Home, database: sqlite3.Connection) -> None:
    """Move the changes of secondaries into `state.db`.

    Raises OSError, sqlite3.Error and DatabaseTooNew.
    """
    if not _waiting(home):
        return
    with database:
        database.execute("BEGIN IMMEDIATE")
        changes = _read(home, database)
        for change in changes.values():
            _apply(change, database)
    for path in changes:
        path.unlink(missing_ok=True)


def copy_in(home: Home, database: sqlite3.Connection) -> None:
    """Bring a secondary's database up to date. Raises the same errors as `take_in`."""
    with writing(home.changes_lock):
        version = rules_version(home)
        if home.state_version.exists() and home.state_version.read_text() == version:
            return
        changes = _read(home, database)
        with _database_of_primary(home) as source, database:
            database.execute("BEGIN IMMEDIATE")
            (position,) = database.execute("SELECT max(rowid) FROM rulings").fetchone()
            has_lost_rules = False
            if source is not None:
                _copy_rows(source, database)
                has_lost_rules = _remove_lost_rulings(source, database)
            for change in changes.values():
                _apply(change, database)
            if has_lost_rules:
                # A running node reads the rules again only when the highest rowid has changed.
                database.execute(
                    "UPDATE rulings SET rowid = max(rowid, ?) + 1"
                    " WHERE rowid = (SELECT max(rowid) FROM rulings)",
                    (position,),
                )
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
        try:
            yield
            change = _difference(before, _rows(database), database)
            if change.tables.keys() - {table.name for table in _PASSED_ON}:
                home.require_primary("this change")
            if change.tables:
                with_room(home.shared.root, lambda: _write(home, change, database))
        except BaseException:
            # The node of this machine reads the same database, and a copy removes no rule entries.
            database.rollback()
            with database:
                database.execute("BEGIN IMMEDIATE")
                _apply(_difference(_rows(database), before, database), database, _COPIED)
            raise


def _difference(
    old: dict[str, set[_Row]], new: dict[str, set[_Row]], database: sqlite3.Connection
) -> _Change:
    tables = {
        name: _ChangedRows(columns(database, name), list(old[name] - rows), list(rows - old[name]))
        for name, rows in new.items()
        if rows != old[name]
    }
    return _Change(FORMAT.version, tables)


def _without_unused_columns(
    table: str, rows: _ChangedRows, database: sqlite3.Connection
) -> _ChangedRows:
    """Leave out the columns that have only their default, which an earlier release may lack."""
    every_row, used = [*rows.removed, *rows.added], []
    for at, _, _, _, expression, is_in_key in database.execute(f"PRAGMA table_info({table})"):
        (default,) = database.execute(f"SELECT {expression or 'NULL'}").fetchone()
        if is_in_key or any(row[at] != default for row in every_row):
            used.append(at)
    return _ChangedRows(
        columns=[rows.columns[at] for at in used],
        removed=[tuple(row[at] for at in used) for row in rows.removed],
        added=[tuple(row[at] for at in used) for row in rows.added],
    )


def _write(home: Home, change: _Change, database: sqlite3.Connection) -> None:
    import msgspec  # noqa: PLC0415 - slow, rarely needed

    tables = {
        name: _without_unused_columns(name, rows, database) for name, rows in change.tables.items()
    }
    content = msgspec.msgpack.encode(change._replace(tables=tables))
    with disk_errors(home.changes):
        home.changes.mkdir(mode=0o700, exist_ok=True)
        # After all that are waiting, even if the clocks of the machines differ.
        times = [int(path.name.partition("-")[0]) + 1 for path in _waiting(home)]
        name = f"{max([time.time_ns(), *times]):020}-{os.urandom(8).hex()}.change"
        output.write(home.changes / name, content, private=True)


def _waiting(home: Home) -> list[Path]:
    """Return the files of changes that the primary has not taken in, the oldest first."""
    return sorted(home.changes.glob("[0-9]*.change")) if home.changes.is_dir() else []


def _read(home: Home, database: sqlite3.Connection) -> dict[Path, _Change]:
    changes = {}
    for path in _waiting(home):
        try:
            content = path.read_bytes()
        except OSError:
            # If it is gone, the primary has just taken it in. NFS has several errors for that.
            if path in _waiting(home):
                raise
        else:
            changes[path] = _decode(content, path, database)
    return changes


def _decode(content: bytes, path: Path, database: sqlite3.Connection) -> _Change:
    import msgspec  # noqa: PLC0415 - slow, rarely needed

    try:
        fields = msgspec.msgpack.decode(content, type=list)
        # A later release may add fields.
        change = msgspec.convert(fields[: len(_Change._fields)], _Change)
    except msgspec.DecodeError as error:
        raise sqlite3.DatabaseError(f"{path} is damaged: {error}") from None
    known = {table.name: set(columns(database, table.name)) for table in _PASSED_ON}
    for name, rows in change.tables.items():
        # To leave out a part could change the meaning of a rule.
        if not known.get(name, set()).issuperset(rows.columns):
            raise DatabaseTooNew(
                f"{path} has a change of format {change.format} from another machine, but this"
                f" release reads formats up to {FORMAT.version} only",
                hint="update dpip on this machine",
            )
    return change


def _apply(
    change: _Change, database: sqlite3.Connection, tables: Iterable[StateTable] = _PASSED_ON
) -> None:
    for table in tables:
        if rows := change.tables.get(table.name):
            _apply_rows(rows, table, database)


def _apply_rows(rows: _ChangedRows, table: StateTable, database: sqlite3.Connection) -> None:
    removed, insert = rows.removed, insert_into(table.name, rows.columns)
    if table.is_append_only:
        # Unlike an update, this gives the row a new rowid, by which a running node notices it.
        insert = insert.replace("INSERT", "REPLACE", 1)
    else:
        # A changed row is both removed and added. It is updated, to keep the columns that it lacks.
        key_of = itemgetter(*map(rows.columns.index, table.key))
        updated = set(map(key_of, rows.added))
        removed = [row for row in removed if key_of(row) not in updated]
        insert += on_conflict_update(table.key, rows.columns)
    # By all columns, so that a row which another machine has changed meanwhile stays.
    condition = " AND ".join(f"{name} IS ?" for name in rows.columns)
    database.executemany(f"DELETE FROM {table.name} WHERE {condition}", removed)
    database.executemany(insert, rows.added)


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
            # The primary may have another release of dpip. Only this copy is migrated.
            format_ = replace(FORMAT, schema=lost, keeps_copy=False)
            with format_errors():
                create_or_migrate(source, shared.state, format_)
            yield source


def _copy_rows(source: sqlite3.Connection, database: sqlite3.Connection) -> None:
    def copy(table: StateTable, key_suffix: str = "") -> None:
        names = columns(database, table.name)
        values = [f"{n} || '{key_suffix}'" if key_suffix and n in table.key else n for n in names]
        rows = source.execute(f"SELECT {','.join(values)} FROM {table.name}")
        statement = insert_into(table.name, names).replace("INSERT", "INSERT OR IGNORE", 1)
        database.executemany(statement, rows)

    for table in _COPIED:
        if not table.is_append_only:
            database.execute(f"DELETE FROM {table.name}")
        copy(table)
    for table in on_secondaries(OnSecondaries.MERGED):
        # A project has the same path on all machines, and so the same key.
        database.execute(f"DELETE FROM {table.name} WHERE {table.key[0]} GLOB '*{OF_PRIMARY}'")
        copy(table, OF_PRIMARY)
    _copy_teams(source, database)


def _remove_lost_rulings(source: sqlite3.Connection, database: sqlite3.Connection) -> bool:
    """Delete the rule entries that the primary lacks, as after a restore; return whether any."""
    query = "SELECT topic, at FROM rulings"
    lost = set(database.execute(query)).difference(source.execute(query))
    database.executemany("DELETE FROM rulings WHERE topic=? AND at=?", lost)
    return bool(lost)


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


def _rows(database: sqlite3.Connection) -> dict[str, set[_Row]]:
    return {table.name: set(database.execute(f"SELECT * FROM {table.name}")) for table in _COPIED}
