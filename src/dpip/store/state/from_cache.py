"""The step of the migration to format 4 that moves decisions from `cache.db` to `state.db`.

`dpip node recover` uses a part of it. The cache is read with plain SQL, because opening a `Catalog`
may create or repair it, and a migration must change nothing but `state.db`.
"""

from __future__ import annotations

import contextlib
import json
import logging
import sqlite3
import time
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.base.system.databases import open_existing
from dpip.home import Home
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.excerpts import all_indexes, by_project, read_excerpts
from dpip.store.catalog.page_rows import OF_PAGE, OF_PROJECT
from dpip.store.catalog.quarantine_keys import location_digest, source_key
from dpip.store.catalog.tombstones import QUARANTINED
from dpip.store.quarantine import MAX_TEXT, Quarantine, QuarantinedFile

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.store.catalog.excerpts import Read

log = logging.getLogger(__name__)
_TRANSIENT_ERRORS = ("SQLITE_BUSY", "SQLITE_FULL", "SQLITE_IOERR_SHM")
_PINNED = "SELECT filename FROM pins JOIN archives ON root = cid WHERE name <> 'archive'"


def carry_over(state: sqlite3.Connection, folder: Path) -> None:
    """Copy quarantines, prefetched projects, and the pages of pinned and prefetched files."""
    home = Home(folder)
    copy_quarantines(state, home)
    with _reading(home.blocks / "index.sqlite") as read:
        filenames = {filename for (filename,) in read(_PINNED)}
    with _reading(home.catalog) as read:
        for install, value in _marks(read, "prefetched ").items():
            with contextlib.suppress(ValueError):
                path, names = json.loads(value)
                filenames.update(names)
                statement = "INSERT INTO prefetches (install, path, filenames) VALUES (?,?,?)"
                state.execute(statement, (install, json.dumps(path), json.dumps(names)))
        for digest, value in _marks(read, "trial-").items():
            statement = "INSERT INTO prefetch_trials (install, result) VALUES (?,?)"
            state.execute(statement, (f"trial-{digest}", value))
        indexes = all_indexes(read)
        for name, files in by_project(filenames).items():
            statement = "INSERT INTO kept_pages (project, excerpts) VALUES (?,?)"
            state.execute(statement, (name, read_excerpts(read, indexes, name, files)))


def copy_quarantines(state: sqlite3.Connection, home: Home) -> None:
    """Add the quarantines that the catalog shows. That also helps to recover a lost state."""
    with _reading(home.catalog) as read:
        for each in _quarantines(read):
            state.execute(
                "INSERT INTO quarantines (source, project, body) VALUES (?,?,?)"
                " ON CONFLICT DO NOTHING",
                (each.source, each.project, msgspec.json.encode(each).decode()),
            )


def _quarantines(read: Read) -> Iterator[Quarantine]:
    query = (
        "SELECT name, index_url, '' FROM projects WHERE status='quarantined'"
        " UNION ALL SELECT project, index_url, detail FROM tombstones WHERE reason='quarantined'"
    )
    reasons = {f"{name} {index_url}": detail for name, index_url, detail in read(query)}
    for key, reason in (reasons | _marks(read, "quarantined ")).items():
        name, _, index_url = key.partition(" ")
        page, now = (index_url, name), time.time()
        answers = read(f"SELECT source, origin, absent, status FROM projects {OF_PAGE}", *page)
        source, origin, is_absent, status = (
            answers[0] if answers else (DEFAULT_SOURCE, "", True, "")
        )
        files = read(
            "SELECT filename, sha256, url FROM tombstones"
            f" JOIN files USING (index_url, project, filename) {OF_PROJECT}"
            " AND reason='quarantined' ORDER BY downloaded_from IS NULL",
            *page,
        )
        ended_at = None if is_absent or status == QUARANTINED else now
        yield Quarantine(
            source_key(index_url, source), name, reason[:MAX_TEXT], now, ended_at, origin
        ).with_files(
            QuarantinedFile(filename, sha256 or "", location_digest(url))
            for filename, sha256, url in files
        )


def _marks(read: Read, prefix: str) -> dict[str, str]:
    rows = read("SELECT key, value FROM marks WHERE key>? AND key<?", prefix, f"{prefix}~")
    return {key.removeprefix(prefix): value for key, value in rows}


@contextlib.contextmanager
def _reading(path: Path) -> Iterator[Read]:
    """Yield a function for queries. A database that is missing or damaged has no rows."""
    try:
        opened = open_existing(path)
    except sqlite3.Error:
        yield lambda *_: []
        return
    errors: set[str] = set()

    def read(query: str, *values: object) -> list[Any]:
        try:
            return database.execute(query, values).fetchall()
        except sqlite3.DatabaseError as error:
            # After a lock or a full disk, the migration is tried again instead.
            if getattr(error, "sqlite_errorname", "").startswith(_TRANSIENT_ERRORS):
                raise
            errors.add(str(error))
            return []

    with opened as database:
        yield read
    if errors:
        log.warning("%s cannot be read completely: %s", path, min(errors))
