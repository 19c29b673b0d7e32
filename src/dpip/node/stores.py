"""The stores of a home, opened for a running node."""

from __future__ import annotations

import logging
import os
import shutil
import time
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.errors import AlreadyRunning, HomeNotWritable
from dpip.home import Home, belongs_to_process, disk_errors
from dpip.ipfs.disk.archives import Archives
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.ipfs.disk.store import INDEX
from dpip.mirror.catalog.catalog import Catalog
from dpip.mirror.catalog.totals import totals
from dpip.mirror.check.rebuild import rebuild_catalog, relist_uploads
from dpip.mirror.files import disk_reserve
from dpip.mirror.files.content_store import (
    ipfs_errors,
    open_archives,
    open_blocks,
)
from dpip.mirror.pages.private import PrivatePackages
from dpip.mirror.pages.routes import restore_routes
from dpip.mirror.pages.sources import PRIVATE
from dpip.mirror.sync.queue import SyncQueue
from dpip.node.process import home_lock, is_own_directory, is_read_only, read_record, temporary_home

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.ipfs.disk.archive_store import ArchiveStore, StoredArchive
    from dpip.ipfs.disk.store import DiskBlockstore
    from dpip.settings import Settings


log = logging.getLogger(__name__)
DAMAGED = {"fault": "damaged-state"}
INDEX_URL = "index_url"
REINDEXED_AT_START = 2**30
"""Maximum size of packs for which a lost index is rebuilt at the start; more takes minutes."""


@dataclass(frozen=True, slots=True)
class Stores:
    """The open stores of a home."""

    catalog: Catalog
    private: PrivatePackages
    blocks: DiskBlockstore
    contents: Archives
    """All archives; complete files are in `contents.files`."""
    leaves: ArchiveBlockstore
    """All blocks, including those inside complete archives."""

    def close(self) -> None:
        """Commit and close everything."""
        self.catalog.close()
        self.private.close()
        self.blocks.close()


def open_home(home: Path, archives: ArchiveStore | None = None) -> Stores:
    """Open the stores of a home. Data that one database has lost is restored from the others.

    `archives` is used in place of the home's own whole archives.
    Raises HomeNotWritable, DiskFull, DatabaseTooNew and StoreDamaged.
    """
    was_full = disk_reserve.release(home)
    was_empty = not _has_bytes(Home(home).private)
    archives = open_archives(home) if archives is None else archives
    catalog = Catalog(Home(home).catalog)
    private = PrivatePackages(Home(home).private, repair=True)
    blocks, remade = open_blocks(home, most=REINDEXED_AT_START)
    contents = Archives(blocks, archives)
    stored = Stores(catalog, private, blocks, contents, ArchiveBlockstore(contents))
    if remade:
        log.warning(
            "%s could not be read and was rebuilt", Home(home).blocks / INDEX, extra=DAMAGED
        )
    _restore_catalog(home, stored)
    _restore_private(home, stored, was_empty=was_empty)
    restore_routes(catalog, private)
    disk_reserve.refill(home, was_full=was_full)
    return stored


def _restore_catalog(home: Path, stored: Stores) -> None:
    """Rebuild the catalog from the archives if it was damaged or is empty."""
    catalog, archives = stored.catalog, stored.contents.files
    if catalog.set_aside is not None:
        log.warning(
            "%s was damaged; it is now %s",
            Home(home).catalog,
            catalog.set_aside,
            extra=DAMAGED,
        )
    elif any(totals(catalog).values()) or next(iter(archives), None) is None:
        return
    found = rebuild_catalog(catalog, archives, now=time.time())
    log.warning("%s lacked %d stored archives", Home(home).catalog, found, extra=DAMAGED)


def _restore_private(home: Path, stored: Stores, *, was_empty: bool) -> None:
    """Restore uploads that only the catalog lists, because `private.sqlite3` was lost."""
    catalog, private = stored.catalog, stored.private
    names = {name for name, source in catalog.routes().items() if source == PRIVATE}
    if was_empty or private.set_aside is not None:
        rows = catalog.read("SELECT name FROM projects WHERE source=?", PRIVATE)
        names.update(name for (name,) in rows)
        for name in names:
            private.put_route(name, PRIVATE)
    lost = [name for name in sorted(names) if not private.has_project(name)]

    def find(sha256: str, filename: str) -> StoredArchive:
        with ipfs_errors():
            return stored.contents.files.find(sha256, filename) or stored.contents.open(sha256)

    found = relist_uploads(private, catalog, lost, find)
    if found or private.set_aside is not None or (was_empty and names):
        log.warning(
            "%s was lost or damaged: %d uploaded files were restored; create new upload tokens"
            " with `dpip private token add`",
            Home(home).private,
            found,
            extra=DAMAGED,
        )


def save_index_url(settings: Settings, catalog: Catalog) -> None:
    """Save the upstream that a node was started with, for other commands."""
    marks, url = SyncQueue(catalog), settings.index_url or ""
    if not settings.offline and (marks.get_mark(INDEX_URL) or "") != url:
        marks.set_mark(INDEX_URL, url)


def saved_index_url(settings: Settings, catalog: Catalog) -> str | None:
    """Return the configured upstream, or the one that the home's node was started with."""
    return settings.index_url or SyncQueue(catalog).get_mark(INDEX_URL) or None


def _has_bytes(path: Path) -> bool:
    return path.exists() and path.stat().st_size > 0


# A read-only home: the node runs on a copy of its databases, with links to its archives.
#
# Linux mounts a file system read-only after an error. SQLite then opens no database whose
# write-ahead log is left, so databases and other small files are copied to a temporary directory,
# and the node uses that as its home. Archives and packs are linked, because they never change. New
# data is lost when the node stops.

LINKED = (Home.whole_archives, Home.packs)
LEFT_OUT = (Home.reserve, Home.partial_downloads, Home.extra_indexes)


@contextmanager
def locked_home(settings: Settings) -> Iterator[Settings]:
    """Lock a home for one node, and yield the settings to run it with.

    Raises AlreadyRunning, HomeNotWritable and DiskFull.
    """
    home = settings.home
    if not is_read_only(home):
        with home_lock(home):
            yield settings
        return
    if (found := read_record(home)) is not None:
        raise AlreadyRunning(f"a node already runs on {home} at {found.url} (process {found.pid})")
    copy = temporary_home(home)
    with disk_errors(copy):
        copy.mkdir(mode=0o700, exist_ok=True)
    if not is_own_directory(copy):
        raise HomeNotWritable(f"{home} is read-only, and {copy} belongs to another user")
    with home_lock(copy):
        try:
            _fill(home.resolve(), copy)
            yield replace(settings, home=copy)
        finally:
            shutil.rmtree(copy, ignore_errors=True)


def _fill(home: Path, copy: Path) -> None:
    """Copy the files of a home, except archives and packs, which are linked.

    Raises HomeNotWritable and DiskFull.
    """
    with disk_errors(copy):
        for path in copy.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif not belongs_to_process(Path(path.name)):
                path.unlink()
        for folder, _, names in os.walk(home, followlinks=True):
            for name in names:
                path = Path(folder, name)
                place = path.relative_to(home)
                if any(map(place.is_relative_to, LEFT_OUT)) or belongs_to_process(place):
                    continue
                if ".damaged" in name or name.endswith("-shm"):
                    continue
                (copy / place).parent.mkdir(parents=True, exist_ok=True)
                if any(map(place.is_relative_to, LINKED)):
                    (copy / place).symlink_to(path)
                else:
                    shutil.copy2(path, copy / place)
