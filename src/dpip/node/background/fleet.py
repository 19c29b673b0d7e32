"""Joins and leaves the fleet as the settings `lan` and `cluster` say, also while the node runs.

The fleet has a port of its own, so the node's index, web page and gateway stay on `host`. Its
modules are imported only when it is joined.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import logging
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip.errors import PortTaken
from dpip.home import Home
from dpip.ipfs.disk.archive_store import is_sha256
from dpip.mirror.files.peer_race import FleetResult
from dpip.mirror.files.traffic import MissReason
from dpip.node.access.fleet_access import FleetAddresses
from dpip.node.http.limits import Limits
from dpip.node.http.server import serve
from dpip.settings import cluster_address
from dpip.simple.repository import FileNotFound

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from pathlib import Path

    from dpip.ipfs.unixfs.files import Extent
    from dpip.mirror.catalog.file_records import FileRecord
    from dpip.mirror.protocols import FileFetcher
    from dpip.node.access.fleet_access import FleetAccess
    from dpip.node.http.mounts import Application
    from dpip.peers.downloads.scores import PeerActivity, Savings
    from dpip.peers.fleet.exchange import FleetExchange
    from dpip.peers.fleet.members import Membership
    from dpip.settings import Settings
    from dpip.simple.server.asgi import Receive, Scope, Send

log = logging.getLogger(__name__)
LAN_TIMEOUT = 1.0
CLUSTER_TIMEOUT = 3.0
"""Seconds for a peer to respond. A silent laptop is probably closed, a silent server busy."""
MULTICAST_DELAY = 1.3
"""Seconds within which nodes answer a query by multicast DNS."""
JOIN_TIMEOUT = 3.0
"""Seconds for which the first downloads wait for peers to be found."""
DISCOVERY_INTERVAL = 15.0
MAX_CONNECTIONS = 2048
LIVE_SETTINGS = ("lan", "cluster", "peer_port", "fleet_secret")


class Fleet:
    """This node's part in a fleet; a `FleetSource`, also while it is in none."""

    def __init__(
        self,
        settings: Settings,
        access: FleetAccess,
        savings: Savings,
        leaves: Callable[[str], Awaitable[list[Extent]]],
    ) -> None:
        self._leaves = leaves
        self._settings = settings
        self._access = access
        self._savings = savings
        self._changed = asyncio.Event()
        self._joined = asyncio.Event()
        self._exchange: FleetExchange | None = None
        self._application: Application | None = None

    def urls(self) -> list[str]:
        """Return a URL for each member that can be used now."""
        members = self._exchange.members.usable() if self._exchange else {}
        return sorted({node_id: url for url, node_id in members.items()}.values())

    def report(self) -> dict[str, PeerActivity]:
        """Return the activity of the members, including failing ones, by URL."""
        return self._exchange.members.report() if self._exchange else {}

    async def exchange(self) -> FleetExchange | None:
        """Return the exchange once the first peers had time to answer; None without a fleet."""
        if self._is_enabled and not self._joined.is_set():
            await _wait(self._joined.wait(), JOIN_TIMEOUT)
            self._joined.set()
        return self._exchange

    async def fetch(
        self, record: FileRecord, upstream: FileFetcher | None, part: Path
    ) -> FleetResult:
        """Get a file from the fleet; see `FleetSource`."""
        if not self._access.may_ask_for(record):
            return FleetResult(MissReason.NOT_SHARED)
        exchange = await self.exchange()
        return await exchange.fetch(record, upstream, part) if exchange else FleetResult()

    async def metadata(
        self, record: FileRecord, download: Callable[[], Awaitable[bytes | None]]
    ) -> bytes | None:
        """Get a metadata file from the fleet; see `FleetSource`."""
        exchange = await self.exchange()
        if (
            exchange
            and is_sha256(record.metadata_sha256 or "")
            and self._access.may_ask_for(record)
        ):
            return await exchange.metadata(record, download)
        return await download()

    async def stored_files(self, record: FileRecord) -> set[str]:
        """Return the hashes of the files that members claim to have of the project of a file."""
        exchange = await self.exchange()
        if exchange is None or not self._access.may_ask_for(record):
            return set()
        listed = await self._access.listed_files(record.project)
        if self._settings.lan and not await self._access.stored_keys(listed):
            # The page would list only what members claim, so a stranger could choose the release.
            return set()
        return await exchange.stored_files(record.key, list(listed))

    def release(self, key: str) -> None:
        """End the transfer of a file."""
        if self._exchange is not None:
            self._exchange.release(key)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer on the main port too, so that a node's usual URL can be the setting `cluster`."""
        if self._application is None:
            raise FileNotFound("this node is in no fleet", hint="set lan or cluster")
        await self._application(scope, receive, send)

    def apply(self, settings: Settings) -> None:
        """Join the fleet again, after one of `LIVE_SETTINGS` has changed."""
        self._settings = settings
        self._joined.clear()
        self._changed.set()

    @property
    def _is_enabled(self) -> bool:
        return self._settings.lan or bool(self._settings.cluster)

    async def run(self) -> None:
        """Take part in the configured fleet until cancelled."""
        while True:
            self._changed.clear()
            await (self._join(self._settings) if self._is_enabled else self._changed.wait())

    async def _join(self, settings: Settings) -> None:
        await asyncio.to_thread(importlib.import_module, "aiohttp")
        from dpip.peers.fleet.client import FleetClient
        from dpip.peers.fleet.exchange import FleetExchange
        from dpip.peers.fleet.members import Membership
        from dpip.peers.fleet.server import FleetApplication

        is_cluster = bool(settings.cluster)
        addresses = FleetAddresses(settings.peer_networks, is_cluster=is_cluster)
        client = FleetClient(CLUSTER_TIMEOUT if is_cluster else LAN_TIMEOUT)
        members = Membership(client, addresses.is_allowed)
        exchange = FleetExchange(
            client,
            members,
            self._access,
            savings=self._savings,
            folder=Home(settings.home).fleet,
            max_size=settings.max_file_size,
            secret=settings.fleet_secret,
            leaves=self._leaves,
        )
        application = FleetApplication(
            members,
            exchange.contents,
            self._access,
            admits=addresses.admits,
            lists_members=is_cluster,
        )
        async with (
            contextlib.aclosing(client),
            contextlib.aclosing(members),
            _listening(application, settings) as members.port,
        ):
            log.info("sharing public files with peers on port %d", members.port)
            self._exchange, self._application = exchange, application
            try:
                await self._discover(settings, members, addresses)
            finally:
                self._exchange = self._application = None

    async def _discover(
        self, settings: Settings, members: Membership, addresses: FleetAddresses
    ) -> None:
        """Keep the members up to date until the settings change."""
        from dpip.peers.fleet.discovery import MulticastDiscovery, local_interfaces, resolve

        multicast, pause = None, 1.0
        async with contextlib.AsyncExitStack() as announced:
            while not self._changed.is_set():
                if settings.lan and (interfaces := local_interfaces()) != addresses.interfaces:
                    # The machine is in another network now.
                    await announced.aclose()
                    members.known.clear()
                    multicast, addresses.interfaces = None, interfaces
                    own = [str(one.ip) for one in interfaces if addresses.is_allowed(str(one.ip))]
                    if own:
                        multicast = MulticastDiscovery(own, members.id, members.port, members.add)
                        announced.push_async_callback(multicast.aclose)
                        await asyncio.sleep(MULTICAST_DELAY)
                found = multicast.found if multicast else set()
                if settings.cluster:
                    host, port = cluster_address(settings.cluster)
                    addresses.named = await resolve(host) or addresses.named
                    found |= {(address, port or settings.peer_port) for address in addresses.named}
                members.update(found)
                await _wait(members.wait_greeted(), JOIN_TIMEOUT)
                self._joined.set()
                await _wait(self._changed.wait(), pause)
                pause = min(2 * pause, DISCOVERY_INTERVAL)


async def _wait(work: Awaitable[object], seconds: float) -> None:
    # Not `asyncio.wait_for`, which can lose a cancellation in Python 3.11.
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await work


@contextlib.asynccontextmanager
async def _listening(application: Application, settings: Settings) -> AsyncIterator[int]:
    """Serve on the peer port, or on a free one if that is taken; yield the port."""
    stop = asyncio.Event()
    url: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    is_local = not settings.lan and cluster_address(settings.cluster)[0] == "127.0.0.1"

    async def serve_on(port: int) -> None:
        try:
            await serve(
                application,
                host="127.0.0.1" if is_local else "",
                port=port,
                ready=url.set_result,
                stop=stop,
                limits=Limits(connections=MAX_CONNECTIONS),
                grace=0.0,
            )
        except PortTaken:
            if not port:
                raise
            await serve_on(0)

    server = asyncio.create_task(serve_on(settings.peer_port))
    try:
        either: list[asyncio.Future[Any]] = [server, url]
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        if server.done():
            server.result()
        yield urlsplit(url.result()).port or 0
    finally:
        stop.set()
        await asyncio.wait([server])
