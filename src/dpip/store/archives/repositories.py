"""Finds the files of git repositories in a home, for its node and for `dpip prefetch --check`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.git_sources import REF_RECORD, is_repository_archive
from dpip.store.catalog.file_records import FOUND_ON_DISK

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.store.catalog.catalog import Catalog


def repository_files(catalog: Catalog, project: str) -> list[tuple[str, str]]:
    """Return the name and the SHA-256 of each file that was made here, or imported as public.

    `project` is that of a `GitSource`. The oldest file is first.
    """
    files = sorted(
        (record.stored_at, file.filename, file.key)
        for file in catalog.for_index(FOUND_ON_DISK).known_files(project)
        if (record := catalog.archive(file.key))
    )
    return [(filename, sha256) for _, filename, sha256 in files]


def best_first(
    catalog: Catalog, project: str, files: Iterable[tuple[str, str]]
) -> list[tuple[str, str]]:
    """Return the files of a project, by name and SHA-256, in the order in which to try them.

    Archives stay in their order, so that a later snapshot changes no tags. Among the records of a
    branch, the one that was made or imported last counts, even after a forced push. Snapshots that
    are used by their CID are not imported, so among theirs the longest history wins.
    """
    valid = [file for file in dict.fromkeys(files) if is_repository_archive(project, file[0])]
    if not project.endswith(REF_RECORD):
        return valid
    last = catalog.get_mark(f"last {project}")

    def rank(file: tuple[str, str]) -> tuple[bool, int]:
        return file[1] == last, int(file[0].rpartition("-")[2].partition(".")[0])

    return sorted(valid, key=rank, reverse=True)


def note_arrival(catalog: Catalog, project: str, sha256: str) -> None:
    """Note for `best_first` that a file of any project has just been made or imported. Blocks."""
    if project.startswith("git-") and project.endswith(REF_RECORD):
        catalog.set_mark(f"last {project}", sha256).result()
