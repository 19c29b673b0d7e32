"""The members of a fleet.

An address from discovery, from a member's list or from an incoming greeting is a candidate. It
becomes a member when it answers this node's greeting. A new node greets all others, so an idle
fleet needs no heartbeats: each node checks just two members a minute, whatever the fleet's size.
"""

from __future__ import annotations

import asyncio
import logging
import random
import secrets
import time
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.peers.downloads.peer_downloads import PeerFailed
from dpip.peers.downloads.scores import PeerActivity, PeerScores

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from dpip.peers.fleet.client import FleetClient

log = logging.getLogger(__name__)
MAX_MEMBERS = 256
MAX_PER_ADDRESS = 64
MAX_PENALTIES = 3
"""Slow or lying members at which their whole address is left out: more ports cost nothing."""
CHECK_INTERVAL = 60.0
FIRST_PAUSE = 2.0
LONGEST_PAUSE = 300.0
"""Maximum seconds for which a failing peer is left out."""
MAX_FAILURES = 5
"""Failures after which a node that discovery does not list is forgotten."""


@dataclass(slots=True)
class FleetMember:
    """Another node. `id` is empty while it does not answer greetings. Times are monotonic."""

    address: str
    port: int
    id: str = ""
    failures: int = 0
    """Recent failures, each of which doubles `pause`."""
    greeted_at: float = 0.0
    failed_at: float = 0.0
    penalized_until: float = 0.0

    @property
    def pause(self) -> float:
        """Seconds until the next attempt after a failure."""
        return min(LONGEST_PAUSE, FIRST_PAUSE * 2.0 ** min(self.failures, 10))


def member_url(address: str, port: int) -> str:
    """Return the base URL for an IP address and a port."""
    return f"http://[{address}]:{port}" if ":" in address else f"http://{address}:{port}"


class Membership:
    """The nodes that this one knows. Only addresses that `is_allowed` accepts are contacted."""

    def __init__(self, client: FleetClient, is_allowed: Callable[[str], bool]) -> None:
        self.id = secrets.token_hex(8)
        self.port = 0
        self.known: dict[str, FleetMember] = {}
        self.scores = PeerScores()
        self._client = client
        self._is_allowed = is_allowed
        self._greetings: dict[str, asyncio.Task[None]] = {}
        self._checked_at = time.monotonic()

    def usable(self) -> dict[str, str]:
        """Return the IDs of the members that can be asked now, by URL."""
        now, known = time.monotonic(), dict(self.known)
        penalties = Counter(one.address for one in known.values() if one.penalized_until > now)
        del penalties["127.0.0.1"]
        return {
            url: known[url].id
            for url in self.scores.available(known, now)
            if known[url].id not in {"", self.id} and penalties[known[url].address] < MAX_PENALTIES
        }

    def report(self) -> dict[str, PeerActivity]:
        """Return what each other node has sent, and which ones fail, by URL."""
        known, usable = dict(self.known), self.usable()
        nodes: dict[str, tuple[str, PeerActivity]] = {}
        for url, activity in self.scores.report(known, ()).items():
            if (one := known[url]).id != self.id and (one.id or one.failures):
                # A node may have several addresses.
                _, total = nodes.setdefault(one.id or url, (url, PeerActivity()))
                total.files += activity.files
                total.size += activity.size
                total.failures += activity.failures
                if url not in usable:
                    total.problem = activity.problem or "other nodes at its address have failed"
        return dict(nodes.values())

    @property
    def is_cut_off(self) -> bool:
        """Whether other nodes were found, but none of them answers."""
        ids = {one.id for one in self.known.values()} - {self.id}
        return ids == {""}

    def add(self, address: str, port: int, claimed_id: str | None = None) -> None:
        """Greet a candidate if it is new, or has come back with a greeting of its own."""
        url = member_url(address, port)
        if (member := self.known.get(url)) is not None:
            if claimed_id not in {None, member.id}:
                self._greet(url)
        elif 0 < port < 2**16 and self._is_allowed(address) and self._make_room(address):
            self.known[url] = FleetMember(address, port)
            self._greet(url)

    def _make_room(self, address: str) -> bool:
        """Drop a silent node or one of a crowded address if needed; return False if full."""
        counts = Counter(one.address for one in self.known.values())
        if counts[address] >= MAX_PER_ADDRESS:
            return False
        if len(self.known) >= MAX_MEMBERS:
            [(crowded, most)] = counts.most_common(1)
            spare = [url for url, one in self.known.items() if not one.id and one.failures]
            if not spare and most > counts[address] + 1:
                spare = [url for url, one in self.known.items() if one.address == crowded]
            if not spare:
                return False
            del self.known[spare[-1]]
        return True

    def exclude(self, url: str, problem: str, seconds: float = 0.0) -> None:
        """Leave a member out for at least `seconds`, and longer with each failure."""
        if (member := self.known.get(url)) is None:
            return
        now = member.failed_at = time.monotonic()
        if self.scores.available([url], now):
            log.info("not using the peer %s for a while: %s", url, problem)
            self.scores.note(url, problem=problem)
            member.failures += 1
            self._greet(url)
        self.scores.penalize(url, now, max(seconds, member.pause))
        member.penalized_until = max(member.penalized_until, now + seconds)

    def update(self, discovered: Collection[tuple[str, int]]) -> None:
        """Greet new candidates and those that are due; forget nodes that are gone."""
        now = time.monotonic()
        for address, port in discovered:
            self.add(address, port)
        listed = {member_url(*one) for one in discovered} & self.known.keys()
        for url, member in list(self.known.items()):
            if not member.id and member.failures >= MAX_FAILURES and url not in listed:
                del self.known[url]
            elif not member.id and now - member.greeted_at >= member.pause:
                self._greet(url)
        if self.known and now - self._checked_at >= CHECK_INTERVAL:
            self._checked_at = now
            self._greet(min(self.known, key=lambda url: self.known[url].greeted_at))
            if listed:
                # The node that new ones ask for the members may have been restarted.
                self._greet(random.choice(sorted(listed)))

    async def wait_greeted(self) -> None:
        """Wait until all greetings have been answered, or have failed."""
        while self._greetings:
            await asyncio.wait(self._greetings.values())

    async def aclose(self) -> None:
        """Cancel all greetings, and forget the members."""
        self.known.clear()
        for task in self._greetings.values():
            task.cancel()
        await self.wait_greeted()

    def _greet(self, url: str) -> None:
        if url not in self._greetings:
            task = self._greetings[url] = asyncio.create_task(self._hello(url, self.known[url]))
            task.add_done_callback(lambda _: self._greetings.pop(url))

    async def _hello(self, url: str, member: FleetMember) -> None:
        member.greeted_at = time.monotonic()
        try:
            hello = await self._client.hello(url, self.id, self.port)
        except PeerFailed as error:
            log.debug("%s", error.message)
            self.scores.note(url, problem="it does not answer")
            member.id = ""
            member.failures += 1
            return
        # A node's main port only refers to its peer port; like this node itself, it is no member.
        member.id = hello.id if hello.port == member.port else self.id
        if member.greeted_at > member.failed_at + 2 * LONGEST_PAUSE:
            member.failures = 0
        for address, port in [(member.address, hello.port), *hello.members[:MAX_MEMBERS]]:
            self.add(address, port)
