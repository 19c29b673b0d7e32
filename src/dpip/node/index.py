"""The package index of a node: the source of each project's page and files.

project  →  its source in the routing table: default, private, the URL of another index,
            or team (the names of the team's node)
default  =  followed indexes, in order, merged with upstream, filtered by the rules of a mirror
file     →  the index that its project is routed to, else a followed index or upstream,
            depending on the scheme of its URL
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from dpip.guard.routing_table import RoutingTable
from dpip.http.urls import index_root
from dpip.index.files.restricted_files import PrivateFiles
from dpip.index.pages.available import AvailableFiles
from dpip.index.pages.freshness import FreshnessPolicy
from dpip.index.pages.pages import Pages
from dpip.index.pages.sources import FilesByProject, PageSources
from dpip.index.pages.uploads import PrivateUploads
from dpip.index.upstream import ConfiguredUpstream
from dpip.mirror.filtered_upstream import FilteredUpstream
from dpip.published.followed import open_followed_indexes
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, RoutedPages
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.owner_files import ReaderFiles
from dpip.store.private_packages import PrivatePages

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from dpip.index.files.files import Files
    from dpip.index.pages.available import PeerFiles
    from dpip.index.protocols import FileFetcher, PageFetcher
    from dpip.index.upstream import Role
    from dpip.ipfs.connections import Dial
    from dpip.ipfs.unixfs.files import Extent
    from dpip.published.followed import FollowedIndexes, Urls
    from dpip.settings import Settings
    from dpip.simple.client.upstream import PageExchange
    from dpip.simple.routing import Routes
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.stores import Stores
    from dpip.team.sources import TeamIndex

FIRST_PAUSE = 1.0
"""Seconds between a failure of an index and the next request. Installers retry five times."""
PRIVATE_AGE = 1.0
"""Seconds for which the page of a private package is served without reading it again."""
LOCAL = FreshnessPolicy(
    max_age=PRIVATE_AGE, max_absent_age=0, first_delay=0.1, max_delay=PRIVATE_AGE
)
"""For sources in the home, which are cheap to read again."""
OF_TEAM = FreshnessPolicy(max_age=PRIVATE_AGE, max_absent_age=0, first_delay=0, max_delay=0)
"""For the team's names. While its node is away, asking for them fails at once."""


class Index:
    """The pages and files of a node, and their sources."""

    def __init__(
        self,
        settings: Settings,
        stored: Stores,
        peer_urls: Urls,
        *,
        dial: Dial | None = None,
        team: TeamIndex | None = None,
    ) -> None:
        """Raises UsageError for an invalid followed index.

        Blocks of followed indexes may also come from peers, whose URLs `peer_urls` returns and
        which `dial` connects to.
        """
        self._settings = settings
        self._stored = stored
        self._stored_at_peers: PeerFiles | None = None
        self.upstream = ConfiguredUpstream(
            settings,
            is_private=self.is_private,
            recovered=self._recovered,
            offline=settings.offline,
            copy_of=team.copy_of if team else None,
        )
        self.is_restricted = self.upstream.sharing.is_restricted
        """Returns whether all packages are for readers only."""
        self.team = team
        self.private_files = PrivateFiles(
            stored.catalog,
            stored.contents,
            self.is_private,
            stored.owner_files,
            ReaderFiles(stored.home.root),
        )
        self.private_files.add(stored.private.all_hashes())
        self._open_following = partial(
            open_followed_indexes,
            blocks=self.private_files.blocks_for_indexes(stored.contents),
            urls=peer_urls,
            dial=dial,
        )
        self.following = self._open_following(settings)
        self._followed_before: list[FollowedIndexes] = []
        """They stay open, because downloads may still use them."""
        self._closed_since = self.following.closed_since()
        self.filtered = FilteredUpstream(self.upstream, settings.home, stored.catalog)
        self._network_check: asyncio.Task[None] | None = None
        self._clients: dict[tuple[str, Role], ConfiguredUpstream] = {}
        self._extra: dict[str, Pages] = {}
        self._default, files = self._with_followed()
        self.files = FilesByProject(files, self._index_of)
        self.sources = PageSources({}, self._pages)
        self.routes = RoutingTable(stored.state, self._reroute)
        self.pages = RoutedPages(self.routes, self.sources.pages)
        self.uploads = PrivateUploads(
            private=stored.private,
            archives=stored.contents.files,
            catalog=stored.catalog,
            sources=self.sources,
            on_route_change=self.routes.reload,
            private_files=self.private_files,
            on_use=stored.contents.touch,
        )

    def connect(
        self,
        *,
        pages: Callable[[], Awaitable[PageExchange | None]],
        stored_at_peers: PeerFiles,
        files: Files,
    ) -> None:
        """Use the peers and the files of the node, which are themselves built on this index.

        `pages` returns the peers that share upstream's pages; `files` reads metadata for the rules
        of a mirror.
        """
        self.upstream.exchange = pages
        self._stored_at_peers = stored_at_peers
        self.filtered.files = files

    def _recovered(self) -> None:
        self.sources.pages[DEFAULT_SOURCE].forget_failures()

    def check_network(self) -> None:
        """Expire all pages if upstream cannot be reached; in the background.

        Otherwise, for some minutes after the network is gone, fresh pages would offer files that
        cannot be downloaded.
        """

        async def check() -> None:
            if not await self.upstream.accepts_connections():
                self.sources.pages[DEFAULT_SOURCE].expire_all()

        is_running = self._network_check is not None and not self._network_check.done()
        is_down = self._settings.offline or self.upstream.failure is not None
        if not (is_running or is_down or self._closed_since):
            self._network_check = asyncio.create_task(check())

    def _reroute(self, rows: Mapping[str, str]) -> Routes:
        """Apply a routing table."""
        self.sources.set_routes(rows)
        self.private_files.add_routes(self.sources.routes)
        return self.sources.routes

    def follow(self, settings: Settings) -> None:
        """Apply a changed setting `followed_indexes`. Raises UsageError for an invalid one."""
        following = self._open_following(settings)
        self._followed_before.append(self.following)
        self.following, self._closed_since = following, following.closed_since()
        self._default, self.files.default = self._with_followed()
        self.sources.pages[DEFAULT_SOURCE].replace_upstream(self._default, self._closed_since)
        following.start_search()

    async def refresh_uploads(self) -> None:
        """Update the pages of all uploaded projects, which commands may have changed."""
        for name in await asyncio.to_thread(self._stored.private.projects):
            await self.refresh_upload(name)

    async def refresh_upload(self, name: str) -> None:
        """Update the page of an uploaded project, unless the team's page has taken its place."""
        if self.routes().source_of(name) == PRIVATE:
            await self.sources.pages[PRIVATE].refresh(name)

    def reload_rules(self) -> None:
        """Check all pages again if the rules of the mirror have changed."""
        if self.filtered.changed():
            self.sources.pages[DEFAULT_SOURCE].clear_cache()

    def forget_page(self, name: str) -> None:
        """Remove a page from memory, so that the next request reads the catalog."""
        self.sources.pages[self.sources.routes.source_of(name)].forget(name)

    def is_private(self, name: str) -> bool:
        """Return whether a normalized name is private or routed to another index."""
        return self.routes().source_of(name) != DEFAULT_SOURCE

    async def may_ask(self, name: str, index_url: str) -> bool:
        """Return whether the index at a URL may be asked for a name.

        A name has one source: its route, else a closed index that has it. Others may come from any
        index that the user's tools name. Raises UpstreamUnavailable if a closed index is down.
        """
        source = self.routes().source_of(name)
        if source != DEFAULT_SOURCE:
            return index_root(source) == index_url
        return not await self.following.has_closed(name)

    def unfiltered(self) -> PageFetcher:
        """Return upstream and the followed indexes, without the rules of a mirror."""
        return self.following.wrap(self.upstream, self.upstream, self._stored.catalog)[0]

    def client(self, url: str, role: Role = "extra") -> ConfiguredUpstream:
        """Return the client for another index than upstream."""
        if (url, role) not in self._clients:
            settings = replace(self._settings, index_url=url)
            self._clients[url, role] = ConfiguredUpstream(settings, role=role)
        return self._clients[url, role]

    def pages_of_extra(self, url: str) -> Pages:
        """Return the pages of an index that is not part of the node's own."""
        if url not in self._extra:
            client, catalog = self.client(url), self._stored.catalog.for_index(url)
            self._extra[url] = self._pages_of(client, client, catalog)
        return self._extra[url]

    def available_files(self, catalog: Catalog) -> AvailableFiles:
        """Return what selects the files of an index that can be served during an outage."""
        is_own = catalog.index_url == OWN_INDEX
        return AvailableFiles(catalog, time.time, self._remote_files if is_own else None)

    @property
    def is_composed(self) -> bool:
        """Whether followed indexes or the rules of a mirror change the pages of upstream."""
        return bool(self.following.indexes) or self.filtered.has_rules

    def is_closed(self, name: str) -> bool:
        """Return whether the stored page of a project may come from a closed index."""
        urls = self._stored.catalog.file_urls(name).values() if self._closed_since else ()
        return any(url.startswith("ipfs://") for url in urls)

    async def leaves(self, url: str) -> list[Extent]:
        """Return the leaves of the CID of the file at a URL; none if the CID is unknown."""
        return await self.following.leaves(url)

    async def cancel_requests(self) -> None:
        """Cancel open requests."""
        if self._network_check is not None:
            self._network_check.cancel()
        await self.sources.close()
        for pages in self._extra.values():
            await pages.close()

    async def aclose(self) -> None:
        """Close every connection."""
        await self.upstream.aclose()
        if self.team is not None:
            await self.team.client.aclose()
        for other in self._clients.values():
            await other.aclose()
        for following in (*self._followed_before, self.following):
            await following.aclose()

    def _with_followed(self) -> tuple[PageFetcher, FileFetcher]:
        return self.following.wrap(self.filtered, self.upstream, self._stored.catalog)

    async def _remote_files(self, record: FileRecord) -> set[str]:
        """Return the hashes that peers and publishers have of the project of a file."""
        found = set(await self._stored_at_peers(record) if self._stored_at_peers else ())
        for publisher in self.following.publishers:
            found |= await publisher.available(record.project, self._stored.catalog)
        return found

    def _index_of(self, project: str) -> ConfiguredUpstream | TeamIndex | None:
        source = self.routes().source_of(project)
        if source == TEAM:
            return self.team
        return None if source in {DEFAULT_SOURCE, PRIVATE} else self.client(source, "route")

    def _pages(self, source: str) -> Pages:
        """Build the pages of one source of the routing table."""
        catalog, timeouts = self._stored.catalog, self._settings.timeouts
        if source == DEFAULT_SOURCE:
            return self._pages_of(
                self.upstream, self._default, catalog, valid_since=self._closed_since
            )
        own: dict[str, Any] = {"source": source, "on_files": self.private_files.add_page}
        if source == TEAM and (team := self.team) is not None:
            return Pages(
                upstream=team,
                catalog=catalog,
                policy=OF_TEAM,
                now=time.time,
                timeouts=timeouts,
                available=AvailableFiles(catalog, time.time, None),
                index_url=lambda: team.url,
                **own,
            )
        if source in {PRIVATE, TEAM}:
            pages = PrivatePages(self._stored.private)
            return Pages(
                upstream=pages,
                catalog=catalog,
                policy=LOCAL,
                now=time.time,
                timeouts=timeouts,
                **own,
            )
        client = self.client(source, "route")
        return self._pages_of(client, client, catalog, **own)

    def _pages_of(
        self, client: ConfiguredUpstream, pages: PageFetcher, catalog: Catalog, **options: Any
    ) -> Pages:
        """Build the pages of the index of `client`, which `pages` may filter or add to."""
        settings, is_upstream = self._settings, client is self.upstream
        policy = FreshnessPolicy(
            max_age=settings.page_max_age, first_delay=FIRST_PAUSE, offline=settings.offline
        )
        # A home that was carried across an air gap has the pages of the index on the other side.
        serves_any = settings.offline and not settings.index_url and is_upstream
        return Pages(
            upstream=pages,
            catalog=catalog,
            policy=policy,
            now=time.time,
            timeouts=settings.timeouts,
            available=AvailableFiles(
                catalog, time.time, self._remote_files if is_upstream else None
            ),
            is_down=lambda: client.failure is not None,
            has_changed=client.has_changed,
            prepare=client.prepare,
            is_followed=lambda: is_upstream and bool(self.following.indexes),
            index_url=lambda: "" if serves_any else client.root,
            **options,
        )
