"""A downloaded and an uploaded file for the store of a home."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from tests.lib.wheels import Archive, wheel

from dpip.archives.store import LocalArchives
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import ArchiveRecord

FETCHED, UPLOADED = wheel("fetched", "1.0", size=5000), wheel("uploaded", "1.0", size=5000)


def store(home: Path, archive: Archive, origin: str) -> None:
    part = home / archive.filename
    part.write_bytes(archive.content)
    LocalArchives(home / "archives").put(part, archive.sha256, archive.filename)
    with closing(Catalog(home / "cache.db")) as catalog:
        size = len(archive.content)
        row = ArchiveRecord(archive.sha256, archive.filename, size, None, origin, 0.0)
        catalog.put_archive(row).result()
