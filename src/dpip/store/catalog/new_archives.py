"""The archives that were stored since the last round of maintenance, so that it need not search.

Each has a mark, which is written in the transaction that records the archive.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.store.catalog.schema import NEW_ARCHIVE

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.store.catalog.catalog import Catalog

_ALL = f"key BETWEEN '{NEW_ARCHIVE}' AND '{NEW_ARCHIVE}g'"


def hashes(catalog: Catalog) -> list[str]:
    """Return their SHA-256 hashes. Raises the errors of the catalog."""
    rows = catalog.read(f"SELECT key FROM marks WHERE {_ALL}")
    return [key.removeprefix(NEW_ARCHIVE) for (key,) in rows]


def forget(catalog: Catalog, done: Iterable[str]) -> None:
    """Remove the marks of some. Raises the errors of the catalog."""
    keys = [(NEW_ARCHIVE + sha256,) for sha256 in done]
    catalog.write(lambda db: db.executemany("DELETE FROM marks WHERE key=?", keys)).result()


def forget_all(catalog: Catalog) -> None:
    """Remove all marks, before a search of the whole store. Raises the errors of the catalog."""
    catalog.write(lambda db: db.execute(f"DELETE FROM marks WHERE {_ALL}")).result()
