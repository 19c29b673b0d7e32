"""Tell a new catalog of the archives on disk."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from itertools import chain
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.store.catalog.digest_paths import DigestPath, blake2b_of
from dpip.store.catalog.file_records import record_on_disk
from dpip.store.catalog.page_values import project_in
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.catalog.schema import IS_NEW
from dpip.store.checks.soundness import hash_archive

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterable

    from dpip.ipfs.archive import ArchiveStore, StoredArchive
    from dpip.ipfs.disk import Archive, Archives
    from dpip.store.catalog.catalog import Catalog


log = logging.getLogger(__name__)
_WITHOUT_GUESSES = "guessed pages deleted"


def delete_guessed_pages(catalog: Catalog) -> None:
    """Delete the pages that an earlier dpip has made from file names, once for each catalog.

    Their files have no URL. The catalog counts as new afterwards, so that they are recorded again.
    """

    def write(connection: sqlite3.Connection) -> None:
        changes = connection.total_changes
        unconfirmed = connection.execute(
            "SELECT name, value FROM projects JOIN pages USING (index_url, name)"
            " WHERE index_url='' AND confirmed_at=0 AND origin=''"
        )
        pages = ((name, project_in(value, name)) for name, value in unconfirmed)
        guessed = [name for name, page in pages if page and not all(f.url for f in page.files)]
        for name in guessed:
            catalog.delete_page(connection, name)
        # Where the index has sent its page since, a guessed file looks like one that it deleted.
        columns = "index_url, project, filename, key"
        files = "FROM files WHERE index_url='' AND url=''"
        connection.execute(
            f"DELETE FROM tombstones WHERE ({columns}) IN (SELECT {columns} {files})"
        )
        connection.execute(f"DELETE {files}")
        if connection.total_changes != changes:
            connection.execute("REPLACE INTO marks VALUES (?, '')", (IS_NEW,))
        connection.execute("REPLACE INTO marks VALUES (?, '')", (_WITHOUT_GUESSES,))

    if catalog.get_mark(_WITHOUT_GUESSES) is None:
        # A node starts even on a full disk, and tries again at its next start.
        with contextlib.suppress(DpipError):
            catalog.write(write).result()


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
