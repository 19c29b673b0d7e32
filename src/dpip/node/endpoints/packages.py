"""What answers package tools: pages, files and attestations."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.cache.files.hits import counting_hits
from dpip.node.access.sessions import has_token
from dpip.node.endpoints.stored_files import StoredFiles
from dpip.node.relay.files_by_hash import DigestUrls, PublicIndexFiles
from dpip.node.relay.host_paths import HostPaths
from dpip.simple.server import FileServer, PageResponses, ProvenanceResponses

if TYPE_CHECKING:
    from starlette.requests import Request

    from dpip.node.access.policy import View
    from dpip.node.core import NodeCore
    from dpip.node.rules import ReleaseRules
    from dpip.simple.server import FileHandler, ServeFile


@dataclass(frozen=True, slots=True)
class PackageHandlers:
    """Builds each handler for the `View` of its callers."""

    core: NodeCore
    rules: ReleaseRules

    def pages(self, view: View) -> PageResponses:
        """Build what answers `/simple/`."""
        return PageResponses(view.pages, self.core.pages.rendered, with_placeholders=True)

    def archives(self, view: View) -> FileHandler:
        """Build what serves a file of the node's own index, behind the rule `Access.FILES`."""
        contents, metadata = self.core.stored.contents, self.core.stored.catalog.metadata
        server = FileServer(
            pages=view.pages,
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
        # The files of the view check whether this one is private.
        return await self.view.files.metadata(key, filename)
