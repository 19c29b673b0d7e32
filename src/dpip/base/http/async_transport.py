"""HTTP client for nodes and mirrors (aiohttp).

A request passes three steps, each of which may repeat the next:

1. `request` follows redirects. aiohttp could do that, but each host needs its own credentials,
   proxy and check of certificates, and must not get those of the host before it.
2. `_send_authorized` adds the credentials, and after a refusal tries once more if the keyring or
   the user's settings have others.
3. `_send` connects, but to a private address only for a private index (`private_addresses.py`).
   If the connection stays silent, it tries a new one beside it (`silence.py`).

With `pauses`, a host that has answered 429 gets no request until the time that it has named. If
that is more than a moment away, requests fail with `HostPaused`, and their callers decide whether
to wait: see `pauses.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
from contextvars import ContextVar
from itertools import zip_longest
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit
from weakref import WeakValueDictionary

import aiohttp
from yarl import URL

from dpip.base import debug_log
from dpip.base.http.connection_settings import ConnectionSettings, from_environment
from dpip.base.http.connector import Connector, SendAttempt
from dpip.base.http.credentials import Credentials, RenewedCredentials
from dpip.base.http.errors import BadAnswer, HostPaused, Unreachable
from dpip.base.http.host_lookup import HostLookup
from dpip.base.http.pauses import Pause, Pauses
from dpip.base.http.private_addresses import AddressGuard, is_public
from dpip.base.http.silence import end_if_cut_off, send_despite_silence
from dpip.base.http.urls import (
    MAX_REDIRECTS,
    NOT_FOUND,
    REDIRECTS,
    USER_AGENT,
    Origin,
    next_url,
    origin_of,
    request_target,
    without_credentials,
)
from dpip.base.timeouts import Timeouts

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Mapping

    from dpip.base.http.credentials import FixedCredentials

CONNECTIONS = 64
"""Connections to one host."""
FILE_REQUESTS = 50
"""Requests for files to one host. The other connections keep pages from waiting for downloads."""
FILE_STARTS = 16
"""Downloads from one host that begin at once. The next ones take over their connections: a
handshake costs more processor time than a small wheel, and uv requests fifty files at once."""
START_DELAY = 0.5
"""Seconds after which a download no longer holds up others, because it is large or slow."""
AskedServers = dict[Origin, str]
"""The route to each server, such as "directly", by its scheme, host and port."""
_asked_servers: ContextVar[AskedServers | None] = ContextVar("asked", default=None)
"""See `noting_asked_servers`."""
is_for_stranger: ContextVar[bool] = ContextVar("is_for_stranger", default=False)
"""Whether a stranger has caused the requests of this task, and of those that it starts.

Their refusals begin no pause. Otherwise anybody who knows a URL that the host answers with 429
could cut a node off from that host.
"""
SHORT_PAUSE = 2.0
"""The longest pause, in seconds, that is waited for while an installer is waiting too."""
NEXT_ADDRESS = 1.0
"""Seconds after which a check whether a host can be reached tries its next address."""
MAX_HEADER = 2**16
"""Bytes in a header of a response, as in pip."""


class AsyncPool:
    """Open connections, which several transports may share. Close it with `aclose`.

    Unless it `may_repeat`, a request that fails or stays silent is not sent to a new address. That
    is for a caller that must first find out who is there.
    """

    def __init__(self, timeouts: Timeouts | None = None, *, may_repeat: bool = True) -> None:
        self.timeouts = timeouts or Timeouts.from_environment()
        self.may_repeat = may_repeat
        self.hosts = HostLookup()
        self._session: aiohttp.ClientSession | None = None
        self._is_closed = False
        # Weak, so that a host is forgotten when no request holds or awaits its semaphore.
        self._file_slots: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._file_starts: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    def file_slot(self, url: str) -> asyncio.Semaphore:
        """Return the semaphore to hold while a file is requested and read."""
        return self._file_slots.setdefault(urlsplit(url).netloc, asyncio.Semaphore(FILE_REQUESTS))

    @contextlib.asynccontextmanager
    async def starting_file(self, url: str) -> AsyncIterator[None]:
        """Wait for a turn to request a file. Leave the block when the file has been read."""
        starts = self._file_starts.setdefault(urlsplit(url).netloc, asyncio.Semaphore(FILE_STARTS))
        await starts.acquire()
        with contextlib.ExitStack() as turn:
            turn.callback(starts.release)
            turn.callback(asyncio.get_running_loop().call_later(START_DELAY, turn.close).cancel)
            yield

    @property
    def session(self) -> aiohttp.ClientSession:
        """The session, opened at its first use. Raises Unreachable after `aclose`."""
        if self._is_closed:
            # A request that is repeated would open a session that nobody closes.
            raise Unreachable("dpip is stopping", permanent=True)
        if self._session is None:
            connector = Connector(
                self.hosts,
                limit=3 * CONNECTIONS,
                limit_per_host=CONNECTIONS,
                may_repeat=self.may_repeat,
            )
            self._session = aiohttp.ClientSession(
                connector=connector,
                headers={"User-Agent": USER_AGENT},
                # Clients with different credentials share a pool, and must not share cookies.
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
    `credentials`. `headers` are added to each request, `cookie` to those for the index's host.
    `timeout` is the maximum number of seconds without data, not the limit for a whole transfer.
    Without `pauses`, a host that asks for one is asked again at once.
    """

    def __init__(
        self,
        index_url: str,
        settings: ConnectionSettings | None = None,
        *,
        timeout: float = 30.0,
        pool: AsyncPool | None = None,
        credentials: FixedCredentials | RenewedCredentials | None = None,
        headers: Mapping[str, str] | None = None,
        cookie: str | None = None,
        pauses: Pauses | None = None,
    ) -> None:
        self._pauses = pauses
        self._settings = from_environment() if settings is None else settings
        self.credentials = credentials or Credentials([index_url])
        self._index = urlsplit(without_credentials(index_url))
        self.timeout = timeout
        self.pool = pool or AsyncPool()
        self._headers = headers or {}
        self._cookie = cookie

    async def request(
        self,
        url: str,
        headers: Mapping[str, str],
        *,
        data: bytes | None = None,
        raw: bool = False,
        follow: bool = True,
    ) -> aiohttp.ClientResponse:
        """Return the response to a GET, or to a POST of `data`.

        Redirects of a GET are followed unless `follow` is false.
        The body is decompressed unless `raw` is set or `headers` has Accept-Encoding. Raises
        PrivateAddress, BadAnswer for an invalid redirect, Unreachable for invalid settings,
        HostPaused, and the errors of aiohttp.
        """
        for _ in range(MAX_REDIRECTS + 1):
            response = await self._send_authorized(url, headers, data, raw=raw)
            with contextlib.ExitStack() as stack:
                stack.callback(response.release)
                may_follow = follow and data is None
                if not (target := may_follow and next_url(url, response.status, response.headers)):
                    stack.pop_all()
                    return response
            url = target
        raise BadAnswer(f"{url}: more than {MAX_REDIRECTS} redirects")

    async def prepare(self) -> None:
        """Load the certificates in a thread, to speed up the first request."""
        if self._index.scheme == "https":
            with contextlib.suppress(Unreachable):
                await asyncio.to_thread(self._settings.tls_context, self._index.geturl())

    async def aclose(self) -> None:
        """Close all connections."""
        await self.pool.aclose()

    async def _send_authorized(
        self, url: str, headers: Mapping[str, str], data: bytes | None, *, raw: bool
    ) -> aiohttp.ClientResponse:
        known = self.credentials.find(url)
        response = await self._send(url, headers, known, data, raw=raw)
        # Passwords from the keyring go only to the index, not to hosts that it links to.
        is_index = urlsplit(without_credentials(url))[:2] == self._index[:2]
        if not is_index:
            return response
        # Links to files are often redirected, whatever the login.
        is_sent_away = response.status in REDIRECTS and not raw
        may_be_refusal = is_sent_away or response.status in {403, *NOT_FOUND}
        # Both may start a program, which blocks. As in pip, a 401 is what calls for the keyring.
        if response.status == 401:
            authorization = await asyncio.to_thread(self.credentials.ask_keyring, url)
        elif isinstance(self.credentials, RenewedCredentials) and may_be_refusal:
            authorization = await asyncio.to_thread(self.credentials.renew, url)
        else:
            return response
        if authorization is None or authorization == known:
            # The same request would get the same answer.
            return response
        response.release()
        return await self._send(url, headers, authorization, data, raw=raw)

    async def _send(
        self,
        url: str,
        headers: Mapping[str, str],
        authorization: str | None,
        data: bytes | None,
        *,
        raw: bool,
    ) -> aiohttp.ClientResponse:
        """Send one request. Raises PrivateAddress where it leads into our own network."""
        proxy, proxy_headers = self._settings.proxy_for(url)
        host = urlsplit(url).hostname or ""
        guard = AddressGuard(url, self._index.hostname or "", self.pool.hosts)
        if proxy and is_public(host) is False and not await guard.is_index_private():
            # The connection goes to the proxy, which may well be on this machine, so its address
            # says nothing. What is left to check is a URL that names a private address itself.
            raise guard.error_for(host)
        route = debug_log.route_by(proxy)
        if (asked := _asked_servers.get()) is not None:
            asked[origin_of(url)] = route
        sent = {**headers, **self._headers}
        if authorization:
            sent["Authorization"] = authorization
        # A tool has sent the cookie for this host. It may hold credentials, so it follows no
        # redirect to another one.
        if self._cookie and origin_of(url) == origin_of(self._index.geturl()):
            sent["Cookie"] = self._cookie
        # A host counts requests by their credentials, or else by the address that they come from.
        sender = authorization, sent.get("Cookie"), self._settings.client_certificate, proxy
        pause = Pause() if self._pauses is None else self._pauses.of(origin_of(url), sender)
        await _wait_briefly(pause, host)
        options: dict[str, Any] = {
            "proxy": proxy or None,
            "data": data,
            "allow_redirects": False,
            # No limit for the whole transfer: a large wheel may take an hour on a slow line.
            "timeout": aiohttp.ClientTimeout(
                sock_connect=self.timeout,
                sock_read=self.timeout,
                # Neither limits the wait for a tunnel. This one also counts the wait for the pool.
                connect=4 * self.timeout if proxy else None,
            ),
            # A caller that names an encoding wants the bytes in that encoding.
            "auto_decompress": not raw and "Accept-Encoding" not in headers,
        }
        if url.startswith("https:"):
            # The proxy's credentials go with CONNECT. Inside the tunnel, the host would get them.
            options |= {"ssl": self._settings.tls_context(url), "proxy_headers": proxy_headers}
        else:
            # There is no tunnel: the proxy reads the request itself.
            sent |= proxy_headers
        method = "GET" if data is None else "POST"
        # The index's own host is either public, or else a private index.
        needs_guard = not proxy and host != self._index.hostname
        target = _as_written(url)
        next_host = (URL(proxy) if proxy else target).raw_host or ""
        is_repeatable = method == "GET" and self.pool.may_repeat
        with debug_log.TimedRequest(method, url, route) as logged:
            response = await send_despite_silence(
                lambda: self.pool.session.request(method, target, headers=sent, **options),
                SendAttempt(next_host, guard if needs_guard else None),
                self.pool.timeouts.silent_connection,
                may_repeat=lambda: is_repeatable and not pause.remaining(),
            )
            logged.status = response.status
        # Only a file can be resumed.
        if is_repeatable and raw:
            end_if_cut_off(response, next_host, self.pool.timeouts.silent_connection)
        pause.note(response.status, response.headers, may_begin=not is_for_stranger.get())
        return response


async def _wait_briefly(pause: Pause, host: str) -> None:
    """Wait for the end of a short pause. Raises HostPaused for a longer one."""
    if 0 < (seconds := pause.remaining()) <= SHORT_PAUSE:
        # A little longer, because timers may end early by the resolution of the clock.
        await asyncio.sleep(seconds + 0.02)
    if seconds := pause.remaining():
        raise HostPaused(f"{host} has asked for a pause", retry_after=seconds)


@contextlib.contextmanager
def noting_asked_servers() -> Iterator[AskedServers]:
    """Yield a dictionary that gets the servers which the block and its new tasks ask."""
    asked: AskedServers = {}
    token = _asked_servers.set(asked)
    try:
        yield asked
    finally:
        _asked_servers.reset(token)


async def accepts_connections(
    url: str, settings: ConnectionSettings, seconds: float, *, asks_proxy: bool = False
) -> bool:
    """Return whether a host, or the proxy for it, can be reached in time. The host gets no request.

    With `asks_proxy`, a proxy also has to answer the request for a tunnel, in any way.
    """
    try:
        proxy, (scheme, target, target_port) = settings.proxy_for(url)[0], origin_of(url)
        _, host, port = origin_of(proxy or url)
        async with asyncio.timeout(seconds):
            reader, writer = await _connect(host, port)
            with contextlib.closing(writer):
                if asks_proxy and proxy and scheme == "https":
                    authority = f"{target}:{target_port}"
                    writer.write(
                        f"CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n\r\n".encode()
                    )
                    await reader.read(1)
    except Unreachable:
        # Only the tool knows this kind of proxy, such as SOCKS. That is no sign of an outage.
        return True
    except (OSError, ValueError):
        return False
    return True


async def _connect(host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to any of the addresses that a host has now. Raises OSError."""
    # asyncio's own lookup would hold a thread of its few for as long as a name server is silent.
    by_family: dict[int, list[str]] = {}
    for found in await HostLookup().resolve(host):
        by_family.setdefault(found["family"], []).append(found["host"])
    # In turns, because a VPN may drop all packets of IPv6.
    addresses = [each for turn in zip_longest(*by_family.values()) for each in turn if each]
    for address in addresses[:-1]:
        with contextlib.suppress(OSError):
            async with asyncio.timeout(NEXT_ADDRESS):
                return await asyncio.open_connection(address, port)
    return await asyncio.open_connection(addresses[-1], port)


def _as_written(url: str) -> URL:
    """Return a URL without credentials, which aiohttp does not quote anew."""
    parts = urlsplit(without_credentials(url))
    return URL(f"{URL(f'{parts.scheme}://{parts.netloc}')}{request_target(url)}", encoded=True)
