"""How many of the files on the stored pages are stored too, and which are not."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import PREFIX_LENGTH

if TYPE_CHECKING:
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

_WITH_ARCHIVES = f"""
listings CROSS JOIN pages ON id=page LEFT JOIN archives
  ON sha256 BETWEEN printf('%0{PREFIX_LENGTH}x', prefix) AND printf('%0{PREFIX_LENGTH}xg', prefix)
WHERE index_url=? AND EXISTS (
  SELECT 1 FROM projects
  WHERE index_url=pages.index_url AND name=pages.name AND source='{DEFAULT_SOURCE}')
"""
"""The listed files, without those of projects that have a source of their own."""


def listed_totals(catalog: Catalog) -> tuple[int, int, int, int]:
    """Return number and size of the listed files, and of those that are stored."""
    ((files, size, stored, stored_size),) = catalog.read(
        "SELECT count(*), total(coalesce(archives.size, listings.size)), count(sha256),"
        f" total(archives.size) FROM {_WITH_ARCHIVES}",
        catalog.index_url,
    )
    return files, int(size), stored, int(stored_size)


def incomplete_projects(catalog: Catalog, limit: int = -1) -> list[str]:
    """Return the projects that list a file which is not stored: up to `limit`, by default all."""
    query = f"SELECT DISTINCT name FROM {_WITH_ARCHIVES} AND sha256 IS NULL LIMIT ?"
    return sorted(name for (name,) in catalog.read(query, catalog.index_url, limit))


def missing_files(catalog: Catalog, limit: int) -> list[FileRecord]:
    """Return up to `limit` listed files that are not stored."""
    missing: list[FileRecord] = []
    for name in incomplete_projects(catalog, limit):
        if len(missing) < limit:
            files = catalog.files(name)
            stored = catalog.stored_keys(file.key for file in files)
            missing += [file for file in files if file.key not in stored]
    return missing[:limit]
