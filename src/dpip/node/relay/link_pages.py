"""Pages of `--find-links`, and the files on them.

Such a page takes the way of any other (`pages.py`), but lists files of many projects. So it has a
filter of its own, which knows blocks and outages, but no cooldown. Its files are served as if the
command had named their URLs (`files/direct_urls.py`), with the hashes on the page.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import quote

from msgspec import structs
from starlette.responses import Response

from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root
from dpip.cache.pages.available import UNAVAILABLE, YANK_REASON
from dpip.simple.codecs import encode_html_page
from dpip.simple.filenames import release_of
from dpip.simple.model import File, Project, with_files
from dpip.simple.page import Purpose, StepReason
from dpip.store.catalog.url_contents import (
    LINKS,
    last_content,
    storable_url,
    stored_links,
    url_digest,
)

if TYPE_CHECKING:
    from dpip.cache.pages.writes import PageWrites
    from dpip.node.index.index import FallbackFiles
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.simple.page import Page, PageRequest, PageResponse
    from dpip.store.catalog.catalog import Catalog


class LinkPages:
    """Reads the stored pages of `--find-links`. It is also their `PageFilter`."""

    def __init__(self, rules: ReleaseRules, catalog: Catalog, writes: PageWrites) -> None:
        self._rules = rules
        self._catalog = catalog
        self._writes = writes

    async def as_direct_request(self, request: ToolRequest) -> ToolRequest:
        """Return a request for a file of `--find-links` as if the command had named its URL.

        The hash in the link becomes the command's. Any other request is returned unchanged.
        """
        context = request.context
        if context.is_direct or not context.link_pages or request.is_metadata:
            return request
        if request.url in context.link_pages:
            # A page may link to itself, or to another one of the command.
            return request
        # The tool may have got the page a moment ago, before it was stored.
        await self._writes.finish(LINKS)
        sha256 = await asyncio.to_thread(self._listed_hash, request)
        if sha256 is None:
            return request
        direct = context._replace(is_direct=True, sha256=context.sha256 or sha256, read_from=())
        return replace(request, context=direct, is_from_link_page=True)

    def _listed_hash(self, request: ToolRequest) -> str | None:
        """Return the SHA-256 in the link to a URL, or an empty string; None if there is no link."""
        wanted = url_digest(storable_url(request.url))
        for url in request.context.link_pages:
            verify_tls = request.for_page(url).verify_tls
            index = stored_links(self._catalog, url, verify_tls=verify_tls)
            page = index.project(LINKS) if index else None
            for file in page.files if page else ():
                is_candidate = file.filename == request.filename and index_root(file.url)
                if is_candidate and url_digest(storable_url(file.url)) == wanted:
                    return file.sha256 or ""
        return None

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return a page without blocked releases; during an outage, with stored files only."""
        response = page.content.response
        if response is not None and not is_storable(response):
            return page  # it is left to its host
        if self._rules.has_any and (blocked := await self._blocked(await page.decode())):
            why = StepReason("blocked", "its release is blocked", "see `dpip rules`")
            page = page.filtered(lambda project: _without(project, blocked), object(), why)
            page = replace(page, withheld=tuple(f"{name} (blocked)" for name in sorted(blocked)))
        if not page.is_outage:
            return page
        return page.filtered(
            lambda project: self._available(project, request.purpose), object(), UNAVAILABLE
        )

    async def _blocked(self, project: Project) -> set[str]:
        """Return the names of the files of blocked releases.

        A page may have ten thousand files, so a release is passed over if its first one is not
        blocked. A block of just another one is noticed when that is requested.
        """
        allowed, blocked = set[object](), set[str]()
        for name, url in ((file.filename, file.url) for file in project.files):
            release = release_of(name) or name
            if release not in allowed:
                try:
                    await self._rules.check_filename(name, url)
                    allowed.add(release)
                except DpipError:
                    blocked.add(name)
        return blocked

    def _available(self, project: Project, purpose: Purpose) -> Project:
        # Without their metadata files, tools read the stored wheels.
        files = [structs.replace(file, core_metadata=None) for file in project.files]
        stored = [file for file in files if self._is_stored(file)]
        if purpose is not Purpose.LOCK:
            return with_files(project, stored)
        # A lock file must keep the files for other platforms.
        usable = {release_of(file.filename) for file in stored}
        marked = (
            file
            if release_of(file.filename) in usable
            else structs.replace(file, yanked=file.yanked or YANK_REASON)
            for file in files
        )
        return with_files(project, marked)

    def _is_stored(self, file: File) -> bool:
        if file.sha256:
            return self._catalog.is_stored(file.sha256)
        # Whether an unverified copy will do is decided when the file is requested.
        is_valid = index_root(file.url) is not None
        return is_valid and last_content(self._catalog, file.url, verify_tls=False) is not None


def _without(project: Project, names: set[str]) -> Project:
    return with_files(project, (file for file in project.files if file.filename not in names))


def is_storable(response: PageResponse) -> bool:
    """Return whether a response is a page that the node can read, or a refusal without a secret."""
    if response.status == 200:
        return response.content_type.endswith(("html", "json"))
    # A redirect may lead to a signed URL.
    return "?" not in response.headers.get("location", "")


def page_of_snapshots(files: FallbackFiles) -> Response:
    """Return a page of `--find-links` with the files of snapshots, as if they were beside it."""
    links = (
        File(filename, quote(filename), {"sha256": sha256} if sha256 else {})
        for filename, sha256 in sorted(files, key=str)
    )
    body = encode_html_page(Project(LINKS, tuple(links)))
    return Response(body, 200, {"content-type": "text/html", "cache-control": "no-store"})
