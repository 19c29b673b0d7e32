"""What a tool gets for a page: the host's bytes, unless a filter has changed the page."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote

from msgspec import structs
from starlette.responses import Response

from dpip.base.handlers.conditions import is_not_modified
from dpip.base.handlers.requests import header
from dpip.base.handlers.responses import ErrorResponse
from dpip.base.http.urls import ANSWERED_BY
from dpip.ipc.relay_protocol import (
    OLDER_PAGE,
    OLDER_RELEASE,
    ROUTED,
    SKIPPED_INDEXES,
    WITHHELD_RELEASES,
)
from dpip.node.relay.errors import NotOnThisIndex, OtherSource
from dpip.simple.codecs import encode_html_page, encode_json_page
from dpip.simple.page import PageResponse, etag_of
from dpip.simple.repository import ProjectNotFound
from dpip.simple.server import STALE, NoVulnerabilityData, PageFormat

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from dpip.node.relay.tool_request import ToolRequest
    from dpip.simple.model import File
    from dpip.simple.page import Page, PageContent
    from dpip.simple.server import RenderedPages


def unchanged_response(request: ToolRequest, page: Page) -> PageResponse | None:
    """Return the host's own response, if it stands for a page and the tool can read it."""
    response = None if page.is_filtered else page.content.response
    if response is None:
        return None
    if response.content_type.endswith("json") and not request.accepts_json:
        # The page was stored for another tool. pip before 22.2, for one, reads only HTML.
        # https://github.com/pypa/pip/pull/11158
        return None
    # Relative links are right only at the URL that the response has come from.
    return response if response.url == request.url else None


class _Encoding(NamedTuple):
    """All that the bytes of a page depend on, besides its content."""

    url: str
    name: str
    accepts_json: bool
    is_outage: bool
    link: Callable[[str], str] | None


async def encoded(
    rendered: RenderedPages,
    request: ToolRequest,
    page: Page,
    link: Callable[[str], str] | None = None,
) -> PageResponse:
    """Return a page in the host's format, with the host's links or a `link` for each.

    The result is kept in `rendered`, so two values of `link` that are equal must return the same.
    """
    encoding = _Encoding(request.url, page.name, request.accepts_json, page.is_outage, link)
    encode = partial(_encode, page.content, encoding)
    async with rendered.use(request.http, page, encoding, encode) as (response, _):
        return response


def _encode(content: PageContent, encoding: _Encoding) -> PageResponse:
    project, sent = content.project, content.response
    if sent is not None:
        # What downloads have shown about a file would get into lock files, which must not differ.
        originals = {file.url: file for file in sent.decode(encoding.name).files}
        files = (_as_sent(file, originals.get(file.url, file), encoding) for file in project.files)
        project = replace(project, files=tuple(files))
    if (link := encoding.link) is not None:
        linked = (structs.replace(file, url=link(file.url)) for file in project.files)
        project = replace(project, files=tuple(linked))
    if encoding.accepts_json and (sent is None or sent.is_json):
        form, body = PageFormat.JSON, encode_json_page(project)
    else:
        form, body = PageFormat.TEXT_HTML, encode_html_page(project)
    headers = {"content-type": form.value, "etag": etag_of(body)}
    return PageResponse(encoding.url, 200, headers, body)


def _as_sent(file: File, sent: File, encoding: _Encoding) -> File:
    """Return a file as its index describes it, with what filters have changed."""
    # During an outage, the node offers the metadata that it has.
    metadata = file.core_metadata if encoding.is_outage else sent.core_metadata
    return structs.replace(sent, yanked=file.yanked, core_metadata=metadata)


def headers_for_tool(request: ToolRequest, response: PageResponse) -> dict[str, str]:
    """Return the headers of a page, with the validators that a tool gets."""
    headers = dict(response.headers)
    if response.sender:
        # The tool keeps the page in its own cache. With the index's validators, the index would
        # later confirm there what somebody else has sent.
        headers.pop("last-modified", None)
        headers["etag"] = response.own_etag
    elif "etag" not in headers and request.context.started is not None:
        # `dpip install` keeps what it has parsed, and so need not read megabytes again.
        headers["etag"] = response.own_etag
    return headers


def is_known_to_tool(request: ToolRequest, status: int, headers: Mapping[str, str]) -> bool:
    """Return whether a tool has a page with these headers already, and so gets 304."""
    if status != 200 or not (etag := headers.get("etag")):
        return False
    return is_not_modified(header(request.http, b"if-none-match"), etag.removeprefix("W/"))


def relayed_page(request: ToolRequest, page: Page, response: PageResponse) -> Response:
    """Return the response with a page, and with the node's notes about it."""
    headers = headers_for_tool(request, response)
    response = structs.replace(response, headers=headers, cookies=page.cookies)
    # For a stale page the proxy reports an outage. An older page has a note of its own.
    is_stale = page.is_stale and not page.is_newer_than_index
    return with_notes(relayed(request, response, page.name, is_stale=is_stale), page)


def relayed(
    request: ToolRequest,
    response: PageResponse,
    name: str,
    *,
    is_stale: bool = False,
    error: ProjectNotFound | None = None,
) -> Response:
    """Pass on the response of an index. `is_stale` marks it as stored, which the proxy reports.

    `error` says what a 404 means, if the caller knows more than that the project is missing.
    """
    # A stored response keeps the warning of a cache that has long recovered.
    fields = {name: value for name, value in response.headers.items() if name != "warning"}
    # From a tool's own cache, a page would list files that are blocked or offline by then.
    # For pip, writing a page also takes longer than getting it again.
    is_for_install = request.context.started is not None
    is_kept = not is_for_install and not is_stale and response.status == 200
    fields["cache-control"] = "max-age=0" if is_kept else "no-store"
    if is_stale:
        fields |= STALE
    if is_known_to_tool(request, response.status, fields):
        answer = Response(None, 304)
    elif response.status == 404:
        # The tool gets the host's own bytes. The error is for the explanation of a failed command.
        error = error or ProjectNotFound(f"the index has no project {name!r}")
        answer = ErrorResponse(error, response.body, 404, reason=error.message)
    else:
        answer = Response(response.body, response.status)
    pairs = (*fields.items(), *(("set-cookie", cookie) for cookie in response.cookies))
    answer.raw_headers += [(k.encode(), v.encode("latin-1", "replace")) for k, v in pairs]
    return answer


def with_notes(response: Response, page: Page) -> Response:
    """Say in a response why its page is not the index's. The proxy tells the user."""
    if page.withheld:
        response.headers[WITHHELD_RELEASES] = " ".join(map(quote, page.withheld))
    if page.is_newer_than_index:
        response.headers[OLDER_PAGE] = page.name
    if page.skipped_indexes:
        response.headers[SKIPPED_INDEXES] = " ".join(map(quote, page.skipped_indexes))
    if page.answered_by:
        response.headers[ANSWERED_BY] = page.answered_by
    if page.older_release:
        response.headers[OLDER_RELEASE] = quote(page.older_release)
    return response


async def with_routed_header(answering: Awaitable[Response], name: str) -> Response:
    """Await a response, and add the header that says that its project is routed elsewhere."""
    note = {ROUTED: quote(name)}
    try:
        response = await answering
    except (OtherSource, NotOnThisIndex, NoVulnerabilityData) as error:
        # These refusals follow from the route. Any other error has a reason of its own.
        raise error.with_headers(note) from None
    response.headers.update(note)
    return response
