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
from dpip.peers.downloads.scores import PeerActivity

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
    greeted_at: float = 0.0
    excluded_until: float = 0.0
    penalized_until: float = 0.0
    files: int = 0
    size: int = 0
    """The files, and their bytes, that this member was the last to send."""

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
            url: one.id
            for url, one in known.items()
            if one.id not in {"", self.id}
            and one.excluded_until <= now
            and penalties[one.address] < MAX_PENALTIES
        }

    def report(self) -> dict[str, PeerActivity]:
        """Return what each other node has sent, and which ones fail, by URL."""
        nodes: dict[str, tuple[str, PeerActivity]] = {}
        for url, one in self.known.items():
            if one.id != self.id and (one.id or one.failures):
                # A node may have several addresses.
                _, activity = nodes.setdefault(one.id or url, (url, PeerActivity()))
                activity.files += one.files
                activity.size += one.size
                activity.failures += one.failures
                if not one.id:
                    activity.problem = "it does not answer"
                elif one.excluded_until > time.monotonic():
                    activity.problem = "it is left out after a slow or failed transfer"
        return dict(nodes.values())

    def count_file(self, url: str, size: int) -> None:
        """Count a verified file from a member."""
        if (member := self.known.get(url)) is not None:
            member.files += 1
            member.size += size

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
        if sum(one.address == address for one in self.known.values()) >= MAX_PER_ADDRESS:
            return False
        if len(self.known) >= MAX_MEMBERS:
            silent = (url for url, one in self.known.items() if not one.id)
            self.known.pop(next((url for url in silent if url not in self._greetings), ""), None)
        return len(self.known) < MAX_MEMBERS

    def exclude(self, url: str, seconds: float = 0.0) -> None:
        """Leave a member out for at least `seconds`, and longer with each failure."""
        if (member := self.known.get(url)) is None:
            return
        now = time.monotonic()
        if member.excluded_until <= now:
            member.failures += 1
            self._greet(url)
        member.excluded_until = max(member.excluded_until, now + max(seconds, member.pause))
        if seconds:
            member.penalized_until = member.excluded_until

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
            member.id = ""
            member.failures += 1
            return
        # A node's main port only refers to its peer port; like this node itself, it is no member.
        member.id = hello.id if hello.port == member.port else self.id
        if member.greeted_at > member.excluded_until + LONGEST_PAUSE:
            member.failures = 0
        for address, port in [(member.address, hello.port), *hello.members[:MAX_MEMBERS]]:
            self.add(address, port)
