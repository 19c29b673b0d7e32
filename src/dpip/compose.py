"""Builds a node: all of its objects, each from those before it, and the table of routes."""

from __future__ import annotations

import asyncio
import os
import socket
import time
from dataclasses import dataclass
from functools import cache, partial
from hashlib import sha256
from typing import TYPE_CHECKING

from dpip.base.invitation import Invitation
from dpip.cache.files.downloads import Downloader
from dpip.cache.files.files import Files
from dpip.cache.files.provenance import ProvenanceStore
from dpip.cache.files.sources import BucketSource, OriginSource
from dpip.cache.files.traffic import Traffic
from dpip.client.ipc.owner import Owner
from dpip.client.trusted_senders import forget_untrusted
from dpip.features.guard.catalogs import Guards
from dpip.features.guard.policy import Guard, GuardPolicy
from dpip.features.guard.service import Guarding
from dpip.features.mirror.operations import NodeSync
from dpip.features.peers.access import PeerAccess
from dpip.features.peers.configuration import peer_config
from dpip.features.peers.discovery.koi import PeerGraph
from dpip.features.peers.koi_node import KoiConnection, KoiNode
from dpip.features.peers.network import PeerNetwork
from dpip.features.peers.news.database import PeerDatabase
from dpip.features.peers.news.trust import Trust
from dpip.features.peers.port import LIVE_SETTINGS, PeerPort
from dpip.features.peers.transfer.deltas import Recipes
from dpip.features.peers.transfer.exchange import PeerExchange
from dpip.features.peers.transfer.server import PeerServer
from dpip.features.published import content_routing, ipfs_content
from dpip.features.published.kubo import KuboConnection
from dpip.features.team import protocol as team_protocol
from dpip.features.team.client import TeamClient
from dpip.features.team.membership import Membership
from dpip.features.team.server import TeamServer
from dpip.features.team.sources import TeamIndex, TeamSource
from dpip.features.team.stored_rules import Teams
from dpip.features.web.lazy import WEB_PATHS, LazyWebPages
from dpip.features.web.site import WebSite
from dpip.features.web.visitors import identify
from dpip.ipfs.gateway import GatewayServer
from dpip.ipfs.ipns import DnsLinks
from dpip.node.access.access_control import AccessControl
from dpip.node.access.policy import Access, Policy, Route, View
from dpip.node.access.private_packages import PackageAccess
from dpip.node.access.sessions import NodeProof, OpenPage, is_owner
from dpip.node.admin.application import AdminServer
from dpip.node.admin.operations import GuardQuestions, StateOperations, peer_changes, team_questions
from dpip.node.admin.settings import Launch, LiveSettings
from dpip.node.endpoints.packages import PackageHandlers
from dpip.node.index import Index
from dpip.node.lifecycle import TRAFFIC_MARK, Node
from dpip.node.maintenance.schedule import StoreMaintenance
from dpip.node.monitoring.metrics import Metrics, RequestStats
from dpip.node.monitoring.monitor import RequestMonitor
from dpip.node.monitoring.refusals import Refusals
from dpip.node.monitoring.status import Readiness, Status
from dpip.node.pages import Pages
from dpip.node.relay.default_indexes import DefaultIndexes
from dpip.node.relay.relay import Relay
from dpip.node.routing import AND_BELOW, router
from dpip.node.supervisor import Supervisor
from dpip.simple.server.legacy_json import JsonResponses
from dpip.simple.server.page_responses import redirect_to_root
from dpip.simple.server.requests import GET, POST
from dpip.store.catalog.totals import additions, totals
from dpip.store.content_store import rebuild_archive
from dpip.store.owner_files import Audience
from dpip.store.stores import Stores, save_index_url

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.types import ASGIApp

    from dpip.features.peers.koi_node import PeerConfig
    from dpip.features.peers.peer import PeerStatus
    from dpip.ipfs import CID
    from dpip.node.access.policy import Endpoint
    from dpip.node.admin.application import Operations
    from dpip.settings import Settings
    from dpip.simple.server.file_responses import ServeFile
    from dpip.simple.server.responses import Handler


@dataclass(frozen=True, slots=True)
class _CoreParts:
    """The sources of packages, the peers, and the rules about who gets what."""

    settings: Settings
    stored: Stores
    index: Index
    owner: Owner
    access: PackageAccess
    guards: Guards
    koi: KoiConnection
    peer_config: PeerConfig
    peers: PeerNetwork
    traffic: Traffic
    routing: content_routing.ContentRouting
    kubo: KuboConnection | None
    defaults: DefaultIndexes
    stop: asyncio.Event


@dataclass(frozen=True, slots=True)
class _DownloadParts:
    """The parts that download and serve files."""

    files: Files
    downloader: Downloader
    origin: OriginSource
    exchange: PeerExchange
    peer_server: PeerServer
    peer_port: PeerPort
    recipes: Recipes
    provenances: ProvenanceStore
    used: set[str]


@dataclass(frozen=True, slots=True)
class _PageParts:
    """The pages, and the parts that watch them or tell others about them."""

    pages: Pages
    guarding: Guarding
    koi_node: KoiNode
    state: StateOperations
    membership: Membership | None
    peer_list: Callable[[], list[PeerStatus]]


@dataclass(frozen=True, slots=True)
class _PackageParts:
    """The parts that answer package tools."""

    handlers: PackageHandlers
    serve_file: ServeFile
    relay: Relay

    def upstream(self, view: View) -> Endpoint:
        # The owner, whose requests are relayed, is a reader.
        if view.is_reader:
            return self.relay.answer
        return self.handlers.host_paths(self.serve_file, view).answer


@dataclass(frozen=True, slots=True)
class _MonitoringParts:
    """The parts that observe the node and report on it."""

    supervisor: Supervisor
    stats: RequestStats
    readiness: Readiness
    status: Status
    metrics: Metrics
    web: LazyWebPages
    maintenance: StoreMaintenance


def build(
    settings: Settings,
    launch: Launch | None = None,
    supervisor: Supervisor | None = None,
) -> Node:
    """Build the node of a home. Raises UsageError and the errors of `Stores`.

    `supervisor` decides when the background tasks run; by default, each on its own schedule.
    """
    core = _build_core(settings, Stores(settings.home))
    downloads = _build_downloads(core)
    paging = _build_pages(core, downloads)
    policy = Policy(
        core.access,
        paging.guarding,
        core.owner,
        paging.pages,
        downloads.files,
        with_remote=core.kubo.with_fallback if core.kubo else lambda blocks: blocks,
        require_rules=paging.membership.require_rules if paging.membership else None,
    )
    packages = _build_packages(core, downloads, paging, policy)
    monitoring = _build_monitoring(core, downloads, paging, supervisor or Supervisor())
    admin = _build_admin(core, downloads, paging, monitoring, launch or Launch())
    gateway = cache(partial(_gateway, core, policy))
    routes = _routes(core, downloads, paging, packages, monitoring, gateway=gateway, admin=admin)
    monitoring.stats.routes = frozenset(route.first_segment for route in routes)
    return Node(
        settings=settings,
        routes=routes,
        application=_application(settings, routes, policy, monitoring.stats, gateway),
        stored=core.stored,
        index=core.index,
        pages=paging.pages,
        relay=packages.relay,
        downloader=downloads.downloader,
        koi_node=paging.koi_node,
        guarding=paging.guarding,
        peers=core.peers,
        peer_port=downloads.peer_port,
        recipes=downloads.recipes,
        traffic=core.traffic,
        routing=core.routing,
        used=downloads.used,
        supervisor=monitoring.supervisor,
        readiness=monitoring.readiness,
        maintenance=monitoring.maintenance,
        web=monitoring.web,
        kubo=core.kubo,
        membership=paging.membership,
        stop=core.stop,
    )


def _routes(
    core: _CoreParts,
    downloads: _DownloadParts,
    paging: _PageParts,
    packages: _PackageParts,
    monitoring: _MonitoringParts,
    *,
    gateway: Callable[[View], Handler],
    admin: AdminServer,
) -> tuple[Route, ...]:
    """Return the table of routes: every path that a node answers, with its access rule."""
    built, status, web = packages.handlers, monitoring.status, monitoring.web

    def json_api(view: View) -> Endpoint:
        return JsonResponses(view.pages).answer

    def content_router(view: View) -> Handler:
        return core.routing.router(for_reader=view.is_reader).answer

    def team(_: View) -> Handler:
        return _team_server(core, paging).answer

    def of_upload(view: View) -> Endpoint:
        return built.attestations(view).of_upload

    def of_download(view: View) -> Endpoint:
        return built.attestations(view).of_download

    return (
        # Packages
        Route("/simple/", GET, Access.PROJECTS, lambda view: built.pages(view).root),
        Route("/simple/{name:rest}", GET, Access.PROJECTS, lambda view: built.pages(view).project),
        Route("/files/{key}/{filename:rest}", GET, Access.FILES, built.archives),
        Route("/upstream/{location:rest}", GET, Access.PROJECTS, packages.upstream),
        Route("/simple", GET, Access.PROJECTS, lambda _: redirect_to_root),
        Route("/packages/{key}/{filename:rest}", GET, Access.FILES, built.archives),
        Route("/pypi/{name}/json", GET, Access.PROJECTS, json_api),
        Route("/pypi/{name}/{version}/json", GET, Access.PROJECTS, json_api),
        Route("/integrity/{filename}", GET, Access.PROJECTS, of_upload),
        Route("/integrity/{key}/{filename:rest}", GET, Access.FILE_FACTS, of_download),
        Route(f"/legacy{AND_BELOW}", None, Access.OWN_LOGIN, lambda _: built.uploads().answer),
        # IPFS
        Route(f"/ipfs{AND_BELOW}", None, Access.BLOCKS, gateway),
        Route(f"/ipns{AND_BELOW}", None, Access.BLOCKS, gateway),
        Route(f"/routing{AND_BELOW}", None, Access.BLOCKS, content_router),
        # Peers
        Route(f"/koi-net{AND_BELOW}", None, Access.OWN_LOGIN, lambda _: paging.koi_node.answer),
        Route(f"/peer{AND_BELOW}", None, Access.OWN_LOGIN, lambda _: downloads.peer_server.answer),
        Route(team_protocol.PATH, POST, Access.OWN_LOGIN, team),
        # The owner and operators
        Route("/admin/{name}", None, Access.ADMIN, lambda _: admin.answer),
        Route(f"/proof{AND_BELOW}", None, Access.ANYONE, lambda _: NodeProof(core.owner).answer),
        Route(f"/healthz{AND_BELOW}", None, Access.ANYONE, lambda _: status.health),
        Route(f"/readyz{AND_BELOW}", None, Access.ANYONE, lambda _: status.ready),
        Route(f"/metrics{AND_BELOW}", None, Access.ANYONE, lambda _: monitoring.metrics.answer),
        Route(f"/open{AND_BELOW}", None, Access.OWN_LOGIN, lambda _: OpenPage(core.owner).answer),
        *(
            Route(f"/{path}{AND_BELOW}", GET, Access.OWN_LOGIN, lambda _: web.answer)
            for path in WEB_PATHS
        ),
    )


def _application(
    settings: Settings,
    routes: tuple[Route, ...],
    policy: Policy,
    stats: RequestStats,
    gateway: Callable[[View], Handler],
) -> ASGIApp:
    """Return the routes as one application, with what holds for all requests around each."""
    on_subdomains = policy.with_valid_logins(policy.protect(Access.BLOCKS, gateway))
    access_control = AccessControl(settings, on_subdomains)

    def serve(handler: Handler) -> ASGIApp:
        checked = partial(access_control.answer, policy.with_valid_logins(handler))
        return RequestMonitor(checked, stats, policy.is_owner)

    return router(routes, policy.protect, serve)


def _build_core(settings: Settings, stored: Stores) -> _CoreParts:
    """Build the index, the rules about who gets what, and the node's part in the network."""
    save_index_url(settings, stored.catalog)
    kubo = KuboConnection(settings, stored, stored.contents) if settings.kubo else None
    koi = KoiConnection()
    listed = Trust.from_settings(settings.trusted_nodes)
    graph = PeerGraph(
        koi.get_node,
        settings.peer_networks,
        is_trusted=listed.trusts,
        has_contact=bool(settings.first_contact),
    )
    team = _choose_team(settings, Teams(stored.state))
    index = Index(settings, stored, graph.peers_for_heads, dial=graph.dial, team=team)
    network = peer_config(settings, index, stored.state)
    owner = Owner(settings.home)
    access = PackageAccess(settings, stored, index, owner=owner)
    guard = Guard(
        GuardPolicy(settings, stored.state),
        stored.catalog,
        lambda name: index.routes().source_of(name),
        lambda: index.upstream.url,
    )
    # The settings may have changed since the last run. A full disk must not stop the node.
    forget_untrusted(settings, stored).exception()
    return _CoreParts(
        settings=settings,
        stored=stored,
        index=index,
        owner=owner,
        access=access,
        guards=Guards(guard),
        koi=koi,
        peer_config=network,
        peers=PeerNetwork(graph, settings.timeouts),
        traffic=Traffic.decode(stored.catalog.get_mark(TRAFFIC_MARK) or ""),
        routing=content_routing.routing(
            settings, access.reader_blocks, access.public_blocks, network.heads.is_followed
        ),
        kubo=kubo,
        defaults=DefaultIndexes(index, stored.catalog, is_chosen=bool(settings.index_url)),
        stop=asyncio.Event(),
    )


def _choose_team(settings: Settings, teams: Teams) -> TeamIndex | None:
    """Let the stored rules of the team in the settings hold, and return its index."""
    invitation = Invitation.parse(settings.team) if settings.team else None
    teams.choose(invitation.key if invitation else "")
    return TeamIndex(TeamClient(invitation, settings)) if invitation else None


def _machine(settings: Settings) -> str:
    """Return by what a member is known to its team. Several homes may be on one machine."""
    return f"{socket.gethostname()} #{sha256(os.fsencode(settings.home)).hexdigest()[:4]}"


def _team_server(core: _CoreParts, paging: _PageParts) -> TeamServer:
    """Build what answers the members of this node's team."""
    pages, key = paging.pages, paging.koi_node.key
    return TeamServer(core.settings, core.stored, core.index, paging.guarding, pages=pages, key=key)


def _build_downloads(core: _CoreParts) -> _DownloadParts:
    """Build the downloader, which stores files from the bucket, peers, the team or upstream."""
    settings, stored, index = core.settings, core.stored, core.index
    recipes = Recipes(stored.leaves, core.access.public_blocks.has)
    shared = PeerAccess(stored, index, core.guards.main.check)
    peers = PeerExchange(
        core.peers,
        shared,
        recipes,
        traffic=core.traffic,
        folder=stored.home.fleet,
        leaves=index.leaves,
    )
    origin = OriginSource(index.files, settings.offline)
    team = [TeamSource(index.team, index.is_private)] if index.team else []
    downloader = Downloader(
        sources=[BucketSource(stored.contents.files, index.is_private), peers, *team, origin],
        traffic=core.traffic,
        audience=Audience(
            stored.owner_files,
            stored.catalog,
            core.defaults.is_public_index,
            index.private_files.add_download,
        ),
        archives=stored.contents.files,
        catalog=stored.catalog,
        now=time.time,
        max_size=settings.max_file_size,
        timeouts=settings.timeouts,
    )
    used: set[str] = set()
    files = Files(
        archives=stored.contents.files,
        catalog=stored.catalog,
        downloader=downloader,
        upstream=index.files,
        offline=settings.offline,
        timeouts=settings.timeouts,
        rebuild_archive=partial(rebuild_archive, stored.contents),
        on_use=used.add,
        share_metadata=peers.metadata,
    )
    provenances = ProvenanceStore(stored.catalog, index.files, offline=settings.offline)
    for follow_up in (files.check_metadata, provenances.prefetch):
        downloader.after_storing(follow_up)
    server = PeerServer(core.peers, peers.contents, shared, recipes)
    port = PeerPort(settings, core.peers, server.on_peer_port)
    return _DownloadParts(
        files, downloader, origin, peers, server, port, recipes, provenances, used
    )


def _build_pages(core: _CoreParts, downloads: _DownloadParts) -> _PageParts:
    """Build the pages, which peers may send, and the node's part in the network and in a team."""
    settings, stored, index = core.settings, core.stored, core.index
    pages = Pages(
        settings, stored, index, core.guards, peers=downloads.exchange, files=downloads.files
    )
    guarding = Guarding(
        settings, stored, index, core.guards, pages, node=core.koi.get_node, stop=core.stop
    )
    koi_node = KoiNode(
        core.peer_config,
        PeerDatabase(stored.home.peer_database),
        core.koi,
        catalog=stored.catalog,
        pages=pages.upstream,
        verdicts=guarding.news.handler,
        timeouts=settings.timeouts,
    )
    state = StateOperations(stored, index, pages, guarding)
    membership = None
    if index.team is not None:
        membership = Membership(
            index.team.client,
            Teams(stored.state),
            state.reload_rules,
            guarding.holdings_for_team,
            _machine(settings),
            timeouts=settings.timeouts,
        )

    def peer_list() -> list[PeerStatus]:
        return core.peers.report(koi_node.delivery_problems())

    return _PageParts(pages, guarding, koi_node, state, membership, peer_list)


def _build_packages(
    core: _CoreParts, downloads: _DownloadParts, paging: _PageParts, policy: Policy
) -> _PackageParts:
    """Build what answers package tools: the node's own index, and the relay to all others."""
    settings, index = core.settings, core.index
    handlers = PackageHandlers(
        settings,
        core.stored,
        index,
        paging.pages,
        downloads.files,
        downloads.provenances,
        core.guards.main,
        core.defaults,
        core.traffic,
        policy.is_owner,
    )
    serve_file = policy.protect(Access.FILES, handlers.archives)
    relay = Relay(
        settings,
        index,
        paging.pages,
        core.guards,
        core.defaults,
        files=downloads.files,
        own=handlers.host_paths(serve_file, policy.readers),
        is_owner=policy.is_owner,
        traffic=core.traffic,
    )
    return _PackageParts(handlers, serve_file, relay)


def _build_monitoring(
    core: _CoreParts, downloads: _DownloadParts, paging: _PageParts, supervisor: Supervisor
) -> _MonitoringParts:
    """Build the health checks, the metrics, the maintenance of the store and the web page."""
    settings, index = core.settings, core.index
    stats = RequestStats(traffic=core.traffic)
    readiness = Readiness(settings, index, supervisor)
    status = Status(
        settings,
        traffic=core.traffic,
        peers=paging.peer_list,
        upstream=lambda: index.upstream.url,
        is_restricted=index.is_restricted,
        readiness=readiness,
        is_owner=partial(is_owner, core.owner),
        is_reader=core.access.readers.is_allowed,
    )
    metrics = Metrics(
        settings=settings,
        catalog=core.stored.catalog,
        index=index,
        pages=paging.pages,
        origin=downloads.origin,
        traffic=core.traffic,
        stats=stats,
        peers=paging.peer_list,
        supervisor=supervisor,
        guarding=paging.guarding,
        readiness=readiness,
    )
    maintenance = StoreMaintenance(
        settings, partial(totals, core.stored.catalog), partial(additions, core.stored.catalog)
    )
    site = WebSite(
        settings,
        core.stored,
        index,
        readiness,
        paging.guarding,
        traffic=core.traffic,
        peers=paging.peer_list,
        identify=partial(identify, core.access, core.owner),
        store_use=maintenance.use,
        membership=paging.membership,
        stop=core.stop,
    )
    web = LazyWebPages(site)
    return _MonitoringParts(supervisor, stats, readiness, status, metrics, web, maintenance)


def _build_admin(
    core: _CoreParts,
    downloads: _DownloadParts,
    paging: _PageParts,
    monitoring: _MonitoringParts,
    launch: Launch,
) -> AdminServer:
    """Build the admin API, for the owner's commands."""
    guarding = paging.guarding
    refusals = Refusals(
        monitoring.stats.recent,
        core.index,
        core.stored,
        mirrored=paging.pages.mirrored,
        untrusted_peer=paging.koi_node.untrusted_peer,
        withheld=guarding.withheld,
        timeouts=core.settings.timeouts,
    )

    def change_peers(settings: Settings) -> None:
        downloads.peer_port.apply(settings)
        forget_untrusted(settings, core.stored)

    appliers = {("followed_indexes",): paging.pages.follow, LIVE_SETTINGS: change_peers}
    live = LiveSettings(core.settings, launch, appliers)
    sync = NodeSync(
        core.settings,
        core.stored,
        core.index,
        pages=paging.pages,
        downloader=downloads.downloader,
        files=downloads.files,
        traffic=core.traffic,
    )
    about_guard = GuardQuestions(guarding)

    async def stop() -> None:
        core.stop.set()

    questions: Operations = {
        "launch": live.launch,
        "settings": live.in_force,
        "upstream": sync.upstream,
        "refusal": refusals.latest,
        "withheld": refusals.withheld,
        "store": partial(asyncio.to_thread, monitoring.maintenance.use),
        **about_guard.questions,
        **team_questions(paging.koi_node, paging.membership, core.stored.state),
    }
    changes: Operations = {
        "reload_settings": live.reload_settings,
        "stop": stop,
        "sync": sync.sync,
        "blocked_among": about_guard.blocked_among,  # too long for a GET
        "set_locked_hashes": guarding.set_locked_hashes,
        **paging.state.changes,
        **peer_changes(paging.koi_node, lambda: forget_untrusted(live.current, core.stored)),
    }
    return AdminServer(questions, changes)


def _gateway(core: _CoreParts, policy: Policy, view: View) -> Handler:
    """Build the IPFS gateway."""
    settings = core.settings

    def file_url(root: CID) -> str | None:
        archive = core.stored.contents.published_as(root)
        return None if archive is None else f"/files/{archive.sha256}/{archive.filename}"

    gateway = GatewayServer(
        view.blocks,
        ipfs_content.records(settings),
        dns=None if settings.offline else DnsLinks(settings.dnslink_servers),
        other_url=file_url,
    )
    policy.on_hidden_blocks(gateway.forget)
    return gateway.answer
