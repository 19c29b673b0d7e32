"""HTTP connection pool for one host, based on the standard library's client.

Synchronous and thread-safe; each request uses its own connection. If the server has closed an idle
connection, the request is repeated once on a new one.
"""

from __future__ import annotations

import contextlib
import queue
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from http.client import BadStatusLine, HTTPConnection, HTTPResponse
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from ..errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

Dial = Callable[[str, int, float], socket.socket]
MAX_IDLE = 16


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """An HTTP request. `body` is called for each attempt and returns the chunks."""

    method: str
    target: str
    headers: Mapping[str, str] = field(default_factory=dict)
    body: Callable[[], Iterable[bytes]] | None = None


class ConnectionPool:
    """Connections to the host of `url` (http or https). The URL's path is a prefix of all targets.

    `timeout` limits each wait for the network, in seconds. `dial` replaces the function that
    connects to a host and port. Raises OSError and HTTPException, as `http.client` does.
    """

    def __init__(self, url: str, *, timeout: float = 30, dial: Dial | None = None) -> None:
        parts = urlsplit(url)
        if parts.scheme not in {"http", "https"} or not parts.hostname:
            raise InvalidArgument(f"{url!r} is not an http or https URL")
        secure = parts.scheme == "https"
        self._tls = ssl.create_default_context() if secure else None
        self._host = parts.hostname
        self._port = parts.port or (443 if secure else 80)
        self._prefix = parts.path.rstrip("/")
        self._timeout = timeout
        self._dial = dial or connect_by_name
        self._idle: queue.LifoQueue[_Connection] = queue.LifoQueue()
        self._closed = False

    def close(self) -> None:
        """Close idle connections now, and others when their request ends."""
        self._closed = True
        with contextlib.suppress(queue.Empty):
            while True:
                self._idle.get_nowait().close()

    @contextlib.contextmanager
    def exchange(self, request: HttpRequest, *, timeout: float = 0) -> Iterator[HTTPResponse]:
        """Send a request and yield the response, which must be read inside the `with` block.

        The connection is reused only if the response was read to its end.
        """
        connection, response = self._send(request, timeout or self._timeout)
        try:
            yield response
            is_reusable = response.isclosed() and not (self._closed or response.will_close)
            if is_reusable and self._idle.qsize() < MAX_IDLE:
                self._idle.put(connection)
            else:
                connection.close()
        except BaseException:
            connection.close()
            raise

    def _send(self, request: HttpRequest, timeout: float) -> tuple[_Connection, HTTPResponse]:
        with contextlib.suppress(queue.Empty):
            reused = self._idle.get_nowait()
            try:
                return reused, self._ask(reused, request, timeout)
            except (BadStatusLine, BrokenPipeError, ConnectionResetError):
                reused.close()
        fresh = _Connection(self._host, self._port, timeout, self._dial, self._tls)
        try:
            return fresh, self._ask(fresh, request, timeout)
        except BaseException:
            fresh.close()
            raise

    def _ask(self, connection: _Connection, request: HttpRequest, timeout: float) -> HTTPResponse:
        if connection.sock is not None:
            connection.sock.settimeout(timeout)
        body = request.body() if request.body is not None else None
        target, headers = self._prefix + request.target, dict(request.headers)
        try:
            connection.request(
                request.method, target, body, headers, encode_chunked=body is not None
            )
        except (BrokenPipeError, ConnectionResetError):
            # A server may send an error and close the connection before it has read the whole body.
            if body is None:
                raise
        return connection.getresponse()


def connect_by_name(host: str, port: int, seconds: float) -> socket.socket:
    """Connect to a host by the system's name resolution. Raises OSError."""
    return socket.create_connection((host, port), seconds)


class _Connection(HTTPConnection):
    """A connection that uses `dial`. Host header and certificate check use the host name."""

    def __init__(
        self, host: str, port: int, seconds: float, dial: Dial, tls: ssl.SSLContext | None
    ) -> None:
        self.default_port = 80 if tls is None else 443
        super().__init__(host, port, timeout=seconds)
        self._seconds, self._dial, self._tls = seconds, dial, tls

    def connect(self) -> None:
        plain = self._dial(self.host, self.port, self._seconds)
        try:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.sock = (
                plain
                if self._tls is None
                else self._tls.wrap_socket(plain, server_hostname=self.host)
            )
        except BaseException:
            plain.close()
            raise
