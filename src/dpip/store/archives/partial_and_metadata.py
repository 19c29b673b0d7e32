"""What counts towards the size limit of the store besides archives and the cache of installs.

That is partial downloads, and the metadata in the catalog. Both are cheaper to lose than archives,
so a store that is above its limit gives them up first. `dpip store gc` and the node's maintenance
both do that here. They also forget the 404 answers of indexes that nobody needs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DiskFull
from dpip.simple.names import version_in
from dpip.store.archives.partial_files import delete_partial_files, size_of_partial_files
from dpip.store.catalog import absences, cached_metadata
from dpip.store.catalog.excerpts import by_project
from dpip.store.state.prefetched import METADATA_SUFFIX, prefetched_names

if TYPE_CHECKING:
    from dpip.store.databases import Databases

METADATA_SHARE = 0.1
"""Of the size limit: what a full store keeps of the metadata of releases that it has no file of."""


class Sizes(NamedTuple):
    """Bytes of partial downloads, and of metadata."""

    partial: int
    metadata: int


def measure(databases: Databases) -> Sizes:
    """Return their present size. Raises the errors of the catalog."""
    metadata = databases.catalog.totals()["metadata_bytes"]
    return Sizes(size_of_partial_files(databases.home.root), metadata)


def trim(
    databases: Databases,
    limit: int,
    other_size: int,
    now: float,
    *,
    delete_all: bool = False,
    dry_run: bool = False,
) -> Sizes:
    """Delete what has expired or does not fit; return its size. Raises the errors of databases.

    `limit` is that of the store in bytes, or 0 for none, and `other_size` is what the rest of the
    store takes. `now` is in seconds since the epoch. With `delete_all`, all that may go is deleted.
    """
    # A full disk must not stop the caller, who is about to make room by deleting archives.
    needs_room = delete_all or 0 < limit < other_size + sum(measure(databases))
    home = databases.home.root
    partial = delete_partial_files(home, now, needs_room=needs_room, dry_run=dry_run)
    if not needs_room:
        return Sizes(partial, 0)
    rows = _metadata_beyond(databases, 0 if delete_all else limit * METADATA_SHARE)
    if rows and not dry_run:
        try:
            cached_metadata.delete(databases.catalog, rows)
            cached_metadata.shrink(databases.catalog)
        except DiskFull:
            return Sizes(partial, 0)
    return Sizes(partial, sum(row.size for row in rows))


def trim_absences(databases: Databases, keep: int, *, dry_run: bool = False) -> int:
    """Forget the 404 answers that nothing needs, but for the `keep` newest; return their number."""
    state, catalog = databases.state, databases.catalog
    needed = {name for (name,) in state.read("SELECT project FROM kept_pages")}
    needed.update(by_project(prefetched_names(state, with_missing=True)))
    rows = absences.unneeded(catalog, needed, keep)
    if not dry_run:
        try:
            absences.delete(catalog, rows)
        except DiskFull:
            return 0
    return len(rows)


def _metadata_beyond(databases: Databases, size: float) -> list[cached_metadata.MetadataRow]:
    """Return the oldest metadata that may be removed, so that `size` bytes of that kind stay.

    That of releases with a stored or prefetched file always stays, and so does that of the index
    that the node mirrors.
    """
    catalog = databases.catalog
    if catalog.totals()["metadata_bytes"] <= size:
        # The usual case, in which it is not worth reading the pages of all stored projects.
        return []
    names = {name.removesuffix(METADATA_SUFFIX) for name in prefetched_names(databases.state)}
    kept = set()
    for archive in catalog.archives():
        names.add(archive.filename)
        kept.add(archive.sha256)
    # By release, because a tool that locks also reads the wheels for other platforms.
    for project, filenames in by_project(names).items():
        versions = {version_in(filename, project) for filename in filenames} - {None}
        for file in catalog.files_of_all_indexes(project):
            if file.filename in filenames or version_in(file.filename, project) in versions:
                kept.update((file.key, file.sha256 or file.key))
    return cached_metadata.rows_beyond(
        catalog, size, kept, only_extra=databases.home.mirror_config.is_file()
    )
