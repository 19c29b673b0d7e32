"""Stores the files that pip has taken from its own cache, and so has never asked the node for.

In an outage a page offers only the stored releases (`cache/pages/available.py`). If pip has 2.0
from an earlier run without dpip, and the node has 1.0, that page would hide the release with which
the command has just worked. The proxy sees that pip has read a page and then requested no file. So
after such a command, the files of that page are copied from pip's cache. That needs no network.

uv keeps its files only unpacked, so they cannot be verified. For them, a warning names the older
release that was offered.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.urls import location_of
from dpip.store.catalog.file_records import BY_URL, OWN_INDEX
from dpip.store.catalog.records import ArchiveRecord
from dpip.tools.pip_cache import ORIGIN, cached_bodies

if TYPE_CHECKING:
    from dpip.node.core import NodeCore
    from dpip.store.catalog.file_records import FileRecord
    from dpip.tools.pip_cache import CachedBody

log = logging.getLogger(__name__)
MAX_FILES = 8
"""Of one project. The cache does not say which one was used, so these are the last on its page."""


async def store_from_pip_cache(core: NodeCore, *, projects: list[str], caches: list[str]) -> None:
    """Store the files of some projects that are in the folders `caches`, as far as that works."""
    await core.defaults.load()
    for project in projects:
        try:
            await core.pages.writes.finish(project)
            for file, body in await asyncio.to_thread(_find, core, project, caches):
                await _store(core, file, body)
        except (DpipError, OSError) as error:
            # The command has worked, and a later one names what it lacks.
            log.warning("cannot store %s from pip's cache: %s", project, error)


def _find(core: NodeCore, project: str, caches: list[str]) -> list[tuple[FileRecord, CachedBody]]:
    """Return the listed files of a project that a cache has, and the store has not."""
    catalog = core.stored.catalog
    found = [
        (file, body)
        for file in catalog.files_of_all_indexes(project)
        if file.sha256 and file.index_url not in BY_URL and file.url.startswith("http")
        for cache in caches
        for body in cached_bodies(Path(cache), file.url)
        if not catalog.is_stored(file.sha256) and _has_known_audience(core, file)
    ]
    return found[-MAX_FILES:]


def _has_known_audience(core: NodeCore, file: FileRecord) -> bool:
    """Return False for a host like PyTorch's, whose files are public unless pip had a password."""
    defaults = core.defaults
    is_usual = file.index_url == OWN_INDEX or defaults.is_at_public_index(location_of(file.url))
    return is_usual or not defaults.is_public_url(file.url)


async def _store(core: NodeCore, file: FileRecord, body: CachedBody) -> None:
    """Store a file if it has the hash that its page gives."""
    archives, catalog, sha256 = core.stored.contents.files, core.stored.catalog, file.sha256 or ""
    is_too_large = body.size > core.settings.max_file_size or not core.downloader.has_room(
        body.size
    )
    if is_too_large or catalog.is_stored(sha256):
        return
    arriving = archives.scratch / f"pip-{os.urandom(8).hex()}"
    try:
        if await asyncio.to_thread(_copy, body, arriving) != sha256:
            return
        await core.index.private_files.before_storing(file, sha256)
        await asyncio.to_thread(archives.put, arriving, sha256, file.filename)
    finally:
        arriving.unlink(missing_ok=True)
    record = ArchiveRecord(
        sha256=sha256,
        filename=file.filename,
        size=body.size,
        cid=None,
        origin=ORIGIN,
        stored_at=time.time(),
    )
    await asyncio.wrap_future(catalog.put_archive(record, file))
    log.info("%s came from pip's cache", file.filename)


def _copy(body: CachedBody, target: Path) -> str:
    """Copy a body into a new file, and return its SHA-256."""
    digest = hashlib.sha256()
    with target.open("xb") as copy:
        for piece in body.pieces():
            digest.update(piece)
            copy.write(piece)
    return digest.hexdigest()
