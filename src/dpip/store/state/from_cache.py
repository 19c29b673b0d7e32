"""Finds the quarantines of a lost `state.db` in `cache.db`, for `dpip node recover`.

The cache is read with plain SQL, because opening a `Catalog` may create or repair it.
"""

from __future__ import annotations

import contextlib
import logging
import sqlite3
import time
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.base.system.databases import open_existing
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.page_rows import OF_PAGE, OF_PROJECT
from dpip.store.catalog.quarantine_keys import location_digest, source_key
from dpip.store.catalog.tombstones import QUARANTINED
from dpip.store.quarantine import MAX_TEXT, Quarantine, QuarantinedFile

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.home import Home
    from dpip.store.catalog.excerpts import Read

log = logging.getLogger(__name__)
_TRANSIENT_ERRORS = ("SQLITE_BUSY", "SQLITE_FULL", "SQLITE_IOERR_SHM")


def copy_quarantines(state: sqlite3.Connection, home: Home) -> None:
    """Add the quarantines that the catalog shows."""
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
    reasons = {(name, index_url): detail for name, index_url, detail in read(query)}
    for (name, index_url), reason in reasons.items():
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
            # After a lock or a full disk, the owner can try again and lose nothing.
            if getattr(error, "sqlite_errorname", "").startswith(_TRANSIENT_ERRORS):
                raise
            errors.add(str(error))
            return []

    with opened as database:
        yield read
    if errors:
        log.warning("%s cannot be read completely: %s", path, min(errors))
