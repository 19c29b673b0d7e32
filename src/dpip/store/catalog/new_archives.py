"""The archives that were stored since the last round of maintenance, so that it need not search.

Each has a mark, which is written in the transaction that records the archive.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.store.catalog.catalog import Catalog

_PREFIX = "new archive "
_ALL = f"key BETWEEN '{_PREFIX}' AND '{_PREFIX}g'"
TRIGGER = f"""
CREATE TEMP TRIGGER archive_is_new AFTER INSERT ON main.archives BEGIN
  INSERT INTO marks VALUES ('{_PREFIX}' || new.sha256, '') ON CONFLICT DO NOTHING;
END;
"""
"""For each connection that writes. It is no part of the file's format."""


def hashes(catalog: Catalog) -> list[str]:
    """Return their SHA-256 hashes. Raises the errors of the catalog."""
    rows = catalog.read(f"SELECT key FROM marks WHERE {_ALL}")
    return [key.removeprefix(_PREFIX) for (key,) in rows]


def forget(catalog: Catalog, done: Iterable[str]) -> None:
    """Remove the marks of some. Raises the errors of the catalog."""
    keys = [(_PREFIX + sha256,) for sha256 in done]
    catalog.write(lambda db: db.executemany("DELETE FROM marks WHERE key=?", keys)).result()


def forget_all(catalog: Catalog) -> None:
    """Remove all marks, before a search of the whole store. Raises the errors of the catalog."""
    catalog.write(lambda db: db.execute(f"DELETE FROM marks WHERE {_ALL}")).result()
