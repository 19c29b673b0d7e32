"""Builds a node: all of its objects, and the applications by the first part of their paths."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING

from dpip.guard.serving import GuardedBlockstore
from dpip.ipfs.gateway.server import GatewayApplication
from dpip.ipfs.names.dnslink import DnsLinks
from dpip.mirror.files.content_store import rebuild_archive
from dpip.mirror.files.downloads import CHECK_DELAY, Downloader
from dpip.mirror.files.files import Files
from dpip.mirror.files.provenance import ProvenanceStore
from dpip.mirror.sync.queue import SyncQueue
from dpip.node import ipfs_content
from dpip.node.access.access_control import AccessControl
from dpip.node.access.fleet_access import FleetAccess
from dpip.node.access.owner import OpenPage, Owner, is_owner
from dpip.node.access.private_packages import PackageAccess
from dpip.node.access.visitors import identify
from dpip.node.background.fleet import Fleet
from dpip.node.endpoints.extra_indexes import ExtraIndexes
from dpip.node.endpoints.package_routes import packages
from dpip.node.guarding import GuardApplication, Guarding, PeerQuestions
from dpip.node.http.mounts import Dispatcher, LazyApplication
from dpip.node.index import Index
from dpip.node.lifecycle import Node
from dpip.node.monitoring.history import TrafficHistory, sample
from dpip.node.monitoring.metrics import Metrics, RequestMonitor, RequestStats
from dpip.node.monitoring.refusals import Refusals
from dpip.node.monitoring.status import Readiness, Status
from dpip.node.monitoring.supervisor import Supervisor
from dpip.node.network_settings import peer_config
from dpip.node.peer_savings import SavedTotals, build_peer_downloader
from dpip.node.stores import open_home, save_index_url
from dpip.node.web.site import WEB_PATHS, WebSite
from dpip.peers.access import PeerPrivateNames, PeerPrivatePages, RequestSignatures
from dpip.peers.downloads.choose_peers import PeerGraph
from dpip.peers.downloads.peer_blocks import CompressedBlocks
from dpip.peers.koi_node import KoiNode
from dpip.peers.state import PeerDatabase, recover_guardians
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from dpip.guard.serving import BlockedContent
    from dpip.ipfs.blockstore import Blockstore
    from dpip.ipfs.disk.archive_store import ArchiveStore
    from dpip.mirror.catalog.catalog import FileRecord
    from dpip.mirror.files.traffic import Traffic
    from dpip.node.background.kubo import KuboConnection
    from dpip.node.http.mounts import Application
    from dpip.node.stores import Stores
    from dpip.peers.downloads.peer_downloads import PeerDownloader
    from dpip.settings import Settings


def build(settings: Settings, archives: ArchiveStore | None = None) -> Node:
    """Build the node of a home. Raises UsageError and the errors of `open_home`."""
    stored = open_home(settings.home, archives)
    save_index_url(settings, stored.catalog)
    kubo = _kubo(settings, stored.leaves)
    graph = PeerGraph(
        lambda: koi_node.node,
        settings.peer_networks,
        allowed_keys=lambda name: access.allowed_nodes(name),  # noqa: PLW0108 - defined below
    )
    database = PeerDatabase(settings.home / "koi" / "ledger.sqlite3", repair=True)
    recover_guardians(database, settings.home / "koi")
    private_names = PeerPrivateNames(database)
    peer_pages = PeerPrivatePages(lambda: koi_node.cache, private_names)
    remote_blocks = kubo.remote_blocks if kubo else None
    index = Index(
        settings,
        stored,
        graph.peers_for_heads,
        peer_pages,
        remote_blocks,
        peer_files=lambda record: peer_downloads.stored_files(record),  # noqa: PLW0108 - see above
        dial=graph.dial,
    )
    network = peer_config(settings, index, database, private_names)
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
    provenances = ProvenanceStore(stored.catalog, index.files, offline=settings.offline)

    async def on_stored(record: FileRecord) -> None:
        await files.check_metadata(record)
        await provenances.prefetch(record)
        if record.provenance:
            guarding.touched.add(record.project)

    fleet = Fleet(settings, FleetAccess(stored, index, guarding.guard.check), totals.savings)
    index.upstream.exchange = fleet.exchange
    traffic = totals.savings.traffic
    downloader = _downloader(
        settings, stored, index, peer_downloads, on_stored, fleet=fleet, traffic=traffic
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
    supervisor, stats = Supervisor(), RequestStats()
    readiness = Readiness(settings, index, supervisor)
    status = Status(
        settings,
        savings=totals.savings,
        peers=lambda: koi_node.known_nodes + len(fleet.urls()),
        upstream=lambda: index.upstream.url,
        readiness=readiness,
        is_owner=lambda scope: is_owner(owner, scope),
        is_reader=access.readers.is_allowed,
    )
    routing = ipfs_content.routing(
        settings, stored.leaves, access.public_blocks, network.heads.is_followed
    )
    web = WebSite(
        settings,
        stored,
        index,
        readiness,
        guarding,
        traffic=traffic,
        history=TrafficHistory(
            SyncQueue(stored.catalog), partial(sample, traffic, stats), time.time
        ),
        peers=lambda: (
            fleet.report()
            | peer_downloads.scores.report(graph.ordered_peers(None), koi_node.unreachable_urls())
        ),
        identify=partial(identify, access, owner),
    )
    mounts: dict[str, Application] = {
        "koi-net": koi_node,
        "fleet": fleet,
        **packages(
            settings,
            stored,
            index,
            files,
            access=access,
            provenances=provenances,
            traffic=traffic,
            guarding=guarding,
        ),
        **_content(settings, stored, kubo, access, guarding.content),
        "guard": GuardApplication(guarding, access, provenances, partial(is_owner, owner)),
        "osv": LazyApplication(guarding.audit),
        "routing": access.blocks(routing.full, routing.public),
        "open": OpenPage(owner),
        "healthz": status.health,
        "readyz": status.ready,
        "metrics": Metrics(
            settings=settings,
            catalog=stored.catalog,
            index=index,
            downloader=downloader,
            savings=totals.savings,
            stats=stats,
            peers=web.peers,
            supervisor=supervisor,
            guarding=guarding,
            readiness=readiness,
        ),
        "refusals": Refusals(
            stats.recent,
            index,
            is_owner=lambda scope: is_owner(owner, scope),
            untrusted_peer=koi_node.untrusted_peer,
            withheld=guarding.withheld,
        ),
        **dict.fromkeys(WEB_PATHS, web),
    }
    extra_indexes = ExtraIndexes(settings, index.routes, partial(is_owner, owner), guarding.guards)
    mounts |= {"extra": extra_indexes, "upstream": extra_indexes.before(mounts["upstream"])}
    stats.routes = frozenset(mounts)
    return Node(
        settings=settings,
        application=RequestMonitor(
            AccessControl(Dispatcher(mounts), settings), stats, index.routes.refresh
        ),
        stored=stored,
        index=index,
        extra_indexes=extra_indexes,
        downloader=downloader,
        koi_node=koi_node,
        guarding=guarding,
        peer_downloads=peer_downloads,
        fleet=fleet,
        totals=totals,
        routing=routing,
        used=used,
        supervisor=supervisor,
        readiness=readiness,
        web=web,
        kubo=kubo,
    )


def _downloader(
    settings: Settings,
    stored: Stores,
    index: Index,
    peer_downloads: PeerDownloader,
    on_stored: Callable[[FileRecord], Coroutine[None, None, None]],
    *,
    fleet: Fleet,
    traffic: Traffic,
) -> Downloader:
    return Downloader(
        upstream=index.files,
        peers=peer_downloads,
        fleet=fleet,
        traffic=traffic,
        offline=settings.offline,
        archives=stored.contents.files,
        catalog=stored.catalog,
        now=time.time,
        max_size=settings.max_file_size,
        check_delay=CHECK_DELAY,
        on_stored=on_stored,
        on_invalid=index.forget_page,
        is_private=index.is_private,
    )


def _content(
    settings: Settings,
    stored: Stores,
    kubo: KuboConnection | None,
    access: PackageAccess,
    blocked: BlockedContent,
) -> dict[str, Application]:
    """Build the IPFS gateway, for readers and for everybody else."""
    dns = None if settings.offline else DnsLinks(settings.dnslink_servers)

    def gateway(blocks: Blockstore) -> GatewayApplication:
        return GatewayApplication(
            GuardedBlockstore(kubo.with_fallback(blocks) if kubo else blocks, blocked),
            ipfs_content.records(settings),
            dns=dns,
        )

    full, public = gateway(stored.leaves), gateway(access.public_blocks)
    return {
        "ipfs": blocked.before(
            access.blocks(CompressedBlocks(full), CompressedBlocks(public), public.forget),
            full.forget,
            public.forget,
        ),
        "ipns": blocked.before(access.blocks(full, public, public.forget)),
    }


def _kubo(settings: Settings, blocks: Blockstore) -> KuboConnection | None:
    """Connect to the IPFS daemon if the settings choose one."""
    if settings.engine == "embedded":
        return None
    from dpip.node.background.kubo import KuboConnection, is_chosen

    return KuboConnection(settings, blocks) if is_chosen(settings) else None
