"""TCP relays in front of node processes, to simulate network partitions.

Nodes only know each other by their relays' addresses (`public_url`). A relay finds the process that
opened a connection by its socket in /proc/net/tcp.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Collection, Coroutine, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
Address = tuple[str, int]
PIECE = 2**16


@dataclass
class Relay:
    """The public address of a node: `port` of the relay, `pid` of the node process."""

    name: str
    address: Address
    port: int = 0
    pid: int = 0

    @property
    def url(self) -> str:
        return f"http://{self.address[0]}:{self.address[1]}"


@dataclass(eq=False)
class Link:
    """A connection through a relay."""

    relay: Relay
    caller: asyncio.StreamWriter
    node: asyncio.StreamWriter | None = None

    def cut(self) -> None:
        for end in (self.caller, self.node):
            if end is not None:
                end.transport.abort()


@dataclass
class Relays:
    """All relays of a network, in an event loop of their own. Thread-safe."""

    loop: asyncio.AbstractEventLoop
    _relays: dict[str, Relay] = field(default_factory=dict)
    _servers: list[asyncio.Server] = field(default_factory=list)
    _links: set[Link] = field(default_factory=set)
    _sides: dict[str, int] | None = None
    _waiting: dict[Link, asyncio.Future[bool]] = field(default_factory=dict)
    refused: int = 0
    """Connections that were refused because they went from one side to another."""
    cut: int = 0
    """Connections that were there when the network was cut, and were broken off."""

    def open(self, name: str) -> Relay:
        """Return a relay without a target."""

        async def opened() -> Relay:
            server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
            self._servers.append(server)
            relay = Relay(name, server.sockets[0].getsockname())
            self._relays[name] = relay
            return relay

        return self._run(opened())

    def part(self, *sides: Collection[str]) -> None:
        """Separate the nodes of each side from all others."""

        async def parted() -> None:
            self._sides = {name: number for number, side in enumerate(sides) for name in side}
            for link in self._crossing(self._links):
                self.cut += 1
                link.cut()

        self._run(parted())

    def heal(self) -> None:
        """Connect all nodes again."""

        async def healed() -> None:
            self._sides = None

        self._run(healed())

    def close(self) -> None:
        async def closed() -> None:
            for server in self._servers:
                server.close()
            self._sides = None
            await asyncio.gather(*self._waiting.values())
            for link in list(self._links):
                link.cut()
            for server in self._servers:
                await server.wait_closed()

        self._run(closed())

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(30)

    def _crossing(self, links: Collection[Link]) -> list[Link]:
        """Return the connections between different sides, and those with an unknown owner."""
        # Read once: the network may be healed by another thread.
        side_of = self._sides
        if side_of is None or not links:
            return []
        table = Path("/proc/net/tcp").read_text("ascii")
        made = {
            link: socket_inode(table, link.caller.get_extra_info("peername"), link.relay.address)
            for link in links
        }
        owners = self._owners({inode for inode in made.values() if inode is not None})
        sides = {inode: side_of.get(name) for inode, name in owners.items()}
        return [
            link
            for link, inode in made.items()
            if inode not in sides or sides[inode] != side_of.get(link.relay.name)
        ]

    async def _crosses(self, link: Link) -> bool:
        """Return whether a new connection is between different sides."""
        if self._sides is None:
            return False
        is_first = not self._waiting
        answer: asyncio.Future[bool] = self.loop.create_future()
        self._waiting[link] = answer
        while is_first and self._waiting:
            links = list(self._waiting)
            crossing = set(await asyncio.to_thread(self._crossing, links))
            for one in links:
                self._waiting.pop(one).set_result(one in crossing)
        return await answer

    def _owners(self, inodes: set[str]) -> dict[str, str]:
        """Return which node owns which of these sockets."""
        found: dict[str, str] = {}
        for relay in tuple(self._relays.values()):  # another thread may add one
            if relay.pid and len(found) < len(inodes):
                found.update((inode, relay.name) for inode in sockets(relay.pid) if inode in inodes)
        return found

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        address = writer.get_extra_info("sockname")
        relay = next(one for one in self._relays.values() if one.address == address)
        link = Link(relay, writer)
        self._links.add(link)
        try:
            if await self._crosses(link):
                self.refused += 1
                return
            if relay.port:
                await self._join(link, reader)
        except OSError:
            pass
        finally:
            self._links.discard(link)
            link.cut()

    async def _join(self, link: Link, reader: asyncio.StreamReader) -> None:
        back, link.node = await asyncio.open_connection("127.0.0.1", link.relay.port)
        async with asyncio.TaskGroup() as both:
            both.create_task(_pour(reader, link.node))
            both.create_task(_pour(back, link.caller))


async def _pour(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await source.read(PIECE):
            target.write(data)
            await target.drain()
        target.write_eof()


def socket_inode(table: str, local: Address | None, remote: Address) -> str | None:
    """Return the inode of the socket between two addresses, from the kernel's table."""
    if local is None:  # the caller has closed the connection already
        return None
    at = table.find(f" {_spelled(local)} {_spelled(remote)} ")
    return None if at < 0 else table[at : table.find("\n", at)].split()[8]


def sockets(pid: int) -> Iterator[str]:
    """Yield the inodes of a process's open sockets, newest first."""
    folder = f"/proc/{pid}/fd"
    with suppress(OSError):
        for number in sorted(map(int, os.listdir(folder)), reverse=True):  # noqa: PTH208 - ten times quicker
            with suppress(OSError):
                kind, _, inode = os.readlink(f"{folder}/{number}").partition(":[")  # noqa: PTH115
                if kind == "socket":
                    yield inode.rstrip("]")


def _spelled(address: Address) -> str:
    """Return an address as in /proc/net/tcp: the bytes of the host in reverse order."""
    host = "".join(f"{int(part):02X}" for part in reversed(address[0].split(".")))
    return f"{host}:{address[1]:04X}"


@contextmanager
def relays() -> Iterator[Relays]:
    """Run relays for a test."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    found = Relays(loop)
    try:
        yield found
    finally:
        found.close()
        loop.call_soon_threadsafe(loop.stop)
        thread.join(60)
        loop.close()
