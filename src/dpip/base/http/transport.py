"""HTTP client for the command line (`http.client`): redirects, credentials, retries.

Connections are pooled by origin, and belong to one thread while in use. The server may have closed
a pooled connection. If one fails before the first byte of the response, the request is repeated on
a new connection. That is safe because all requests are idempotent.
"""

from __future__ import annotations

import http.client
import io
import ssl
import threading
import time
import zlib
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from dpip.base.http.connection_settings import ConnectionSettings, from_environment
from dpip.base.http.credentials import Credentials
from dpip.base.http.errors import BadAnswer, HttpFailure, NotOffline, Unreachable
from dpip.base.http.host_lookup import HostLookup
from dpip.base.http.node_proof import owner_token_in, require_proof
from dpip.base.http.urls import (
    MAX_REDIRECTS,
    ONLY_CACHED,
    REDIRECTS,
    USER_AGENT,
    origin,
    redirected,
    without_credentials,
)
from dpip.base.timeouts import Timeouts

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

Origin = tuple[str, str, int]
CHUNK = 256 * 1024
RETRY_STATUSES = frozenset({408, 429, 500, 502, 503, 504})
"""Status codes of temporary errors."""
LONGEST_PAUSE = 10.0
IDLE_PER_ORIGIN = 64
SMALL_REST = 16384
"""Maximum number of unread bytes that are discarded to reuse a connection."""
_HEADERS = {"User-Agent": USER_AGENT, "Accept-Encoding": "identity"}


class Request(msgspec.Struct, frozen=True):
    """An HTTP request."""

    url: str
    headers: Mapping[str, str] = msgspec.field(default_factory=dict)
    method: str = "GET"


class Transport:
    """Sends requests. Thread-safe; call `close` after use.

    Credentials in `index_urls` are used for all requests to the same host. `attempts` is the
    maximum number of tries after temporary errors. With `only_cached`, the proxy in `settings` is a
    cache, and is asked only for what it has. A `user_agent` replaces dpip's, and is also shown to a
    proxy.
    """

    def __init__(
        self,
        index_urls: Iterable[str] = (),
        settings: ConnectionSettings | None = None,
        *,
        timeout: float = 30.0,
        attempts: int = 4,
        use_keyring: bool = True,
        only_cached: bool = False,
        user_agent: str = "",
    ) -> None:
        self._agent = {"User-Agent": user_agent} if user_agent else {}
        self.only_cached = only_cached
        self._settings = from_environment() if settings is None else settings
        self._credentials = Credentials(index_urls, use_keyring=use_keyring)
        self._timeout = timeout
        # A cache that lacks something will still lack it in a moment.
        self._attempts = 1 if only_cached else attempts
        self._pause = Timeouts.from_environment().transport_retry
        self._hosts = HostLookup()
        self._idle: dict[Origin, list[_Connection]] = {}
        self._lock = threading.Lock()
        self._is_closed = False

    def send(self, request: Request) -> Response:
        """Return the response after redirects, whatever its status. The body is not read yet.

        Raises Unreachable if there is no response (connection refused, timeout, TLS error), and
        NotOffline if the cache has none.
        """
        if self.only_cached:
            headers = {**request.headers, "Cache-Control": ONLY_CACHED}
            request = replace(request, headers=headers)
        for _ in range(MAX_REDIRECTS):
            try:
                response = self._send_authorized(request)
            except ValueError:
                # The error message of urllib may contain a password.
                shown = request.url.rpartition("@")[2]
                raise Unreachable(f"{shown!r} is not a valid URL", permanent=True) from None
            if self.only_cached and response.status == 504:
                response.close()
                raise NotOffline(f"{response.url} is not in the cache, and dpip is offline")
            target = response.headers.get("location")
            if response.status not in REDIRECTS or not target:
                return response
            response.close()
            request = replace(request, url=redirected(response.url, target))
        raise BadAnswer(f"{without_credentials(request.url)}: more than {MAX_REDIRECTS} redirects")

    def close(self) -> None:
        """Close all idle connections, and those in use when their answer is read."""
        with self._lock:
            self._is_closed = True
            idle = [connection for kept in self._idle.values() for connection in kept]
            self._idle.clear()
        for connection in idle:
            connection.close()

    def keep(self, connection: _Connection) -> None:
        """Return a connection to the pool after its response was read."""
        with self._lock:
            idle = self._idle.setdefault(connection.origin, [])
            if len(idle) < IDLE_PER_ORIGIN and not self._is_closed:
                idle.append(connection)
                return
        connection.close()

    def _send_authorized(self, request: Request) -> Response:
        known = self._credentials.find(request.url)
        response = self._send_with_retries(request, known)
        if response.status != 401:
            return response
        found = self._credentials.ask_keyring(request.url)
        if found in {None, known}:
            return response
        response.close()
        return self._send_with_retries(request, found)

    def _send_with_retries(self, request: Request, secret: str | None) -> Response:
        """Send until an answer is final or the attempts are used up.

        `Retry-After` in seconds is honoured up to `LONGEST_PAUSE`.
        """
        login = {"Authorization": secret} if secret else {}
        headers = {**_HEADERS, **self._agent, **request.headers, **login}
        request = replace(request, url=without_credentials(request.url), headers=headers)
        for attempt in range(self._attempts - 1):
            wait = self._pause * 2**attempt
            try:
                response = self._send_once(request)
            except Unreachable as error:
                if error.permanent:
                    raise
            else:
                if response.status not in RETRY_STATUSES:
                    return response
                asked = response.headers.get("retry-after", "")
                wait = max(wait, float(asked) if asked.isdigit() else 0.0)
                response.close()
            time.sleep(min(wait, LONGEST_PAUSE))
        return self._send_once(request)

    def _send_once(self, request: Request) -> Response:
        """Send a request on a kept connection, else on a new one."""
        try:
            place = origin(request.url)
            with self._lock:
                idle = self._idle.get(place)
                kept = idle.pop() if idle else None
            if kept is not None:
                try:
                    return self._ask(kept, request)
                except (OSError, http.client.HTTPException):
                    kept.close()
            connection = self._connect(place, request.url)
            try:
                return self._ask(connection, request)
            except BaseException:
                connection.close()
                raise
        except (OSError, http.client.HTTPException) as error:
            # Python 3.11.2 leaves a refused tunnel open as long as the traceback refers to it.
            raise _unreachable(request.url, error.with_traceback(None)) from None

    def _ask(self, connection: _Connection, request: Request) -> Response:
        parts = urlsplit(request.url)
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        target = connection.prefix + target.replace(" ", "%20")
        headers = {**request.headers, **connection.proxy_headers}
        if not connection.is_own_node and (
            token := owner_token_in(headers.get("Authorization", ""))
        ):
            if connection.sock is None:
                connection.connect()
            require_proof(connection.sock, token)
            # A connection that is opened anew would lack the proof.
            connection.is_own_node, connection.auto_open = True, False
        connection.request(request.method, target, headers=headers)
        return Response(request.url, connection.getresponse(), connection, self)

    def _connect(self, place: Origin, url: str) -> _Connection:
        """Open a connection. With a proxy, https uses CONNECT and http uses absolute URLs."""
        scheme, host, port = place
        if scheme not in {"http", "https"} or not host:
            raise Unreachable(f"{url!r} is not an HTTP address", permanent=True)
        proxy, headers = self._settings.proxy_for(url)
        through, *near = origin(proxy) if proxy else place
        if proxy and through == "https":
            raise Unreachable(f"{proxy}: only http:// proxies are supported", permanent=True)
        options: dict[str, Any] = {"host": near[0], "port": near[1], "timeout": self._timeout}
        if scheme == "https":
            context = self._settings.tls_context(url)
            connection: _Connection = _TlsConnection(place, self._hosts, context=context, **options)
            if proxy:
                connection.set_tunnel(host, port, headers | self._agent)
            return connection
        connection = _Connection(place, self._hosts, **options)
        if proxy:
            connection.prefix, connection.proxy_headers = f"http://{urlsplit(url).netloc}", headers
        return connection


class _Connection(http.client.HTTPConnection):
    """A connection to an origin. `prefix` makes request URLs absolute, for a proxy."""

    prefix = ""
    is_own_node = False

    def __init__(self, place: Origin, hosts: HostLookup, **options: Any) -> None:
        super().__init__(**options)
        self.origin = place
        self.proxy_headers: dict[str, str] = {}
        # This is how `http.client` opens its socket.
        self._create_connection = hosts.connect


class _TlsConnection(_Connection, http.client.HTTPSConnection):
    """A TLS connection, which verifies the host name and not the IP address."""


class Response:
    """A response whose body is still on the wire; close it, or use it in a `with`.

    `headers` has lower-case names. `url` is where the answer came from, after redirects.
    """

    __slots__ = ("_answer", "_connection", "_transport", "headers", "status", "url")

    def __init__(
        self,
        url: str,
        answer: http.client.HTTPResponse,
        connection: _Connection,
        transport: Transport,
    ) -> None:
        self.url = url
        self.status = answer.status
        self.headers = {name.lower(): value for name, value in answer.headers.items()}
        self._answer = answer
        self._connection: _Connection | None = connection
        self._transport = transport

    def __enter__(self) -> Response:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Return the connection to the pool, or close it if much of the body is unread."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        answer = self._answer
        rest = None if answer.isclosed() or answer.will_close else answer.length
        if rest is not None and rest <= SMALL_REST:
            try:
                answer.read()
            except (OSError, http.client.HTTPException):
                answer.will_close = True
        if answer.isclosed() and not answer.will_close:
            self._transport.keep(connection)
        else:
            answer.close()
            connection.close()

    def chunks(self) -> Iterator[bytes]:
        """Yield the decompressed body as it arrives."""
        return self._decompressed(self._read)

    def read(self, limit: int | None = None) -> bytes:
        """Return the whole decoded body; raises BadAnswer beyond `limit` bytes."""
        return self._joined(self.chunks(), limit)

    def receive(self, limit: int) -> bytes:
        """Return the body as it was sent, for `decode`, and free the connection."""
        with self:
            return self._joined(iter(self._read, b""), limit)

    def decode(self, received: bytes, limit: int) -> bytes:
        """Decompress the result of `receive`; raises BadAnswer beyond `limit` bytes."""
        return self._joined(self._decompressed(partial(io.BytesIO(received).read, CHUNK)), limit)

    def _decompressed(self, read: Callable[[], bytes]) -> Iterator[bytes]:
        encoding = self.headers.get("content-encoding", "identity").strip().lower()
        if encoding in {"", "identity"}:
            return iter(read, b"")
        if encoding not in {"gzip", "x-gzip", "deflate"}:
            raise BadAnswer(f"{self.url}: unknown Content-Encoding {encoding!r}")
        return _inflated(self.url, read)

    def _joined(self, chunks: Iterable[bytes], limit: int | None) -> bytes:
        body = io.BytesIO()
        for chunk in chunks:
            body.write(chunk)
            if limit is not None and body.tell() > limit:
                raise BadAnswer(f"{self.url}: the answer is larger than {limit:,} bytes")
        return body.getvalue()

    def _read(self) -> bytes:
        """Return the next raw bytes, b"" at the end."""
        try:
            data = self._answer.read(CHUNK)
        except (OSError, http.client.HTTPException) as error:
            self._answer.will_close = True
            raise _unreachable(self.url, error) from None
        if not data and self._answer.length:
            # http.client takes an early end of a sized read for the end of the body.
            self._answer.will_close = True
            raise Unreachable(f"{self.url}: the response is truncated")
        return data


def _inflated(url: str, read: Callable[[], bytes]) -> Iterator[bytes]:
    """Decompress gzip or zlib (`wbits=47` detects which) in chunks of limited size."""
    inflate = zlib.decompressobj(wbits=47)
    try:
        while raw := read():
            while raw and not inflate.eof:
                yield inflate.decompress(raw, CHUNK)
                raw = inflate.unconsumed_tail
        yield inflate.flush()
    except zlib.error as error:
        raise BadAnswer(f"{url}: broken compression: {error}") from None
    if not inflate.eof:
        raise BadAnswer(f"{url}: the compressed response is truncated")


def get(transport: Transport, url: str, headers: Mapping[str, str], limit: int) -> bytes:
    """Return the body of a 200 answer, at most `limit` bytes; HttpFailure for any other."""
    with transport.send(Request(url, headers)) as response:
        if response.status != 200:
            raise HttpFailure(response.url, response.status)
        return response.read(limit)


def _unreachable(url: str, error: Exception) -> Unreachable:
    permanent = isinstance(error, ssl.SSLCertVerificationError | http.client.InvalidURL)
    message = str(error) or type(error).__name__
    return Unreachable(f"cannot reach {without_credentials(url)}: {message}", permanent=permanent)
