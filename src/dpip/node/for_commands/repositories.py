"""Finds and stores the archives of git commits for commands (`client/git/`).

The node never runs git. To it, such an archive is an ordinary file of a project named `git-…`.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.git.sources import REF_RECORD
from dpip.base.units import format_limit
from dpip.home import disk_errors
from dpip.simple.page import PageRequest
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import PRIVATE, TEAM
from dpip.store.archives.content_store import rebuild_archive
from dpip.store.archives.repositories import best_first, note_arrival, repository_files
from dpip.store.catalog.file_records import PUBLIC_URLS, record_on_disk
from dpip.store.catalog.records import ArchiveRecord

if TYPE_CHECKING:
    from dpip.ipc.answers import RepositoryFile
    from dpip.ipfs.disk import Archives
    from dpip.node.index.index import Index
    from dpip.node.index.pages import Pages
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.store.catalog.catalog import Catalog


@dataclass(frozen=True, slots=True, kw_only=True)
class RepositoryArchives:
    """The two operations of the admin API for git. `max_file_size` is in bytes."""

    contents: Archives
    catalog: Catalog
    index: Index
    pages: Pages
    rules: ReleaseRules
    max_file_size: int

    async def find(self, project: str, skip: str = "0") -> RepositoryFile | None:
        """Return the `filename` and `sha256` by which `/files/` has a `git-…` project, or None.

        Any snapshot can have a file of such a name, and only the command can verify it. `skip` is
        the number of archives that the command has rejected. Raises the error of a block.
        """
        await self.rules.wait_until_loaded()
        files = await asyncio.to_thread(self._stored, project)
        # Any archive of a commit will do, but a snapshot may have a later record of a branch.
        if len(files) <= int(skip) or project.endswith(REF_RECORD):
            files += sorted(await self._listed(project, files))
        files = await asyncio.to_thread(best_first, self.catalog, project, files)
        for filename, sha256 in files[int(skip) :]:
            await self.rules.check_file(sha256, filename)
            return {"filename": filename, "sha256": sha256}
        return None

    def _stored(self, project: str) -> list[tuple[str, str]]:
        """Return the names and hashes of the archives in the store."""
        contents = self.contents
        # `/files/` would not make an unlisted file from its chunks.
        return [
            (filename, sha256)
            for filename, sha256 in repository_files(self.catalog, project)
            if contents.files.find(sha256, filename) or rebuild_archive(contents, sha256)
        ]

    async def _listed(self, project: str, stored: list[tuple[str, str]]) -> list[tuple[str, str]]:
        """Return the files of uploads and snapshots. On PyPI, anybody could register the name."""
        routes = self.index.routes()
        # To a member, the names that its team takes from another index are the team's too. But an
        # upload has a route of its own.
        is_upload = routes.source_of(project) == PRIVATE or routes.names.get(project) == TEAM
        of_snapshots = {
            x for layer in self.index.layers for x in await layer.fallback_files(project)
        }
        if is_upload or of_snapshots.difference(stored):
            with suppress(ProjectNotFound):
                page = await (await self.pages.get(PageRequest(project))).decode()
                await self.pages.writes.finish(project)
                files = [(file.filename, file.sha256) for file in page.files if file.sha256]
                return [file for file in files if is_upload or file in of_snapshots]
        return []

    async def store(self, *, path: str, filename: str, sha256: str, is_public: bool) -> None:
        """Move a file into the store. Unless it is public, it is for the owner alone.

        Raises UsageError if it is too large, DiskFull and HomeNotWritable.
        """
        archives = self.contents.files
        file = record_on_disk(sha256, filename)

        def move() -> None:
            with disk_errors(archives.scratch):
                if (size := Path(path).stat().st_size) > self.max_file_size:
                    raise UsageError(
                        f"it is larger than {format_limit(self.max_file_size)}; increase the"
                        " setting max_file_size to allow it"
                    )
                arriving = archives.scratch / f"git-{os.urandom(8).hex()}"
                shutil.move(path, arriving)
                archives.put(arriving, sha256, filename)
            record = ArchiveRecord(
                sha256=sha256,
                filename=filename,
                size=size,
                cid=None,
                origin="git",
                stored_at=time.time(),
            )
            self.catalog.put_archive(record, file, is_from_url=False).result()
            note_arrival(self.catalog, file.project, sha256)

        as_fetched = file._replace(index_url=PUBLIC_URLS) if is_public else file
        await self.index.private_files.before_storing(as_fetched, sha256)
        await asyncio.to_thread(move)
