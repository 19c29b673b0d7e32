"""Upgrade a home from the layout before `state.db`, in which four databases had parts of it.

Their rows are copied in one transaction; then the catalog is renamed, and the files that have
become empty shells are deleted. Copying adds only what is missing, and nothing uses the home while
an old file is left. So after a kill the next process simply does it all again.
"""

from __future__ import annotations

import contextlib
import sqlite3
from typing import TYPE_CHECKING, Any

from filelock import FileLock

from dpip.home import Home, disk_errors
from dpip.ipfs.database import columns, rename_damaged
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE
from dpip.store.catalog.schema import check_format
from dpip.store.sqlite import DatabaseBusy, DatabaseDamaged, from_sqlite

if TYPE_CHECKING:
    from pathlib import Path

_TABLES = {
    Home.old_private: {"tokens": "tokens", "files": "uploads", "routes": "routes"},
    Home.old_rulings: {"rulings": "rulings"},
    Home.peer_database: {"guarded": "peer_names", "dropped": "blocked_nodes"},
    Home.old_catalog: {"routes": "routes"},
}
"""For each old database, its tables and those of `state.db` with the same columns."""


def upgrade_home(home: Home, state: sqlite3.Connection, *, skip_damaged: bool = False) -> None:
    """Upgrade a home if it has the old layout; `state` is its open `state.db`.

    With `skip_damaged`, the readable rows of a damaged database are used, and it is renamed. Raises
    CatalogTooOld, DatabaseDamaged, DatabaseBusy, DiskFull and HomeNotWritable.
    """
    if not home.has_old_layout():
        return

    with disk_errors(home.root), FileLock(home.upgrade_lock):
        if not home.has_old_layout():
            return
        # Before anything is moved, so that the dpip that made the home can still use it.
        check_format(home.old_catalog)
        rows: dict[str, list[Any]] = {}
        for name, tables in _TABLES.items():
            try:
                _read(home.root / name, tables, rows)
            except DatabaseDamaged:
                # The catalog has only a copy of the routes, and is repaired when it is opened.
                if name != Home.old_catalog and not skip_damaged:
                    raise
        if not (skip_damaged or rows.get("uploads")) and _lists_uploads(home.old_catalog):
            raise DatabaseDamaged(f"{home.old_private} is missing or empty")
        # If the two copies of a route differ, no private name becomes public.
        rows.get("routes", []).sort(key=lambda route: route[1] == DEFAULT_SOURCE)
        # Names that were private to peers stay private.
        of_peers = [(name, PRIVATE) for name, _ in rows.pop("peer_names", ())]
        rows.setdefault("routes", []).extend(of_peers)
        _insert(state, rows, home.state)
        for folder in (*home.extra_indexes.glob("*"), home.root):
            _rename_catalog(Home(folder))
        for path in (home.old_private, home.old_rulings):
            if skip_damaged:
                rename_damaged(path)
            path.unlink(missing_ok=True)


def _read(path: Path, tables: dict[str, str], rows: dict[str, list[Any]]) -> None:
    """Add the rows of an old database to `rows`, by their new table."""
    if not path.exists():
        return
    try:
        with contextlib.closing(_open_alone(path)) as database:
            for old, new in tables.items():
                if columns(database, old):
                    rows.setdefault(new, []).extend(database.execute(f"SELECT * FROM {old}"))
    except sqlite3.Error as error:
        found = from_sqlite(error, path)
        if isinstance(found, DatabaseBusy):
            found.hint = "an earlier dpip is using this home: run `dpip node stop`, and try again"
        raise found from None


def _open_alone(path: Path) -> sqlite3.Connection:
    """Open a database and merge its write-ahead log, which fails if another process has it open."""
    database = sqlite3.connect(path, timeout=1.0, isolation_level=None)
    try:
        database.execute("PRAGMA journal_mode=DELETE")
    except sqlite3.Error:
        database.close()
        raise
    return database


def _lists_uploads(catalog: Path) -> bool:
    if catalog.exists():
        with contextlib.suppress(sqlite3.Error), contextlib.closing(_open_alone(catalog)) as found:
            query = "SELECT 1 FROM files WHERE url LIKE 'private:%' LIMIT 1"
            return found.execute(query).fetchone() is not None
    return False


def _insert(state: sqlite3.Connection, rows: dict[str, list[Any]], path: Path) -> None:
    try:
        with state:
            state.execute("BEGIN IMMEDIATE")
            for table, found in rows.items():
                marks = ",".join("?" * len(columns(state, table)))
                state.executemany(f"INSERT OR IGNORE INTO {table} VALUES ({marks})", found)
    except sqlite3.Error as error:
        raise from_sqlite(error, path) from None


def _rename_catalog(home: Home) -> None:
    if not home.old_catalog.exists():
        return
    with contextlib.suppress(sqlite3.Error):
        _open_alone(home.old_catalog).close()
    if home.catalog.exists():
        home.old_catalog.unlink()  # an earlier dpip made it after the upgrade
    else:
        home.old_catalog.rename(home.catalog)
