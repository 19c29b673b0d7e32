"""Responses with index pages: rendered project pages, and the streamed project list.

`Cache-Control` of a request (RFC 9111, 5.2.1) says how current a project page must be. With
`max-age=0` or `no-cache`, as pip and uv send it to refresh a page, upstream is asked first. With
`only-if-cached`, clients find out which files are stored here.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import zlib
from typing import TYPE_CHECKING
from urllib.parse import parse_qs

from dpip.simple import root
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.render import add_gzip, add_html
from dpip.simple.repository import ProjectNotFound
from dpip.simple.server.asgi import BadRequest, header, send_whole
from dpip.simple.server.conditions import is_not_modified
from dpip.simple.server.lock_writers import locks_all_files, with_all_files
from dpip.simple.server.negotiation import PageFormat, accepts_gzip, choose_format

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from dpip.simple.repository import PageSource, StoredPage
    from dpip.simple.server.asgi import Message, Scope, Send
    from dpip.simple.server.lock_writers import StoredMetadata

    View = Callable[[Scope, StoredPage], Awaitable[StoredPage]]

ONLY_STORED = "only-if-cached"
REFRESH = frozenset({"max-age=0", "no-cache"})
VARY = (b"vary", b"Accept, Accept-Encoding")
NO_SNIFF = (b"x-content-type-options", b"nosniff")
GZIP = (b"content-encoding", b"gzip")
STALE_MARK = "x-dpip-stale"
STALE = ((b"warning", b'110 - "Response is Stale"'), (STALE_MARK.encode(), b"1"))
_CONTENT_TYPE = {form: (b"content-type", form.value.encode()) for form in PageFormat}
_SUFFIX = {PageFormat.TEXT_HTML: "html", PageFormat.HTML: "html1", PageFormat.JSON: "json1"}
_GZIP_WINDOW = 31
_CONTROL = re.compile(rb"[\x00-\x20\x7f]")


class PageResponses:
    """Handles requests for pages. Clients may cache a page for `max_age` seconds.

    `view` returns the page that the client of a request gets.
    """

    def __init__(
        self,
        pages: PageSource,
        stored_metadata: StoredMetadata,
        *,
        max_age: int,
        view: View | None = None,
    ) -> None:
        self._stored_metadata = stored_metadata
        self._pages = pages
        self._view = view
        self._fresh = (b"cache-control", b"max-age=%d" % max_age)
        self._stale = (b"cache-control", b"no-cache")

    async def project(self, scope: Scope, send: Send, component: str) -> None:
        """Handle `/simple/<component>`. Redirects to the normalized name with a slash."""
        name = component.removesuffix("/")
        if name == component or name != normalize(name):
            await _redirect(scope, send, name, slash=component != name)
            return
        read = reader_for(scope, self._pages)
        page = self._pages.cached(name) if read == self._pages.page else None
        if page is None:
            if not is_valid_name(name):
                raise _unknown(name)
            page = await read(name)
        await self._send_page(scope, send, page)

    async def _send_page(self, scope: Scope, send: Send, page: StoredPage) -> None:
        if page.complete is not None and locks_all_files(scope):
            page = await asyncio.to_thread(with_all_files, page, self._stored_metadata)
        if self._view is not None:
            page = await self._view(scope, page)
        form, gzipped, known = _request_options(scope)
        etag = f'{page.etag[:-1]}-{_SUFFIX[form]}"'
        if known and etag in known:
            gzipped = False
        elif form.is_json and not page.json_gzip and _is_local(scope):
            # Compressing takes longer than sending the page to this machine.
            gzipped = False
        if gzipped:
            etag = f'{etag[:-1]}-gz"'
        headers = [
            (b"etag", etag.encode()),
            self._stale if page.stale else self._fresh,
            VARY,
        ]
        if page.last_serial is not None:
            headers.append((b"x-pypi-last-serial", b"%d" % page.last_serial))
        if page.stale:
            headers.extend(STALE)
        if known is not None and is_not_modified(known, etag):
            await send_whole(send, 304, headers)
            return
        body = await _body(page, form, gzipped)
        if gzipped:
            headers.append(GZIP)
        headers += (_CONTENT_TYPE[form], (b"content-length", b"%d" % len(body)), NO_SNIFF)
        await send_whole(send, 200, headers, body)

    async def root(self, scope: Scope, send: Send) -> None:
        """Handle `/simple/`: stream the list of all projects in constant memory."""
        form, gzipped, _ = _request_options(scope)
        headers = [_CONTENT_TYPE[form], self._fresh, VARY, NO_SNIFF, *([GZIP] if gzipped else [])]
        encode = root.encode_json if form.is_json else root.encode_html
        async with contextlib.aclosing(encode(self._pages.projects())) as pieces:
            # Errors before the first piece can still be sent as an error response.
            first = await anext(pieces)
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            if scope["method"] == "HEAD":
                await send({"type": "http.response.body"})
                return
            await _send_pieces(send, first, pieces, gzipped=gzipped)


def reader_for(scope: Scope, pages: PageSource) -> Callable[[str], Awaitable[StoredPage]]:
    """Return the method that reads pages as current as a request asks for by Cache-Control."""
    directives = header(scope, b"cache-control")
    if directives is None:
        return pages.page
    wanted = {directive.strip() for directive in directives.lower().split(",")}
    if ONLY_STORED in wanted:
        return pages.only_stored
    return pages.confirmed if wanted & REFRESH else pages.page


async def _send_pieces(
    send: Send, first: bytes, rest: AsyncIterator[bytes], *, gzipped: bool
) -> None:
    compressor = zlib.compressobj(5, zlib.DEFLATED, _GZIP_WINDOW) if gzipped else None

    async def out(piece: bytes) -> None:
        data = compressor.compress(piece) if compressor else piece
        if data:
            await send({"type": "http.response.body", "body": data, "more_body": True})

    await out(first)
    async for piece in rest:
        await out(piece)
    await send({"type": "http.response.body", "body": compressor.flush() if compressor else b""})


def _request_options(scope: Scope) -> tuple[PageFormat, bool, str | None]:
    """Return the format, whether to compress, and the If-None-Match header of a request."""
    accept = encoding = known = None
    for key, value in scope["headers"]:
        if key == b"accept":
            accept = value if accept is None else accept + b"," + value
        elif key == b"accept-encoding":
            encoding = value
        elif key == b"if-none-match":
            known = value if known is None else known + b"," + value
    form = choose_format(None if accept is None else accept.decode("latin-1"), _override(scope))
    gzipped = encoding is not None and accepts_gzip(encoding.decode("latin-1"))
    return form, gzipped, None if known is None else known.decode("latin-1")


def _override(scope: Scope) -> str | None:
    query: bytes = scope["query_string"]
    if not query:
        return None
    # Keep the "+" of media types, which `parse_qs` would decode as a space.
    values = parse_qs(query.replace(b"+", b"%2B").decode("latin-1")).get("format")
    return values[-1] if values else None


async def _body(page: StoredPage, form: PageFormat, gzipped: bool) -> bytes:
    if form.is_json:
        if gzipped and not page.json_gzip:
            await asyncio.to_thread(add_gzip, page)
        return page.json_gzip if gzipped else page.json
    if not page.html_gzip:
        await asyncio.to_thread(add_html, page)
    return page.html_gzip if gzipped else page.html


def _is_local(scope: Scope) -> bool:
    client = scope.get("client")
    return client is not None and client[0] in {"127.0.0.1", "::1"}


async def _redirect(scope: Scope, send: Send, name: str, *, slash: bool) -> None:
    """Redirect to the normalized name. The target is relative, so it works under any host name."""
    if not is_valid_name(name):
        raise _unknown(name)
    query: bytes = scope["query_string"]
    location = ("../" if slash else "") + f"{normalize(name)}/"
    # The HTTP parser rejects line breaks. Drop the query if there is one anyway.
    keep = query and not _CONTROL.search(query)
    target = location.encode() + (b"?" + query if keep else b"")
    await send_whole(
        send,
        301,
        [
            (b"location", target),
            (b"content-length", b"0"),
            (b"cache-control", b"max-age=86400"),
        ],
    )


def _unknown(name: str) -> ProjectNotFound | BadRequest:
    if "/" in name or "\\" in name or "\0" in name or name in {"..", "."}:
        return BadRequest("a project name must not contain a path", path=name)
    return ProjectNotFound(f"invalid project name {name[:100]!r}", project=name)


def naming_outage(send: Send) -> Send:
    """Return a `send` that says that the node has answered for a host that is down."""

    async def sending(message: Message) -> None:
        if message.get("status") == 200 and STALE[-1] not in message["headers"]:
            message = {**message, "headers": [*message["headers"], *STALE]}
        await send(message)

    return sending
