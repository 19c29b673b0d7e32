"""This node among its peers: the ways to find them, their table, and the client that calls them."""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import TYPE_CHECKING, NoReturn

from dpip.base.backoff import backoff
from dpip.base.errors import UsageError
from dpip.features.peers.client import PeerClient
from dpip.features.peers.discovery.addresses import PeerAddresses
from dpip.features.peers.discovery.dns import DnsDiscovery
from dpip.features.peers.discovery.multicast import MulticastDiscovery, check_zeroconf
from dpip.features.peers.peer import LocalNode, PeerStatus
from dpip.features.peers.table import PeerTable

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from dpip.base.timeouts import Timeouts
    from dpip.features.peers.discovery.koi import PeerGraph
    from dpip.features.peers.peer import Discovery, Peer
    from dpip.settings import Settings

LAN_HASTE = 3
"""How many times sooner a peer on a LAN is given up. An unresponsive laptop is probably closed,
an unresponsive server busy."""
REFRESH_INTERVAL = 0.25
SEARCH_INTERVAL = 15.0


class PeerNetwork:
    """The peers of a node."""

    def __init__(self, koi: PeerGraph, timeouts: Timeouts) -> None:
        self.local = LocalNode(koi.own_url)
        self.addresses = PeerAddresses()
        self.timeouts = timeouts
        """The time-outs for the kind of network that is searched."""
        self.client = PeerClient(self.local, koi, timeout=timeouts.peer_response)
        self.table = PeerTable(self.client, self.addresses.is_allowed)
        self.lan_problem = ""
        """Why the setting `lan` has no effect, and what to do about it; usually empty."""
        self._koi = koi
        self._discoveries: list[Discovery] = [koi]
        self._has_searched = asyncio.Event()
        self._has_searched.set()
        self._refreshed_at = 0.0

    def expect_search(self) -> None:
        """Let downloads wait until `search` has found the first peers."""
        self._has_searched.clear()

    async def search(self, settings: Settings, port: int = 0) -> NoReturn:
        """Keep the table up to date until cancelled. `port` is the peer port, if one is open."""
        self.local.port, self.local.secret = port, settings.cluster_secret
        timeouts = self.timeouts = _timeouts_for(settings)
        self.client.timeout = timeouts.peer_response
        self.addresses.configure(settings)
        try:
            check_zeroconf(settings)
            self.lan_problem = ""
        except UsageError as error:
            # The other ways to find peers still work.
            self.lan_problem = f"{error.message}: {error.hint}"
        if settings.lan and not self.lan_problem:
            self._discoveries.append(MulticastDiscovery(self.local, self.addresses, self.table))
        if settings.cluster:
            cluster = DnsDiscovery(settings.cluster, settings.peer_port, self.addresses)
            self._discoveries.append(cluster)
        try:
            searches = 0
            wait = (
                timeouts.peer_search if settings.lan or settings.cluster else timeouts.peer_greeting
            )
            while True:
                await asyncio.gather(*(discovery.search() for discovery in self._discoveries))
                self.refresh()
                await self.table.wait_greeted(wait)
                self._has_searched.set()
                searches += 1
                await asyncio.sleep(backoff(searches, first=1.0, longest=SEARCH_INTERVAL))
        finally:
            discoveries, self._discoveries, self.local.port = self._discoveries, [self._koi], 0
            self.addresses.configure(None)
            self.table.forget_addresses()
            for discovery in discoveries:
                await discovery.aclose()

    def refresh(self) -> None:
        """Bring what was found so far into the table."""
        self._refreshed_at = time.monotonic()
        self.table.update({one for way in self._discoveries for one in way.locations()})

    def only_chosen(self, peers: Iterable[Peer]) -> list[Peer]:
        """Return those of some peers that the owner has chosen. Anybody may be one of the rest."""
        # By URL, because that decides who answers. A stranger's profile can name the URL of a
        # chosen node, and `PeerTable.usable` then returns only one of the two.
        urls = {peer.location.url for peer in self.table.known.values() if self._is_chosen(peer)}
        return [peer for peer in peers if peer.location.url in urls]

    def _is_chosen(self, peer: Peer) -> bool:
        if peer.location.rid:
            return self._koi.is_chosen(peer.location)
        if self.local.secret:
            # It has an id only while its answers to greetings prove that it has the secret.
            return bool(peer.id)
        # Any machine in a private network may join a cluster, but the owner has named only some.
        return peer.location.host in self.addresses.named

    async def wait_ready(self) -> None:
        """Wait until the peers that were just found had time to answer."""
        if not self._has_searched.is_set():
            # Not `asyncio.wait_for`, which can lose a cancellation in Python 3.11.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.timeouts.peer_search):
                    await self._has_searched.wait()
            self._has_searched.set()
        if time.monotonic() - self._refreshed_at > REFRESH_INTERVAL:
            self.refresh()
            await self.table.wait_greeted(self.timeouts.peer_greeting, only_new=True)

    async def are_expected(self) -> bool:
        """Return whether there are peers, or may soon be, once new ones had time to answer."""
        await self.wait_ready()
        # With an open peer port, a node that starts a moment later may still find this one.
        return bool(self.table.known or self.local.port)

    async def wait_for_all(self) -> None:
        """Give every known node another chance to answer, because there is no other source."""
        self.refresh()
        self.table.greet_unresponsive()
        await self.table.wait_greeted(self.client.timeout)

    def report(self, koi_nodes: Mapping[str, str]) -> list[PeerStatus]:
        """Return the list of peers. `koi_nodes`, problems by RID, adds those without a server."""
        self.refresh()
        lines = self.table.report()
        lines += [PeerStatus(rid=rid) for rid in koi_nodes.keys() - {one.rid for one in lines}]
        for line in lines:
            line.problem = "; ".join(filter(None, [line.problem, koi_nodes.get(line.rid)]))
        return lines

    async def aclose(self) -> None:
        """Close all connections."""
        await self.client.aclose()
        await self.table.aclose()


def _timeouts_for(settings: Settings) -> Timeouts:
    """Return the node's time-outs, with shorter ones for peers if these are laptops on a LAN."""
    timeouts = settings.timeouts
    if settings.cluster or not settings.lan:
        return timeouts
    return timeouts._replace(
        peer_response=timeouts.peer_response / LAN_HASTE,
        peer_progress=timeouts.peer_progress / LAN_HASTE,
        peer_names=timeouts.peer_names / LAN_HASTE,
    )
