"""The relay: requests of a package tool behind the proxy, sent on to the host that the tool named.

Through dpip a command must give the same result as without it. So the node sends the tool's own
request (target, Accept, User-Agent, login), connects as the tool would, and returns the host's
status and bytes. On the way it keeps pages and files, for outages and for the next time:

    a page     is relayed and then stored. It is rewritten only for a rule or an outage.
    a file     that a stored page lists at this URL comes from the store, else from peers or the
               host, and is verified. `file_claims.py` decides which page is believed. HEAD and
               small ranges start no download (`simple/server/file_responses.py`).
    JSON API   is the host's, see `relayed_json.py`.
    the rest   gets the status PASS_THROUGH: the proxy asks the host itself. So does a file that the
               host refuses, so that the tool sees the real response. Blocked files never do.

The node's own index answers (`as_upstream.py`) only where a rule of the user's demands it: for a
name that has another source, and for the public index if the user has put something in its place.

A response is stored under the URL of its index, for the owner alone. That of upstream goes into the
node's own index instead, if the node itself would have made the same request. The same holds
for files: a tool's login never fetches one for the node's own index, which others can read.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from posixpath import commonpath
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

import msgspec

from dpip.errors import DpipError
from dpip.http.urls import index_root, location_of, origin
from dpip.index.pages.available import AvailableFiles
from dpip.index.pages.storing import store_page
from dpip.ipc.relay_protocol import RELAY, RelayContext
from dpip.node.endpoints.as_upstream import (
    FOLLOWED_FILES,
    SAMPLE,
    NotForPackages,
    origins_of_files,
    project_in_json_api,
    writes_no_lock,
)
from dpip.node.endpoints.file_claims import FileDecision, PageClaim, WantedFile, decide
from dpip.node.endpoints.from_snapshots import stand_in_files
from dpip.node.endpoints.relayed_json import RelayedJson
from dpip.node.endpoints.relayed_pages import (
    OtherSource,
    files_in,
    naming_routed,
    naming_withheld,
    relayed,
    rewritten,
)
from dpip.node.endpoints.stored_files import counting_hits
from dpip.node.hosts import Hosts, ToolRequest
from dpip.simple.client.upstream import TEMPORARY_STATUSES, Validators, decoded
from dpip.simple.filenames import project_from_filename
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    ForbiddenAddress,
    NotStored,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.response import PageResponse
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.simple.server.file_responses import METADATA_SUFFIX, RequestedFile
from dpip.simple.server.page_responses import PageResponses, naming_outage
from dpip.simple.server.requests import header, resources
from dpip.simple.server.responses import uncached_json
from dpip.store.catalog.catalog import PageRecord
from dpip.store.catalog.file_records import OWN_INDEX, UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.guard.catalogs import Guards
    from dpip.index.files.traffic import Traffic
    from dpip.node.endpoints.as_upstream import AsUpstream, UpstreamHosts
    from dpip.node.index import Index
    from dpip.node.indexes import CachedIndex, CachedIndexes
    from dpip.node.page_writes import PageWrites
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord

MAX_FILE_HOSTS = 8
_NOT_FOUND = frozenset({404, 410})


class _HostFailed(NotForPackages):
    """A download has failed. The host may want a login, or be slower than the node's time-out."""

    def __init__(self, cause: DpipError) -> None:
        super().__init__(cause.message)
        self.cause = cause


class _Final(Exception):
    """Carries an error past the snapshots: the file is known, so no other may stand in for it."""

    def __init__(self, error: DpipError) -> None:
        self.error = error


@dataclass(frozen=True, slots=True)
class _Page:
    """The page of a project on the index at `root`, and the cache that keeps it."""

    root: str
    name: str
    cache: CachedIndex

    @property
    def url(self) -> str:
        return f"{self.root}{self.name}/"

    @property
    def is_own(self) -> bool:
        return self.cache.catalog.index_url == OWN_INDEX

    def record(self) -> PageRecord | None:
        record = self.cache.catalog.page_record(self.name)
        is_same = record and record.source == DEFAULT_SOURCE and record.is_from(self.root)
        return record if is_same else None


class Relay:
    """Answers `/upstream/<host>/<path>`; `own` answers all but the owner's proxy."""

    def __init__(
        self,
        settings: Settings,
        index: Index,
        indexes: CachedIndexes,
        guards: Guards,
        upstream_hosts: UpstreamHosts,
        *,
        writes: PageWrites,
        own: AsUpstream,
        is_owner: Callable[[Request], bool],
        traffic: Traffic,
    ) -> None:
        self._settings = settings
        self._index = index
        self._indexes = indexes
        self._guards = guards
        self._upstream_hosts = upstream_hosts
        self._own = own
        self._is_owner = is_owner
        self._traffic = traffic
        self._hosts = Hosts(settings)
        self._writes = writes
        self._json = RelayedJson(
            index, guards.main, self._hosts, upstream_hosts, own=own, offline=settings.offline
        )

    async def answer(self, http: Request, location: str) -> Response:
        """Answer a request for a location. Raises NotForPackages to leave it to the host."""
        context = header(http, RELAY.encode())
        if context is None and not location and self._is_owner(http):
            # The URL of upstream may have a token in its path.
            return uncached_json(await self._upstream_hosts.describe())
        if context is None or not self._is_owner(http):
            return await self._own.answer(http, location)
        try:
            # The node may have been restarted while a tool runs.
            await self._upstream_hosts.load()
            request = ToolRequest(http, msgspec.json.decode(context, type=RelayContext))
            if not location:
                return uncached_json(await self._plan(request.context))
            # Pages are stored when the node is idle, which it is not while it sends a file.
            resources(http).enter_context(self._writes.answering())
            return await self._answer_or_stand_in(request)
        except (NotForPackages, msgspec.DecodeError) as error:
            await self._guards.main.policy.wait_for_feeds()
            filename = location.rstrip("/").rpartition("/")[2]
            await asyncio.to_thread(self._guards.check_filename, filename)
            raise NotForPackages(str(error)) from None

    async def aclose(self) -> None:
        """Store the pages that were relayed, and close all connections."""
        await self._writes.finish_all()
        await self._hosts.aclose()

    async def _plan(self, context: RelayContext) -> dict[str, Any]:
        """Return what the proxy of a command with some extra indexes needs to know beforehand."""

        def file_origins(url: str) -> list[str]:
            found: set[str] = set()
            for key in (url, url + UNVERIFIED):
                catalog = self._indexes.own.catalog.for_index(key)
                found |= origins_of_files(
                    catalog, [row[0] for row in catalog.page_names()[:SAMPLE]]
                )
            return sorted(found)[:MAX_FILE_HOSTS]

        await self._writes.finish_all()
        # With an older login than the tool's, the node would not take its pages for upstream's.
        await self._index.upstream.read_login_again()
        found = await self._upstream_hosts.describe()
        origins = {url: await asyncio.to_thread(file_origins, url) for url in context.indexes}
        is_guarded = self._guards.main.policy.has_rules or self._index.is_composed
        return found | {"file_origins": origins, "has_rules": found["has_routes"] or is_guarded}

    async def _answer_or_stand_in(self, request: ToolRequest) -> Response:
        """Answer a request; from a snapshot if nothing else can (`from_snapshots.py`)."""
        if path := self._index.team and self._index.team.path_of(unquote(request.url)):
            return await self._for_team(request.http, path.partition("?")[0])
        try:
            return await self._answer(request)
        except _Final as final:
            raise final.error from None
        except OtherSource:
            raise
        except (NotForPackages, UpstreamUnavailable, ProjectNotFound):
            filename = request.archive_name
            location, name = request.location, project_from_filename(filename)
            page = None if name else self._page_in(request)
            if page is not None:
                location = self._own_location(page)
            name = page.name if page else name
            if not (name and self._index.following.indexes):
                raise
            files = await stand_in_files(self._index, name)
            if not any(page or listed == filename for listed, _ in files):
                raise
            if not (self._hosts.is_down(request) or await self._hosts.is_unreachable(request)):
                raise
            return naming_outage(await self._own.answer(request.http, location, files))

    async def _for_team(self, http: Request, path: str) -> Response:
        """Answer for the team's node: its member has the token, the rules and stored files."""
        own = self._indexes.own
        if path.startswith("/files/"):
            key, _, filename = path.removeprefix("/files/").partition("/")
            serve = counting_hits(own.file_handler(), self._traffic)
            return await serve(http, RequestedFile.of(http, key, filename))
        pages, name = PageResponses(own.pages, own.catalog.metadata), path.removeprefix("/simple/")
        return await (pages.project(http, name) if name else pages.root(http))

    async def _answer(self, request: ToolRequest) -> Response:
        location = request.location
        if (name := project_from_filename(request.archive_name)) is not None:
            if self._is_for_own_index(request, location, name, None):
                return await self._own_file(request)
            return await self._file(request, name)
        if (page := self._page_in(request)) is not None:
            is_private = self._index.is_private(page.name)
            if is_private and not await self._may_ask(request, page.root, page.name):
                return await naming_routed(self._page_from_its_source(request, page), page.name)
            return await self._page_from_its_source(request, page)
        if project := project_in_json_api(location):
            return await self._json.answer(request, project)
        raise NotForPackages(f"{location[:200]!r} is neither a page nor a package")

    async def _page_from_its_source(self, request: ToolRequest, page: _Page) -> Response:
        takes_any_source = request.context.is_own_command or writes_no_lock(request.http)
        if self._is_for_own_index(request, request.location, None, page):
            location = request.location
        elif await self._may_ask(request, page.root, page.name):
            response = await self._page(request, page)
            return await naming_withheld(response, page.cache.guard, page.name)
        elif takes_any_source or self._is_default(page.root):
            # As if the tool had asked the node's own index.
            location = self._own_location(page)
        else:
            raise OtherSource(f"{page.name!r} has another source than {page.root}")
        response = await self._own.answer(request.http, location)
        return await naming_withheld(response, self._guards.main, page.name)

    async def _own_file(self, request: ToolRequest) -> Response:
        key = await self._own.key_of(request.http, request.location)
        try:
            return await self._own.serve_file(request.http, key, request.filename)
        except DpipError as error:
            raise _Final(error) from None

    def _own_location(self, page: _Page) -> str:
        """Return where upstream has the page of the same project."""
        return f"{location_of(self._index.upstream.root)}{page.name}/"

    # Where a request belongs

    def _page_in(self, request: ToolRequest) -> _Page | None:
        """Return the page that a request is for. An index is whatever has pages below it."""
        path = request.url.partition("?")[0]
        parent, _, last = path.removesuffix("/").rpartition("/")
        root, known = index_root(parent), {*request.context.indexes, *self._upstream_hosts.roots}
        if root is None or index_root(path) in known or not is_valid_name(last := unquote(last)):
            return None
        if root in known or (path.endswith("/") and request.accepts_pages):
            return _Page(root, normalize(last), self._cache_of(request, root))
        return None

    def _cache_of(self, request: ToolRequest, root: str) -> CachedIndex:
        upstream = self._index.upstream
        is_same = root == upstream.root and upstream.identity() == request.identity(root)
        if is_same and not self._hosts.has_session(request):
            return self._indexes.own
        return self._indexes.get(root if request.identity(root).is_verified else root + UNVERIFIED)

    def _is_default(self, root: str) -> bool:
        """Return whether an index is upstream or the public index."""
        return root in self._upstream_hosts.roots

    def _is_for_own_index(
        self, request: ToolRequest, location: str, name: str | None, page: _Page | None
    ) -> bool:
        """Return whether the user has put the node's own index in the place of the tool's."""
        hosts = self._upstream_hosts
        if page is not None:
            return self._is_default(page.root) and hosts.replaces(page.root)
        if name is None:
            return False
        if FOLLOWED_FILES in location or (
            self._index.is_private(name) and not request.context.indexes
        ):
            return True
        if self._index.is_private(name) and request.context.is_own_command:
            # Its page came from the node's own index, unless the command uses its source itself.
            return index_root(self._index.routes().source_of(name)) not in request.context.indexes
        # Other indexes may have their files on the same host.
        is_theirs = any(request.url.startswith(url) for url in request.context.indexes)
        return not is_theirs and hosts.replaces_file(location)

    async def _may_ask(self, request: ToolRequest, root: str, name: str) -> bool:
        """Return whether an index may be asked for a name: a stranger may own it there."""
        is_explicit = root in request.context.explicit and root != self._index.upstream.root
        return is_explicit or await self._index.may_ask(name, root)

    # Pages

    async def _page(self, request: ToolRequest, page: _Page) -> Response:
        await self._guards.main.policy.wait_for_feeds()
        if request.http.method != "GET":
            raise NotForPackages("only complete pages are cached")
        has_rules = bool(page.cache.guard.rules(page.name))
        try:
            response = await self._current(request, page)
        except UpstreamInvalid as error:
            if has_rules:
                raise
            raise NotForPackages(error.message) from None
        except UpstreamUnavailable as error:
            if stored := await self._stored(request, page):
                return stored
            if self._hosts.is_offline(request):
                message = f"project {page.name!r} is not stored, and the node is offline"
                hint = "offline, only projects that were requested before can be installed"
                raise ProjectNotFound(message, hint=hint) from None
            if has_rules or await self._hosts.is_unreachable(request):
                raise
            raise NotForPackages(error.message) from None
        if response.status in TEMPORARY_STATUSES and (stored := await self._stored(request, page)):
            return stored
        if response.status == 200 and has_rules:
            response = await self._guarded(request, page, response)
        elif response.status == 200 and request.url != page.url:
            raise NotForPackages("only the pages of projects are cached")
        elif request.has_password_in(response):
            raise NotForPackages("a page with a password is not cached")
        return relayed(request, response, page.name)

    async def _current(self, request: ToolRequest, page: _Page) -> PageResponse:
        """Return the host's response, and store it in the background.

        Raises UpstreamUnavailable and UpstreamInvalid.
        """
        if self._hosts.is_offline(request):
            raise NotStored("the node is offline")
        await self._writes.finish(page.name)
        record = page.record() if request.url == page.url else None
        stored = page.cache.catalog.response(page.name) if record else None
        if stored and (stored.url, stored.accepts_json) != (page.url, request.accepts_json):
            stored = None
        if record and stored and self._is_fresh(request, record, stored):
            return stored
        # What needed a login must not be confirmed by a request without one, nor the reverse.
        is_same = record and stored and stored.has_login == request.has_login
        known = Validators(record.etag, record.last_modified) if record and is_same else None
        upstream = self._index.upstream if page.is_own else None
        response = await self._hosts.page(
            request, page.name, known, upstream, fallback=bool(record)
        )
        if response.status == 304 and record and stored:
            confirmed = replace(record, confirmed_at=time.time())
            written = asyncio.wrap_future(page.cache.catalog.put_page_record(confirmed))
            self._writes.add(page.name, lambda: written, is_needed=True)
            return msgspec.structs.replace(stored, cookies=response.cookies)
        if request.url == page.url and not request.has_password_in(response):
            is_needed = not (request.page_url and await self._may_postpone(page))
            store = self._store if is_needed else self._store_first
            write = partial(store, request, page, response, time.time())
            self._writes.add(page.name, write, len(response.body), is_needed=is_needed)
        return response

    async def _may_postpone(self, page: _Page) -> bool:
        """Return whether a file can be served, now and later, without its page in the catalog.

        Rules judge a file by its page, or by how that has changed. Peers get only listed files.
        """
        cache, exchange = page.cache, self._index.upstream.exchange
        if not page.is_own or cache.catalog.page_record(page.name) or cache.guard.rules(page.name):
            return False
        return exchange is None or await exchange() is None

    async def _store_first(
        self, request: ToolRequest, page: _Page, response: PageResponse, now: float
    ) -> None:
        """Store a page, unless another client of the node has brought a newer one meanwhile."""
        if page.cache.catalog.page_record(page.name) is None:
            await self._store(request, page, response, now)

    def _is_fresh(self, request: ToolRequest, record: PageRecord, stored: PageResponse) -> bool:
        """Return whether an HTTP cache of the tool could have answered without asking the host."""
        age = time.time() - record.confirmed_at
        if stored.has_login != request.has_login or stored.is_stale or age < 0:
            return False
        if record.confirmed_at >= (request.context.started or inf):
            return True
        # Just after the network is gone, a page would offer files that cannot be downloaded.
        may_reuse = self._hosts.is_answering(request) and not request.has_login
        max_age = min(self._settings.page_max_age, stored.max_age)
        return may_reuse and not request.wants_refresh and age < max_age

    async def _store(
        self, request: ToolRequest, page: _Page, response: PageResponse, now: float
    ) -> None:
        if response.status == 200:
            fetched = await decoded(response, page.name, page.root)
            is_page = fetched.project and (fetched.project.files or response.is_json)
            if is_page or page.root in {*request.context.indexes, *self._upstream_hosts.roots}:
                await store_page(page.cache.catalog, page.name, fetched, now=now)
                page.cache.forget(page.name)
            return
        if response.status not in {*_NOT_FOUND, 401, 403} and not 300 < response.status < 400:
            return
        # During an outage, these answers send a tool on to its next index, as they do now.
        if page.is_own and response.status not in _NOT_FOUND:
            if (record := page.record()) and not record.absent:
                return
            page = replace(page, cache=self._indexes.get(page.root))
        record = page.record()
        if record is not None and response.status == 401 and not request.has_login:
            # Tools try without their login first.
            return
        if record is not None and not record.absent:
            stored = page.cache.catalog.response(page.name)
            lacks_login = stored is not None and stored.has_login and not request.has_login
            if response.status not in _NOT_FOUND or lacks_login:
                return
        absent = PageRecord(
            page.name,
            now,
            absent=True,
            origin=page.root,
            http_status=response.status,
            location=response.headers.get("location", ""),
        )
        await asyncio.wrap_future(page.cache.catalog.put_page_record(absent))
        page.cache.forget(page.name)

    async def _guarded(
        self, request: ToolRequest, page: _Page, response: PageResponse
    ) -> PageResponse:
        """Return a response without the files that are blocked or in cooldown."""
        await self._writes.finish(page.name)
        try:
            project = await asyncio.to_thread(response.decode, page.name)
        except UpstreamInvalid as error:
            message = f"cannot apply the cooldown and blocks to {page.name}: {error.message}"
            raise UpstreamInvalid(message) from None
        return await rewritten(request, page.cache, project, response, outage=None)

    async def _stored(self, request: ToolRequest, page: _Page) -> Response | None:
        """Return the last response of an index that is down, if there is one."""
        await self._writes.finish(page.name)
        pages = [page]
        if page.root == self._index.upstream.root:
            # `dpip prefetch` and other clients use the node's own login.
            urls = [page.root]
            if not (request.is_verified and self._is_unverified(OWN_INDEX)):
                urls.append(OWN_INDEX)
            pages += [replace(page, cache=self._indexes.get(url)) for url in urls]
        records = [(record, each) for each in pages if (record := each.record())]
        if not records:
            return None
        record, page = max(records, key=lambda pair: (not pair[0].absent, pair[0].confirmed_at))
        catalog = page.cache.catalog
        if record.absent:
            headers = {"location": record.location} if record.location else {}
            response = PageResponse(page.url, record.http_status, headers)
        else:
            stored = catalog.response(page.name)
            project = stored.decode(page.name) if stored else catalog.project(page.name)
            if project is None:
                return None
            available = self._index.available_files(catalog)
            if request.wants_stored:
                # The files of peers do not count.
                available = AvailableFiles(catalog, time.time)
            response = await rewritten(request, page.cache, project, stored, outage=available)
        return relayed(request, response, page.name, is_stale=True)

    # Files

    async def _file(self, request: ToolRequest, name: str) -> Response:
        await self._writes.finish(name)
        listed = await self._listed(request, name)
        # Tools with a lock file request no pages, and the lock may be newer than the stored page.
        needs_page = listed is None or self._needs_page_with_login(request, listed[0])
        for page in await self._pages_listing(request, name) if needs_page else []:
            with contextlib.suppress(DpipError):
                async with self._hosts.turn_for_lookup(lookup := request.for_page(page.url)):
                    response = await self._current(lookup, page)
                if self._writes.is_postponed(name):
                    files = await files_in(response, name, request.archive_name, page.cache)
                    if listed := self._believed(request, files):
                        break
                await self._writes.finish(name)
            if listed := await self._listed(request, name):
                break
        if listed is None:
            # A tool that is offline itself gets 504 from its proxy, as from any cache.
            if self._settings.offline and not request.wants_stored:
                raise NotStored(f"{request.filename} is not stored, and the node is offline")
            if self._index.is_private(name) and self._upstream_hosts.is_public(request.location):
                raise FileNotFound(f"{name!r} has another source than the public index")
            raise NotForPackages(f"no stored page lists {request.filename}")
        found, decision = listed
        is_metadata = request.filename.endswith(METADATA_SUFFIX)
        if is_metadata and not self._may_offer_metadata(request, found):
            raise NotForPackages("the index offers no metadata file")
        if not is_metadata and decision is not FileDecision.USE:
            has_fallback = decision is FileDecision.REVALIDATE
            again = self._as_listed(found) if has_fallback else found
            try:
                return await self._serve_file(request, again, download=True)
            except _HostFailed as error:
                is_outage = isinstance(error.cause, UpstreamUnavailable)
                if not (has_fallback and is_outage) or isinstance(error.cause, AccessDenied):
                    raise
        return await self._serve_file(request, found)

    def _is_at_hand(self, request: ToolRequest, file: FileRecord, decision: FileDecision) -> bool:
        """Return whether a request for a file can be answered without asking anybody."""
        catalog = self._indexes.get(file.index_url).catalog
        if request.filename.endswith(METADATA_SUFFIX) and catalog.metadata(file.key) is not None:
            return True
        return decision is FileDecision.USE and catalog.is_stored(file.sha256)

    def _has_other_login(self, request: ToolRequest, file: FileRecord) -> bool:
        """Return whether a tool may get a file of the node's own index that the node would not."""
        if file.index_url != OWN_INDEX:
            return False
        upstream = self._index.upstream
        is_at_upstream = origin(request.url) == origin(upstream.root)
        is_the_nodes = is_at_upstream and upstream.identity() == request.identity(upstream.root)
        # A page may sign its links only for those who have logged in.
        has_signature = request.url.partition("?")[2] not in {"", file.url.partition("?")[2]}
        has_password = request.has_login and not is_the_nodes
        return has_password or has_signature or self._hosts.has_session(request)

    def _needs_page_with_login(self, request: ToolRequest, file: FileRecord) -> bool:
        """Return whether to fetch the tool's own page, under which a file is kept for the owner."""
        if not self._has_other_login(request, file) or self._hosts.is_down(request):
            return False
        return not self._indexes.own.catalog.is_stored(file.sha256)

    def _may_offer_metadata(self, request: ToolRequest, file: FileRecord) -> bool:
        """Return whether a page may have offered a metadata file: the index's, or the node's."""
        if file.sidecar or self._has_own_pages(file) or self._hosts.is_down(request):
            return True
        # Pages offer this during an outage, which may not have shown yet on the host of files.
        return self._indexes.get(file.index_url).catalog.metadata(file.key) is not None

    def _has_own_pages(self, file: FileRecord) -> bool:
        """Return whether tools may get the node's pages for a file, which offer all metadata."""
        hosts = self._upstream_hosts
        return file.index_url == OWN_INDEX and hosts.replaces(hosts.roots[-1])

    async def _serve_file(
        self, request: ToolRequest, file: FileRecord, *, download: bool = False
    ) -> Response:
        cache = self._indexes.get(file.index_url)
        # Others can read the node's own index, so it must not get what needs the tool's login.
        as_node = self._has_other_login(request, file)
        asks_host = not request.wants_stored and (file.sidecar or not self._hosts.is_down(request))
        files = cache.files.for_file(
            file,
            self._index.files if as_node else self._hosts.files(request),
            download=download,
            relays_metadata=asks_host and not self._has_own_pages(file),
        )
        serve, http = counting_hits(cache.file_handler(files), self._traffic), request.http
        try:
            return await serve(http, RequestedFile.of(http, file.key, request.filename))
        except (FileNotFound, UpstreamUnavailable, ForbiddenAddress) as error:
            is_final = self._settings.offline or (isinstance(error, NotStored) and not download)
            raise (_Final(error) if is_final else _HostFailed(error)) from None

    async def _listed(
        self, request: ToolRequest, name: str
    ) -> tuple[FileRecord, FileDecision] | None:
        """Return the file that a stored page lists at the URL of a request, and how to use it."""
        catalog, root = self._indexes.own.catalog, self._index.upstream.root

        async def listed_by(url: str) -> tuple[FileRecord, FileDecision] | None:
            files = await asyncio.to_thread(
                catalog.for_index(url).files_named, name, request.archive_name, listed=False
            )
            return self._believed(request, files)

        urls = catalog.indexes(name)
        if not self._index.is_private(name):
            urls.insert(0, OWN_INDEX)
        # The indexes of this command come first.
        for url in sorted(urls, key=lambda url: url not in request.context.indexes):
            if (found := await listed_by(url)) is None:
                continue
            if url == OWN_INDEX and root in urls:
                # Upstream's page has also come with a login, and what was downloaded with that
                # is kept under it. If upstream lists no hash, only that page knows the file.
                with_login = await listed_by(root)
                knows_more = with_login and with_login[0].sha256 and not found[0].sha256
                if knows_more or self._has_other_login(request, found[0]):
                    return with_login or found
            return found
        return None

    def _believed(
        self, request: ToolRequest, files: list[FileRecord]
    ) -> tuple[FileRecord, FileDecision] | None:
        """Return the first of some files of a page that counts for a request, and how to use it."""
        wanted = _without_query(request.url).removesuffix(METADATA_SUFFIX)
        for file in files:
            if _without_query(file.url) == wanted:
                decision = decide(self._claim(file), self._wanted(request))
                if request.wants_stored and not self._is_at_hand(request, file, decision):
                    continue
                if decision is not FileDecision.IGNORE:
                    return file, decision
        return None

    def _claim(self, file: FileRecord) -> PageClaim:
        catalog = self._indexes.get(file.index_url).catalog
        is_own = file.index_url == OWN_INDEX
        url = self._index.upstream.root if is_own else file.index_url.removesuffix(UNVERIFIED)
        is_stored = catalog.is_stored(file.sha256)
        listed = self._as_listed(file) if is_stored else file
        return PageClaim(
            url=file.url,
            index_url=url,
            is_verified=not self._is_unverified(file.index_url),
            is_default=self._is_default(url),
            has_hash=bool(file.other_hashes) or not listed.key.startswith("url-"),
            is_stored=is_stored,
            was_downloaded=catalog.was_downloaded(file),
        )

    def _wanted(self, request: ToolRequest) -> WantedFile:
        return WantedFile(
            url=request.url,
            is_verified=request.is_verified,
            has_login=bool(request.authorization),
            indexes=request.context.indexes,
            asked=request.context.asked,
            is_at_default_host=bool(self._upstream_hosts.roots_with_files_at(request.location)),
            may_revalidate=request.http.method == "GET" and not self._hosts.is_down(request),
        )

    def _as_listed(self, file: FileRecord) -> FileRecord:
        """Return a file without its SHA-256, if that is known only from a download."""
        catalog = self._indexes.get(file.index_url).catalog
        for each in catalog.files_with_hash(file.sha256) if file.sha256 else ():
            if each.filename == file.filename and each.key.startswith("url-"):
                return file._replace(key=each.key, sha256=None, size=None)
        return file

    def _is_unverified(self, index_url: str) -> bool:
        """Return whether the pages of a cached index came without a check of its certificate."""
        if index_url == OWN_INDEX:
            identity = self._index.upstream.identity()
            return identity is not None and not identity.is_verified
        return index_url.endswith(UNVERIFIED)

    async def _pages_listing(self, request: ToolRequest, name: str) -> list[_Page]:
        """Return the pages that may list the file of a request."""
        roots = self._upstream_hosts.roots_with_files_at(request.location)
        roots = [*request.context.indexes, *roots]
        # Indexes on one host may have different owners and logins: only the nearest are asked.
        shared = {url: len(commonpath([_path(url), _path(request.url)])) for url in roots}
        return [
            _Page(root, name, self._cache_of(request.for_page(root), root))
            for root, length in shared.items()
            if length == max(shared.values()) and await self._may_ask(request, root, name)
        ]


def _without_query(url: str) -> str:
    path = location_of(url).partition("/")[2]
    return f"{origin(url)}/{unquote(path)}" if url.startswith(("http://", "https://")) else url


def _path(url: str) -> str:
    return f"/{unquote(location_of(url))}"
