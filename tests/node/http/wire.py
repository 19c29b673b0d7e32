"""A connection of the HTTP server without a socket, with exact control of packets."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any

from dpip.node.http.asgi_adapter import aiohttp_server
from dpip.node.http.connection import ClientConnections, Connection, Ends
from dpip.node.http.limits import Limits
from dpip.node.http.stranger_budget import StrangerBudget


class Wire(asyncio.Transport):
    """Keeps what the server writes."""

    def __init__(self) -> None:
        super().__init__({"peername": ("127.0.0.1", 5), "sockname": ("127.0.0.1", 80)})
        self.written = bytearray()
        self._closing = False

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def write(self, data: Any) -> None:
        assert not self._closing, "written after the end"
        self.written += data

    def close(self) -> None:
        self._closing = True

    def is_closing(self) -> bool:
        return self._closing

    async def settled(self) -> None:
        """Run the loop until the server writes no more. It waits for nothing but this client."""
        size = -1
        while size < len(self.written):
            size = len(self.written)
            for _ in range(8):
                await asyncio.sleep(0)


async def converse(application: Any, packets: Iterable[bytes]) -> bytes:
    """Send packets to a new connection; return everything that the server sends."""
    wire = Wire()
    server = aiohttp_server(application)
    ends = Ends(client=("127.0.0.1", 5), server=("127.0.0.1", 80))
    connection = Connection(server, ends, Limits(), ClientConnections(10), StrangerBudget())
    connection.connection_made(wire)
    for packet in packets:
        if packet and not wire.is_closing():
            connection.data_received(packet)
        # The application gets a turn between some packets, as it does on a network.
        if len(packet) % 2:
            await wire.settled()
    await wire.settled()
    connection.connection_lost(None)
    await wire.settled()
    return bytes(wire.written)
