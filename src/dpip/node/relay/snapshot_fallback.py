"""Answers from snapshots for a host that cannot be reached.

A lock file names the index of the machine on which it was made, and behind an air gap that index
does not exist. The layers of the node's index say which files the user has brought for this case.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.node.relay.link_pages import page_of_snapshots
from dpip.simple.names import possible_projects, project_from_filename
from dpip.simple.server import naming_outage, page_request
from dpip.store.catalog.url_contents import LINKS, release_name
from dpip.tools.uv_pythons import PythonArchive

if TYPE_CHECKING:
    from collections.abc import Sequence

    from starlette.responses import Response

    from dpip.node.index.index import FallbackFiles, UpstreamLayer
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.host_paths import HostPaths
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.simple.page import PageSource


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotFallback:
    """Serves pages and files of snapshots. None means that they have none, or the host is up.

    The argument `own` is the node's own index, as the caller may see it.
    """

    layers: Sequence[UpstreamLayer]
    pages: PageSource
    connections: ToolConnections

    async def file(self, request: ToolRequest, own: HostPaths) -> Response | None:
        """Return the file of a snapshot that has the requested name."""
        location = request.location
        archive = request.archive_name
        if request.context.is_direct or PythonArchive.parse(archive):
            archive = release_name(request.url)
            location = f"{location.rpartition('/')[0]}/{archive}"
        files: FallbackFiles = frozenset()
        for name in possible_projects(archive):
            files |= await self._files_of(name)
        if all(filename != archive for filename, _ in files) or await self._has_host(request):
            return None
        return naming_outage(await own.answer(request.http, location, files))

    async def page(self, request: ToolRequest, name: str, own: HostPaths) -> Response | None:
        """Return a page with the files that snapshots have of a project, or of all for LINKS."""
        files = await self._files_of(name)
        if not files or await self._has_host(request):
            return None
        if name == LINKS:
            return naming_outage(page_of_snapshots(await self._without_displacing(request, files)))
        location = own.location_of_page(name)
        return naming_outage(await own.answer(request.http, location, files))

    async def private_page(
        self, request: ToolRequest, name: str, own: HostPaths
    ) -> Response | None:
        """Return the same for an extra index that is not asked, because the name is private.

        It may be the very index from which the package went into a snapshot. If that can be
        reached, only a lock file with the package's hash shows this. If it cannot, a hash is not
        required, because builds and unlocked projects have none. The files are still those of the
        name's one source, and the command warns that a new lock file may name the wrong index.
        """
        files = await self._files_of(name)
        if files and await self._has_host(request):
            files = frozenset(file for file in files if file[1] in request.locked.hashes)
        return await own.answer(request.http, own.location_of_page(name), files) if files else None

    async def _has_host(self, request: ToolRequest) -> bool:
        """Return whether the host is reachable. Then its own answer counts, even if that is 404."""
        await self.connections.look_again(request)
        if self.connections.is_down(request):
            return False
        return await self.connections.health(request).accepts_connections()

    async def _files_of(self, name: str) -> FallbackFiles:
        files: FallbackFiles = frozenset()
        for layer in self.layers:
            # A page of --find-links may list any project.
            for each in await layer.fallback_names() if name == LINKS else [name]:
                files |= await layer.fallback_files(each)
        return files

    async def _without_displacing(
        self, request: ToolRequest, files: FallbackFiles
    ) -> FallbackFiles:
        """Return those files of snapshots that their project's page offers without a warning.

        Tools choose among the files of `--find-links` and of their index together.
        """

        async def offered(name: str) -> FallbackFiles:
            try:
                page = await self.pages.get(page_request(request.http, name))
            except DpipError:
                return frozenset()
            listed = (await page.decode()).files
            usable = (file for file in listed if file.yanked is None or page.is_outage)
            return files.intersection((file.filename, file.sha256) for file in usable)

        names = {project_from_filename(filename) for filename, _ in files}
        return frozenset().union(*await asyncio.gather(*map(offered, filter(None, names))))
