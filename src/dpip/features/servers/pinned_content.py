"""What one server has to tell another so that a pin means the same there (`team_pins.py`).

That is more than bytes: who may read each file, and which page has listed it. The description is a
row in the team's database, so later releases have to read it.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import msgspec

from dpip.base.secrets.url_secrets import bare_url
from dpip.store.catalog import deletions, pinned_elsewhere
from dpip.store.catalog.file_records import BY_URL, FOUND_ON_DISK, FileRecord
from dpip.store.catalog.page_rows import FILE_COLUMNS, OF_PROJECT, PUT_FILE
from dpip.store.catalog.tombstones import (
    Circumstance,
    Reason,
    entry_mark,
    vouched_mark,
)

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterator

    from dpip.store.catalog.catalog import Catalog


class FileOrigin(msgspec.Struct, frozen=True):
    """Where a file is from."""

    record: FileRecord
    source: str = ""
    """The project's entry in the routing table; empty if the file is on no page."""
    requires_python: str | None = None
    upload_time: str | None = None
    is_deleted: bool = False


class PinnedFile(msgspec.Struct, frozen=True, omit_defaults=True):
    """An archive that a pin keeps. `size` is in bytes."""

    sha256: str
    filename: str
    size: int
    is_for_owner: bool = False
    is_for_readers: bool = False
    origins: tuple[FileOrigin, ...] = ()
    aliases: tuple[str, ...] = ()
    """The CIDs besides the standard one under which the pin has it."""


class PinnedContent(msgspec.Struct, frozen=True):
    """All that is below the root of a pin."""

    files: tuple[PinnedFile, ...]
    blocks: tuple[str, int] | None = None
    """SHA-256 and size of a CAR file with the blocks outside of archives, if there are any."""
    has_needed_credentials: bool = False
    """Whether upstream has needed any, so that the server's packages are for readers only."""

    @property
    def hashes(self) -> set[str]:
        """Those of its objects in the bucket."""
        return {file.sha256 for file in self.files}.union(self.blocks[:1] if self.blocks else ())


def origins_of(catalog: Catalog, sha256: str, *, with_pages: bool) -> Iterator[FileOrigin]:
    """Yield where a stored archive is from. Only one that is pinned itself needs its pages."""
    for row in catalog.read(f"SELECT {FILE_COLUMNS} FROM files WHERE key=?", sha256):
        record = FileRecord(*row)
        # The query of a signed link is a secret. SQLite has the flag as a number.
        url = bare_url(record.url)
        record = record._replace(url=url, provenance=None, sidecar=bool(record.sidecar))
        if record.index_url == FOUND_ON_DISK or (with_pages and record.index_url in BY_URL):
            yield FileOrigin(record)
        elif with_pages and (origin := _on_page(catalog.for_index(record.index_url), record)):
            yield origin


def _on_page(catalog: Catalog, record: FileRecord) -> FileOrigin | None:
    """Return the origin of a file, unless it could not come back to its page on this server."""
    page, tombstone = catalog.page_record(record.project), catalog.tombstone(record)
    project = catalog.project(record.project)
    if record.is_from_ipfs:
        return None
    for entry in project.files if project else ():
        if page and (entry.sha256, entry.filename) == (record.key, record.filename):
            return FileOrigin(record, page.source, entry.requires_python, entry.upload_time)
    entry = deletions.former_entry(catalog, record)
    facts = entry.requires_python, entry.upload_time
    if page and tombstone and tombstone.reason is Reason.DELETED:
        is_believed = tombstone.was_listed or deletions.is_vouched_for(catalog, record.key)
        may_return = is_believed and tombstone.circumstance is not Circumstance.FORMER_SOURCE
        return FileOrigin(record, page.source, *facts, is_deleted=True) if may_return else None
    # This server may know of the file only from another one, and have no page yet.
    source = None if tombstone else pinned_elsewhere.expected_source(catalog.read, record)
    return FileOrigin(record, source, *facts) if source else None


def add_origin(catalog: Catalog, origin: FileOrigin) -> None:
    """Tell a catalog where a pinned file is from. Raises the errors of the catalog."""
    file = origin.record
    catalog = catalog.for_index(file.index_url)
    page = catalog.page_record(file.project)
    listed = {each.filename for each in catalog.files(file.project)}
    is_unlisted = page is not None and page.source == origin.source and file.filename not in listed

    query = f"SELECT 1 FROM files {OF_PROJECT} AND filename=? AND key=?"
    is_known = bool(catalog.read(query, file.index_url, file.project, file.filename, file.key))

    def write(connection: sqlite3.Connection) -> None:
        if not is_known:
            connection.execute(PUT_FILE, file)
        if not origin.source:
            return
        entry = msgspec.json.encode([origin.requires_python, origin.upload_time]).decode()
        marks = [(entry_mark(file.index_url, file.key), entry), (vouched_mark(file.key), "")]
        connection.executemany("REPLACE INTO marks VALUES (?,?)", marks)
        pinned_elsewhere.expect(connection, file, origin.source)
        if is_unlisted and origin.is_deleted:
            page_id = file.index_url, file.project
            pinned_elsewhere.note_missing(connection, page_id, origin.source, listed, time.time())

    catalog.write(write).result()
    if is_unlisted and catalog.tombstone(file) is None:
        # The stored page may be from before the file, or after its deletion. The next one tells.
        catalog.expire_page_of(file).result()
