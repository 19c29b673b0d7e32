"""What answers package tools: pages, files and attestations."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from starlette.responses import Response

from dpip.base.handlers.responses import uncached
from dpip.cache.files.hits import counting_hits
from dpip.node.index.extended_pages import ExtendedPages
from dpip.node.index.private_index import PrivateIndex, require_credentials
from dpip.node.relay.verification import require_verified
from dpip.simple.names import normalize
from dpip.simple.repository import UploadLost
from dpip.simple.server import FileServer, agent_of, provenance_of_download
from dpip.tools.poetry import POETRY

if TYPE_CHECKING:
    from starlette.requests import Request

    from dpip.node.access.policy import Endpoint, View
    from dpip.node.core import NodeCore
    from dpip.simple.page import PageSource
    from dpip.simple.server import FileHandler, RequestedFile


@dataclass(frozen=True, slots=True)
class PackageHandlers:
    """Builds each handler for the `View` of its callers."""

    core: NodeCore

    def project_pages(self, view: View) -> Endpoint:
        """Build what answers `/simple/`."""
        extended = self._with_uploads(view)

        async def answer(request: Request, name: str) -> Response:
            # uv writes down the index that it has asked. Other tools that lock may have this one
            # as a mirror, as poetry does with its plugin, and then name the public index.
            agent = agent_of(request)
            if agent.tool is POETRY and self.core.stored.home.setup_record.exists():
                # `dpip setup` has put this index in the place of PyPI, which poetry would verify.
                project = normalize(name.removesuffix("/"))
                await require_verified(self.core.index, project, request, is_reader=view.is_reader)
            takes_uploads = agent.locks_the_asked_index or not agent.locks_all_files
            pages = extended if takes_uploads else view.pages
            return await self.core.pages.rendered.answer(pages, request, name)

        return answer

    def private_index(self, view: View) -> Endpoint:
        """Build what answers `/private/`."""
        if not view.is_reader:
            return require_credentials
        pages = self.core.pages
        return partial(pages.rendered.answer, PrivateIndex(pages, self.core.index.routes))

    def _with_uploads(self, view: View) -> PageSource:
        return ExtendedPages(view.pages, self.core.index.routes) if view.is_reader else view.pages

    def archives(self, view: View) -> FileHandler:
        """Build what serves a file of the node's own index, behind the rule `Access.FILES`."""
        server = FileServer(
            get_page=self._with_uploads(view).get,
            workers=self.core.pages.workers,
            files=self.core.files,
            offline=self.core.settings.offline,
            has_metadata=self.core.files.metadata_files.has_metadata,
            is_in_catalog=lambda key, name: self.core.files.find_record(key, name) is not None,
        )

        async def answer(request: Request, file: RequestedFile) -> Response:
            if self.core.index.private_files.is_private(file.key):
                try:
                    await self.core.losses.require_intact(file.key)
                except UploadLost:
                    # Without the metadata, a resolver may choose an older release in silence.
                    read = self.core.stored.state.metadata_of_wheel
                    if file.is_metadata and (metadata := await asyncio.to_thread(read, file.key)):
                        return uncached(metadata, "application/octet-stream")
                    raise
            # `Cache-Control: only-if-cached` gets a stored file, or 504 (RFC 9111, 5.2.1.7).
            if file.only_stored and not await asyncio.to_thread(self._is_stored, file):
                return Response(None, 504)
            return await server.answer(request, file)

        return counting_hits(answer, self.core.traffic)

    def _is_stored(self, file: RequestedFile) -> bool:
        """Return whether a file can be served without a request to another server."""
        if self.core.files.whole(file.key, file.archive_name) is not None:
            return True
        if file.is_metadata:
            return self.core.files.metadata_files.has_metadata(file.key, file.archive_name)
        return self.core.stored.contents.find(file.key) is not None

    def attestations(self, _view: View) -> Endpoint:
        """Build what answers for the provenance of downloaded files."""
        return partial(provenance_of_download, self.core.provenances.get)
