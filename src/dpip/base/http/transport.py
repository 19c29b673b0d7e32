"""HTTP client for the command line: credentials, redirects, proxies, and limits on responses.

Connections and retries are urllib3's (`pool.py`). Redirects are followed here, because each host
has its own credentials, proxy and TLS settings. Bodies are decompressed here too, because urllib3
accepts a truncated gzip stream, and half of a page would look like a project with fewer releases.
"""

from __future__ import annotations

import io
import threading
import time
from collections import Counter
from contextlib import ExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING, Protocol
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from dpip.base import debug_log
from dpip.base.http.connection_settings import ConnectionSettings, from_environment
from dpip.base.http.credentials import Credentials
from dpip.base.http.errors import BadAnswer, HostPaused, HttpFailure, NotOffline, Unreachable
from dpip.base.http.host_lookup import HostLookup
from dpip.base.http.node_proof import owner_token_in, require_proof
from dpip.base.http.pauses import Patience, Pause, Pauses
from dpip.base.http.pool import (
    NETWORK_ERRORS,
    RETRY_STATUSES,
    Endpoint,
    Pool,
    Tunnel,
    describe,
    is_permanent,
    release,
)
from dpip.base.http.urls import (
    MAX_REDIRECTS,
    ONLY_CACHED,
    USER_AGENT,
    Origin,
    next_url,
    origin_of,
    request_target,
    without_credentials,
)
from dpip.base.timeouts import Timeouts
from dpip.base.units import format_limit

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from urllib3 import BaseHTTPResponse

CHUNK = 256 * 1024
FAILURES_OF_DOWN_HOST = 2
IDLE_PER_ORIGIN = 64
SMALL_REST = 16384
"""Maximum number of unread bytes that are discarded to reuse a connection."""
REST_WAIT = 0.5
"""Seconds after which no more of them is waited for. A server could send them one by one."""
SHORT_WAIT = 30.0
"""Seconds for which a request without `patience` waits in all, if its host asks for pauses."""
_HEADERS = {"User-Agent": USER_AGENT, "Accept-Encoding": "identity"}


class Request(msgspec.Struct, frozen=True):
    """An HTTP request."""

    url: str
    headers: Mapping[str, str] = msgspec.field(default_factory=dict)
    method: str = "GET"
    check_redirect: Callable[[Response, str], None] | None = None
    """Gets each redirect and its target before that is requested, and raises to prevent that."""


class RelayGone(Exception):
    """A relay has ended, and requests may go to their hosts instead."""


class HttpRelay(Protocol):
    """A server that is asked in place of hosts, such as dpip's node. Thread-safe.

    In all methods, `url` has no credentials, and `headers` are those that its host would get.
    """

    def request_for(
        self, url: str, target: str, headers: Mapping[str, str]
    ) -> tuple[str, list[tuple[str, str]]] | None:
        """Return the target and the headers for the relay; None if only the host is asked."""

    def connect(self) -> socket.socket:
        """Return a new connection to the relay. Raises OSError and RelayGone."""

    def accepts(self, method: str, headers: Mapping[str, str], response: Response) -> bool:
        """Return whether a response of the relay is the answer. If not, the host is asked."""

    def describe(self, response: Response) -> str:
        """Return where the relay has got a response from, for the debug log; "" if unknown."""

    def record_host_response(self, method: str, response: Response) -> None:
        """Take note of a response that has not come from the relay."""


class Transport:
    """Sends requests. Thread-safe; call `close` after use.

    Credentials in `index_urls` are used for all requests to the same host. `attempts` is the
    maximum number of tries after temporary errors. A request waits for up to `longest_wait` seconds
    if its host asks for a pause. A `relay` is asked before any host. With `only_cached`, it is
    asked only for what it has stored, and no host is asked. A `user_agent` replaces dpip's, and is
    also shown to a proxy.
    """

    def __init__(
        self,
        index_urls: Iterable[str] = (),
        settings: ConnectionSettings | None = None,
        *,
        timeout: float = 30.0,
        attempts: int = 4,
        longest_wait: float = SHORT_WAIT,
        use_keyring: bool = True,
        only_cached: bool = False,
        user_agent: str = "",
        relay: HttpRelay | None = None,
    ) -> None:
        self._relay = relay
        self._agent = {"User-Agent": user_agent} if user_agent else {}
        self.only_cached = only_cached
        self._settings = from_environment() if settings is None else settings
        self.credentials = Credentials(index_urls, use_keyring=use_keyring)
        self._timeout = timeout
        # A cache that lacks something will still lack it in a moment.
        self._attempts = 1 if only_cached else attempts
        self._longest_wait = longest_wait
        self._first_delay = Timeouts.from_environment().transport_retry
        self._pauses = Pauses()
        self.patience: Patience | None = None
        """Set by a command that waits for longer than `SHORT_WAIT`, and tells its user so."""
        self._failures: Counter[Origin] = Counter()
        """By host, how many requests in a row have failed with all their attempts."""
        self._hosts = HostLookup()
        self._pools: dict[tuple[Origin, str, str] | None, Pool] = {}
        """By origin, proxy, and the owner's token if the requests carry it; None is the relay."""
        self._lock = threading.Lock()
        self._is_closed = False

    def checks_certificate(self, url: str) -> bool:
        """Return False for an HTTPS URL of a trusted host, for which anybody may answer."""
        return not (url.startswith("https:") and self._settings.is_trusted(url))

    def has_sent_login(self, response: Response) -> bool:
        """Return whether the request for a response had a login, as in `Credentials.login_for`.

        One beyond ASCII does not count, because the index may expect another encoding of it.
        """
        sent = response.authorization
        is_login = sent is not None and sent == self.credentials.login_for(response.url)
        return is_login and self.credentials.is_ascii(response.url)

    def send(self, request: Request) -> Response:
        """Return the response after redirects, whatever its status. The body is not read yet.

        Raises Unreachable if there is no response (connection refused, timeout, TLS error), and
        NotOffline if the cache has none.
        """
        if self.only_cached:
            headers = {**request.headers, "Cache-Control": ONLY_CACHED}
            request = replace(request, headers=headers)
        for _ in range(MAX_REDIRECTS + 1):
            try:
                response = self._send_authorized(request)
            except ValueError:
                # The error message of urllib may contain a password.
                raise Unreachable(f"{request.url!r} is not a valid URL", permanent=True) from None
            if self.only_cached and response.status == 504:
                response.close()
                raise _not_offline(response.url)
            if (target := _redirect_of(response)) is None:
                return response
            request = replace(request, url=target)
            if request.check_redirect is not None:
                request.check_redirect(response, target)
        raise BadAnswer(f"{request.url}: more than {MAX_REDIRECTS} redirects")

    def close(self) -> None:
        """Close all idle connections, and those in use when their response is read."""
        with self._lock:
            self._is_closed = True
            for pool in self._pools.values():
                pool.close()

    def _send_authorized(self, request: Request) -> Response:
        credentials, url = self.credentials, request.url
        # A cache needs no login.
        known = credentials.find(url) if self.only_cached else credentials.for_first_request(url)
        response = self._send(request, known)
        if response.status != 401:
            return response
        from_keyring = credentials.ask_keyring(url)
        if from_keyring in {None, known}:
            return response
        response.close()
        return self._send(request, from_keyring)

    def _send(self, request: Request, authorization: str | None) -> Response:
        """Send a request, and again after each pause that is asked for. Follows no redirect."""
        url = without_credentials(request.url)
        parts = urlsplit(url)
        if parts.scheme not in {"http", "https"} or not parts.hostname:
            raise Unreachable(f"{url!r} is not an HTTP address", permanent=True)
        # A node keeps the pause for all its clients, and still answers with what it has stored.
        pause = Pause() if self._relay else self._pauses.of(origin_of(url), authorization)
        rest, waited, attempts = pause.remaining(), 0.0, 0
        if rest and not self._will_wait(parts.hostname, rest, waited, attempts):
            raise HostPaused(f"{parts.hostname} has asked for a pause", retry_after=rest)
        while True:
            if rest:
                time.sleep(rest)
            response = self._send_now(request, url, authorization)
            response.authorization = authorization
            if not pause.note(response.status, response.headers):
                if self.patience is not None:
                    self.patience.note_answer()
                return response
            rest, waited, attempts = pause.remaining(), waited + rest, attempts + 1
            if not self._will_wait(parts.hostname, rest, waited, attempts):
                return response
            response.close()

    def _will_wait(self, host: str, seconds: float, waited: float, attempts: int) -> bool:
        if self.patience is not None:
            return self.patience.will_wait(host, seconds, waited)
        return attempts < self._attempts and waited + seconds <= self._longest_wait

    def _send_now(self, request: Request, url: str, authorization: str | None) -> Response:
        """Send a request to the relay or to its host, and again after temporary errors."""
        target = request_target(url)
        headers = {**_HEADERS, **self._agent, **request.headers}
        if authorization:
            headers["Authorization"] = authorization
        try:
            if response := self._ask_relay(request.method, url, target, headers):
                return response
            if self.only_cached:
                raise _not_offline(url)
            response = self._ask_host(request.method, url, target, headers)
        except NETWORK_ERRORS as error:
            raise _unreachable(url, error) from None
        if self._relay is not None:
            self._relay.record_host_response(request.method, response)
        return response

    def _exchange(
        self,
        pool: Pool,
        url: str,
        method: str,
        target: str,
        headers: Mapping[str, str] | Iterable[tuple[str, str]],
    ) -> Response:
        """Send a request. A host that keeps failing gets one attempt, so that errors come soon."""
        origin = origin_of(url)
        may_retry = self._failures[origin] < FAILURES_OF_DOWN_HOST
        try:
            raw = pool.send(method, target, headers, timeout=self._timeout, may_retry=may_retry)
        except NETWORK_ERRORS:
            self._failures[origin] += 1
            raise
        self._failures[origin] = self._failures[origin] + 1 if raw.status in RETRY_STATUSES else 0
        return Response(url, raw)

    def _ask_relay(
        self, method: str, url: str, target: str, headers: Mapping[str, str]
    ) -> Response | None:
        """Return the answer of the relay; None if it leaves the request to the host."""
        if (relay := self._relay) is None:
            return None
        relayed = relay.request_for(url, target, headers)
        if relayed is None:
            return None
        # The relay knows its own address, and names it in the header Host.
        pool = self._pool(None, lambda: Endpoint("relay", 80, dial=lambda *_: relay.connect()))
        try:
            with debug_log.TimedRequest(method, url, debug_log.THROUGH_NODE) as logged:
                response = self._exchange(pool, url, method, *relayed)
                logged.status = response.status
                logged.note = relay.describe(response)
        except RelayGone:
            return None
        if relay.accepts(method, headers, response):
            response.is_relayed = True
            return response
        response.close()
        return None

    def _ask_host(self, method: str, url: str, target: str, headers: dict[str, str]) -> Response:
        proxy, proxy_headers = self._settings.proxy_for(url)
        parts = urlsplit(url)
        if proxy and parts.scheme == "http":
            target = f"http://{parts.netloc}{target}"
            headers = headers | proxy_headers
        # Requests with the owner's token have a pool of their own, in which the node has proved
        # itself on every connection.
        owner_token = owner_token_in(headers.get("Authorization", ""))
        pool = self._pool(
            (origin_of(url), proxy, owner_token),
            partial(self._endpoint, url, proxy, proxy_headers, owner_token),
        )
        with debug_log.TimedRequest(method, url, debug_log.route_by(proxy)) as logged:
            response = self._exchange(pool, url, method, target, headers)
            logged.status = response.status
        return response

    def _pool(self, key: tuple[Origin, str, str] | None, endpoint: Callable[[], Endpoint]) -> Pool:
        with self._lock:
            if key not in self._pools:
                self._pools[key] = Pool(
                    endpoint(),
                    max_idle=IDLE_PER_ORIGIN,
                    attempts=self._attempts,
                    first_delay=self._first_delay,
                )
                if self._is_closed:
                    self._pools[key].close()
            return self._pools[key]

    def _endpoint(
        self, url: str, proxy: str, proxy_headers: dict[str, str], owner_token: str
    ) -> Endpoint:
        """Return how to connect. A proxy opens a tunnel for https, and is the server for http."""
        scheme, host, port = origin_of(url)
        tunnel = None
        if proxy:
            proxy_scheme, proxy_host, proxy_port = origin_of(proxy)
            if proxy_scheme == "https":
                raise Unreachable(f"{proxy}: only http:// proxies are supported", permanent=True)
            if scheme == "https":
                tunnel = Tunnel(proxy_host, proxy_port, proxy_headers | self._agent)
            else:
                host = proxy_host
                port = proxy_port
        return Endpoint(
            host,
            port,
            dial=self._hosts.connect,
            tls=self._settings.tls_context(url) if scheme == "https" else None,
            tunnel=tunnel,
            check=partial(require_proof, token=owner_token) if owner_token else None,
        )


class Response:
    """A response whose body is still on the wire; close it, or use it in a `with`.

    `headers` has lower-case names. `url` is where the answer came from, after redirects.
    """

    __slots__ = ("_raw", "authorization", "headers", "is_relayed", "status", "url")

    def __init__(self, url: str, raw: BaseHTTPResponse) -> None:
        self.url = url
        self.status = raw.status
        self.authorization: str | None = None
        """The Authorization value of the request."""
        self.is_relayed = False
        """Whether the relay has answered, and not the host."""
        self.headers = {name.lower(): value for name, value in raw.headers.items()}
        self._raw = raw

    @property
    def has_credentials(self) -> bool:
        """Whether the request had credentials."""
        return self.authorization is not None

    def __enter__(self) -> Response:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Return the connection to the pool, or close it if much of the body is unread."""
        unread = self._raw.length_remaining
        connection = self._raw.connection
        is_reusable = connection is not None and not connection.is_closed
        if is_reusable and unread is not None and unread <= SMALL_REST:
            until = time.monotonic() + REST_WAIT
            with suppress(*NETWORK_ERRORS):
                while self._raw.read1(SMALL_REST) and time.monotonic() < until:
                    pass
        release(self._raw)

    def chunks(self, *, at_once: bool = False) -> Iterator[bytes]:
        """Yield the decompressed body as it arrives.

        With `at_once`, a chunk is yielded however small it is, so the caller can watch the rate.
        """
        return self._decompressed(partial(self._read, at_once=at_once))

    def raw_chunks(self) -> Iterator[bytes]:
        """Yield the body as it was sent."""
        return iter(self._read, b"")

    def read(self, limit: int | None = None) -> bytes:
        """Return the whole decoded body; raises BadAnswer beyond `limit` bytes."""
        return self._joined(self.chunks(), limit)

    def receive(self, limit: int) -> bytes:
        """Return the body as it was sent, for `decode`, and free the connection."""
        with self:
            return self._joined(self.raw_chunks(), limit)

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
                raise BadAnswer(f"{self.url}: the answer is larger than {format_limit(limit)}")
        return body.getvalue()

    def _read(self, *, at_once: bool = False) -> bytes:
        """Return the next raw bytes, b"" at the end."""
        try:
            return self._raw.read1(CHUNK) if at_once else self._raw.read(CHUNK)
        except NETWORK_ERRORS as error:
            raise _unreachable(self.url, error) from None


def _inflated(url: str, read: Callable[[], bytes]) -> Iterator[bytes]:
    """Decompress gzip or zlib (`wbits=47` detects which) in chunks of limited size."""
    # It takes a third of the time of Python's zlib, and index pages have megabytes.
    from zlib_ng import zlib_ng as zlib  # noqa: PLC0415 - most commands get no such response

    inflate = zlib.decompressobj(wbits=47)
    try:
        while raw := read():
            while raw:
                if inflate.eof:  # gzip may have several members
                    inflate = zlib.decompressobj(wbits=47)
                yield inflate.decompress(raw, CHUNK)
                raw = inflate.unused_data if inflate.eof else inflate.unconsumed_tail
        yield inflate.flush()
    except zlib.error as error:  # type: ignore[misc]  # Its stub is wrong.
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
    return Unreachable(f"cannot reach {url}: {describe(error)}", permanent=is_permanent(error))


def _redirect_of(response: Response) -> str | None:
    """Return the `next_url`. The response stays open only if it is no redirect."""
    with ExitStack() as stack:
        stack.callback(response.close)
        if (target := next_url(response.url, response.status, response.headers)) is None:
            stack.pop_all()
        return target


def _not_offline(url: str) -> NotOffline:
    return NotOffline(f"{url} is not in the cache, and dpip is offline")
