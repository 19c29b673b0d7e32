"""The composition root: builds the core of a node, then each feature, and lists what they add.

Besides the table of commands and the Python API, only this module names features. Without any of
them, a node is `Node(NodeCore(settings, stores), Extensions())`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.features.guard.service import GuardService
from dpip.features.mirror.layer import MirrorLayer
from dpip.features.mirror.operations import NodeSync
from dpip.features.peers.discovery.koi import PeerGraph
from dpip.features.peers.koi_node import KoiConnection
from dpip.features.peers.service import PeersService
from dpip.features.private.service import PrivateService
from dpip.features.published.service import PublishedService
from dpip.features.team.service import TeamService, choose_team
from dpip.features.web.service import WebService
from dpip.node.core import NodeCore
from dpip.node.extensions import Extensions
from dpip.node.lifecycle import Node
from dpip.store.stores import Stores

if TYPE_CHECKING:
    from dpip.node.admin.settings import Launch
    from dpip.node.supervisor import Supervisor
    from dpip.settings import Settings


class Features:
    """The features that have a part in a running node."""

    def __init__(self, core: NodeCore) -> None:
        # The KOI node starts later than all who use it, and they ask here whether it runs.
        koi = KoiConnection()
        graph = PeerGraph(lambda: koi.node, core.settings)
        self.published = PublishedService(core, graph)
        self.guard = GuardService(core, koi)
        self.peers = PeersService(
            core,
            koi,
            graph,
            rules=self.guard.rules,
            verdicts=self.guard.news.handler,
            heads=self.published.heads,
        )
        self.team = TeamService(core, self.guard, self.peers.koi_node.key)
        self.web = WebService(core, self.guard, self.peers, self.team)
        self.private = PrivateService(core)
        self.mirror = MirrorLayer(core)


class CompleteNode(Node):
    """A node with all features."""

    def __init__(self, core: NodeCore, launch: Launch | None) -> None:
        self.features = Features(core)
        super().__init__(core, _extensions(core, self.features), launch)


def build(
    settings: Settings, launch: Launch | None = None, supervisor: Supervisor | None = None
) -> CompleteNode:
    """Build the node of a home. Raises UsageError and the errors of `Stores`.

    `supervisor` decides when the background tasks run; by default, each on its own schedule.
    """
    stored = Stores(settings.home)
    choose_team(settings, stored)
    return CompleteNode(NodeCore(settings, stored, supervisor), launch)


def _extensions(core: NodeCore, features: Features) -> Extensions:
    private, guard, published = features.private, features.guard, features.published
    peers, team, mirror, web = features.peers, features.team, features.mirror, features.web
    followed = published.followed
    sync = NodeSync(core, followed)
    return Extensions(
        page_sources=[private.source, *team.page_sources],
        upstream_layers=[mirror, followed],
        page_copies=team.copies,
        page_filters=[followed, guard.page_filter],
        file_sources=[peers.exchange, *team.copies],
        peers=peers.network,
        metadata_peers=peers.exchange.metadata,
        remote_files=[peers.exchange, followed],
        file_names=peers.file_names,
        remote_blocks=published.remote_blocks,
        rules=guard.rules,
        reader_tokens=[private.is_token],
        before_packages=team.before_packages,
        routes=[*private.routes, *published.routes, *peers.routes, *team.routes, *web.routes],
        questions={**guard.questions, **peers.questions, **team.questions, **sync.questions},
        changes={
            **private.changes,
            **guard.changes,
            **peers.changes,
            **team.changes,
            **sync.changes,
        },
        live_settings={("followed_indexes",): followed.follow, **peers.live_settings},
        explainers=[guard, followed, mirror, team, peers],
        services=[guard, peers, published, private, team, web],
    )
