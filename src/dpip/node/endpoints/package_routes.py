"""The URLs for package tools: pages, files, uploads, attestations, and metadata for resolvers.

Applications that show project names exist twice: for readers, and for everybody else.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dpip.guard.serving import GuardedFiles
from dpip.mirror.pages.sources import PRIVATE
from dpip.node.access.private_packages import ProjectAccessControl, PublicPages
from dpip.node.endpoints.as_upstream import AsUpstream, UpstreamHosts
from dpip.node.http.mounts import LazyApplication
from dpip.node.peer_savings import counting_hits
from dpip.peers.downloads.serve_stored import StoredFiles
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.simple.server.integrity import IntegrityApplication
from dpip.simple.server.server import SimpleApplication

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.guard.serving import GuardedPages
    from dpip.mirror.files.files import Files
    from dpip.mirror.files.provenance import ProvenanceStore
    from dpip.mirror.files.traffic import Traffic
    from dpip.mirror.pages.pages import Pages
    from dpip.node.access.private_packages import PackageAccess
    from dpip.node.guarding import Guarding
    from dpip.node.http.mounts import Application
    from dpip.node.index import Index
    from dpip.node.stores import Stores
    from dpip.resolve.closure.protocol import Origin
    from dpip.settings import Settings
    from dpip.simple.repository import FileSource
    from dpip.simple.server.legacy_json import ReadMetadata

    Page = GuardedPages | PublicPages


def packages(
    settings: Settings,
    stored: Stores,
    index: Index,
    files: Files,
    *,
    access: PackageAccess,
    provenances: ProvenanceStore,
    guarding: Guarding,
    traffic: Traffic,
    hosts: UpstreamHosts,
) -> dict[str, Application]:
    """Build the applications by the first segment of their path."""
    readers = access.readers
    public_pages = PublicPages(guarding.pages, index.is_private)

    def by_caller(build: Callable[[Page], Application]) -> Application:
        full, public = (
            LazyApplication(lambda: build(guarding.pages)),
            LazyApplication(lambda: build(public_pages)),
        )
        return ProjectAccessControl(readers, full=full, public=public)

    def simple_server(pages: Page) -> SimpleApplication:
        return SimpleApplication(
            pages=pages,
            files=files,
            offline=settings.offline,
            stored_metadata=stored.catalog.metadata,
        )

    simple = ProjectAccessControl(
        readers, full=simple_server(guarding.pages), public=simple_server(public_pages)
    )
    serve_files = access.files(
        GuardedFiles(
            StoredFiles(
                simple, files=files, archives=stored.contents, metadata=stored.catalog.metadata
            ),
            guarding.guard,
        )
    )
    serve_files = counting_hits(serve_files, traffic)

    def as_upstream(pages: Page, read_metadata: ReadMetadata, *, for_readers: bool) -> Application:
        return AsUpstream(
            hosts,
            pages,
            stored.catalog,
            serve=serve_files,
            read_metadata=read_metadata,
            is_private=index.is_private,
            may_pass_on=lambda name: (
                for_readers and is_unrestricted() and not index.is_closed(name)
            ),
            check_name=partial(guarding.guard.check, ""),
        )

    def is_unrestricted() -> bool:
        # A rule that hides a file also holds for its host.
        return not (settings.offline or index.filtered.has_rules or guarding.policy.has_rules)

    def plain_upstream() -> str:
        is_only_source = index.routes().sources == {DEFAULT_SOURCE} and not index.following.indexes
        return index.upstream.url if is_only_source and is_unrestricted() else ""

    resolver = partial(
        _resolver, confirmed_at=stored.catalog.confirmed_at, plain_upstream=plain_upstream
    )
    return {
        "simple": simple,
        "files": serve_files,
        "packages": access.files(
            LazyApplication(lambda: _legacy_files(GuardedFiles(simple, guarding.guard)))
        ),
        "pypi": by_caller(_legacy_json),
        "upstream": ProjectAccessControl(
            readers,
            full=as_upstream(guarding.pages, files.any_metadata, for_readers=True),
            public=as_upstream(
                public_pages, access.public_files(files).metadata, for_readers=False
            ),
        ),
        "legacy": LazyApplication(lambda: _uploads(settings, stored, index)),
        "integrity": access.files(
            ProjectAccessControl(
                readers,
                full=IntegrityApplication(stored.private.attestations, provenances.get),
                public=IntegrityApplication(lambda _: None, provenances.get),
            )
        ),
        "resolve": ProjectAccessControl(
            readers,
            full=LazyApplication(lambda: resolver(guarding.pages, files, index.origin)),
            public=LazyApplication(
                lambda: resolver(
                    public_pages,
                    access.public_files(files),
                    partial(index.origin, for_reader=False),
                )
            ),
        ),
    }


def _legacy_files(simple: Application) -> Application:
    # Paths that mirroring programs still use.
    from dpip.simple.server.legacy_json import PackagesApplication

    return PackagesApplication(simple)


def _legacy_json(pages: Page) -> Application:
    from dpip.simple.server.legacy_json import LegacyJsonApplication

    return LegacyJsonApplication(pages)


def _uploads(settings: Settings, stored: Stores, index: Index) -> Application:
    from dpip.mirror.pages.uploads import PrivateUploads
    from dpip.simple.server.upload import UploadServer

    pages: Pages = index.sources.pages[PRIVATE]
    uploads = PrivateUploads(
        private=stored.private,
        archives=stored.contents.files,
        catalog=stored.catalog,
        pages=pages,
        on_route_change=index.routes.reload,
        private_files=index.private_files,
    )
    return UploadServer(
        stored.private, uploads, stored.contents.files.scratch, max_file_size=settings.max_file_size
    )


def _resolver(
    pages: Page,
    files: FileSource,
    origin: Callable[[str, str], Origin | None],
    *,
    confirmed_at: Callable[[str], float],
    plain_upstream: Callable[[], str],
) -> Application:
    # Without a builder: a node never runs code from an index. Clients build sdists themselves.
    from dpip.resolve.closure.server import ClosureApplication

    return ClosureApplication(
        pages=pages,
        files=files,
        validator=pages.validator,
        origin=origin,
        confirmed_at=confirmed_at,
        plain_upstream=plain_upstream,
    )
