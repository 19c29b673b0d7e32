"""The stores of a home, opened for a running node."""

from __future__ import annotations

import logging
import time
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.http.urls import without_credentials
from dpip.ipfs.disk import INDEX, ArchiveBlockstore, Archives
from dpip.store import disk_reserve
from dpip.store.archives.content_store import open_blocks, open_uploads
from dpip.store.archives.owner_files import OwnerFiles, is_private_archive
from dpip.store.archives.shared_packages import copy_pages
from dpip.store.catalog.schema import IS_NEW
from dpip.store.checks.rebuild import record_archives
from dpip.store.databases import Databases
from dpip.store.sqlite import DAMAGED

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog


log = logging.getLogger(__name__)
INDEX_URL = "index_url"
REINDEXED_AT_START = 2**30
"""Maximum size of packs for which a lost index is rebuilt at the start; more takes minutes."""


class Stores(Databases):
    """The databases and the archives of a home, for its node. A lost catalog is replaced.

    Raises the errors of `Databases`, and StoreDamaged.
    """

    def __init__(self, home: Path) -> None:
        was_full = disk_reserve.release(home)
        super().__init__(home, for_node=True)
        try:
            self._open(home)
        except BaseException:
            self.close()
            raise
        disk_reserve.refill(home, was_full=was_full)

    def _open(self, home: Path) -> None:
        # Opening reads only a few pages. Damage elsewhere could hide a private name or a block.
        self.state.check()
        if self.home.is_secondary:
            copy_pages(self.home)
        self.uploads = open_uploads(home)
        archives = self.uploads.with_cache()
        self.blocks, remade = open_blocks(home, max_size=REINDEXED_AT_START)
        self.callback(self.blocks.close)
        self.contents = Archives(self.blocks, archives, is_secret=partial(is_private_archive, home))
        """All archives; complete files are in `contents.files`."""
        self.catalog.check_against(self.contents.has)
        self.leaves = ArchiveBlockstore(self.contents)
        """All blocks, including those inside complete archives."""
        self.owner_files = OwnerFiles(home)
        if remade:
            text = "%s could not be read and was rebuilt"
            log.warning(text, self.home.blocks / INDEX, extra=DAMAGED)
        if self.catalog.get_mark(IS_NEW) is not None:
            if lacked := record_archives(self.catalog, self.contents, time.time()):
                log.warning(
                    "%s lacked %d stored archives", self.home.catalog, lacked, extra=DAMAGED
                )
            self.catalog.delete_mark(IS_NEW)


def save_index_url(settings: Settings, catalog: Catalog) -> None:
    """Save the upstream that a node was started with, for other commands."""
    url = without_credentials(settings.index_url or "")
    if not settings.offline and (catalog.get_mark(INDEX_URL) or "") != url:
        catalog.set_mark(INDEX_URL, url)


def saved_index_url(settings: Settings, catalog: Catalog) -> str | None:
    """Return the configured upstream, or the one that the home's node was started with."""
    return settings.index_url or catalog.get_mark(INDEX_URL) or None
