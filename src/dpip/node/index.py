"""The package index of a node: the source of each project, and who is asked for its files.

project  →  its source in the routing table: upstream, private, the URL of another index,
            or team (the names of the team's node). `pages.py` has the pages of each.
file     →  the index that its project is routed to, else a followed index or upstream,
            depending on the scheme of its URL
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.http.urls import index_root
from dpip.cache.configured import ConfiguredIndex
from dpip.cache.files.fetchers import FilesByProject
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.features.published.followed import open_followed_indexes
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, Routes
from dpip.store.owner_files import ReaderFiles
from dpip.store.routing_table import RoutingTable

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.features.published.followed import FollowedIndexes, Urls
    from dpip.features.team.sources import TeamIndex
    from dpip.ipfs.remote import Dial
    from dpip.ipfs.unixfs import Extent
    from dpip.settings import Settings
    from dpip.store.stores import Stores


class Index:
    """The routing table of a node, and the clients for its sources."""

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
        self.upstream = ConfiguredIndex(
            settings, is_private=self.is_private, offline=settings.offline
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
        self.closed_since = self.following.closed_since()
        """Since when all closed indexes have been followed; 0 without any."""
        self._routed: dict[str, ConfiguredIndex] = {}
        self.files = FilesByProject(self.following.with_files(self.upstream), self._index_of)
        self.routes = RoutingTable(stored.state, self._reroute)

    def check_network(self) -> None:
        """Have upstream's pages confirmed before use if it cannot be reached; in the background."""
        # With a closed index, the node may have no use for upstream, and no way to it.
        if not self.closed_since:
            self.upstream.check_network()

    def _reroute(self, rows: Mapping[str, str]) -> Routes:
        """Apply a routing table."""
        routes = Routes.from_patterns(rows)
        self.private_files.add_routes(routes)
        return routes

    def follow(self, settings: Settings) -> None:
        """Apply a changed setting `followed_indexes`. Raises UsageError for an invalid one."""
        following = self._open_following(settings)
        self._followed_before.append(self.following)
        self.following, self.closed_since = following, following.closed_since()
        self.files.default = following.with_files(self.upstream)
        following.start_search()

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

    def routed_index(self, url: str) -> ConfiguredIndex:
        """Return the client for the index of a route."""
        if url not in self._routed:
            settings = replace(self._settings, index_url=url)
            self._routed[url] = ConfiguredIndex(settings, is_route=True)
        return self._routed[url]

    @property
    def is_mirror(self) -> bool:
        """Whether the home has the rules of a mirror. They may come and go while the node runs."""
        return self._stored.home.mirror_config.is_file()

    @property
    def is_composed(self) -> bool:
        """Whether followed indexes or the rules of a mirror change the pages of upstream."""
        return bool(self.following.indexes) or self.is_mirror

    def is_closed(self, name: str) -> bool:
        """Return whether the stored page of a project may come from a closed index."""
        urls = self._stored.catalog.file_urls(name).values() if self.closed_since else ()
        return any(url.startswith("ipfs://") for url in urls)

    async def leaves(self, url: str) -> list[Extent]:
        """Return the leaves of the CID of the file at a URL; none if the CID is unknown."""
        return await self.following.leaves(url)

    async def aclose(self) -> None:
        """Close every connection."""
        await self.upstream.aclose()
        if self.team is not None:
            await self.team.client.aclose()
        for other in self._routed.values():
            await other.aclose()
        for following in (*self._followed_before, self.following):
            await following.aclose()

    def _index_of(self, project: str) -> ConfiguredIndex | TeamIndex | None:
        source = self.routes().source_of(project)
        if source == TEAM:
            return self.team
        return None if source in {DEFAULT_SOURCE, PRIVATE} else self.routed_index(source)
