"""The rows that change together with a page. Each function runs in a transaction of the writer."""

from __future__ import annotations

import json
import secrets
from typing import TYPE_CHECKING

from dpip.simple.codecs import file_keys
from dpip.simple.model import Project
from dpip.store.catalog import arrivals, pinned_elsewhere, tombstones
from dpip.store.catalog.file_records import (
    BY_URL,
    OWN_INDEX,
    UNREADABLE,
    FileRecord,
    key_prefix,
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
_LIST = """
REPLACE INTO listings (page, prefix, size)
SELECT ?, json_extract(value, '$[0]'), json_extract(value, '$[1]') FROM json_each(?)
"""
_UNLIST = "DELETE FROM listings WHERE page=? AND prefix IN (SELECT value FROM json_each(?))"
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
    name, now, page = record.name, record.confirmed_at, (index_url, record.name)
    earlier = connection.execute(
        f"SELECT source, sender, origin, confirmed_at=0 FROM projects {OF_PAGE}", page
    )
    old_source, old_sender, old_origin, was_reset = earlier.fetchone() or (record.source, "", "", 0)
    claimed = connection.execute(f"SELECT key, filename FROM files {_CLAIMED}", page).fetchall()
    if claimed:
        connection.execute(_DROP_CLAIMS, (*page, record.sender))
    rows = [FileRecord(*row) for row in connection.execute(FILES_OF_PROJECT, page)]
    stored = connection.execute(f"SELECT value FROM pages {OF_PAGE}", page).fetchone()
    old = with_known_facts((stored and project_in(stored[0], name)) or Project(name), rows)
    new = DecodedPage(with_known_facts(offered(project), rows), new_revision())
    before, after = _by_key_and_name(old), _by_key_and_name(new.project)
    number = _put_page(connection, page, new.version, value)
    gone = [file for pair, file in before.items() if pair not in after]
    prefixes = json.dumps([key_prefix(key) for key, _ in before.keys() - after.keys()])
    connection.execute(_UNLIST, (number, prefixes))
    # Files that stay are listed again only if one of the same content may be gone.
    added = after if gone else {pair: after[pair] for pair in after.keys() - before.keys()}
    sizes = sorted((key_prefix(key), file.size or 0) for (key, _), file in added.items())
    connection.execute(_LIST, (number, json.dumps(sizes)))
    current = [after[row[:2]] for row in rows if row[:2] in after]
    changed = (to_record(name, file, index_url) for file in (*gone, *current))
    # In this order, a file that is gone gets the sender of the page that has listed it.
    connection.executemany(PUT_FILE, changed)
    connection.execute(_PUT_RECORD, (index_url, *record))
    still_listed = [(record.sender, *page, *row[:2]) for row in rows if row[:2] in after]
    connection.executemany(_SET_SENDER, still_listed)
    if old_sender:
        # Metadata has come from the URL that the sender has named, or by its hash for that.
        moved = [pair[0] for pair, file in before.items() if after.get(pair, file) != file]
        _delete_sidecars(connection, index_url, moved)
    if back := [pair[0] for pair in claimed if pair in after and pair not in before]:
        _delete_sidecars(connection, index_url, back)
    _record_arrivals(connection, index_url, record, rows, (old, new.project), old_sender=old_sender)
    is_quarantined = record.status == QUARANTINED
    default = default or (Reason.QUARANTINED if is_quarantined else Reason.DELETED, "")
    if default[0] is Reason.DELETED:
        deleted = (file for file in gone if file.filename not in reasons)
        tombstones.keep_entries(connection, index_url, deleted)
    tombstones.update_tombstones(
        connection,
        page,
        {filename: key for key, filename in before},
        {filename: key for key, filename in after},
        reasons,
        now=now,
        default=default,
    )
    if default[0] is not Reason.FILTERED and not is_closed:
        known_names = {filename for _, filename in after}.union(reasons)
        pinned_elsewhere.note_missing(connection, page, record.source, known_names, now)
    replaced = _replaced_with_index(
        gone, record, old_origin, is_closed=is_closed, was_reset=bool(was_reset)
    )
    tombstones.note_former_index(connection, page, replaced)
    if old_source != record.source:
        tombstones.note_new_source(connection, page)
    if is_quarantined:
        tombstones.note_quarantine(connection, page, project.status_reason or "")
    note_change(connection, *page)
    return new


def _record_arrivals(
    connection: sqlite3.Connection,
    index_url: str,
    record: PageRecord,
    rows: list[FileRecord],
    pages: tuple[Project, Project],
    *,
    old_sender: str,
) -> None:
    """Record the files that the second of two `pages` adds to the first, and to the `rows`."""
    # A page from a bucket lacks most files. As the first one, it would make all others look new.
    if record.absent or is_from_bucket(record.sender):
        return
    (old, new), page = pages, (index_url, record.name)
    known = [(row.filename, row.sha256) for row in rows]
    known += [(file.filename, file.sha256) for file in old.files]
    had_files = bool(old.files) and not is_from_bucket(old_sender)
    arrivals.record_arrivals(
        connection, page, known, new.files, record.confirmed_at, had_files=had_files
    )


def _replaced_with_index(
    gone: list[File], record: PageRecord, old_origin: str, *, is_closed: bool, was_reset: bool
) -> list[str]:
    """Return the names of the files that are gone only because another index has sent the page.

    `was_reset`: the old page was made to expire, as all are when the followed indexes change. A
    page does not record which of those has listed a file, so that is the only sign of the change.
    """
    if not record.is_from(old_origin):
        return [file.filename for file in gone]
    names = []
    if is_closed:
        names += [file.filename for file in gone if not file.url.startswith("ipfs://")]
    if was_reset:
        names += [file.filename for file in gone if file.url.startswith("ipfs://")]
    return names


def restore_page(
    connection: sqlite3.Connection, index_url: str, record: PageRecord, value: bytes
) -> None:
    """Add a page of an earlier catalog. That is no change, so it has no tombstones or events."""
    page = index_url, record.name
    if project := project_in(value, record.name):
        rows = [FileRecord(*row) for row in connection.execute(FILES_OF_PROJECT, page)]
        files = _by_key_and_name(with_known_facts(project, rows))
        number = _put_page(connection, page, new_revision(), value)
        sizes = [(key_prefix(key), file.size or 0) for (key, _), file in files.items()]
        connection.execute(_LIST, (number, json.dumps(sizes)))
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
    """Delete a page with all that derives from it."""
    page = index_url, name
    if stored := connection.execute(f"SELECT id, value FROM pages {OF_PAGE}", page).fetchone():
        number, value = stored
        connection.execute(f"DELETE FROM pages {OF_PAGE}", page)
        listed = project_in(value, name) or Project(name)
        rows = [FileRecord(*row) for row in connection.execute(FILES_OF_PROJECT, page)]
        keys = file_keys(with_known_facts(listed, rows).files)
        connection.execute(_UNLIST, (number, json.dumps(list(map(key_prefix, keys)))))
        _delete_sidecars(connection, index_url, file_keys(listed.files))
    connection.execute(f"DELETE FROM projects {OF_PAGE}", page)
    connection.execute(f"DELETE FROM tombstones {OF_PROJECT}", page)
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
        connection.execute(
            "UPDATE OR REPLACE listings SET prefix=? WHERE prefix=?"
            f" AND page=(SELECT id FROM pages {OF_PAGE})",
            (key_prefix(sha256), key_prefix((earlier and earlier[0]) or file.key), *page),
        )
    if file.key != sha256 or file.size is None:
        revise_page(connection, file)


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


def _delete_sidecars(connection: sqlite3.Connection, index_url: str, keys: list[str]) -> None:
    """Delete the metadata and the provenance of files."""
    query = "DELETE FROM metadata WHERE index_url=? AND key IN (SELECT value FROM json_each(?))"
    connection.execute(query, (index_url, json.dumps(keys)))
    if index_url == OWN_INDEX:
        query = "DELETE FROM provenance WHERE key IN (SELECT value FROM json_each(?))"
        connection.execute(query, (json.dumps(keys),))


def _by_key_and_name(project: Project) -> dict[tuple[str, str], File]:
    keys = file_keys(project.files)
    return {(key, file.filename): file for key, file in zip(keys, project.files, strict=True)}
