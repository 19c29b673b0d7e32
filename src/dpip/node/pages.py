"""All pages of a node: a cache for each source, and the filters that follow every one of them.

    request  →  the cache of its source  →  WithheldFiles  →  AvailableFiles  →  page

Upstream's cache asks the followed indexes, in order, and merges their pages with upstream's, which
the rules of a mirror have filtered. Any other index that a tool names has a cache of its own. It
may be a company's, so only the owner of the home can use it, and peers learn nothing about it.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.cache.outages import HostHealth
from dpip.cache.pages.available import AvailableFiles
from dpip.cache.pages.cache import PageCache
from dpip.cache.pages.clients import ConfiguredClient, NodeClient, NoLogin
from dpip.cache.pages.freshness import CONFIRMED_FOR, FreshnessPolicy
from dpip.cache.pages.nearest import NearestPages
from dpip.cache.pages.writes import PageWrites
from dpip.features.guard.pages import WithheldFiles
from dpip.features.mirror.mirrored_pages import MirroredPages
from dpip.features.private.packages import PrivatePages
from dpip.features.private.uploads import PrivateUploads
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, routed_entries
from dpip.simple.server import RenderedPages
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from dpip.cache.files.files import Files
    from dpip.cache.protocols import PageFetcher
    from dpip.features.guard.catalogs import Guards
    from dpip.features.peers.transfer.exchange import PeerExchange
    from dpip.node.index import Index
    from dpip.settings import Settings
    from dpip.simple.model import ProjectEntry
    from dpip.simple.page import Page, PageFilter, PageRequest, PageSource
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.stores import Stores

FIRST_PAUSE = 1.0
"""Seconds between a failure of an index and the next request. Installers retry five times."""
PRIVATE_AGE = 1.0
"""Seconds for which the page of a private package is served without reading it again."""
OF_UPLOADS = FreshnessPolicy(
    max_age=PRIVATE_AGE, max_absent_age=0, first_delay=0.1, max_delay=PRIVATE_AGE, is_local=True
)
"""For the private packages in the home, which are cheap to read again."""
OF_TEAM = FreshnessPolicy(max_age=PRIVATE_AGE, max_absent_age=0, first_delay=0, max_delay=0)
"""For the team's names. While its node is away, asking for them fails at once."""


class Pages:
    """The PageSource of the node's own index. `files` reads metadata for the rules of a mirror."""

    def __init__(
        self,
        settings: Settings,
        stored: Stores,
        index: Index,
        guards: Guards,
        *,
        peers: PeerExchange,
        files: Files,
    ) -> None:
        self._settings = settings
        self._stored = stored
        self._index = index
        self._peers = peers
        self._filters: list[PageFilter] = [
            WithheldFiles(guards),
            AvailableFiles(stored.catalog, self._remote_files, time.time),
        ]
        self._policy = FreshnessPolicy(
            max_age=settings.page_max_age,
            confirmed_for=CONFIRMED_FOR,
            first_delay=FIRST_PAUSE,
            offline=settings.offline,
        )
        self.writes = PageWrites()
        self.rendered = RenderedPages()
        self.nearest = NearestPages(index.upstream, peers, index.team)
        self.mirrored = MirroredPages(
            self.nearest, settings.home, stored.catalog, files.metadata_of
        )
        client = ConfiguredClient(
            index.upstream,
            self.mirrored,
            self._policy,
            prepare=self.nearest.prepare,
            # A home that was carried across an air gap has the pages of the other side's index.
            takes_any_index=settings.offline and not settings.index_url,
        )
        self.upstream = PageCache(stored.catalog, client, self.writes, settings.timeouts)
        self._use_followed_indexes()
        self._of_sources = {DEFAULT_SOURCE: self.upstream}
        self._of_indexes: dict[str, PageCache] = {}
        self.uploads = PrivateUploads(
            private=stored.private,
            archives=stored.contents.files,
            catalog=stored.catalog,
            routes=index.routes,
            pages_of=self.of_source,
            on_route_change=index.routes.reload,
            private_files=index.private_files,
            on_use=stored.contents.touch,
        )

    async def get(self, request: PageRequest) -> Page:
        """Return a page from the one source of its name, after all filters."""
        cache = self.of_source(self._index.routes().source_of(request.name))
        return await self.filter(await cache.get(request), request)

    async def filter(self, page: Page, request: PageRequest) -> Page:
        """Return a page of any cache with the files that a client is offered."""
        for each in self._filters:
            page = await each.apply(page, request)
        return page

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Yield all projects, each from its own source."""
        routes = self._index.routes()
        return routed_entries(routes, {name: self.of_source(name) for name in routes.sources})

    # The caches

    def of_source(self, source: str) -> PageCache:
        """Return the cache of a source in the routing table."""
        if source not in self._of_sources:
            self._of_sources[source] = PageCache(
                self._stored.catalog,
                self._client_for(source),
                self.writes,
                self._settings.timeouts,
                source=source,
                private_files=self._index.private_files,
            )
        return self._of_sources[source]

    def of_index(self, url: str) -> PageCache:
        """Return the cache of an index that a tool has named; upstream's for OWN_INDEX."""
        if url == OWN_INDEX:
            return self.upstream
        if url not in self._of_indexes:
            catalog, timeouts = self._stored.catalog.for_index(url), self._settings.timeouts
            client = NodeClient(NoLogin(), FreshnessPolicy(offline=True), HostHealth(timeouts))
            self._of_indexes[url] = PageCache(catalog, client, self.writes, timeouts)
        return self._of_indexes[url]

    def source_for(self, url: str) -> PageSource:
        """Return the filtered pages of an index: for another than the node's own, those stored."""
        return self if url == OWN_INDEX else _FilteredCache(self, self.of_index(url))

    def _client_for(self, source: str) -> NodeClient:
        team, health = self._index.team, HostHealth(self._settings.timeouts)
        if source == TEAM and team is not None:
            return NodeClient(team, OF_TEAM, health, team.url)
        if source in {PRIVATE, TEAM}:
            return NodeClient(PrivatePages(self._stored.private), OF_UPLOADS, health)
        index = self._index.routed_index(source)
        return ConfiguredClient(index, index, self._policy)

    @property
    def requests(self) -> int:
        """Requests for pages to the sources of the node's own index, since it started."""
        return sum(cache.requests for cache in self._of_sources.values())

    async def aclose(self) -> None:
        """Cancel running requests, and store the pages that have arrived."""
        for cache in (*self._of_sources.values(), *self._of_indexes.values()):
            await cache.close()
        await self.writes.finish_all()

    # Followed indexes

    def follow(self, settings: Settings) -> None:
        """Apply a changed setting `followed_indexes`. Raises UsageError for an invalid one."""
        self._index.follow(settings)
        self._use_followed_indexes()
        self.upstream.expire_all()

    def unfiltered(self) -> PageFetcher:
        """Return upstream and the followed indexes, without the rules of a mirror."""
        return self._index.following.with_pages(self.nearest, self._stored.catalog)

    def _use_followed_indexes(self) -> None:
        client, following = self.upstream.client, self._index.following
        client.source = following.with_pages(self.mirrored, self._stored.catalog)
        client.valid_since = self._index.closed_since
        client.is_readable_offline = bool(following.indexes)

    async def _remote_files(self, record: FileRecord) -> set[str]:
        """Return the hashes that peers and publishers have of the project of a file."""
        if record.index_url != OWN_INDEX or self._index.is_private(record.project):
            # They must not learn the name.
            return set()
        found = await self._peers.stored_files(record)
        for publisher in self._index.following.publishers:
            found |= await publisher.available(record.project, self._stored.catalog)
        return found

    # Uploads

    async def refresh_uploads(self) -> None:
        """Update the pages of all uploaded projects, which commands may have changed."""
        for name in await asyncio.to_thread(self._stored.private.projects):
            await self.refresh_upload(name)

    async def refresh_upload(self, name: str) -> None:
        """Update the page of an uploaded project, unless the team's page has taken its place."""
        if self._index.routes().source_of(name) == PRIVATE:
            await self.of_source(PRIVATE).refresh(name)


@dataclass(frozen=True, slots=True)
class _FilteredCache:
    pages: Pages
    cache: PageCache

    async def get(self, request: PageRequest) -> Page:
        return await self.pages.filter(await self.cache.get(request), request)

    def projects(self) -> AsyncIterator[ProjectEntry]:
        return self.cache.projects()
