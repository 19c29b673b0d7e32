"""The one table of peers, with their failures.

A location from discovery, from a peer's list or from an incoming greeting is a candidate. It is
used once it answers this node's greeting. A new node greets all others, so an idle network needs no
heartbeats: each node checks just two peers a minute, whatever the network's size.
"""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections import Counter
from typing import TYPE_CHECKING

from dpip.features.peers.peer import LONGEST_BACKOFF, Peer, PeerFailed, PeerLocation, PeerStatus

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from dpip.features.peers.client import PeerClient

log = logging.getLogger(__name__)
MAX_PEERS = 256
MAX_PER_HOST = 64
MAX_PENALTIES = 3
"""Slow or lying peers at which their whole host is left out: more ports cost nothing."""
CHECK_INTERVAL = 60.0
MAX_FAILURES = 5
"""Failures after which a node that discovery does not list is forgotten."""


class PeerTable:
    """The nodes that this one knows. IP addresses are contacted only if `is_allowed` agrees."""

    def __init__(self, client: PeerClient, is_allowed: Callable[[str], bool]) -> None:
        self.known: dict[PeerLocation, Peer] = {}
        self._client = client
        self._local = client.local
        self._is_allowed = is_allowed
        self._greetings: dict[Peer, asyncio.Task[None]] = {}
        self._checked_at = time.monotonic()

    def usable(self, *, even_failed: bool = False) -> list[Peer]:
        """Return the peers that can be asked now, one for each URL.

        `even_failed` adds all that still answer.
        """
        now, peers = time.monotonic(), self.known.values()
        if not peers:
            return []  # as for most nodes, which ask this several times for each download
        penalties = Counter(one.location.host for one in peers if one.penalized_until > now)
        del penalties["127.0.0.1"]

        def is_usable(peer: Peer) -> bool:
            where = peer.location
            if peer.id in {"", self._local.id}:
                return False
            is_suspect = penalties[where.host] >= MAX_PENALTIES and not where.is_trusted
            return even_failed or (peer.backoff_until <= now and not is_suspect)

        return list({peer.location.url: peer for peer in peers if is_usable(peer)}.values())

    def report(self) -> list[PeerStatus]:
        """Return a line for each other node, however often it was found."""
        usable = {peer.location.url for peer in self.usable()}
        lines: list[PeerStatus] = []
        by_id: dict[str, PeerStatus] = {}
        for peer in sorted(self.known.values(), key=lambda one: not one.location.rid):
            where = peer.location
            if not where.rid and (peer.id == self._local.id or not (peer.id or peer.failures)):
                continue
            if where.rid or (line := by_id.get(peer.id or where.url)) is None:
                line = by_id[peer.id or where.url] = PeerStatus(where.url, where.rid)
                lines.append(line)
            else:
                line.other_urls.append(where.url)
            line.files += peer.files
            line.size += peer.size
            line.failures += peer.failures
            if where.url not in usable and peer.id != self._local.id:
                line.problem = peer.problem or (
                    peer.id and "other nodes at its address have failed"
                )
        return lines

    @property
    def is_cut_off(self) -> bool:
        """Whether other nodes were found, but none of them answers."""
        others = [one for one in self.known.values() if one.id != self._local.id]
        return any(one.problem for one in others) and not any(one.id for one in others)

    def add(self, location: PeerLocation) -> None:
        """Greet a candidate if it is new."""
        is_allowed = location.rid or self._is_allowed(location.host)
        if location not in self.known and is_allowed and self._make_room(location):
            peer = self.known[location] = Peer(location)
            self._greet(peer)

    def add_address(self, address: str, port: int) -> None:
        """Greet a candidate at an address that another node has named."""
        if 0 < port < 2**16 and self._is_allowed(address):
            self.add(PeerLocation.at(address, port))

    def greeted_by(self, url: str, claimed_id: str) -> None:
        """Greet a known node again that has come back with a greeting of its own."""
        for peer in self.known.values():
            if peer.location.url == url and peer.id != claimed_id:
                self._greet(peer)

    def _make_room(self, location: PeerLocation) -> bool:
        """Drop an unresponsive node or one of a crowded host if needed; return False if full."""
        if location.is_trusted:
            return True
        others = [one for one in self.known.values() if not one.location.is_trusted]
        counts = Counter(one.location.host for one in others)
        if counts[location.host] >= MAX_PER_HOST:
            return False
        if len(others) >= MAX_PEERS:
            [(crowded, count)] = counts.most_common(1)
            spare = [one for one in others if not one.id and one.failures]
            if not spare and count > counts[location.host] + 1:
                spare = [one for one in others if one.location.host == crowded]
            if not spare:
                return False
            del self.known[spare[-1].location]
        return True

    def exclude(self, peer: Peer, problem: str, seconds: float = 0.0) -> None:
        """Leave a peer out for at least `seconds`, and longer with each failure."""
        now = peer.failed_at = time.monotonic()
        if peer.backoff_until <= now and peer.location in self.known:
            log.info("not using the peer %s for a while: %s", peer.location.url, problem)
            peer.problem = problem[:300]
            peer.failures += 1
            self._greet(peer)
        peer.backoff_until = max(peer.backoff_until, now + max(seconds, peer.retry_delay))
        peer.penalized_until = max(peer.penalized_until, now + seconds)

    def update(self, discovered: Collection[PeerLocation]) -> None:
        """Greet new candidates and those that are due; forget nodes that are gone."""
        now = time.monotonic()
        for location, peer in list(self.known.items()):
            is_unresponsive = not peer.id and peer.failures >= MAX_FAILURES
            if (is_unresponsive or location.rid) and location not in discovered:
                del self.known[location]
            elif not peer.id and now - peer.greeted_at >= peer.retry_delay:
                self._greet(peer)
        for location in discovered:
            self.add(location)
        if self.known and now - self._checked_at >= CHECK_INTERVAL:
            self._checked_at = now
            self._greet(min(self.known.values(), key=lambda one: one.greeted_at))
            if listed := [self.known[one] for one in discovered if one in self.known]:
                # The node that new ones ask for the others may have been restarted.
                self._greet(random.choice(listed))

    def forget_addresses(self) -> None:
        """Forget the nodes that were found by address, because this one is in another network."""
        self.known = {where: peer for where, peer in self.known.items() if where.rid}
        self._local.forget_nonces()

    def greet_unresponsive(self) -> None:
        """Greet the nodes that do not answer, without waiting for their back-off to end."""
        for peer in self.known.values():
            if not peer.id:
                self._greet(peer)

    async def wait_greeted(self, seconds: float, *, only_new: bool = False) -> None:
        """Wait until greetings have been answered or have failed, but at most `seconds`.

        `only_new` leaves out all but the first greeting of a node of the KOI network.
        """
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            tasks = [
                task
                for peer, task in self._greetings.items()
                if not only_new or (peer.location.rid and not (peer.id or peer.failures))
            ]
            if not tasks:
                return
            await asyncio.wait(tasks, timeout=left)

    async def aclose(self) -> None:
        """Cancel all greetings, and forget the peers."""
        self.known.clear()
        for task in self._greetings.values():
            task.cancel()
        await asyncio.gather(*self._greetings.values(), return_exceptions=True)

    def _greet(self, peer: Peer) -> None:
        if peer not in self._greetings:
            task = self._greetings[peer] = asyncio.create_task(self._hello(peer))
            task.add_done_callback(lambda _: self._greetings.pop(peer))

    async def _hello(self, peer: Peer) -> None:
        where, peer.greeted_at = peer.location, time.monotonic()
        try:
            hello = await self._client.hello(peer)
            # Other programs take part in KOI-net too, and share no files.
            problem = "" if where.rid else "it refuses this node; compare cluster_secret"
        except PeerFailed as error:
            log.debug("%s", error.message)
            hello, problem = None, "it does not answer"
        if hello is None:
            peer.id, peer.problem = "", problem
            peer.failures += 1
            return
        # Found by address, a node's main port only refers to its peer port; like this node itself,
        # it is no peer.
        peer.id = hello.id if where.rid or hello.port == where.port else self._local.id
        if peer.greeted_at > peer.failed_at + 2 * LONGEST_BACKOFF:
            peer.failures, peer.problem = 0, ""
        if not where.rid:
            for address, port in [(where.host, hello.port), *hello.members[:MAX_PEERS]]:
                self.add_address(address, port)
