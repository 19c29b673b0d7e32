"""Finds and stores the archives of git commits for commands (`client/git/`).

The node never runs git. To it, such an archive is an ordinary file of a project named `git-…`.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.git_sources import is_repository_archive
from dpip.home import disk_errors
from dpip.simple.page import PageRequest
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import PRIVATE, TEAM
from dpip.store.catalog.file_records import FOUND_ON_DISK, PUBLIC_URLS, record_on_disk
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.content_store import rebuild_archive

if TYPE_CHECKING:
    from dpip.node.core import NodeCore


async def find_repository(core: NodeCore, project: str, skip: str = "0") -> dict[str, str] | None:
    """Return the `filename` and `sha256` by which `/files/` has a commit; None if it has not.

    Any snapshot can have a file of such a name, and only the command can verify it. `skip` is the
    number of archives that the command has rejected. Raises the error of a block.
    """
    await core.rules.wait_until_loaded()
    files = await asyncio.to_thread(_stored, core, project)
    if len(files) <= int(skip):
        files += sorted(set(await _listed(core, project)).difference(files))
    for filename, sha256 in files[int(skip) :]:
        if is_repository_archive(project, filename):
            await core.rules.check_file(sha256, filename)
            return {"filename": filename, "sha256": sha256}
    return None


def _stored(core: NodeCore, project: str) -> list[tuple[str, str]]:
    """Return names and hashes. The oldest is first, so that a later snapshot changes no tags."""
    contents = core.stored.contents
    catalog = core.stored.catalog
    files = sorted(
        (record.stored_at, file.filename, file.key)
        for file in catalog.for_index(FOUND_ON_DISK).known_files(project)
        if (record := catalog.archive(file.key))
    )
    # `/files/` would not make an unlisted file from its chunks.
    return [
        (filename, sha256)
        for _, filename, sha256 in files
        if contents.files.find(sha256, filename) or rebuild_archive(contents, sha256)
    ]


async def _listed(core: NodeCore, project: str) -> list[tuple[str, str]]:
    """Return the files of uploads and snapshots. On PyPI, anybody could register the name."""
    is_upload = core.index.routes().source_of(project) in {PRIVATE, TEAM}
    of_snapshots = {x for layer in core.index.layers for x in await layer.fallback_files(project)}
    if is_upload or of_snapshots:
        with suppress(ProjectNotFound):
            page = await (await core.pages.get(PageRequest(project))).decode()
            await core.pages.writes.finish(project)
            files = [(file.filename, file.sha256) for file in page.files if file.sha256]
            return [file for file in files if is_upload or file in of_snapshots]
    return []


async def store_repository(
    core: NodeCore, *, path: str, filename: str, sha256: str, is_public: bool
) -> None:
    """Move an archive into the store. Unless it is public, it is for the owner alone.

    Raises UsageError if it is too large, DiskFull and HomeNotWritable.
    """
    archives = core.stored.contents.files
    file = record_on_disk(sha256, filename)

    def store() -> None:
        with disk_errors(archives.scratch):
            if (size := Path(path).stat().st_size) > core.settings.max_file_size:
                raise UsageError("it is larger than the setting max_file_size allows")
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
        core.stored.catalog.put_archive(record, file, is_from_url=False).result()

    as_fetched = file._replace(index_url=PUBLIC_URLS) if is_public else file
    await core.index.private_files.before_storing(as_fetched, sha256)
    await asyncio.to_thread(store)
