"""Finds the page that lists a requested URL.

Tools with a lock file request no pages, and the lock may be newer than the stored page. So the
stored pages are searched first, and then those of the indexes that may have the file are fetched.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass
from posixpath import commonpath
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.urls import decoded_location
from dpip.node.relay.files import file_claims
from dpip.node.relay.files.decision import has_other_credentials, is_publicly_downloadable
from dpip.node.relay.files.file_claims import ClaimDecision, PageClaim, WantedFile
from dpip.node.relay.files.model import Listing
from dpip.node.relay.pages import PageAddress, is_anonymous
from dpip.simple.page import Freshness
from dpip.store.catalog.deletions import deleted_files
from dpip.store.catalog.file_records import (
    OWN_INDEX,
    PUBLIC_URLS,
    UNVERIFIED,
    to_record,
    to_records,
)
from dpip.store.catalog.page_values import offered

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.cache.configured import ConfiguredIndex
    from dpip.cache.pages.writes import PageWrites
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.files.model import FileQuery
    from dpip.node.relay.pages import RelayedPages
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.simple.model import File
    from dpip.simple.page import Page, PageContent
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord


@dataclass(frozen=True, slots=True, kw_only=True)
class ToolListings:
    """Finds listings for a tool behind the proxy, on stored pages or with its credentials."""

    upstream: ConfiguredIndex
    defaults: DefaultIndexes
    catalog: Catalog
    pages: RelayedPages
    writes: PageWrites
    connections: ToolConnections

    async def find(self, request: ToolRequest, query: FileQuery) -> Listing | None:
        """Return the entry for the URL of a request, after fetching its page if necessary."""
        name = query.project
        # The tool may have got the page a moment ago, before it was stored.
        await self.writes.finish(name)
        listing = await self.on_stored_page(request, query)
        if listing is not None and not self._needs_tools_page(request, query, listing.file):
            return listing
        for address in await self.addresses(request):
            with contextlib.suppress(DpipError):
                page = await self.pages.look_up(request, address)
                if self.writes.is_postponed(name):
                    # Storing a large page takes longer than the download. Only the entry of this
                    # file is decoded now, and the page is stored when the node is idle.
                    files = await asyncio.to_thread(self._files_on, page, query.filename)
                    if listing := self._first_usable(request, query, files):
                        break
                await self.writes.finish(name)
            if listing := await self.on_stored_page(request, query):
                break
        return listing

    async def on_stored_page(self, request: ToolRequest, query: FileQuery) -> Listing | None:
        """Return the entry of a stored page for the URL of a request."""
        root = self.upstream.root

        async def listed_by(url: str) -> Listing | None:
            files = await asyncio.to_thread(
                self.catalog.for_index(url).files_named, query.project, query.filename, listed=False
            )
            return self._first_usable(request, query, files)

        def rank(url: str) -> tuple[bool, bool]:
            """Put the pages that the command has read first, then its other indexes."""
            named = url.removesuffix(UNVERIFIED) or root
            return named not in request.context.read_from, url not in query.indexes

        urls = self.catalog.indexes(query.project)
        # The node's own index may still know upstream's files from before the name was private.
        if not query.is_private:
            urls.insert(0, OWN_INDEX)
        for url in sorted(urls, key=rank):
            if (listing := await listed_by(url)) is None:
                continue
            if url == OWN_INDEX and root in urls and (of_tool := await listed_by(root)):
                # Upstream's page has also come with a tool's credentials, and what was downloaded
                # with these is kept under it. If upstream lists no hash, only that page knows it.
                knows_more = of_tool.file.sha256 and not listing.file.sha256
                if knows_more or has_other_credentials(query, listing.file):
                    return of_tool
            return listing
        return None

    def nearest_indexes(self, request: ToolRequest) -> list[str]:
        """Return the indexes on the host of a file whose URLs share the most folders with it."""
        roots = [*request.context.indexes, *self.defaults.roots_with_files_at(request.location)]
        shared = {url: _shared_length(decoded_location(url), request.location) for url in roots}
        return [url for url in shared if shared[url] == max(shared.values())]

    async def addresses(self, request: ToolRequest) -> list[PageAddress]:
        """Return the pages that may list the file of a request, and may be requested."""
        # Indexes on one host may have different owners and credentials: only the nearest are asked.
        pages = [PageAddress(url, request.project) for url in self.nearest_indexes(request)]
        return [page for page in pages if await self.pages.may_ask(request, page)]

    async def fetch_pages(
        self, request: ToolRequest, freshness: Freshness = Freshness.CONFIRMED
    ) -> None:
        """Fetch and store the pages that may list a file, as far as their indexes answer."""
        for address in await self.addresses(request):
            with contextlib.suppress(DpipError):
                await self.pages.look_up(request, address, freshness)
        await self.writes.finish(request.project)

    async def note_unlisted(self, request: ToolRequest, query: FileQuery) -> FileRecord | None:
        """Note a file as deleted if its page, which was just fetched, lacks it."""
        if self.connections.is_down(request) or not query.sha256:
            return None
        pages = await self.addresses(request)
        # With several indexes on the host, nothing says which of them has had the file. The query
        # of a URL may be a token.
        if len(pages) != 1 or "?" in request.url:
            return None
        # A full disk must not fail the download.
        with contextlib.suppress(DpipError):
            return await self.pages.note_unlisted(
                request, pages[0], may_share=is_publicly_downloadable(query)
            )
        return None

    def _needs_tools_page(self, request: ToolRequest, query: FileQuery, file: FileRecord) -> bool:
        """Return whether a file has to be stored under a page with the tool's credentials."""
        if not has_other_credentials(query, file) or self.connections.is_down(request):
            return False
        return not self.catalog.is_stored(file.sha256)

    def _first_usable(
        self, request: ToolRequest, query: FileQuery, files: list[FileRecord]
    ) -> Listing | None:
        """Return the first of `files` that has the requested URL and that `file_claims` accepts."""
        for file in (each for each in files if request.is_for(each.url)):
            claim = self._claim(file)
            trust = file_claims.decide(claim, self._wanted(request, query))
            catalog = self.catalog.for_index(file.index_url)
            has_metadata = query.is_metadata and catalog.metadata(file) is not None
            is_in_store = has_metadata or (trust is ClaimDecision.USE and claim.is_stored)
            if trust is ClaimDecision.IGNORE or (query.only_stored and not is_in_store):
                continue
            return Listing(
                file=file,
                trust=trust,
                file_as_listed=self._as_listed(file) if trust is ClaimDecision.REVALIDATE else None,
                has_stored_metadata=has_metadata,
            )
        return None

    def _claim(self, file: FileRecord) -> PageClaim:
        catalog = self.catalog.for_index(file.index_url)
        is_own = file.index_url == OWN_INDEX
        url = self.upstream.root if is_own else file.index_url.removesuffix(UNVERIFIED)
        is_unverified = self.upstream.is_unverified if is_own else url != file.index_url
        if is_own and (page := catalog.page_record(file.project)) and page.came_unverified:
            is_unverified = True
        is_stored = catalog.is_stored(file.sha256)
        listed = self._as_listed(file) if is_stored else file
        if listed != file and any(
            each.record == file for each in deleted_files(catalog, file.project)
        ):
            # The node has put it back on the page, and with a hash.
            listed = file
        return PageClaim(
            url=file.url,
            index_url=url,
            was_tls_verified=not is_unverified,
            is_default=url in self.defaults.roots,
            has_hash=bool(file.other_hashes) or not listed.key.startswith("url-"),
            is_stored=is_stored,
            was_downloaded=catalog.was_downloaded(file),
        )

    def _wanted(self, request: ToolRequest, query: FileQuery) -> WantedFile:
        return WantedFile(
            url=query.url,
            verify_tls=query.verify_tls,
            has_credentials=bool(request.authorization),
            indexes=query.indexes,
            read_from=request.context.read_from,
            is_at_default_host=query.is_at_default_host,
            may_revalidate=not self.connections.is_down(request),
        )

    def _as_listed(self, file: FileRecord) -> FileRecord:
        """Return a file without its SHA-256, if that is known only from a download."""
        catalog = self.catalog.for_index(file.index_url)
        for each in catalog.files_with_hash(file.sha256) if file.sha256 else ():
            if each.filename == file.filename and each.key.startswith("url-"):
                return file._replace(key=each.key, sha256=None, size=None)
        return file

    def _files_on(self, page: Page, filename: str) -> list[FileRecord]:
        """Return the files with one name and a SHA-256 on a page that is not stored. Blocks."""
        if (response := page.content.response) is None:
            return []
        project = offered(response.with_files_named(filename).decode(page.name))
        files = to_records(self.catalog.with_known_facts(project), filename)
        return [file for file in files if file.key == file.sha256]


@dataclass(frozen=True, slots=True, kw_only=True)
class PublicListings:
    """Finds listings for any caller, only on pages that listed hosts sent without credentials."""

    defaults: DefaultIndexes
    catalog: Catalog
    pages: RelayedPages
    writes: PageWrites

    async def find(self, request: ToolRequest, query: FileQuery) -> Listing | None:
        """Return the entry for the URL of a request, after fetching its page if necessary."""
        named = self.defaults.public_hosts.indexes_of(query.url)
        file = await self._listed(request, named) or await self._deleted(request)
        if file is None:
            return None
        # Any index can list any URL. The operator has vouched only for those in the setting.
        at_url = file._replace(index_url=PUBLIC_URLS, url=query.url)
        is_certain = file.index_url in named or self.catalog.was_downloaded(at_url)
        return Listing(file=file, trust=ClaimDecision.USE if is_certain else ClaimDecision.CONFIRM)

    async def _listed(self, request: ToolRequest, named: list[str]) -> FileRecord | None:
        name = request.project
        await self.writes.finish(name)

        def nearness(root: str) -> int:
            paths = (each.partition("/")[2] for each in (decoded_location(root), request.location))
            return _shared_length(*paths)

        # The nearest first: an index of CUDA builds hardly lists the files of that for the CPU.
        named = sorted(named, key=nearness, reverse=True)
        for root in dict.fromkeys([*named, *self.catalog.indexes(name)]):
            if self.defaults.is_public_url(root + name):
                content = self.catalog.for_index(root).content(name)
                if file := await asyncio.to_thread(self._public_entry, content, root, request):
                    return file
        for root in named:
            with contextlib.suppress(DpipError):
                page = await self.pages.look_up(request, PageAddress(root, name))
                if file := await asyncio.to_thread(self._public_entry, page.content, root, request):
                    return file
        return None

    async def _deleted(self, request: ToolRequest) -> FileRecord | None:
        """Return a file that its index has deleted, if the node puts it back on the page."""
        name = request.project
        for root in self.catalog.indexes(name):
            deleted = deleted_files(self.catalog.for_index(root), name)
            file = next((each.record for each in deleted if request.is_for(each.record.url)), None)
            if file is not None and self.defaults.is_public_url(root + name):
                address = PageAddress(root, name)
                with contextlib.suppress(DpipError):
                    page = await self.pages.filtered(request.for_page(address.url), address)
                    if any(each.sha256 == file.key for each in (await page.decode()).files):
                        return file._replace(sidecar=False)
        return None

    def _public_entry(
        self, content: PageContent | None, root: str, request: ToolRequest
    ) -> FileRecord | None:
        """Return the file of a request as a page lists it for anybody. Blocks."""
        if content is None or not is_anonymous(content):
            return None
        name, filename, catalog = (
            request.project,
            request.archive_name,
            self.catalog.for_index(root),
        )
        entries: Sequence[File] = catalog.entries_named(name, filename)
        if catalog.has_row(name, filename) or catalog.revision(name) != content.version:
            # The catalog has another page, or adds what the owner's downloads have shown.
            response = content.response
            entries = response.with_files_named(filename).decode(name).files if response else ()
        files = (to_record(name, file, root) for file in entries if file.filename == filename)
        return next((file for file in files if request.is_for(file.url)), None)


def _shared_length(one: str, other: str) -> int:
    """Return the length of the leading folders that two paths have in common."""
    return len(commonpath([f"/{one}", f"/{other}"]))
