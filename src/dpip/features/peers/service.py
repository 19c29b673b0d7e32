"""Peers in a running node: the KOI-net node, transfers, and the peer port."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

from prometheus_client.core import GaugeMetricFamily

from dpip.base.handlers.requests import header
from dpip.cache.files.restricted_files import PublicBlocks
from dpip.cache.files.traffic import BytesBySource
from dpip.features.peers.access import PeerAccess
from dpip.features.peers.answers import ADD_PEER, REMOVE_PEER, PeerHealth, peer_json
from dpip.features.peers.configuration import check_settings
from dpip.features.peers.koi_node import KoiNode
from dpip.features.peers.network import PeerNetwork
from dpip.features.peers.operations import PeerCommandFailed, connect, disconnect, forget_blocked
from dpip.features.peers.port import LIVE_SETTINGS, PeerPort
from dpip.features.peers.transfer.deltas import Recipes
from dpip.features.peers.transfer.exchange import PeerExchange
from dpip.features.peers.transfer.names import PeerFileNames
from dpip.features.peers.transfer.server import PeerServer
from dpip.node.access.policy import Access, Route
from dpip.node.access.public_services import PublicService
from dpip.node.interfaces.explainer import Explainer, Refusal
from dpip.node.interfaces.service import Service
from dpip.node.routing import AND_BELOW
from dpip.store.catalog.records import BUCKET_SENDER, UNVERIFIED_SENDER
from dpip.store.catalog.senders import PEER_SENDER, TEAM_SENDER, forget_senders

if TYPE_CHECKING:
    from concurrent.futures import Future

    from prometheus_client import Metric
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.features.peers.discovery.koi import PeerGraph
    from dpip.features.peers.events.index_heads import IndexHeads
    from dpip.features.peers.koi_node import KoiConnection
    from dpip.features.peers.peer import PeerStatus
    from dpip.node.core import NodeCore
    from dpip.node.extensions import LiveSettings
    from dpip.node.foundation import Foundation
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import Index
    from dpip.node.interfaces.rules import ReleaseRules
    from koinode import KnowledgeHandler


class PeerSources:
    """Peers as sources of files. Raises UsageError for an invalid setting."""

    def __init__(
        self,
        foundation: Foundation,
        index: Index,
        defaults: DefaultIndexes,
        rules: ReleaseRules,
        graph: PeerGraph,
    ) -> None:
        check_settings(foundation.settings)
        stored = foundation.stored
        public_blocks = PublicBlocks(stored.contents, index.private_files)
        self.network = PeerNetwork(graph, foundation.settings.timeouts)
        self.recipes = Recipes(stored.leaves, public_blocks.has)
        self.access = PeerAccess(stored, index, defaults, rules)
        self.exchange = PeerExchange(
            self.network, self.access, self.recipes, traffic=foundation.traffic
        )
        self.file_names = PeerFileNames(self.network, defaults)


class PeersService(Service, Explainer):
    """A node among its peers.

    The keyword arguments are what other features tell peers or take from them: `signed_rules`
    handles events about blocks, and `heads` are those of published indexes.
    """

    def __init__(
        self,
        core: NodeCore,
        sources: PeerSources,
        koi: KoiConnection,
        *,
        signed_rules: KnowledgeHandler,
        heads: IndexHeads,
    ) -> None:
        self._core = core
        self.koi_node = KoiNode(core, koi, heads, signed_rules)
        # The settings may have changed since the last run. A full disk must not stop the node.
        self._forget_untrusted().exception()
        self.network = sources.network
        self.sources = sources
        server = PeerServer(
            self.network, sources.exchange.contents, sources.access, sources.recipes
        )

        async def if_rules_hold(answer: Handler, request: Request) -> Response:
            await core.rule_checks.require_without_asking()
            return await answer(request)

        on_peer_port = partial(if_rules_hold, server.on_peer_port)
        self.port = PeerPort(core.settings, self.network, on_peer_port, core.stranger_budget)

        self.routes = [
            Route(
                f"/koi-net{AND_BELOW}",
                None,
                Access.OWN_CREDENTIALS,
                lambda _: self.koi_node.answer,
                service=lambda _: PublicService.KOI_NET,
            ),
            Route(
                f"/peer{AND_BELOW}",
                None,
                Access.OWN_CREDENTIALS,
                lambda _: partial(if_rules_hold, server.answer),
                service=_service_of_peer,
            ),
        ]
        self.live_settings: LiveSettings = {LIVE_SETTINGS: self.port.apply}
        self.admin_handlers = [
            ADD_PEER.handled_by(self.add_peer),
            REMOVE_PEER.handled_by(self.remove_peer),
        ]

    def start(self, url: str) -> None:
        """Start looking for peers, and join the KOI network."""
        supervisor = self._core.supervisor
        supervisor.start("peer discovery", self.port.run)
        supervisor.start("peers", lambda: self.join_network(url))
        supervisor.include(lambda: self.koi_node.problems)
        supervisor.include(lambda: {"peers: local network": self.network.lan_problem})
        self._core.problems.include(self.koi_node.missed_events)

    async def join_network(self, url: str) -> None:
        """Take part in the KOI network until cancelled; `url` is the address of this node."""
        async with self.koi_node.join(url) as work:
            await self._forget_blocked()
            await self._core.supervisor.together(work)

    async def aclose(self) -> None:
        """Close all connections, and the peer database."""
        await self.network.aclose()
        self.sources.recipes.close()
        await asyncio.to_thread(self.koi_node.close)

    def _forget_untrusted(self) -> Future[None]:
        """Delete the pages from peers that are no longer trusted."""

        def is_trusted(sender: str) -> bool:
            if sender.startswith(PEER_SENDER):
                return self.koi_node.trust.still_trusts(sender.removeprefix(PEER_SENDER))
            # The team decides about the pages from its node.
            return sender in {BUCKET_SENDER, UNVERIFIED_SENDER} or sender.startswith(TEAM_SENDER)

        return forget_senders(self._core.stored.catalog, is_trusted)

    # The operations of `dpip peers`. Those that change something return the RID that it was about.

    async def reload(self) -> None:
        """Ignore the peers that were removed on another server, and forget their pages."""
        if await asyncio.to_thread(self.koi_node.blocked.reload):
            await asyncio.wrap_future(self._forget_untrusted())
            await self._forget_blocked()

    async def _forget_blocked(self) -> None:
        if (node := self.koi_node.node) is not None:
            await asyncio.to_thread(forget_blocked, node, self.koi_node.blocked)

    async def add_peer(self, argument: str) -> str:
        """Connect to a peer."""
        koi, seconds = self.koi_node, self._core.settings.timeouts.peer_introduction
        node = await koi.started()
        with koi.added.adding():
            try:
                rid = await asyncio.to_thread(connect, node, koi.blocked, argument, seconds)
            except PeerCommandFailed:
                # The pages of a removed peer have returned during the attempt.
                await asyncio.wrap_future(self._forget_untrusted())
                raise
            await asyncio.to_thread(koi.added.add, rid)
        return rid

    async def remove_peer(self, argument: str) -> str:
        """Disconnect from a peer, and forget the pages that it has sent."""
        koi = self.koi_node
        node = await koi.started()
        rid = await asyncio.to_thread(disconnect, node, koi.blocked, koi.added, argument)
        await asyncio.to_thread(koi.added.remove, rid)
        await asyncio.wrap_future(self._forget_untrusted())
        return rid

    # Reports

    def report(self) -> list[PeerStatus]:
        """Return all known peers."""
        return self.network.report(self.koi_node.peer_problems())

    def health(self, *, for_owner: bool) -> PeerHealth:
        """Return the number of peers, and what has come from them."""
        traffic, peers = self._core.traffic, self.report()
        total = traffic.total
        counts: PeerHealth = {
            "peers": len(peers),
            "peers_failing": sum(bool(peer.problem) for peer in peers),
            "files_from_peers": total["peer_files"],
            "bytes_from_peers": BytesBySource.of(total).peers,
            "peer_bytes_received": total["peer_received"],
            "files_from_deltas": total["delta_files"],
            "bytes_from_deltas": total["delta_size"],
            "delta_bytes_received": total["delta_received"],
            "bytes_saved_by_deltas": traffic.saved_by_deltas,
            "bytes_wasted": total["peer_wasted"],
            "hash_mismatches": total["hash_mismatches"],
        }
        if for_owner:
            counts["peer_list"] = list(map(peer_json, peers))
        return counts

    async def metrics(self) -> list[Metric]:
        """Return the same as metrics."""
        total, peers = self._core.traffic.total, self.report()
        failing = sum(bool(peer.problem) for peer in peers)
        values = {
            "dpip_peers": ("Known peers, as `dpip peers` lists them.", len(peers)),
            "dpip_peers_failing": ("Peers whose last request failed.", failing),
            "dpip_peer_files": ("Files downloaded from peers.", total["peer_files"]),
            "dpip_peer_received_bytes": ("Bytes transferred for them.", total["peer_received"]),
            "dpip_peer_wasted_bytes": ("Bytes from peers that were wasted.", total["peer_wasted"]),
            "dpip_peer_hash_mismatches": ("Wrong files from peers.", total["hash_mismatches"]),
            "dpip_delta_files": ("Files rebuilt from deltas.", total["delta_files"]),
            "dpip_delta_bytes": ("Size of the files rebuilt from deltas.", total["delta_size"]),
            "dpip_delta_received_bytes": ("Bytes transferred for them.", total["delta_received"]),
        }
        return [GaugeMetricFamily(name, text, value) for name, (text, value) in values.items()]

    def improve(self, refusal: Refusal) -> Refusal:
        """Say if a missing project is known to a peer that is not trusted."""
        name = refusal.project
        if not refusal.is_missing or self._core.index.is_private(name):
            return refusal
        if (peer := self.koi_node.untrusted_peer(name)) is None:
            return refusal
        message = f"{refusal.message}; {peer} has {name}, but is not trusted"
        hint = "if you trust this peer, add it to the setting trusted_nodes"
        return Refusal(name, "peer-not-trusted", message, hint)


def _service_of_peer(request: Request) -> PublicService | None:
    """Return KOI-net for a request of one of its nodes, which name their own URL.

    The others call by address, and `PeerServer` admits them only with `lan` or `cluster`.
    """
    return None if header(request, b"dpip-url") is None else PublicService.KOI_NET
