"""Tell a new catalog of the archives on disk."""

from __future__ import annotations

import asyncio
import logging
from itertools import chain
from typing import TYPE_CHECKING

from dpip.store.archives.content_store import is_about_one_file
from dpip.store.catalog.digest_paths import DigestPath, blake2b_of
from dpip.store.catalog.file_records import record_on_disk
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.checks.soundness import hash_archive

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.archives import ArchiveStore, StoredArchive
    from dpip.ipfs.disk import Archive, Archives
    from dpip.store.catalog.catalog import Catalog


log = logging.getLogger(__name__)


def record_archives(catalog: Catalog, archives: Archives, now: float) -> int:
    """Record the archives on disk in a new catalog; return the number that it lacked.

    No page lists them: anybody who may ask the node for a file can choose its name. They are
    recorded under the project in that name only so that blocks and private routes apply to them.
    """
    in_chunks = (archive for archive in archives.listing() if archive.recipe is not None)
    stored: Iterable[StoredArchive | Archive] = chain(archives.files, in_chunks)
    lacked = 0
    for archive in stored:
        sha256, filename = archive.sha256, archive.filename
        known = catalog.archive(sha256)
        # A command may have stored it before the first start of a node.
        is_from_command = known and known.origin != "disk" and catalog.set_aside is None
        if is_from_command or (known and catalog.projects_of([sha256])):
            continue
        file = record_on_disk(sha256, filename)
        record = ArchiveRecord(
            sha256=sha256,
            filename=filename,
            size=archive.size,
            cid=None,
            origin="disk",
            stored_at=now,
        )
        catalog.put_archive(record, file, is_from_url=False).result()
        lacked += known is None
    return lacked


async def compute_missing_cids(catalog: Catalog, archives: ArchiveStore) -> None:
    """Call `complete_hashes` for all archives without a CID."""
    query = "SELECT sha256 FROM archives WHERE cid IS NULL AND sha256>? ORDER BY sha256 LIMIT 500"
    sha256 = ""
    while rows := catalog.read(query, sha256):
        for (sha256,) in rows:
            try:
                await complete_hashes(catalog, archives, sha256)
            except OSError as error:
                if not is_about_one_file(error):
                    raise
                log.warning("cannot read the archive %s: %s", sha256, error)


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
    actual, cid = await asyncio.to_thread(hash_archive, whole)
    if actual != sha256:
        if whole.is_permanent:
            # An upload stays, and needs its record when the right file is put back.
            log.warning("%s has the wrong SHA-256; run `dpip store verify`", record.filename)
            return
        log.warning("%s has the wrong SHA-256; deleted", record.filename)
        archives.delete(sha256)
        await asyncio.wrap_future(catalog.drop_archive(sha256))
        return
    with whole.open() as file:
        path = DigestPath(await asyncio.to_thread(blake2b_of, file), record.filename)
    # Writes keep their order, so an archive with a CID has this mark too.
    catalog.set_mark(path.key, sha256)
    await asyncio.wrap_future(catalog.set_cid(sha256, cid))
