"""Finds the files of git repositories in a home, for its node and for `dpip prefetch --check`.

The command that uses the archive of a commit verifies it. But nothing can verify a *record*, which
says where a branch points or that a dependency is indirect. So a record counts only while its
source does: this machine, or a snapshot that has not been removed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.git.sources import INDIRECT_RECORD, REF_RECORD, is_repository_archive
from dpip.store.catalog.file_records import FOUND_ON_DISK

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.store.catalog.catalog import Catalog

MADE_HERE = "here"
"""The source of a record that is not from a snapshot."""
MARK_PREFIXES = ("sources ", "last ", "removed ")
"""How the keys of this module's marks in the catalog begin."""


def repository_files(catalog: Catalog, project: str) -> list[tuple[str, str]]:
    """Return the name and the SHA-256 of each file that was made here, or imported as public.

    `project` is that of a `GitSource`. The oldest file is first.
    """
    files = sorted(
        (record.stored_at, file.filename, file.key)
        for file in catalog.for_index(FOUND_ON_DISK).known_files(project)
        if (record := catalog.archive(file.key))
        if not _is_record(project) or _has_source(catalog, file.key, record.origin)
    )
    return [(filename, sha256) for _, filename, sha256 in files]


def _is_record(project: str) -> bool:
    return project.startswith("git-") and project.endswith((REF_RECORD, INDIRECT_RECORD))


def _has_source(catalog: Catalog, sha256: str, origin: str) -> bool:
    if sources := _sources_of(catalog, sha256):
        return any(catalog.get_mark(f"removed {source}") is None for source in sources)
    # After the loss of the catalog, only the name of a file is known. Any URL can have that name.
    # A file from the team's bucket is of a snapshot, which offers it for as long as it is used.
    return origin not in {"disk", "bucket"}


def _sources_of(catalog: Catalog, sha256: str) -> set[str]:
    return set((catalog.get_mark(f"sources {sha256}") or "").split())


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
    arrived = {sha256: at for at, sha256 in enumerate(_arrivals(catalog, project))}

    def rank(file: tuple[str, str]) -> tuple[int, int]:
        return arrived.get(file[1], -1), int(file[0].rpartition("-")[2].partition(".")[0])

    return sorted(valid, key=rank, reverse=True)


def note_arrival(catalog: Catalog, project: str, sha256: str, source: str = MADE_HERE) -> None:
    """Note that a file of any project has just been made or imported. Blocks.

    For an import, `source` is the root of the snapshot.
    """
    if not _is_record(project):
        return
    sources = _sources_of(catalog, sha256) | {source}
    catalog.set_mark(f"sources {sha256}", " ".join(sorted(sources))).result()
    catalog.delete_mark(f"removed {source}").result()
    if project.endswith(REF_RECORD):
        earlier = [each for each in _arrivals(catalog, project) if each != sha256]
        catalog.set_mark(f"last {project}", " ".join([*earlier[-100:], sha256])).result()


def _arrivals(catalog: Catalog, project: str) -> list[str]:
    """Return the hashes of a branch's records that were made or imported, the latest last."""
    return (catalog.get_mark(f"last {project}") or "").split()


def note_removal(catalog: Catalog, root: str) -> None:
    """Note that the records of a snapshot no longer count. Blocks."""
    catalog.set_mark(f"removed {root}", "yes").result()
