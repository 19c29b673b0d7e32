"""The HTTP server of a node: HTTP/1.1 for an ASGI application, with sendfile.

Other servers send files more slowly, and do not limit slow or greedy clients.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.errors import PortTaken, UsageError
from dpip.node.http.connection import Connection
from dpip.node.http.limits import ClientConnections, Limits, raise_file_limit

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.node.http.request_cycle import Application
    from dpip.settings import Settings


log = logging.getLogger(__name__)

BACKLOG = 2048
ACCEPT_BATCH = 16
"""Connections that are accepted in a row."""
ACCEPT_RETRY_DELAY = 0.1
"""Seconds until the next attempt if no connection can be accepted."""
WARNING_INTERVAL = 60.0
GRACE = 10.0
"""Seconds for which a stopping server waits for responses."""
TIMEOUT_INTERVAL = 2.0
"""Seconds between checks for timeouts."""


async def serve(
    application: Application,
    *,
    host: str,
    port: int,
    ready: Callable[[str], None],
    stop: asyncio.Event,
    limits: Limits | None = None,
    grace: float = GRACE,
) -> None:
    """Answer requests until `stop` is set; call `ready` with the base URL once listening.

    Port 0 picks a free one. Raises PortTaken, and UsageError for an address of another machine.
    """
    chosen = limits or Limits()
    most = raise_file_limit(chosen.connections)
    if most < chosen.connections:
        log.warning("at most %d clients at once: the limit of open files is low", most)
    clients = ClientConnections(most)

    def factory() -> Connection:
        return Connection(application, chosen, clients)

    listeners = await _listen(host, port)
    tasks = [asyncio.create_task(_accept(listener, clients, factory)) for listener in listeners]
    timeouts = asyncio.create_task(_close_late(clients))
    try:
        ready(_url(listeners[0], host))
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
        found = await loop.getaddrinfo(
            host or None, 0, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        for family, address in dict.fromkeys((entry[0], entry[4]) for entry in found):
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
    listener: socket.socket, clients: ClientConnections, factory: Callable[[], Connection]
) -> None:
    """Accept connections for as long as the server runs.

    `loop.create_server` would do that, but uvloop's closes its socket, and logs nothing, when the
    process has no file descriptor left.
    """
    loop = asyncio.get_running_loop()
    entering: set[asyncio.Task[None]] = set()
    warned = -inf

    async def enter(client: socket.socket) -> None:
        try:
            await loop.connect_accepted_socket(factory, client)
        except OSError:
            client.close()  # it has left already

    def admit(client: socket.socket) -> None:
        client.setblocking(False)
        task = loop.create_task(enter(client))
        entering.add(task)
        task.add_done_callback(entering.discard)

    try:
        while True:
            try:
                admit((await loop.sock_accept(listener))[0])
                for _ in range(ACCEPT_BATCH):
                    admit(listener.accept()[0])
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
        await asyncio.gather(*entering, return_exceptions=True)


def _url(listener: socket.socket, host: str) -> str:
    port = listener.getsockname()[1]
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"


async def _close_late(clients: ClientConnections) -> None:
    """Close connections that exceed their timeout, for as long as the server runs."""
    loop = asyncio.get_running_loop()
    while True:
        await asyncio.sleep(TIMEOUT_INTERVAL)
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


# HTTPS with HTTP/2 on a port of its own, if a certificate is configured.
#
# Kubo fetches over the network only from gateways with TLS and HTTP/2, which hypercorn (the extra
# `dpip[h2]`) provides for the same application.


async def serve_tls(application: Any, settings: Settings, stop: asyncio.Event) -> None:
    """Serve HTTPS on `tls_port` until `stop` is set. Raises UsageError for invalid settings."""
    config = configure(settings)
    from hypercorn.asyncio import serve as run

    async def stopped() -> None:
        await stop.wait()

    await run(application, config, shutdown_trigger=stopped, mode="asgi")


def configure(settings: Settings) -> Any:
    """Return hypercorn's configuration for these settings. Raises UsageError."""
    try:
        from hypercorn.config import Config
    except ImportError:
        raise UsageError(
            "HTTPS needs the hypercorn package",
            hint="install dpip from its clone with the extra: '.[h2]'",
        ) from None
    for name in ("tls_certificate", "tls_key"):
        path = getattr(settings, name)
        if not path or not Path(path).is_file():
            raise UsageError(f"setting {name}: there is no file {path!r}")
    config = Config()
    host = f"[{settings.host}]" if ":" in settings.host else settings.host
    config.bind = [f"{host}:{settings.tls_port}"]
    config.certfile, config.keyfile = settings.tls_certificate, settings.tls_key
    config.alpn_protocols = ["h2", "http/1.1"]
    config.accesslog = None
    config.loglevel = "WARNING"
    config.graceful_timeout = 2
    # Kubo rejects gateways with large headers.
    config.include_server_header = False
    config.include_date_header = True
    return config
