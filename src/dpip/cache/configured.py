"""An index that the node asks in its own name: upstream, or the index of a route.

The URL of upstream may come from pip's configuration. Reading that takes a second, so it happens in
the background, and only requests to upstream wait for it.

Requests for pages and downloads are noted in the `HostHealth` of the index. For upstream, `watch`
repeats one that has failed until it is answered, so that the node notices without other requests.
If an index does not respond for a while, requests for files fail with an error that installers do
not retry.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING

from dpip.base.backoff import backoff
from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import state
from dpip.base.http.async_transport import AsyncPool, AsyncTransport, is_for_stranger
from dpip.base.http.connection_settings import Identity
from dpip.base.http.credentials import RenewedCredentials
from dpip.base.http.pauses import Pauses
from dpip.base.http.urls import filename_in, index_root, is_in_index, without_credentials
from dpip.base.pip.indexes import is_public_index
from dpip.base.pip.program import configuration
from dpip.cache.outages import HostHealth
from dpip.cache.sharing import UpstreamSharing, has_token
from dpip.cache.stored_pages import note_redirect, stored_page
from dpip.cache.upstream_index import upstream_of
from dpip.simple.answers import Stored
from dpip.simple.client import Fetched, IndexClient
from dpip.simple.names import project_from_filename
from dpip.simple.repository import (
    AccessDenied,
    NoResponse,
    NotStored,
    UpstreamUnavailable,
)
from dpip.store.catalog.records import UNVERIFIED_SENDER
from dpip.store.catalog.senders import joint_sender

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.settings import Settings
    from dpip.simple.client import FileStream, Range
    from dpip.simple.model import ProjectEntry
    from dpip.simple.page import Validators
    from dpip.store.catalog.catalog import Catalog

    Probe = Callable[[IndexClient], Awaitable[object]]
    """A request to upstream that can be repeated to check whether it is reachable again."""


log = logging.getLogger(__name__)
LONGEST_BACKOFF = 4.0
"""Maximum seconds between requests to an upstream that is down."""


class ConfiguredIndex:
    """The index of the setting `index_url`, or else that of the user's pip.

    A project for which `is_private` is true is never requested to check on the index. With
    `offline`, no page is requested. The index of a route takes no page from another host, and its
    credentials do not concern `sharing`. While `is_optional` returns true, the caller can do
    without the index, and so does not wait for one that cannot be reached. `pauses` are those
    of another index of the same node, which may be on the same host. `catalog` has the pages that
    are stored, against which answers are judged.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        is_private: Callable[[str], bool] = lambda _: False,
        is_optional: Callable[[], bool] = lambda: False,
        offline: bool = False,
        is_route: bool = False,
        pauses: Pauses | None = None,
        catalog: Catalog | None = None,
    ) -> None:
        self._catalog = catalog
        self.pauses = pauses or Pauses()
        self.sharing = UpstreamSharing(settings)
        self.health = HostHealth(settings.timeouts, is_optional)
        self.is_offline = offline
        self._is_route = is_route
        self._settings = settings
        self._is_private = is_private
        self._pool = AsyncPool(settings.timeouts)
        self._asked: asyncio.Task[IndexClient] | None = None
        self._connection: ConnectionSettings | None = None
        self._configured: tuple[str, list[str]] = "", []
        """The URL with credentials, and the state of pip's files when it was read."""
        self._credentials: RenewedCredentials | None = None
        self._last_failed: tuple[str | None, Probe] = None, self._open_root
        """The last request that has failed, and its project."""
        self._network_check: asyncio.Task[None] | None = None
        self.url = without_credentials(settings.index_url or "")
        """The URL of upstream without credentials; empty until it is known."""

    async def client(self) -> IndexClient:
        """Return the client for upstream. Raises UpstreamUnavailable if its URL cannot be found."""
        if self._asked is None or _failed(self._asked):
            self._asked = asyncio.create_task(self._open())
        return await asyncio.shield(self._asked)

    async def prepare(self) -> None:
        """Wait until the URL of upstream is known, or cannot be found."""
        with contextlib.suppress(UpstreamUnavailable):
            await self.client()

    async def url_with_credentials(self) -> str:
        """Return the URL of upstream as it is configured; "" if it cannot be found."""
        try:
            await self.client()
        except UpstreamUnavailable:
            return ""
        return await asyncio.to_thread(self._current_url)

    async def read_credentials_again(self) -> None:
        """Use the credentials that are configured now, if the node has any."""
        if self._credentials is not None and self._credentials.find(self.url):
            await asyncio.to_thread(self._credentials.read_again)

    async def aclose(self) -> None:
        """Close all connections."""
        if self._network_check is not None:
            self._network_check.cancel()
        if self._asked is not None:
            self._asked.cancel()
            with contextlib.suppress(asyncio.CancelledError, DpipError):
                await self._asked
        await self._pool.aclose()

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page, or that it is not modified."""
        if self.is_offline:
            raise UpstreamUnavailable("the node is offline", retry_after=0)
        # While the index is down, requests do not wait for pages that are stored.
        insist = known is None or self.health.failure is None
        with self.health.noting():
            client = await self.client()
            await self.health.fail_if_absent()
            fetched = await client.fetch(name, self.as_condition(known), insist=insist)
        self.health.note_page(name)
        if fetched.response is not None and not is_in_index(fetched.response.url, self.root):
            await self._note_redirect(name)
        return self.with_sender(fetched)

    async def _note_redirect(self, name: str) -> None:
        if self._catalog is not None and self._credentials is not None:
            had_login = self._credentials.login_for(self.url) is not None
            # A full disk must not keep a client from its page.
            with contextlib.suppress(DpipError):
                await note_redirect(self._catalog, name, had_login=had_login)

    def _stored_page(self, name: str) -> Stored:
        if self._catalog is None:
            return Stored.NO_PAGE
        return stored_page(self._catalog, self.root, name, is_pypi=self._is_public_index)

    @contextlib.contextmanager
    def repeating(self, project: str | None, probe: Probe) -> Iterator[None]:
        """Have `watch` repeat a request if the block fails."""
        try:
            yield
        except UpstreamUnavailable as error:
            if error.is_host_failure:
                self._last_failed = project, probe
            raise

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

    @property
    def is_unverified(self) -> bool:
        """Whether the node is known to accept any TLS certificate of the index."""
        return (identity := self.identity()) is not None and not identity.verify_tls

    def with_sender(self, fetched: Fetched) -> Fetched:
        """Return an answer of the index, with a note that outlasts `is_unverified`."""
        if not self.is_unverified:
            return fetched
        sender = joint_sender(fetched.validators.sender, UNVERIFIED_SENDER)
        return replace(fetched, validators=replace(fetched.validators, sender=sender))

    def as_condition(self, known: Validators | None) -> Validators | None:
        """Return stored validators without that note, if a 304 would be no less verified."""
        if known is not None and known.sender == UNVERIFIED_SENDER and self.is_unverified:
            return replace(known, sender="")
        return known

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the root list."""
        async for entry in (await self.client()).projects():
            yield entry

    @contextlib.asynccontextmanager
    async def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AsyncIterator[FileStream]:
        """Open a file from `offset` on."""
        project = project_from_filename(filename_in(url))
        repeating = self.repeating(project, lambda upstream: upstream.read_range(url, 0, 1))
        await self.prepare()
        async with contextlib.AsyncExitStack() as stack:
            with self._ending_retries(url), repeating, self.health.noting(is_file=True):
                await self.health.fail_if_absent(url)
                opening = (await self.client()).open_file(url, offset=offset, known=known)
                stream = await stack.enter_async_context(opening)
            yield stream

    async def read(self, url: str, limit: int) -> bytes:
        """Return a small resource whole."""
        with self._ending_retries(url):
            return await (await self._client_for(url)).read(url, limit)

    async def read_tail(self, url: str, length: int) -> Range:
        """Return a file's last bytes."""
        with self._ending_retries(url):
            return await (await self._client_for(url)).read_tail(url, length)

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        """Return bytes of a file."""
        with self._ending_retries(url):
            return await (await self._client_for(url)).read_range(url, offset, length)

    async def _client_for(self, url: str) -> IndexClient:
        """Return the client, unless the index is down and the host of a file cannot be reached."""
        if self.health.is_down:
            await self.health.fail_if_absent(url)
        return await self.client()

    def check_network(self) -> None:
        """Find out in the background whether the index can be reached. Sends no request.

        Otherwise, for some minutes after the network is gone, fresh pages would offer files that
        cannot be downloaded.
        """

        async def check() -> None:
            # This is no failure yet: the next command may not need upstream at all.
            self.health.last_connect_failed = not await self.health.accepts_connections()

        is_running = self._network_check is not None and not self._network_check.done()
        if not (is_running or self.is_offline or self.health.failure):
            self._network_check = asyncio.create_task(check())

    async def is_out_of_reach(self) -> bool:
        """Return whether the node is in a closed network, and not just in an outage."""
        health = self.health
        if self.is_offline or health.has_ever_answered:
            return self.is_offline
        return health.failure is not None or not await health.accepts_connections()

    async def watch(self) -> None:
        """Find the URL of upstream; while upstream is failing, check whether it answers again."""
        health = self.health
        try:
            await self.client()
        except UpstreamUnavailable as error:
            health.note_failure(error, time.monotonic())
        # The requests that are repeated here may have been a stranger's.
        is_for_stranger.set(True)
        while True:
            await health.has_failed.wait()
            first = self._settings.timeouts.upstream_check
            failures = 0
            while health.failure is not None:
                failures += 1
                delay = backoff(failures, first=first, longest=max(first, LONGEST_BACKOFF))
                await asyncio.sleep(delay)
                if await self._is_answered(*self._last_failed):
                    health.note_answer()
                    health.recoveries += 1
            self._last_failed = None, self._open_root
            health.has_failed.clear()

    async def _is_answered(self, project: str | None, repeat: Probe) -> bool:
        """Repeat a request; but that for the root list if its project is unknown or private."""
        if project is None or self._is_private(project):
            repeat = self._open_root
        try:
            async with asyncio.timeout(self._settings.timeouts.probe):
                await repeat(await self.client())
        except UpstreamUnavailable as error:
            # Many indexes refuse to list their projects.
            hides_list = isinstance(error, AccessDenied) and repeat == self._open_root
            return hides_list or not error.is_host_failure
        except TimeoutError:
            return False
        except DpipError:
            # An error such as "not found" is an answer too.
            return True
        return True

    async def _open_root(self, upstream: IndexClient) -> None:
        """Request the root list without reading it."""
        async with upstream.open_file(self.url):
            return

    @contextlib.contextmanager
    def _ending_retries(self, url: str) -> Iterator[None]:
        """Raise NotStored for a file if upstream has not responded for a while."""
        try:
            yield
        except NoResponse as error:
            if not self.health.is_lost(time.monotonic()):
                raise
            message = f"{filename_in(url)} is not stored, and upstream does not respond"
            raise NotStored(message, hint=error.hint) from None

    async def _open(self) -> IndexClient:
        states = _pip_files()
        try:
            configured = await asyncio.to_thread(upstream_of, self._settings)
        except DpipError as error:
            raise UpstreamUnavailable(
                f"no upstream index: {error.message}", hint=error.hint
            ) from None
        self.url = without_credentials(configured.index_url)
        self._connection = configured.connection
        self.health.address = self.url, configured.connection
        log.info("upstream is %s", self.url)
        self._configured = configured.index_url, states
        self._credentials = RenewedCredentials(
            configured.index_url, self._current_url, on_use=self.note_credentials
        )
        has_login = self._credentials.find(self.url) or configured.connection.client_certificate
        if has_login or has_token(self.url):
            self.note_credentials()
        transport = AsyncTransport(
            self.url,
            configured.connection,
            timeout=self._settings.upstream_timeout,
            pool=self._pool,
            credentials=self._credentials,
            pauses=self.pauses,
        )
        upstream = IndexClient(
            self.url,
            transport=transport,
            max_page_size=self._settings.page_size_limit,
            own_pages_only=self._is_route,
            retry_delay=self._settings.timeouts.index_retry,
            stored=self._stored_page,
        )
        await upstream.prepare()
        return upstream

    def note_credentials(self) -> None:
        """Note that pages or files have come with credentials, and so are not for everybody."""
        if not (self._is_route or self._is_public_index):
            self.sharing.note_credentials()

    @cached_property
    def _is_public_index(self) -> bool:
        """The public index ignores credentials, such as the `default` entry of a netrc file."""
        return is_public_index(self.root)

    def _current_url(self) -> str:
        """Return upstream's URL with the credentials that pip's configuration has for it now."""
        url, states = self._configured
        if not self._settings.index_url and (current := _pip_files()) != states:
            with contextlib.suppress(DpipError):
                index_url = upstream_of(self._settings).index_url
                # The credentials of another index are not for this one, even on the same host.
                self._configured = index_url if index_root(index_url) == self.root else url, current
        return self._configured[0]


def _pip_files() -> list[str]:
    """Return the state of pip's configuration, which takes long to read."""
    return [state(str(path)) for path in configuration(None, os.environ)]


def _failed(task: asyncio.Task[IndexClient]) -> bool:
    return task.done() and (task.cancelled() or task.exception() is not None)
