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
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, TypeVar
from urllib.parse import parse_qs

from cachetools import LRUCache
from starlette.responses import Response

from dpip.base.handlers.conditions import is_not_modified
from dpip.base.handlers.requests import BadRequest, client_address, header, resources
from dpip.base.handlers.responses import StreamedResponse, begun
from dpip.base.handlers.turns import Turns
from dpip.base.http.urls import ANSWERED_BY, ONLY_CACHED
from dpip.simple.codecs import project_list
from dpip.simple.codecs.rendering import add_html, add_json_gzip, render
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.page import LOCKED_FILES, Freshness, LockedFiles, PageRequest, Purpose
from dpip.simple.repository import ProjectNotFound
from dpip.simple.server.negotiation import PageFormat, accepts_gzip, choose_format
from dpip.simple.server.placeholders import (
    answer_for_placeholder,
    project_of_placeholder,
    render_with_placeholders,
    tool_for_placeholders,
)
from dpip.simple.server.user_agents import agent_of

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Hashable

    from starlette.requests import Request

    from dpip.simple.codecs.rendering import RenderedPage
    from dpip.simple.model import ProjectEntry
    from dpip.simple.page import Page, PageSource, RunInThread
    from dpip.simple.server.page_workers import PageWorkers
    from dpip.tools import UserAgent

_REFRESH = frozenset({"max-age=0", "no-cache"})
PAGE_MAX_AGE = 10
"""In seconds. Long enough for one install, short enough to see new releases."""
MAX_RENDERED = 48 * 2**20
"""Bytes of rendered pages in memory."""
KEY_SIZE = 4096
"""Bytes that are counted for the key of each. A client chooses parts of it, such as the path."""
LISTS, LISTS_PER_CLIENT = 8, 2
"""Project lists that are sent at once. Each is a download from upstream, and seconds of work."""
ENTRIES_AT_ONCE = 50
"""Entries of a project list after which other requests get the event loop: about a millisecond."""
STALE_MARK = "x-dpip-stale"
STALE = {"warning": '110 - "Response is Stale"', STALE_MARK: "1"}
_VARY = {"vary": "Accept, Accept-Encoding"}
_NO_SNIFF = {"x-content-type-options": "nosniff"}
_SUFFIX = {PageFormat.TEXT_HTML: "html", PageFormat.HTML: "html1", PageFormat.JSON: "json1"}
_GZIP_WINDOW = 31
_CONTROL = re.compile(rb"[\x00-\x20\x7f]")


class Rendered(Protocol):
    """A page in the form in which it is sent."""

    @property
    def size(self) -> int:
        """Bytes that it takes in memory."""
        ...


R = TypeVar("R", bound=Rendered)


class RenderedPages:
    """Keeps the pages that were sent lately, and answers with those that have the node's own links.

    A page is kept by its version after all filters, so nothing has to be invalidated: whatever
    changes a page for a client, such as a block or an outage, changes that version.

    All handlers of a node share its `workers`.
    """

    def __init__(self, workers: PageWorkers) -> None:
        self._workers = workers
        self._lists = Turns(LISTS, LISTS_PER_CLIENT)
        self._pages: LRUCache[Hashable, Any] = LRUCache(MAX_RENDERED, _size)

    @contextlib.asynccontextmanager
    async def use(
        self, request: Request, page: Page, variant: Hashable, make: Callable[[], R]
    ) -> AsyncIterator[tuple[R, RunInThread]]:
        """Yield what `make` renders of a page, and a function for further work on that.

        Args:
            request: The client's request, which may have to wait for a turn.
            page: A page that has passed all filters.
            variant: All that the result depends on besides the content of the page. That includes
                what the client may see: all clients with an equal one get the same result.
            make: Blocks, and is called only if no result is kept.
        """
        key = page.content.version, variant
        async with contextlib.AsyncExitStack() as stack:
            # This takes a turn only if there is further work.
            run: RunInThread = partial(self._workers.run, request, page)
            if key not in self._pages:
                run = await stack.enter_async_context(self._workers.turn(request, page))
            # Another request may have rendered the page while this one waited for its turn.
            if (rendered := self._pages.get(key)) is None:
                rendered = self._pages[key] = await run(make)
            try:
                yield rendered, run
            finally:
                # It is weighed again, because it may have gained an encoding.
                self._pages[key] = rendered

    async def get(self, request: Request, page: Page) -> RenderedPage:
        """Return a page with the node's own links. Raises UpstreamInvalid.

        `page` has passed all filters. `request` may have to wait for a turn.
        """
        async with self.use(request, page, None, partial(_render, page, None)) as (rendered, _):
            return rendered

    async def answer(
        self, pages: PageSource, request: Request, name: str, *, with_placeholders: bool = True
    ) -> Response:
        """Answer `/simple/<name>`, with the name as it is written, such as "Flask/", or empty.

        Args:
            pages: Returns the pages that this client may see.
            request: The client's HTTP request, whose headers choose the format and the freshness.
            name: The rest of the path; empty for the list of projects.
            with_placeholders: Whether to explain withheld releases to tools that run without a
                command of dpip, see `placeholders.py`.
        """
        if not name:
            # The turn lasts until the list is sent. So it is none of those that pages need.
            resources(request).enter_context(await self._lists.take_while_connected(request))
            return await _project_list(pages, request)
        # The link of a placeholder is relative to its page.
        if (project := project_of_placeholder(name)) is not None:
            return await answer_for_placeholder(pages, project, name)
        if (redirect := redirect_to_normalized(request, name)) is not None:
            return redirect
        wanted = page_request(request, name.removesuffix("/"))
        page = await pages.get(self._workers.with_turns(request, wanted))
        tool = tool_for_placeholders(request, page) if with_placeholders else None
        async with self.use(request, page, tool, partial(_render, page, tool)) as (rendered, run):
            response = await page_response(request, rendered, run, is_stale=page.is_stale)
        if page.answered_by:
            response.headers[ANSWERED_BY] = page.answered_by
        return response


def _render(page: Page, tool: UserAgent | None) -> RenderedPage:
    return render_with_placeholders(page, tool) if tool else render(page.content.project)


async def page_response(
    request: Request,
    page: RenderedPage,
    run: RunInThread,
    *,
    is_stale: bool,
    max_age: int = PAGE_MAX_AGE,
) -> Response:
    """Return a page in the format that the client prefers, or 304 if the client has it.

    Args:
        run: Runs the work for an encoding that the page lacks so far.
        is_stale: Whether the index has failed to confirm the page, so that clients must ask again.
        max_age: Seconds for which clients other than pip may cache it.
    """
    form, gzipped = _negotiate(request)
    known = header(request, b"if-none-match")
    etag = f'{page.etag[:-1]}-{_SUFFIX[form]}"'
    if known and etag in known:
        gzipped = False
    elif form.is_json and not page.json_gzip and _is_local(request):
        # Compressing takes longer than sending the page to this machine.
        gzipped = False
    if gzipped:
        etag = f'{etag[:-1]}-gz"'
    # With a page and a file from its cache, pip would install a release that is blocked by now.
    must_ask = agent_of(request).trusts_cached_pages
    caching = "no-cache" if is_stale else f"max-age={0 if must_ask else max_age}"
    headers = {"etag": etag, "cache-control": caching} | _VARY
    if page.last_serial is not None:
        headers["x-pypi-last-serial"] = str(page.last_serial)
    if is_stale:
        headers |= STALE
    if known is not None and is_not_modified(known, etag):
        return Response(None, 304, headers)
    if gzipped:
        headers["content-encoding"] = "gzip"
    headers |= {"content-type": form.value, **_NO_SNIFF}
    return Response(await _body(page, form, gzipped, run), 200, headers)


async def _project_list(pages: PageSource, request: Request) -> Response:
    """Answer `/simple/`: stream the list of all projects in constant memory."""
    form, gzipped = _negotiate(request)
    caching = f"max-age={PAGE_MAX_AGE}"
    headers = {"content-type": form.value, "cache-control": caching, **_VARY, **_NO_SNIFF}
    encode = project_list.encode_json if form.is_json else project_list.encode_html
    pieces = await begun(request, encode(_with_pauses(pages.projects())))
    if gzipped:
        headers["content-encoding"] = "gzip"
        pieces = _compressed(pieces)
    if request.method != "HEAD":
        return StreamedResponse(pieces, 200, headers)
    response = Response(None, 200, headers)
    # That would be the length of the list, which is not known.
    del response.headers["content-length"]
    return response


async def _with_pauses(entries: AsyncIterator[ProjectEntry]) -> AsyncGenerator[ProjectEntry]:
    """Yield the same entries, and let the event loop run in between.

    A fast index and a fast client never make it wait. It would serve nobody else until the end of
    the list, and would not even notice that the client has gone.
    """
    count = 0
    async for entry in entries:
        yield entry
        count += 1
        if count % ENTRIES_AT_ONCE == 0:
            await asyncio.sleep(0)


async def redirect_to_root(_request: Request) -> Response:
    """Answer `/simple`, without the slash."""
    return Response(None, 301, {"location": "simple/"})


def page_request(request: Request, name: str, confirmed_since: float | None = None) -> PageRequest:
    """Return what a client needs of the page of a normalized name. Raises for an invalid name.

    The User-Agent and Cache-Control of `request` are read. `confirmed_since` is when the client's
    install began, in seconds since the epoch; None if that is unknown.
    """
    if not is_valid_name(name):
        raise _unknown(name)
    agent = agent_of(request)
    purpose = Purpose.LOCK if agent.locks_all_files else Purpose.INSTALL
    locked = request.get(LOCKED_FILES) or LockedFiles()
    in_install = confirmed_since is not None and agent.prefers_unyanked_in_installs
    return PageRequest(
        name,
        freshness_of(request),
        purpose,
        confirmed_since,
        locked,
        prefers_unyanked=agent.prefers_unyanked or in_install,
    )


def freshness_of(request: Request) -> Freshness:
    """Return how current a page must be, by the Cache-Control header of a request.

    Without that header, a recent page will do.
    """
    directives = (header(request, b"cache-control") or "").lower().split(",")
    wanted = set(map(str.strip, directives))
    if ONLY_CACHED in wanted:
        return Freshness.STORED
    return Freshness.CONFIRMED if wanted & _REFRESH else Freshness.RECENT


def _size(page: Rendered) -> int:
    return min(KEY_SIZE + page.size, MAX_RENDERED)


async def _compressed(pieces: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    compressor = zlib.compressobj(5, zlib.DEFLATED, _GZIP_WINDOW)
    async with contextlib.aclosing(pieces):
        async for piece in pieces:
            if data := compressor.compress(piece):
                yield data
    yield compressor.flush()


def _negotiate(request: Request) -> tuple[PageFormat, bool]:
    """Return the format for a request, and whether to compress."""
    form = choose_format(header(request, b"accept"), _override(request))
    return form, accepts_gzip(header(request, b"accept-encoding"))


def _override(request: Request) -> str | None:
    query: bytes = request["query_string"]
    if not query:
        return None
    # Keep the "+" of media types, which `parse_qs` would decode as a space.
    values = parse_qs(query.replace(b"+", b"%2B").decode("latin-1")).get("format")
    return values[-1] if values else None


async def _body(page: RenderedPage, form: PageFormat, gzipped: bool, run: RunInThread) -> bytes:
    if form.is_json:
        if gzipped and not page.json_gzip:
            await run(partial(add_json_gzip, page))
        return page.json_gzip if gzipped else page.json
    if not page.html_gzip:
        await run(partial(add_html, page))
    return page.html_gzip if gzipped else page.html


def _is_local(request: Request) -> bool:
    return client_address(request) in {"127.0.0.1", "::1"}


def redirect_to_normalized(request: Request, written: str) -> Response | None:
    """Return a redirect, unless the last part of a page's path is a normalized name with a slash.

    `written` is that part, such as "Flask" or "flask/". The target keeps the query. It is relative,
    so it works under any host name.
    """
    name, has_slash = written.removesuffix("/"), written.endswith("/")
    if has_slash and name == normalize(name):
        return None
    if not is_valid_name(name):
        raise _unknown(name)
    query: bytes = request["query_string"]
    location = ("../" if has_slash else "") + f"{normalize(name)}/"
    # The HTTP parser rejects line breaks. Drop the query if there is one anyway.
    if query and not _CONTROL.search(query):
        location += "?" + query.decode("latin-1")
    return Response(None, 301, {"location": location, "cache-control": "max-age=86400"})


def _unknown(name: str) -> ProjectNotFound | BadRequest:
    if "/" in name or "\\" in name or "\0" in name or name in {"..", "."}:
        return BadRequest("a project name must not contain a path", path=name)
    return ProjectNotFound(f"invalid project name {name[:100]!r}", project=name)


def naming_outage(response: Response) -> Response:
    """Say in a response that the node has answered for a host that is down.

    `response` is changed in place, and only if its status is 200.
    """
    if response.status_code == 200 and STALE_MARK not in response.headers:
        for name, value in STALE.items():
            response.headers.append(name, value)
    return response
