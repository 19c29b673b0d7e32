"""Accept uploads: store the archive, then the private record, then the page.

If the process is killed in between, at most an unlisted archive remains. A name with a private
record is always private (`State.routing_table`), so no crash can open a private name to the
upstream index.
"""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from dpip.home import disk_errors
from dpip.http.urls import without_credentials
from dpip.ipfs.unixfs.importer import FileHasher
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, Routes
from dpip.simple.server.upload import FileExists, UploadForbidden
from dpip.store.catalog.catalog import ArchiveRecord

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from dpip.index.files.restricted_files import PrivateFiles
    from dpip.index.pages.pages import Pages
    from dpip.ipfs.disk.archive_store import ArchiveStore
    from dpip.simple.server.upload import Upload
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.private_packages import PrivatePackages

READ_SIZE = 2**20


class PrivateUploads:
    """Stores verified uploads. `on_route_change` applies the new routing table."""

    def __init__(
        self,
        *,
        private: PrivatePackages,
        archives: ArchiveStore,
        catalog: Catalog,
        pages: Pages,
        on_route_change: Callable[[], None],
        private_files: PrivateFiles,
    ) -> None:
        self._private = private
        self._archives = archives
        self._catalog = catalog
        self._pages = pages
        self._on_route_change = on_route_change
        self._private_files = private_files

    async def accept(self, upload: Upload) -> None:
        """Store and list an upload durably. Raises FileExists and UploadForbidden."""
        name = upload.distribution.name
        self._check_source(name, is_named=upload.is_named)
        now = datetime.now(UTC)
        self._private_files.add([upload.sha256])
        is_new = await asyncio.to_thread(self._store_and_list, upload, now)
        # The owner may have downloaded the same file from the index that it is moving from.
        self._private_files.owner_files.discard(upload.sha256)
        if is_new:
            self._on_route_change()
            await self._pages.refresh(name)

    def _check_source(self, name: str, *, is_named: bool) -> None:
        """Raise UploadForbidden if the project has another source.

        Only local data is checked: a request to upstream would reveal the name.
        """
        routes = Routes.from_patterns(self._private.routes())
        source, is_ours = routes.source_of(name), self._private.has_project(name)
        if source == PRIVATE:
            return
        if name in routes.names or (source != DEFAULT_SOURCE and not is_ours):
            raise UploadForbidden(
                f"{name!r} is routed to {without_credentials(source)}",
                hint=f"run `dpip route set {name} private` first",
            )
        page = self._catalog.page_record(name)
        is_served = page is not None and not page.absent and page.source != PRIVATE
        if is_served and not is_ours and not is_named:
            raise UploadForbidden(
                f"{name!r} exists on the upstream index, and an upload would replace it",
                hint=f"to replace it, run `dpip route set {name} private`, or use a token created"
                f" with `--project {name}`",
            )

    def _store_and_list(self, upload: Upload, now: datetime) -> bool:
        """Store and list an upload; return whether it is new. A refused archive is deleted."""
        is_new_archive = self._store(upload, now.timestamp())
        try:
            new = self._private.add_file(upload, now.strftime("%Y-%m-%dT%H:%M:%S.%fZ"))
        except FileExists:
            if is_new_archive and not self._private.has_file(upload.sha256):
                self._catalog.drop_archive(upload.sha256).result()
                self._archives.delete(upload.sha256)
            raise
        return new

    def _store(self, upload: Upload, now: float) -> bool:
        """Store the archive; return whether it is new."""
        filename = upload.distribution.filename
        stored = self._archives.find(upload.sha256, filename)
        if stored is not None and stored.size == upload.size:
            return False
        cid = _cid_of(upload.path)
        with disk_errors(upload.path):
            self._archives.put(upload.path, upload.sha256, filename)
        self._catalog.put_archive(
            ArchiveRecord(upload.sha256, filename, upload.size, cid, "upload", now)
        ).result()
        return True


def _cid_of(path: Path) -> str:
    hasher = FileHasher()
    with path.open("rb") as file:
        while chunk := file.read(READ_SIZE):
            hasher.update(chunk)
    return str(hasher.finish().cid)
