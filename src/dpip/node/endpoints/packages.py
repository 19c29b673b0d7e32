"""What answers package tools: pages, files and attestations."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.base.handlers.requests import header
from dpip.cache.files.hits import counting_hits
from dpip.node.access.sessions import has_token
from dpip.node.endpoints.stored_files import StoredFiles
from dpip.node.extended_pages import ExtendedPages
from dpip.node.private_index import PrivateIndex, require_login
from dpip.node.relay.files_by_hash import DigestUrls, PublicIndexFiles
from dpip.node.relay.host_paths import HostPaths
from dpip.simple.server import FileServer, PageResponses, ProvenanceResponses, locks_all_files

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.node.access.policy import Endpoint, View
    from dpip.node.core import NodeCore
    from dpip.node.rules import ReleaseRules
    from dpip.simple.page import PageSource
    from dpip.simple.server import FileHandler, ServeFile


@dataclass(frozen=True, slots=True)
class PackageHandlers:
    """Builds each handler for the `View` of its callers."""

    core: NodeCore
    rules: ReleaseRules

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

    def host_paths(self, serve_file: ServeFile, view: View) -> HostPaths:
        """Build what answers `/upstream/`. It hands requests for files to `serve_file`."""
        core = self.core
        return HostPaths(
            core.defaults,
            view.pages,
            core.stored.catalog,
            _RulesOfView(core, self.rules, view),
            routes=core.index.routes,
            rendered=core.pages.rendered,
            serve_file=serve_file,
            public_files=PublicIndexFiles(
                self.digest_urls(),
                core.index,
                core.pages,
                self.rules,
                files=core.files,
                traffic=core.traffic,
            ),
        )

    def digest_urls(self) -> DigestUrls:
        """Build what finds the files of the public index without their pages."""
        core = self.core
        return DigestUrls(core.index, core.defaults, core.stored, self.rules)

    def attestations(self) -> ProvenanceResponses:
        """Build what answers for the provenance of downloaded files."""
        return ProvenanceResponses(lambda _: None, self.core.provenances.get)


@dataclass(frozen=True, slots=True)
class _RulesOfView:
    """The `HostRules` for the callers of a view."""

    core: NodeCore
    rules: ReleaseRules
    view: View

    @property
    def for_readers(self) -> bool:
        return self.view.is_reader

    def is_owner(self, request: Request) -> bool:
        return has_token(self.core.owner, request)

    def is_private(self, name: str) -> bool:
        return self.core.index.is_private(name)

    def may_pass_on(self, name: str) -> bool:
        index = self.core.index
        if not self.view.is_reader or self.core.settings.offline:
            return False
        # A rule that hides a file also holds for its host.
        if self.rules.has_any or any(layer.hides_files for layer in index.layers):
            return False
        return not index.is_closed(name)

    async def check_filename(self, filename: str) -> None:
        await self.rules.check_file("", filename)

    async def metadata(self, key: str, filename: str) -> bytes:
        if self.view.is_reader and key not in self.core.stored.owner_files:
            return await self.core.files.any_metadata(key, filename)
        await self.core.access.require_visible(key, filename, is_reader=self.view.is_reader)
        return await self.core.files.metadata(key, filename)
