"""A file in the store of a home."""

from __future__ import annotations

from pathlib import Path

from tests.lib.wheels import Archive

from dpip.store.archives.content_store import opened
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.databases import Databases


def store(home: Path, archive: Archive) -> None:
    with opened(home) as archives, Databases(home) as databases:
        (part := archives.files.scratch / "part").write_bytes(archive.content)
        archives.files.put(part, archive.sha256, archive.filename)
        archives.add(archive.sha256, split=False)
        size = len(archive.content)
        record = ArchiveRecord(archive.sha256, archive.filename, size, None, "upstream", 1.0)
        databases.catalog.put_archive(record).result()
