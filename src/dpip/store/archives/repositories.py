"""Finds the archives of git commits in a home, for its node and for `dpip prefetch --check`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.store.catalog.file_records import FOUND_ON_DISK

if TYPE_CHECKING:
    from dpip.store.catalog.catalog import Catalog


def archives_of_commit(catalog: Catalog, project: str) -> list[tuple[str, str]]:
    """Return the name and the SHA-256 of each archive that was made here, or imported as public.

    `project` is that of a `GitSource`. The oldest archive is first, so that a later snapshot
    changes no tags.
    """
    files = sorted(
        (record.stored_at, file.filename, file.key)
        for file in catalog.for_index(FOUND_ON_DISK).known_files(project)
        if (record := catalog.archive(file.key))
    )
    return [(filename, sha256) for _, filename, sha256 in files]
