"""Gives each request of aiohttp its connection: an idle one, or a new one.

Neither an idle connection nor an address is used after a change of the network
(`network_changes.py`), and a private address only if the request's guard admits it.
"""

from __future__ import annotations

import socket
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

import aiohttp

from dpip.base.http import network_changes

if TYPE_CHECKING:
    from aiohttp import AddrInfoType
    from aiohttp.connector import Connection

    from dpip.base.http.host_lookup import HostLookup
    from dpip.base.http.private_addresses import AddressGuard


@dataclass(slots=True)
class SendAttempt:
    """One try to send a request. `host` is the one that is connected to, so it may be a proxy."""

    host: str
    guard: AddressGuard | None
    """None if the request may use any address."""
    began: network_changes.Moment = field(default_factory=network_changes.moment)
    is_connecting: bool = False
    """Whether it is looking the host up, or opening a connection."""
    has_reused_connection: bool = False

    @property
    def may_be_cut_off(self) -> bool:
        """Whether silence may be due to the network. A host that has just accepted it is slow."""
        return self.is_connecting or self.has_reused_connection


current_attempt: ContextVar[SendAttempt] = ContextVar("current_attempt")
"""A context variable, because aiohttp tells no resolver or socket factory about the request."""


class Connector(aiohttp.TCPConnector):
    """Connects to the addresses that `hosts` finds. Each request needs a `current_attempt`.

    If an address of an earlier lookup fails, and it `may_repeat`, it looks the host up again.
    """

    def __init__(
        self, hosts: HostLookup, *, limit: int, limit_per_host: int, may_repeat: bool
    ) -> None:
        resolver: Any = _Resolver(hosts)
        super().__init__(
            resolver=resolver,
            use_dns_cache=False,
            limit=limit,
            limit_per_host=limit_per_host,
            socket_factory=_open_socket,
        )
        self._host_lookup = hosts
        self._may_repeat = may_repeat
        self._opened_at: WeakKeyDictionary[object, network_changes.Moment] = WeakKeyDictionary()
        """By the protocol of each connection."""

    async def connect(
        self,
        req: aiohttp.ClientRequest,
        traces: list[Any],
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109 - aiohttp's signature
    ) -> Connection:
        """Return a connection for a request. Raises PrivateAddress, and the errors of aiohttp."""
        attempt = current_attempt.get()
        if attempt.has_reused_connection and self._may_repeat:
            # That one has broken, and aiohttp asks for another. The idle ones are no better.
            network_changes.forget(attempt.host, attempt.began)
        may_be_old_address = self._may_repeat and self._host_lookup.knows(attempt.host)
        while True:
            try:
                connection = await super().connect(req, traces, timeout)
            except aiohttp.ClientConnectorError:
                if await _is_admitted_after_all(attempt.guard):
                    continue
                if not may_be_old_address:
                    _raise_if_refused(attempt.guard)
                    raise
                network_changes.forget(attempt.host)
                may_be_old_address = False
            else:
                if await self._keep_if_usable(connection, attempt):
                    return connection
            if attempt.guard is not None:
                attempt.guard.refused = None

    async def _keep_if_usable(self, connection: Connection, attempt: SendAttempt) -> bool:
        """Return whether an attempt may use a connection, and close it if not."""
        attempt.is_connecting = False
        opened_at = self._opened_at.get(connection.protocol)
        attempt.has_reused_connection = opened_at is not None
        if opened_at is None:
            self._opened_at[connection.protocol] = network_changes.moment()
            return True
        is_usable = False
        try:
            if network_changes.is_current(attempt.host, opened_at):
                is_usable = await _may_reuse(connection, attempt.guard)
        finally:
            if not is_usable:
                attempt.has_reused_connection = False
                if connection.transport is not None:
                    # To close TLS in order would wait for an answer that may never come.
                    connection.transport.abort()
                connection.close()
        return is_usable


class _Resolver:
    def __init__(self, hosts: HostLookup) -> None:
        self._hosts = hosts

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[dict[str, Any]]:
        current_attempt.get().is_connecting = True
        return await self._hosts.resolve(host, port, family)


async def _is_admitted_after_all(guard: AddressGuard | None) -> bool:
    """Return whether a guard has refused an address only for not having looked the index up."""
    if guard is None or guard.refused is None or not await guard.is_index_private():
        return False
    guard.refused = None
    return True


def _raise_if_refused(guard: AddressGuard | None) -> None:
    # aiohttp reports our own refusal like any other failure to connect.
    if guard is not None and guard.refused is not None:
        raise guard.error_for(guard.refused) from None


async def _may_reuse(connection: Connection, guard: AddressGuard | None) -> bool:
    """Return whether a guard admits a connection that was opened for an earlier request."""
    peer = connection.transport.get_extra_info("peername") if connection.transport else None
    return guard is None or peer is None or guard.admits(peer[0]) or await guard.is_index_private()


def _open_socket(address_info: AddrInfoType) -> socket.socket:
    """Return a socket for an address that was looked up. Raises PermissionError."""
    family, kind, protocol, _, place = address_info
    attempt, address = current_attempt.get(), str(place[0])
    if attempt.guard is not None and not attempt.guard.admits(address):
        raise PermissionError(f"{address} is not a public address")
    attempt.is_connecting = True
    return socket.socket(family=family, type=kind, proto=protocol)
