"""Builds a node: all of its objects, and the applications by the first part of their paths."""

from __future__ import annotations

import time
from dataclasses import dataclass
from functools import cache, partial
from typing import TYPE_CHECKING

from dpip.guard.serving import GuardedBlockstore
from dpip.home import Home
from dpip.ipfs.names.dnslink import DnsLinks
from dpip.mirror.catalog.file_records import OWN_INDEX
from dpip.mirror.files.content_store import rebuild_archive
from dpip.mirror.files.downloads import CHECK_DELAY, Downloader
from dpip.mirror.files.files import Files
from dpip.mirror.files.owner_files import Audience
from dpip.mirror.files.provenance import ProvenanceStore
from dpip.mirror.sync.queue import SyncQueue
from dpip.node import ipfs_content
from dpip.node.access.access_control import AccessControl
from dpip.node.access.fleet_access import FleetAccess
from dpip.node.access.owner import OpenPage, Owner, is_admin, is_owner
from dpip.node.access.private_packages import PackageAccess
from dpip.node.access.visitors import identify
from dpip.node.admin.application import AdminApplication
from dpip.node.admin.operations import GuardQuestions, StateOperations, peer_changes
from dpip.node.admin.settings import Launch, LiveSettings
from dpip.node.background.fleet import LIVE_SETTINGS, Fleet
from dpip.node.endpoints.as_upstream import UpstreamHosts
from dpip.node.endpoints.extra_indexes import ExtraIndexes
from dpip.node.endpoints.package_routes import packages
from dpip.node.endpoints.relay import Relay
from dpip.node.guarding import GuardApplication, Guarding, PeerQuestions
from dpip.node.http.mounts import Dispatcher, LazyApplication
from dpip.node.index import Index
from dpip.node.indexes import CachedIndexes
from dpip.node.lifecycle import Node
from dpip.node.mirroring.node_sync import NodeSync
from dpip.node.monitoring.history import TrafficHistory, sample
from dpip.node.monitoring.metrics import Metrics, RequestMonitor, RequestStats
from dpip.node.monitoring.refusals import Refusals
from dpip.node.monitoring.status import Readiness, Status
from dpip.node.monitoring.supervisor import Supervisor
from dpip.node.network_settings import peer_config
from dpip.node.peer_savings import SavedTotals, build_peer_downloader, counting_hits
from dpip.node.stores import Stores, save_index_url
from dpip.node.web.site import WEB_PATHS, WebSite
from dpip.peers.access import PeerPrivateNames, PeerPrivatePages, RequestSignatures
from dpip.peers.downloads.choose_peers import PeerGraph
from dpip.peers.downloads.peer_blocks import CompressedBlocks
from dpip.peers.koi_node import KoiNode
from dpip.peers.state import PeerDatabase
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from dpip.ipfs.blockstore import Blockstore
    from dpip.ipfs.cid import CID
    from dpip.ipfs.disk.archive_store import ArchiveStore
    from dpip.mirror.catalog.file_records import FileRecord
    from dpip.node.admin.application import Operations
    from dpip.node.background.kubo import KuboConnection
    from dpip.node.http.mounts import Application
    from dpip.peers.downloads.peer_downloads import PeerDownloader
    from dpip.peers.downloads.scores import PeerActivity
    from dpip.settings import Settings
    from dpip.simple.server.asgi import Scope


@dataclass(frozen=True, slots=True)
class _CoreParts:
    """The index, the peers, and the rules about who gets what."""

    settings: Settings
    stored: Stores
    index: Index
    owner: Owner
    access: PackageAccess
    guarding: Guarding
    graph: PeerGraph
    koi_node: KoiNode
    peer_downloads: PeerDownloader
    totals: SavedTotals
    routing: ipfs_content.ContentRouting
    kubo: KuboConnection | None
    hosts: UpstreamHosts

    def is_owner(self, scope: Scope) -> bool:
        return is_owner(self.owner, scope)


@dataclass(frozen=True, slots=True)
class _DownloadParts:
    """The parts that download and serve files."""

    files: Files
    downloader: Downloader
    fleet: Fleet
    provenances: ProvenanceStore
    used: set[str]


@dataclass(frozen=True, slots=True)
class _MonitoringParts:
    """The parts that observe the node and report on it."""

    supervisor: Supervisor
    stats: RequestStats
    readiness: Readiness
    web: WebSite


def build(
    settings: Settings, archives: ArchiveStore | None = None, launch: Launch | None = None
) -> Node:
    """Build the node of a home. Raises UsageError and the errors of `Stores`."""
    core = _build_core(settings, Stores(settings.home, archives))
    downloads = _build_downloads(core)
    monitoring = _build_monitoring(core, downloads.fleet)
    package_mounts, relay = _package_mounts(core, downloads)
    mounts: dict[str, Application] = {
        "koi-net": core.koi_node,
        "fleet": downloads.fleet,
        "admin": _admin(core, downloads, monitoring, launch or Launch()),
        **package_mounts,
        **_ipfs_mounts(core),
        **_monitoring_mounts(core, downloads, monitoring),
    }
    monitoring.stats.routes = frozenset(mounts)
    return Node(
        settings=settings,
        application=RequestMonitor(AccessControl(Dispatcher(mounts), settings), monitoring.stats),
        stored=core.stored,
        index=core.index,
        relay=relay,
        downloader=downloads.downloader,
        koi_node=core.koi_node,
        guarding=core.guarding,
        peer_downloads=core.peer_downloads,
        fleet=downloads.fleet,
        totals=core.totals,
        routing=core.routing,
        used=downloads.used,
        supervisor=monitoring.supervisor,
        readiness=monitoring.readiness,
        web=monitoring.web,
        kubo=core.kubo,
    )


def _build_core(settings: Settings, stored: Stores) -> _CoreParts:
    """Build the parts that depend on each other. Lambdas refer to those that are built later."""
    save_index_url(settings, stored.catalog)
    kubo = _connect_kubo(settings, stored.leaves)
    graph = PeerGraph(
        lambda: koi_node.node,
        settings.peer_networks,
        allowed_keys=lambda name: access.allowed_nodes(name),  # noqa: PLW0108
    )
    database = PeerDatabase(Home(settings.home).peer_database)
    private_names = PeerPrivateNames(stored.state)
    peer_pages = PeerPrivatePages(lambda: koi_node.cache, private_names)
    remote_blocks = kubo.remote_blocks if kubo else None
    index = Index(
        settings,
        stored,
        graph.peers_for_heads,
        peer_pages,
        remote_blocks,
        dial=graph.dial,
    )
    network = peer_config(settings, index, stored.state, private_names)
    signatures = RequestSignatures(lambda: koi_node.node, time.time)
    owner = Owner(settings.home)
    access = PackageAccess(
        settings,
        stored,
        index,
        owner=owner,
        trust=network.trust,
        private_names=private_names,
        signatures=signatures,
    )
    guarding = Guarding(
        settings, stored, index, PeerQuestions(graph, signatures), lambda: koi_node.node
    )
    koi_node = KoiNode(
        network,
        database,
        catalog=stored.catalog,
        pages=index.sources.pages[DEFAULT_SOURCE],
        verdicts=guarding.news.handler,
    )
    totals = SavedTotals(stored.catalog)
    peer_downloads = build_peer_downloader(
        graph, stored.leaves, totals.savings, access.sign, offline=settings.offline
    )
    return _CoreParts(
        settings=settings,
        stored=stored,
        index=index,
        owner=owner,
        access=access,
        guarding=guarding,
        graph=graph,
        koi_node=koi_node,
        peer_downloads=peer_downloads,
        totals=totals,
        routing=ipfs_content.routing(
            settings, stored.leaves, access.public_blocks, network.heads.is_followed
        ),
        kubo=kubo,
        hosts=UpstreamHosts(index, stored.catalog, is_chosen=bool(settings.index_url)),
    )


def _build_downloads(core: _CoreParts) -> _DownloadParts:
    """Build the downloader, which stores files from peers, the fleet or upstream."""
    settings, stored, index = core.settings, core.stored, core.index
    guarding, savings = core.guarding, core.totals.savings
    provenances = ProvenanceStore(stored.catalog, index.files, offline=settings.offline)

    async def on_stored(record: FileRecord) -> None:
        if record.index_url != OWN_INDEX:
            return
        await files.check_metadata(record)
        await provenances.prefetch(record)
        if record.provenance:
            guarding.touched.add(record.project)

    fleet = Fleet(settings, FleetAccess(stored, index, guarding.guard.check), savings, index.leaves)
    index.upstream.exchange = fleet.exchange
    index.peer_files += [core.peer_downloads.stored_files, fleet.stored_files]
    downloader = Downloader(
        upstream=index.files,
        peers=core.peer_downloads,
        fleet=fleet,
        traffic=savings.traffic,
        offline=settings.offline,
        archives=stored.contents.files,
        catalog=stored.catalog,
        now=time.time,
        max_size=settings.max_file_size,
        check_delay=CHECK_DELAY,
        audience=Audience(stored.owner_files, stored.catalog, core.hosts.is_public_index),
        on_stored=on_stored,
        on_invalid=index.forget_page,
        is_private=index.is_private,
    )
    used: set[str] = set()
    files = Files(
        archives=stored.contents.files,
        catalog=stored.catalog,
        downloader=downloader,
        upstream=index.files,
        offline=settings.offline,
        rebuild_archive=partial(rebuild_archive, stored.contents),
        on_use=used.add,
        on_new_hashes=index.forget_page,
    )
    index.filtered.files = files
    return _DownloadParts(files, downloader, fleet, provenances, used)


def _build_monitoring(core: _CoreParts, fleet: Fleet) -> _MonitoringParts:
    """Build the supervisor of background tasks, the request statistics and the web page."""
    supervisor, stats = Supervisor(), RequestStats()
    readiness = Readiness(core.settings, core.index, supervisor)
    traffic = core.totals.savings.traffic

    def peer_activity() -> dict[str, PeerActivity]:
        return fleet.report() | core.peer_downloads.scores.report(
            core.graph.ordered_peers(None), core.koi_node.unreachable_urls()
        )

    web = WebSite(
        core.settings,
        core.stored,
        core.index,
        readiness,
        core.guarding,
        traffic=traffic,
        history=TrafficHistory(
            SyncQueue(core.stored.catalog), partial(sample, traffic, stats), time.time
        ),
        peers=peer_activity,
        identify=partial(identify, core.access, core.owner),
    )
    return _MonitoringParts(supervisor, stats, readiness, web)


def _package_mounts(
    core: _CoreParts, downloads: _DownloadParts
) -> tuple[dict[str, Application], Relay]:
    """Build the applications for installers, uploaders and auditors."""
    mounts = packages(
        core.settings,
        core.stored,
        core.index,
        downloads.files,
        access=core.access,
        provenances=downloads.provenances,
        traffic=core.totals.savings.traffic,
        guarding=core.guarding,
        hosts=core.hosts,
    )
    guards, settings = core.guarding.guards, core.settings
    indexes = CachedIndexes(
        core.index, guards, core.guarding.pages, downloads.files, offline=settings.offline
    )
    relay = Relay(
        settings,
        core.index,
        indexes,
        guards,
        core.hosts,
        own=mounts["upstream"],
        is_owner=core.is_owner,
        counted=partial(counting_hits, traffic=core.totals.savings.traffic),
    )
    return {
        **mounts,
        "upstream": relay,
        "extra": ExtraIndexes(core.index, indexes, core.is_owner),
        "guard": GuardApplication(core.guarding, core.access),
        "osv": LazyApplication(core.guarding.audit),
    }, relay


def _admin(
    core: _CoreParts, downloads: _DownloadParts, monitoring: _MonitoringParts, launch: Launch
) -> Application:
    """Build the admin API, for the owner's commands."""
    guarding = core.guarding
    refusals = Refusals(
        monitoring.stats.recent,
        core.index,
        untrusted_peer=core.koi_node.untrusted_peer,
        withheld=guarding.withheld,
    )
    live = LiveSettings(
        core.settings, launch, {("index",): core.index.follow, LIVE_SETTINGS: downloads.fleet.apply}
    )
    sync = NodeSync(
        core.settings,
        core.stored,
        core.index,
        downloader=downloads.downloader,
        files=downloads.files,
        savings=core.totals.savings,
    )
    questions: Operations = {
        "launch": live.launch,
        "upstream": sync.upstream,
        "refusal": refusals.latest,
        **GuardQuestions(guarding, core.access, downloads.provenances).questions,
    }
    changes: Operations = {
        "reload_settings": live.reload_settings,
        "sync": sync.sync,
        "set_locked_hashes": guarding.set_locked_hashes,
        **StateOperations(core.stored, core.index, guarding).changes,
        **peer_changes(core.koi_node),
    }
    return AdminApplication(questions, changes, partial(is_admin, core.owner))


def _ipfs_mounts(core: _CoreParts) -> dict[str, Application]:
    """Build the IPFS router. The gateway is loaded at its first request."""
    gateways = cache(partial(_gateway_mounts, core))
    return {
        "ipfs": LazyApplication(lambda: gateways()["ipfs"]),
        "ipns": LazyApplication(lambda: gateways()["ipns"]),
        "routing": core.access.blocks(core.routing.full, core.routing.public),
    }


def _gateway_mounts(core: _CoreParts) -> dict[str, Application]:
    """Build the IPFS gateway, for readers and for everybody else."""
    from dpip.ipfs.gateway.server import GatewayApplication

    settings, access, kubo, blocked = core.settings, core.access, core.kubo, core.guarding.content
    dns = None if settings.offline else DnsLinks(settings.dnslink_servers)

    def file_url(root: CID) -> str | None:
        archive = core.stored.contents.published_as(root)
        return None if archive is None else f"/files/{archive.sha256}/{archive.filename}"

    def gateway(blocks: Blockstore) -> GatewayApplication:
        return GatewayApplication(
            GuardedBlockstore(kubo.with_fallback(blocks) if kubo else blocks, blocked),
            ipfs_content.records(settings),
            dns=dns,
            other_url=file_url,
        )

    full, public = gateway(access.reader_blocks), gateway(access.public_blocks)
    return {
        "ipfs": blocked.before(
            access.blocks(CompressedBlocks(full), CompressedBlocks(public), public.forget),
            full.forget,
            public.forget,
        ),
        "ipns": blocked.before(access.blocks(full, public, public.forget)),
    }


def _monitoring_mounts(
    core: _CoreParts, downloads: _DownloadParts, monitoring: _MonitoringParts
) -> dict[str, Application]:
    """Build the health checks, the metrics and the paths of the web page."""
    status = Status(
        core.settings,
        savings=core.totals.savings,
        peers=lambda: core.koi_node.known_nodes + len(downloads.fleet.urls()),
        fleet=downloads.fleet.report,
        upstream=lambda: core.index.upstream.url,
        readiness=monitoring.readiness,
        is_owner=core.is_owner,
        is_reader=core.access.readers.is_allowed,
    )
    return {
        "healthz": status.health,
        "readyz": status.ready,
        "metrics": Metrics(
            settings=core.settings,
            catalog=core.stored.catalog,
            index=core.index,
            downloader=downloads.downloader,
            savings=core.totals.savings,
            stats=monitoring.stats,
            peers=monitoring.web.peers,
            supervisor=monitoring.supervisor,
            guarding=core.guarding,
            readiness=monitoring.readiness,
        ),
        "open": OpenPage(core.owner),
        **dict.fromkeys(WEB_PATHS, monitoring.web),
    }


def _connect_kubo(settings: Settings, blocks: Blockstore) -> KuboConnection | None:
    """Connect to the IPFS daemon if the settings choose one."""
    if settings.engine == "embedded":
        return None
    from dpip.node.background.kubo import KuboConnection, is_chosen

    return KuboConnection(settings, blocks) if is_chosen(settings) else None
