"""Finds out the facts by which `decision.py` decides about a file."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root, origin_of
from dpip.base.packages.hashes import is_sha256
from dpip.ipc.relay_protocol import FOLLOWED_FILES
from dpip.node.relay.errors import NotForPackages
from dpip.node.relay.files.decision import is_publicly_downloadable
from dpip.node.relay.files.model import FileQuery, FileState, LastDownload, Lookup, RequestKind
from dpip.simple.repository import FileNotFound
from dpip.simple.server import agent_of
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import PUBLIC_URLS
from dpip.store.catalog.url_contents import last_content, record_at

if TYPE_CHECKING:
    from dpip.cache.files.files import Files
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import Index
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.files.direct_urls import DirectUrls
    from dpip.node.relay.files.listings import PublicListings, ToolListings
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.store.catalog.catalog import Catalog


@dataclass(frozen=True, slots=True, kw_only=True)
class FileLookups:
    """Reads the settings, the catalog and pages for the request of a file."""

    index: Index
    defaults: DefaultIndexes
    rules: ReleaseRules
    catalog: Catalog
    files: Files
    connections: ToolConnections
    tool_listings: ToolListings
    public_listings: PublicListings
    direct_urls: DirectUrls
    has_bucket: bool

    def query(self, request: ToolRequest, kind: RequestKind) -> FileQuery:
        """Return a request in the terms of the decision. Call `DefaultIndexes.load` before."""
        index, defaults = self.index, self.defaults
        context = request.context
        project = request.project
        explicit = defaults.explicit_indexes(context.explicit)
        nearest = set(self.tool_listings.nearest_indexes(request))
        is_private = bool(project) and index.is_private(project)
        return FileQuery(
            kind=kind,
            url=request.url,
            filename=request.archive_name,
            project=project,
            is_metadata=request.is_metadata,
            sha256=context.sha256 if is_sha256(context.sha256) else "",
            only_stored=request.wants_stored,
            has_credentials=self.connections.sends_credentials(request),
            has_nodes_credentials=self._has_nodes_credentials(request),
            verify_tls=request.verify_tls,
            indexes=context.indexes,
            has_explicit_index=not explicit.isdisjoint(context.indexes),
            is_nearer_to_extra_index=bool(nearest) and nearest.isdisjoint(defaults.roots),
            is_requirement=context.is_direct and not request.is_from_link_page,
            has_read_page=bool(context.read_from),
            is_own_command=context.is_own_command,
            locks_all_files=agent_of(request.http).locks_all_files,
            is_public_url=defaults.is_public_url(request.url),
            is_at_pypi=defaults.is_at_public_index(request.location),
            is_at_default_host=bool(defaults.roots_with_files_at(request.location)),
            is_replaced=defaults.replaces_file(request.location, context.read_from),
            is_synthetic_url=FOLLOWED_FILES in request.location,
            digest_key=self._digest_key(request),
            is_private=is_private,
            route=index_root(index.routes().source_of(project)) if is_private else None,
            has_quarantine=self.rules.has_quarantine(project),
            rules_need_page=self.rules.need_page(project),
            has_nodes_page=index.routes().extends(project) or defaults.replaces(defaults.roots[-1]),
            is_offline=index.upstream.is_offline,
            is_restricted=index.is_restricted(),
            pypi_index=index_root(defaults.public.url) if defaults.public else None,
            has_pypi_upstream=defaults.is_public_index(index.upstream.root),
            has_bucket=self.has_bucket,
            has_snapshots=index.has_snapshots(),
        )

    def state(self, request: ToolRequest, query: FileQuery) -> FileState:
        """Return what is known about a file without any lookup."""
        return FileState(
            is_host_down=self.connections.is_down(request),
            is_stored=bool(query.sha256) and self.catalog.is_stored(query.sha256),
            is_new_url=self._is_new_url(query),
        )

    def _is_new_url(self, query: FileQuery) -> bool:
        # A URL of PyPI has a digest, which shows a wrong hash without a download.
        if not (query.is_requirement and query.sha256) or query.is_at_pypi:
            return False
        last = last_content(self.catalog, query.url, verify_tls=query.verify_tls)
        return last is None or last.sha256 != query.sha256

    async def look_up(
        self, lookup: Lookup, request: ToolRequest, query: FileQuery, known: FileState
    ) -> FileState:
        """Return what is known after a lookup.

        Raises UpstreamUnavailable if a closed index has to be asked, and is down.
        """
        match lookup:
            case Lookup.QUARANTINE:
                await self.tool_listings.fetch_pages(request)
            case Lookup.BLOCK:
                known = replace(known, refusal=await self._block(request, query))
            case Lookup.NAME:
                known = await self._with_source_of_name(request, query, known)
            case Lookup.HASH_AND_DIGEST:
                known = replace(known, is_hash_refuted=await self._is_hash_refuted(query))
            case Lookup.COPY_BY_DIGEST:
                known = self._with_copy_by_digest(query, known)
            case Lookup.STORED_PAGE:
                known = replace(known, is_on_stored_page=await self._is_listed(request, query))
            case Lookup.PAGE:
                listings = self.tool_listings if query.kind.has_proxy else self.public_listings
                known = replace(known, listing=await listings.find(request, query))
            case Lookup.DELETION:
                known = replace(
                    known, deleted=await self.tool_listings.note_unlisted(request, query)
                )
            case Lookup.LAST_DOWNLOAD:
                known = await self._with_last_download(request, query, known)
        # The lookup has taken time, and may have found a hash or an outage.
        return replace(
            known,
            done=known.done | {lookup},
            is_host_down=self.connections.is_down(request),
            is_stored_file_private=self._is_copy_private(query, known),
        )

    def _has_nodes_credentials(self, request: ToolRequest) -> bool:
        upstream = self.index.upstream
        if self.connections.has_session(request) or origin_of(request.url) != origin_of(
            upstream.root
        ):
            return False
        return upstream.identity() == request.identity(upstream.root)

    def _digest_key(self, request: ToolRequest) -> str:
        path = DigestPath.of(request.url)
        pypi = self.defaults.public
        # The URL of a metadata file has the digest of its wheel.
        if path is None or pypi is None or request.is_metadata:
            return ""
        is_pypis = origin_of(request.url) == origin_of(f"https://{pypi.files}")
        return path.key if is_pypis and path.filename == request.filename else ""

    async def _block(self, request: ToolRequest, query: FileQuery) -> DpipError | None:
        await self.rules.wait_until_loaded()
        try:
            await self.rules.check_filename(
                request.archive_name,
                request.archive_url,
                request.context.indexes,
                is_for_stranger=query.is_stranger,
            )
        except DpipError as error:
            return error
        return None

    async def _with_source_of_name(
        self, request: ToolRequest, query: FileQuery, known: FileState
    ) -> FileState:
        if query.is_private:
            return known  # not even a closed index hears of the name
        is_listed = False
        if query.is_at_default_host and query.kind is RequestKind.LISTED_HOST:
            files = await asyncio.to_thread(
                self.catalog.entries_named, query.project, query.filename
            )
            is_listed = any(request.is_for(file.url) for file in files)
        is_closed = not await self.index.may_ask(query.project, "")
        return replace(known, is_closed=is_closed, is_on_upstreams_page=is_listed)

    async def _is_hash_refuted(self, query: FileQuery) -> bool:
        # For a file that is not stored yet, `cache/files/verification.py` checks this.
        path = DigestPath.of(query.url.partition("?")[0])
        if path is None:
            return False
        if sha256 := self.catalog.sha256_of(path.key):
            return sha256 != query.sha256
        return await self.files.is_other_than(query.sha256, path)

    def _with_copy_by_digest(self, query: FileQuery, known: FileState) -> FileState:
        sha256 = self.catalog.sha256_of(query.digest_key)
        if sha256 and self.catalog.is_stored(sha256):
            return replace(known, stored_sha256=sha256)
        return known

    async def _is_listed(self, request: ToolRequest, query: FileQuery) -> bool:
        if query.kind.has_proxy:
            return await self.tool_listings.on_stored_page(request, query) is not None
        return bool(self.catalog.files_named(query.project, query.filename, listed=False))

    async def _with_last_download(
        self, request: ToolRequest, query: FileQuery, known: FileState
    ) -> FileState:
        if query.kind.has_proxy:
            try:
                copy = await self.direct_urls.usable_copy(
                    request, is_public=is_publicly_downloadable(query)
                )
                return replace(known, last_download=copy)
            except NotForPackages as error:
                return replace(known, host_error=error.message)
            except FileNotFound as error:
                return replace(known, refusal=error)
        # For others, only what the URL has sent without credentials counts, and only in an outage.
        key = record_at(query.url, query.project, query.filename, "").key
        file = self.catalog.for_index(PUBLIC_URLS).file(key, query.filename)
        if file is None or file.sha256 is None or not known.is_host_down:
            return known
        return replace(known, last_download=LastDownload(sha256=file.sha256, is_unconfirmed=True))

    def _is_copy_private(self, query: FileQuery, known: FileState) -> bool:
        if known.stored_sha256:
            return self.index.private_files.is_private(known.stored_sha256)
        if query.kind.has_proxy:
            return False  # the owner may have any file
        sha256 = query.sha256
        if known.last_download is not None:
            sha256 = known.last_download.sha256
        elif known.listing is not None:
            sha256 = known.listing.file.sha256 or ""
        if not sha256:
            return False
        if self.index.private_files.is_private(sha256):
            return True
        # If upstream needs credentials, all its files are for readers, and they have no marks.
        is_suspect = self.index.is_restricted() and self.catalog.is_stored(sha256)
        return is_suspect and not self.catalog.for_index(PUBLIC_URLS).files_with_key(sha256)
