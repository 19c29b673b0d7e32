"""Accept uploads: store the archive, then the private record, then the page.

If the process is killed in between, at most an unlisted archive remains, marked as private.
A name with a private record is always private (`State.routing_table`), so no crash can open a
private name to the upstream index.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.secrets.url_secrets import bare_url
from dpip.base.threads.storage import to_storage_thread
from dpip.features.private.packages import format_time
from dpip.features.private.public_names import (
    NOT_CHECKED,
    NameStatus,
    check_route,
    is_served,
    listed_by,
    status_of,
    ways_on,
)
from dpip.home import disk_errors
from dpip.ipfs.unixfs import FileHasher
from dpip.simple.archive_metadata import describe
from dpip.simple.filenames import is_distribution_of, release_key
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, uploads_of
from dpip.simple.upload import Upload, UploadForbidden
from dpip.store.archives.uploads import NewFile
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.state.rules_in_force import RulesInForce, mark_for_shells

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterator, Sequence

    from dpip.features.private.packages import ImportedFile, PrivatePackages
    from dpip.node.core import NodeCore
    from dpip.store.archives.uploads import UploadStore
    from dpip.store.databases import Databases

log = logging.getLogger(__name__)
READ_SIZE = 2**20


class PrivateUploads:
    """Stores verified uploads in a node."""

    def __init__(self, core: NodeCore, private: PrivatePackages) -> None:
        self._private = private
        self._state = core.stored.state
        self._stored = core.stored
        self._catalog = core.stored.catalog
        self._routes = core.index.routes
        self._upstream = core.index.upstream
        self._pages = core.pages
        self._private_files = core.index.private_files

    async def accept(self, upload: Upload) -> str:
        """Store and list an upload durably; return a warning, or "".

        Raises FileExists and UploadForbidden.
        """
        name, filename, warning = upload.distribution.name, upload.distribution.filename, ""
        self._check_team(name)
        if not self._routes().extends(name):
            check_route(self._state, name)
            warning = "" if upload.is_named else await self._check_not_public(name)
        elif release_key(filename) in await self._of_upstream(name):
            # Not FileExists, which `--skip-existing` of poetry and pdm takes for a success.
            raise UploadForbidden(
                f"upstream has {filename}, and an upload never replaces its files",
                hint="give yours a local version, such as 1.0+acme1",
            )
        now = datetime.now(UTC)
        await self._private_files.mark([upload.sha256])
        is_new = await to_storage_thread(self._store_and_list, upload, now, warning)
        # The owner may have downloaded the same file from the index that it is moving from.
        self._private_files.owner_files.discard(upload.sha256)
        if is_new:
            await self._apply(name)
        return warning

    async def accept_project(
        self,
        name: str,
        files: Sequence[ImportedFile],
        source: str,
        user: str,
        *,
        takes_name: bool = False,
    ) -> list[str]:
        """Store the imported files of a project, and then list all of them in one step.

        Returns the names of those that are left out, because they would replace upstream's.
        With `takes_name`, the owner wants them in place of upstream's project.
        Raises FileExists, and UploadForbidden if a file that is served now would be missing.
        """
        self._check_team(name)
        left_out = []
        if self._routes().extends(name):
            public = await self._of_upstream(name)
            left_out = [file.filename for file in files if release_key(file.filename) in public]
            files = [file for file in files if file.filename not in left_out]
        elif not takes_name:
            await self._check_complete(name, files)
        hashes = [file.sha256 for file in files]
        await self._private_files.mark(hashes)
        await to_storage_thread(self._store_project, name, files, source, user)
        for sha256 in hashes:
            self._private_files.owner_files.discard(sha256)
        await self._apply(name)
        return left_out

    async def _apply(self, name: str) -> None:
        self._routes.reload()
        # A private name is a rule, and the node may end before its periodic check of that mark.
        await asyncio.to_thread(mark_for_shells, self._stored.home, RulesInForce.ROUTES)
        await self.refresh(uploads_of(name) if self._routes().extends(name) else name)

    async def refresh(self, page: str) -> None:
        """Update a page of uploads, if there is one of this name."""
        # The team's page may have taken the place of an uploaded project.
        is_own = self._routes().source_of(page) == PRIVATE
        if is_own and await asyncio.to_thread(self._private.has_project, page):
            await self._pages.of_source(PRIVATE).refresh(page)

    async def _of_upstream(self, name: str) -> set[Hashable]:
        """Return the `release_key` of each file that upstream has of an extended project."""
        try:
            page = await self._pages.upstream.get(PageRequest(name, Freshness.CONFIRMED))
        except DpipError:
            # That is safe: on a page, upstream's file always wins (`node/index/extended_pages.py`).
            return set()
        return {release_key(file.filename) for file in (await page.decode()).files}

    async def _check_complete(self, name: str, files: Sequence[ImportedFile]) -> None:
        """Raise UploadForbidden unless the files include all that the name has now."""
        source = self._routes().source_of(name)
        if source == PRIVATE:
            return
        if source != DEFAULT_SOURCE:
            # Upstream is not asked, as that would reveal the name.
            with contextlib.suppress(DpipError):
                await self._pages.of_source(source).get(PageRequest(name, Freshness.CONFIRMED))
        record, page = self._catalog.page_record(name), self._catalog.project(name)
        source = bare_url(source)
        if record is None or record.absent or record.source != source or page is None:
            return
        hashes = {file.filename: file.sha256 for file in files}
        for file in page.files:
            is_here = file.filename in hashes and file.sha256 in {None, hashes[file.filename]}
            if not is_here and is_distribution_of(file.filename, name):
                raise UploadForbidden(
                    f"{name!r} comes from {source}, whose {file.filename} would be missing",
                    hint=f"to import it all the same, run `dpip rules route set {name} private`",
                )

    def _store_project(
        self, name: str, files: Sequence[ImportedFile], source: str, user: str
    ) -> None:
        now, uploads = datetime.now(UTC), []
        for file in files:
            path = Path(file.path)
            with disk_errors(path):
                made, size = describe(path, file.filename, name), path.stat().st_size
            made = replace(made, requires_python=file.requires_python or made.requires_python)
            uploads.append(Upload(made, path, size, file.sha256, user))
        with storing(self._stored, self._stored.uploads, uploads):
            self._private.add_project(zip(files, uploads, strict=True), source, format_time(now))

    def _check_team(self, name: str) -> None:
        if status_of(self._routes(), name) is NameStatus.OF_TEAM:
            raise UploadForbidden(
                f"{name!r} comes only from the team server", hint="publish it there"
            )

    async def _check_not_public(self, name: str) -> str:
        """Raise UploadForbidden if an upload would take a name from upstream; return a warning."""
        if self._routes().source_of(name) != DEFAULT_SOURCE:
            return ""
        is_known = is_served(self._catalog, name)
        public = {name} if is_known else await listed_by(self._upstream, [name])
        if public is None:
            log.warning("upload of %s: %s", name, NOT_CHECKED)
            return NOT_CHECKED
        if public:
            # twine shows only the message.
            raise UploadForbidden(
                f"{name!r} exists on the upstream index, and an upload would replace it:"
                f" {ways_on(name)}",
                hint=f"a token that was created with `--project {name}` may also take the name",
            )
        return ""

    def _store_and_list(self, upload: Upload, now: datetime, warning: str) -> bool:
        """Store and list an upload; return whether it is new."""
        with storing(self._stored, self._stored.uploads, [upload]):
            return self._private.add_file(upload, format_time(now), warning)


@contextlib.contextmanager
def storing(databases: Databases, store: UploadStore, uploads: Sequence[Upload]) -> Iterator[None]:
    """Store the archives of uploads, for a block that lists them. See `UploadStore.adding`.

    Mark them as private first.
    """
    files = [NewFile(each.path, each.sha256, each.distribution.filename) for each in uploads]
    with store.adding(databases.state, files):
        for file, upload in zip(files, uploads, strict=True):
            cid = _cid_of(file.path)
            record = ArchiveRecord(
                sha256=file.sha256,
                filename=file.filename,
                size=upload.size,
                cid=cid,
                origin="upload",
                stored_at=time.time(),
            )
            databases.catalog.put_archive(record).result()
        try:
            yield
        except DpipError:
            # `adding` is about to remove the files that could not be listed.
            for file in files:
                is_listed = databases.state.listed_uploads(file.sha256)
                if not is_listed and store.cache.find(file.sha256) is None:
                    databases.catalog.drop_archive(file.sha256).result()
            raise


def _cid_of(path: Path) -> str:
    hasher = FileHasher()
    with path.open("rb") as file:
        while chunk := file.read(READ_SIZE):
            hasher.update(chunk)
    return str(hasher.finish().cid)
