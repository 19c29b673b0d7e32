"""Finds the files whose page has to be confirmed before they are sent.

An install from a lock file requests no page, so the node would send its copy of a release that the
index has just withdrawn. That matters only while the file is young (`store/catalog/deletions.py`),
and so older files wait for no page. And before a file is refused because it has left its page, the
index is asked past all caches: that page may have been an old copy, or a false alarm.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import TYPE_CHECKING

from cachetools import LRUCache

from dpip.base.errors import DpipError
from dpip.store.catalog.deletions import deleted_files, is_young
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from dpip.store.catalog.catalog import Catalog

MAX_REMEMBERED = 5000


class YoungFiles:
    """Knows the upload times of requested files. They never change, and a page is slow to read."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._upload_times: LRUCache[tuple[str, str, str], str | None] = LRUCache(MAX_REMEMBERED)

    def has_vanished(self, name: str, filename: str, index_url: str = OWN_INDEX) -> bool:
        """Return whether a file has left its page while it was a recent upload."""
        catalog = self._catalog.for_index(index_url)
        with contextlib.suppress(DpipError):
            if name in catalog.young_deleted().projects:
                deleted = deleted_files(catalog, name)
                return any(file.was_young and file.record.filename == filename for file in deleted)
        return False

    async def is_young(self, name: str, filename: str, index_url: str = OWN_INDEX) -> bool:
        """Return whether an index lists a file as a recent upload."""
        file, catalog = (index_url, name, filename), self._catalog.for_index(index_url)
        with contextlib.suppress(DpipError):
            if file not in self._upload_times and catalog.revision(name) is not None:
                for entry in await asyncio.to_thread(catalog.entries_named, name, filename):
                    self._upload_times[file] = entry.upload_time
        return is_young(self._upload_times.get(file), time.time())
