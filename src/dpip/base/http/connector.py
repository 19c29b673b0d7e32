"""Gives each request of aiohttp its connection: an idle one, or a new one."""

from __future__ import annotations

import socket
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

import aiohttp

if TYPE_CHECKING:
    from aiohttp import AddrInfoType
    from aiohttp.connector import Connection

    from dpip.base.http.host_lookup import HostLookup
    from dpip.base.http.private_addresses import AddressGuard

address_guard: ContextVar[AddressGuard | None] = ContextVar("address_guard", default=None)
"""The guard of the current request; None if that may use any address.

A context variable, because aiohttp does not tell its socket factory which request it is for.
"""


class Connector(aiohttp.TCPConnector):
    """Connects to the addresses that `hosts` finds, as far as the `address_guard` admits them."""

    def __init__(self, hosts: HostLookup, *, limit: int, limit_per_host: int) -> None:
        resolver: Any = hosts
        super().__init__(
            resolver=resolver,
            use_dns_cache=False,
            limit=limit,
            limit_per_host=limit_per_host,
            socket_factory=_open_socket,
        )

    async def connect(
        self,
        req: aiohttp.ClientRequest,
        traces: list[Any],
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109 - aiohttp's signature
    ) -> Connection:
        """Return a connection for a request. Raises PrivateAddress, and the errors of aiohttp."""
        guard = address_guard.get()
        while True:
            try:
                connection = await super().connect(req, traces, timeout)
            except aiohttp.ClientConnectorError:
                # aiohttp reports our own refusal like any other failure to connect.
                if guard is None or guard.refused is None:
                    raise
                await guard.require_private_index(guard.refused)
                guard.refused = None
                continue
            is_usable = False
            try:
                is_usable = await _is_admitted(connection, guard)
            finally:
                if not is_usable:
                    connection.close()
            if is_usable:
                return connection


async def _is_admitted(connection: Connection, guard: AddressGuard | None) -> bool:
    """Return whether a request may use a connection, which may be from an earlier request."""
    peer = connection.transport.get_extra_info("peername") if connection.transport else None
    if guard is None or peer is None or guard.admits(peer[0]):
        return True
    guard.refused = None
    return await guard.is_index_private()


def _open_socket(address_info: AddrInfoType) -> socket.socket:
    """Return a socket for an address that was looked up. Raises PermissionError."""
    family, kind, protocol, _, place = address_info
    guard, address = address_guard.get(), str(place[0])
    if guard is not None and not guard.admits(address):
        raise PermissionError(f"{address} is not a public address")
    return socket.socket(family=family, type=kind, proto=protocol)
