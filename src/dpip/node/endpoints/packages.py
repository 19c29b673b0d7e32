"""What answers package tools: pages, files and attestations."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from dpip.cache.files.hits import counting_hits
from dpip.node.endpoints.stored_files import StoredFiles
from dpip.node.relay.host_paths import HostPaths
from dpip.simple.server import FileServer, PageResponses, ProvenanceResponses

if TYPE_CHECKING:
    from collections.abc import Callable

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
    is_owner: Callable[[Request], bool]

    def pages(self, view: View) -> PageResponses:
        """Build what answers `/simple/`."""
        return PageResponses(view.pages, self.core.pages.rendered)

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

        def may_pass_on(name: str) -> bool:
            return (
                view.is_reader and self._is_unrestricted() and not self.core.index.is_closed(name)
            )

        async def read_metadata(key: str, filename: str) -> bytes:
            is_open = view.is_reader and key not in self.core.stored.owner_files
            return await (self.core.files.any_metadata if is_open else view.files.metadata)(
                key, filename
            )

        return HostPaths(
            self.core.defaults,
            view.pages,
            self.core.stored.catalog,
            rendered=self.core.pages.rendered,
            serve_file=serve_file,
            read_metadata=read_metadata,
            is_private=self.core.index.is_private,
            may_pass_on=may_pass_on,
            is_owner=self.is_owner,
            for_readers=view.is_reader,
            check_name=partial(self.rules.check_file, ""),
        )

    def attestations(self) -> ProvenanceResponses:
        """Build what answers for the provenance of downloaded files."""
        return ProvenanceResponses(lambda _: None, self.core.provenances.get)

    def _is_unrestricted(self) -> bool:
        # A rule that hides a file also holds for its host.
        has_rules = self.rules.has_any or any(layer.hides_files for layer in self.core.index.layers)
        return not (self.core.settings.offline or has_rules)
