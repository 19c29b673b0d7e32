"""Publish changes of the catalog to the network.

The publisher follows the catalog's numbered changes, so it continues where it was interrupted.
Pages imported from a peer are not published again.

A page may have thousands of files, and each is an object on the network. So a node without peers
publishes nothing. When the first peer appears, new changes are published first, and the backlog in
small batches in between, in at most half of the time.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.base.http.urls import without_credentials
from dpip.features.peers.events import records
from dpip.features.peers.events.records import events_of, is_newer, private_events, removal_events
from dpip.features.peers.events.rids import PrivateRelease, PypiProject
from dpip.ipfs.unixfs import FileHasher
from dpip.simple.codecs import decode_json_page
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, project_of, uploads_of
from dpip.store.catalog.records import is_from_bucket
from dpip.store.catalog.senders import PEER_SENDER
from dpip.store.catalog.tombstones import Reason

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.features.peers.events.database import PeerDatabase
    from dpip.simple.codecs import RenderedPage
    from dpip.simple.model import Project
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import PageRecord
    from koinode import Cache, KnowledgeObject
    from koinode.processor.interface import ProcessorInterface

POLL_INTERVAL = 0.1
"""Seconds between checks for changes; a check is one indexed query."""
IDLE_INTERVAL = 1.0
"""The same while there is no peer to send events to: each wake-up costs processor time."""
BATCH = 200
BACKLOG_BATCH = 10
"""Projects per batch of the backlog."""
SHORT_QUEUE = 1000
"""Objects in the node's queue from which on the publisher waits: a block would wait behind them.
Those of strangers have a lane of their own, and do not count."""


class EventPublisher:
    """Publishes the changes of a catalog, except those of projects from other indexes.

    `is_secret` takes the URL of a file and the `origin` of its page, and withholds the project.
    `is_private` and `is_disowned` (see `Trust`) take the name of a project.
    """

    def __init__(
        self,
        catalog: Catalog,
        database: PeerDatabase,
        processor: ProcessorInterface,
        cache: Cache,
        *,
        is_secret: Callable[[str, str], bool],
        is_private: Callable[[str], bool],
        is_disowned: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self._is_disowned = is_disowned
        self._is_private = is_private
        self._is_secret = is_secret
        self._catalog = catalog
        self._database = database
        self._processor = processor
        self._cache = cache
        self._start: int | None = None
        """The catalog's latest change when publishing started."""
        self._ahead = 0
        """The last published change after `_start`."""

    async def run(self, should_publish: Callable[[], bool], contacted: asyncio.Event) -> None:
        """Publish changes until cancelled, starting when `should_publish` returns True.

        A node that has published before continues at once. `contacted` is set by the first request
        of another node, which may ask for events right after joining.
        """
        epoch = self._catalog.epoch
        is_publishing = await asyncio.to_thread(self._database.cursor, epoch) > 0
        while True:
            began = time.monotonic()
            is_publishing = is_publishing or should_publish()
            if not is_publishing and not contacted.is_set():
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(IDLE_INTERVAL):
                        await contacted.wait()
            elif not is_publishing or not await asyncio.to_thread(self.step):
                await asyncio.sleep(POLL_INTERVAL)
            else:
                await asyncio.sleep(time.monotonic() - began if self.has_backlog else 0)

    @property
    def has_backlog(self) -> bool:
        """Whether there are unpublished changes from before the start."""
        start = self._start
        return start is not None and self._database.cursor(self._catalog.epoch) < start

    def step(self) -> int:
        """Publish the next changes; return the number of changed projects."""
        if self._start is None:
            self._start = self._ahead = self._catalog.last_change()
        epoch = self._catalog.epoch
        cursor = before = self._database.cursor(epoch)
        new = self._publish(max(self._ahead, cursor), BATCH)
        self._ahead = new[-1] if new else self._ahead
        old: list[int] = []
        if cursor < self._start:
            old = self._publish(cursor, BACKLOG_BATCH)
            if old:
                cursor = old[-1]
            elif not self._catalog.changed_since(cursor, 1):
                cursor = self._start
        if cursor >= self._start:
            cursor = max(cursor, self._ahead)
        if cursor != before:
            self._database.set_cursor(epoch, cursor)
        return len(new) + len(old)

    def _publish(self, since: int, limit: int) -> list[int]:
        """Publish the changes after a number; return the numbers of the published ones."""
        published = []
        for number, name in self._catalog.changed_since(since, limit):
            if self._processor.queue_size_without_strangers >= SHORT_QUEUE:
                break
            self._processor.accept(self.events(name))
            published.append(number)
        return published

    def events(self, name: str) -> list[KnowledgeObject]:
        """Return the events about a project from its current page."""
        record = self._catalog.page_record(name)
        if record is not None and record.source == PRIVATE:
            return self._upload_events(project_of(name))
        if record is None or record.source != DEFAULT_SOURCE:
            return []
        if not record.confirmed_at or is_from_bucket(record.sender):
            # It may be an excerpt (`store/kept_pages.py`), or be from a team's bucket.
            # The index will send the page again.
            return []
        page = None if record.absent else self._catalog.page(name)
        if page is None:
            return self._removal_events(name)
        if PEER_SENDER in record.sender:
            return []
        is_disowned = self._is_disowned(name)
        if not is_disowned and self._is_known(record, page):
            return []
        events = self._page_events(record, page)
        if not events:
            return []
        if is_disowned and (own := events[-1].bundle) is not None:
            # The peer's record is shown again once the sender has changed. So it cannot wait to be
            # replaced by an event, which would also lose against a forged time.
            self._cache.write(own)
        self._database.set_sender(name, "")
        return events

    def _removal_events(self, name: str) -> list[KnowledgeObject]:
        """Return the events about an absent project, unless a mirror has only left it out."""
        known = records.file_rids(self._cache, name)
        has_record = self._cache.read(PypiProject(name)) is not None
        latest = max(self._catalog.tombstones(name), key=lambda one: one.since, default=None)
        if latest is None:
            # No file has gone here, so this node may only take back what it has said itself.
            is_removed = has_record and not self._database.sender(name)
        else:
            is_removed = latest.reason is not Reason.FILTERED and (has_record or bool(known))
        return removal_events(name, known) if is_removed else []

    def _upload_events(self, name: str) -> list[KnowledgeObject]:
        # When a project is extended, its uploads move to another page. They are not new by that.
        page_name = name if self._is_private(name) else uploads_of(name)
        record = self._catalog.page_record(page_name)
        if record is None or record.source != PRIVATE:
            return []
        page = None if record.absent else self._catalog.project(page_name)
        known = records.file_rids(self._cache, name, PrivateRelease)
        return private_events(name, page.files if page else (), known)

    def _is_known(self, record: PageRecord, page: RenderedPage) -> bool:
        """Return whether a peer has published the same page, or the network has a newer one."""
        if (newest := records.project(self._cache, record.name)) is None:
            return False
        # The same events with a later time would undo a deletion that another node has seen.
        is_repeated = self._database.sender(record.name) and newest[0].page == page_cid(page.json)
        return bool(is_repeated) or is_newer(*newest, record)

    def _page_events(self, record: PageRecord, page: RenderedPage) -> list[KnowledgeObject]:
        project = with_origins(decode_json_page(page.json), self._catalog)
        if any(self._is_secret(file.url, record.origin) for file in project.files):
            # Peers download from these URLs and write them into lock files, so no others will do.
            return []
        cids = {}
        for file in project.files:
            archive = self._catalog.archive(file.sha256 or "")
            if archive is not None and archive.cid is not None:
                cids[archive.sha256] = archive.cid
        return events_of(
            project,
            page=page_cid(page.json),
            cids=cids,
            known=records.file_rids(self._cache, record.name),
            at=datetime.fromtimestamp(record.confirmed_at, UTC),
        )


def with_origins(project: Project, catalog: Catalog) -> Project:
    """Return a page with the file URLs of its source, without credentials."""
    origins = {file.filename: file.url for file in catalog.files(project.name)}
    files = (
        structs.replace(file, url=without_credentials(origins[file.filename]))
        for file in project.files
        if file.filename in origins
    )
    return replace(project, files=tuple(files))


def page_cid(body: bytes) -> str:
    """Return the CID of a project page's JSON as a UnixFS file."""
    hasher = FileHasher()
    hasher.update(body)
    return str(hasher.finish().cid)
