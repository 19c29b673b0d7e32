"""The package index of a node: the source of each project, and who is asked for its files.

project  →  its source in the routing table: upstream, the URL of another index, or a
            `NamedSource` such as the uploads. `pages.py` has the pages of each.
file     →  the source of its project; for upstream, through each `UpstreamLayer`
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.base.http.invitation import Invitation
from dpip.base.http.own_urls import path_on_server, server_base
from dpip.base.http.urls import index_root, location_of, without_credentials
from dpip.cache.configured import ConfiguredIndex
from dpip.cache.exits import Recipient, Restriction, refusal
from dpip.cache.sharing import has_token
from dpip.simple.routing import DEFAULT_SOURCE, TEAM, project_of
from dpip.store.state.rules_in_force import RulesInForce

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from dpip.cache.pages.freshness import FreshnessPolicy
    from dpip.cache.protocols import FileFetcher, PageFetcher
    from dpip.node.foundation import Foundation
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.simple.page import Page

FallbackFiles = frozenset[tuple[str, str | None]]
"""Name and SHA-256 of the files that may be served in the place of a host that is down."""


@dataclass(frozen=True, slots=True)
class NamedSource:
    """A source that the routing table names by a word, such as "private" or "team"."""

    name: str
    pages: PageFetcher
    policy: FreshnessPolicy
    files: FileFetcher | None = None
    """None if all its files are stored in the home."""
    url: str = ""
    """The URL, ending in `/simple/`, by which projects name it as an index; "" if there is none."""
    check_access: Callable[[], None] = lambda: None
    """Raises DpipError if the source refuses this node, which then hears of no new names."""

    def path_of(self, url: str) -> str | None:
        """Return the path of a URL of this source, below `/simple/`, `/private/` or `/files/`."""
        return path_on_server(url, server_base(self.url))

    def path_at(self, location: str) -> str | None:
        """Return the same for a location, which is "host/path"."""
        return path_on_server(location, location_of(server_base(self.url)))

    @property
    def private_url(self) -> str:
        """The URL of the index that has only its own names."""
        return self.url and f"{self.url.removesuffix('/simple/')}/private/"


class UpstreamLayer:
    """Changes what upstream offers, such as the rules of a mirror. This one changes nothing."""

    @property
    def rules(self) -> RulesInForce:
        """How it changes pages now. With any rules, the node answers tools in upstream's place."""
        return RulesInForce.NONE

    @property
    def hides_files(self) -> bool:
        """Whether a tool must not get from the host what the layer has left out."""
        return False

    @property
    def has_own_pages(self) -> bool:
        """Whether it has pages that can be read without a network."""
        return False

    @property
    def snapshot_roots(self) -> tuple[str, ...]:
        """The CIDs of the indexes that it was given so that the node works without a network."""
        return ()

    @property
    def source_names(self) -> tuple[str, ...]:
        """The names or CIDs of the indexes whose files it adds to upstream's now."""
        return ()

    @property
    def closed_since(self) -> float:
        """Since when it has names that no other index may be asked for; 0 if it has none."""
        return 0.0

    @property
    def is_fetching(self) -> bool:
        """Whether it is reading from a source that may be slow, but has not failed."""
        return False

    def with_pages(self, pages: PageFetcher) -> PageFetcher:
        """Return the pages of upstream, or of the layer below, as this one changes them."""
        return pages

    def with_files(self, files: FileFetcher) -> FileFetcher:
        """Return the same for files."""
        return files

    async def defer_to_extra_indexes(
        self, page: Page, is_listed_elsewhere: Callable[[], Awaitable[bool]]
    ) -> Page:
        """Return a page for a command with extra indexes, whose releases it must not displace.

        `is_listed_elsewhere` asks them whether they have the project.
        """
        return page

    async def has_closed(self, name: str) -> bool:
        """Return whether no other index may be asked for a name. Raises UpstreamUnavailable."""
        return False

    async def fallback_names(self) -> set[str]:
        """Return the projects that may have `fallback_files`."""
        return set()

    async def fallback_files(self, name: str) -> FallbackFiles:
        """Return the files of a project that the user has chosen for any index that is down."""
        return frozenset()


class Index:
    """The routing table of a node, and the clients for its sources.

    `named_sources` are those that the table can name, besides upstream and the URLs of indexes.
    `layers` change upstream's pages before they are stored; the first is the nearest to upstream.
    """

    def __init__(
        self,
        foundation: Foundation,
        *,
        named_sources: Sequence[NamedSource] = (),
        layers: Sequence[UpstreamLayer] = (),
    ) -> None:
        self._settings = foundation.settings
        self._stored = foundation.stored
        self.routes = foundation.routes
        self.is_private = foundation.is_private
        self.private_files = foundation.private_files
        self.named_sources = {source.name: source for source in named_sources}
        self.layers = layers
        self.upstream = ConfiguredIndex(
            self._settings,
            is_private=self.is_private,
            is_optional=self.has_snapshots,
            offline=self._settings.offline,
            catalog=self._stored.catalog,
        )
        self._routed: dict[str, ConfiguredIndex] = {}
        self.apply_layers()

    def refusal(
        self,
        recipient: Recipient,
        key: str = "",
        project: str = "",
        *,
        by_url: bool = False,
    ) -> Restriction | None:
        """Return why a recipient may not have a file, a page, or anything; the guard adds blocks.

        With `by_url`, the file is from a host in `public_hosts`, and not from upstream.
        """
        restrictions = self.private_files.restrictions(key) if key else []
        if project and self.is_private(project):
            restrictions.append(Restriction.PRIVATE)
        if not by_url:
            restrictions += self.upstream.sharing.restrictions()
        return refusal(recipient, restrictions)

    def is_restricted(self) -> bool:
        """Return whether all packages are for readers only."""
        return self.refusal(Recipient.STRANGER) is not None

    @property
    def has_token_in_url(self) -> bool:
        """Whether upstream's URL seems to contain a secret."""
        return has_token(self.upstream.url)

    def apply_layers(self) -> None:
        """Get upstream's files through the layers. Call it again when a layer has changed."""
        files: FileFetcher = self.upstream
        for layer in self.layers:
            files = layer.with_files(files)
        self._upstream_files = files

    def check_network(self) -> None:
        """Have upstream's pages confirmed before use if it cannot be reached; in the background."""
        # With a closed index, the node may have no use for upstream, and no way to it.
        if not self.closed_since:
            self.upstream.check_network()

    def has_snapshots(self) -> bool:
        """Return whether the node is meant to work without a network, if there is none."""
        return bool(self.snapshot_roots)

    @property
    def snapshot_roots(self) -> tuple[str, ...]:
        """The CIDs of the snapshots that the node uses, in order of priority."""
        return tuple(root for layer in self.layers for root in layer.snapshot_roots)

    async def may_ask(self, name: str, index_url: str) -> bool:
        """Return whether the index at a URL may be asked for a name.

        A name has one source: its route, else a closed index that has it. Others may come from any
        index that the user's tools name. Raises UpstreamUnavailable if a closed index is down.
        """
        source = self.routes().source_of(name)
        if source != DEFAULT_SOURCE:
            return index_root(source) == index_url
        return not any([await layer.has_closed(name) for layer in self.layers])

    def routed_index(self, source: str) -> ConfiguredIndex | None:
        """Return the client for the index of a route; None if the source is no URL."""
        if "://" not in source:
            return None
        if source not in self._routed:
            settings = self._settings._replace(index_url=source)
            self._routed[source] = ConfiguredIndex(
                settings, is_route=True, pauses=self.upstream.pauses, catalog=self._stored.catalog
            )
        return self._routed[source]

    @property
    def is_composed(self) -> bool:
        """Whether any layer changes the pages of upstream."""
        return any(layer.rules for layer in self.layers)

    def rules_in_force(self, release_rules: ReleaseRules) -> RulesInForce:
        """Return the kinds of rules that this node applies now."""
        rules = RulesInForce.WITHHELD_RELEASES if release_rules.has_any else RulesInForce.NONE
        if self.routes().sources != {DEFAULT_SOURCE}:
            rules |= RulesInForce.ROUTES
        for layer in self.layers:
            rules |= layer.rules
        return rules

    def sources_digest(self) -> str:
        """Return a hash of all who may answer in the place of an index; "" if there is nobody.

        A command cannot see who has answered. So it caches under this hash what it cannot verify,
        and stops using that when the node leaves its team, for example.
        """
        settings = self._settings
        sources = [*settings.trusted_nodes]
        sources += [name for layer in self.layers for name in layer.source_names]
        sources += sorted(without_credentials(url) for url in self.routes().sources if "://" in url)
        if settings.index_url:
            sources.append(without_credentials(settings.index_url))
        if settings.team:
            # Not the whole invitation, whose token is renewed from time to time.
            sources.append(Invitation.parse(settings.team).key)
        return hashlib.sha256(ascii(sources).encode()).hexdigest() if sources else ""

    @property
    def closed_since(self) -> float:
        """Since when all closed indexes have been in force; 0 without any."""
        return max((layer.closed_since for layer in self.layers), default=0.0)

    def is_closed(self, name: str) -> bool:
        """Return whether the stored page of a project may come from a closed index."""
        urls = self._stored.catalog.file_urls(name).values() if self.closed_since else ()
        return any(url.startswith("ipfs://") for url in urls)

    def has_unverified_page(self, name: str) -> bool:
        """Return whether a stored page came while its index's certificate was not checked."""
        record = self._stored.catalog.page_record(name)
        return record is not None and record.came_unverified

    async def aclose(self) -> None:
        """Close every connection."""
        for index in (self.upstream, *self._routed.values()):
            await index.aclose()

    def files_of(self, project: str) -> FileFetcher:
        """Return the fetcher for the files of a project: the index that its page came from.

        Other indexes may be inside a company network, and we may have passwords for them: a public
        page that links there must not be followed with these credentials.
        """
        source = self.routes().source_of(project)
        if self.routes().source_of(project_of(project)) == TEAM:
            # The team may have undone an extension, whose page of uploads is still stored here.
            source = TEAM
        named = self.named_sources.get(source)
        own = self.routed_index(source) if named is None else named.files
        return own or self._upstream_files
