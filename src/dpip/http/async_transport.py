"""HTTP with aiohttp, for nodes and mirrors; an index cannot lead them into a private network.

An index names the addresses of its files, and redirects. Whoever can make a public index name
`http://127.0.0.1:8500/secrets` would get the answer served by the node. So an index at a public
address leads to public addresses only. One that is inside, as company indexes are, may name
any host. What counts is the address that is connected to: names can be made to point anywhere.

The HTTP library is imported when the first request is made, so that a node starts without it.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import sys
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip import __version__
from dpip.http.connection_settings import ConnectionSettings, from_environment
from dpip.http.credentials import Credentials
from dpip.http.errors import BadAnswer, PrivateAddress, Unreachable
from dpip.http.host_lookup import HostLookup
from dpip.http.urls import MOST_REDIRECTS, REDIRECTS, redirected, without_credentials

if TYPE_CHECKING:
    from collections.abc import Mapping

    import aiohttp
    from aiohttp import AddrInfoType

USER_AGENT = f"dpip/{__version__} python/{sys.version_info.major}.{sys.version_info.minor}"
CONNECTIONS = 32
_WITH_IPV4 = (ipaddress.IPv6Network("::ffff:0:0/96"), ipaddress.IPv6Network("64:ff9b::/96"))
"""Their last 32 bits are an IPv4 address, which is what is reached."""
_refusals: ContextVar[list[str] | None] = ContextVar("refused", default=None)
"""Collects addresses that a request was kept from; None: it connects to a proxy."""


class AsyncTransport:
    """Requests to an index and to what it names; closed with `aclose`.

    `index_url` may hold credentials, which are then used for everything on the same host.
    `timeout` is seconds without a byte; a whole transfer may take as long as it moves.
    """

    def __init__(
        self, index_url: str, settings: ConnectionSettings | None = None, *, timeout: float = 30.0
    ) -> None:
        self._settings = from_environment() if settings is None else settings
        self.credentials = Credentials([index_url])
        self._index = urlsplit(without_credentials(index_url))
        self._timeout = timeout
        self._hosts = HostLookup()
        self._is_inside = is_public(self._index.hostname or "") is False
        self._sessions: dict[bool, aiohttp.ClientSession] = {}

    async def request(
        self, url: str, headers: Mapping[str, str], *, data: bytes | None = None, raw: bool = False
    ) -> aiohttp.ClientResponse:
        """Return the response to a GET, after redirects, or to a POST of `data`.

        With `raw` the body comes as it is stored, else with any Content-Encoding undone. Raises
        PrivateAddress, BadAnswer for a bad redirect, Unreachable for settings that cannot be
        used, and what aiohttp raises.
        """
        is_secure = url.startswith("https:")
        for _ in range(MOST_REDIRECTS + 1):
            response = await self._send_authorized(url, headers, data, raw=raw)
            target = response.headers.get("Location")
            if data is not None or response.status not in REDIRECTS or not target:
                return response
            response.release()
            url = redirected(url, target)
            if is_secure and not url.startswith("https:"):
                raise BadAnswer(f"{without_credentials(url)} is plain http, after a redirect")
        raise BadAnswer(f"{without_credentials(url)}: more than {MOST_REDIRECTS} redirects")

    async def prepare(self) -> None:
        """Import and read now, in a thread, what the first request would wait for."""
        await asyncio.to_thread(self._load)

    async def aclose(self) -> None:
        """Close all connections."""
        while self._sessions:
            await self._sessions.popitem()[1].close()

    def _load(self) -> None:
        import aiohttp

        assert aiohttp
        with contextlib.suppress(Unreachable):
            self._settings.tls_context(self._index.geturl())

    async def _send_authorized(
        self, url: str, headers: Mapping[str, str], data: bytes | None, *, raw: bool
    ) -> aiohttp.ClientResponse:
        known = self.credentials.find(url)
        response = await self._send(url, headers, known, data, raw=raw)
        # No other host gets a password of the keyring because an index names it.
        if response.status == 401 and urlsplit(without_credentials(url))[:2] == self._index[:2]:
            found = await asyncio.to_thread(self.credentials.ask_keyring, url)
            if found not in {None, known}:
                response.release()
                return await self._send(url, headers, found, data, raw=raw)
        return response

    async def _send(
        self,
        url: str,
        headers: Mapping[str, str],
        secret: str | None,
        data: bytes | None,
        *,
        raw: bool,
    ) -> aiohttp.ClientResponse:
        """Send one request. Raises PrivateAddress where it leads into our own network."""
        import aiohttp

        proxy, proxy_headers = self._settings.proxy_for(url)
        host = urlsplit(url).hostname or ""
        if proxy and is_public(host) is False:
            # The proxy may well be on this machine.
            await self._refuse_unless_inside(url, host)
        options: dict[str, Any] = {"proxy": proxy or None, "data": data, "allow_redirects": False}
        options["headers"] = {**headers, **({"Authorization": secret} if secret else {})}
        if url.startswith("https:"):
            options |= {"ssl": self._settings.tls_context(url), "proxy_headers": proxy_headers}
        else:
            options["headers"] |= proxy_headers
        method = "GET" if data is None else "POST"
        while True:
            refused: list[str] = []
            _refusals.set(None if proxy else refused)
            try:
                return await self._session(raw=raw).request(
                    method, without_credentials(url), **options
                )
            except aiohttp.ClientConnectorError:
                if not refused:
                    raise
            await self._refuse_unless_inside(url, refused[0])

    async def _refuse_unless_inside(self, url: str, address: str) -> None:
        """Raise PrivateAddress unless the index itself is at a private address now."""
        if not self._is_inside:
            with contextlib.suppress(OSError):
                found = await self._hosts.resolve(self._index.hostname or "")
                self._is_inside = any(not is_public(each["host"]) for each in found)
        if not self._is_inside:
            raise PrivateAddress(
                f"{without_credentials(url)} leads to {address}, a private address, but the index"
                " is at a public one"
            )

    def _open_socket(self, found: AddrInfoType) -> socket.socket:
        """Return a socket for an address that was looked up. Raises PermissionError."""
        family, kind, protocol, _, place = found
        refused, address = _refusals.get(), str(place[0])
        if refused is not None and not self._is_inside and not is_public(address):
            refused.append(address)
            raise PermissionError(f"{address} is not a public address")
        return socket.socket(family=family, type=kind, proto=protocol)

    def _session(self, *, raw: bool) -> aiohttp.ClientSession:
        """Return the session for pages, or that for files: neither waits for the other."""
        if raw not in self._sessions:
            import aiohttp

            hosts: Any = self._hosts
            self._sessions[raw] = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(
                    resolver=hosts, limit_per_host=CONNECTIONS, socket_factory=self._open_socket
                ),
                timeout=aiohttp.ClientTimeout(
                    total=None, sock_connect=self._timeout, sock_read=self._timeout
                ),
                headers={"User-Agent": USER_AGENT},
                auto_decompress=not raw,
                cookie_jar=aiohttp.DummyCookieJar(),
                read_bufsize=2**18,
            )
        return self._sessions[raw]


def is_public(host: str) -> bool | None:
    """Return whether an IP address is one of the public internet; None for a name."""
    try:
        address = ipaddress.ip_address(host.strip("[]").partition("%")[0])
    except ValueError:
        return False if host == "localhost" or host.endswith(".localhost") else None
    if any(address in network for network in _WITH_IPV4):
        address = ipaddress.IPv4Address(int(address) & 0xFFFFFFFF)
    return address.is_global
