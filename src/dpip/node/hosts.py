"""The hosts that the relay sends requests to, in the name of a tool: connections and outages.

A slow host is not down. It is down if it refuses or ignores new connections, or fails for longer
than the setting `upstream_timeout` and the tool's own time-out.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from dataclasses import dataclass, field, replace
from functools import cached_property
from math import inf
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import quote

import msgspec
from cachetools import LRUCache

from dpip.http.async_transport import AsyncPool, AsyncTransport, accepts_connections
from dpip.http.connection_settings import Identity
from dpip.http.credentials import FixedLogin
from dpip.http.urls import origin
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION
from dpip.simple.client.upstream import ACCEPT, Upstream
from dpip.simple.repository import NoResponse, NotStored, UpstreamUnavailable
from dpip.simple.server.file_responses import METADATA_SUFFIX
from dpip.simple.server.page_responses import ONLY_STORED, REFRESH
from dpip.simple.server.requests import header

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from starlette.requests import Request

    from dpip.http.connection_settings import ConnectionSettings
    from dpip.index.upstream import ConfiguredUpstream
    from dpip.ipc.relay_protocol import RelayContext
    from dpip.settings import Settings
    from dpip.simple.client.upstream import FileStream, Range, Validators
    from dpip.simple.response import PageResponse
    from dpip.timeouts import Timeouts

RECENTLY = 5.0
"""Seconds for which a host that has answered counts as up, and one that was silent as down."""
LOOKUPS = 8
"""Pages that the node requests at a time for the files of a lock file. uv requests fifty files at
once, and a handshake for each of their pages would take longer than the pages themselves."""
MAX_HOSTS = 256
MAX_COOKIES = 1000
_HINT = "stored packages can still be installed; check the network"
_LINK_WITH_LOGIN = re.compile(rb"""(?:^|["'=])https?:\\?/\\?/[^/\s"'<>@]{1,8192}@""")
Client = TypeVar("Client", bound=Upstream)


@dataclass(frozen=True)
class ToolRequest:
    """The request of a tool, as it was going to its host."""

    http: Request
    """The request as the proxy has sent it to the node."""
    context: RelayContext
    page_url: str = ""
    """Set if the node itself needs a page, to find the file of this request."""

    @cached_property
    def _target(self) -> str:
        path = self.http.get("raw_path") or quote(self.http["path"]).encode()
        query = self.http["query_string"]
        target = path.split(b"/", 2)[2] + (b"?" + query if query else b"")
        return f"{self.context.scheme}://{target.decode('latin-1')}"

    @property
    def url(self) -> str:
        """The URL, quoted as the tool has quoted it."""
        return self.page_url or self._target

    @property
    def location(self) -> str:
        """The host and the unquoted path."""
        return str(self.http["path"].split("/", 2)[2])

    @property
    def filename(self) -> str:
        """The last part of the path."""
        return self.location.rpartition("/")[2]

    @property
    def archive_name(self) -> str:
        """The name of the archive that is requested, or whose metadata is."""
        return self.filename.removesuffix(METADATA_SUFFIX)

    @property
    def accept(self) -> str:
        """The Accept header."""
        return ACCEPT if self.page_url else header(self.http, b"accept") or "*/*"

    @property
    def accepts_json(self) -> bool:
        """Whether the tool reads pages as JSON (PEP 691)."""
        return "+json" in self.accept

    @property
    def accepts_pages(self) -> bool:
        """Whether the tool names a media type of index pages."""
        return self.accepts_json or "html" in self.accept

    @property
    def wants_refresh(self) -> bool:
        """Whether the tool forbids caches to answer without asking the host."""
        directives = (header(self.http, b"cache-control") or "").lower().split(",")
        return bool(self.page_url) or not REFRESH.isdisjoint(map(str.strip, directives))

    @property
    def wants_stored(self) -> bool:
        """Whether the tool forbids asking the host, as `dpip resolve --offline` does."""
        return header(self.http, b"cache-control") == ONLY_STORED

    @property
    def authorization(self) -> str | None:
        """The login of the tool. It is meant for one host only."""
        return self._for_host(INDEX_AUTHORIZATION.encode())

    @property
    def cookie(self) -> str | None:
        """The cookies of the tool, which the host has set."""
        return self._for_host(b"cookie")

    def _for_host(self, name: bytes) -> str | None:
        return header(self.http, name) if origin(self.url) == origin(self._target) else None

    def has_password_in(self, response: PageResponse) -> bool:
        """Return whether a response to a login has links with credentials in them."""
        if not self.authorization:
            return False
        texts = response.body, response.headers.get("location", "").encode()
        return any(map(_LINK_WITH_LOGIN.search, texts))

    @property
    def has_login(self) -> bool:
        """Whether the host may show the tool more than others."""
        return bool(self.authorization or self.context.connection.client_certificate)

    @property
    def is_verified(self) -> bool:
        """False if the tool accepts any TLS certificate of the host."""
        return self.identity(self.url).is_verified

    def identity(self, url: str) -> Identity:
        """Return as whom the tool connects to an index."""
        return Identity.of(self.authorization, self.context.connection, url)

    def for_page(self, url: str) -> ToolRequest:
        """Return the request for a page that the tool would make."""
        return replace(self, page_url=url)


@dataclass(slots=True)
class _Host:
    """A host as it is reached with some settings. Times are those of the monotonic clock."""

    pool: AsyncPool = field(default_factory=AsyncPool)
    lookups: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(LOOKUPS))
    answered_at: float = -inf
    failed_at: float = -inf
    down_since: float | None = None
    silent_until: float = -inf
    probe: asyncio.Task[bool] | None = None

    def note(self, error: UpstreamUnavailable | None) -> None:
        now = time.monotonic()
        if isinstance(error, NoResponse):
            # Tools pause between retries, but not for this long.
            is_new = self.down_since is None or now - self.failed_at > 4 * RECENTLY
            self.down_since, self.failed_at = now if is_new else self.down_since, now
            self.answered_at = -inf
        else:
            self.answered_at, self.down_since, self.silent_until = now, None, -inf


class Hosts:
    """Sends the requests of tools. Close it with `aclose`."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._hosts: dict[tuple[tuple[str, str, int], ConnectionSettings], _Host] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._cookies: LRUCache[int, None] = LRUCache(MAX_COOKIES)
        """The `_cookie_key` of cookies that came with pages."""

    def has_session(self, request: ToolRequest) -> bool:
        """Return whether a request has a cookie that may be a login.

        One that came with a page, as from a load balancer, gives no more than that request had.
        """
        cookies = request.cookie.split(";") if request.cookie else ()
        return any(_cookie_key(request, cookie) not in self._cookies for cookie in cookies)

    def is_answering(self, request: ToolRequest) -> bool:
        """Return whether the host has answered a moment ago."""
        return time.monotonic() - self._host(request).answered_at < RECENTLY

    def is_offline(self, request: ToolRequest) -> bool:
        """Return whether the node is offline, or the tool is."""
        return self._settings.offline or request.wants_stored

    def is_down(self, request: ToolRequest) -> bool:
        """Return whether the host must not be asked, or has failed to respond a moment ago."""
        host = self._host(request)
        has_failed = host.down_since is not None and time.monotonic() - host.failed_at < RECENTLY
        return self.is_offline(request) or has_failed

    async def is_unreachable(self, request: ToolRequest) -> bool:
        """Return whether the host, or the proxy for it, accepts no new connection."""
        host = self._host(request)
        if host.probe is None or host.probe.done():
            host.probe = asyncio.create_task(
                accepts_connections(
                    request.url, request.context.connection, self._settings.timeouts.probe
                )
            )
        return not await asyncio.shield(host.probe)

    @contextlib.asynccontextmanager
    async def turn_for_lookup(self, request: ToolRequest) -> AsyncIterator[None]:
        """Wait until few enough pages are being fetched that no tool has asked for."""
        async with contextlib.AsyncExitStack() as stack:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._settings.timeouts.lookup_turn):
                    await stack.enter_async_context(self._host(request).lookups)
            yield

    async def page(
        self,
        request: ToolRequest,
        name: str,
        known: Validators | None,
        upstream: ConfiguredUpstream | None,
        *,
        fallback: bool,
    ) -> PageResponse:
        """Return the host's response, whatever its status. Raises the errors of `Upstream`.

        `upstream` is set if the host is the node's upstream, whose pages peers may share. With a
        `fallback`, the request ends as soon as the host is known to be down.
        """
        host = self._host(request)
        silent = NoResponse(f"{request.url} does not respond", retry_after=0)
        if fallback and time.monotonic() < host.silent_until:
            raise silent
        client = self._client(request, Upstream, {"Accept": request.accept})
        asking = asyncio.create_task(
            upstream.relay(client, request.url, name, known, as_json=request.accepts_json)
            if upstream
            else client.page_response(request.url, name, known, follow=False)
        )
        began, patience = time.monotonic(), self._settings.timeouts.relayed_page
        try:
            if fallback and not (await asyncio.wait([asking], timeout=patience))[0]:
                is_up = self.is_answering(request) or not await self.is_unreachable(request)
                if not is_up and not asking.done():
                    raise silent
            response = await asking
        except UpstreamUnavailable as error:
            host.note(error)
            if time.monotonic() - began > patience:
                # The other pages of this install need not wait as long.
                host.silent_until = time.monotonic() + 2 * RECENTLY
            raise
        finally:
            asking.cancel()
        host.note(None)
        for cookie in () if self.has_session(request) else response.cookies:
            self._cookies[_cookie_key(request, cookie.partition(";")[0])] = None
        return msgspec.structs.replace(
            response, accepts_json=request.accepts_json, has_login=request.has_login
        )

    def files(self, request: ToolRequest) -> Upstream:
        """Return a client for files with the login and the connection settings of a tool."""
        client = self._client(request, _ToolFiles, {})
        client.host, client.requested = self._host(request), request.url
        client.timeouts = self._settings.timeouts
        return client

    async def aclose(self) -> None:
        """Close all connections."""
        await asyncio.gather(*self._closing, *(host.pool.aclose() for host in self._hosts.values()))

    def _client(self, request: ToolRequest, kind: type[Client], headers: dict[str, str]) -> Client:
        if agent := header(request.http, b"user-agent"):
            headers["User-Agent"] = agent
        transport = AsyncTransport(
            request.url,
            request.context.connection,
            timeout=max(self._settings.upstream_timeout, request.context.timeout),
            pool=self._host(request).pool,
            login=FixedLogin(request.url, request.authorization),
            headers=headers,
            cookie=request.cookie,
        )
        return kind(request.url, transport=transport, max_page_size=self._settings.page_size_limit)

    def _host(self, request: ToolRequest) -> _Host:
        key = origin(request.url), request.context.connection
        # The last one in the dictionary is the one used last.
        host = self._hosts.pop(key) if key in self._hosts else _Host()
        self._hosts[key] = host
        if len(self._hosts) > MAX_HOSTS:
            oldest = self._hosts.pop(next(iter(self._hosts)))
            self._closing.add(task := asyncio.create_task(oldest.pool.disconnect()))
            task.add_done_callback(self._closing.discard)
        return host


def _cookie_key(request: ToolRequest, cookie: str) -> int:
    return hash((origin(request.url), request.identity(request.url), cookie.strip()))


class _ToolFiles(Upstream):
    """Fails with an error that tools do not retry if the host has not responded for a while."""

    host: _Host
    timeouts: Timeouts
    requested: str
    """The tool's URL. Its query may be a newer signature or a token, so it is never stored."""

    def _as_requested(self, url: str) -> str:
        path, mark, query = self.requested.partition("?")
        suffix = METADATA_SUFFIX if url.partition("?")[0].endswith(METADATA_SUFFIX) else ""
        return path.removesuffix(METADATA_SUFFIX) + suffix + mark + query

    async def read_tail(self, url: str, length: int) -> Range:
        return await super().read_tail(self._as_requested(url), length)

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        if time.monotonic() < self.host.silent_until:
            # Peers may have the file, and the tool must not wait for a time-out first.
            raise NoResponse(f"{origin(self.requested)[1]} does not respond", retry_after=0)
        return await super().read_range(self._as_requested(url), offset, length)

    @contextlib.asynccontextmanager
    async def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AsyncIterator[FileStream]:
        host, name = self.host, url.partition("?")[0].rpartition("/")[2]
        lost = NotStored(f"{name} is not stored, and its host does not respond", hint=_HINT)
        if time.monotonic() < host.silent_until:
            raise lost
        async with contextlib.AsyncExitStack() as stack:
            began = time.monotonic()
            try:
                opening = super().open_file(self._as_requested(url), offset=offset, known=known)
                stream = await stack.enter_async_context(opening)
            except NoResponse as error:
                # After a time-out, the tool may be more patient than the node.
                host.note(error)
                if began - (host.down_since or began) > self.timeouts.outage:
                    raise lost from None
                raise
            host.note(None)
            yield stream
