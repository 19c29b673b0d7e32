"""Totals of pages and archives, maintained by database triggers.

The status page reads them often, and counting ten million rows takes seconds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.store.catalog.catalog import Catalog

_KEYS = ("pages", "archives", "archive_bytes")


def totals(catalog: Catalog) -> dict[str, int]:
    """Return the numbers of pages and archives, and the size of all archives in bytes."""
    found = dict(catalog.read("SELECT key, value FROM totals"))
    return {key: int(found.get(key, 0)) for key in _KEYS}


def additions(catalog: Catalog) -> int:
    """Return a number that grows whenever any process stores an archive."""
    rows = catalog.read("SELECT value FROM totals WHERE key='additions'")
    return int(rows[0][0]) if rows else 0
