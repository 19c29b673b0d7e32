"""Builds the relay from the parts of a node. No other module here knows `NodeCore`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.ipfs.disk import SharedArchiveStore
from dpip.node.relay.command_start import CommandStart
from dpip.node.relay.connections import ToolConnections
from dpip.node.relay.files.direct_urls import DirectUrls
from dpip.node.relay.files.late_pages import LatePages
from dpip.node.relay.files.listings import PublicListings, ToolListings
from dpip.node.relay.files.lookups import FileLookups
from dpip.node.relay.files.serving import RelayedFiles
from dpip.node.relay.host_paths import HostPaths
from dpip.node.relay.json_api import RelayedJson
from dpip.node.relay.pages import RelayedPages
from dpip.node.relay.pass_through import PassThrough
from dpip.node.relay.public_indexes import PublicIndexes
from dpip.node.relay.relay import Relay
from dpip.node.relay.snapshot_fallback import SnapshotFallback

if TYPE_CHECKING:
    from dpip.node.access.policy import View
    from dpip.node.core import NodeCore
    from dpip.simple.server import ServeFile


def build_own_index(core: NodeCore, view: View, serve_file: ServeFile) -> HostPaths:
    """Return the node's own index in the place of a host, for the callers of a view."""
    return HostPaths(
        view,
        serve_file,
        index=core.index,
        defaults=core.defaults,
        rules=core.rules,
        upstream_pages=core.pages.upstream,
        workers=core.pages.workers,
        rendered=core.pages.rendered,
        files=core.files,
        access=core.access,
        owner=core.owner,
    )


def build_relay(core: NodeCore, own: HostPaths) -> Relay:
    """Return the relay. `own` is the node's own index as readers see it."""
    connections = ToolConnections(
        core.settings, core.index.upstream.health, core.index.upstream.pauses
    )
    pages = RelayedPages(
        core.settings,
        index=core.index,
        defaults=core.defaults,
        rules=core.rules,
        pages=core.pages,
        connections=connections,
    )
    snapshots = SnapshotFallback(
        layers=core.index.layers, pages=core.pages, connections=connections
    )
    direct_urls = DirectUrls(core.index, core.stored.catalog, core.pages, connections)
    files = _build_files(core, connections, pages, snapshots, direct_urls)
    start = CommandStart(
        index=core.index,
        defaults=core.defaults,
        rules=core.rules,
        pages=core.pages,
        files=core.files,
        is_offline=core.settings.offline,
        certificates=core.stored.home.tools,
    )
    return Relay(
        owner=core.owner,
        index=core.index,
        defaults=core.defaults,
        own_index=own,
        own_pages=core.pages,
        connections=connections,
        pages=pages,
        files=files,
        direct_urls=direct_urls,
        json_api=RelayedJson(
            core.index, core.defaults, core.rules, connections, pages=core.pages, own=own
        ),
        snapshots=snapshots,
        pass_through=PassThrough(
            rules=core.rules, connections=connections, is_offline=core.settings.offline
        ),
        public_hosts=PublicIndexes(
            core.index,
            core.defaults,
            pages,
            core.pages.writes,
            rendered=core.pages.rendered,
            files=files,
            snapshots=snapshots,
        ),
        command_start=start,
        public_url=core.settings.public_url,
    )


def _build_files(
    core: NodeCore,
    connections: ToolConnections,
    pages: RelayedPages,
    snapshots: SnapshotFallback,
    direct_urls: DirectUrls,
) -> RelayedFiles:
    catalog = core.stored.catalog
    writes = core.pages.writes
    listings = ToolListings(
        upstream=core.index.upstream,
        defaults=core.defaults,
        catalog=catalog,
        pages=pages,
        writes=writes,
        connections=connections,
    )
    lookups = FileLookups(
        index=core.index,
        defaults=core.defaults,
        rules=core.rules,
        catalog=catalog,
        files=core.files,
        connections=connections,
        tool_listings=listings,
        public_listings=PublicListings(
            defaults=core.defaults, catalog=catalog, pages=pages, writes=writes
        ),
        direct_urls=direct_urls,
        has_bucket=isinstance(core.stored.contents.files, SharedArchiveStore),
    )
    late_pages = LatePages(
        catalog=catalog,
        rules=core.rules,
        own_pages=core.pages,
        relayed_pages=pages,
        listings=listings,
        connections=connections,
        max_age=core.settings.timeouts.served_page,
    )
    return RelayedFiles(
        lookups=lookups,
        late_pages=late_pages,
        snapshots=snapshots,
        index=core.index,
        rules=core.rules,
        catalog=catalog,
        pages=core.pages,
        files=core.files,
        traffic=core.traffic,
        connections=connections,
    )
