"""The applications for package tools: pages, files, uploads and attestations."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from dpip.ipc.relay_protocol import INDEX_FOR_LOCKS
from dpip.node.endpoints.as_upstream import AsUpstream
from dpip.node.endpoints.stored_files import StoredFiles, counting_hits
from dpip.simple.server.integrity import IntegrityApplication
from dpip.simple.server.server import SimpleApplication
from dpip.simple.server.upload import UploadServer

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.guard.policy import Guard
    from dpip.index.files.files import Files
    from dpip.index.files.provenance import ProvenanceStore
    from dpip.index.files.traffic import Traffic
    from dpip.node.access.policy import View
    from dpip.node.endpoints.as_upstream import UpstreamHosts
    from dpip.node.http.mounts import Application
    from dpip.node.index import Index
    from dpip.settings import Settings
    from dpip.simple.server.asgi import Scope
    from dpip.store.stores import Stores


@dataclass(frozen=True, slots=True)
class PackageApplications:
    """Builds each application for the `View` of its callers."""

    settings: Settings
    stored: Stores
    index: Index
    files: Files
    provenances: ProvenanceStore
    guard: Guard
    hosts: UpstreamHosts
    traffic: Traffic
    is_owner: Callable[[Scope], bool]

    def pages(self, view: View) -> Application:
        """Build `/simple/`."""
        return SimpleApplication(
            pages=view.pages,
            files=self.files,
            offline=self.settings.offline,
            stored_metadata=self.stored.catalog.metadata,
        )

    def archives(self, view: View) -> Application:
        """Build `/files/`."""
        contents, metadata = self.stored.contents, self.stored.catalog.metadata
        served = StoredFiles(
            self.pages(view), files=self.files, archives=contents, metadata=metadata
        )
        return counting_hits(served, self.traffic)

    def as_upstream(self, serve_files: Application, view: View) -> Application:
        """Build `/upstream/`, which hands requests for files to `serve_files`."""

        def may_pass_on(name: str) -> bool:
            return view.is_reader and self._is_unrestricted() and not self.index.is_closed(name)

        def may_see_urls(scope: Scope) -> bool:
            # Plain `pip lock` writes the URLs of files, and never has the owner's token.
            is_for_lock = view.is_reader and scope["path"].startswith(INDEX_FOR_LOCKS)
            return is_for_lock or self.is_owner(scope)

        async def read_metadata(key: str, filename: str) -> bytes:
            is_open = view.is_reader and key not in self.stored.owner_files
            return await (self.files.any_metadata if is_open else view.files.metadata)(
                key, filename
            )

        return AsUpstream(
            self.hosts,
            view.pages,
            self.stored.catalog,
            serve=serve_files,
            read_metadata=read_metadata,
            is_private=self.index.is_private,
            may_pass_on=may_pass_on,
            may_see_urls=may_see_urls,
            check_name=partial(self.guard.check, ""),
        )

    def uploads(self, _: View) -> Application:
        """Build `/legacy/`."""
        stored, uploads = self.stored, self.index.uploads
        scratch, limit = stored.contents.files.scratch, self.settings.max_file_size
        return UploadServer(stored.private, uploads, scratch, max_file_size=limit)

    def attestations(self, view: View) -> Application:
        """Build `/integrity/`."""
        of_uploads = self.stored.private.attestations if view.is_reader else lambda _: None
        return IntegrityApplication(of_uploads, self.provenances.get)

    def _is_unrestricted(self) -> bool:
        # A rule that hides a file also holds for its host.
        has_rules = self.index.filtered.has_rules or self.guard.policy.has_rules
        return not (self.settings.offline or has_rules)
