"""Rebuild a lost or damaged catalog from the archives on disk."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from collections import defaultdict
from typing import TYPE_CHECKING

from dpip.simple.model import File, Project
from dpip.simple.names import project_from_filename
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.soundness import hash_archive

if TYPE_CHECKING:
    from collections.abc import Container

    from dpip.ipfs.archive import ArchiveStore, StoredArchive
    from dpip.store.catalog.catalog import Catalog


log = logging.getLogger(__name__)


def rebuild_catalog(
    catalog: Catalog, archives: ArchiveStore, now: float, unlisted: Container[str] = ()
) -> int:
    """Record every archive on disk that the catalog lacks; return their number.

    Projects without a page get one that lists the stored files, so that they install without
    upstream. The `unlisted` hashes are left off these pages: they are from other indexes.
    """
    catalog.expire_all_pages().result()
    lost: dict[str, list[StoredArchive]] = defaultdict(list)
    found = 0
    for stored in archives:
        if catalog.archive(stored.sha256) is None:
            catalog.put_archive(_record(stored, now)).result()
            found += 1
        name = None if stored.sha256 in unlisted else project_from_filename(stored.filename)
        if name and catalog.project(name) is None:
            lost[name].append(stored)
    for name, files in lost.items():
        _page_of_stored(catalog, name, files)
    return found


async def compute_missing_cids(catalog: Catalog, archives: ArchiveStore) -> None:
    """Compute missing CIDs in the background; delete archives whose SHA-256 is wrong."""
    while rows := catalog.read("SELECT sha256 FROM archives WHERE cid IS NULL LIMIT 500"):
        for (sha256,) in rows:
            record = catalog.archive(sha256)
            if record is not None:
                await _complete(catalog, archives, record)


async def _complete(catalog: Catalog, archives: ArchiveStore, record: ArchiveRecord) -> None:
    whole = archives.find(record.sha256, record.filename)
    sha256, cid = ("", "") if whole is None else await asyncio.to_thread(hash_archive, whole)
    if sha256 == record.sha256:
        await asyncio.wrap_future(catalog.put_archive(dataclasses.replace(record, cid=cid)))
        return
    log.warning("%s has the wrong SHA-256; deleted", record.filename)
    archives.delete(record.sha256)
    await asyncio.wrap_future(catalog.drop_archive(record.sha256))


def _record(stored: StoredArchive, now: float) -> ArchiveRecord:
    return ArchiveRecord(
        sha256=stored.sha256,
        filename=stored.filename,
        size=stored.size,
        cid=None,
        origin="disk",
        stored_at=now,
    )


def _page_of_stored(catalog: Catalog, name: str, stored: list[StoredArchive]) -> None:
    """Create an expired page that lists the stored files of a project."""
    files = tuple(
        File(filename=s.filename, url="", hashes={"sha256": s.sha256}, size=s.size) for s in stored
    )
    project = Project(name=name, files=files)
    record = PageRecord(name=name, confirmed_at=0.0)
    catalog.put_page(record, project).result()
