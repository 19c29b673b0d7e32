"""The stores of a home, opened for a running node."""

from __future__ import annotations

import logging
import os
import shutil
import time
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import AlreadyRunning, HomeNotWritable
from dpip.base.http.urls import without_credentials
from dpip.base.system.files import is_read_only
from dpip.client.ipc.process import home_lock, is_own_directory, read_record, temporary_home
from dpip.home import Home, belongs_to_process, check_format, disk_errors
from dpip.ipfs.disk import INDEX, ArchiveBlockstore, Archives
from dpip.store import disk_reserve
from dpip.store.catalog.totals import totals
from dpip.store.content_store import open_archives, open_blocks
from dpip.store.databases import Databases
from dpip.store.owner_files import OwnerFiles
from dpip.store.rebuild import rebuild_catalog
from dpip.store.sqlite import DAMAGED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog


log = logging.getLogger(__name__)
INDEX_URL = "index_url"
REINDEXED_AT_START = 2**30
"""Maximum size of packs for which a lost index is rebuilt at the start; more takes minutes."""


class Stores(Databases):
    """The databases and the archives of a home, for its node. A lost catalog is rebuilt.

    Raises the errors of `Databases`, and StoreDamaged.
    """

    def __init__(self, home: Path) -> None:
        was_full = disk_reserve.release(home)
        super().__init__(home)
        archives = open_archives(home)
        self.blocks, remade = open_blocks(home, max_size=REINDEXED_AT_START)
        self._opened.callback(self.blocks.close)
        self.contents = Archives(self.blocks, archives)
        """All archives; complete files are in `contents.files`."""
        self.catalog.check_against(self.contents.has)
        self.leaves = ArchiveBlockstore(self.contents)
        """All blocks, including those inside complete archives."""
        self.owner_files = OwnerFiles(home)
        if remade:
            text = "%s could not be read and was rebuilt"
            log.warning(text, self.home.blocks / INDEX, extra=DAMAGED)
        _restore_catalog(home, self)
        disk_reserve.refill(home, was_full=was_full)


def _restore_catalog(home: Path, stored: Stores) -> None:
    """Rebuild the catalog from the archives if it was damaged or is empty."""
    catalog, archives = stored.catalog, stored.contents.files
    if catalog.set_aside is None and (
        any(totals(catalog).values()) or next(iter(archives), None) is None
    ):
        return
    found = rebuild_catalog(catalog, archives, time.time(), stored.owner_files)
    log.warning("%s lacked %d stored archives", Home(home).catalog, found, extra=DAMAGED)


def save_index_url(settings: Settings, catalog: Catalog) -> None:
    """Save the upstream that a node was started with, for other commands."""
    url = without_credentials(settings.index_url or "")
    if not settings.offline and (catalog.get_mark(INDEX_URL) or "") != url:
        catalog.set_mark(INDEX_URL, url)


def saved_index_url(settings: Settings, catalog: Catalog) -> str | None:
    """Return the configured upstream, or the one that the home's node was started with."""
    return settings.index_url or catalog.get_mark(INDEX_URL) or None


# A read-only home: the node runs on a copy of its databases, with links to its archives.
#
# Linux mounts a file system read-only after an error. SQLite then opens no database whose
# write-ahead log is left, so databases and other small files are copied to a temporary directory,
# and the node uses that as its home. Archives and packs are linked, because they never change. New
# data is lost when the node stops.

LINKED = (Home.whole_archives, Home.packs)
LEFT_OUT = (Home.reserve, Home.partial_downloads, Home.tools)


@contextmanager
def locked_home(settings: Settings) -> Iterator[Settings]:
    """Lock a home for one node, and yield the settings to run it with.

    Raises AlreadyRunning, HomeTooOld, HomeNotWritable and DiskFull.
    """
    home = settings.home
    if not is_read_only(home):
        with home_lock(home):
            yield settings
        return
    if (found := read_record(home)) is not None:
        raise AlreadyRunning(f"a node already runs on {home} at {found.url} (process {found.pid})")
    check_format(home)  # here, so that the error names the home and not its copy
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
