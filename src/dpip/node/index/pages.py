"""All pages of a node: a cache for each source, and the filters that follow every one of them.

    request → the cache of its source → DeletedFiles → filters of features → AvailableFiles → page

Upstream's cache asks through the layers of the index, which may add to a page or filter it. Any
other index that a tool names has a cache of its own. It may be a company's, so only the owner of
the home can use it, and peers learn nothing about it.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Protocol

from cachetools import LRUCache

from dpip.base.errors import DpipError
from dpip.base.http.urls import BY_REDIRECT, BY_UPSTREAM, is_in_index
from dpip.base.secrets.url_secrets import bare_url
from dpip.cache.cross_check import CrossCheck
from dpip.cache.outages import HostHealth
from dpip.cache.pages.available import AvailableFiles
from dpip.cache.pages.cache import PageCache
from dpip.cache.pages.clients import ConfiguredClient, NoCredentials, NodeClient
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.cache.pages.nearest import NearestPages
from dpip.cache.pages.writes import PageWrites
from dpip.cache.stored_pages import was_redirected_with_login
from dpip.node.index.deleted_files import DeletedFiles
from dpip.node.index.unlisted_files import UnlistedFiles
from dpip.node.index.young_files import YoungFiles
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable
from dpip.simple.routing import DEFAULT_SOURCE, routed_entries, uploads_of
from dpip.simple.server import PageWorkers, RenderedPages
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence, Set

    from dpip.cache.pages.nearest import PageCopies
    from dpip.cache.protocols import PageFetcher
    from dpip.node.index.index import Index
    from dpip.node.index.unlisted_files import FileNames
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.settings import Settings
    from dpip.simple.model import ProjectEntry
    from dpip.simple.page import Page, PageFilter, PageResponse
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.stores import Stores

MAX_INDEX_CACHES = 1000
"""Caches of other indexes, which strangers can make up. Their pages stay in the catalog."""


class RemoteFiles(Protocol):
    """Others who have files of upstream: peers, publishers of followed indexes, the team."""

    async def stored_files(self, record: FileRecord) -> Set[str]:
        """Return the hashes that they have of the project of a file, which is missing here."""
        ...


class Peers(Protocol):
    """The other nodes with which this one shares files."""

    async def are_expected(self) -> bool:
        """Return whether there are any, or may soon be, once new ones had time to answer."""
        ...


class Pages:
    """The PageSource of the node's own index. `CacheExtensions` explains the keyword arguments."""

    def __init__(
        self,
        settings: Settings,
        stored: Stores,
        index: Index,
        *,
        rules: ReleaseRules,
        copies: Sequence[PageCopies],
        in_outage: Callable[[str], Awaitable[PageResponse | None]] | None,
        filters: Sequence[PageFilter],
        peers: Peers | None,
        remote_files: Sequence[RemoteFiles],
        file_names: FileNames | None,
    ) -> None:
        self._settings = settings
        self._stored = stored
        self._index = index
        self._filters = filters
        self._remotes = remote_files
        self._available = AvailableFiles(
            stored.catalog, self._remote_files, time.time, settings.timeouts.available_files
        )
        self._policy = FreshnessPolicy(
            max_age=settings.page_max_age,
            confirmed_for=settings.timeouts.confirmed_page,
            first_delay=settings.timeouts.page_retry,
            offline=settings.offline,
        )
        self.writes = PageWrites(settings.timeouts)
        self.unlisted = UnlistedFiles(stored, index, self.writes, file_names)
        self.deleted = DeletedFiles(stored, index, rules, self.unlisted)
        self.young = YoungFiles(stored.catalog)
        self.workers = PageWorkers()
        self.rendered = RenderedPages(self.workers)
        self._peers = peers
        self.nearest = NearestPages(
            index.upstream,
            copies,
            stored.catalog,
            in_outage,
            patience=settings.timeouts.stored_page,
        )
        self.cross_check = CrossCheck(
            index.upstream,
            stored.catalog,
            is_private=index.is_private,
            first_delay=settings.timeouts.upstream_check,
        )
        client = ConfiguredClient(
            index.upstream,
            self.nearest,
            self._policy,
            # A home that was carried across an air gap has the pages of the other side's index.
            takes_any_index=settings.offline and not settings.index_url,
        )
        self.upstream = PageCache(stored.catalog, client, self.writes, settings.timeouts)
        self._of_sources = {DEFAULT_SOURCE: self.upstream}
        self._of_indexes: LRUCache[str, PageCache] = LRUCache(MAX_INDEX_CACHES)
        self.apply_layers()

    async def has_peers(self) -> bool:
        """Return whether there are peers, or any are expected."""
        return self._peers is not None and await self._peers.are_expected()

    def apply_layers(self) -> None:
        """Get upstream's pages through the layers. Call it again when a layer has changed."""
        index, client = self._index, self.upstream.client
        pages: PageFetcher = self.nearest
        for layer in index.layers:
            pages = layer.with_pages(pages)
        client.source = pages
        client.valid_since = index.closed_since
        client.is_held_up = lambda: any(layer.is_fetching for layer in index.layers)
        client.is_readable_offline = any(layer.has_own_pages for layer in index.layers)

    async def get(self, request: PageRequest, index_url: str = OWN_INDEX) -> Page:
        """Return a page after all filters.

        It is from the one source of its name, or else the stored one of the index at `index_url`.
        """
        if index_url == OWN_INDEX:
            cache = self.of_source(self._index.routes().source_of(request.name))
        else:
            cache = self.of_index(index_url)
        return await self.filter(cache.get(request), index_url, request)

    def _with_origin(self, page: Page) -> Page:
        """Mark a page that upstream has sent or redirected without a login, for commands."""
        if (
            page.index_url != OWN_INDEX
            or self._index.routes().source_of(page.name) != DEFAULT_SOURCE
        ):
            return page
        head, root = page.content.head, self._index.upstream.root
        if head is None or head.sender or not root:
            return page
        if is_in_index(head.url, root):
            return page if head.has_credentials else replace(page, answered_by=BY_UPSTREAM)
        had_login = was_redirected_with_login(self._stored.catalog, page.name)
        return page if had_login else replace(page, answered_by=BY_REDIRECT)

    async def filter(self, getting: Awaitable[Page], index_url: str, request: PageRequest) -> Page:
        """Await a page of the cache of an index; return it with the files that a client gets."""
        try:
            page = await self.deleted.apply(await getting, request)
        except (ProjectNotFound, UpstreamUnavailable) as error:
            page = await self.deleted.in_place_of(error, index_url, request)
        # Last, so that it chooses only among the files that no rule withholds.
        for each in (*self._filters, self._available):
            page = await each.apply(page, request)
        return self._with_origin(page)

    async def update(self, request: PageRequest) -> None:
        """Bring a stored page up to date. No client has asked for it, so no filter counts it."""
        await self.of_source(self._index.routes().source_of(request.name)).get(request)
        await self.writes.finish(request.name)

    async def confirm_if_young(
        self, name: str, filename: str, *, is_metadata: bool = False
    ) -> None:
        """Have the source of a project confirm its page, before a young file is sent.

        A metadata file, or a private one, waits for that only if it would be refused.
        """
        if self.young.has_vanished(uploads_of(name), filename):
            name = uploads_of(name)
        if self.young.has_vanished(name, filename):
            freshness = Freshness.RELOADED
        elif is_metadata or self._index.is_private(name):
            return
        elif await self.young.is_young(name, filename):
            freshness = Freshness.CONFIRMED
        else:
            return
        with contextlib.suppress(DpipError):
            await self.update(PageRequest(name, freshness))
        # `update` has not waited for that if the whole project is gone.
        await self.writes.finish(name)

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Yield all projects, each from its own source."""
        routes = self._index.routes()
        lists = {name: self.of_source(name).projects() for name in routes.sources}
        return routed_entries(routes, lists)

    # The caches

    def of_source(self, source: str) -> PageCache:
        """Return the cache of a source in the routing table."""
        if source not in self._of_sources:
            self._of_sources[source] = PageCache(
                self._stored.catalog,
                self._client_for(source),
                self.writes,
                self._settings.timeouts,
                # It is stored with each page, and so gets into backups of the packages.
                source=bare_url(source),
                private_files=self._index.private_files,
            )
        return self._of_sources[source]

    def of_index(self, url: str) -> PageCache:
        """Return the cache of an index that a tool has named; upstream's for OWN_INDEX."""
        if url == OWN_INDEX:
            return self.upstream
        if url not in self._of_indexes:
            catalog, timeouts = self._stored.catalog.for_index(url), self._settings.timeouts
            # Tools bring their own client. This one only reads what they have stored.
            client = NodeClient(
                NoCredentials(), FreshnessPolicy(offline=True), HostHealth(timeouts)
            )
            self._of_indexes[url] = PageCache(catalog, client, self.writes, timeouts)
        return self._of_indexes[url]

    def _client_for(self, source: str) -> NodeClient:
        health = HostHealth(self._settings.timeouts)
        if (named := self._index.named_sources.get(source)) is not None:
            return NodeClient(named.pages, named.policy, health, named.url)
        if (index := self._index.routed_index(source)) is not None:
            return ConfiguredClient(index, index, self._policy)
        # The feature that has this source is missing. Its names must not fall back to upstream.
        return NodeClient(NoCredentials(), self._policy, health)

    @property
    def requests(self) -> int:
        """Requests for pages to the sources of the node's own index, since it started."""
        return sum(cache.requests for cache in self._of_sources.values())

    async def aclose(self) -> None:
        """Cancel running requests, and store the pages that have arrived."""
        await self.writes.finish_fetches(self._settings.timeouts.last_pages)
        for cache in (*self._of_sources.values(), *self._of_indexes.values()):
            await cache.close()
        await self.writes.finish_all()

    async def files_in_outage(self, name: str) -> set[str]:
        """Return the hashes of a public project's files that this node or others have."""
        catalog = self._stored.catalog

        def read() -> tuple[set[str], list[FileRecord]]:
            # Former files too: a pinned one is served after upstream has deleted it.
            stored = catalog.stored_keys(x.sha256 for x in catalog.known_files(name) if x.sha256)
            return set(stored), [x for x in catalog.files(name) if x.sha256 not in stored]

        stored, missing = await asyncio.to_thread(read)
        of_others = await self._remote_files(missing[0]) if missing else set()
        return {*stored, *of_others}

    async def _remote_files(self, record: FileRecord) -> set[str]:
        """Return the hashes that others have of the project of a file."""
        if record.index_url != OWN_INDEX or self._index.is_private(record.project):
            # They must not learn the name.
            return set()
        return set().union(*[await each.stored_files(record) for each in self._remotes])
