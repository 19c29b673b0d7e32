"""What answers package tools: pages, files, uploads and attestations."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from dpip.cache.files.hits import counting_hits
from dpip.node.endpoints.stored_files import StoredFiles
from dpip.node.relay.host_paths import HostPaths
from dpip.simple.server import FileServer, PageResponses, ProvenanceResponses, UploadServer

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.requests import Request

    from dpip.cache.files.files import Files
    from dpip.cache.files.provenance import ProvenanceStore
    from dpip.cache.files.traffic import Traffic
    from dpip.features.guard.policy import Guard
    from dpip.node.access.policy import View
    from dpip.node.index import Index
    from dpip.node.pages import Pages
    from dpip.node.relay.default_indexes import DefaultIndexes
    from dpip.settings import Settings
    from dpip.simple.server import FileHandler, ServeFile
    from dpip.store.stores import Stores


@dataclass(frozen=True, slots=True)
class PackageHandlers:
    """Builds each handler for the `View` of its callers."""

    settings: Settings
    stored: Stores
    index: Index
    own_pages: Pages
    files: Files
    provenances: ProvenanceStore
    guard: Guard
    defaults: DefaultIndexes
    traffic: Traffic
    is_owner: Callable[[Request], bool]

    def pages(self, view: View) -> PageResponses:
        """Build what answers `/simple/`."""
        return PageResponses(view.pages, self.own_pages.rendered)

    def archives(self, view: View) -> FileHandler:
        """Build what serves a file of the node's own index, behind the rule `Access.FILES`."""
        contents, metadata = self.stored.contents, self.stored.catalog.metadata
        server = FileServer(
            pages=view.pages,
            files=self.files,
            offline=self.settings.offline,
            stored_metadata=metadata,
        )
        stored = StoredFiles(server.answer, files=self.files, archives=contents, metadata=metadata)
        return counting_hits(stored.answer, self.traffic)

    def host_paths(self, serve_file: ServeFile, view: View) -> HostPaths:
        """Build what answers `/upstream/`. It hands requests for files to `serve_file`."""

        def may_pass_on(name: str) -> bool:
            return view.is_reader and self._is_unrestricted() and not self.index.is_closed(name)

        async def read_metadata(key: str, filename: str) -> bytes:
            is_open = view.is_reader and key not in self.stored.owner_files
            return await (self.files.any_metadata if is_open else view.files.metadata)(
                key, filename
            )

        return HostPaths(
            self.defaults,
            view.pages,
            self.stored.catalog,
            rendered=self.own_pages.rendered,
            serve_file=serve_file,
            read_metadata=read_metadata,
            is_private=self.index.is_private,
            may_pass_on=may_pass_on,
            is_owner=self.is_owner,
            for_readers=view.is_reader,
            check_name=partial(self.guard.check, ""),
        )

    def uploads(self) -> UploadServer:
        """Build what answers `/legacy/`."""
        stored, uploads = self.stored, self.own_pages.uploads
        scratch, limit = stored.contents.files.scratch, self.settings.max_file_size
        return UploadServer(stored.private, uploads, scratch, max_file_size=limit)

    def attestations(self, view: View) -> ProvenanceResponses:
        """Build what answers `/integrity/`."""
        of_uploads = self.stored.private.attestations if view.is_reader else lambda _: None
        return ProvenanceResponses(of_uploads, self.provenances.get)

    def _is_unrestricted(self) -> bool:
        # A rule that hides a file also holds for its host.
        has_rules = self.index.is_mirror or self.guard.policy.has_rules
        return not (self.settings.offline or has_rules)
