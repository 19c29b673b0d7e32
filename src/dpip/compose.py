"""The composition root: creates all parts of a node, and connects them.

The core of a node is a cache for a package index, and imports no feature. `build` adds the features
to it (see `node/extensions.py`) in four steps, each of which uses the results of the earlier ones:

1. `Foundation`: the databases and file stores, and which names and files are private.
2. `Index`, with the sources of packages that features provide: uploads, the team server, and
   *followed* indexes, which others have published on IPFS.
3. `NodeCore`, with the rules, filters and peers that take part in serving pages and files.
4. `Node`, with the routes, admin operations and background tasks of each feature's service.

So every object is complete when it is created. Besides the table of commands and the Python API,
only this module names features. `tests/node/test_without_features.py` builds a node without any.
"""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from dpip.features import DATABASE_DRIVER
from dpip.features.guard.service import GuardService
from dpip.features.guard.serving.release_rules import GuardRules
from dpip.features.identity.server.service import IdentityService
from dpip.features.identity.server.tokens import IdentityTokens
from dpip.features.mirror.denied import denied_names
from dpip.features.mirror.layer import MirrorExplainer, MirrorLayer
from dpip.features.mirror.operations import NodeSync
from dpip.features.mirror.service import MirrorService
from dpip.features.peers.discovery.koi import PeerGraph
from dpip.features.peers.koi_node import KoiConnection
from dpip.features.peers.service import PeerSources, PeersService
from dpip.features.private.service import PrivateService, PrivateSource
from dpip.features.published.following.layer import (
    FollowedLayer,
    RemovedIndexFilter,
    SkippedIndexFilter,
    SnapshotFilter,
)
from dpip.features.published.service import PublishedService
from dpip.features.servers.service import ServersFeature, open_bucket_pages
from dpip.features.servers.team_sessions import owner_of
from dpip.features.team.as_member import TeamSource, choose_team
from dpip.features.team.service import TeamService
from dpip.features.watch.service import WatchService
from dpip.features.web.service import WebService
from dpip.node.access.public_services import OwnerChoices
from dpip.node.core import NodeCore
from dpip.node.extensions import CacheExtensions, ServerExtensions
from dpip.node.foundation import Foundation
from dpip.node.index.default_indexes import DefaultIndexes
from dpip.node.index.index import Index
from dpip.node.lifecycle import Node
from dpip.settings import register_driver
from dpip.store.stores import Stores
from dpip.store.team_config import with_team_settings

if TYPE_CHECKING:
    from dpip.node.admin.settings import Launch
    from dpip.node.health.supervisor import Supervisor
    from dpip.node.index.pages import RemoteFiles
    from dpip.settings import Settings


@dataclass(frozen=True, slots=True, kw_only=True)
class Features:
    """The services of the features that have a part in a running node."""

    guard: GuardService
    """Blocks, the cooldown and malware feeds."""
    peers: PeersService
    """Sharing downloads with other nodes."""
    published: PublishedService
    """Publishing and following indexes on IPFS."""
    private: PrivateService
    """Uploads of private packages."""
    team: TeamService
    """Being a member of a team, or its server."""
    servers: ServersFeature
    """Being one of several servers of a team."""
    identity: IdentityService
    """Signing in with OpenID Connect."""
    web: WebService
    """The node's web page."""
    mirror: MirrorExplainer
    """Explains failures that the rules of a mirror have caused."""


class CompleteNode(Node):
    """A node with all features."""

    def __init__(self, core: NodeCore, features: Features, launch: Launch | None) -> None:
        self.features = features
        super().__init__(core, _server_extensions(core, features), launch)


def build(
    settings: Settings, launch: Launch | None = None, supervisor: Supervisor | None = None
) -> CompleteNode:
    """Build the node for the data directory in `settings`. It is not started yet.

    `launch` says how the node was started, which it needs to reload its settings.
    `supervisor` decides when the background tasks run; by default, each on its own schedule.

    Raises UsageError and the errors of `Stores`.
    """
    # 1. The stores
    # With the setting `database_url`, the driver opens the database and bucket of several servers.
    register_driver(DATABASE_DRIVER)
    with ExitStack() as on_failure:
        stores = on_failure.enter_context(Stores(settings.home))
        node = _build_on(stores, settings, launch, supervisor)
        on_failure.pop_all()
    return node


def _build_on(
    stores: Stores, settings: Settings, launch: Launch | None, supervisor: Supervisor | None
) -> CompleteNode:
    """Build a node on open `stores`. The node closes them when it stops."""
    # The team's rules are activated before `Foundation` reads which names are private.
    choose_team(settings, stores)
    foundation = Foundation(settings, stores)
    # KOI-net is the protocol by which nodes find each other and exchange events. Its client starts
    # in the background, after the parts that use it are built. Until then, `koi.node` is None.
    koi = KoiConnection()
    peer_graph = PeerGraph(
        lambda: koi.node,
        with_team_settings(settings, stores.state),
        is_added=lambda rid: rid in koi.added,
        is_blocked=lambda rid: rid in koi.blocked,
    )

    # 2. Where packages come from
    # A *named source* has private projects, and the routing table refers to it by its name. A
    # *layer* changes the pages of the cached index before they are stored.
    uploads = PrivateSource(foundation)
    team_source = TeamSource(foundation)
    mirror = MirrorLayer(stores)
    followed = FollowedLayer(foundation, peer_graph, uploads.named.pages, team_source.index)
    index = Index(
        foundation, named_sources=[uploads.named, team_source.named], layers=[mirror, followed]
    )
    defaults = DefaultIndexes(foundation, index)

    # 3. How pages and files are served
    rules = GuardRules(foundation, index)
    peer_sources = PeerSources(foundation, index, defaults, rules, peer_graph)
    identity_tokens = IdentityTokens(stores.state)
    bucket_pages = open_bucket_pages(foundation, index)
    # `peer_sources.exchange` downloads files from other nodes. On a member of a team,
    # `team_source.copies` holds the team server, which caches public pages and files too.
    remote_files: list[RemoteFiles] = [peer_sources.exchange, followed, *team_source.copies]
    if bucket_pages is not None:
        remote_files.append(bucket_pages)
    extensions = CacheExtensions(
        page_copies=team_source.copies,
        page_in_outage=bucket_pages.page_of if bucket_pages else None,
        page_filters=[
            SkippedIndexFilter(followed, index),
            RemovedIndexFilter(followed),
            SnapshotFilter(followed, index, rules),
            rules.page_filter,
        ],
        file_sources=[peer_sources.exchange, *team_source.copies],
        file_copies=team_source.index,
        peers=peer_sources.network,
        metadata_peers=peer_sources.exchange.metadata,
        remote_files=remote_files,
        file_names=peer_sources.file_names,
        rules=rules,
        tokens=[uploads, identity_tokens],
        owner=owner_of(settings.home, stores.state),
    )
    core = NodeCore(foundation, index, defaults, extensions, supervisor)

    # 4. The services
    servers = ServersFeature(core, bucket_pages)
    published = PublishedService(core, followed, rules.guards.main)
    guard = GuardService(core, rules, koi, servers.downloads)
    # Peers also pass on signed blocks, and the *heads* (latest versions) of published indexes.
    peers = PeersService(
        core, peer_sources, koi, signed_rules=guard.events.handler, heads=published.heads
    )
    team = TeamService(
        core,
        team_source,
        guard,
        identity_tokens,
        peers.koi_node.key,
        read_denied=partial(denied_names, settings.home),
        members=servers.members,
    )
    features = Features(
        guard=guard,
        peers=peers,
        published=published,
        private=PrivateService(core, uploads),
        team=team,
        servers=servers,
        identity=IdentityService(core, identity_tokens, team.as_server.key_id),
        web=WebService(core, guard, peers, team),
        mirror=MirrorExplainer(core, mirror),
    )
    return CompleteNode(core, features, launch)


def _server_extensions(core: NodeCore, features: Features) -> ServerExtensions:
    """Collect the routes, admin operations and background tasks of all features."""
    private = features.private
    guard = features.guard
    published = features.published
    peers = features.peers
    team = features.team
    servers = features.servers
    identity = features.identity
    web = features.web
    sync = NodeSync(core, published.followed, guard.guard)
    watch = WatchService(core, guard.guards)

    def owner_choices() -> OwnerChoices:
        return OwnerChoices(
            has_added_peers=bool(peers.koi_node.added),
            has_trusted_nodes=bool(peers.koi_node.trust.nodes),
            publishes_index=published.publishes_to_strangers(),
        )

    return ServerExtensions(
        routes=[
            *private.routes,
            *published.routes,
            *peers.routes,
            *team.routes,
            *identity.routes,
            *web.routes,
        ],
        middleware=servers.middleware,
        owner_choices=owner_choices,
        blockstore_wrappers=published.blockstore_wrappers,
        before_packages=[*servers.before_packages, *team.before_packages],
        admin_handlers=[
            *private.admin_handlers,
            *guard.admin_handlers,
            *peers.admin_handlers,
            *team.admin_handlers,
            *servers.admin_handlers,
            *identity.admin_handlers,
            *published.admin_handlers,
            *sync.admin_handlers,
            *watch.admin_handlers,
        ],
        live_settings={("followed_indexes",): published.follow, **peers.live_settings},
        explainers=[guard, published.followed, features.mirror, team, peers],
        services=[
            guard,
            peers,
            published,
            private,
            team,
            identity,
            web,
            MirrorService(core, guard.guard),
            *servers.services,
        ],
    )
