"""The rows that change together with a page. Each function runs in a transaction of the writer."""

from __future__ import annotations

import json
import secrets
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.simple.codecs import file_keys
from dpip.simple.model import Project
from dpip.store.catalog import arrivals, metadata_keys, pinned_elsewhere, tombstones
from dpip.store.catalog.file_records import (
    BY_URL,
    OWN_INDEX,
    UNREADABLE,
    FileRecord,
    key_prefix,
    records_in,
    to_record,
    with_known_facts,
)
from dpip.store.catalog.page_values import DecodedPage, offered, project_in
from dpip.store.catalog.records import PageRecord, is_from_bucket
from dpip.store.catalog.tombstones import QUARANTINED, Reason

if TYPE_CHECKING:
    import sqlite3

    from dpip.simple.model import File
    from dpip.store.catalog.records import ArchiveRecord
    from dpip.store.catalog.tombstones import RemovalReasons

RECORD_COLUMNS = ", ".join(PageRecord._fields)
FILE_COLUMNS = ", ".join(FileRecord._fields)
OF_PAGE = "WHERE index_url=? AND name=?"
OF_PROJECT = "WHERE index_url=? AND project=?"
_PUT_RECORD = (
    f"REPLACE INTO projects (index_url, {RECORD_COLUMNS})"
    f" VALUES (?{',?' * len(PageRecord._fields)})"
)
_PUT_PAGE = """
INSERT INTO pages (index_url, name, revision, value) VALUES (?,?,?,?)
ON CONFLICT (name, index_url) DO UPDATE SET revision=excluded.revision, value=excluded.value
"""
# One statement for a whole page: each one takes Python's global lock from the event loop.
_LIST = "REPLACE INTO listings (page, prefix, size) SELECT ?, key, value FROM json_each(?)"
_UNLIST = "DELETE FROM listings WHERE page=? AND prefix IN (SELECT value FROM json_each(?))"
_RELIST = f"""
UPDATE OR REPLACE listings SET prefix=? WHERE prefix=? AND page=(SELECT id FROM pages {OF_PAGE})
"""
FILES_OF_PROJECT = f"SELECT {FILE_COLUMNS} FROM files {OF_PROJECT}"
_SET_SENDER = f"UPDATE files SET sender=? {OF_PROJECT} AND key=? AND filename=?"
_CLAIMED = f"{OF_PROJECT} AND sender!=''"
# A row completes the pages that follow, so it must not carry one sender's word into another's page.
_DROP_CLAIMS = f"""
UPDATE files SET size=(SELECT size FROM archives WHERE archives.sha256=files.sha256),
  metadata_sha256=CASE metadata_sha256 WHEN '{UNREADABLE}' THEN metadata_sha256 END
{_CLAIMED} AND sender!=?
"""
# A new row has the sender of its project's page. Without a WHERE, SQLite would take the ON of
# ON CONFLICT for that of a join.
PUT_FILE = f"""
WITH file ({FILE_COLUMNS}) AS (VALUES ({",".join("?" * len(FileRecord._fields))}))
INSERT INTO files ({FILE_COLUMNS}, sender)
SELECT *, coalesce((
  SELECT sender FROM projects WHERE projects.index_url=file.index_url AND name=file.project
), '') FROM file WHERE true
ON CONFLICT (index_url, project, filename, key) DO UPDATE SET url=excluded.url,
  sha256=coalesce(excluded.sha256, sha256), size=coalesce(excluded.size, size),
  metadata_sha256=coalesce(excluded.metadata_sha256, metadata_sha256), sidecar=excluded.sidecar,
  provenance=excluded.provenance, other_hashes=excluded.other_hashes
"""


class _OldRecord(NamedTuple):
    """Where the page that is being replaced has come from, as in a `PageRecord`."""

    source: str
    sender: str = ""
    origin: str = ""
    was_reset: bool = False
    """Whether it was made to expire, as all pages are when the followed indexes change."""


@dataclass(frozen=True, slots=True)
class _PageChange:
    """A new page beside the stored one. Files are identified by (key, file name)."""

    index_url: str
    record: PageRecord
    old_record: _OldRecord
    rows: list[FileRecord]
    """The project's rows in the table `files`, before the change."""
    old_page: Project
    new_page: Project
    old_files: dict[tuple[str, str], File]
    new_files: dict[tuple[str, str], File]
    gone: list[File]

    @property
    def page(self) -> tuple[str, str]:
        """The parameters for `OF_PAGE` and `OF_PROJECT`."""
        return self.index_url, self.record.name


def write_page(
    connection: sqlite3.Connection,
    index_url: str,
    record: PageRecord,
    project: Project,
    value: bytes,
    *,
    reasons: RemovalReasons,
    default: tuple[Reason, str] | None = None,
    is_closed: bool = False,
) -> DecodedPage:
    """Replace a page with all that derives from it. `default` is why other files are gone.

    `is_closed`: the page is that of a closed index, which takes the place of upstream's.
    """
    page = index_url, record.name
    claimed = connection.execute(f"SELECT key, filename FROM files {_CLAIMED}", page).fetchall()
    if claimed:
        connection.execute(_DROP_CLAIMS, (*page, record.sender))
    change = _compare(connection, index_url, record, project)
    revision = new_revision()
    number = _put_page(connection, page, revision, value)
    _update_listings(connection, change, number)
    _update_records(connection, change)
    _delete_doubtful_sidecars(connection, change, claimed)
    _record_arrivals(connection, change)
    _record_removals(connection, change, reasons, default, is_closed=is_closed)
    if change.old_record.source != record.source:
        tombstones.note_new_source(connection, page)
    if record.status == QUARANTINED:
        tombstones.note_quarantine(connection, page, project.status_reason or "")
    note_change(connection, *page)
    return DecodedPage(change.new_page, revision)


def _compare(
    connection: sqlite3.Connection, index_url: str, record: PageRecord, project: Project
) -> _PageChange:
    """Read the stored page, and complete both it and the new one from the rows of their files."""
    page = index_url, record.name
    query = f"SELECT source, sender, origin, confirmed_at=0 FROM projects {OF_PAGE}"
    earlier = _OldRecord(record.source)
    if row := connection.execute(query, page).fetchone():
        earlier = _OldRecord(*row)
    stored = None
    if row := connection.execute(f"SELECT value FROM pages {OF_PAGE}", page).fetchone():
        stored = project_in(row[0], record.name)
    rows = records_in(connection.execute(FILES_OF_PROJECT, page))
    old = with_known_facts(stored or Project(record.name), rows)
    new = with_known_facts(offered(project), rows)
    before, after = _by_key_and_name(old), _by_key_and_name(new)
    gone = [file for pair, file in before.items() if pair not in after]
    return _PageChange(index_url, record, earlier, rows, old, new, before, after, gone)


def _update_listings(connection: sqlite3.Connection, change: _PageChange, number: int) -> None:
    """Update the table that leads from a file's key to the page with the row `number`."""
    before, after = change.old_files, change.new_files
    if change.gone:
        prefixes = [key_prefix(key) for key, _ in before.keys() - after.keys()]
        connection.execute(_UNLIST, (number, json.dumps(prefixes)))
        # A file that stays may have the same content, and so the same key, as one that is gone.
        before = {}
    new = {pair: file for pair, file in after.items() if pair not in before} if before else after
    _list(connection, number, new)


def _list(connection: sqlite3.Connection, number: int, files: dict[tuple[str, str], File]) -> None:
    sizes = {key_prefix(key): file.size or 0 for (key, _), file in files.items()}
    # SQLite inserts rows fastest in the order of their keys.
    in_order = {prefix: sizes[prefix] for prefix in sorted(sizes)}
    connection.execute(_LIST, (number, msgspec.json.encode(in_order).decode()))


def _update_records(connection: sqlite3.Connection, change: _PageChange) -> None:
    """Write the record of the page, and those of the files that are gone or have one already."""
    record, index_url = change.record, change.index_url
    with_row = [(row.key, row.filename) for row in change.rows]
    still_listed = [pair for pair in with_row if pair in change.new_files]
    files = change.gone + [change.new_files[pair] for pair in still_listed]
    # In this order, a file that is gone gets the sender of the page that has listed it.
    connection.executemany(PUT_FILE, [to_record(record.name, file, index_url) for file in files])
    connection.execute(_PUT_RECORD, (index_url, *record))
    senders = [(record.sender, *change.page, *pair) for pair in still_listed]
    connection.executemany(_SET_SENDER, senders)


def _delete_doubtful_sidecars(
    connection: sqlite3.Connection, change: _PageChange, claimed: list[tuple[str, str]]
) -> None:
    """Delete the metadata that rests only on the word of an earlier sender.

    It has come from the URL that the sender has named, or by the hash that the sender has given.
    """
    doubtful = []
    if change.old_record.sender:
        for pair, file in change.old_files.items():
            if pair in change.new_files and change.new_files[pair] != file:
                doubtful.append(pair)
    for pair in claimed:
        is_back = pair in change.new_files and pair not in change.old_files
        if is_back:
            doubtful.append(pair)
    if doubtful:
        metadata_keys.delete_rows(connection, change.index_url, [key for key, _ in doubtful])


def _record_arrivals(connection: sqlite3.Connection, change: _PageChange) -> None:
    """Record the files that neither the old page nor the table `files` has had."""
    record = change.record
    # A page from a bucket lacks most files. As the first one, it would make all others look new.
    if record.absent or is_from_bucket(record.sender):
        return
    known = [(row.filename, row.sha256) for row in change.rows]
    known += [(file.filename, file.sha256) for file in change.old_page.files]
    # An excerpt lacks them too. It comes back as a page that was reset, and without FIRST_STORED.
    may_be_partial = is_from_bucket(change.old_record.sender) or change.old_record.was_reset
    had_files = bool(change.old_page.files) and not may_be_partial
    arrivals.record_arrivals(
        connection,
        change.page,
        known,
        change.new_page.files,
        record.confirmed_at,
        had_files=had_files,
    )


def _record_removals(
    connection: sqlite3.Connection,
    change: _PageChange,
    reasons: RemovalReasons,
    default: tuple[Reason, str] | None,
    *,
    is_closed: bool,
) -> None:
    """Give each file that is gone a tombstone. The arguments are those of `write_page`."""
    record, page, now = change.record, change.page, change.record.confirmed_at
    if default is None:
        default = Reason.DELETED, ""
        if record.status == QUARANTINED:
            default = Reason.QUARANTINED, ""
    usual_reason, _ = default
    if usual_reason is Reason.DELETED:
        # With its entry, such a file can be put back on the page if somebody pins it.
        deleted = (file for file in change.gone if file.filename not in reasons)
        tombstones.keep_entries(connection, change.index_url, deleted)
    keys_before = {filename: key for key, filename in change.old_files}
    keys_after = {filename: key for key, filename in change.new_files}
    tombstones.update_tombstones(
        connection, page, keys_before, keys_after, reasons, now=now, default=default
    )
    if usual_reason is not Reason.FILTERED and not is_closed:
        known_names = {*keys_after, *reasons}
        pinned_elsewhere.note_missing(connection, page, record.source, known_names, now)
    replaced = _replaced_with_index(change, is_closed=is_closed)
    files = [(filename, keys_before[filename]) for filename in replaced]
    tombstones.note_former_index(connection, page, files)


def _replaced_with_index(change: _PageChange, *, is_closed: bool) -> list[str]:
    """Return the names of the files that are gone only because another index has sent the page."""
    gone = change.gone
    if not change.record.is_from(change.old_record.origin):
        return [file.filename for file in gone]
    names = []
    if is_closed:
        names += [file.filename for file in gone if not file.url.startswith("ipfs://")]
    if change.old_record.was_reset:
        # A page does not record which followed index has listed a file, so this is the only sign
        # that they have changed.
        names += [file.filename for file in gone if file.url.startswith("ipfs://")]
    return names


def restore_page(
    connection: sqlite3.Connection, index_url: str, record: PageRecord, value: bytes
) -> None:
    """Add a page of an earlier catalog. That is no change, so it has no tombstones or events."""
    page = index_url, record.name
    if project := project_in(value, record.name):
        rows = records_in(connection.execute(FILES_OF_PROJECT, page))
        files = _by_key_and_name(with_known_facts(project, rows))
        number = _put_page(connection, page, new_revision(), value)
        _list(connection, number, files)
    if project or record.absent:
        connection.execute(_PUT_RECORD, (index_url, *record))


def _put_page(
    connection: sqlite3.Connection, page: tuple[str, str], revision: int, value: bytes
) -> int:
    """Store the value of a page, and return the number of its row, which an update keeps."""
    connection.execute(_PUT_PAGE, (*page, revision, value))
    (number,) = connection.execute(f"SELECT id FROM pages {OF_PAGE}", page).fetchone()
    return int(number)


def delete_page(connection: sqlite3.Connection, index_url: str, name: str) -> None:
    """Delete a page with all that derives from it.

    The tombstones of deleted and replaced files go only with their rows in the table `files`: the
    index may have caused them earlier, and no later page would bring them back. If one is forged,
    the index's next page ends it.
    """
    page = index_url, name
    if stored := connection.execute(f"SELECT id, value FROM pages {OF_PAGE}", page).fetchone():
        number, value = stored
        connection.execute(f"DELETE FROM pages {OF_PAGE}", page)
        listed = project_in(value, name) or Project(name)
        rows = records_in(connection.execute(FILES_OF_PROJECT, page))
        keys = file_keys(with_known_facts(listed, rows).files)
        connection.execute(_UNLIST, (number, json.dumps(list(map(key_prefix, keys)))))
        metadata_keys.delete_rows(connection, index_url, file_keys(listed.files))
    connection.execute(f"DELETE FROM projects {OF_PAGE}", page)
    connection.execute(
        f"DELETE FROM tombstones {OF_PROJECT} AND reason NOT IN ('deleted', 'replaced')", page
    )
    connection.execute(f"DELETE FROM arrivals {OF_PROJECT}", page)


def write_download(
    connection: sqlite3.Connection, file: FileRecord, archive: ArchiveRecord, *, is_from_url: bool
) -> None:
    """Write the row of a downloaded file, and let its page have the hash and size it lacked."""
    page, sha256 = (file.index_url, file.project), archive.sha256
    query = f"SELECT sha256 FROM files {OF_PROJECT} AND filename=? AND key=?"
    earlier = connection.execute(query, (*page, file.filename, file.key)).fetchone()
    for key in {file.key, sha256}:
        connection.execute(PUT_FILE, file._replace(key=key, sha256=sha256, size=archive.size))
        if is_from_url:
            connection.execute(
                f"UPDATE files SET downloaded_from=? {OF_PROJECT} AND filename=? AND key=?",
                (file.url.partition("?")[0], *page, file.filename, key),
            )
    if file.index_url in BY_URL:
        return
    if file.key != sha256:
        listed_as = (earlier and earlier[0]) or file.key
        connection.execute(_RELIST, (key_prefix(sha256), key_prefix(listed_as), *page))
    if file.key != sha256 or file.size is None:
        revise_page(connection, file)


def forget_download(connection: sqlite3.Connection, file: FileRecord) -> None:
    """Undo what `write_download` has added to a page that gives no SHA-256 for a file."""
    if file.index_url in BY_URL:
        return
    page = file.index_url, file.project
    learnt = f"{OF_PROJECT} AND filename=? AND sha256=? AND key!=sha256"
    values = (*page, file.filename, file.sha256)
    for (key,) in connection.execute(f"SELECT key FROM files {learnt}", values).fetchall():
        connection.execute(_RELIST, (key_prefix(key), key_prefix(file.sha256 or ""), *page))
        metadata_keys.delete_rows(connection, file.index_url, [key])
        revise_page(connection, file)
    connection.execute(f"DELETE FROM files {learnt}", values)


def revise_page(connection: sqlite3.Connection, file: FileRecord) -> None:
    """Give the page of a file a new revision, because more is known about the file now."""
    page = file.index_url, file.project
    connection.execute(f"UPDATE pages SET revision=? {OF_PAGE}", (new_revision(), *page))
    note_change(connection, *page)


def note_change(connection: sqlite3.Connection, index_url: str, name: str) -> None:
    """Put a project of the node's own index at the end of the list of changes."""
    if index_url == OWN_INDEX:
        connection.execute("REPLACE INTO changes (name) VALUES (?)", (name,))


def new_revision() -> int:
    """Return a revision for a page. It is random, because other processes write pages too."""
    return secrets.randbits(62)


def _by_key_and_name(project: Project) -> dict[tuple[str, str], File]:
    keys = file_keys(project.files)
    return {(key, file.filename): file for key, file in zip(keys, project.files, strict=True)}
