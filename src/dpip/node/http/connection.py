"""A client's connection: aiohttp's HTTP protocol, with limits on waiting for the client.

At any time a connection waits for the application, for the client to send, or for the client to
read. Only the last two have a deadline, which the server checks from time to time, and only then
can the connection be closed to make room for another.
"""

from __future__ import annotations

import asyncio
import logging
from math import inf
from typing import TYPE_CHECKING, Any, cast

from aiohttp import web

from dpip.node.http.limits import ClientConnections, Limits, client_network

if TYPE_CHECKING:
    import socket
    import ssl

log = logging.getLogger(__name__)


class Connection(web.RequestHandler):
    """The asyncio protocol for the client at `host`."""

    def __init__(
        self, server: web.Server, host: str, limits: Limits, clients: ClientConnections
    ) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            access_log=cast("logging.Logger", None),
            auto_decompress=False,
            max_line_size=limits.line,
            max_field_size=limits.line,
            max_headers=limits.headers,
        )
        self.address = client_network(host)
        self.limits = limits
        self.deadline = inf
        self.is_admitted = True
        """False if the server was full: requests are then answered with 503."""
        self.is_lost = False
        self.request_ended = asyncio.Event()
        """Set when the current request has been answered, or the client is gone."""
        self.request_ended.set()
        self._clients = clients
        self._now = asyncio.get_running_loop().time
        self._is_stopping = False
        self._opening: asyncio.Task[Any] | None = None
        # aiohttp forgets its transport when it begins to close, which can take for ever.
        self._wire: asyncio.Transport | None = None

    async def open(self, client: socket.socket, tls: ssl.SSLContext | None) -> None:
        """Take over an accepted socket. The limits apply during the TLS handshake too."""
        self._opening = asyncio.current_task()
        self.is_admitted = self._clients.add(self, self._now())
        self.wait_for_client(self.limits.head_time)
        try:
            await asyncio.get_running_loop().connect_accepted_socket(lambda: self, client, ssl=tls)
        except OSError:
            client.close()
        finally:
            self._opening = None
            if self._wire is None:
                self._clients.remove(self)

    # Called by the event loop and by aiohttp.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin to read requests."""
        self._wire = cast("asyncio.Transport", transport)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Wake everything that waits for this client."""
        self.is_lost = True
        self._clients.remove(self)
        self.request_ended.set()
        super().connection_lost(exc)

    def pause_writing(self) -> None:
        """Wait until the client reads."""
        super().pause_writing()
        self.wait_for_response()

    def resume_writing(self) -> None:
        """Continue to write."""
        super().resume_writing()
        if self.request_ended.is_set():
            self.wait_for_client(self.limits.idle_time)
        else:
            self.wait_for_response()

    def log_exception(self, *args: Any, **kwargs: Any) -> None:
        """Log an invalid request, without a traceback: anybody can send one."""
        log.debug("invalid request: %s", kwargs.get("exc_info") or args)

    # Called while a request is answered.

    def begin_request(self) -> None:
        """Record that the headers of a request have arrived."""
        if not self.is_lost:
            self.request_ended = asyncio.Event()
            self.wait_for_response()

    def end_request(self) -> None:
        """Record that the application has returned."""
        self.request_ended.set()
        self.wait_for_client(self.limits.idle_time)
        if self._is_stopping:
            self.force_close()

    def wait_for_client(self, seconds: float) -> None:
        """Give the client this time to send."""
        self.deadline = self._now() + seconds
        self._clients.mark_idle(self)

    def wait_for_response(self) -> None:
        """Give the application any time to respond, but the client only `write_time` to read."""
        if self.writing_paused:
            self.deadline = self._now() + self.limits.write_time
            self._clients.mark_blocked(self, self._now())
        else:
            self.deadline = inf
            self._clients.mark_busy(self)

    # Called by the server.

    def finish_soon(self) -> None:
        """Close when the current response is complete; now if there is none."""
        self._is_stopping = True
        if self._wire is None:
            self.abort()
        elif self.request_ended.is_set():
            self.force_close()

    def abort(self) -> None:
        """Close at once."""
        if self._wire is not None:
            self._wire.abort()
        elif self._opening is not None:
            self._opening.cancel()
