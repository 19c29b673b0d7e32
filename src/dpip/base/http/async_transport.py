"""HTTP client for nodes and mirrors (aiohttp), with protection against request forgery (SSRF).

An index controls the URLs of its files and redirects. If a public index linked to
`http://127.0.0.1:8500/secrets`, the node would serve that response. So an index at a public address
may link only to public addresses. An index in a private network may link to any host. The check
uses the IP address of the connection, because a host name can point anywhere.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlsplit
from weakref import WeakValueDictionary

import aiohttp
from yarl import URL

from dpip.base.http.connection_settings import ConnectionSettings, from_environment
from dpip.base.http.credentials import Credentials
from dpip.base.http.errors import BadAnswer, PrivateAddress, Unreachable
from dpip.base.http.host_lookup import HostLookup
from dpip.base.http.urls import (
    MAX_REDIRECTS,
    REDIRECTS,
    USER_AGENT,
    origin,
    redirected,
    without_credentials,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from aiohttp import AddrInfoType

    from dpip.base.http.credentials import FixedLogin, RenewedLogin

CONNECTIONS = 64
"""Connections to one host."""
FILE_REQUESTS = 50
"""Requests for files to one host. The other connections keep pages from waiting for downloads."""
_WITH_IPV4 = (ipaddress.IPv6Network("::ffff:0:0/96"), ipaddress.IPv6Network("64:ff9b::/96"))
"""IPv6 networks whose last 32 bits are the IPv4 address of the real destination."""
_refusals: ContextVar[list[str] | None] = ContextVar("refused", default=None)
"""The addresses that were refused for the current request; None if it may use any."""
MAX_HEADER = 2**16
"""Bytes in a header of a response, as in pip."""
_SAFE = "!$%&'()*+,/:;=?@[]~"


class AsyncPool:
    """Open connections, which several transports may share. Close it with `aclose`."""

    def __init__(self) -> None:
        self.hosts = HostLookup()
        self._session: aiohttp.ClientSession | None = None
        self._is_closed = False
        self._file_slots: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    def file_slot(self, url: str) -> asyncio.Semaphore:
        """Return the semaphore to hold while a file is requested and read."""
        return self._file_slots.setdefault(urlsplit(url).netloc, asyncio.Semaphore(FILE_REQUESTS))

    @property
    def session(self) -> aiohttp.ClientSession:
        """The session, opened at its first use. Raises Unreachable after `aclose`."""
        if self._is_closed:
            # A request that is repeated would open a session that nobody closes.
            raise Unreachable("dpip is stopping", permanent=True)
        if self._session is None:
            hosts: Any = self.hosts
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(
                    resolver=hosts,
                    limit=3 * CONNECTIONS,
                    limit_per_host=CONNECTIONS,
                    socket_factory=_open_socket,
                ),
                headers={"User-Agent": USER_AGENT},
                cookie_jar=aiohttp.DummyCookieJar(),
                read_bufsize=2**18,
                max_field_size=MAX_HEADER,
            )
        return self._session

    async def aclose(self) -> None:
        """Close all connections, and refuse later requests."""
        self._is_closed = True
        await self.disconnect()

    async def disconnect(self) -> None:
        """Close all connections. Later requests open new ones."""
        session, self._session = self._session, None
        if session is not None:
            await session.close()


class AsyncTransport:
    """Sends requests to an index and the hosts that it links to. Close it with `aclose`.

    Credentials in `index_url` are used for all requests to the same host, unless there is a
    `login`. `headers` are added to each request, `cookie` to those for the index's host. `timeout`
    is the maximum number of seconds without data, not the limit for a whole transfer.
    """

    def __init__(
        self,
        index_url: str,
        settings: ConnectionSettings | None = None,
        *,
        timeout: float = 30.0,
        pool: AsyncPool | None = None,
        login: FixedLogin | RenewedLogin | None = None,
        headers: Mapping[str, str] | None = None,
        cookie: str | None = None,
    ) -> None:
        self._settings = from_environment() if settings is None else settings
        self.credentials = login or Credentials([index_url])
        self._index = urlsplit(without_credentials(index_url))
        self.timeout = timeout
        self.pool = pool or AsyncPool()
        self._headers = headers or {}
        self._cookie = cookie
        self._is_inside = is_public(self._index.hostname or "") is False

    async def request(
        self,
        url: str,
        headers: Mapping[str, str],
        *,
        data: bytes | None = None,
        raw: bool = False,
        head: bool = False,
        follow: bool = True,
    ) -> aiohttp.ClientResponse:
        """Return the response to a GET or HEAD, or to a POST of `data`.

        Redirects of the first two are followed unless `follow` is false.
        The body is decompressed unless `raw` is set or `headers` has Accept-Encoding. Raises
        PrivateAddress, BadAnswer for an invalid redirect, Unreachable for invalid settings, and the
        errors of aiohttp.
        """
        is_secure = url.startswith("https:")
        for _ in range(MAX_REDIRECTS + 1):
            response = await self._send_authorized(url, headers, data, raw=raw, head=head)
            target = response.headers.get("Location")
            if not follow or data is not None or response.status not in REDIRECTS or not target:
                return response
            response.release()
            url = redirected(url, target)
            if is_secure and not url.startswith("https:"):
                raise BadAnswer(f"{without_credentials(url)} is plain http, after a redirect")
        raise BadAnswer(f"{without_credentials(url)}: more than {MAX_REDIRECTS} redirects")

    async def prepare(self) -> None:
        """Load the certificates in a thread, to speed up the first request."""
        await asyncio.to_thread(self._load)

    async def aclose(self) -> None:
        """Close all connections."""
        await self.pool.aclose()

    def _load(self) -> None:
        if self._index.scheme == "https":
            with contextlib.suppress(Unreachable):
                self._settings.tls_context(self._index.geturl())

    async def _send_authorized(
        self, url: str, headers: Mapping[str, str], data: bytes | None, *, raw: bool, head: bool
    ) -> aiohttp.ClientResponse:
        known = self.credentials.find(url)
        response = await self._send(url, headers, known, data, raw=raw, head=head)
        # Passwords from the keyring go only to the index, not to hosts that it links to.
        if response.status == 401 and urlsplit(without_credentials(url))[:2] == self._index[:2]:
            found = await asyncio.to_thread(self.credentials.ask_keyring, url)
            if found not in {None, known}:
                response.release()
                return await self._send(url, headers, found, data, raw=raw, head=head)
        return response

    async def _send(
        self,
        url: str,
        headers: Mapping[str, str],
        secret: str | None,
        data: bytes | None,
        *,
        raw: bool,
        head: bool,
    ) -> aiohttp.ClientResponse:
        """Send one request. Raises PrivateAddress where it leads into our own network."""
        proxy, proxy_headers = self._settings.proxy_for(url)
        host = urlsplit(url).hostname or ""
        if proxy and is_public(host) is False:
            # The proxy may well be on this machine.
            await self._refuse_unless_inside(url, host)
        options: dict[str, Any] = {"proxy": proxy or None, "data": data, "allow_redirects": False}
        options["headers"] = {**headers, **self._headers}
        options["headers"] |= {"Authorization": secret} if secret else {}
        if self._cookie and origin(url) == origin(self._index.geturl()):
            options["headers"]["Cookie"] = self._cookie
        options["timeout"] = aiohttp.ClientTimeout(
            sock_connect=self.timeout, sock_read=self.timeout
        )
        options["auto_decompress"] = not raw and "Accept-Encoding" not in headers
        if url.startswith("https:"):
            options |= {"ssl": self._settings.tls_context(url), "proxy_headers": proxy_headers}
        else:
            options["headers"] |= proxy_headers
        method = "HEAD" if head else "GET" if data is None else "POST"
        while True:
            refused: list[str] = []
            _refusals.set(None if proxy or self._is_inside else refused)
            try:
                return await self.pool.session.request(method, _as_written(url), **options)
            except aiohttp.ClientConnectorError:
                if not refused:
                    raise
            await self._refuse_unless_inside(url, refused[0])

    async def _refuse_unless_inside(self, url: str, address: str) -> None:
        """Raise PrivateAddress unless the index itself is at a private address now."""
        if not self._is_inside:
            with contextlib.suppress(OSError):
                found = await self.pool.hosts.resolve(self._index.hostname or "")
                self._is_inside = any(not is_public(each["host"]) for each in found)
        if not self._is_inside:
            raise PrivateAddress(
                f"{without_credentials(url)} leads to {address}, a private address, but the index"
                " is at a public one"
            )


async def accepts_connections(url: str, settings: ConnectionSettings, seconds: float) -> bool:
    """Return whether a host, or the proxy for it, can be reached in time. Sends no request."""
    try:
        _, host, port = origin(settings.proxy_for(url)[0] or url)
        async with asyncio.timeout(seconds):
            _, writer = await asyncio.open_connection(host, port)
    except Unreachable:
        # Only the tool knows this kind of proxy.
        return True
    except (OSError, ValueError):
        return False
    writer.close()
    return True


def _as_written(url: str) -> URL:
    """Return a URL without credentials. It is not quoted anew, which would break a signature."""
    parts = urlsplit(without_credentials(url))
    target = quote(parts._replace(scheme="", netloc="", fragment="").geturl(), _SAFE)
    return URL(f"{URL(f'{parts.scheme}://{parts.netloc}')}{target}", encoded=True)


def _open_socket(found: AddrInfoType) -> socket.socket:
    """Return a socket for an address that was looked up. Raises PermissionError."""
    family, kind, protocol, _, place = found
    refused, address = _refusals.get(), str(place[0])
    if refused is not None and not is_public(address):
        refused.append(address)
        raise PermissionError(f"{address} is not a public address")
    return socket.socket(family=family, type=kind, proto=protocol)


def is_public(host: str) -> bool | None:
    """Return whether an IP address is one of the public internet; None for a name."""
    try:
        address = ipaddress.ip_address(host.strip("[]").partition("%")[0])
    except ValueError:
        return False if host == "localhost" or host.endswith(".localhost") else None
    if any(address in network for network in _WITH_IPV4):
        address = ipaddress.IPv4Address(int(address) & 0xFFFFFFFF)
    return address.is_global
