"""Answers that an index has no page for a name: when they still count, and when they go.

Each takes a row, and a client can make up any number of names and of indexes. Most are of no use
after a few seconds, when the index is asked again anyway. Two kinds are kept:

- Those that say that a project was deleted.
- Those that an install needs without a network: a tool asks each of its indexes for each project,
  and goes on to the next index only after a 404.
"""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING

from dpip.simple.codecs import file_keys
from dpip.store.catalog.cached_metadata import ROWS_AT_ONCE
from dpip.store.catalog.file_records import OWN_INDEX, PUBLIC_URLS, UNVERIFIED
from dpip.store.catalog.tombstones import Circumstance

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Collection, Iterable

    from dpip.store.catalog.catalog import Catalog

MAX_ABSENCES = 10_000
"""The newest that a node keeps. It removes the others whenever as many have been added."""
# A tool also asks for projects of which it installs nothing, such as those for other platforms. So
# the absence of any known project stays, unless its index may be a made-up path on a public host.
_UNNEEDED = """
WITH needed AS (SELECT value FROM json_each(?)), used_indexes AS (
  SELECT ? UNION SELECT index_url FROM pages
  UNION SELECT index_url FROM projects WHERE name IN needed
)
SELECT index_url, name, confirmed_at FROM projects AS absence
WHERE absent
  AND name NOT IN needed
  AND name NOT IN (SELECT name FROM followed)
  AND NOT EXISTS (
    SELECT 1 FROM tombstones WHERE index_url=absence.index_url AND project=absence.name)
  AND NOT EXISTS (SELECT 1 FROM files WHERE index_url=absence.index_url AND project=absence.name)
  AND NOT (index_url IN used_indexes AND EXISTS (SELECT 1 FROM pages WHERE name=absence.name))
ORDER BY confirmed_at DESC LIMIT -1 OFFSET ?
"""
_DOWNLOADED = "SELECT sha256 FROM files WHERE index_url=? AND project=? AND sha256 IS NOT NULL"


def was_listed(catalog: Catalog, name: str, index_urls: Collection[str]) -> bool:
    """Return whether an index has ever listed a project. `index_urls` are its keys. Blocks."""
    return any(_has_listed(catalog.for_index(url), name) for url in _same_index(index_urls))


def has_file_from_elsewhere(catalog: Catalog, name: str, index_urls: Collection[str]) -> bool:
    """Return whether a file of a project is stored from another index than that one. Blocks."""
    others = {OWN_INDEX, PUBLIC_URLS, *catalog.indexes(name)} - _same_index(index_urls)
    return any(_has_file(catalog.for_index(url), name) for url in others)


def _same_index(index_urls: Collection[str]) -> set[str]:
    """Return the keys of an index, with and without the check of its certificate."""
    return {url.removesuffix(UNVERIFIED) + end for url in index_urls for end in ("", UNVERIFIED)}


def _has_listed(catalog: Catalog, name: str) -> bool:
    """Return whether the index that now answers for a project has a page of it, or has had one."""
    if catalog.content(name) is not None:
        return True
    return any(gone.circumstance is Circumstance.NONE for gone in catalog.tombstones(name))


def _has_file(catalog: Catalog, name: str) -> bool:
    """Return whether an archive or a metadata file of a project is stored from an index."""
    downloaded = catalog.read(_DOWNLOADED, catalog.index_url, name)
    if catalog.stored_keys(sha256 for (sha256,) in downloaded):
        return True
    # A lock needs only the metadata of the packages for other platforms.
    page = catalog.project(name)
    files = dict(zip(file_keys(page.files), page.files, strict=True)) if page else {}
    return bool(catalog.stored_keys(files) or catalog.keys_with_metadata(name, files))


def unneeded(catalog: Catalog, needed: Iterable[str], keep: int) -> list[tuple[str, str, float]]:
    """Return index, name and time of the absences that may go, except for the `keep` newest.

    `needed` are the names of prefetched and pinned projects. Raises the errors of the catalog.
    """
    return catalog.read(_UNNEEDED, json.dumps(list(needed)), OWN_INDEX, keep)


def delete(catalog: Catalog, rows: list[tuple[str, str, float]]) -> None:
    """Delete absences, unless the index has answered again since. Raises the catalog's errors."""
    for start in range(0, len(rows), ROWS_AT_ONCE):
        catalog.write(partial(_delete_rows, rows[start : start + ROWS_AT_ONCE])).result()


def _delete_rows(rows: list[tuple[str, str, float]], connection: sqlite3.Connection) -> None:
    of_absence = "DELETE FROM projects WHERE index_url=? AND name=? AND confirmed_at=? AND absent"
    # The number of the last change must not go back: others remember how far they have read.
    of_change = "DELETE FROM changes WHERE name=? AND seq<(SELECT max(seq) FROM changes)"
    for index_url, name, confirmed_at in rows:
        is_deleted = connection.execute(of_absence, (index_url, name, confirmed_at)).rowcount
        if is_deleted and index_url == OWN_INDEX:
            connection.execute(of_change, (name,))
