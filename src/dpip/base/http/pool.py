"""Connections to one HTTP server, for threads. urllib3 pools them, opens tunnels, and retries.

Both `transport.py` and the library `ipfs` use this module, so it knows nothing of dpip's settings,
credentials or errors. It follows no redirects and decompresses nothing.

`_Connection` and `_Retry` change five things about urllib3:

1. The caller opens the socket, so that it can cache lookups, or refuse an address.
2. urllib3's pool never sees the URL. It would normalize it (`%2b` to `%2B`, `[` to `%5B`), which
   breaks a signature, and would log it with any token that it contains.
3. The caller's TLS context is used as it is. urllib3's `HTTPSConnection` sets `verify_mode` for
   each connection, which is not safe for a context that threads share: truststore changes the same
   attribute during a handshake. urllib3 would also warn about each request to a trusted host.
4. A server may close an idle connection just when it is used again. That does not count as an
   attempt: the request is repeated on another connection, so all requests must be idempotent.
5. The time-out holds for the whole head of a response, and for each `read1` (`_Response`).
"""

from __future__ import annotations

import http.client
import io
import math
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

import urllib3
from urllib3.connection import HTTPConnection
from urllib3.exceptions import (
    ClosedPoolError,
    HTTPError,
    IncompleteRead,
    MaxRetryError,
    ProtocolError,
)
from urllib3.util import SKIP_HEADER

from dpip.base.backoff import backoff
from dpip.base.http.pauses import requested_pause, retry_after

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from urllib3 import BaseHTTPResponse

Dial = Callable[[str, int, float], socket.socket]
"""Connects to a host and a port, with a time-out in seconds. Raises OSError."""
NETWORK_ERRORS = (OSError, http.client.HTTPException, HTTPError)
"""What sending a request or reading a response may raise. `describe` makes a message of it."""
RETRY_STATUSES: frozenset[int] = frozenset({408, 500, 502, 503, 504})
"""Status codes of temporary errors."""
LONGEST_BACKOFF = 10.0
"""Maximum delay between two attempts, in seconds, whatever `Retry-After` says."""
_TARGET = ":target"
"""A pseudo-header, as in HTTP/2, that carries the target past the pool to the connection."""


@dataclass(frozen=True, slots=True, repr=False)
class Tunnel:
    """An HTTP proxy, and the headers of the CONNECT request, which only the proxy gets."""

    host: str
    port: int
    headers: Mapping[str, str]


@dataclass(frozen=True, slots=True, repr=False)
class Endpoint:
    """A server, and how to connect to it."""

    host: str
    """The name for the Host header and for the check of the certificate."""
    port: int
    dial: Dial
    tls: ssl.SSLContext | None = None
    tunnel: Tunnel | None = None
    check: Callable[[socket.socket], object] | None = None
    """Gets each new connection before any request is sent, and raises OSError to refuse it."""
    stale_errors: tuple[type[Exception], ...] = (OSError, http.client.HTTPException)
    """The errors of a reused connection that are taken to mean that it has died while idle."""


class Pool:
    """Sends requests to `endpoint`, and keeps up to `max_idle` connections open. Thread-safe.

    After temporary errors, a request is sent up to `attempts` times in all. The back-off begins
    with `first_delay` seconds. Responses with `RETRY_STATUSES` count as such errors. But one that
    asks for a pause is returned at once: it concerns all requests to the host, so the caller waits
    (`pauses.py`).
    """

    def __init__(
        self,
        endpoint: Endpoint,
        *,
        max_idle: int,
        attempts: int = 1,
        first_delay: float = 0,
    ) -> None:
        self._endpoint = endpoint
        self._max_idle = max_idle
        self._retry = _Retry(
            total=attempts - 1,
            allowed_methods=None,
            status_forcelist=RETRY_STATUSES,
            backoff_factor=first_delay,
            raise_on_status=False,
            # Otherwise that header would make status 413 temporary. `_Retry.sleep` obeys it.
            respect_retry_after_header=False,
        )
        self._pool = self._new_pool()

    def send(
        self,
        method: str,
        target: str,
        headers: Mapping[str, str] | Iterable[tuple[str, str]],
        *,
        timeout: float,
        body: Iterable[bytes] | None = None,
        may_retry: bool = True,
    ) -> BaseHTTPResponse:
        """Return the response with its body unread. Pass it to `release` after use.

        `target` goes into the request line as it is, for example `/simple/?page=2`. `timeout`
        limits each wait for the network, in seconds. `body` is iterated once for each attempt, and
        sent in chunks. Raises NETWORK_ERRORS, and ValueError for an invalid target or header.
        """
        sent = urllib3.HTTPHeaderDict(headers)
        sent.setdefault("User-Agent", SKIP_HEADER)
        sent[_TARGET] = target
        options: dict[str, Any] = {
            "headers": sent,
            "body": body,
            "timeout": timeout,
            "retries": self._retry if may_retry else self._retry.new(total=0),
            "redirect": False,
            "preload_content": False,
            "decode_content": False,
        }
        try:
            return self._pool.urlopen(method, "/", **options)
        except ClosedPoolError:
            with self._new_pool() as single_use:
                return single_use.urlopen(method, "/", **options)

    def close(self) -> None:
        """Close idle connections. Other threads may still send, but no connection is kept."""
        self._pool.close()

    def _new_pool(self) -> urllib3.HTTPConnectionPool:
        # The host is only a label in urllib3's log. Connections take theirs from the endpoint.
        return _ConnectionPool("dpip", maxsize=self._max_idle, endpoint=self._endpoint)


def release(response: BaseHTTPResponse) -> None:
    """Finish with a response. Its connection is closed, unless the body was read to its end."""
    response.close()
    response.release_conn()


def root_cause(error: BaseException) -> BaseException:
    """Return the error of the standard library that urllib3 has wrapped, else the innermost one."""
    while isinstance(error, HTTPError):
        wrapped = [each for each in (error.__cause__, *error.args) if isinstance(each, Exception)]
        if not wrapped:
            break
        error = wrapped[0]
    return error


def describe(error: BaseException) -> str:
    """Return the reason for a failure in a few words, such as "timed out"."""
    cause = root_cause(error)
    if isinstance(cause, IncompleteRead):
        return "the response is truncated"
    return str(cause) or type(cause).__name__


def is_permanent(error: BaseException) -> bool:
    """Return whether another attempt would fail in the same way."""
    return isinstance(root_cause(error), ssl.SSLCertVerificationError | http.client.InvalidURL)


class _StaleConnection(ProtocolError):
    """A reused connection has failed before the response began."""


class _Input(io.RawIOBase):
    """The bytes that arrive on a socket. Reading fails after `deadline`, a `time.monotonic`."""

    def __init__(self, raw: io.RawIOBase) -> None:
        self._raw = raw
        self.deadline = math.inf

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        if time.monotonic() > self.deadline:
            raise TimeoutError("timed out")
        return self._raw.readinto(buffer)

    def close(self) -> None:
        self._raw.close()
        super().close()


class _Response(http.client.HTTPResponse):
    """A response that cannot be drawn out with bytes that its caller never sees.

    A socket's time-out begins anew with each byte, and `http.client` skips any amount of
    "100 Continue" and trailers. Headers and the extensions of chunks can trickle for weeks.
    """

    def __init__(self, sock: socket.socket, *args: Any, **options: Any) -> None:
        super().__init__(sock, *args, **options)
        self._seconds = sock.gettimeout() or math.inf
        self._input = _Input(self.fp.detach())
        self.fp = io.BufferedReader(self._input)

    def begin(self) -> None:
        with self._in_time():
            super().begin()

    def read1(self, n: int = -1) -> bytes:
        with self._in_time():
            return super().read1(n)

    @contextmanager
    def _in_time(self) -> Iterator[None]:
        self._input.deadline = time.monotonic() + self._seconds
        try:
            yield
        finally:
            self._input.deadline = math.inf


class _Connection(HTTPConnection):
    """A connection to an endpoint. After it was closed, the pool may open it again."""

    response_class = _Response

    def __init__(self, *, endpoint: Endpoint, timeout: float, **_: object) -> None:
        self._endpoint = endpoint
        self._first_hop = endpoint.tunnel or endpoint
        self._target = ""
        self._is_reused = False
        # The Host header leaves out this port.
        self.default_port = 443 if endpoint.tls else 80  # type: ignore[misc]
        super().__init__(self._first_hop.host, self._first_hop.port, timeout=timeout)

    def _new_conn(self) -> socket.socket:
        # This method is private, so urllib3 has an upper bound. There is no public way to give it
        # the socket for a tunnel; `urllib3.contrib.socks` overrides the same method.
        assert self.timeout is not None
        self.sock = self._endpoint.dial(self._first_hop.host, self._first_hop.port, self.timeout)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.sock

    def connect(self) -> None:
        endpoint = self._endpoint
        if endpoint.tunnel:
            self.set_tunnel(endpoint.host, endpoint.port, dict(endpoint.tunnel.headers))
        try:
            super().connect()
            if endpoint.tls:
                self.sock = endpoint.tls.wrap_socket(self.sock, server_hostname=endpoint.host)
            if endpoint.check:
                endpoint.check(self.sock)
        except OSError as error:
            # The pool would ignore a reset, and go on to read a response.
            raise ProtocolError("cannot connect") from error

    def request(  # type: ignore[override]
        self, method: str, url: str, *, headers: Mapping[str, str], **options: Any
    ) -> None:
        headers = urllib3.HTTPHeaderDict(headers)
        self._target = headers.pop(_TARGET)
        self._is_reused = not self.is_closed
        if self.is_closed:
            self.connect()
        # A server may send an error and close the connection before it has read the whole body.
        with self._detecting_staleness(), suppress(BrokenPipeError, ConnectionResetError):
            super().request(method, url, headers=headers, **options)

    def putrequest(self, method: str, _url: str, *args: bool, **options: bool) -> None:  # type: ignore[override]
        super().putrequest(method, self._target, *args, **options)

    def getresponse(self) -> urllib3.HTTPResponse:  # type: ignore[override]
        with self._detecting_staleness():
            return super().getresponse()

    @contextmanager
    def _detecting_staleness(self) -> Iterator[None]:
        try:
            yield
        except self._endpoint.stale_errors as error:
            if self._is_reused:
                raise _StaleConnection from error
            raise


class _ConnectionPool(urllib3.HTTPConnectionPool):
    ConnectionCls = _Connection  # type: ignore[assignment]


class _Retry(urllib3.Retry):
    """urllib3's retries, with limits on how long a server can hold up the client."""

    def increment(  # type: ignore[override]
        self,
        method: str,
        url: str,
        response: BaseHTTPResponse | None = None,
        error: Exception | None = None,
        **options: Any,
    ) -> Self:
        if error is not None and is_permanent(error):
            raise error
        if isinstance(error, _StaleConnection):
            return self
        if response is not None and requested_pause(response.status, response.headers) is not None:
            raise MaxRetryError(options["_pool"], url)  # urllib3 then returns the response
        remaining = super().increment(method, url, response, error, **options)
        if response is not None:
            # urllib3 would read the body to its end, which may never come.
            release(response)
        return remaining

    def sleep(self, response: BaseHTTPResponse | None = None) -> None:
        if not self.history:
            # Only a stale connection has failed.
            return
        delay = backoff(len(self.history), first=self.backoff_factor, longest=LONGEST_BACKOFF)
        if response is not None and (asked := retry_after(response.headers.get("Retry-After", ""))):
            delay = max(delay, min(asked, LONGEST_BACKOFF))
        time.sleep(delay)
