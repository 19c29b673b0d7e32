"""Rebuild a lost or damaged catalog from the archives on disk."""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from typing import TYPE_CHECKING

from dpip.simple.model import File, Project
from dpip.simple.names import project_from_filename
from dpip.store.catalog.digest_paths import DigestPath, blake2b_of
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.soundness import hash_archive

if TYPE_CHECKING:
    from collections.abc import Container

    from dpip.ipfs.archive import ArchiveStore
    from dpip.store.catalog.catalog import Catalog


log = logging.getLogger(__name__)


def rebuild_catalog(
    catalog: Catalog, archives: ArchiveStore, now: float, unlisted: Container[str]
) -> int:
    """Record every archive on disk that the catalog lacks; return their number.

    Projects without a page get one that lists the stored files, so that they install without
    upstream. The `unlisted` hashes are left off these pages: they are from other indexes.
    """
    catalog.expire_all_pages().result()
    lost: dict[str, list[File]] = defaultdict(list)
    found = 0
    for stored in archives:
        sha256, filename = stored.sha256, stored.filename
        if catalog.archive(sha256) is None:
            record = ArchiveRecord(sha256, filename, stored.size, None, "disk", now)
            catalog.put_archive(record).result()
            found += 1
        name = None if sha256 in unlisted else project_from_filename(filename)
        if name and catalog.project(name) is None:
            lost[name].append(File(filename, url="", hashes={"sha256": sha256}, size=stored.size))
    for name, files in lost.items():
        expired = PageRecord(name, confirmed_at=0.0)
        catalog.put_page(expired, Project(name, tuple(files))).result()
    return found


async def compute_missing_cids(catalog: Catalog, archives: ArchiveStore) -> None:
    """Call `complete_hashes` for all archives without a CID."""
    query = "SELECT sha256 FROM archives WHERE cid IS NULL AND sha256>? ORDER BY sha256 LIMIT 500"
    sha256 = ""
    while rows := catalog.read(query, sha256):
        for (sha256,) in rows:
            await complete_hashes(catalog, archives, sha256)


async def complete_hashes(catalog: Catalog, archives: ArchiveStore, sha256: str) -> None:
    """Record the CID and the BLAKE2b of an archive; delete it if its SHA-256 is wrong.

    They are missing after a rebuild, and after a download that an install has waited for. Raises
    OSError and the errors of the catalog.
    """
    record = catalog.archive(sha256)
    if record is None or record.cid is not None:
        return
    if (whole := archives.find(sha256, record.filename)) is None:
        # It is kept as chunks by now, or it is lost. Maintenance knows which.
        return
    found, cid = await asyncio.to_thread(hash_archive, whole)
    if found != sha256:
        log.warning("%s has the wrong SHA-256; deleted", record.filename)
        archives.delete(sha256)
        await asyncio.wrap_future(catalog.drop_archive(sha256))
        return
    with whole.open() as file:
        path = DigestPath(await asyncio.to_thread(blake2b_of, file), record.filename)
    # Writes keep their order, so an archive with a CID has this mark too.
    catalog.set_mark(path.key, sha256)
    await asyncio.wrap_future(catalog.set_cid(sha256, cid))
