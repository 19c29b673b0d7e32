"""Import trusted events into the catalog, and request pages again that may be outdated.

The handlers of the KOI node run on its own thread and only mark a project. The import runs in the
event loop and reads the events from the KOI cache, so it can be repeated.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import TYPE_CHECKING

from dpip.features.peers.events import records
from dpip.features.peers.events.publisher import page_cid
from dpip.features.peers.events.records import is_newer, page_of
from dpip.simple.client import Fetched
from dpip.simple.model import keep_yanked
from dpip.simple.page import Validators
from dpip.simple.repository import UpstreamUnavailable
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.senders import PEER_SENDER, joint_sender

if TYPE_CHECKING:
    from dpip.cache.pages.cache import PageCache
    from dpip.features.peers.events.database import PeerDatabase
    from dpip.features.peers.events.records import ProjectClaim
    from dpip.features.peers.events.trust import Trust
    from dpip.simple.model import Project
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import PageRecord
    from koinode import Cache, KoiNetNode

log = logging.getLogger(__name__)
RECHECK_INTERVAL = 2.0
"""Minimum seconds between two requests for a page because of hints."""
MAX_RECHECKS = 10_000


class EventImporter:
    """Imports events about projects from the default source, as far as `trust` allows."""

    def __init__(
        self,
        *,
        catalog: Catalog,
        database: PeerDatabase,
        cache: Cache,
        pages: PageCache,
        trust: Trust,
        loop: asyncio.AbstractEventLoop | None = None,
    ) -> None:
        self._catalog = catalog
        self._database = database
        self._cache = cache
        self._pages = pages
        self._trust = trust
        self._loop = loop or asyncio.get_running_loop()
        self._work = asyncio.Event()
        self._rechecks: dict[str, str | None] = {}
        self._recent: dict[str, float] = {}
        self.untrusted: dict[str, KoiNetNode] = {}
        """The last projects that untrusted peers have reported, each with its last peer."""

    def add_event(self, name: str, sender: KoiNetNode | None) -> None:
        """Mark a project as having events, durably. Thread-safe."""
        if sender is not None:
            self._database.set_sender(name, sender.id)
        self._database.add_pending(name)
        self._loop.call_soon_threadsafe(self._work.set)

    def import_again(self, key_hash: str) -> None:
        """Restore the pages of a peer that is trusted again, durably. Thread-safe.

        The KOI cache has kept their events, so these will not arrive a second time.
        """
        self._database.add_pending_from(key_hash)
        self._loop.call_soon_threadsafe(self._work.set)

    def recheck(self, name: str, page: str | None, sender: KoiNetNode | None = None) -> None:
        """Report that an untrusted peer has another page, or none. Thread-safe."""
        self._loop.call_soon_threadsafe(self._add_recheck, name, page, sender)

    def _add_recheck(self, name: str, page: str | None, sender: KoiNetNode | None) -> None:
        self.untrusted.pop(name, None)
        if page is not None and sender is not None:
            self.untrusted[name] = sender
            if len(self.untrusted) > MAX_RECHECKS:
                del self.untrusted[next(iter(self.untrusted))]
        if len(self._rechecks) < MAX_RECHECKS:
            self._rechecks[name] = page
            self._work.set()

    async def run(self) -> None:
        """Import events until cancelled."""
        self._work.set()
        while True:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(
                    self._work.wait(), RECHECK_INTERVAL if self._rechecks else None
                )
            await self.step()

    async def step(self) -> None:
        """Import all pending events, and expire pages that may be outdated."""
        self._work.clear()
        while pending := self._database.pending():
            for name, stamp in pending:
                try:
                    await self._import(name)
                except UpstreamUnavailable as error:
                    log.warning("cannot import events about %s: %s", name, error.message)
                self._database.remove_pending(name, stamp)
            # A project that is up to date never waits, and very many of them may be pending.
            await asyncio.sleep(0)
        await self._expire_all()

    async def _import(self, name: str) -> None:
        record = self._catalog.page_record(name)
        if self._trust.index.is_private(name) or (
            record is not None and record.source != DEFAULT_SOURCE
        ):
            return
        claimed = records.project(self._cache, name)
        if claimed is None:
            until = records.forgotten_at(self._cache, name)
            if until is not None and record is not None and not record.absent:
                await self._import_deletion(name, until)
            return
        claim, at = claimed
        if record is not None and not is_newer(claim, at, record):
            if record.has_serial(claim.serial):
                await self._import_yanks(claim, record)
            return
        project = page_of(claim, records.files(self._cache, name))
        if project is None:
            return
        if record is not None and self._is_excerpt(project, record):
            await self._import_yanks(claim, record)
        else:
            await self._store(project, at.timestamp())

    def _is_excerpt(self, project: Project, record: PageRecord) -> bool:
        """Return whether a page lacks files that upstream has listed under the same serial."""
        if record.sender or not record.has_serial(project.last_serial):
            return False
        stored = self._catalog.project(record.name)
        listed = {file.filename for file in project.files}
        return stored is not None and listed < {file.filename for file in stored.files}

    async def _import_deletion(self, name: str, until: float) -> None:
        peer = self._database.sender(name)
        if not peer or self._trust.still_trusts(peer):
            await self._pages.mark_absent(name, until, peer and PEER_SENDER + peer)

    async def _import_yanks(self, claim: ProjectClaim, record: PageRecord) -> None:
        """Yank the files that are yanked in older events with the serial of the stored page.

        The page may have been confirmed by a cache that does not know of the yank yet.
        """
        announced = page_of(claim, records.files(self._cache, record.name))
        stored = self._catalog.project(record.name)
        if announced is None or stored is None:
            return
        project = keep_yanked(stored, announced)
        if project != stored:
            await self._store(project, record.confirmed_at, based_on=record.sender)

    async def _store(self, project: Project, at: float, *, based_on: str = "") -> None:
        """Store a peer's page. `based_on` is the sender of a page that it has only added to."""
        name, peer = project.name, self._database.sender(project.name)
        # The KOI cache still has the events from a peer that is no longer trusted.
        if not self._trust.still_trusts(peer):
            return
        fetched = Fetched(project, Validators(sender=joint_sender(PEER_SENDER + peer, based_on)))
        await self._pages.store_from_peer(name, fetched, at)
        log.info("imported %s from a peer: %d files", name, len(project.files))

    async def _expire_all(self) -> None:
        now = self._loop.time()
        self._recent = {n: t for n, t in self._recent.items() if t > now - RECHECK_INTERVAL}
        for name, claimed in list(self._rechecks.items()):
            if name in self._recent:
                continue
            del self._rechecks[name]
            if await asyncio.to_thread(self._differs, name, claimed):
                self._recent[name] = now
                self._pages.expire(name)

    def _differs(self, name: str, claimed: str | None) -> bool:
        """Return whether the stored page differs from the reported one."""
        record = self._catalog.page_record(name)
        if self._trust.index.is_private(name) or record is None or record.source != DEFAULT_SOURCE:
            return False
        if record.absent:
            # The same event about a private name changes nothing. So a stranger could tell the two
            # apart by whether its next request goes upstream.
            return False
        page = self._catalog.page(name)
        return page is not None and page_cid(page.json) != claimed
