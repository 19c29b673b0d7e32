"""Serves a file, and turns to the page of its project if the file cannot be had as it is listed.

The node knows a file only from a stored page: that is where it has the URL from. Mostly the client
has just read that page, and `file_responses.py` does all the work. Three failures can be mended:

1. No stored page lists the file. The client has its link from a lock file, or from a page that the
   node has lost in a power failure. The page is fetched, and the client asks again.
2. The host refuses the link. Signed links expire, so the page is fetched for a new one.
3. The host is down, and a tool that writes a lock file wants the metadata of a wheel. It gets that
   of another wheel of the release.

The status of an error matters: installers take a 404 for final, and try again after a 5xx. So a
file is "not found" only if the page cannot be expected to list it.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import quote

from starlette.responses import Response

from dpip.base.errors import DpipError
from dpip.simple.codecs.rendering import file_key, file_keys
from dpip.simple.filenames import release_of
from dpip.simple.names import version_in
from dpip.simple.page import Freshness, PageRequest, Purpose
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    FileNotListed,
    FileUnreadable,
    ProjectNotFound,
    UpstreamUnavailable,
)
from dpip.simple.server.file_responses import METADATA_SUFFIX, file_response
from dpip.simple.server.large_metadata import LargeMetadata
from dpip.simple.server.page_responses import naming_outage
from dpip.simple.server.user_agents import agent_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.requests import Request

    from dpip.simple.model import File
    from dpip.simple.page import Page
    from dpip.simple.repository import FileSource
    from dpip.simple.server.file_responses import RequestedFile
    from dpip.simple.server.page_workers import PageWorkers

_AGAIN = "again"
"""The query of a request for a file whose page has just been fetched."""


@dataclass(slots=True, kw_only=True)
class FileServer:
    """Serves the files of an index, without access control."""

    files: FileSource
    """Finds stored files, and downloads the others."""
    get_page: Callable[[PageRequest], Awaitable[Page]]
    """Returns a project's page, which is read again if a file is not listed."""
    workers: PageWorkers
    """Searches that page."""
    offline: bool = False
    """Whether the node runs without asking its indexes."""
    has_metadata: Callable[[str, str], bool] = lambda _key, _filename: False
    """Returns whether the metadata of the file with a key and a name needs no download."""
    is_in_catalog: Callable[[str, str], bool] = lambda _key, _filename: False
    """Returns whether the catalog knows a file by its key and name, whatever `get_page` lists.

    A release in cooldown is left out of pages, but is served to a lock file that has its hash.
    """
    large_metadata: LargeMetadata = field(default_factory=LargeMetadata)
    """A caller that makes a server for each request passes the same one to all."""
    renews_links: bool = True
    """Whether a download that is refused is tried again with the link on a new page.

    The relay turns that off: a tool behind the proxy has named the link itself.
    """

    async def answer(self, request: Request, file: RequestedFile) -> Response:
        """Return a file. Raises FileNotFound, BadRequest and the errors of the source.

        `request` may be conditional, or ask for a range.
        """
        key, filename = file.key, file.filename
        if not filename:
            raise FileNotFound("unknown path, use /files/<key>/<filename>")
        try:
            return await file_response(self.files, request, file, self.large_metadata)
        except FileNotListed:
            if not await self._is_on_current_page(request, key, filename):
                raise
            # A second redirect could become a loop.
            if request["query_string"] == _AGAIN.encode():
                # A 500, so that the installer tries again.
                raise FileUnreadable("the project page had to be fetched again") from None
            # The file is not sent at once. The client has to ask again, because access control
            # must check the file with the new page.
            headers = {"location": f"./{quote(filename)}?{_AGAIN}", "cache-control": "no-store"}
            return Response(None, 307, headers)
        except AccessDenied:
            # The link on the stored page may have a signature that has expired.
            if not self.renews_links:
                raise
            try:
                if await self._is_on_current_page(request, key, filename):
                    return await file_response(self.files, request, file, self.large_metadata)
            except (FileNotListed, UpstreamUnavailable):
                pass  # The refusal is what went wrong, and these would hide it.
            raise
        except UpstreamUnavailable:
            # During an outage, installers are offered only the files that can be served. Tools
            # that lock are offered all files of a release, and may ask for the metadata of any.
            # No archive can stand in for another.
            if not (file.is_metadata and agent_of(request).locks_all_files):
                raise
            if (wheel := await self._other_wheel(file.archive_name)) is None:
                raise
            other = replace(file, key=file_key(wheel), filename=wheel.filename + METADATA_SUFFIX)
            stand_in = await file_response(self.files, request, other, self.large_metadata)
            # The tool must ask again after the outage: the wheels may have other dependencies.
            stand_in.headers["cache-control"] = "no-cache"
            return naming_outage(stand_in)

    async def _other_wheel(self, wheel: str) -> File | None:
        """Return a wheel whose stored metadata can replace the missing one of another."""
        release = release_of(wheel)
        if release is None:
            return None
        # Tools take the metadata of one wheel for that of the release. First choice is a wheel on
        # the page of stored files, which does not exist if the project has none.
        with contextlib.suppress(ProjectNotFound):
            stored = PageRequest(release[0], Freshness.STORED, Purpose.INSTALL)
            for other in await self._wheels_of_release(stored, wheel):
                return other
        # Of releases for other platforms, `dpip prefetch` stores only metadata. These are on the
        # complete page. If that cannot be had, the caller reports the outage.
        with contextlib.suppress(DpipError):
            for other in await self._wheels_of_release(PageRequest(release[0]), wheel):
                if self.has_metadata(file_key(other), other.filename):
                    return other
        return None

    async def _wheels_of_release(self, request: PageRequest, wheel: str) -> list[File]:
        """Return the wheels on a page that have the version of another."""
        project, version = await (await self.get_page(request)).decode(), version_in(wheel)
        return [f for f in project.files if f.is_wheel and version_in(f.filename) == version]

    async def _is_on_current_page(self, request: Request, key: str, filename: str) -> bool:
        """Fetch the project page of a file, and return whether it lists the file.

        Raises UpstreamUnavailable in an outage, which may end before the installer's next attempt.
        A node that is offline will not ask the index then either.
        """
        archive = filename.removesuffix(METADATA_SUFFIX)
        if (release := release_of(archive)) is None:
            # Only the name of a wheel or an sdist says which page to fetch.
            return False
        try:
            page = await self.get_page(PageRequest(release[0], Freshness.CONFIRMED))
            is_listed = await self.workers.run(request, page, partial(_lists, page, key))
        except DpipError as error:
            if isinstance(error, UpstreamUnavailable) and not self.offline:
                raise
            # For example, the index has no such project.
            return False
        if is_listed or self.is_in_catalog(key, archive):
            return True
        if page.is_stale and not self.offline:
            # This is an old copy, and the file may be newer.
            message = f"{archive} is not stored, and its index does not answer"
            raise UpstreamUnavailable(message, retry_after=0)
        return False


def _lists(page: Page, key: str) -> bool:
    return key in file_keys(page.content.project.files)
