"""One of several servers of a team: during an outage, it offers all that the bucket has.

Each server has a catalog of its own, and a new one has none. So whoever stores a public file also
leaves its page entry in the bucket (`page_entries.py`), and whoever gets a newer page updates
the entries, so that yanks and deletions reach the others. They are read only if upstream fails.

Then the entries of a project are merged with the stored page, if there is one. The result
is stored like a stale copy from a team server, and so passes all layers and filters: blocks,
quarantines and the cooldown apply to it. It is never fresh, so upstream's next page replaces it.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from cachetools import TTLCache
from msgspec import structs

from dpip.archives import RemoteStoreError
from dpip.base.http.urls import NOT_FOUND
from dpip.base.threads.storage import to_storage_thread
from dpip.base.threads.workers import in_parallel
from dpip.features.servers.page_entries import DELETED, PageEntries, PageEntry
from dpip.ipfs.disk import SharedArchiveStore
from dpip.simple.model import Project, files_of_index, is_valid_name, with_files
from dpip.simple.page import PARTIAL_WARNING, PageResponse
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog import deletions
from dpip.store.catalog.records import BUCKET_SENDER
from dpip.store.catalog.senders import joint_sender
from dpip.store.catalog.tombstones import QUARANTINED, Reason

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator, Mapping

    from dpip.features.servers.page_entries import EntryName
    from dpip.node.index.index import Index
    from dpip.settings import Settings
    from dpip.simple.model import File
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.catalog.records import PageRecord
    from dpip.store.stores import Stores

log = logging.getLogger(__name__)
BATCH = 100
"""Changed projects that one round looks at."""
AT_ONCE = 4
"""Projects that are saved in parallel."""
REUSED_FOR = 2.0
"""Seconds for which the entries of a project are not read again."""
_CURSOR = "page entries saved until"
"""The mark with the last change of the catalog that the bucket knows of."""


class BucketPages:
    """The page entries of upstream in a team's bucket, as one server reads and writes them."""

    def __init__(self, settings: Settings, stored: Stores, index: Index) -> None:
        self._entries = PageEntries(settings, stored.state)
        self._stored = stored
        self._catalog = stored.catalog
        self._index = index
        self._recent: TTLCache[str, tuple[list[PageEntry], set[str]]] = TTLCache(1000, REUSED_FOR)
        self._saving = threading.Lock()

    # Reading

    async def page_of(self, name: str) -> PageResponse | None:
        """Return the stored page as the bucket changes it; None if it changes nothing."""
        entries, available = await self._read(name)
        if not entries:
            return None
        self._index.upstream.health.has_answered_team = True
        if any(entry.has_needed_credentials for entry in entries):
            self._index.upstream.sharing.note_credentials()
        return await asyncio.to_thread(self._merged, name, entries, available)

    async def stored_files(self, record: FileRecord) -> set[str]:
        """Return the hashes that the bucket has of the project of a file."""
        return (await self._read(record.project))[1]

    async def _read(self, name: str) -> tuple[list[PageEntry], set[str]]:
        """Return the entries of a project, and which of them can be served; none in an outage."""

        def read() -> tuple[list[PageEntry], set[str]]:
            entries = self._entries.read(name, self._index.upstream.root)
            listed = [entry.name.sha256 for entry in entries if not entry.is_deleted]
            own = self._catalog.stored_keys(listed)
            return entries, own | self._entries.with_archives(sorted(set(listed) - own))

        if not (self._index.upstream.root and is_valid_name(name)):
            return [], set()
        if (known := self._recent.get(name)) is None:
            try:
                known = await to_storage_thread(read)
            except RemoteStoreError as error:
                log.warning("cannot look for %s in the bucket: %s", name, error.strerror)
                known = [], set()
            self._recent[name] = known
        return known

    def _merged(
        self, name: str, entries: list[PageEntry], available: set[str]
    ) -> PageResponse | None:
        root, record = self._index.upstream.root, self._record_of_upstream(name)
        stored = (self._catalog.project(name) if record else None) or Project(name)
        if stored.status == QUARANTINED:
            return None
        before = {file.filename: file for file in files_of_index(stored)}
        # This server may have seen more than the bucket knows, if it could not write there.
        gone = {
            each.key: each.since
            for each in self._catalog.tombstones(name)
            if each.reason is not Reason.YANKED
        }
        listed_at = record.confirmed_at if record and not record.sender else None
        files = with_entries(before, listed_at, gone, entries, available)
        if record is not None and files == before:
            return None
        # Without any file, the page is still needed for pinned ones that upstream has deleted.
        page = with_files(stored, files.values())
        # Under upstream's serial, a yank would outlast the outage. But an empty page without the
        # stored serial would pass for an outdated one.
        page = replace(page, last_serial=record.serial if record and not files else None)
        sender = joint_sender(BUCKET_SENDER, record.sender if record else "")
        return structs.replace(PageResponse.of_project(root, page, PARTIAL_WARNING), sender=sender)

    def _record_of_upstream(self, name: str) -> PageRecord | None:
        record = self._catalog.page_record(name)
        is_of_upstream = record and record.source == DEFAULT_SOURCE
        return (
            record
            if record and is_of_upstream and record.is_from(self._index.upstream.root)
            else None
        )

    # Writing

    async def save(self) -> None:
        """Update the entries of the projects that have changed. Raises RemoteStoreError."""
        if self._index.upstream.root and self._stored.state.database_id():
            await asyncio.to_thread(self._save_changes)

    def _save_changes(self) -> None:
        with self._saving:
            epoch, _, number = (self._catalog.get_mark(_CURSOR) or "").partition(" ")
            # A new catalog may have rescued the mark from a damaged one, whose numbers were others.
            saved = int(number) if epoch == str(self._catalog.epoch) else 0
            if changes := self._catalog.changed_since(saved, BATCH):
                in_parallel([partial(self._save, name) for _, name in changes], AT_ONCE)
                self._catalog.set_mark(_CURSOR, f"{self._catalog.epoch} {changes[-1][0]}").result()

    def _save(self, name: str) -> None:
        index, record = self._index, self._record_of_upstream(name)
        # Only upstream's own word counts, and a closed index hides that.
        if record is None or record.sender or index.is_private(name) or index.is_closed(name):
            return
        if record.absent and record.http_status not in NOT_FOUND:
            return
        root, files = index.upstream.root, self._stored.contents.files
        in_bucket = self._entries.names(name, root)
        has_needed_credentials = self._stored.home.upstream_credentials_mark.exists()
        # During an outage, a followed index stores upstream's last page again, under a new time.
        is_confirmed = not (index.is_composed and index.upstream.health.failure)
        for file, is_deleted in self._files_to_save(name, in_bucket):
            entry = PageEntry(
                name, root, file, record.confirmed_at, is_deleted, has_needed_credentials
            )
            earlier = in_bucket.get(entry.name.sha256, [])
            if not earlier and not is_deleted and isinstance(files, SharedArchiveStore):
                # A file without a hash on its page was not shared by its download.
                files.share(entry.name.sha256)
            if not earlier or (is_confirmed and _is_news(entry.name, earlier[0])):
                self._entries.write(entry, earlier)

    def _files_to_save(
        self, name: str, in_bucket: dict[str, list[EntryName]]
    ) -> Iterator[tuple[File, bool]]:
        """Yield the public files that are stored or have an entry, and whether each is gone."""
        catalog, is_private = self._catalog, self._index.private_files.is_private
        # The rules of a mirror may be the reason why the page lacks a file.
        is_filtered = any(layer.hides_files for layer in self._index.layers)
        page = catalog.project(name) or Project(name)
        listed = {file.sha256: file for file in files_of_index(page) if file.sha256}
        deleted = {
            each.record.key: each.record
            for each in deletions.deleted_files(catalog, name)
            if each.was_listed and each.record.key not in listed
        }
        for sha256 in sorted(catalog.stored_keys([*listed, *deleted]) | in_bucket.keys()):
            if is_private(sha256):
                continue
            if sha256 in listed:
                yield listed[sha256], False
            elif sha256 in deleted:
                yield deletions.former_entry(catalog, deleted[sha256]), True
            elif not is_filtered and (latest := in_bucket[sha256][0]).digest != DELETED:
                # This server has never seen the file, so only the bucket has its name.
                entry = self._entries.entry(name, latest)
                yield from [(entry.file, True)] if entry else []


def with_entries(
    stored: Mapping[str, File],
    listed_at: float | None,
    gone: Mapping[str, float],
    entries: Iterable[PageEntry],
    available: Container[str],
) -> dict[str, File]:
    """Return the `stored` files of a page, by name, as the bucket's entries change them.

    `listed_at` is when upstream has listed them, or None if somebody else has sent the page. `gone`
    has the times at which hashes have left it. Only `available` hashes are added.
    """
    files = dict(stored)
    # A file that was replaced under its name has two entries with the same time.
    for entry in sorted(entries, key=lambda entry: (entry.at, not entry.is_deleted)):
        file, sha256 = entry.file, entry.name.sha256
        listed = files.get(file.filename)
        if listed is None:
            if sha256 in available and entry.at >= gone.get(sha256, 0.0):
                files[file.filename] = file
        elif listed.sha256 != sha256 or entry.at <= (listed_at or 0.0):
            continue
        elif entry.is_deleted:
            del files[file.filename]
        elif listed_at or file.yanked is not None:
            # Without the time of the stored page, its yank may be the later word.
            files[file.filename] = structs.replace(listed, yanked=file.yanked)
    return files


def _is_news(entry: EntryName, latest: EntryName) -> bool:
    return entry.digest != latest.digest and entry.milliseconds > latest.milliseconds
