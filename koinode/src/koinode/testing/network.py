"""Simulated network without sockets, with configurable faults."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from random import Random
from urllib.parse import urlsplit

from ..errors import UnreachablePeer
from ..network.caller import NODE_PATH
from ..network.transport import Answer
from ..protocol.consts import BROADCAST_EVENTS_PATH, PREFIX
from ..responder import Reply, Responder


@dataclass(frozen=True, slots=True)
class Faults:
    """Probabilities, from 0 to 1, that a request is lost, that its response is lost, that it
    arrives twice, or that it arrives after the sender's timeout.
    """

    lost: float = 0.0
    unanswered: float = 0.0
    repeated: float = 0.0
    late: float = 0.0


@dataclass(frozen=True, slots=True)
class _Request:
    url: str
    body: bytes | None
    headers: Mapping[str, str]
    caller: str = ""


@dataclass(frozen=True, slots=True)
class Line:
    """The Transport of one node in a FakeNetwork, at `host`."""

    network: FakeNetwork
    host: str

    async def send(
        self, url: str, body: bytes | None, headers: Mapping[str, str], seconds: float
    ) -> Answer:
        """Deliver a request, unless a fault prevents it."""
        return await self.network.send(url, body, headers, seconds, caller=self.host)

    async def prepare(self) -> None:
        """Do nothing: there is nothing to load."""

    async def close(self) -> None:
        """Do nothing: there are no open resources."""


class FakeNetwork:
    """A Transport for any number of nodes, each with its own host name.

    Nodes that use a `Line` can be disconnected from each other: see `part`.
    """

    def __init__(self, *, seed: int = 0) -> None:
        self.faults = Faults()
        self._random = Random(seed)
        self._responders: dict[str, Responder] = {}
        self._late: list[_Request] = []
        self._sides: dict[str, int] = {}
        self.requests = 0
        self.moved = 0
        """The total size of request and response bodies, in bytes."""
        self.paths: Counter[str] = Counter()
        """The number of requests to each endpoint."""

    def join(self, host: str, responder: Responder) -> None:
        """Add a host, whose requests go to `responder`."""
        self._responders[host] = responder

    def leave(self, host: str) -> None:
        """Remove a host."""
        self._responders.pop(host, None)

    def line(self, host: str) -> Line:
        """Return the Transport of the node at a host."""
        return Line(self, host)

    def part(self, *sides: Iterable[str]) -> None:
        """Separate the groups of hosts from each other; hosts not listed form one more group."""
        self._sides = {host: number for number, side in enumerate(sides, 1) for host in side}

    def heal(self) -> None:
        """Reconnect all hosts."""
        self._sides = {}

    async def send(
        self,
        url: str,
        body: bytes | None,
        headers: Mapping[str, str],
        seconds: float,
        *,
        caller: str = "",
    ) -> Answer:
        """Deliver a request, subject to the configured faults."""
        self.requests += 1
        request = _Request(url, body, headers, caller)
        if self._happens(self.faults.lost):
            raise UnreachablePeer(f"{url}: lost (simulated)")
        if self._happens(self.faults.late):
            self._late.append(request)
            raise UnreachablePeer(f"{url}: no answer in {seconds} s (simulated)")
        if self._happens(self.faults.repeated):
            self._deliver(request)
        answer = self._deliver(request)
        if self._happens(self.faults.unanswered):
            raise UnreachablePeer(f"{url}: the answer was lost (simulated)")
        return answer

    async def prepare(self) -> None:
        """Do nothing: there is nothing to load."""

    async def close(self) -> None:
        """Do nothing: there are no open resources."""

    def deliver_late(self) -> None:
        """Deliver the delayed requests, in random order."""
        late, self._late = self._late, []
        self._random.shuffle(late)
        for request in late:
            try:
                self._deliver(request)
            except UnreachablePeer:
                continue

    def _happens(self, probability: float) -> bool:
        return probability > 0 and self._random.random() < probability

    def _deliver(self, request: _Request) -> Answer:
        parts = urlsplit(request.url)
        responder = self._responders.get(parts.netloc)
        if responder is None:
            raise UnreachablePeer(f"{request.url}: connection refused")
        if self._sides.get(request.caller, 0) != self._sides.get(parts.netloc, 0):
            raise UnreachablePeer(f"{request.url}: cut off (simulated)")
        path = parts.path.removeprefix(PREFIX)
        reply = _reply(responder, path, request)
        body = reply.body if isinstance(reply.body, bytes) else b"".join(reply.body)
        self.paths[path] += 1
        self.moved += len(request.body or b"") + len(body)
        return Answer(reply.status, body, reply.headers)


def _reply(responder: Responder, path: str, request: _Request) -> Reply:
    if request.body is None:
        return responder.node() if path == NODE_PATH else Reply(404, b"")
    if path == BROADCAST_EVENTS_PATH:
        return responder.broadcast(request.body, request.headers.get("koi-sequence", ""))
    return responder.answer(path, request.body, request.headers)
