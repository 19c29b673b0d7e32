"""The upstream index: its URL, and whether it is reachable.

The URL may come from pip's configuration. Reading that takes a second, so it happens in the
background, and only requests to upstream wait for it.

A request that fails marks upstream as down. It is then repeated until upstream answers, so that the
node notices without other requests. If upstream does not respond for a while, requests for files
fail at once, with an error that installers do not retry.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Literal
from urllib.parse import unquote, urlsplit

import msgspec

from dpip.cache_directory import state
from dpip.errors import DpipError
from dpip.http.async_transport import AsyncPool, AsyncTransport, accepts_connections
from dpip.http.connection_settings import Identity
from dpip.http.credentials import RenewedLogin
from dpip.http.pip_config import configuration, public_index, upstream_of
from dpip.http.urls import index_root, without_credentials
from dpip.index.sharing import UpstreamSharing
from dpip.simple.client.upstream import TEMPORARY_STATUSES, Fetched, Upstream, decoded
from dpip.simple.filenames import project_from_filename
from dpip.simple.repository import (
    AccessDenied,
    NoResponse,
    NotStored,
    UpstreamInvalid,
    UpstreamUnavailable,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

    from dpip.http.connection_settings import ConnectionSettings
    from dpip.settings import Settings
    from dpip.simple.client.changelog import Changelog
    from dpip.simple.client.upstream import FileStream, PageExchange, Range, Validators
    from dpip.simple.model import ProjectEntry
    from dpip.simple.response import PageResponse

    PageCopies = Callable[[str, str, Validators | None], Awaitable[PageResponse | None]]

Role = Literal["upstream", "route", "extra"]

log = logging.getLogger(__name__)
FIRST_PAUSE = 1.0
LONGEST_PAUSE = 4.0
"""Maximum seconds between requests to an upstream that is down."""


@dataclass(frozen=True, slots=True)
class Probe:
    """A request to upstream that can be repeated to check whether it is reachable again.

    If `project` is None, the root list is requested instead.
    """

    project: str | None = None
    repeat: Callable[[Upstream], Awaitable[object]] | None = None


class _ServerError(UpstreamUnavailable):
    """Upstream counts as down, though its response is relayed."""


class ConfiguredUpstream:
    """The configured upstream, or the index of the user's pip, which is asked in a thread.

    A project for which `is_private` is true is never requested. `recovered` is called when an
    upstream that was down answers again. With `offline`, no page is requested. Only the logins of
    the `role` "upstream" concern `sharing`, and a "route" takes no page from another host.
    `copy_of` returns a nearer node's copy of upstream's response for a page.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        is_private: Callable[[str], bool] = lambda _: False,
        recovered: Callable[[], None] = lambda: None,
        offline: bool = False,
        role: Role = "upstream",
        copy_of: PageCopies | None = None,
    ) -> None:
        self.sharing = UpstreamSharing(settings)
        self._role = role
        self._offline = offline
        self._settings = settings
        self._is_private = is_private
        self._recovered = recovered
        self._pool = AsyncPool()
        self._asked: asyncio.Task[Upstream] | None = None
        self._connection: ConnectionSettings | None = None
        self._configured: tuple[str, list[str]] = "", []
        """The URL with credentials, and the state of pip's files when it was read."""
        self._login: RenewedLogin | None = None
        self._failed: Probe | None = None
        self._has_failed = asyncio.Event()
        self._is_watched = False
        self.exchange: Callable[[], Awaitable[PageExchange | None]] | None = None
        """Returns the peers that pages are shared with."""
        self._copy_of = copy_of
        self._down_since: float | None = None
        self.failure: UpstreamUnavailable | None = None
        """Why upstream is down; None if it answers, or was not asked yet."""
        self.url = without_credentials(settings.index_url or "")
        """The URL of upstream without credentials; empty until it is known."""

    async def upstream(self) -> Upstream:
        """Return the client for upstream. Raises UpstreamUnavailable if its URL cannot be found."""
        if self._asked is None or _failed(self._asked):
            self._asked = asyncio.create_task(self._open())
        return await asyncio.shield(self._asked)

    async def prepare(self) -> None:
        """Wait until the URL of upstream is known, or cannot be found, and for the first peers."""
        with contextlib.suppress(UpstreamUnavailable):
            await self.upstream()
        if self.exchange is not None:
            await self.exchange()

    async def url_with_login(self) -> str:
        """Return the URL of upstream as it is configured; "" if it cannot be found."""
        try:
            await self.upstream()
        except UpstreamUnavailable:
            return ""
        return await asyncio.to_thread(self._current_url)

    async def read_login_again(self) -> None:
        """Use the login that is configured now, if the node has one."""
        if self._login is not None and self._login.find(self.url):
            await asyncio.to_thread(self._login.read_again)

    async def aclose(self) -> None:
        """Close all connections."""
        if self._asked is not None:
            self._asked.cancel()
            with contextlib.suppress(asyncio.CancelledError, DpipError):
                await self._asked
        await self._pool.aclose()

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page, or that it is not modified."""
        if self._offline:
            raise UpstreamUnavailable("the node is offline", retry_after=0)
        # While upstream is down, requests do not wait for pages that are stored.
        insist = known is None or self.failure is None
        await self.prepare()
        copy = await self._nearer_copy(name, known)
        if copy is None or copy.is_stale:
            try:
                return await self._ask(name, known, insist=insist)
            except UpstreamUnavailable:
                if copy is None:
                    raise
        if copy.status == 304 and known is not None:
            return Fetched(None, known, index_url=self.root)
        return await decoded(copy, name, self.root)

    async def _ask(self, name: str, known: Validators | None, *, insist: bool) -> Fetched:
        peers = await self.exchange() if self.exchange else None
        with self._noting(Probe(name, lambda upstream: upstream.fetch(name))):
            try:
                return await (await self.upstream()).fetch(name, known, insist=insist, peers=peers)
            except AccessDenied as error:
                # Indexes on object stores answer 403 for the names that they lack.
                if known is not None or error.status != 403:
                    raise
                unknown_name = error
        raise unknown_name

    async def _nearer_copy(self, name: str, known: Validators | None) -> PageResponse | None:
        """Return what upstream would answer for a page in JSON, if a nearer node knows it.

        A stale copy is only better than no answer at all.
        """
        if self._copy_of is None:
            return None
        authorization = (await self.upstream()).authorization
        # With a login, an index may show more.
        if authorization or (self._connection and self._connection.client_certificate):
            return None
        copy = await self._copy_of(self.root, name, known)
        if copy is not None and copy.has_login:
            self._note_login()
            copy = msgspec.structs.replace(copy, has_login=False)
        return None if copy is None or (copy.is_stale and copy.status == 304) else copy

    async def relay(
        self, client: Upstream, url: str, name: str, known: Validators | None, *, as_json: bool
    ) -> PageResponse:
        """Return the response to a tool's request for a page, which `client` sends."""
        is_usual = as_json and url == f"{self.root}{name}/"
        copy = await self._nearer_copy(name, known) if is_usual else None
        if copy is None:
            return await self._relay(client, url, name, known)
        if copy.is_stale:
            with contextlib.suppress(UpstreamUnavailable):
                response = await self._relay(client, url, name, known)
                if response.status not in TEMPORARY_STATUSES:
                    return response
        return copy

    async def _relay(
        self, client: Upstream, url: str, name: str, known: Validators | None
    ) -> PageResponse:
        peers = await self.exchange() if self.exchange else None
        response = None
        with (
            contextlib.suppress(_ServerError),
            self._noting(Probe(name, lambda upstream: upstream.fetch(name))),
        ):
            response = await client.page_response(url, name, known, peers, follow=False)
            if response.status in TEMPORARY_STATUSES:
                raise _ServerError(f"{url} returned {response.status}")
        assert response is not None
        return response

    @property
    def root(self) -> str:
        """`url` in the form that identifies an index."""
        return index_root(self.url) or ""

    def identity(self) -> Identity | None:
        """Return as whom the node connects to upstream; None until that is known."""
        asked = self._asked
        if asked is None or not asked.done() or _failed(asked) or self._connection is None:
            return None
        return Identity.of(asked.result().authorization, self._connection, self.url)

    def has_changed(self, name: str) -> bool:
        """Return whether upstream has announced a new page that has not arrived yet."""
        asked = self._asked
        if asked is None or not asked.done() or _failed(asked):
            return False
        return name in asked.result().changed

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the root list."""
        async for entry in (await self.upstream()).projects():
            yield entry

    async def changelog(self) -> Changelog | None:
        """Return a client for the changelog of upstream, if it may have one."""
        return (await self.upstream()).changelog()

    @contextlib.asynccontextmanager
    async def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AsyncIterator[FileStream]:
        """Open a file from `offset` on."""
        project = project_from_filename(url.partition("#")[0].rpartition("/")[2])
        probe = Probe(project, lambda upstream: upstream.read_range(url, 0, 1))
        await self.prepare()
        async with contextlib.AsyncExitStack() as stack:
            with self._ending_retries(url), self._noting(probe):
                opening = (await self.upstream()).open_file(url, offset=offset, known=known)
                stream = await stack.enter_async_context(opening)
            yield stream

    async def read(self, url: str, limit: int) -> bytes:
        """Return a small resource whole."""
        with self._ending_retries(url):
            return await (await self.upstream()).read(url, limit)

    async def read_tail(self, url: str, length: int) -> Range:
        """Return a file's last bytes."""
        with self._ending_retries(url):
            return await (await self.upstream()).read_tail(url, length)

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        """Return bytes of a file."""
        with self._ending_retries(url):
            return await (await self.upstream()).read_range(url, offset, length)

    async def accepts_connections(self) -> bool:
        """Return whether upstream, or the proxy for it, can be reached. Sends no request."""
        try:
            await self.upstream()
        except DpipError:
            return False
        assert self._connection is not None, "it is set with the URL"
        return await accepts_connections(self.url, self._connection, self._settings.timeouts.probe)

    async def watch(self) -> None:
        """Find the URL of upstream; while upstream is down, check whether it answers again."""
        with contextlib.suppress(DpipError), self._noting(Probe()):
            await self.upstream()
        self._is_watched = True
        while True:
            await self._has_failed.wait()
            pause = FIRST_PAUSE
            while (probe := self._failed) is not None:
                await asyncio.sleep(pause)
                pause = min(2 * pause, LONGEST_PAUSE)
                if await self._is_answered(probe):
                    self.failure = self._failed = self._down_since = None
                    self._recovered()
                elif self.failure is None:
                    # Other requests succeeded meanwhile, so upstream is not down.
                    self._failed = None
            self._has_failed.clear()

    async def _is_answered(self, probe: Probe) -> bool:
        """Repeat a request, unless its project has become private."""
        project, repeat = probe.project, probe.repeat
        if project is None or repeat is None or self._is_private(project):
            repeat = self._open_root
        try:
            async with asyncio.timeout(self._settings.timeouts.probe):
                await repeat(await self.upstream())
        except (UpstreamUnavailable, TimeoutError):
            return False
        except DpipError:
            # An error such as "not found" is an answer too.
            return True
        return True

    async def _open_root(self, upstream: Upstream) -> None:
        """Request the root list without reading it."""
        async with upstream.open_file(self.url):
            return

    @contextlib.contextmanager
    def _noting(self, probe: Probe) -> Iterator[None]:
        """Record whether a request to upstream succeeds."""
        started = time.monotonic()
        try:
            yield
        except UpstreamUnavailable as error:
            self.failure, self._failed = error, probe
            self._down_since = self._down_since or started
            self._has_failed.set()
            raise
        except UpstreamInvalid:
            raise
        except DpipError:
            self.failure = self._down_since = None
            raise
        self.failure = self._down_since = None

    @contextlib.contextmanager
    def _ending_retries(self, url: str) -> Iterator[None]:
        """Raise NotStored for a file if upstream has not responded for a while."""
        if self._is_watched:
            self._check_outage(url)
        try:
            yield
        except NoResponse:
            self._check_outage(url)
            raise

    def _check_outage(self, url: str) -> None:
        since, failure = self._down_since, self.failure
        is_lasting = since and time.monotonic() - since > self._settings.timeouts.outage
        if isinstance(failure, NoResponse) and is_lasting:
            filename = unquote(urlsplit(url).path).rpartition("/")[2]
            raise NotStored(
                f"{filename} is not stored, and upstream does not respond", hint=failure.hint
            )

    async def _open(self) -> Upstream:
        states = _pip_files()
        try:
            found = await asyncio.to_thread(upstream_of, self._settings)
        except DpipError as error:
            raise UpstreamUnavailable(
                f"no upstream index: {error.message}", hint=error.hint
            ) from None
        self.url = without_credentials(found.index_url)
        self._connection = found.connection
        log.info("upstream is %s", self.url)
        self._configured = found.index_url, states
        self._login = RenewedLogin(found.index_url, self._current_url, on_use=self._note_login)
        if self._login.find(self.url) or found.connection.client_certificate:
            self._note_login()
        transport = AsyncTransport(
            self.url,
            found.connection,
            timeout=self._settings.upstream_timeout,
            pool=self._pool,
            login=self._login,
        )
        upstream = Upstream(
            self.url,
            transport=transport,
            max_page_size=self._settings.page_size_limit,
            own_pages_only=self._role == "route",
        )
        await upstream.prepare()
        return upstream

    def _note_login(self) -> None:
        if self._role == "upstream" and not self._is_public_index:
            self.sharing.note_login()

    @cached_property
    def _is_public_index(self) -> bool:
        """The public index ignores logins, such as the `default` entry of a netrc file."""
        try:
            return self.root == index_root(public_index().url)
        except DpipError:
            return False

    def _current_url(self) -> str:
        """Return the URL of upstream with the login that pip's configuration has for it now."""
        url, states = self._configured
        if not self._settings.index_url and (current := _pip_files()) != states:
            with contextlib.suppress(DpipError):
                found = upstream_of(self._settings).index_url
                # The login of another index is not for this one, even on the same host.
                self._configured = found if index_root(found) == self.root else url, current
        return self._configured[0]


def _pip_files() -> list[str]:
    """Return the state of pip's configuration, which takes long to read."""
    return [state(str(path)) for path in configuration(None, os.environ)]


def _failed(task: asyncio.Task[Upstream]) -> bool:
    return task.done() and (task.cancelled() or task.exception() is not None)
