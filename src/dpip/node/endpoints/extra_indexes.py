"""Extra indexes: those that a project or a tool names besides upstream, such as PyTorch's.

In the node's own index a name has one source. An extra index may have other files under the same
names, and only the projects that name it must get them. So each one has a catalog and archives of
its own, in `extra-indexes/` in the home. It may be a company's, so only the owner of the home can
use it, and peers learn nothing about it.

The proxy of `dpip run` lists the extra indexes of a host in a header of each request, and passes on
the tool's credentials, which stay in memory. Whatever cannot be answered here gets the status 421.
The proxy then asks the host itself, so that the tool sees the real response, such as a 401. That
must not bypass the guard: it is refused for blocked files, and for pages that rules may change.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from base64 import b64decode
from posixpath import commonpath
from typing import TYPE_CHECKING
from urllib.parse import unquote

import msgspec

from dpip.errors import DpipError
from dpip.guard.rules import PackageBlocked
from dpip.guard.serving import GuardedFiles, GuardedPages
from dpip.home import Home
from dpip.mirror.catalog.catalog import Catalog
from dpip.mirror.files.content_store import extra_index_archives, extra_index_folder
from dpip.mirror.files.downloads import CHECK_DELAY, Downloader
from dpip.mirror.files.files import Files
from dpip.mirror.files.sources import OriginSource
from dpip.mirror.pages.available import AvailableFiles
from dpip.mirror.pages.freshness import FreshnessPolicy
from dpip.mirror.pages.pages import Pages
from dpip.node.endpoints.as_upstream import PREFIX, NotForPackages
from dpip.node.http.mounts import send_json
from dpip.node.tools.pip_config import connection_settings
from dpip.node.tools.project_indexes import index_root, location_of
from dpip.node.tools.proxy import EXTRA_INDEXES, INDEX_AUTHORIZATION, ProxiedIndexes
from dpip.simple.client.upstream import Upstream
from dpip.simple.filenames import project_from_filename
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.render import render, with_links
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    ProjectNotFound,
    StoredPage,
    UpstreamUnavailable,
)
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.simple.server.asgi import BadRequest, header, send_error
from dpip.simple.server.file_responses import METADATA_SUFFIX
from dpip.simple.server.page_responses import PageResponses
from dpip.simple.server.server import SimpleApplication

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from dpip.guard.catalogs import Guards
    from dpip.http.connection_settings import ConnectionSettings
    from dpip.node.http.mounts import Application
    from dpip.settings import Settings
    from dpip.simple.client.upstream import Fetched, Validators
    from dpip.simple.model import ProjectEntry
    from dpip.simple.routing import Routes
    from dpip.simple.server.asgi import Message, Receive, Scope, Send

MAX_OPEN = 64
"""Number of extra indexes that a running node opens. Tools reach further ones directly."""
DENIES_UNKNOWN_NAMES = ("https://download.pytorch.org/",)
"""Indexes that answer 403 instead of 404. uv makes the same exception."""


class ExtraIndex:
    """The cache of one extra index."""

    def __init__(
        self, url: str, settings: Settings, connection: ConnectionSettings, guards: Guards
    ) -> None:
        """Open or create the cache. Raises HomeNotWritable and DiskFull."""
        folder, offline = extra_index_folder(settings.home, url), settings.offline
        archives = extra_index_archives(folder)
        self.catalog = catalog = Catalog(Home(folder).catalog)
        self._client = client = Upstream(
            url, connection, timeout=settings.upstream_timeout, max_page_size=settings.max_page_size
        )
        self._url = url
        self._authorization = ""
        self._denied: set[str] = set()
        self._pages = Pages(
            upstream=self,
            catalog=catalog,
            render=render,
            # Nothing watches this index in the background, so each request finds out if it is up.
            # A 404 may mean that credentials are missing, which the next request has.
            policy=FreshnessPolicy(
                settings.page_max_age, max_absent_age=0, offline=offline
            ).for_confirmed_pages(),
            now=time.time,
            available=AvailableFiles(catalog, time.time, None),
        )
        self._downloader = Downloader(
            sources=[OriginSource(client, offline)],
            archives=archives,
            catalog=catalog,
            now=time.time,
            max_size=settings.max_file_size,
            check_delay=CHECK_DELAY,
        )
        files = Files(
            archives=archives,
            catalog=catalog,
            downloader=self._downloader,
            upstream=client,
            offline=offline,
            on_new_hashes=self._pages.forget,
        )
        guard = guards.add(url, catalog)
        pages = GuardedPages(self._pages, guard)
        self._simple = SimpleApplication(
            pages=pages, files=files, offline=offline, stored_metadata=catalog.metadata
        )
        self._files = GuardedFiles(self._simple, guard)
        self.page_responses = PageResponses(
            pages, catalog.metadata, max_age=0, view=self._with_links
        )

    async def serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request for `/simple/` or `/files/`."""
        application = self._files if scope["path"].startswith("/files/") else self._simple
        await application(scope, receive, send)

    def denies(self, name: str) -> bool:
        """Return whether the index has denied the last request for a page."""
        return name in self._denied

    def log_in(self, authorization: str) -> None:
        """Use a tool's credentials from now on. Raises NotForPackages unless they are Basic."""
        if authorization == self._authorization:
            return
        try:
            login = b64decode(authorization.removeprefix("Basic "), validate=True).decode()
        except ValueError:
            raise NotForPackages("only Basic authentication is supported") from None
        user, _, password = login.partition(":")
        self._client.log_in(user, password)
        self._authorization = authorization
        self._pages.forget_failures()

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Request a page from the index, and remember if access is denied."""
        self._denied.discard(name)
        try:
            return await self._client.fetch(name, known, insist=False)
        except AccessDenied:
            if not self._url.startswith(DENIES_UNKNOWN_NAMES):
                self._denied.add(name)
                raise
        except UpstreamUnavailable:
            # Tools ask for every name, and continue with the next index only after a 404.
            record = self.catalog.page_record(name)
            if record is None or not record.absent:
                raise
        raise ProjectNotFound(f"there is no project {name!r}")

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the project list of the index."""
        return self._client.projects()

    async def file_path(self, name: str, location: str, *, refresh: bool) -> str | None:
        """Return the path below `/files/` of the file at a location; None if no page lists it."""
        if refresh:
            with contextlib.suppress(DpipError):
                await self._pages.page(name)
        filename = location.rpartition("/")[2]
        archive = filename.removesuffix(METADATA_SUFFIX)
        for record in self.catalog.files_named(name, archive, listed=False):
            if unquote(location_of(record.url)) == location.removesuffix(METADATA_SUFFIX):
                # Before a download the page is read, which shows whether the index lets us in.
                is_allowed = refresh and name not in self._denied
                if is_allowed or self.catalog.stored_keys([record.key]):
                    return f"/files/{record.key}/{filename}"
        return None

    async def aclose(self) -> None:
        """Stop all transfers and close the catalog."""
        await self._pages.close()
        await self._downloader.close()
        await self._client.aclose()
        await asyncio.to_thread(self.catalog.close)

    async def _with_links(self, _scope: Scope, page: StoredPage) -> StoredPage:
        """Return a page with the links that it has on the index."""
        if page.name in self._denied:
            raise NotForPackages("the index denied access")
        urls = await asyncio.to_thread(self.catalog.file_urls, page.name)
        return await asyncio.to_thread(with_links, page, lambda name, _: urls.get(name, ""))


class ExtraIndexes:
    """The extra indexes of a node, opened at first use. `is_owner` decides who may use them."""

    def __init__(
        self,
        settings: Settings,
        routes: Callable[[], Routes],
        is_owner: Callable[[Scope], bool],
        guards: Guards,
    ) -> None:
        self._guards = guards
        self._settings = settings
        self._routes = routes
        self._is_owner = is_owner
        self._open: dict[str, ExtraIndex] = {}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve `/extra/<URL in hex>/simple/…`, `…/files/…` and `…/login` for `dpip prefetch`."""
        self._require_owner(scope)
        try:
            _, _, encoded, path = scope["path"].split("/", 3)
            url = bytes.fromhex(encoded).decode()
        except ValueError:
            raise BadRequest("invalid path") from None
        if path.startswith("simple/"):
            self._check_source(normalize(path.split("/")[1]), url)
        index = await self._index(url, scope)
        if path == "login":
            index.log_in(header(scope, INDEX_AUTHORIZATION.encode()) or "")
            await send_json(send, 200, {})
        else:
            await index.serve({**scope, "path": f"/{path}"}, receive, send)

    async def flush(self, main: Catalog, scope: Scope, _receive: Receive, send: Send) -> None:
        """Serve `/flush`: answer when other processes can read all pages that were sent."""
        self._require_owner(scope)
        for catalog in (main, *(index.catalog for index in self._open.values())):
            # Writes are committed in order.
            await asyncio.wrap_future(catalog.flush())
        await send_json(send, 200, {})

    def _require_owner(self, scope: Scope) -> None:
        if not self._is_owner(scope):
            raise FileNotFound(f"there is nothing at {scope['path'][:200]!r}")

    def before(self, as_upstream: Application) -> Application:
        """Return an application for `/upstream/` that tries the request's extra indexes first."""

        async def application(scope: Scope, receive: Receive, send: Send) -> None:
            listed = header(scope, EXTRA_INDEXES.encode())
            if listed is None or not self._is_owner(scope):
                await as_upstream(scope, receive, send)
                return
            try:
                indexes = msgspec.json.decode(listed, type=ProxiedIndexes)
                if await self._answer(indexes, scope, receive, send):
                    return
                if not indexes.has_upstream:
                    raise NotForPackages("no extra index has this")
            except (NotForPackages, msgspec.DecodeError) as error:
                await send_error(send, NotForPackages(str(error)), status=421)
                return
            await as_upstream(scope, receive, send)

        return self._checking_421(application)

    def _checking_421(self, answer: Application) -> Application:
        """Return an application that refuses a blocked file instead of leaving it to its host."""

        async def application(scope: Scope, receive: Receive, send: Send) -> None:
            has_begun = False

            async def checked(message: Message) -> None:
                nonlocal has_begun
                if message.get("status") == 421 and self._is_owner(scope):
                    filename = scope["path"].rstrip("/").rpartition("/")[2]
                    await self._guards.main.policy.wait_for_feeds()
                    await asyncio.to_thread(self._guards.check_filename, filename)
                has_begun = True
                await send(message)

            try:
                await answer(scope, receive, checked)
            except PackageBlocked as error:
                if has_begun:
                    raise
                await send_error(send, error, status=403)

        return application

    async def aclose(self) -> None:
        """Close all indexes."""
        for index in self._open.values():
            await index.aclose()

    async def _answer(
        self, indexes: ProxiedIndexes, scope: Scope, receive: Receive, send: Send
    ) -> bool:
        """Send a page or a file of one of the indexes; return whether the request is for one."""
        location: str = scope["path"].removeprefix(PREFIX)
        parent, _, last = location.removesuffix("/").rpartition("/")
        for url in indexes.urls:
            if unquote(location_of(url)) == f"{parent}/" and is_valid_name(last):
                if url in indexes.for_all_names:
                    self._check_source(normalize(last), url)
                if location.endswith("/"):
                    await self._send_page(url, last, scope, send)
                    return True
        name = project_from_filename(last.removesuffix(METADATA_SUFFIX))
        if name is None:
            return False
        return await self._send_file(indexes, name, scope, receive, send)

    async def _send_file(
        self, indexes: ProxiedIndexes, name: str, scope: Scope, receive: Receive, send: Send
    ) -> bool:
        """Send a file of a project; return whether one of the indexes has it."""
        location: str = scope["path"].removeprefix(PREFIX)
        urls = [
            url
            for url in indexes.urls
            if url not in indexes.for_all_names or self._may_ask(name, url)
        ]
        # Indexes on one host may have different owners and credentials.
        nearest = _nearest(urls, location)
        for url, refresh in [*((url, False) for url in urls), *((url, True) for url in nearest)]:
            index = await self._index(url, scope, log_in=refresh)
            if path := await index.file_path(name, location, refresh=refresh):
                await index.serve({**scope, "path": path}, receive, self._or_from_host(send))
                return True
        return False

    def _or_from_host(self, send: Send) -> Send:
        """Turn a failed download into 421: the host may need credentials that only the tool has."""

        async def changed(message: Message) -> None:
            if message.get("status") in {404, 503, 504}:
                message = {**message, "status": 421}
            await send(message)

        return send if self._settings.offline else changed

    def _may_ask(self, name: str, url: str) -> bool:
        source = self._routes().source_of(name)
        return source == DEFAULT_SOURCE or index_root(source) == url

    def _check_source(self, name: str, url: str) -> None:
        """Raise ProjectNotFound for a private name: a stranger may own it on an extra index."""
        if not self._may_ask(name, url):
            raise ProjectNotFound(f"{name!r} is private, so it is not requested from {url}")

    async def _send_page(self, url: str, name: str, scope: Scope, send: Send) -> None:
        index, project = None, normalize(name)
        try:
            index = await self._index(url, scope)
            await index.page_responses.project(scope, send, f"{name}/")
        except DpipError as error:
            if self._settings.offline or isinstance(error, ProjectNotFound):
                raise
            # The index will deny the tool as well, which then sends its credentials.
            is_denied = index is not None and index.denies(project)
            if not is_denied and self._guards.has_rules_for(project, url):
                raise UpstreamUnavailable(
                    f"cannot apply the cooldown and blocks to {project} on {url}: {error.message}"
                ) from None
            raise NotForPackages(error.message) from None

    async def _index(self, url: str, scope: Scope, *, log_in: bool = True) -> ExtraIndex:
        """Return an index, logged in with the credentials that a request has for its host."""
        if url not in self._open:
            connection = await asyncio.to_thread(connection_settings)
            if len(self._open) >= MAX_OPEN or index_root(url) != url:
                raise NotForPackages(f"cannot open the extra index {url[:200]!r}")
            if url not in self._open:
                self._open[url] = ExtraIndex(url, self._settings, connection, self._guards)
        index, host = self._open[url], location_of(url).partition("/")[0]
        authorization = header(scope, INDEX_AUTHORIZATION.encode())
        if log_in and authorization and scope["path"].startswith(f"{PREFIX}{host}/"):
            index.log_in(authorization)
        return index


def _nearest(urls: list[str], location: str) -> list[str]:
    """Return the indexes whose URLs have the most leading folders in common with a location."""
    shared = {
        url: len(commonpath([f"/{unquote(location_of(url))}", f"/{location}"])) for url in urls
    }
    return [url for url in urls if shared[url] == max(shared.values())]
