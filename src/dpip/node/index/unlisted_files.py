"""Files that a lock file names, but that were gone before the node first saw their page.

`deleted_files.py` can put a file back only if it has a tombstone, so such a file gets one here.
That needs the name of the file, which a `--hash` does not give: peers are asked for it.

Such a claim may be a stranger's, about a file of the stranger's own. So it reaches the pages of
other commands only if the owner pins that very file, by its name or its hash.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Protocol

from dpip.base.http.urls import NOT_FOUND
from dpip.cache.pages.quarantines import last_quarantine
from dpip.simple.codecs import file_keys
from dpip.simple.filenames import is_distribution_of
from dpip.store.catalog import deletions
from dpip.store.catalog.file_records import OWN_INDEX, UNVERIFIED, FileRecord
from dpip.store.catalog.quarantine_keys import quarantined_file
from dpip.store.catalog.tombstones import CLAIMED, Reason

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from dpip.cache.pages.writes import PageWrites
    from dpip.node.index.index import Index
    from dpip.simple.page import Page, PageRequest
    from dpip.store.catalog.records import PageRecord
    from dpip.store.quarantine import Quarantine
    from dpip.store.stores import Stores

MAX_PAGE_AGE = 600.0
"""Seconds after which a page no longer shows that a file is gone: the file may be newer."""


class FileNames(Protocol):
    """Others who may know which file of an index has a hash: peers."""

    async def can_ask(self, index_url: str) -> bool:
        """Return whether there is anybody who may be asked about an index of the catalog."""
        ...

    async def names(self, index_url: str, hashes: Collection[str]) -> Mapping[str, str]:
        """Return the names of the files that they have, by SHA-256. These are only claims."""
        ...


class UnlistedFiles:
    """Gives tombstones to files that no page of this node has listed."""

    def __init__(
        self, stored: Stores, index: Index, writes: PageWrites, peers: FileNames | None
    ) -> None:
        self._stored = stored
        self._index = index
        self._writes = writes
        self._peers = peers

    async def find_at_peers(self, page: Page, request: PageRequest) -> set[str]:
        """Note the locked files that only peers have, and return their hashes."""
        locked, index_url = request.locked, page.index_url
        if self._peers is None or not locked.hashes:
            return set()
        if not locked.are_public:
            return set()  # Peers must not learn the hashes of a company's files.
        if page.is_stale:
            return set()  # The files may just be newer than the page.
        if not self._takes_claims(index_url, page.name) or not await self._peers.can_ask(index_url):
            return set()
        missing = await asyncio.to_thread(self._hashes_to_ask_for, page, locked.hashes)
        filenames = await self._peers.names(index_url, missing)
        found = set()
        for sha256, filename in filenames.items():
            if await self.note(index_url, page.name, filename, sha256, is_locked=True):
                found.add(sha256)
        return found

    async def note(
        self, index_url: str, name: str, filename: str, sha256: str, *, is_locked: bool
    ) -> FileRecord | None:
        """Give a file a tombstone if the page that was just fetched lacks it; return its record.

        `is_locked`: a lock file says that the file is from this index. Other files on the index's
        hosts may never have been on a page, and are noted only for a quarantine.
        """
        if not self._takes_claims(index_url, name) or not is_distribution_of(filename, name):
            return None
        await self._writes.finish(name)
        catalog, now = self._stored.catalog.for_index(index_url), time.time()
        page = catalog.page_record(name)
        if page is None or not _shows_what_is_gone(page, now):
            return None
        quarantine = last_quarantine(catalog, page)
        if not is_locked and quarantine is None:
            return None
        if await asyncio.to_thread(catalog.files_named, name, filename, listed=True):
            return None

        record = self._claimed_record(index_url, name, filename, sha256)
        # A lock file must not block a listed file by giving its hash another name.
        if quarantine is not None and not catalog.lists(name, sha256):
            # The index may have deleted it during the quarantine, even if that has ended since.
            await asyncio.to_thread(self._add_to_quarantine, quarantine.source, record)
        await asyncio.wrap_future(deletions.put_never_listed(catalog, record, now))
        tombstone = catalog.tombstone(record)
        if tombstone is None or tombstone.reason not in {Reason.DELETED, Reason.QUARANTINED}:
            # A page has listed another file under this name.
            return None
        # An earlier tombstone of the same file has the row with its true URL.
        return catalog.file(sha256, filename)

    def _takes_claims(self, index_url: str, name: str) -> bool:
        """Return whether a file that a page lacks may be gone, and not left out on purpose."""
        index = self._index
        if index.is_private(name) or index.is_closed(name):
            return False
        if index_url != OWN_INDEX:
            return True
        return not any(layer.hides_files for layer in index.layers)

    def _hashes_to_ask_for(self, page: Page, locked: frozenset[str]) -> set[str]:
        """Return the locked hashes that are neither listed nor stored. Blocks."""
        if page.index_url != OWN_INDEX:
            response = page.content.response
            # Tools ask every extra index for every project, so there a 404 means nothing.
            if response is None or response.has_credentials:
                return set()
        unlisted = unlisted_hashes(page, locked)
        return set(unlisted - self._stored.catalog.stored_keys(unlisted))

    def _claimed_record(self, index_url: str, name: str, filename: str, sha256: str) -> FileRecord:
        # Not the URL in the lock file: others who ask for that must not get what the lock says.
        root = index_url.removesuffix(UNVERIFIED) or self._index.upstream.root
        url = f"{root}{name}{CLAIMED}{sha256}/{filename}"
        return FileRecord(
            key=sha256, filename=filename, project=name, url=url, sha256=sha256, index_url=index_url
        )

    def _add_to_quarantine(self, source: str, record: FileRecord) -> None:
        def with_file(last: Quarantine | None) -> Quarantine | None:
            if last is None:
                return None
            return last.with_files([quarantined_file(record)])

        self._stored.quarantines.update({(source, record.project): with_file})


def _shows_what_is_gone(page: PageRecord, now: float) -> bool:
    if page.confirmed_at < now - MAX_PAGE_AGE:
        return False
    # Another refusal, such as 403, says nothing about the files.
    return not page.absent or page.http_status in NOT_FOUND


def unlisted_hashes(page: Page, hashes: frozenset[str]) -> frozenset[str]:
    """Return the hashes that are not on a page. Blocks."""
    response = page.content.response
    if response is None:
        return hashes.difference(file_keys(page.content.project.files))
    # Decoding takes far longer. Most locked releases are recent, and so near the end.
    return frozenset(each for each in hashes if response.body.rfind(each.encode()) < 0)
