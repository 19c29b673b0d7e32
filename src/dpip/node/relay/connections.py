"""Connections to the hosts of tools, with each tool's own credentials and settings."""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import msgspec
from cachetools import LRUCache

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import header
from dpip.base.http.async_transport import AsyncPool, AsyncTransport
from dpip.base.http.credentials import FixedCredentials
from dpip.base.http.urls import Origin, filename_in, origin_of
from dpip.cache.outages import HostHealth
from dpip.cache.pages.clients import IndexFailure
from dpip.simple.client import TEMPORARY_STATUSES, IndexClient
from dpip.simple.repository import NoResponse, NotStored
from dpip.simple.server import METADATA_SUFFIX

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.pauses import Pauses
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.settings import Settings
    from dpip.simple.client import FileStream, Range
    from dpip.simple.page import PageResponse, Validators

LOOKUPS = 8
"""Pages that the node requests at a time for the files of a lock file. uv requests fifty files at
once, and a handshake for each of their pages would take longer than the pages themselves."""
MAX_HOSTS = 256
MAX_COOKIES = 1000
_HINT = "stored packages can still be installed; check the network"


@dataclass(slots=True)
class _Host:
    """A host as it is reached with some settings."""

    health: HostHealth
    pool: AsyncPool
    lookups: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(LOOKUPS))


class ToolConnections:
    """Sends the requests of tools. Close it with `aclose`.

    `upstream` is the health of the node's upstream, which the tools that reach it share. `pauses`
    are those of the whole node.
    """

    def __init__(self, settings: Settings, upstream: HostHealth, pauses: Pauses) -> None:
        self._pauses = pauses
        self._upstream = upstream
        self._settings = settings
        self._hosts: dict[tuple[Origin, ConnectionSettings], _Host] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._cookies: LRUCache[int, None] = LRUCache(MAX_COOKIES)
        """The `_cookie_key` of cookies that came with pages."""

    def has_session(self, request: ToolRequest) -> bool:
        """Return whether a request has a cookie that may hold credentials.

        A cookie that the host has set with a page, as load balancers do, does not count: it gives
        no more access than the request for that page had.
        """
        cookies = request.cookie.split(";") if request.cookie else ()
        return any(_cookie_key(request, cookie) not in self._cookies for cookie in cookies)

    def sends_credentials(self, request: ToolRequest) -> bool:
        """Return whether a request has credentials of any kind, including a session cookie."""
        return request.has_credentials or self.has_session(request)

    def health(self, request: ToolRequest) -> HostHealth:
        """Return what is known about the host of a request."""
        return self._host(request).health

    def is_down(self, request: ToolRequest) -> bool:
        """Return whether the host must not be asked, or does not respond."""
        return self._is_off_limits(request) or not self.health(request).is_worth_asking

    async def look_again(self, request: ToolRequest) -> None:
        """Notice if the host of a request is no longer down."""
        if not self._is_off_limits(request):
            await self.health(request).look_again()

    def _is_off_limits(self, request: ToolRequest) -> bool:
        return self._settings.offline or request.wants_stored

    @contextlib.asynccontextmanager
    async def turn_for_lookup(self, request: ToolRequest) -> AsyncIterator[None]:
        """Limit the number of concurrent requests for pages that no tool has asked for."""
        async with contextlib.AsyncExitStack() as stack:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._settings.timeouts.lookup_turn):
                    await stack.enter_async_context(self._host(request).lookups)
            yield

    async def page(self, request: ToolRequest, known: Validators | None = None) -> PageResponse:
        """Return the host's response, whatever its status, unless that is a temporary error.

        Raises IndexFailure for those, and the errors of `IndexClient`.
        """
        client = self.client(request, accept=request.accept)
        with self.health(request).noting():
            await self.health(request).fail_if_absent()
            response = await client.page_response(request.url, known, follow=False)
            if response.status in TEMPORARY_STATUSES:
                raise IndexFailure(response)
        if not self.has_session(request):
            # These cookies are not credentials. One that renews a session would be.
            for cookie in response.cookies:
                self._cookies[_cookie_key(request, cookie.partition(";")[0])] = None
        return msgspec.structs.replace(
            response,
            accepts_json=request.accepts_json,
            has_credentials=self.sends_credentials(request),
        )

    async def aclose(self) -> None:
        """Close all connections."""
        await asyncio.gather(*self._closing, *(host.pool.aclose() for host in self._hosts.values()))

    def client(self, request: ToolRequest, *, accept: str = "") -> IndexClient:
        """Return a client with the credentials and the connection settings of a tool."""
        transport = self.transport(request, accept=accept, pauses=self._pauses)
        return _ToolIndexClient(request.url, transport, self.health(request), self._settings)

    def transport(
        self, request: ToolRequest, *, accept: str = "", pauses: Pauses | None = None
    ) -> AsyncTransport:
        """Return the HTTP client of `client`, for a request that the tool might send itself."""
        headers = {"Accept": accept} if accept else {}
        if agent := header(request.http, b"user-agent"):
            headers["User-Agent"] = agent
        return AsyncTransport(
            request.url,
            request.context.connection,
            timeout=max(self._settings.upstream_timeout, request.context.timeout),
            pool=self._host(request).pool,
            credentials=FixedCredentials(request.url, request.authorization),
            headers=headers,
            cookie=request.cookie,
            pauses=pauses,
        )

    def _host(self, request: ToolRequest) -> _Host:
        key = origin_of(request.url), request.context.connection
        # The last one in the dictionary is the one used last.
        host = self._hosts.pop(key, None)
        if host is None:
            host = _Host(self._health_of(request), AsyncPool(self._settings.timeouts))
        self._hosts[key] = host
        if len(self._hosts) > MAX_HOSTS:
            oldest = self._hosts.pop(next(iter(self._hosts)))
            self._closing.add(task := asyncio.create_task(oldest.pool.disconnect()))
            task.add_done_callback(self._closing.discard)
        return host

    def _health_of(self, request: ToolRequest) -> HostHealth:
        address = request.url, request.context.connection
        with contextlib.suppress(DpipError):
            if self._upstream.address and _way_to(*self._upstream.address) == _way_to(*address):
                return self._upstream
        health = HostHealth(self._settings.timeouts, self._upstream.is_optional)
        health.address, health.may_be_firewalled = address, self._upstream.may_be_firewalled
        return health


def _way_to(url: str, connection: ConnectionSettings) -> object:
    """Return the host of a URL, and the proxy for it. Raises Unreachable for an unusable proxy."""
    return origin_of(url), connection.proxy_for(url)


def _cookie_key(request: ToolRequest, cookie: str) -> int:
    return hash((origin_of(request.url), request.identity(request.url), cookie.strip()))


class _ToolIndexClient(IndexClient):
    """For a file whose host stays unresponsive, raises an error that no tool retries."""

    def __init__(
        self, url: str, transport: AsyncTransport, health: HostHealth, settings: Settings
    ) -> None:
        size, delay = settings.page_size_limit, settings.timeouts.index_retry
        super().__init__(url, transport=transport, max_page_size=size, retry_delay=delay)
        self.health = health
        self.requested = url
        """The tool's URL. Its query may be a newer signature or a token, so it is never stored."""

    def _as_requested(self, url: str) -> str:
        path, mark, query = self.requested.partition("?")
        suffix = METADATA_SUFFIX if url.partition("?")[0].endswith(METADATA_SUFFIX) else ""
        return path.removesuffix(METADATA_SUFFIX) + suffix + mark + query

    async def read_tail(self, url: str, length: int) -> Range:
        return await super().read_tail(self._as_requested(url), length)

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        if self.health.is_unresponsive(patient=True):
            # Peers may have the file, and the tool must not wait for a time-out first.
            raise NoResponse(f"{origin_of(self.requested).host} does not respond", retry_after=0)
        return await super().read_range(self._as_requested(url), offset, length)

    @contextlib.asynccontextmanager
    async def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AsyncIterator[FileStream]:
        health = self.health
        async with contextlib.AsyncExitStack() as stack:
            began = time.monotonic()
            try:
                await health.fail_if_absent()
                opening = super().open_file(self._as_requested(url), offset=offset, known=known)
                stream = await stack.enter_async_context(opening)
            except NoResponse as error:
                # After a time-out, the tool may be more patient than the node.
                health.note_failure(error, began)
                if health.is_lost(began):
                    message = f"{filename_in(url)} is not stored, and its host does not respond"
                    raise NotStored(message, hint=_HINT) from None
                raise
            health.note_answer()
            yield stream
