"""Limits of the HTTP server: sizes, timeouts, number of connections."""

from __future__ import annotations

import contextlib
import socket
from collections import Counter
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.node.http.connection import Connection


FILES_PER_CONNECTION = 2
"""File descriptors of a connection: its socket, and the file being sent."""
RESERVED_FILES = 256
"""File descriptors for databases, archives and outgoing connections."""
_MAX_ON_MACOS = 10240


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits for a client, in bytes and seconds."""

    line: int = 2**13
    """The request line, and each header."""
    headers: int = 64
    """Number of headers of a request."""
    head_time: float = 20.0
    """From connecting to the end of the first request's headers."""
    body_time: float = 60.0
    """Between two parts of a body that the application waits for."""
    idle_time: float = 75.0
    """From a response to the end of the next request's headers."""
    write_time: float = 60.0
    """For reading each part of a response."""
    connections: int = 4096
    """Of all clients; fewer if the process may not open as many files."""


def raise_file_limit(connections: int) -> int:
    """Raise the soft limit of open files for this number of connections.

    Returns the number of connections that the hard limit allows.
    """
    try:
        import resource
    except ImportError:
        return connections
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    unlimited = resource.RLIM_INFINITY
    needed = connections * FILES_PER_CONNECTION + RESERVED_FILES
    for wanted in (needed, min(needed, _MAX_ON_MACOS)):
        reachable = wanted if hard == unlimited else min(wanted, hard)
        if soft != unlimited and soft < reachable:
            # macOS has a lower limit than the hard one that it reports.
            with contextlib.suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (reachable, hard))
                soft = reachable
    if soft == unlimited or soft >= needed:
        return connections
    return max(1, (soft - min(RESERVED_FILES, soft // 2)) // FILES_PER_CONNECTION)


# A full server must still answer new clients, so it closes the connection that has waited longest
# for its client. No address may have all connections: it could evict everybody else.


GRACE_PERIOD = 1.0
"""Seconds for which a client that does not read its response is not evicted."""


class ClientConnections:
    """Holds `most` connections, at most three quarters of them from one address."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._most_each = max(1, most * 3 // 4)
        self._all: set[Connection] = set()
        self._each: Counter[bytes] = Counter()
        # Longest waiting first: dictionaries keep the order in which connections are marked.
        self._idle: dict[Connection, None] = {}
        self._blocked: dict[Connection, float] = {}

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[Connection]:
        return iter(tuple(self._all))

    def add(self, connection: Connection, now: float) -> bool:
        """Add a connection. Returns False if the pool is full and nothing can be evicted."""
        address = connection.address
        is_admitted = True
        if self._each[address] >= self._most_each:
            is_admitted = self.evict(now, address)
        elif len(self._all) >= self._most:
            is_admitted = self.evict(now)
        self._all.add(connection)
        self._each[address] += 1
        return is_admitted

    def remove(self, connection: Connection) -> None:
        """Remove a connection that is closed."""
        self.mark_busy(connection)
        if connection in self._all:
            self._all.remove(connection)
            self._each[connection.address] -= 1
            if not self._each[connection.address]:
                del self._each[connection.address]

    def mark_idle(self, connection: Connection) -> None:
        """Record that the server waits for the client's next request or data."""
        self.mark_busy(connection)
        if connection in self._all:
            self._idle[connection] = None

    def mark_blocked(self, connection: Connection, now: float) -> None:
        """Record that the server waits for the client to read its response."""
        self.mark_busy(connection)
        if connection in self._all:
            self._blocked[connection] = now

    def mark_busy(self, connection: Connection) -> None:
        """Record that the client waits for the server."""
        self._idle.pop(connection, None)
        self._blocked.pop(connection, None)

    def evict(self, now: float, address: bytes | None = None) -> bool:
        """Close the longest waiting connection (of an address); False if there is none."""
        blocked = (c for c, since in self._blocked.items() if since <= now - GRACE_PERIOD)
        for connection in chain(self._idle, blocked):
            if address is None or connection.address == address:
                self.remove(connection)
                connection.abort()
                return True
        return False


def client_network(address: str) -> bytes:
    """Return the network of a client: with IPv6, it has 2**64 addresses."""
    with contextlib.suppress(OSError, ValueError):
        packed = socket.inet_pton(socket.AF_INET6, address.partition("%")[0])
        return packed[:8] if any(packed[:8]) else packed
    return address.encode()
