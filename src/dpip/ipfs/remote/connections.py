"""HTTP for one gateway or daemon at a base URL: requests, responses, and direct connections."""

from __future__ import annotations

import contextlib
import socket
import ssl
import time
from dataclasses import dataclass, field
from http.client import BadStatusLine
from typing import TYPE_CHECKING, Protocol
from urllib.parse import urlsplit

from dpip.base.debug_log import DIRECTLY, TimedRequest
from dpip.base.http.pool import NETWORK_ERRORS, Dial, Endpoint, Pool, describe, release, root_cause

from ..errors import InvalidArgument, Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from urllib3 import BaseHTTPResponse

MAX_IDLE = 16
CHUNK = 256 * 1024
SLOW_FOR = 20.0
"""Seconds by which a body may fall behind its lowest rate."""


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


@dataclass(frozen=True, slots=True)
class Answer:
    """An HTTP response whose body is still on the wire.

    Args:
        status: Any status code, including those of errors.
        headers: By lower-case name.
        chunks: The body, in pieces as small as they arrive. Raises Unavailable.
    """

    status: int
    headers: Mapping[str, str]
    chunks: Iterator[bytes]


class Http(Protocol):
    """Sends requests to one gateway. Thread-safe."""

    url: str
    """The base URL, without credentials."""

    def open(self, request: HttpRequest) -> contextlib.AbstractContextManager[Answer]:
        """Return the response, for a `with` block. Raises Unavailable."""
        ...

    def close(self) -> None:
        """Close idle connections."""
        ...


class Body:
    """Reads the chunks of a response from `url`, at `lowest_rate` bytes per second or more.

    A time-out alone would let a server send one byte now and then, for ever.
    """

    def __init__(self, url: str, chunks: Iterator[bytes], lowest_rate: float) -> None:
        self._url = url
        self._chunks = chunks
        self._lowest_rate = lowest_rate
        self._unread = bytearray()
        self._spare_seconds = SLOW_FOR

    def read(self, size: int, /) -> bytes:
        """Return `size` bytes, or fewer at the end. Raises Unavailable."""
        while len(self._unread) < size:
            # Only the time in here counts. The caller may be slow too, and that is no fault.
            began = time.monotonic()
            chunk = next(self._chunks, None)
            if chunk is None:
                break
            self._unread += chunk
            gained = len(chunk) / self._lowest_rate - (time.monotonic() - began)
            self._spare_seconds = min(SLOW_FOR, self._spare_seconds + gained)
            if self._spare_seconds < 0:
                raise Unavailable(f"{self._url}: the response arrives too slowly")
        data = bytes(self._unread[:size])
        del self._unread[:size]
        return data


class DirectHttp:
    """`Http` without proxies and redirects, for peers.

    Args:
        url: The base URL, such as "http://127.0.0.1:8080".
        timeout: Limits each wait for the network, in seconds.
        dial: Returns a connected socket for a host, a port and a time-out. It can refuse an address
            by raising OSError. Default: connect by the system's name resolution.
    """

    def __init__(self, url: str, *, timeout: float = 20, dial: Dial | None = None) -> None:
        self.url = url
        self._connections = ConnectionPool(url, timeout=timeout, dial=dial)

    @contextlib.contextmanager
    def open(self, request: HttpRequest) -> Iterator[Answer]:
        """Yield the response."""
        with self._as_unavailable(), self._connections.exchange(request) as response:
            headers = {name.lower(): value for name, value in response.headers.items()}
            yield Answer(response.status, headers, self._chunks(response))

    def close(self) -> None:
        """Close idle connections."""
        self._connections.close()

    def _chunks(self, response: BaseHTTPResponse) -> Iterator[bytes]:
        with self._as_unavailable():
            while chunk := response.read1(CHUNK):
                yield chunk

    @contextlib.contextmanager
    def _as_unavailable(self) -> Iterator[None]:
        try:
            yield
        except (*NETWORK_ERRORS, ValueError) as error:
            why = "timed out" if isinstance(root_cause(error), TimeoutError) else describe(error)
            raise Unavailable(f"{self.url}: {why}") from None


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
