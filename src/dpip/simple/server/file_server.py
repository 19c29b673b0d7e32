"""Serves a file, and turns to the page of its project if the file cannot be had as it is listed."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from typing import TYPE_CHECKING, Literal
from urllib.parse import quote

from starlette.responses import Response

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import BadRequest
from dpip.simple.codecs.rendering import file_key, file_keys
from dpip.simple.filenames import release_of
from dpip.simple.model import version_in
from dpip.simple.page import Freshness, PageRequest, Purpose
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    FileNotListed,
    FileUnreadable,
    ProjectNotFound,
    UpstreamUnavailable,
)
from dpip.simple.server.file_responses import METADATA_SUFFIX, FileResponses
from dpip.simple.server.lock_writers import locks_all_files
from dpip.simple.server.page_responses import naming_outage

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.requests import Request

    from dpip.simple.page import PageSource
    from dpip.simple.repository import FileSource
    from dpip.simple.server.file_responses import RequestedFile

_AGAIN = "again"
"""The query of a request for a file whose page has just been fetched."""


class FileServer:
    """Serves the files of an index, without access control.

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
        self._files = FileResponses(files)

    async def answer(self, request: Request, file: RequestedFile) -> Response:
        """Return a file. Raises FileNotFound, BadRequest and the errors of the source."""
        key, filename = file.key, file.filename
        if not filename:
            raise FileNotFound("unknown path, use /files/<key>/<filename>")
        if "/" in filename:
            raise BadRequest("a file name must not contain a path", path=f"{key}/{filename}")
        try:
            return await self._files.answer(request, file)
        except FileNotListed:
            if (listed := await self._listed(key, filename)) == "no":
                raise
            if listed == "maybe" or request["query_string"] == _AGAIN.encode():
                raise FileUnreadable("the project page had to be fetched again") from None
            # A lock file leads to a file without its page. The client has to ask again, because
            # access control must check the file with the new page.
            headers = {"location": f"./{quote(filename)}?{_AGAIN}", "cache-control": "no-store"}
            return Response(None, 307, headers)
        except AccessDenied as error:
            # Signed links expire.
            if not self._renews_links or await self._listed(key, filename) == "no":
                raise
            try:
                return await self._files.answer(request, file)
            except FileNotListed:
                raise error from None
        except UpstreamUnavailable:
            found = await self._other_metadata(filename) if locks_all_files(request) else None
            if found is None:
                raise
            other = replace(file, key=found[0], filename=found[1])
            return naming_outage(await self._files.answer(request, other))

    async def _other_metadata(self, filename: str) -> tuple[str, str] | None:
        """Return the key and name of a stored metadata file that can replace a missing one."""
        wheel = filename.removesuffix(METADATA_SUFFIX)
        if wheel == filename or not (release := release_of(wheel)):
            return None
        # Tools read the metadata of any wheel of a release.
        with contextlib.suppress(ProjectNotFound):
            stored = PageRequest(release[0], Freshness.STORED, Purpose.INSTALL)
            for key, other in await self._wheels_of_release(stored, wheel):
                return key, other + METADATA_SUFFIX
        # Of releases for other platforms, `dpip prefetch` stores only metadata.
        with contextlib.suppress(DpipError):
            for key, other in await self._wheels_of_release(PageRequest(release[0]), wheel):
                if self._stored_metadata(key) is not None:
                    return key, other + METADATA_SUFFIX
        return None

    async def _wheels_of_release(self, request: PageRequest, wheel: str) -> list[tuple[str, str]]:
        """Return key and name of the wheels on a page that have the version of another."""
        project, version = await (await self._source.get(request)).decode(), version_in(wheel)
        wheels = (file for file in project.files if file.is_wheel)
        return [(file_key(f), f.filename) for f in wheels if version_in(f.filename) == version]

    async def _listed(self, key: str, filename: str) -> Literal["yes", "no", "maybe"]:
        """Fetch the project page of a file, and return whether it lists the file.

        After a power failure, clients may know pages that are lost here. If upstream is not
        reachable, the page may list any file.
        """
        release = release_of(filename.removesuffix(METADATA_SUFFIX))
        if release is None:
            return "no"
        try:
            page = await self._source.get(PageRequest(release[0], Freshness.CONFIRMED))
            project = await page.decode()
        except UpstreamUnavailable:
            return "no" if self._offline else "maybe"
        except DpipError:
            return "no"
        if key in file_keys(project.files):
            return "yes"
        return "maybe" if page.is_stale and not self._offline else "no"
