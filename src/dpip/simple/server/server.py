"""ASGI application of the Simple repository API: `/simple/…` and `/files/…`.

Errors are `DpipError`s and become small JSON responses.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Literal
from urllib.parse import quote

from dpip.errors import DpipError
from dpip.simple.filenames import release_of
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    FileNotListed,
    FileUnreadable,
    ProjectNotFound,
    UpstreamUnavailable,
)
from dpip.simple.server.asgi import BadRequest, send_error, send_whole
from dpip.simple.server.file_responses import METADATA_SUFFIX, FileResponses, requested_file
from dpip.simple.server.lock_writers import locks_all_files, same_release
from dpip.simple.server.page_responses import PageResponses, naming_outage
from dpip.simple.server.routes import Router

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.simple.repository import FileSource, PageSource
    from dpip.simple.server.asgi import Message, Receive, Scope, Send

PAGE_MAX_AGE = 10
"""In seconds. Long enough for one install, short enough to see new releases."""
_AGAIN = b"again"
"""The query of a request for a file whose page has just been fetched."""


class SimpleApplication:
    """Serves the Simple repository API from a PageSource and a FileSource.

    `stored_metadata` returns the metadata of a file by its key, if that needs no download.
    With `renews_links`, a download that is refused is tried again with the link on a new page.
    """

    def __init__(
        self,
        *,
        pages: PageSource,
        files: FileSource,
        offline: bool = False,
        stored_metadata: Callable[[str], bytes | None] = lambda _: None,
        renews_links: bool = True,
    ) -> None:
        self._renews_links = renews_links
        self._stored_metadata = stored_metadata
        self._source = pages
        self._offline = offline
        self._pages = PageResponses(pages, stored_metadata, max_age=PAGE_MAX_AGE)
        self._files = FileResponses(files)
        self._router = Router(
            {
                "GET /simple": _add_slash,
                "GET /simple/": self._root,
                "GET /simple/{name:rest}": self._project,
                "GET /files/{_:rest}": self._file,
            }
        )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request. An error after the start of the response aborts it."""
        if scope["type"] != "http":
            return
        started = False

        async def noting_start(message: Message) -> None:
            nonlocal started
            started = True
            await send(message)

        try:
            await self._router(scope, receive, noting_start)
        except DpipError as error:
            if started:
                raise
            await send_error(send, error)

    async def _root(self, scope: Scope, _receive: Receive, send: Send) -> None:
        await self._pages.root(scope, send)

    async def _project(self, scope: Scope, _receive: Receive, send: Send, name: str) -> None:
        await self._pages.project(scope, send, name)

    async def _file(self, scope: Scope, _receive: Receive, send: Send) -> None:
        key, filename = requested_file(scope)
        if not filename:
            raise FileNotFound("unknown path, use /files/<key>/<filename>")
        if "/" in filename:
            raise BadRequest("a file name must not contain a path", path=f"{key}/{filename}")
        try:
            await self._files.answer(scope, send, key, filename)
        except FileNotListed:
            if (listed := await self._listed(key, filename)) == "no":
                raise
            if listed == "maybe" or scope["query_string"] == _AGAIN:
                raise FileUnreadable("the project page had to be fetched again") from None
            # A lock file leads to a file without its page. The client has to ask again, because
            # access control must check the file with the new page.
            target = (b"location", b"./%b?%b" % (quote(filename).encode(), _AGAIN))
            headers = [target, (b"cache-control", b"no-store"), (b"content-length", b"0")]
            await send_whole(send, 307, headers)
        except AccessDenied as error:
            # Signed links expire.
            if not self._renews_links or await self._listed(key, filename) == "no":
                raise
            try:
                await self._files.answer(scope, send, key, filename)
            except FileNotListed:
                raise error from None
        except UpstreamUnavailable:
            other = await self._other_metadata(filename) if locks_all_files(scope) else None
            if other is None:
                raise
            await self._files.answer(scope, naming_outage(send), *other)

    async def _other_metadata(self, filename: str) -> tuple[str, str] | None:
        """Return the key and name of a stored metadata file that can replace a missing one."""
        wheel = filename.removesuffix(METADATA_SUFFIX)
        if wheel == filename or not (release := release_of(wheel)):
            return None
        with contextlib.suppress(ProjectNotFound):
            page = await self._source.only_stored(release[0])
            for key, other in await asyncio.to_thread(same_release, page, wheel):
                return key, other + METADATA_SUFFIX
        # Of releases for other platforms, `dpip prefetch` stores only metadata.
        with contextlib.suppress(DpipError):
            page = await self._source.page(release[0])
            for key, other in await asyncio.to_thread(same_release, page.complete or page, wheel):
                if self._stored_metadata(key) is not None:
                    return key, other + METADATA_SUFFIX
        return None

    async def _listed(self, key: str, filename: str) -> Literal["yes", "no", "maybe"]:
        """Fetch the project page of a file, and return whether it lists the file.

        After a power failure, clients may know pages that are lost here. If upstream is not
        reachable, the page may list any file.
        """
        release = release_of(filename.removesuffix(METADATA_SUFFIX))
        if release is None:
            return "no"
        try:
            page = await self._source.confirmed(release[0])
        except UpstreamUnavailable:
            return "no" if self._offline else "maybe"
        except DpipError:
            return "no"
        if key.encode() in page.json:
            return "yes"
        return "maybe" if page.stale and not self._offline else "no"


async def _add_slash(_scope: Scope, _receive: Receive, send: Send) -> None:
    await send_whole(send, 301, [(b"location", b"simple/"), (b"content-length", b"0")])
