"""When files appeared on a page that was already stored: their age, if the index gives none."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterable

    from dpip.mirror.catalog.catalog import Catalog, FileRecord

FIRST_STORED = ""
"""In place of a file name: the time at which the page was first stored."""
_KNOWN = "SELECT filename, sha256 FROM files WHERE project=?"


def record_arrivals(
    connection: sqlite3.Connection, project: str, files: Iterable[FileRecord], now: float
) -> None:
    """Record the new files of a page, in its transaction and before its files are written."""
    known = connection.execute(_KNOWN, (project,)).fetchall()
    first = (project, FIRST_STORED, now)
    is_first = connection.execute("INSERT OR IGNORE INTO arrivals VALUES (?,?,?)", first).rowcount
    if known or not is_first:
        rows = [(project, filename, now) for filename in _new(known, files)]
        connection.executemany("REPLACE INTO arrivals VALUES (?,?,?)", rows)


def stored_arrivals(catalog: Catalog, project: str) -> dict[str, float]:
    """Return the times by file name, as far as they are written."""
    return dict(catalog.read("SELECT filename, at FROM arrivals WHERE project=?", project))


def arrivals_of(catalog: Catalog, project: str, now: float) -> dict[str, float]:
    """Return the times by file name. Files of a page that is still queued arrive `now`."""
    # The writer may commit between any two of these reads; in this order that does no harm.
    had_page = bool(stored_arrivals(catalog, project))
    known = catalog.read(_KNOWN, project)
    queued = _new(known, catalog.files(project)) if known or had_page else []
    return stored_arrivals(catalog, project) | dict.fromkeys(queued, now)


def _new(known: Iterable[tuple[Any, ...]], files: Iterable[FileRecord]) -> list[str]:
    """Return the files with a new name, or with other content under a known name."""
    pairs = set(known)
    names = {filename for filename, _ in pairs}
    hashed = {filename for filename, sha256 in pairs if sha256}
    return [
        file.filename
        for file in files
        if file.filename not in names
        or (file.sha256 and file.filename in hashed and (file.filename, file.sha256) not in pairs)
    ]
