"""The files that their index has deleted, as their tombstones and rows describe them."""

from __future__ import annotations

import json
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.times import parse_time
from dpip.simple.model import File
from dpip.store.catalog import page_rows
from dpip.store.catalog.file_records import FileRecord
from dpip.store.catalog.tombstones import (
    TOMBSTONE_COLUMNS,
    YOUNG_DAYS,
    Circumstance,
    Reason,
    Tombstone,
    add_if_name_has_none,
    entry_mark,
    vouched_mark,
)

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterator
    from concurrent.futures import Future

    from dpip.store.catalog.catalog import Catalog

_FILE_COLUMNS = ", ".join(f"files.{column}" for column in FileRecord._fields)
_WITH_FILES = (
    f"SELECT {TOMBSTONE_COLUMNS}, {_FILE_COLUMNS}"
    " FROM tombstones JOIN files USING (index_url, project, filename)"
)


class DeletedFile(NamedTuple):
    """A deleted file. Without `was_listed`, only a lock file says that the index has had it."""

    record: FileRecord
    was_listed: bool
    was_young: bool


def is_young(upload_time: str | None, at: float) -> bool:
    """Return whether a file was a recent upload at a time; False if its age is unknown."""
    uploaded = parse_time(upload_time)
    return uploaded is not None and at - uploaded < YOUNG_DAYS * 86400


def _was_young(catalog: Catalog, tombstone: Tombstone, file: FileRecord) -> bool:
    """Return whether a file was young when the node found that its own index had deleted it."""
    if tombstone.reason is not Reason.DELETED or tombstone.circumstance is not Circumstance.NONE:
        return False
    return is_young(former_entry(catalog, file).upload_time, tombstone.since)


def _with_files(
    catalog: Catalog, where: str, *values: str
) -> Iterator[tuple[Tombstone, FileRecord]]:
    """Yield the files that meet an SQL condition and have a tombstone, each with that."""
    file_starts = -len(FileRecord._fields)
    for row in catalog.read(f"{_WITH_FILES} {where}", *values):
        tombstone, file = Tombstone.from_row(row[:file_starts]), FileRecord(*row[file_starts:])
        if tombstone.is_for(file):
            yield replace(tombstone, key=file.key), file


def deleted_files(catalog: Catalog, project: str) -> list[DeletedFile]:
    """Return the deleted files of a project whose SHA-256 is known, the latest deletion last."""
    where = (
        f"{page_rows.OF_PROJECT} AND reason='deleted' AND circumstance!=? AND files.key=sha256"
        " ORDER BY since, filename"
    )
    pairs = _with_files(catalog, where, catalog.index_url, project, Circumstance.FORMER_SOURCE)
    return [
        DeletedFile(file, tombstone.was_listed, _was_young(catalog, tombstone, file))
        for tombstone, file in pairs
    ]


def deleted_young(catalog: Catalog, sha256: str) -> list[tuple[FileRecord, float]]:
    """Return where any index has deleted a file while it was young, and when."""
    pairs = _with_files(catalog, "WHERE files.key=?", sha256)
    return [(file, each.since) for each, file in pairs if _was_young(catalog, each, file)]


def projects_with_stored_deleted(catalog: Catalog) -> list[str]:
    """Return the projects of which the index has deleted a file that is stored."""
    query = (
        "SELECT DISTINCT project FROM tombstones WHERE index_url=? AND reason='deleted'"
        " AND key IN (SELECT sha256 FROM archives)"
    )
    return [name for (name,) in catalog.read(query, catalog.index_url)]


def vanished_hashes(catalog: Catalog) -> set[str]:
    """Return the hashes of the stored files that their own index has deleted or replaced."""
    pairs = _with_files(
        catalog, "WHERE coalesce(sha256, files.key) IN (SELECT sha256 FROM archives)"
    )
    vanished = {file.sha256 or file.key for tombstone, file in pairs if tombstone.has_vanished}
    # Another index may still list a file.
    return vanished & catalog.removed_hashes({Reason.DELETED, Reason.REPLACED}, inf)


def former_entry(catalog: Catalog, record: FileRecord) -> File:
    """Return a deleted file as its page has listed it, but without its metadata file."""
    mark = catalog.get_mark(entry_mark(record.index_url, record.key))
    requires_python, upload_time = json.loads(mark) if mark else (None, None)
    hashes = {"sha256": record.key}
    return File(record.filename, record.url, hashes, requires_python, record.size, upload_time)


def tombstones_with_hash(catalog: Catalog, sha256: str) -> list[Tombstone]:
    """Return where any index has deleted a file, and then where one has put it in quarantine."""
    where = "WHERE files.key=? AND reason IN ('deleted', 'quarantined') ORDER BY reason"
    return [tombstone for tombstone, _ in _with_files(catalog, where, sha256)]


def vouch_for(catalog: Catalog, sha256: str) -> None:
    """Note that the owner believes a lock file which says that an index has had a file.

    Nothing happens if none has said so yet: the owner may merely have wanted to keep the file.
    """
    if any(not each.was_listed for each in tombstones_with_hash(catalog, sha256)):
        catalog.set_mark(vouched_mark(sha256), "").result()


def is_vouched_for(catalog: Catalog, sha256: str) -> bool:
    """Return whether `vouch_for` has noted a file."""
    return catalog.get_mark(vouched_mark(sha256)) is not None


def put_never_listed(catalog: Catalog, record: FileRecord, now: float) -> Future[None]:
    """Record a file that was gone before its page was first stored. An earlier tombstone stays."""
    page = record.index_url, record.project

    def write(connection: sqlite3.Connection) -> None:
        file = record.filename, record.key
        add_if_name_has_none(connection, page, file, now, Circumstance.NEVER_LISTED)
        query = f"SELECT circumstance FROM tombstones {page_rows.OF_PROJECT} AND filename=?"
        of_name = connection.execute(query, (*page, record.filename)).fetchall()
        # Later claims get their rows too. Otherwise a stranger's lock file could take a name before
        # the true one; see `Tombstone.is_for`.
        if of_name == [(Circumstance.NEVER_LISTED,)]:
            connection.execute(page_rows.PUT_FILE, record)
            page_rows.note_change(connection, *page)

    return catalog.write(write)
