"""Relayed pages: the host's bytes, unless a rule or an outage removes files."""

from __future__ import annotations

import asyncio
import hashlib
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import quote

import msgspec

from dpip.guard.policy import listed_files
from dpip.guard.rules import NoticeKind, version_of
from dpip.ipc.relay_protocol import ROUTED, WITHHELD_RELEASES
from dpip.node.guarding import WITHHELD
from dpip.simple import html_codec, json_codec
from dpip.simple.render import file_key, render
from dpip.simple.repository import ProjectNotFound
from dpip.simple.response import PageResponse
from dpip.simple.server.asgi import header, send_whole
from dpip.simple.server.conditions import is_not_modified
from dpip.simple.server.lock_writers import locks_all_files, with_all_files
from dpip.simple.server.negotiation import PageFormat
from dpip.simple.server.page_responses import STALE
from dpip.store.catalog.file_records import to_records
from dpip.store.catalog.page_values import offered

if TYPE_CHECKING:
    from dpip.guard.policy import Guard
    from dpip.index.pages.available import AvailableFiles
    from dpip.node.hosts import ToolRequest
    from dpip.node.indexes import CachedIndex
    from dpip.simple.model import Project
    from dpip.simple.repository import StoredPage
    from dpip.simple.server.asgi import Message, Send
    from dpip.store.catalog.file_records import FileRecord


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
    if page.complete is not None and locks_all_files(request.scope):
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


def naming_withheld(send: Send, guard: Guard, name: str) -> Send:
    """Return a `send` that names the last release that each rule withholds from a page."""

    async def sending(message: Message) -> None:
        if message.get("status") in {200, 304} and guard.rules(name):
            releases = await asyncio.to_thread(_withheld, guard, name)
            message = _with_note(message, WITHHELD_RELEASES, releases)
        await send(message)

    return sending


def naming_routed(send: Send, name: str) -> Send:
    """Return a `send` that says that a route has kept the tool's index from being asked."""

    async def sending(message: Message) -> None:
        await send(_with_note(message, ROUTED, [name]) if "status" in message else message)

    return sending


def _with_note(message: Message, field: str, values: list[str]) -> Message:
    note = field.encode(), " ".join(map(quote, values)).encode()
    return {**message, "headers": [*message["headers"], note]} if values else message


def _withheld(guard: Guard, name: str) -> list[str]:
    notices = [each for each in guard.decisions(name) if each.kind in WITHHELD]
    if notices and (keys := guard.policy.locked):
        # A cooldown does not apply to the releases in the lock file of a command.
        files = listed_files(guard.catalog.page(name))
        locked = {version_of(name, file.filename) for file in files if file.key in keys}
        notices = [x for x in notices if x.kind is NoticeKind.BLOCKED or x.version not in locked]
    last = {each.kind: f"{name} {each.version}".strip()[:200] for each in notices}
    return [f"{release} ({kind})" for kind, release in last.items()]


async def send_response(
    request: ToolRequest, send: Send, response: PageResponse, name: str, *, is_stale: bool = False
) -> None:
    """Send the response of an index. `is_stale` marks it as stored, which the proxy reports."""
    fields = dict(response.headers)
    # From a tool's own cache, a page would list files that are blocked or offline by then.
    # For pip, writing a page also takes longer than getting it again.
    is_for_install = request.context.started is not None
    is_kept = not is_for_install and not is_stale and response.status == 200
    fields["cache-control"] = "max-age=0" if is_kept else "no-store"
    pairs = (*fields.items(), *(("set-cookie", cookie) for cookie in response.cookies))
    headers = [(key.encode(), value.encode("latin-1", "replace")) for key, value in pairs]
    if is_stale or response.is_stale:
        headers = [field for field in headers if field[0] != b"warning"] + list(STALE)
    etag = fields.get("etag") if response.status == 200 else None
    if etag and is_not_modified(header(request.scope, b"if-none-match"), etag.removeprefix("W/")):
        await send_whole(send, 304, headers)
        return
    headers.append((b"content-length", b"%d" % len(response.body)))
    start = {"type": "http.response.start", "status": response.status, "headers": headers}
    if response.status == 404:
        # For the explanation of a failed command.
        start["error"] = ProjectNotFound(f"the index has no project {name!r}")
    await send(start)
    await send({"type": "http.response.body", "body": response.body})
