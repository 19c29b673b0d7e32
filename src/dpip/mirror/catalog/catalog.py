"""The catalog: an SQLite database of pages, files and stored archives.

Reads run on the caller's thread and take tens of microseconds (WAL mode); all writes go through one
writer thread. Queued pages are visible at once (`queued_pages.py`). Pages are stored compressed,
exactly as they are sent, and decompressed once, when they enter the memory cache.
"""

from __future__ import annotations

import contextlib
import gzip
import hashlib
import json
import sqlite3
import zlib
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from operator import itemgetter
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from dpip.errors import DpipError
from dpip.mirror.catalog import schema, tombstones
from dpip.mirror.catalog.arrivals import record_arrivals
from dpip.mirror.catalog.database import handle_sqlite_error
from dpip.mirror.catalog.queued_pages import LONG_DELAY, JournalEntry, QueuedPage, QueuedPages
from dpip.mirror.catalog.read_pool import ReadPool
from dpip.mirror.catalog.tombstones import QUARANTINED, Reason, RemovalReasons
from dpip.mirror.catalog.writer import NotStorable, Writer
from dpip.simple.filenames import project_from_filename
from dpip.simple.model import Project
from dpip.simple.render import RENDERER_VERSION, add_gzip, file_key, render
from dpip.simple.repository import StoredPage
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from concurrent.futures import Future
    from pathlib import Path

    from dpip.mirror.catalog.writer import Write


@dataclass(frozen=True, slots=True)
class PageRecord:
    """The last response of an index about a page. `confirmed_at` is seconds since the epoch."""

    name: str
    confirmed_at: float
    absent: bool = False
    etag: str | None = None
    last_modified: str | None = None
    serial: int | None = None
    status: str = "active"
    source: str = DEFAULT_SOURCE

    def has_serial(self, serial: int | None) -> bool:
        """Return whether the page has this serial; False if either is unknown."""
        return serial is not None and serial == self.serial


class FileRecord(NamedTuple):
    """A file on a page. `key` is its SHA-256, or derived from its URL if the index gives no hash.

    `sha256` is None until the index gives it or the file was downloaded. `sidecar`: upstream offers
    a metadata file (PEP 658); `metadata_sha256` is its hash if upstream gives one. `provenance` is
    the URL of its attestations (PEP 740).
    """

    key: str
    filename: str
    project: str
    url: str
    sha256: str | None = None
    size: int | None = None
    metadata_sha256: str | None = None
    sidecar: bool = False
    provenance: str | None = None


@dataclass(frozen=True, slots=True)
class ArchiveRecord:
    """A stored archive: its origin, and its CID once computed."""

    sha256: str
    filename: str
    size: int
    cid: str | None
    origin: str
    stored_at: float


UNREADABLE = ""
"""Stored instead of a metadata hash if the metadata of a wheel cannot be read reliably."""
_FILE = "key, filename, project, url, sha256, size, metadata_sha256, sidecar, provenance"
_ARCHIVE = "sha256, filename, size, cid, origin, stored_at"


def to_records(project: Project, filename: str | None = None) -> Iterator[FileRecord]:
    """Yield the catalog rows of a page, or those with one name. File URLs must be absolute."""
    for file in project.files:
        if filename is not None and file.filename != filename:
            continue
        yield FileRecord(
            file_key(file),
            file.filename,
            project.name,
            file.url,
            file.sha256,
            file.size,
            UNREADABLE if file.unreadable else (file.core_metadata or {}).get("sha256"),
            file.core_metadata is not None,
            file.provenance,
        )


class Catalog:
    """The catalog of a home. Close it after use.

    `set_aside` is the new path of a damaged database that was replaced on opening, else None.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        writing, self.set_aside = schema.open_catalog(path)
        self._readers = ReadPool(path)
        self._writing = writing
        self._writer = Writer(writing, path)
        self._queued = QueuedPages()
        # If the home is full, read-only or locked, the journal stays for the next attempt.
        with contextlib.suppress(DpipError):
            for (name,) in self._all("SELECT name FROM journal"):
                try:
                    self._writer.submit(partial(_replay, name=name)).result()
                except NotStorable:
                    self._execute("DELETE FROM journal WHERE name=?", (name,)).result()

    def close(self) -> None:
        """Commit queued writes and close the database."""
        self._writer.close()
        self._readers.close()
        self._writing.close()

    # Pages

    def page_record(self, name: str) -> PageRecord | None:
        """Return the last response of the index about a project's page.

        A page of another renderer has no validators, so that upstream sends it again.
        """
        if (queued := self._queued.get(name)) is not None:
            return queued.record
        row = self._one(
            "SELECT renderer, name, confirmed_at, absent, etag, last_modified, serial, status,"
            " source FROM projects WHERE name=?",
            name,
        )
        if row is None:
            return None
        record = PageRecord(row[1], row[2], bool(row[3]), *row[4:])
        is_current = row[0] == RENDERER_VERSION
        return record if is_current else replace(record, etag=None, last_modified=None)

    def confirmed_at(self, name: str) -> float:
        """Return when the index last responded about a page; 0 if it never did."""
        record = self.page_record(name)
        return record.confirmed_at if record else 0.0

    def page(self, name: str) -> StoredPage | None:
        """Return the stored page of a project."""
        queued = self._queued.get(name)
        if queued is not None and queued.replaces_page:
            return queued.page
        row = self._one("SELECT etag, serial, json_gzip FROM pages WHERE name=?", name)
        if row is None:
            return None
        etag, serial, compressed = row
        return StoredPage(name, gzip.decompress(compressed), etag, serial, json_gzip=compressed)

    def validator(self, name: str) -> str | None:
        """Return the ETag of a project's stored page."""
        queued = self._queued.get(name)
        if queued is not None and queued.replaces_page:
            return None if queued.page is None else queued.page.etag
        row = self._one("SELECT etag FROM pages WHERE name=?", name)
        return row[0] if row else None

    def page_names(self, after: str = "") -> list[tuple[str, int | None, str]]:
        """Return (name, serial, source) of up to 1000 pages after the name `after`, sorted."""
        rows = self._all(
            "SELECT name, serial, source FROM projects WHERE name>? AND NOT absent"
            " ORDER BY name LIMIT 1000",
            after,
        )
        return [(row[0], row[1], row[2]) for row in rows]

    def put_page(
        self,
        record: PageRecord,
        page: StoredPage,
        files: Iterable[FileRecord] | Project,
        reasons: RemovalReasons | None = None,
        *,
        delay: float = 0.0,
    ) -> Future[None]:
        """Replace a page and its files in one transaction, and write tombstones for removed files.

        Files that the page no longer lists stay in the catalog: lock files may refer to them.
        `files` may be the project that `page` was rendered from.
        `delay` is that of `Writer.submit`.
        """
        queued = _queued_page(record, page, files, reasons or {})
        before = self._queued.get(record.name)
        if before is not None and not before.may_be_overtaken_by(page):
            queued.journal_entry = None
        write = partial(_write_page, queued=queued, reasons=reasons or {})
        return self._submit_page(queued, write, delay)

    def put_page_record(
        self,
        record: PageRecord,
        *,
        reason: Reason = Reason.DELETED,
        detail: str = "",
        delay: float = 0.0,
    ) -> Future[None]:
        """Record that a page is unchanged (304), or absent: then the stored page is deleted."""
        queued = QueuedPage(record, None, ())
        before = self._queued.get(record.name)
        if before is not None and not record.absent:
            queued = QueuedPage(record, before.page, before.source, before.journal_entry)

        def write(connection: sqlite3.Connection) -> None:
            _write_record(connection, record)
            if record.absent:
                connection.execute("DELETE FROM pages WHERE name=?", (record.name,))
                connection.execute("DELETE FROM journal WHERE name=?", (record.name,))
                before = _write_files(connection, record.name, {})
                reasons: RemovalReasons = dict.fromkeys(before, (reason, detail))
                tombstones.update_tombstones(
                    connection, record.name, before, {}, reasons, now=record.confirmed_at
                )
                connection.execute(_CHANGED, (record.name,))

        return self._submit_page(queued, write, delay)

    def _submit_page(self, queued: QueuedPage, write: Write, delay: float) -> Future[None]:
        self._queued.add(queued)
        if delay and self._queued.is_long:
            delay = LONG_DELAY
        done = self._writer.submit(write, delay=0.0 if self.is_behind else delay)
        done.add_done_callback(
            lambda done: self._queued.remove(queued, failed=done.exception() is not None)
        )
        return done

    def flush(self) -> Future[None]:
        """Write all queued pages now."""
        return self._writer.submit(lambda _: None)

    @property
    def queued_names(self) -> list[str]:
        """The projects whose pages are waiting to be written."""
        return self._queued.names()

    @property
    def is_behind(self) -> bool:
        """Whether so many pages are waiting to be written that requests should wait, too."""
        return self._queued.is_full

    @property
    def epoch(self) -> int:
        """Random number of this database file; change numbers are only comparable within it."""
        return int(self._all("PRAGMA application_id")[0][0])

    def changed_since(self, seq: int, limit: int = 500) -> list[tuple[int, str]]:
        """Return (sequence, name) of up to `limit` projects that changed after `seq`, oldest first.

        Each project appears once, with its latest change: to the page, the files or a stored
        archive.
        """
        rows = self._all(
            "SELECT seq, name FROM changes WHERE seq>? ORDER BY seq LIMIT ?", seq, limit
        )
        return [(row[0], row[1]) for row in rows]

    def last_change(self) -> int:
        """Return the sequence number of the latest change."""
        return int(self._all("SELECT coalesce(max(seq), 0) FROM changes")[0][0])

    def expire_all_pages(self) -> Future[None]:
        """Expire all pages and drop their validators, so that upstream sends each one again."""

        def write(connection: sqlite3.Connection) -> None:
            connection.execute(
                "INSERT OR IGNORE INTO projects (name, absent, confirmed_at, status, source)"
                f" SELECT name, 0, 0, 'active', '{DEFAULT_SOURCE}' FROM pages"
            )
            connection.execute(
                "UPDATE projects SET confirmed_at=0, etag=NULL, last_modified=NULL, absent="
                "  name NOT IN (SELECT name FROM pages)"
            )

        return self._writer.submit(write)

    # Files

    def file(self, key: str, filename: str) -> FileRecord | None:
        """Return a file by the key and name in its URL."""
        if (queued := self._queued.file(key, filename)) is not None:
            return queued
        row = self._one(f"SELECT {_FILE} FROM files WHERE key=? AND filename=?", key, filename)
        return FileRecord(*row) if row else self._queued.search_file(key, filename)

    def listings(self, key: str) -> list[tuple[str, str]]:
        """Return (project, file name) wherever a page lists or listed a file with this key."""
        queued = [(file.project, file.filename) for file in self._queued.files() if file.key == key]
        return queued + self._all("SELECT project, filename FROM files WHERE key=?", key)

    def files_with_prefix(self, prefix: str) -> list[FileRecord]:
        """Return the files whose key starts with a long prefix."""
        queued = [file for file in self._queued.files() if file.key.startswith(prefix)]
        query = f"SELECT {_FILE} FROM files WHERE key BETWEEN ? AND ? LIMIT 8"
        return queued[:8] + [FileRecord(*row) for row in self._all(query, prefix, prefix + "g")]

    def file_keys(self, first: str, last: str) -> set[str]:
        """Return the keys and SHA-256 hashes of files of the projects from `first` to `last`."""
        queued = [
            (file.key, file.sha256)
            for file in self._queued.files()
            if first <= file.project <= last
        ]
        stored = self._all(
            "SELECT key, sha256 FROM files WHERE project>=? AND project<=?", first, last
        )
        return {key for row in queued + stored for key in row if key}

    def files(self, project: str) -> list[FileRecord]:
        """Return the files on a project's page."""
        queued = self._queued.get(project)
        if queued is not None and queued.replaces_page:
            return list(queued.files.values())
        rows = self._all(f"SELECT {_FILE} FROM files WHERE project=? AND listed=1", project)
        return [FileRecord(*row) for row in sorted(rows)]

    def file_urls(self, project: str) -> dict[str, str]:
        """Return the URLs of the files on a project's page by name, much faster than `files`."""
        queued = self._queued.get(project)
        if queued is not None and queued.replaces_page:
            return queued.file_urls()
        ((text,),) = self._all(
            "SELECT json_group_object(filename, url) FROM files WHERE project=? AND listed=1",
            project,
        )
        return dict(json.loads(text))

    def files_named(self, project: str, filename: str, *, listed: bool) -> list[FileRecord]:
        """Return the files of a project with this name, those on its page first.

        With `listed`, leave out those that the page does not list any more.
        """
        queued = self._queued.get(project)
        if queued is not None and queued.replaces_page:
            found = queued.named(filename)
            if found or listed:
                return found
        rows = self._all(
            f"SELECT {_FILE} FROM files WHERE project=? AND filename=? AND listed>=?"
            " ORDER BY listed DESC",
            project, filename, int(listed),
        )  # fmt: skip
        return [FileRecord(*row) for row in rows]

    def metadata_hashes(self, project: str) -> dict[tuple[str, str], str]:
        """Return the known SHA-256 hashes of metadata files by (key, file name) of the wheel."""
        rows = self._all(
            "SELECT key, filename, metadata_sha256 FROM files"
            " WHERE project=? AND metadata_sha256 IS NOT NULL",
            project,
        )
        return {(key, filename): sha256 for key, filename, sha256 in rows}

    def expire_page_of(self, key: str, filename: str) -> Future[None]:
        """Expire the page that lists a file, because its entry for the file is wrong."""
        return self._writer.submit(lambda connection: _expire_page_of(connection, key, filename))

    def set_sha256(self, key: str, filename: str, sha256: str, size: int) -> Future[None]:
        """Store the hash of a file for which the index gives none.

        Its page is expired, so that it is rendered again with the hash.
        """

        def write(connection: sqlite3.Connection) -> None:
            connection.execute(
                "UPDATE files SET sha256=?, size=? WHERE key=? AND filename=?",
                (sha256, size, key, filename),
            )
            _file_changed(connection, key, filename)

        return self._writer.submit(write)

    # Archives

    def archive(self, sha256: str) -> ArchiveRecord | None:
        """Return the record of a stored archive."""
        row = self._one(f"SELECT {_ARCHIVE} FROM archives WHERE sha256=?", sha256)
        return ArchiveRecord(*row) if row else None

    def archives(self, after: str = "") -> Iterator[ArchiveRecord]:
        """Stream the stored archives sorted by SHA-256, starting after the hash `after`."""
        last = after
        while rows := self._all(
            f"SELECT {_ARCHIVE} FROM archives WHERE sha256>? ORDER BY sha256 LIMIT 500",
            last,
        ):
            yield from (ArchiveRecord(*row) for row in rows)
            last = rows[-1][0]

    def archives_with_prefix(self, prefix: str) -> list[ArchiveRecord]:
        """Return the stored archives whose SHA-256 starts with a long prefix."""
        query = f"SELECT {_ARCHIVE} FROM archives WHERE sha256 BETWEEN ? AND ? LIMIT 8"
        return [ArchiveRecord(*row) for row in self._all(query, prefix, prefix + "g")]

    def stored_keys(self, keys: Iterable[str]) -> set[str]:
        """Return those of the file keys whose archives are stored."""
        rows = self._all(
            "SELECT value FROM json_each(?)"
            " WHERE EXISTS (SELECT 1 FROM archives WHERE sha256=value) OR value LIKE 'url-%'"
            " AND EXISTS (SELECT 1 FROM files JOIN archives USING (sha256) WHERE files.key=value)",
            json.dumps(list(keys)),
        )
        return {key for (key,) in rows}

    def put_archive(self, record: ArchiveRecord) -> Future[None]:
        """Record an archive. An existing record keeps its origin and gets the CID."""

        def write(connection: sqlite3.Connection) -> None:
            connection.execute(
                f"INSERT INTO archives ({_ARCHIVE}) VALUES (?,?,?,?,?,?)"
                " ON CONFLICT (sha256) DO UPDATE SET cid=coalesce(excluded.cid, cid)",
                (record.sha256, record.filename, record.size, record.cid, record.origin,
                 record.stored_at),
            )  # fmt: skip
            rows = connection.execute("SELECT project FROM files WHERE key=?", (record.sha256,))
            connection.executemany(_CHANGED, {row[0]: row for row in rows.fetchall()}.values())

        # A stored file is of no use offline without its page, so the page is committed with it.
        name = project_from_filename(record.filename) or ""
        queued = self._queued.get(name)
        if queued is None or queued.page is None:
            return self._writer.submit(write, first=True)
        entry = queued.journal_entry
        if entry is None or not self._queued.is_long:
            return self._writer.submit(write)

        def write_with_journal(connection: sqlite3.Connection) -> None:
            # If the page has been written meanwhile, nothing would delete its entry.
            if entry.is_needed:
                row = (name, msgspec.msgpack.encode((entry.record, entry.project, entry.reasons)))
                connection.execute("REPLACE INTO journal VALUES (?,?)", row)
            write(connection)

        def on_done(done: Future[None]) -> None:
            if done.exception() is None:
                entry.is_needed = False

        done = self._writer.submit(write_with_journal, first=True)
        done.add_done_callback(on_done)
        return done

    def drop_archive(self, sha256: str) -> Future[None]:
        """Delete the record of an archive that is missing on disk or damaged."""
        return self._execute("DELETE FROM archives WHERE sha256=?", (sha256,), first=True)

    # Metadata files

    def metadata(self, sha256: str) -> bytes | None:
        """Return the METADATA bytes of the wheel with this hash (or file key)."""
        row = self._one("SELECT body FROM metadata WHERE sha256=?", sha256)
        return zlib.decompress(row[0]) if row else None

    def put_metadata(self, sha256: str, body: bytes) -> Future[None]:
        """Store the METADATA bytes of a wheel."""
        row = (sha256, zlib.compress(body))
        return self._execute("REPLACE INTO metadata VALUES (?,?)", row, first=True)

    def correct_metadata(self, key: str, filename: str, body: bytes | None) -> Future[None]:
        """Store the metadata read from a wheel if its page has another hash; None if unreadable.

        The page is expired, so that it is rendered with the right hash. Clients use the hash to
        notice that their copy is outdated.
        """

        def write(connection: sqlite3.Connection) -> None:
            sha256 = UNREADABLE
            if body is not None:
                sha256 = hashlib.sha256(body).hexdigest()
                _run(connection, "REPLACE INTO metadata VALUES (?,?)", (key, zlib.compress(body)))
            connection.execute(
                "UPDATE files SET metadata_sha256=? WHERE key=? AND filename=?",
                (sha256, key, filename),
            )
            _file_changed(connection, key, filename)

        return self._writer.submit(write)

    @property
    def path(self) -> Path:
        """Path of the database."""
        return self._path

    # Tables of other modules

    def write(self, work: Write, *, first: bool = False) -> Future[None]:
        """Queue a write to a table of another module; see `Writer.submit`."""
        return self._writer.submit(work, first=first)

    def read(self, query: str, *values: Any) -> list[tuple[Any, ...]]:
        """Return the rows of a query on a table of another module."""
        return self._all(query, *values)

    def _execute(
        self, statement: str, values: tuple[Any, ...], *, first: bool = False
    ) -> Future[None]:
        return self._writer.submit(
            lambda connection: _run(connection, statement, values), first=first
        )

    def _one(self, query: str, *values: Any) -> tuple[Any, ...] | None:
        rows = self._all(query, *values)
        return rows[0] if rows else None

    def _all(self, query: str, *values: Any) -> list[tuple[Any, ...]]:
        try:
            return self._readers.all(query, values)
        except sqlite3.Error as error:
            raise handle_sqlite_error(error, self._path) from None


_CHANGED = "REPLACE INTO changes (name) VALUES (?)"
# A public page may list any name and hash, so it must not take over a private project's file.
_UPSERT = f"""
INSERT INTO files (key, filename, project, url, sha256, size, metadata_sha256, sidecar, provenance,
  listed)
VALUES {{rows}}
ON CONFLICT (key, filename) DO UPDATE SET project=excluded.project, url=excluded.url,
  sha256=coalesce(excluded.sha256, sha256), size=coalesce(excluded.size, size),
  metadata_sha256=excluded.metadata_sha256, sidecar=excluded.sidecar,
  provenance=excluded.provenance, listed=1
WHERE project=excluded.project OR NOT EXISTS (
  SELECT 1 FROM projects WHERE name=files.project AND source!='{DEFAULT_SOURCE}')
"""
_ROW, _ROWS_AT_ONCE = "(?,?,?,?,?,?,?,?,?,1)", 100
_UPSERT_FILE = _UPSERT.format(rows=_ROW)
_UPSERT_FILES = _UPSERT.format(rows=",".join([_ROW] * _ROWS_AT_ONCE))


def _queued_page(
    record: PageRecord,
    page: StoredPage,
    files: Iterable[FileRecord] | Project,
    reasons: RemovalReasons,
) -> QueuedPage:
    if not isinstance(files, Project):
        return QueuedPage(record, page, files)
    entry = JournalEntry(record, files, reasons)
    return QueuedPage(record, page, partial(to_records, files), entry)


def _replay(connection: sqlite3.Connection, name: str) -> None:
    """Write a page from the journal, unless another process has done that."""
    rows = connection.execute("SELECT entry FROM journal WHERE name=?", (name,)).fetchall()
    connection.execute("DELETE FROM journal WHERE name=?", (name,))
    for (entry,) in rows:
        # A damaged entry is dropped: upstream still has the page.
        with contextlib.suppress(msgspec.DecodeError):
            record, project, reasons = msgspec.msgpack.decode(
                entry, type=tuple[PageRecord, Project, RemovalReasons]
            )
            queued = QueuedPage(record, render(project), to_records(project))
            _write_page(connection, queued, reasons)


def _write_page(
    connection: sqlite3.Connection, queued: QueuedPage, reasons: RemovalReasons
) -> None:
    record, page = queued.record, queued.page
    assert page is not None
    add_gzip(page)
    _write_record(connection, record)
    connection.execute(
        "REPLACE INTO pages (name, etag, serial, html_gzip, json_gzip) VALUES (?,?,?,x'',?)",
        (page.name, page.etag, page.last_serial, page.json_gzip),
    )
    record_arrivals(connection, record.name, queued.files.values(), record.confirmed_at)
    before = _write_files(connection, record.name, queued.files)
    tombstones.update_tombstones(
        connection,
        record.name,
        before,
        {filename: key for key, filename in queued.files},
        reasons,
        now=record.confirmed_at,
        default=Reason.QUARANTINED if record.status == QUARANTINED else Reason.DELETED,
    )
    connection.execute(_CHANGED, (record.name,))
    connection.execute("DELETE FROM journal WHERE name=?", (record.name,))
    if queued.journal_entry is not None:
        queued.journal_entry.is_needed = False


def _write_files(
    connection: sqlite3.Connection, project: str, files: Mapping[tuple[str, str], FileRecord]
) -> dict[str, str]:
    """Write what has changed in the list of a project's files; return {name: key} of the old one.

    Rows go in by the order of their keys, which is several times faster.
    """
    listed = connection.execute(
        f"SELECT {_FILE} FROM files WHERE project=? AND listed=1", (project,)
    ).fetchall()
    known = set(listed)
    gone = [row[:2] for row in listed if row[:2] not in files]
    connection.executemany("UPDATE files SET listed=0 WHERE key=? AND filename=?", gone)
    new = [file for file in files.values() if file not in known]
    new.sort(key=itemgetter(0))
    # Each statement takes Python's global lock from the event loop, so there are few of them.
    for start in range(0, len(new), _ROWS_AT_ONCE):
        rows = new[start : start + _ROWS_AT_ONCE]
        if len(rows) == _ROWS_AT_ONCE:
            connection.execute(_UPSERT_FILES, list(chain.from_iterable(rows)))
        else:
            connection.executemany(_UPSERT_FILE, rows)
    return {row[1]: row[0] for row in listed}


def _file_changed(connection: sqlite3.Connection, key: str, filename: str) -> None:
    """Expire the page of a file and record a change, since more is known about the file now."""
    _expire_page_of(connection, key, filename)
    connection.execute(
        "REPLACE INTO changes (name) SELECT project FROM files WHERE key=? AND filename=?",
        (key, filename),
    )


def _expire_page_of(connection: sqlite3.Connection, key: str, filename: str) -> None:
    """Expire the page that lists a file."""
    connection.execute(
        "UPDATE projects SET confirmed_at=0, etag=NULL, last_modified=NULL WHERE name IN"
        " (SELECT project FROM files WHERE key=? AND filename=?)",
        (key, filename),
    )


def _run(connection: sqlite3.Connection, statement: str, values: tuple[Any, ...]) -> None:
    connection.execute(statement, values)


def _write_record(connection: sqlite3.Connection, record: PageRecord) -> None:
    connection.execute(
        "REPLACE INTO projects (name, absent, confirmed_at, etag, last_modified, serial, status,"
        " source, renderer) VALUES (?,?,?,?,?,?,?,?,?)",
        (record.name, record.absent, record.confirmed_at, record.etag, record.last_modified,
         record.serial, record.status, record.source, RENDERER_VERSION),
    )  # fmt: skip
