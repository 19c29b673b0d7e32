"""What answers package tools: pages, files and attestations."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.base.handlers.requests import header
from dpip.cache.files.hits import counting_hits
from dpip.node.endpoints.stored_files import StoredFiles
from dpip.node.extended_pages import ExtendedPages
from dpip.node.private_index import PrivateIndex, require_login
from dpip.simple.server import FileServer, PageResponses, ProvenanceResponses, locks_all_files

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.node.access.policy import Endpoint, View
    from dpip.node.core import NodeCore
    from dpip.simple.page import PageSource
    from dpip.simple.server import FileHandler


@dataclass(frozen=True, slots=True)
class PackageHandlers:
    """Builds each handler for the `View` of its callers."""

    core: NodeCore

    def pages(self, view: View) -> PageResponses:
        """Build what answers `/simple/`."""
        return PageResponses(view.pages, self.core.pages.rendered, with_placeholders=True)

    def project_pages(self, view: View) -> Endpoint:
        """Build what answers `/simple/<name>`."""
        plain = self.pages(view)
        rendered = self.core.pages.rendered
        extended = PageResponses(self._with_uploads(view), rendered, with_placeholders=True)

        async def answer(request: Request, name: str) -> Response:
            # uv writes down the index that it has asked. Other tools that lock may have this one
            # as a mirror, as poetry does with its plugin, and then name the public index.
            is_uv = (header(request, b"user-agent") or "").startswith("uv/")
            pages = extended if is_uv or not locks_all_files(request) else plain
            return await pages.project(request, name)

        return answer

    def private_index(self, view: View) -> Endpoint:
        """Build what answers `/private/`."""
        if not view.is_reader:
            return require_login
        return PrivateIndex(self.core.pages, self.core.index.routes).answer

    def _with_uploads(self, view: View) -> PageSource:
        return ExtendedPages(view.pages, self.core.index.routes) if view.is_reader else view.pages

    def archives(self, view: View) -> FileHandler:
        """Build what serves a file of the node's own index, behind the rule `Access.FILES`."""
        contents, metadata = self.core.stored.contents, self.core.stored.catalog.metadata
        server = FileServer(
            pages=self._with_uploads(view),
            files=self.core.files,
            offline=self.core.settings.offline,
            stored_metadata=metadata,
        )
        stored = StoredFiles(
            server.answer, files=self.core.files, archives=contents, metadata=metadata
        )
        return counting_hits(stored.answer, self.core.traffic)

    def attestations(self) -> ProvenanceResponses:
        """Build what answers for the provenance of downloaded files."""
        return ProvenanceResponses(lambda _: None, self.core.provenances.get)
