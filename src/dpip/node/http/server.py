"""The HTTP server of a node: aiohttp's, for an ASGI application, with limits on clients."""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import sys
from math import inf
from typing import TYPE_CHECKING, Any

from dpip.base.errors import PortTaken, UsageError
from dpip.node.http.asgi_adapter import aiohttp_server
from dpip.node.http.connection import ClientConnections, Connection, Ends
from dpip.node.http.limits import Limits, raise_file_limit
from dpip.node.http.stranger_budget import StrangerBudget

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from starlette.types import ASGIApp

    from dpip.node.http.certificate import ServerCertificate


log = logging.getLogger(__name__)

BACKLOG = 2048
ACCEPT_BATCH = 16
"""Connections that are accepted in a row."""
ACCEPT_RETRY_DELAY = 0.1
"""Seconds until the next attempt if no connection can be accepted."""
WARNING_INTERVAL = 60.0
GRACE = 10.0
"""Seconds for which a stopping server waits for responses."""


async def serve(
    application: ASGIApp,
    *,
    host: str,
    port: int,
    ready: Callable[[str], None],
    stop: asyncio.Event,
    limits: Limits | None = None,
    budget: StrangerBudget | None = None,
    grace: float = GRACE,
    tls: ServerCertificate | None = None,
    max_strangers: Callable[[], float] = lambda: inf,
) -> None:
    """Answer requests until `stop` is set; call `ready` with the base URL once listening.

    Port 0 picks a free one. With `tls`, the server speaks HTTPS only. The ports of a node share
    one `budget`; without it, this port has its own, from which no request is exempt. Raises
    PortTaken, and UsageError for an address of another machine or an unusable certificate.
    """
    if tls is not None:
        await asyncio.to_thread(tls.load)
    chosen = limits or Limits()
    max_connections = raise_file_limit(chosen.connections)
    if max_connections < chosen.connections:
        log.warning("at most %d clients at once: the limit of open files is low", max_connections)
    clients = ClientConnections(max_connections, max_strangers)
    server = aiohttp_server(application)
    stranger_budget = budget or StrangerBudget()

    async def connect(client: socket.socket, ends: Ends) -> None:
        connection = Connection(server, ends, chosen, clients, stranger_budget)
        await connection.open(client, tls.context if tls else None)

    listeners = await _listen(host, port)
    tasks = [asyncio.create_task(_accept(listener, clients, connect)) for listener in listeners]
    timeouts = asyncio.create_task(_close_late(clients, chosen))
    try:
        ready(_url("https" if tls else "http", host, listeners[0]))
        await stop.wait()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for listener in listeners:
            listener.close()
        await _finish(clients, grace)
        timeouts.cancel()


async def _listen(host: str, port: int) -> list[socket.socket]:
    """Return a listening socket for each address of a host, all on one port."""
    loop = asyncio.get_running_loop()
    listeners: list[socket.socket] = []
    failure: OSError | None = None
    try:
        address_infos = await loop.getaddrinfo(
            host or None, 0, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        for family, address in dict.fromkeys((entry[0], entry[4]) for entry in address_infos):
            free = listeners[0].getsockname()[1] if listeners else port
            place = (address[0], free, *address[2:])
            try:
                listener = socket.create_server(place, family=family, backlog=BACKLOG)
            except OSError as error:
                # "localhost" may have an address of a family that this machine does not support.
                failure = error
                if error.errno not in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}:
                    raise
            else:
                listener.setblocking(False)
                listeners.append(listener)
        if failure is not None and not listeners:
            raise failure
    except OSError as error:
        for listener in listeners:
            listener.close()
        if error.errno == errno.EADDRINUSE:
            raise PortTaken(f"another process listens on {host}:{port}", port=port) from None
        raise UsageError(f"cannot listen on {host}:{port}: {error.strerror or error}") from None
    except OverflowError:
        raise UsageError(f"{port} is not a port") from None
    return listeners


async def _accept(
    listener: socket.socket,
    clients: ClientConnections,
    connect: Callable[[socket.socket, Ends], Coroutine[None, None, None]],
) -> None:
    """Accept connections for as long as the server runs.

    `loop.create_server` would do that, but uvloop's closes its socket, and logs nothing, when the
    process has no file descriptor left.
    """
    loop = asyncio.get_running_loop()
    entering: set[asyncio.Task[None]] = set()
    warned = -inf

    def admit(client: socket.socket, address: tuple[Any, ...]) -> None:
        try:
            client.setblocking(False)
            ends = Ends(client=address[:2], server=client.getsockname()[:2])
        except (OSError, TypeError):
            # The client is gone already. On macOS, `accept` may then return None as its address.
            client.close()
            return
        task = loop.create_task(connect(client, ends))
        entering.add(task)
        task.add_done_callback(entering.discard)

    try:
        while True:
            try:
                admit(*await _next_client(listener))
                for _ in range(ACCEPT_BATCH):
                    admit(*listener.accept())
            except (BlockingIOError, InterruptedError, ConnectionAbortedError):
                continue
            except OSError as error:
                now = loop.time()
                if now - warned > WARNING_INTERVAL:
                    log.warning("cannot accept connections for now: %s", error.strerror)
                    warned = now
                clients.evict(now)
                await asyncio.sleep(ACCEPT_RETRY_DELAY)
    finally:
        # Every task must have begun, so that it closes its socket.
        await asyncio.sleep(0)
        for task in entering:
            task.cancel()
        await asyncio.gather(*entering, return_exceptions=True)


async def _next_client(listener: socket.socket) -> tuple[socket.socket, tuple[Any, ...]]:
    """Wait for a client, and accept it. Raises OSError."""
    loop = asyncio.get_running_loop()
    if sys.platform != "win32":
        # `sock_accept` loses the client if the server stops just as it has arrived.
        arrived = asyncio.Event()
        loop.add_reader(listener.fileno(), arrived.set)
        try:
            await arrived.wait()
        finally:
            loop.remove_reader(listener.fileno())
        return listener.accept()
    else:  # noqa: RET505 - for mypy, which checks each platform by itself
        # The event loop of Windows cannot wait for a socket without using it.
        return await loop.sock_accept(listener)


def _url(scheme: str, host: str, listener: socket.socket) -> str:
    port = listener.getsockname()[1]
    return f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"


async def _close_late(clients: ClientConnections, limits: Limits) -> None:
    """Close connections that exceed their timeout, for as long as the server runs."""
    loop = asyncio.get_running_loop()
    shortest = min(limits.head_time, limits.body_time, limits.idle_time, limits.write_time)
    while True:
        # One check for all connections costs less than a timer for each, and is a tenth late.
        await asyncio.sleep(shortest / 10)
        now = loop.time()
        for connection in clients:
            if connection.deadline < now:
                connection.abort()


async def _finish(clients: ClientConnections, grace: float) -> None:
    """Wait for responses; after `grace` seconds, close the remaining connections."""
    for connection in clients:
        connection.finish_soon()
    loop = asyncio.get_running_loop()
    last = loop.time() + grace
    while len(clients) and loop.time() < last:  # noqa: ASYNC110 - they leave by many ways
        await asyncio.sleep(0.02)
    for connection in clients:
        connection.abort()
    # The transports close in the next iteration of the loop.
    await asyncio.sleep(0)
