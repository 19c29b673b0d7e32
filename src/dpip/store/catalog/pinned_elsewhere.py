"""Files that another server of the team has pinned, and that this catalog may never have listed.

A pinned file comes back to its page after its index has deleted it (`node/index/deleted_files.py`).
That needs a tombstone, which a catalog writes when a file leaves a page. A new server sees only the
page without the file. So each such pin leaves a mark, and a page that lacks the file gets the
tombstone all the same. Functions with a `connection` run in a transaction of the writer.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.store.catalog.tombstones import add_if_name_has_none

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Container, Iterable

    from dpip.store.catalog.file_records import FileRecord


def expect(connection: sqlite3.Connection, file: FileRecord, source: str) -> None:
    """Note that a page has listed a file. `source` is the project's entry in the routing table."""
    key = f"{_prefix(file.index_url, file.project, source)}{file.key}"
    connection.execute("REPLACE INTO marks VALUES (?,?)", (key, file.filename))


def expected_source(read: Callable[..., Iterable[tuple[str]]], file: FileRecord) -> str | None:
    """Return the source with which `expect` has noted a file, if it has. `read` runs a query."""
    start = _prefix(file.index_url, file.project, "").removesuffix(" ")
    rows = read("SELECT key FROM marks WHERE key BETWEEN ? AND ?", start, f"{start}~")
    noted = (key.removeprefix(start).rpartition(" ") for (key,) in rows)
    return next((source for source, _, key in noted if key == file.key), None)


def note_missing(
    connection: sqlite3.Connection,
    page: tuple[str, str],
    source: str,
    listed: Container[str],
    now: float,
) -> None:
    """Write tombstones for the expected files of a page, by index and project, that it lacks."""
    prefix = _prefix(*page, source)
    query = "SELECT key, value FROM marks WHERE key BETWEEN ? AND ?"
    for mark, filename in connection.execute(query, (prefix, f"{prefix}g")).fetchall():
        if filename not in listed:
            add_if_name_has_none(connection, page, (filename, mark.removeprefix(prefix)), now)


def _prefix(index_url: str, project: str, source: str) -> str:
    return f"pinned {project} {index_url} {source} "
