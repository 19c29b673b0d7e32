"""Open the SQLite databases of a home, and map SQLite errors to dpip errors.

`dpip.base.system.databases` creates, replaces and salvages database files.
"""

from __future__ import annotations

import logging
import sqlite3
from contextlib import contextmanager
from typing import TYPE_CHECKING

from dpip.base.errors import DiskFull, DpipError, HomeNotWritable, HomeTooOld
from dpip.base.system import databases
from dpip.base.system.locks import is_held_by_other
from dpip.home import Home, from_os, prepare

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

log = logging.getLogger(__name__)
DAMAGED = {"fault": "damaged-state"}


class DatabaseTooNew(DpipError):
    """The database was written by a newer version of dpip."""

    slug = "database-too-new"
    exit_code = 3
    default_hint = "update dpip, or use another data directory"


class DatabaseDamaged(DpipError):
    """A database is corrupt. It is replaced when the node starts the next time."""

    slug = "database-damaged"
    exit_code = 3
    default_hint = "restart the node: it backs up the file and recovers the readable data"


class DatabaseFailed(HomeNotWritable):
    """SQLite has refused a statement, although the database is not damaged."""

    slug = "database-failed"
    default_hint = "this may be a fault of dpip or of this system's SQLite: please report it"


class DatabaseBusy(DpipError):
    """Another process has locked the database for too long."""

    slug = "database-busy"
    default_hint = "try again; another dpip process is using the same data directory"


def open_database(
    path: Path, format_: databases.DatabaseFormat, *, repair: bool = True
) -> tuple[sqlite3.Connection, Path | None]:
    """Open or create a database; also return the new path of a damaged one that was replaced.

    It is not replaced without `repair`, or under a running node, which would go on with the old
    file. Raises HomeNotWritable, DiskFull, HomeTooOld, DatabaseTooNew, DatabaseBusy and
    DatabaseDamaged.
    """
    try:
        prepare(path.parent)
        with format_errors():
            if not repair or is_held_by_other(Home(path.parent).node_lock):
                return databases.connect(path, format_), None
            connection, aside = databases.connect_or_replace(path, format_)
    except sqlite3.Error as error:
        raise from_sqlite(error, path) from None
    except OSError as error:
        raise from_os(error, path) from None
    if aside is not None:
        log.warning("%s was damaged; it is now %s", path, aside, extra=DAMAGED)
    return connection, aside


@contextmanager
def format_errors() -> Iterator[None]:
    """Raise DatabaseTooNew or HomeTooOld for a database that this release cannot read."""
    try:
        yield
    except databases.FormatTooNew as error:
        raise DatabaseTooNew(str(error)) from None
    except databases.FormatTooOld as error:
        raise HomeTooOld(str(error)) from None


def handle_sqlite_error(error: sqlite3.Error, path: Path) -> DpipError:
    """Map an error like `from_sqlite`, and have a damaged database replaced at the next start."""
    if databases.is_damage(error):
        databases.mark_damaged(path)
        return from_sqlite(error, path)
    mapped = from_sqlite(error, path)
    if isinstance(mapped, DatabaseDamaged):
        # No restart or repair would help. As on a read-only disk, the node passes things on.
        return DatabaseFailed(f"SQLite {sqlite3.sqlite_version} failed on {path}: {error}")
    return mapped


def from_sqlite(error: sqlite3.Error, path: Path) -> DpipError:
    """Return the DpipError for an SQLite error of the database at `path`."""
    if databases.is_full(error, path):
        return DiskFull(f"no room left for {path}")
    if databases.is_unwritable(error):
        return HomeNotWritable(f"cannot write {path}: {error}")
    if databases.is_busy(error):
        return DatabaseBusy(f"{path} is in use: {error}")
    return DatabaseDamaged(f"{path} cannot be read: {error}")
