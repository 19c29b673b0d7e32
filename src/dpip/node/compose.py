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

from dpip.guard.audit import AuditApplication
from dpip.index.files.downloads import Downloader
from dpip.index.files.files import Files
from dpip.index.files.provenance import ProvenanceStore
from dpip.index.files.sources import BucketSource, OriginSource
from dpip.index.files.traffic import Traffic
from dpip.invitation import Invitation
from dpip.ipc.owner import Owner
from dpip.ipfs.gateway.server import GatewayApplication
from dpip.ipfs.names.dnslink import DnsLinks
from dpip.node.access.access_control import AccessControl
from dpip.node.access.error_answers import hiding_urls
from dpip.node.access.peer_access import PeerAccess
from dpip.node.access.policy import Access, Policy, Route, View
from dpip.node.access.private_packages import PackageAccess
from dpip.node.access.sessions import NodeProof, OpenPage, is_owner
from dpip.node.access.visitors import identify
from dpip.node.admin.application import AdminApplication
from dpip.node.admin.mirror_sync import NodeSync
from dpip.node.admin.operations import GuardQuestions, StateOperations, peer_changes, team_questions
from dpip.node.admin.settings import Launch, LiveSettings
from dpip.node.endpoints.as_upstream import UpstreamHosts
from dpip.node.endpoints.guard_questions import GuardApplication
from dpip.node.endpoints.packages import PackageApplications
from dpip.node.endpoints.relay import Relay
from dpip.node.endpoints.stored_files import counting_hits
from dpip.node.endpoints.team import TeamApplication
from dpip.node.guarding import Guarding, PeerQuestions
from dpip.node.http.mounts import mount
from dpip.node.index import Index
from dpip.node.indexes import CachedIndexes
from dpip.node.lifecycle import TRAFFIC_MARK, Node
from dpip.node.maintenance.schedule import StoreMaintenance
from dpip.node.monitoring.metrics import Metrics, RequestMonitor, RequestStats
from dpip.node.monitoring.refusals import Refusals
from dpip.node.monitoring.status import Readiness, Status
from dpip.node.network_settings import peer_config
from dpip.node.page_writes import PageWrites
from dpip.node.peer_port import LIVE_SETTINGS, PeerPort
from dpip.node.supervisor import Supervisor
from dpip.node.web.lazy import WEB_PATHS, LazyWebApplication
from dpip.node.web.site import WebSite
from dpip.peers.discovery.koi import PeerGraph
from dpip.peers.koi_node import KoiConnection, KoiNode
from dpip.peers.network import PeerNetwork
from dpip.peers.news.database import PeerDatabase
from dpip.peers.news.trust import Trust
from dpip.peers.signatures import RequestSignatures
from dpip.peers.transfer.deltas import Recipes
from dpip.peers.transfer.exchange import PeerExchange
from dpip.peers.transfer.server import PeerServer
from dpip.published import ipfs_content
from dpip.published.kubo import KuboConnection
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.simple.server.legacy_json import LegacyJsonApplication, PackagesApplication
from dpip.store.catalog.totals import additions, totals
from dpip.store.content_store import rebuild_archive
from dpip.store.owner_files import Audience
from dpip.store.stores import Stores, save_index_url
from dpip.store.teams import Teams
from dpip.team.client import TeamClient
from dpip.team.membership import Membership
from dpip.team.sources import TeamIndex, TeamSource

if TYPE_CHECKING:
    from dpip.ipfs.cid import CID
    from dpip.ipfs.disk.archive_store import ArchiveStore
    from dpip.node.admin.application import Operations
    from dpip.node.http.mounts import Application
    from dpip.peers.peer import PeerStatus
    from dpip.settings import Settings


@dataclass(frozen=True, slots=True)
class _CoreParts:
    """The index, the peers, and the rules about who gets what."""

    settings: Settings
    stored: Stores
    index: Index
    owner: Owner
    access: PackageAccess
    guarding: Guarding
    page_writes: PageWrites
    koi_node: KoiNode
    peers: PeerNetwork
    traffic: Traffic
    routing: ipfs_content.ContentRouting
    kubo: KuboConnection | None
    hosts: UpstreamHosts
    state: StateOperations
    membership: Membership | None
    stop: asyncio.Event

    def peer_list(self) -> list[PeerStatus]:
        return self.peers.report(self.koi_node.delivery_problems())


@dataclass(frozen=True, slots=True)
class _DownloadParts:
    """The parts that download and serve files."""

    files: Files
    downloader: Downloader
    origin: OriginSource
    peer_server: PeerServer
    peer_port: PeerPort
    recipes: Recipes
    provenances: ProvenanceStore
    used: set[str]


@dataclass(frozen=True, slots=True)
class _PackageParts:
    """The parts that answer package tools."""

    applications: PackageApplications
    serve_files: Application
    relay: Relay

    def upstream(self, view: View) -> Application:
        # The owner, whose requests are relayed, is a reader.
        if view.is_reader:
            return self.relay
        return self.applications.as_upstream(self.serve_files, view)


@dataclass(frozen=True, slots=True)
class _MonitoringParts:
    """The parts that observe the node and report on it."""

    supervisor: Supervisor
    stats: RequestStats
    readiness: Readiness
    status: Status
    metrics: Metrics
    web: LazyWebApplication
    maintenance: StoreMaintenance


def build(
    settings: Settings,
    archives: ArchiveStore | None = None,
    launch: Launch | None = None,
    supervisor: Supervisor | None = None,
) -> Node:
    """Build the node of a home. Raises UsageError and the errors of `Stores`.

    `supervisor` decides when the background tasks run; by default, each on its own schedule.
    """
    core = _build_core(settings, Stores(settings.home, archives))
    downloads = _build_downloads(core)
    policy = Policy(
        core.access,
        core.guarding,
        core.owner,
        downloads.files,
        with_remote=core.kubo.with_fallback if core.kubo else lambda blocks: blocks,
        require_rules=core.membership.require_rules if core.membership else None,
    )
    packages = _build_packages(core, downloads, policy)
    monitoring = _build_monitoring(core, downloads, supervisor or Supervisor())
    admin = _build_admin(core, downloads, monitoring, launch or Launch())
    routes = _routes(core, downloads, packages, monitoring, policy=policy, admin=admin)
    mounts = {route.path: policy.protect(route.access, route.build) for route in routes}
    monitoring.stats.routes = frozenset(mounts)
    checked = AccessControl(policy.with_valid_logins(mount(mounts)), settings)
    return Node(
        settings=settings,
        routes=routes,
        application=hiding_urls(RequestMonitor(checked, monitoring.stats), policy.is_owner),
        stored=core.stored,
        index=core.index,
        relay=packages.relay,
        downloader=downloads.downloader,
        koi_node=core.koi_node,
        guarding=core.guarding,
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
        membership=core.membership,
        stop=core.stop,
    )


def _routes(
    core: _CoreParts,
    downloads: _DownloadParts,
    packages: _PackageParts,
    monitoring: _MonitoringParts,
    *,
    policy: Policy,
    admin: Application,
) -> tuple[Route, ...]:
    """Return the table of routes: every path that a node answers, with its access rule."""
    built, routing = packages.applications, core.routing
    gateway = cache(partial(_gateway, core, policy))
    return (
        # Packages
        Route("simple", Access.PROJECTS, built.pages),
        Route("files", Access.FILES, built.archives),
        Route("packages", Access.PROJECTS, lambda _: PackagesApplication(packages.serve_files)),
        Route("pypi", Access.PROJECTS, lambda view: LegacyJsonApplication(view.pages)),
        Route("upstream", Access.PROJECTS, packages.upstream),
        Route("integrity", Access.FILE_FACTS, built.attestations),
        Route("legacy", Access.OWN_LOGIN, built.uploads),
        Route("osv", Access.ANYONE, lambda _: AuditApplication(core.guarding.policy)),
        # IPFS
        Route("ipfs", Access.BLOCKS, gateway),
        Route("ipns", Access.BLOCKS, gateway),
        Route("routing", Access.BLOCKS, lambda view: routing.router(for_reader=view.is_reader)),
        # Peers
        Route("koi-net", Access.OWN_LOGIN, lambda _: core.koi_node),
        Route("peer", Access.OWN_LOGIN, lambda _: downloads.peer_server),
        Route("guard", Access.PEERS, lambda _: GuardApplication(core.guarding, core.access)),
        Route("team", Access.OWN_LOGIN, lambda _: _team_application(core)),
        # The owner and operators
        Route("admin", Access.ADMIN, lambda _: admin),
        Route("proof", Access.ANYONE, lambda _: NodeProof(core.owner)),
        Route("healthz", Access.ANYONE, lambda _: monitoring.status.health),
        Route("readyz", Access.ANYONE, lambda _: monitoring.status.ready),
        Route("metrics", Access.ANYONE, lambda _: monitoring.metrics),
        Route("open", Access.OWN_LOGIN, lambda _: OpenPage(core.owner)),
        *(Route(path, Access.OWN_LOGIN, lambda _: monitoring.web) for path in WEB_PATHS),
    )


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
    signatures = RequestSignatures(koi.get_node, time.time)
    teams = Teams(stored.state)
    team = _choose_team(settings, teams)
    index = Index(settings, stored, graph.peers_for_heads, dial=graph.dial, team=team)
    network = peer_config(settings, index, stored.state)
    owner = Owner(settings.home)
    access = PackageAccess(
        settings, stored, index, owner=owner, trust=network.trust, signatures=signatures
    )
    page_writes, questions = PageWrites(), PeerQuestions(graph, signatures)
    stop = asyncio.Event()
    guarding = Guarding(
        settings, stored, index, questions, koi.get_node, page_writes=page_writes, stop=stop
    )
    koi_node = KoiNode(
        network,
        PeerDatabase(stored.home.peer_database),
        koi,
        catalog=stored.catalog,
        pages=index.sources.pages[DEFAULT_SOURCE],
        verdicts=guarding.news.handler,
        timeouts=settings.timeouts,
    )
    state = StateOperations(stored, index, guarding)
    membership = None
    if team is not None:
        copies, machine = guarding.holdings_for_team, _machine(settings)
        membership = Membership(
            team.client, teams, state.reload_rules, copies, machine, timeouts=settings.timeouts
        )
    return _CoreParts(
        settings=settings,
        stored=stored,
        index=index,
        owner=owner,
        access=access,
        guarding=guarding,
        page_writes=page_writes,
        koi_node=koi_node,
        peers=PeerNetwork(graph, settings.timeouts, graph.own_url),
        traffic=Traffic.decode(stored.catalog.get_mark(TRAFFIC_MARK) or ""),
        routing=ipfs_content.routing(
            settings, access.reader_blocks, access.public_blocks, network.heads.is_followed
        ),
        kubo=kubo,
        hosts=UpstreamHosts(index, stored.catalog, is_chosen=bool(settings.index_url)),
        state=state,
        membership=membership,
        stop=stop,
    )


def _choose_team(settings: Settings, teams: Teams) -> TeamIndex | None:
    """Let the stored rules of the team in the settings hold, and return its index."""
    invitation = Invitation.parse(settings.team) if settings.team else None
    teams.choose(invitation.key if invitation else "")
    return TeamIndex(TeamClient(invitation, settings)) if invitation else None


def _machine(settings: Settings) -> str:
    """Return by what a member is known to its team. Several homes may be on one machine."""
    return f"{socket.gethostname()} #{sha256(os.fsencode(settings.home)).hexdigest()[:4]}"


def _team_application(core: _CoreParts) -> Application:
    """Build what answers the members of this node's team."""
    return TeamApplication(core.settings, core.stored, core.index, core.guarding, core.koi_node.key)


def _build_downloads(core: _CoreParts) -> _DownloadParts:
    """Build the downloader, which stores files from the bucket, peers, the team or upstream."""
    settings, stored, index = core.settings, core.stored, core.index
    guarding, recipes = core.guarding, Recipes(stored.leaves, core.access.public_blocks.has)
    shared = PeerAccess(stored, index, guarding.guard.check)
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
            core.hosts.is_public_index,
            index.private_files.add_download,
        ),
        archives=stored.contents.files,
        catalog=stored.catalog,
        now=time.time,
        max_size=settings.max_file_size,
        timeouts=settings.timeouts,
        on_invalid=index.forget_page,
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
        on_new_hashes=index.forget_page,
        share_metadata=peers.metadata,
    )
    provenances = ProvenanceStore(stored.catalog, index.files, offline=settings.offline)
    for follow_up in (files.check_metadata, provenances.prefetch, guarding.note_download):
        downloader.after_storing(follow_up)
    index.connect(pages=peers.if_connected, stored_at_peers=peers.stored_files, files=files)
    server = PeerServer(core.peers, peers.contents, shared, recipes)
    port = PeerPort(settings, core.peers, server.on_peer_port)
    return _DownloadParts(files, downloader, origin, server, port, recipes, provenances, used)


def _build_packages(core: _CoreParts, downloads: _DownloadParts, policy: Policy) -> _PackageParts:
    """Build what answers package tools: the node's own index, and the relay to all others."""
    settings, index, guarding = core.settings, core.index, core.guarding
    applications = PackageApplications(
        settings,
        core.stored,
        index,
        downloads.files,
        downloads.provenances,
        guarding.guard,
        core.hosts,
        core.traffic,
        policy.is_owner,
    )
    serve_files = policy.protect(Access.FILES, applications.archives)
    indexes = CachedIndexes(
        index, guarding.guards, guarding.pages, downloads.files, offline=settings.offline
    )
    relay = Relay(
        settings,
        index,
        indexes,
        guarding.guards,
        core.hosts,
        writes=core.page_writes,
        own=applications.as_upstream(serve_files, policy.readers),
        is_owner=policy.is_owner,
        counted=partial(counting_hits, traffic=core.traffic),
    )
    return _PackageParts(applications, serve_files, relay)


def _build_monitoring(
    core: _CoreParts, downloads: _DownloadParts, supervisor: Supervisor
) -> _MonitoringParts:
    """Build the health checks, the metrics, the maintenance of the store and the web page."""
    settings, index = core.settings, core.index
    stats = RequestStats(traffic=core.traffic)
    readiness = Readiness(settings, index, supervisor)
    status = Status(
        settings,
        traffic=core.traffic,
        peers=core.peer_list,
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
        origin=downloads.origin,
        traffic=core.traffic,
        stats=stats,
        peers=core.peer_list,
        supervisor=supervisor,
        guarding=core.guarding,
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
        core.guarding,
        traffic=core.traffic,
        peers=core.peer_list,
        identify=partial(identify, core.access, core.owner),
        store_use=maintenance.use,
        membership=core.membership,
        stop=core.stop,
    )
    web = LazyWebApplication(site)
    return _MonitoringParts(supervisor, stats, readiness, status, metrics, web, maintenance)


def _build_admin(
    core: _CoreParts, downloads: _DownloadParts, monitoring: _MonitoringParts, launch: Launch
) -> Application:
    """Build the admin API, for the owner's commands."""
    guarding = core.guarding
    refusals = Refusals(
        monitoring.stats.recent,
        core.index,
        core.stored,
        untrusted_peer=core.koi_node.untrusted_peer,
        withheld=guarding.withheld,
        timeouts=core.settings.timeouts,
    )
    live = LiveSettings(
        core.settings,
        launch,
        {("followed_indexes",): core.index.follow, LIVE_SETTINGS: downloads.peer_port.apply},
    )
    sync = NodeSync(
        core.settings,
        core.stored,
        core.index,
        downloader=downloads.downloader,
        files=downloads.files,
        traffic=core.traffic,
    )
    about_guard = GuardQuestions(guarding, downloads.provenances)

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
        **team_questions(core.koi_node, core.membership, core.stored.state),
    }
    changes: Operations = {
        "reload_settings": live.reload_settings,
        "stop": stop,
        "sync": sync.sync,
        "blocked_among": about_guard.blocked_among,  # too long for a GET
        "set_locked_hashes": guarding.set_locked_hashes,
        **core.state.changes,
        **peer_changes(core.koi_node),
    }
    return AdminApplication(questions, changes)


def _gateway(core: _CoreParts, policy: Policy, view: View) -> Application:
    """Build the IPFS gateway."""
    settings = core.settings

    def file_url(root: CID) -> str | None:
        archive = core.stored.contents.published_as(root)
        return None if archive is None else f"/files/{archive.sha256}/{archive.filename}"

    gateway = GatewayApplication(
        view.blocks,
        ipfs_content.records(settings),
        dns=None if settings.offline else DnsLinks(settings.dnslink_servers),
        other_url=file_url,
    )
    policy.on_hidden_blocks(gateway.forget)
    return gateway
