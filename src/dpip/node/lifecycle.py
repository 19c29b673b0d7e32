"""The background tasks of a node, and its shutdown."""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from dpip.features.published.content_routing import own_provider
from dpip.features.published.followed import HEAD_INTERVAL, REFRESH_INTERVAL
from dpip.features.published.keep_tasks import KEEP_INTERVAL, KeeperTasks
from dpip.features.published.kubo import SYNC_INTERVAL
from dpip.features.published.republish import RENEWAL_INTERVAL, renew
from dpip.node.http import server
from dpip.node.maintenance.schedule import MAINTENANCE_INTERVAL, StoreMaintenance
from dpip.node.monitoring.status import CHECK_INTERVAL
from dpip.store.content_store import ipfs_errors
from dpip.store.rebuild import compute_missing_cids

if TYPE_CHECKING:
    from starlette.types import ASGIApp

    from dpip.cache.files.downloads import Downloader
    from dpip.cache.files.traffic import Traffic
    from dpip.features.guard.service import Guarding
    from dpip.features.peers.koi_node import KoiNode
    from dpip.features.peers.network import PeerNetwork
    from dpip.features.peers.port import PeerPort
    from dpip.features.peers.transfer.deltas import Recipes
    from dpip.features.published.content_routing import ContentRouting
    from dpip.features.published.kubo import KuboConnection
    from dpip.features.team.membership import Membership
    from dpip.features.web.lazy import LazyWebPages
    from dpip.node.access.policy import Route
    from dpip.node.index import Index
    from dpip.node.monitoring.status import Readiness
    from dpip.node.pages import Pages
    from dpip.node.relay.relay import Relay
    from dpip.node.supervisor import Supervisor
    from dpip.settings import Settings
    from dpip.store.stores import Stores

log = logging.getLogger(__name__)
RELOAD_INTERVAL = 2.0
"""Seconds between checks for changes by other processes."""
FOLLOWED_HINT = "Run `dpip index refresh --wait`, or name another gateway with `dpip index use`."
SAVE_INTERVAL = 3.0
"""Seconds between writes of statistics to disk."""
TRAFFIC_MARK = "traffic"


@dataclass(frozen=True, slots=True)
class Node:
    """A node: an ASGI application with its background tasks and stores."""

    settings: Settings
    routes: tuple[Route, ...]
    application: ASGIApp
    stored: Stores
    index: Index
    pages: Pages
    relay: Relay
    downloader: Downloader
    koi_node: KoiNode
    guarding: Guarding
    peers: PeerNetwork
    peer_port: PeerPort
    recipes: Recipes
    traffic: Traffic
    routing: ContentRouting
    used: set[str]
    """The archives that were served since their use was last written."""
    supervisor: Supervisor
    readiness: Readiness
    maintenance: StoreMaintenance
    web: LazyWebPages
    stop: asyncio.Event
    """Once it is set, the HTTPS server, event streams and the open questions of members end."""
    kubo: KuboConnection | None = None
    keeping: KeeperTasks = field(default_factory=KeeperTasks)
    membership: Membership | None = None

    def set_port(self, port: int) -> None:
        """Set the port at which peers and IPFS clients reach this node."""
        found = own_provider(self.settings, port)
        if found is None:
            log.warning("peers cannot find the address of this node: set public_url")
        self.routing.set_provider(found)

    def start_background(self, url: str) -> None:
        """Start all background tasks; `url` is the node's address."""
        start, index, stored = self.supervisor.start, self.index, self.stored
        if self.settings.tls_files:
            start("HTTPS", self._serve_https)
        start("peer discovery", self.peer_port.run)
        start("peers", lambda: self._join_network(url))
        self.supervisor.include(lambda: self.koi_node.problems)
        self.guarding.start(self.supervisor)
        start("catalog repair", lambda: compute_missing_cids(stored.catalog, stored.contents.files))
        start("changes of other processes", self._reload_changes, every=RELOAD_INTERVAL)
        start("deleted folders", partial(asyncio.to_thread, self._restore), every=RELOAD_INTERVAL)
        start("private packages", self.pages.refresh_uploads)
        start(
            "store maintenance",
            self.maintenance.run_if_due,
            every=MAINTENANCE_INTERVAL,
            longest_pause=60.0,
        )
        start("usage records", self._save_uses, every=SAVE_INTERVAL)
        start("traffic statistics", self._save_traffic, every=SAVE_INTERVAL)
        start("IPNS renewal", self._renew_records, every=RENEWAL_INTERVAL)
        start("self-check", self.readiness.log_changes, every=CHECK_INTERVAL)
        if not self.settings.offline:
            start("upstream", index.upstream.watch)
        if self.membership is not None:
            start("rules of the team", self.membership.follow)
        index.following.start_search()
        self.downloader.after_storing(self.keeping.note_download)
        self.supervisor.include(
            lambda: {"followed indexes": index.following.problem()}, FOLLOWED_HINT
        )
        self._watch_followed_indexes()
        if (kubo := self.kubo) is not None:
            sync = partial(asyncio.to_thread, kubo.sync, if_due=True)
            start("IPFS daemon", sync, every=SYNC_INTERVAL)
            self.supervisor.include(lambda: {"IPNS over PubSub": kubo.problem})

    async def aclose(self) -> None:
        """Stop all tasks and transfers, then close connections and stores."""
        await self.supervisor.stop()
        if self.membership is not None:
            await self.membership.aclose()
        await self.web.aclose()
        await self.pages.aclose()
        await self.downloader.close()
        await self.peers.aclose()
        self.recipes.close()
        await self._save_traffic()
        await self.guarding.members.save()
        await asyncio.to_thread(self.keeping.close)
        await self.index.aclose()
        await self.relay.aclose()
        if self.kubo is not None:
            await asyncio.to_thread(self.kubo.close)
        await asyncio.to_thread(self.koi_node.close)
        await asyncio.to_thread(self.guarding.close)
        await asyncio.to_thread(self.stored.close)

    def _watch_followed_indexes(self) -> None:
        """Start the tasks for followed indexes once there are any."""
        start, index = self.supervisor.start, self.index
        if not index.following.indexes or "index heads" in self.supervisor.tasks:
            return
        pages = self.pages.upstream
        start("changes of indexes", lambda: index.following.compare(pages), every=HEAD_INTERVAL)
        start("index heads", self._refresh_heads, every=REFRESH_INTERVAL)
        for name, keep, every in (
            ("used projects of indexes", self.keeping.keep_used, KEEP_INTERVAL),
            ("whole indexes", self.keeping.keep_whole, RELOAD_INTERVAL),
        ):
            work = partial(keep, lambda: index.following)
            start(name, work, every=every, longest_pause=REFRESH_INTERVAL)

    async def _refresh_heads(self) -> None:
        if not self.settings.offline:
            await self.index.following.refresh()

    async def _serve_https(self) -> None:
        await server.serve(
            self.application,
            host=self.settings.host,
            port=self.settings.tls_port,
            ready=lambda url: log.info("ready at %s", url),
            stop=self.stop,
            tls=server.tls_context(*self.settings.tls_files),
        )

    async def _join_network(self, url: str) -> None:
        async with self.koi_node.join(url) as work:
            await self.supervisor.together(work)

    async def _renew_records(self) -> None:
        await asyncio.to_thread(renew, self.settings, self.stored.blocks, time.time_ns())

    async def _reload_changes(self) -> None:
        """Apply changes by other processes: followed indexes, and new private blocks."""
        self._watch_followed_indexes()
        if self.kubo is not None:
            await asyncio.to_thread(self.kubo.follow, self.index.following.settings)
        with ipfs_errors():
            await asyncio.to_thread(self.index.private_files.scan_blocks)

    def _restore(self) -> None:
        """Go on after somebody has emptied the store by hand."""
        self.index.upstream.sharing.restore()
        self.index.private_files.restore_marks()
        with ipfs_errors():
            self.stored.blocks.reopen_if_deleted()

    async def _save_uses(self) -> None:
        """Save which archives were used: the size limit deletes the others first."""
        if self.used:
            now = sorted(self.used)
            with ipfs_errors():
                await asyncio.to_thread(self.stored.contents.touch, now)
            self.used.difference_update(now)

    async def _save_traffic(self) -> None:
        if self.traffic.has_changed:
            self.stored.catalog.set_mark(TRAFFIC_MARK, self.traffic.encode())
