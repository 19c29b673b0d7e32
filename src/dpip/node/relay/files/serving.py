"""Answers the request for a file: asks `decision.py` for a plan, and takes its steps in order.

Each step returns a response, or an error after which the next step may be taken. An error that it
raises is final, as for a blocked file.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import client_address
from dpip.cache.files.downloads import Waiter
from dpip.cache.files.files import FileOptions
from dpip.cache.files.hits import counting_hits
from dpip.node.relay.errors import NotForPackages
from dpip.node.relay.files.decision import decide
from dpip.node.relay.files.file_claims import ClaimDecision
from dpip.node.relay.files.model import Download, HashSource, Lookup, RequestKind, SourceKind
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    ForbiddenAddress,
    HostBusy,
    NotStored,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.simple.server import FileServer, LargeMetadata, RequestedFile, naming_outage
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from starlette.responses import Response

    from dpip.cache.files.files import Files
    from dpip.cache.files.traffic import Traffic
    from dpip.node.index.index import Index
    from dpip.node.index.pages import Pages
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.files.late_pages import LatePages
    from dpip.node.relay.files.lookups import FileLookups
    from dpip.node.relay.files.model import FilePlan, FileQuery, FileState
    from dpip.node.relay.host_paths import HostPaths
    from dpip.node.relay.snapshot_fallback import SnapshotFallback
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Job:
    """A request, with all that is known and decided about it."""

    request: ToolRequest
    own: HostPaths
    query: FileQuery
    known: FileState
    plan: FilePlan


@dataclass(frozen=True, slots=True, kw_only=True)
class RelayedFiles:
    """Serves the files that clients request by their URL."""

    lookups: FileLookups
    late_pages: LatePages
    snapshots: SnapshotFallback
    index: Index
    rules: ReleaseRules
    catalog: Catalog
    pages: Pages
    files: Files
    traffic: Traffic
    connections: ToolConnections
    _large_metadata: LargeMetadata = field(default_factory=LargeMetadata)
    _of_indexes: dict[str, Files] = field(default_factory=dict)

    async def answer(self, request: ToolRequest, kind: RequestKind, own: HostPaths) -> Response:
        """Return a file. `own` is the node's own index, as the caller may see it.

        Raises NotForPackages to have the proxy ask the host itself.
        """
        await self.connections.look_again(request)
        query = replace(self.lookups.query(request, kind), is_stranger=not own.is_reader)
        await self.late_pages.confirm_if_young(request, query)
        return await self._answer(request, own, query, self.lookups.state(request, query))

    async def _answer(
        self, request: ToolRequest, own: HostPaths, query: FileQuery, known: FileState
    ) -> Response:
        while isinstance(plan := decide(query, known), Lookup):
            try:
                known = await self.lookups.look_up(plan, request, query, known)
            except UpstreamUnavailable as outage:
                known = replace(known, closed_index_error=outage)
        log.debug("%s: %s", request.filename, plan)
        job = _Job(request, own, query, known, plan)
        error = plan.error
        for step in plan.steps:
            outcome = await self._take(step, job, error)
            if isinstance(outcome, DpipError):
                error = outcome
            elif outcome is not None:
                return outcome
        raise error or FileNotFound(f"no source has {request.filename}")

    async def _take(
        self, step: Download | SourceKind, job: _Job, error: DpipError | None
    ) -> Response | DpipError | None:
        """Take a step after the `error` of those before. None means that it does not apply."""
        match step:
            case Download():
                return await self._from_cache(job, step)
            case SourceKind.OWN_INDEX:
                return await self._from_own_index(job)
            case SourceKind.STALE_COPY:
                return await self._from_stale_copy(job, error)
            case SourceKind.SNAPSHOT:
                return await self.snapshots.file(job.request, job.own)
            case SourceKind.PAGE:
                query = replace(job.query, digest_key="")
                return await self._answer(job.request, job.own, query, job.known)
            case SourceKind.TOOL if isinstance(error, HostBusy) and job.query.is_own_command:
                # It waits, and asks again. From the host, it would get a file that is not stored.
                return error
            case SourceKind.TOOL:
                reason = job.plan.reason if error is None else error.message
                log.info("%s is left to its host, and not stored: %s", job.request.filename, reason)
                raise NotForPackages(reason)
        raise AssertionError(f"the source {step} belongs in a Download")

    async def _from_own_index(self, job: _Job) -> Response | DpipError:
        # Not `request.location`, which may name a decoy. The own index has decoys of its own.
        asked = job.own.request(job.request.http, job.request.original_location)
        filename = asked.location.rpartition("/")[2]
        if job.query.kind is RequestKind.MEMBER:
            try:
                return await job.own.serve_file(asked.http, job.query.sha256, job.request.filename)
            except FileNotFound as error:
                return error
        try:
            key = await job.own.key_of(asked)
        except (NotForPackages, UpstreamUnavailable, ProjectNotFound) as error:
            return error
        # Now the file is known, so no other one of its name may take its place.
        return await job.own.serve_file(asked.http, key, filename)

    async def _from_stale_copy(self, job: _Job, error: DpipError | None) -> Response | None:
        if job.known.is_new_url:
            # If the host has other content, the tool has to report that.
            if isinstance(error, UpstreamInvalid) and not isinstance(error, ForbiddenAddress):
                return None
            known = replace(job.known, is_new_url=False)
            return await self._answer(job.request, job.own, job.query, known)
        # Refused credentials are an UpstreamUnavailable too, but the tool must hear of them.
        is_outage = isinstance(error, UpstreamUnavailable) and not isinstance(error, AccessDenied)
        if not is_outage or job.known.listing is None:
            return None
        listing = replace(job.known.listing, trust=ClaimDecision.USE)
        return await self._answer(
            job.request, job.own, job.query, replace(job.known, listing=listing)
        )

    async def _from_cache(self, job: _Job, download: Download) -> Response | DpipError:
        has_proxy = job.query.kind.has_proxy
        if job.plan.fetches_page_later and has_proxy:
            self.late_pages.fetch_as_tool(job.request, job.query)
        try:
            response = await self._send(job, download)
        except NotStored as error:
            # The host is gone for good: the tool would only wait for it. And the hash is known, so
            # no other file of this name may take its place.
            if has_proxy and SourceKind.STORE in download.sources:
                raise
            return error
        except (FileNotFound, UpstreamUnavailable, ForbiddenAddress) as error:
            return error
        except UpstreamInvalid as error:
            if download.hash_source is HashSource.PAGE or not has_proxy:
                raise
            # The URL has another file than the command expects, or a form for signing in. The tool
            # makes of that what it would without dpip.
            return error
        return await self._with_follow_ups(job, download, response)

    async def _send(self, job: _Job, download: Download) -> Response:
        """Return a file from the store or from a download, unless the rules forbid it."""
        request = job.request
        file = download.file
        if self.rules.has_quarantine(file.project):
            # Whose quarantine applies depends on the URL, which `guard_files` does not know.
            await self.rules.check_filename(
                request.archive_name,
                request.archive_url,
                job.query.indexes,
                file.sha256 or "",
                is_for_stranger=job.query.is_stranger,
            )
        options = FileOptions(
            uses_store=SourceKind.STORE in download.sources,
            asks_peers=SourceKind.PEERS in download.sources,
            relays_metadata=download.relays_metadata,
            waiter=Waiter.COMMAND if download.may_store_later else Waiter.CLIENT,
            reason=str(job.plan),
            is_for_stranger=not job.own.is_reader,
        )
        origin = (
            self.index.files_of(file.project)
            if download.as_node
            else self.connections.client(request)
        )
        files = self._files_of(download.index_url).for_file(file, origin, options)
        server = FileServer(
            get_page=partial(self.pages.get, index_url=download.index_url),
            workers=self.pages.workers,
            files=files,
            offline=job.query.is_offline,
            has_metadata=files.metadata_files.has_metadata,
            large_metadata=self._large_metadata,
            # The client has the link and the credentials itself, so neither is renewed for it.
            renews_links=False,
        )
        guarded = self.rules.guard_files(download.rules_of, server.answer, by_url=True)
        serve = counting_hits(guarded, self.traffic)
        return await serve(request.http, RequestedFile.of(request.http, file.key, request.filename))

    def _files_of(self, index_url: str) -> Files:
        if index_url == OWN_INDEX:
            return self.files
        if index_url not in self._of_indexes:
            self._of_indexes[index_url] = self.files.for_index(self.catalog.for_index(index_url))
        return self._of_indexes[index_url]

    async def _with_follow_ups(self, job: _Job, download: Download, response: Response) -> Response:
        """Return the response, after scheduling the late page and warnings of a deleted file."""
        if job.plan.fetches_page_later and not job.query.kind.has_proxy:
            # Only now: strangers can make up names faster than their pages are fetched.
            self.late_pages.fetch_as_node(job.query)
        elif job.plan.fetches_page_later and download.hash_source is HashSource.CALLER:
            await self.late_pages.check_for_deletion(
                job.request, job.query, download.file, was_stored=job.known.is_stored
            )
        last = job.known.last_download
        if last is None or download.hash_source is not HashSource.LAST_DOWNLOAD:
            return response
        if last.is_deleted:
            client = client_address(job.request.http)
            self.rules.warn_after_serving(download.file, client, is_deleted=True)
        return naming_outage(response) if last.is_unconfirmed else response
