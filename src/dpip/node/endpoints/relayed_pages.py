"""Relayed pages: the host's bytes, unless a rule or an outage removes files."""

from __future__ import annotations

import asyncio
import hashlib
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import quote

import msgspec
from starlette.responses import Response

from dpip.guard.policy import listed_files
from dpip.guard.rules import NoticeKind, version_of
from dpip.ipc.relay_protocol import ROUTED, WITHHELD_RELEASES
from dpip.node.endpoints.as_upstream import NotOnThisIndex
from dpip.node.guarding import WITHHELD
from dpip.simple import html_codec, json_codec
from dpip.simple.render import file_key, render
from dpip.simple.repository import ProjectNotFound
from dpip.simple.response import PageResponse
from dpip.simple.server.conditions import is_not_modified
from dpip.simple.server.legacy_json import NoVulnerabilityData
from dpip.simple.server.lock_writers import locks_all_files, with_all_files
from dpip.simple.server.negotiation import PageFormat
from dpip.simple.server.page_responses import STALE
from dpip.simple.server.requests import header
from dpip.simple.server.responses import ErrorResponse
from dpip.store.catalog.file_records import to_records
from dpip.store.catalog.page_values import offered

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from dpip.guard.policy import Guard
    from dpip.index.pages.available import AvailableFiles
    from dpip.node.hosts import ToolRequest
    from dpip.node.indexes import CachedIndex
    from dpip.simple.model import Project
    from dpip.simple.repository import StoredPage
    from dpip.store.catalog.file_records import FileRecord


class OtherSource(ProjectNotFound):
    """The tool's index is not asked for a project, because the name has another source."""


async def files_in(
    response: PageResponse, name: str, filename: str, cache: CachedIndex
) -> list[FileRecord]:
    """Return the files with one name and a SHA-256 on a page. Raises UpstreamInvalid."""

    def search() -> list[FileRecord]:
        project = offered(response.decode(name))
        files = to_records(
            cache.catalog.with_known_facts(project), filename, cache.catalog.index_url
        )
        return [file for file in files if file.key == file.sha256]

    return await asyncio.to_thread(search) if response.status == 200 else []


async def rewritten(
    request: ToolRequest,
    cache: CachedIndex,
    project: Project,
    response: PageResponse | None,
    *,
    outage: AvailableFiles | None,
) -> PageResponse:
    """Return a page with the files that the tool may have; `response` itself if these are all.

    `project` is what `response` decodes to. `outage` selects the files that need no host.
    """
    complete = await asyncio.to_thread(lambda: render(cache.catalog.with_known_facts(project)))
    page = await cache.pages.apply(await outage.select(complete) if outage else complete)
    if page.complete is not None and locks_all_files(request.http):
        page = await asyncio.to_thread(with_all_files, page, cache.catalog.metadata)
    is_json = request.accepts_json and (response is None or response.is_json)
    offering = await asyncio.to_thread(_offering_metadata, project, cache) if outage else project
    is_same = page.etag == complete.etag and offering.files == project.files
    if response is not None and is_same and is_json == response.is_json:
        return response
    body = await asyncio.to_thread(_encode, offering, page, is_json=is_json)
    headers = {
        "content-type": (PageFormat.JSON if is_json else PageFormat.TEXT_HTML).value,
        "etag": f'"dpip-{hashlib.sha256(body).hexdigest()[:24]}"',
    }
    return PageResponse(
        request.url, 200, headers, body, cookies=response.cookies if response else ()
    )


def _offering_metadata(project: Project, cache: CachedIndex) -> Project:
    """Return a page that offers a metadata file for the wheels of which nothing else is stored.

    Tools have read that metadata by ranges, which only the host can answer.
    """
    catalog = cache.catalog
    keys = [
        file_key(file) for file in project.files if file.is_wheel and file.core_metadata is None
    ]
    described = set(filter(catalog.metadata, keys))
    described -= catalog.stored_keys(described)
    files = (
        msgspec.structs.replace(file, core_metadata={}) if file_key(file) in described else file
        for file in project.files
    )
    return replace(project, files=tuple(files)) if described else project


def _encode(project: Project, shown: StoredPage, *, is_json: bool) -> bytes:
    """Encode the files that are on the page `shown`, with what their index says about them."""
    page = json_codec.decode_project(shown.json)
    yanked = {file.filename: file.yanked for file in page.files}
    files = tuple(
        msgspec.structs.replace(file, yanked=yanked[file.filename])
        for file in project.files
        if file.filename in yanked
    )
    page = replace(page, files=files)
    return json_codec.encode_project(page) if is_json else html_codec.encode_project(page)


async def naming_withheld(response: Response, guard: Guard, name: str) -> Response:
    """Name in the response with a page the last release that each rule withholds from it."""
    has_page = response.status_code in {200, 304}
    if has_page and guard.rules(name):
        releases = await asyncio.to_thread(_withheld, guard, name)
        if releases:
            response.headers.append(WITHHELD_RELEASES, " ".join(map(quote, releases)))
    return response


async def naming_routed(answering: Awaitable[Response], name: str) -> Response:
    """Await a response, and say in it that a route has kept the tool's index from being asked."""
    note = {ROUTED: quote(name)}
    try:
        response = await answering
    except (OtherSource, NotOnThisIndex, NoVulnerabilityData) as error:
        # These refusals follow from the route. Any other error has a reason of its own.
        raise error.with_headers(note) from None
    response.headers.update(note)
    return response


def _withheld(guard: Guard, name: str) -> list[str]:
    notices = [each for each in guard.decisions(name) if each.kind in WITHHELD]
    if notices and (keys := guard.policy.locked):
        # A cooldown does not apply to the releases in the lock file of a command.
        files = listed_files(guard.catalog.page(name))
        locked = {version_of(name, file.filename) for file in files if file.key in keys}
        notices = [x for x in notices if x.kind is NoticeKind.BLOCKED or x.version not in locked]
    last = {each.kind: f"{name} {each.version}".strip()[:200] for each in notices}
    return [f"{release} ({kind})" for kind, release in last.items()]


def relayed(
    request: ToolRequest, response: PageResponse, name: str, *, is_stale: bool = False
) -> Response:
    """Pass on the response of an index. `is_stale` marks it as stored, which the proxy reports."""
    fields = dict(response.headers)
    # From a tool's own cache, a page would list files that are blocked or offline by then.
    # For pip, writing a page also takes longer than getting it again.
    is_for_install = request.context.started is not None
    is_kept = not is_for_install and not is_stale and response.status == 200
    fields["cache-control"] = "max-age=0" if is_kept else "no-store"
    if is_stale or response.is_stale:
        fields |= STALE
    etag = fields.get("etag") if response.status == 200 else None
    if etag and is_not_modified(header(request.http, b"if-none-match"), etag.removeprefix("W/")):
        answer = Response(None, 304)
    elif response.status == 404:
        # The tool gets the host's own bytes. The error is for the explanation of a failed command.
        error = ProjectNotFound(f"the index has no project {name!r}")
        answer = ErrorResponse(error, response.body, 404, reason=error.message)
    else:
        answer = Response(response.body, response.status)
    pairs = (*fields.items(), *(("set-cookie", cookie) for cookie in response.cookies))
    answer.raw_headers += [(k.encode(), v.encode("latin-1", "replace")) for k, v in pairs]
    return answer
