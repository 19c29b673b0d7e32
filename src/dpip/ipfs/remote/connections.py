"""Requests to one gateway or daemon at a base URL, without proxies and redirects."""

from __future__ import annotations

import contextlib
import socket
import ssl
from dataclasses import dataclass, field
from http.client import BadStatusLine
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.base.debug_log import DIRECTLY, TimedRequest
from dpip.base.http.pool import Dial, Endpoint, Pool, release

from ..errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from urllib3 import BaseHTTPResponse

MAX_IDLE = 16


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """An HTTP request.

    `method` is in upper case. `target` is the path and query below the base URL, already
    percent-encoded, such as `/ipfs/bafy…?format=raw`. `headers` need not have Host. `body` yields
    chunks; it is iterated once for each attempt, so it must not be a generator.
    """

    method: str
    target: str
    headers: Mapping[str, str] = field(default_factory=dict)
    body: Iterable[bytes] | None = None


class ConnectionPool:
    """Connections to the host of `url` (http or https). The URL's path is a prefix of all targets.

    `timeout` limits each wait for the network, in seconds. `dial` replaces the function that
    connects to a host and port. Thread-safe. Raises InvalidArgument for any other kind of URL.
    """

    def __init__(self, url: str, *, timeout: float = 30, dial: Dial | None = None) -> None:
        parts = urlsplit(url)
        if parts.scheme not in {"http", "https"} or not parts.hostname:
            raise InvalidArgument(f"{url!r} is not an http or https URL")
        secure = parts.scheme == "https"
        endpoint = Endpoint(
            parts.hostname,
            parts.port or (443 if secure else 80),
            dial=dial or connect_by_name,
            tls=ssl.create_default_context() if secure else None,
            # Not after a time-out: a daemon may still be working on the first request.
            stale_errors=(BadStatusLine, ConnectionError),
        )
        self._pool = Pool(endpoint, max_idle=MAX_IDLE)
        self._origin = f"{parts.scheme}://{parts.netloc}"
        self._prefix = parts.path.rstrip("/")
        self._timeout = timeout

    def close(self) -> None:
        """Close idle connections now, and others when their request ends."""
        self._pool.close()

    @contextlib.contextmanager
    def exchange(self, request: HttpRequest, *, timeout: float = 0) -> Iterator[BaseHTTPResponse]:
        """Send a request and yield the response, which must be read inside the `with` block.

        The connection is reused only if the response was read to its end. Raises NETWORK_ERRORS.
        """
        url = self._origin + self._prefix + request.target
        with TimedRequest(request.method, url, DIRECTLY) as logged:
            response = self._pool.send(
                request.method,
                self._prefix + request.target,
                request.headers,
                timeout=timeout or self._timeout,
                body=request.body,
            )
            logged.status = response.status
        try:
            yield response
        finally:
            release(response)


def connect_by_name(host: str, port: int, seconds: float) -> socket.socket:
    """Connect to a host by the system's name resolution. Raises OSError."""
    return socket.create_connection((host, port), seconds)
