"""The files that tools request from their hosts.

A file is its hash. Once that is known, the file comes from the store; else, if it is public, from
peers or the team's node; else from its host. The hash is known in one of three ways:

- The command gives it, in a lock file or in the fragment of a URL. The file is then found even if
  its host has deleted it. The file does not wait for its page, unless `_needs_page` says so.
- The URL is on the public index, and so has a digest in it. Here, too, the page can wait.
- A page lists the file at the requested URL. `file_claims.py` decides whether that counts.

`RelayedFiles.answer` tries them in this order. A file that the command names by its URL needs no
hash: see `answer_direct` and `direct_urls.py`.

Any other file is left to its host. So is one that the host refuses, so that the tool sees the real
response. A tool's login never fetches a file that others can read. HEAD and small ranges start no
download (`simple/server/file_responses.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from functools import partial
from posixpath import commonpath
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import client_address
from dpip.base.http.urls import location_of, origin
from dpip.cache.files.downloads import Waiter
from dpip.cache.files.hits import counting_hits
from dpip.cache.files.sources import ORIGIN
from dpip.ipfs.archive import is_sha256
from dpip.node.relay.direct_urls import DirectUrls
from dpip.node.relay.errors import KnownFileFailed, NotForPackages
from dpip.node.relay.file_claims import FileDecision, PageClaim, WantedFile, decide
from dpip.node.relay.files_by_hash import join_with_page, key_in_url, record_at
from dpip.node.relay.pages import PageAddress
from dpip.simple.model import is_valid_filename
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    ForbiddenAddress,
    NotStored,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.server import METADATA_SUFFIX, FileServer, RequestedFile, naming_outage
from dpip.store.catalog.deletions import deleted_files
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import (
    OWN_INDEX,
    OWNER_URLS,
    PUBLIC_URLS,
    UNVERIFIED,
    to_records,
)
from dpip.store.catalog.page_values import offered

if TYPE_CHECKING:
    from starlette.responses import Response

    from dpip.node.core import NodeCore
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.pages import RelayedPages
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.simple.page import Page
    from dpip.store.catalog.file_records import FileRecord


class _HostFailed(NotForPackages):
    """A download has failed. The host may want a login, or be slower than the node's time-out."""

    def __init__(self, cause: DpipError) -> None:
        super().__init__(cause.message)
        self.cause = cause


class _Listed(NamedTuple):
    """The entry of a page for the URL of a request, and how it may be used."""

    file: FileRecord
    decision: FileDecision


class RelayedFiles:
    """Gets files for tools."""

    def __init__(self, core: NodeCore, connections: ToolConnections, pages: RelayedPages) -> None:
        self._core = core
        self._index = core.index
        self._pages = core.pages
        self._rules = core.rules
        self._catalog = core.stored.catalog
        self._defaults = core.defaults
        self._offline = core.settings.offline
        self._connections = connections
        self._relayed_pages = pages
        self.direct_urls = DirectUrls(core, connections)
        self._files = {OWN_INDEX: core.files}

    async def answer(self, request: ToolRequest, name: str) -> Response:
        """Return a file of a project. Raises NotForPackages to leave it to the host."""
        if self._rules.has_quarantine(name):
            # An install from a lock file requests no page, and only a page ends a quarantine.
            for address in await self._pages_listing(request, name):
                with contextlib.suppress(DpipError):
                    await self._relayed_pages.look_up(request, address)
            await self._pages.writes.finish(name)
        sha256 = self._hash_of_command(request, name)
        if sha256 and await self._is_refuted(request, sha256):
            # The tool gets the true file, and reports the difference as it would without dpip.
            sha256 = ""
        if sha256 and not self._needs_page(request, name, sha256):
            return await self._serve_before_page(request, name, sha256)
        if not sha256 and (key := await self._key_in_url(request, name)):
            self._look_up_later(request, name)
            # Before the file is left to its host, its page must show that its SHA-256 is allowed.
            with contextlib.suppress(NotForPackages):
                return await self._serve_by_hash(request, name, key)
        listed = await self._find_on_page(request, name)
        if sha256 and not self._is_same_file(request, listed, sha256):
            deleted = None if listed else await self._note_unlisted(request, name)
            return await self._serve_by_hash(request, name, sha256, deleted)
        if listed is None:
            # A tool that is offline itself gets 504 from its proxy, as from any cache.
            if self._offline and not request.wants_stored:
                raise NotStored(f"{request.filename} is not stored, and the node is offline")
            # The public index must not learn a private name, nor send a stranger's file under it.
            if self._is_private_at_public_index(request, name):
                raise FileNotFound(f"{name!r} has another source than the public index")
            # A tool may have kept an extra index's page from before the name was private.
            if not await self._may_be_from_its_indexes(request, name):
                raise FileNotFound(f"{name!r} has another source than this index")
            raise NotForPackages(f"no stored page lists {request.filename}")
        return await self._serve_listed(request, listed, command_has_hash=bool(sha256))

    async def answer_direct(self, request: ToolRequest, name: str) -> Response:
        """Return the archive at a direct URL. `name` is empty if its own name says no project."""
        if not is_valid_filename(request.filename):
            raise NotForPackages("the URL has no name under which its file can be stored")
        await self._rules.wait_until_loaded()
        await self._check_name(request)
        if sha256 := self._hash_of_command(request, name):
            if request.wants_stored and not self._catalog.is_stored(sha256):
                raise NotForPackages(f"{request.filename} is not stored")
            if name:
                return await self.answer(request, name)
            return await self._serve_by_hash(request, name, sha256)
        if copy := await self.direct_urls.usable_copy(request):
            file = self._record(request, name, copy.sha256)
            if copy.is_deleted:
                return await self._serve_deleted(request, file)
            response = await self._serve_file(request, file)
            return naming_outage(response) if copy.is_stale else response
        if request.wants_stored:
            raise NotForPackages(f"{request.filename} is not stored")
        if self._offline:
            raise NotStored(f"{request.filename} is not stored, and the node is offline")
        file = self._record(request, name, "")
        try:
            return await self._serve_file(request, file, download=True)
        except UpstreamInvalid as error:
            # It may be a login page, or too large. The tool makes of it what it would without dpip.
            raise NotForPackages(error.message) from None

    async def serve_public(
        self, request: ToolRequest, file: FileRecord, *, download: bool
    ) -> Response:
        """Return a file to a caller that cannot be sent on to the host; see `public_indexes.py`."""
        await self._rules.wait_until_loaded()
        await self._check_name(request)
        try:
            return await self._serve_file(request, file, download=download)
        except _HostFailed as failure:
            raise failure.cause from None
        except KnownFileFailed as failure:
            raise failure.error from None

    # 1. Which hash? That of the command, or the digest in the URL

    def _hash_of_command(self, request: ToolRequest, name: str) -> str:
        """Return the SHA-256 that the command expects for a request, or an empty text."""
        sha256 = request.context.sha256
        if not is_sha256(sha256) or request.filename.endswith(METADATA_SUFFIX):
            return ""
        if self._is_private_at_public_index(request, name):
            # A hash is no permission to ask the public index for a private name.
            return ""
        return sha256

    def _is_private_at_public_index(self, request: ToolRequest, name: str) -> bool:
        return self._index.is_private(name) and self._defaults.is_at_public_index(request.location)

    async def _may_be_from_its_indexes(self, request: ToolRequest, name: str) -> bool:
        """Return False for a private name that none of the command's indexes on a host may have."""
        if request.context.is_direct or not self._index.is_private(name):
            return True
        pages = [PageAddress(url, name) for url in request.context.indexes]
        return not pages or any([await self._relayed_pages.may_ask(request, p) for p in pages])

    async def _is_refuted(self, request: ToolRequest, sha256: str) -> bool:
        """Return whether the digest in a URL of the public index shows that a hash is not its own.

        For a file that is not stored yet, the download checks that (`cache/files/downloads.py`).
        """
        path = DigestPath.of(request.url.partition("?")[0])
        if path is None or not self._defaults.is_at_public_index(request.location):
            return False
        if known := self._catalog.sha256_of(path.key):
            return known != sha256
        return await self._files[OWN_INDEX].is_other_than(sha256, path)

    async def _key_in_url(self, request: ToolRequest, name: str) -> str | None:
        """Return the key that the digest in a request's URL gives, unless a page is to be used."""
        if request.context.read_from or not self._may_share(request):
            return None
        key = key_in_url(self._core, request.url, name)
        if key is None or is_sha256(key):
            return key
        # A stored page gives the SHA-256, by which more sources know the file.
        return None if request.wants_stored or await self._on_stored_page(request, name) else key

    def _needs_page(self, request: ToolRequest, name: str, sha256: str) -> bool:
        """Return whether the page of a file has to be read although its hash is known."""
        if request.context.read_from:
            # The tool may have chosen the file from that page, and not from its lock file.
            return True
        if self._rules.need_page(name):
            return True
        if self._catalog.is_stored(sha256) or self._may_share(request):
            return False
        # Upstream's files are shared whichever host it has, but only its page says which these are:
        # a company's server has other repositories too.
        return bool(self._defaults.roots_with_files_at(request.location))

    def _is_same_file(self, request: ToolRequest, listed: _Listed | None, sha256: str) -> bool:
        """Return whether a page's entry is the file to send, given the command's own hash."""
        if listed is None or listed.file.sha256 is None:
            return False
        # If the two differ, a page that the tool has read wins: it would refuse any other file.
        is_read = bool(request.context.read_from) and listed.decision is FileDecision.USE
        return listed.file.sha256 == sha256 or is_read

    # 1. Which hash? That on a page

    async def _find_on_page(self, request: ToolRequest, name: str) -> _Listed | None:
        """Return the file at the URL of a request and how to use it, after fetching its page."""
        writes = self._pages.writes
        # The tool may have got the page a moment ago, before it was stored.
        await writes.finish(name)
        listed = await self._on_stored_page(request, name)
        if listed is not None and not self._needs_page_with_login(request, listed.file):
            return listed
        # Tools with a lock file request no pages, and the lock may be newer than the stored page.
        for address in await self._pages_listing(request, name):
            with contextlib.suppress(DpipError):
                page = await self._relayed_pages.look_up(request, address)
                if writes.is_postponed(name):
                    # Storing a large page takes longer than the download. Only the entry of this
                    # file is decoded now, and the page is stored when the node is idle.
                    files = await asyncio.to_thread(self._files_on, page, request.archive_name)
                    if listed := self._first_usable(request, files):
                        break
                await writes.finish(name)
            if listed := await self._on_stored_page(request, name):
                break
        return listed

    def _needs_page_with_login(self, request: ToolRequest, file: FileRecord) -> bool:
        """Return whether to fetch the tool's own page, under which a file is kept for the owner."""
        if not self._has_other_login(request, file) or self._connections.is_down(request):
            return False
        return not self._catalog.is_stored(file.sha256)

    async def _on_stored_page(self, request: ToolRequest, name: str) -> _Listed | None:
        """Return the file that a stored page lists at the URL of a request, and how to use it."""
        catalog, root = self._catalog, self._index.upstream.root

        async def listed_by(url: str) -> _Listed | None:
            files = await asyncio.to_thread(
                catalog.for_index(url).files_named, name, request.archive_name, listed=False
            )
            return self._first_usable(request, files)

        urls = catalog.indexes(name)
        # The files of a private name are answered by the node's own index (`relay.py`), unless the
        # tool asks the index of its route.
        if not self._index.is_private(name):
            urls.insert(0, OWN_INDEX)

        def rank(url: str) -> tuple[bool, bool]:
            """Put the pages that the command has read first, then its other indexes."""
            context, named = request.context, url.removesuffix(UNVERIFIED) or root
            return named not in context.read_from, url not in context.indexes

        for url in sorted(urls, key=rank):
            if (found := await listed_by(url)) is None:
                continue
            if url == OWN_INDEX and root in urls:
                # Upstream's page has also come with a login, and what was downloaded with that
                # is kept under it. If upstream lists no hash, only that page knows the file.
                with_login = await listed_by(root)
                knows_more = with_login and with_login.file.sha256 and not found.file.sha256
                if knows_more or self._has_other_login(request, found.file):
                    return with_login or found
            return found
        return None

    def _first_usable(self, request: ToolRequest, files: list[FileRecord]) -> _Listed | None:
        """Return the first of some files of a page that counts for a request, and how to use it."""
        # The query may be a signature, which differs each time that the page is sent.
        wanted = _without_query(request.url).removesuffix(METADATA_SUFFIX)
        for file in files:
            if _without_query(file.url) == wanted:
                decision = decide(self._claim(file), self._wanted(request))
                if request.wants_stored and not self._is_answerable_from_store(
                    request, file, decision
                ):
                    continue
                if decision is not FileDecision.IGNORE:
                    return _Listed(file, decision)
        return None

    def _is_answerable_from_store(
        self, request: ToolRequest, file: FileRecord, decision: FileDecision
    ) -> bool:
        """Return whether a request for a file can be answered without asking anybody."""
        catalog = self._catalog.for_index(file.index_url)
        if request.filename.endswith(METADATA_SUFFIX) and catalog.metadata(file.key) is not None:
            return True
        return decision is FileDecision.USE and catalog.is_stored(file.sha256)

    def _claim(self, file: FileRecord) -> PageClaim:
        catalog = self._catalog.for_index(file.index_url)
        is_own = file.index_url == OWN_INDEX
        url = self._index.upstream.root if is_own else file.index_url.removesuffix(UNVERIFIED)
        is_unverified = self._index.upstream.is_unverified if is_own else url != file.index_url
        is_stored = catalog.is_stored(file.sha256)
        listed = self._as_listed(file) if is_stored else file
        if listed != file and file in (
            each.record for each in deleted_files(catalog, file.project)
        ):
            # The node has put it back on the page, and with a hash.
            listed = file
        return PageClaim(
            url=file.url,
            index_url=url,
            is_verified=not is_unverified,
            is_default=url in self._defaults.roots,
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
            read_from=request.context.read_from,
            is_at_default_host=bool(self._defaults.roots_with_files_at(request.location)),
            may_revalidate=request.http.method == "GET" and not self._connections.is_down(request),
        )

    def _as_listed(self, file: FileRecord) -> FileRecord:
        """Return a file without its SHA-256, if that is known only from a download."""
        catalog = self._catalog.for_index(file.index_url)
        for each in catalog.files_with_hash(file.sha256) if file.sha256 else ():
            if each.filename == file.filename and each.key.startswith("url-"):
                return file._replace(key=each.key, sha256=None, size=None)
        return file

    async def _pages_listing(self, request: ToolRequest, name: str) -> list[PageAddress]:
        """Return the pages that may list the file of a request."""
        roots = [*request.context.indexes, *self._defaults.roots_with_files_at(request.location)]
        # Indexes on one host may have different owners and logins: only the nearest are asked.
        shared = {url: len(commonpath([_path(url), _path(request.url)])) for url in roots}
        nearest = [PageAddress(url, name) for url in shared if shared[url] == max(shared.values())]
        return [page for page in nearest if await self._relayed_pages.may_ask(request, page)]

    def _files_on(self, page: Page, filename: str) -> list[FileRecord]:
        """Return the files with one name and a SHA-256 on a page that is not stored. Blocks."""
        if (response := page.content.response) is None:
            return []
        project = offered(response.with_files_named(filename).decode(page.name))
        files = to_records(self._catalog.with_known_facts(project), filename)
        return [file for file in files if file.key == file.sha256]

    # 2. Who else may hear of the file?

    def _may_share(self, request: ToolRequest) -> bool:
        """Return whether a request is for a host in `public_hosts`, with nothing like a login.

        That is the URL which the tool has named. Where it redirects to does not matter: a release
        on a public forge is downloaded from a signed URL on another host.
        """
        if self._connections.is_logged_in(request) or not request.is_verified:
            return False
        return self._defaults.is_public_url(request.url)

    def _record(self, request: ToolRequest, name: str, key: str) -> FileRecord:
        """Return the record of a file without a page: a shared one if it may, else the owner's."""
        of_owner = OWNER_URLS if request.is_verified else OWNER_URLS + UNVERIFIED
        index_url = PUBLIC_URLS if self._may_share(request) else of_owner
        return record_at(request.url, name, request.archive_name, key, index_url)

    def _for_download(
        self, request: ToolRequest, file: FileRecord, *, must_ask_host: bool
    ) -> FileRecord:
        """Return the record under which a file on a page is downloaded: a shared one if it may."""
        if file.is_shareable or file.key != file.sha256 or must_ask_host:
            return file
        if request.filename.endswith(METADATA_SUFFIX) or not self._may_share(request):
            return file
        return file._replace(index_url=PUBLIC_URLS, url=request.url)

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
        return has_password or has_signature or self._connections.has_session(request)

    # 3. Sending it, under the rules

    async def _check_name(self, request: ToolRequest, sha256: str = "") -> None:
        url, indexes = request.url.removesuffix(METADATA_SUFFIX), request.context.indexes
        await self._rules.check_filename(request.archive_name, url, indexes, sha256)

    async def _serve_by_hash(
        self, request: ToolRequest, name: str, sha256: str, deleted: FileRecord | None = None
    ) -> Response:
        """Return the file with a hash. Its URL is asked only if nobody else has it."""
        # A file that upstream has deleted is still upstream's, so peers are asked for it.
        file = deleted or self._record(request, name, sha256)
        # What upstream says about a file, such as that it is deleted, is with the node's own index.
        is_upstreams = bool(self._defaults.roots_with_files_at(request.location))
        # `dpip resolve` and its kind go on with the store, and the response for a direct URL says
        # what is stored about it.
        is_plain_install = not (request.context.is_own_command or request.context.is_direct)
        waiter = Waiter.COMMAND if is_plain_install else Waiter.CLIENT
        try:
            return await self._serve_file(request, file, judged_as_own=is_upstreams, waiter=waiter)
        except UpstreamInvalid as error:
            # The URL has another file than the command expects. The tool says so best.
            raise NotForPackages(error.message) from None

    async def _serve_deleted(self, request: ToolRequest, file: FileRecord) -> Response:
        """Return an archive whose URL answers 404. Raises FileNotFound unless it is kept."""
        await asyncio.to_thread(self._pages.deleted.require_kept, file)
        response = await self._serve_file(request, file)
        self._rules.warn_after_serving(file, client_address(request.http), is_deleted=True)
        return response

    async def _serve_listed(
        self, request: ToolRequest, listed: _Listed, *, command_has_hash: bool
    ) -> Response:
        """Return a file on a page. The host has to confirm it unless the hash can be believed."""
        found, decision = listed
        is_metadata = request.filename.endswith(METADATA_SUFFIX)
        if is_metadata and not self._may_offer_metadata(request, found):
            raise NotForPackages("the index offers no metadata file")
        if is_metadata or command_has_hash or decision is FileDecision.USE:
            return await self._serve_file(request, found)
        if decision is not FileDecision.REVALIDATE:
            # A stored file with this hash proves nothing about this host, which must send it.
            return await self._serve_file(request, found, download=True)
        # The page has no hash, so the host may have replaced the file since it was stored.
        try:
            return await self._serve_file(request, self._as_listed(found), download=True)
        except _HostFailed as error:
            # A refused login is an UpstreamUnavailable too, but the tool must hear of it.
            is_refused = isinstance(error.cause, AccessDenied)
            if is_refused or not isinstance(error.cause, UpstreamUnavailable):
                raise
        # In an outage, the stored copy is better than none.
        return await self._serve_file(request, found)

    def _may_offer_metadata(self, request: ToolRequest, file: FileRecord) -> bool:
        """Return whether a page may have offered a metadata file: the index's, or the node's."""
        if file.sidecar or self._has_own_pages(file) or self._connections.is_down(request):
            return True
        # Pages offer this during an outage, which may not have shown yet on the host of files.
        return self._catalog.for_index(file.index_url).metadata(file.key) is not None

    def _has_own_pages(self, file: FileRecord) -> bool:
        """Return whether tools may get the node's pages for a file, which offer all metadata."""
        hosts = self._defaults
        is_extended = self._index.routes().extends(file.project)
        return file.index_url == OWN_INDEX and (is_extended or hosts.replaces(hosts.roots[-1]))

    async def _serve_file(
        self,
        request: ToolRequest,
        file: FileRecord,
        *,
        download: bool = False,
        judged_as_own: bool = False,
        waiter: Waiter = Waiter.CLIENT,
    ) -> Response:
        if self._rules.has_quarantine(file.project):
            await self._check_name(request, file.sha256 or "")
        url, catalog = file.index_url, self._catalog.for_index(file.index_url)
        if url not in self._files:
            self._files[url] = self._files[OWN_INDEX].for_index(catalog)
        # Others can read the node's own index, so it must not get what needs the tool's login.
        as_node = self._has_other_login(request, file)
        # During an outage, pages offer metadata that the index does not. That is read from wheels.
        may_be_from_host = file.sidecar or not self._connections.is_down(request)
        asks_host = may_be_from_host and not request.wants_stored
        files = self._files[url].for_file(
            self._for_download(request, file, must_ask_host=download),
            self._index.files_of(file.project) if as_node else self._connections.client(request),
            download=download,
            relays_metadata=asks_host and not self._has_own_pages(file),
            waiter=waiter,
        )
        # The tool has the link and the login itself, so neither is renewed for it.
        server = FileServer(
            get_page=partial(self._pages.get, index_url=url),
            files=files,
            offline=self._offline,
            stored_metadata=catalog.metadata,
            renews_links=False,
        )
        guarded = self._rules.guard_files(
            OWN_INDEX if judged_as_own else url, server.answer, by_url=True
        )
        serve = counting_hits(guarded, self._core.traffic)
        http = request.http
        try:
            return await serve(http, RequestedFile.of(http, file.key, request.filename))
        except (FileNotFound, UpstreamUnavailable, ForbiddenAddress) as error:
            # Usually the proxy then asks the host, so that the tool gets the real error. It must
            # not do so offline.
            is_final = self._offline or (isinstance(error, NotStored) and not download)
            raise (KnownFileFailed(error) if is_final else _HostFailed(error)) from None

    # Afterwards: the page of a file that was found without it

    async def _serve_before_page(self, request: ToolRequest, name: str, sha256: str) -> Response:
        """Return the file with a command's hash, and find out meanwhile whether it is deleted."""
        self._look_up_later(request, name)
        was_stored = self._catalog.is_stored(sha256)
        response = await self._serve_by_hash(request, name, sha256)
        # Only the host's bytes are passed on while they arrive. Any other file is stored by now.
        stored = self._catalog.archive(sha256)
        is_from_elsewhere = was_stored or (stored is not None and stored.origin != ORIGIN)
        # What the host has just sent would have installed without dpip too, and needs no warning.
        if is_from_elsewhere and not self._connections.is_down(request):
            pages = await self._pages_listing(request, name)
            lists = partial(self._relayed_pages.lists, request, if_current=True)
            if pages and not any(map(lists, pages)):
                self._pages.writes.fetch_now(partial(self._warn_if_deleted, request, name, pages))
        return response

    async def _warn_if_deleted(
        self, request: ToolRequest, name: str, pages: list[PageAddress]
    ) -> None:
        """Fetch the pages of a served file, and have its command told if the file is gone."""
        for address in pages:
            with contextlib.suppress(ProjectNotFound):
                if (await self._relayed_pages.look_up(request, address)).is_stale:
                    return
            await self._pages.writes.finish(name)
            if self._relayed_pages.lists(request, address, if_current=False):
                return
        await self._note_unlisted(request, name)
        file = self._record(request, name, request.context.sha256)
        self._rules.warn_after_serving(file, client_address(request.http))

    def _look_up_later(self, request: ToolRequest, name: str) -> None:
        """Have the page of a file fetched after the install, unless a stored one lists it."""

        async def look_up() -> None:
            listed = await self._on_stored_page(request, name)
            if listed is None or self._is_due_for_recheck(listed.file):
                for address in await self._pages_listing(request, name):
                    with contextlib.suppress(ProjectNotFound):
                        await self._relayed_pages.look_up(request, address)
                await self._note_unlisted(request, name)
            await join_with_page(self._pages, name)

        if not self._connections.is_down(request):
            self._pages.writes.fetch_later((origin(request.url), name), look_up)

    def _is_due_for_recheck(self, file: FileRecord) -> bool:
        """Return whether the page of a file may be too old to show a quarantine."""
        # The guard rechecks upstream's pages. Those of other indexes may need the tool's login.
        confirmed_at = self._catalog.for_index(file.index_url).confirmed_at(file.project)
        is_old = confirmed_at < time.time() - self._core.settings.timeouts.served_page
        return file.index_url != OWN_INDEX and is_old

    async def _note_unlisted(self, request: ToolRequest, name: str) -> FileRecord | None:
        """Note a file as deleted if its page, which was just fetched, lacks it."""
        if self._connections.is_down(request) or not is_sha256(request.context.sha256):
            return None
        pages, may_share = await self._pages_listing(request, name), self._may_share(request)
        # With several indexes on the host, nothing says which of them has had the file. A query may
        # be a login.
        if len(pages) != 1 or "?" in request.url:
            return None
        # A full disk must not fail the download.
        with contextlib.suppress(DpipError):
            return await self._relayed_pages.note_unlisted(request, pages[0], may_share=may_share)
        return None


def _without_query(url: str) -> str:
    path = location_of(url).partition("/")[2]
    return f"{origin(url)}/{unquote(path)}" if url.startswith(("http://", "https://")) else url


def _path(url: str) -> str:
    return f"/{unquote(location_of(url))}"
