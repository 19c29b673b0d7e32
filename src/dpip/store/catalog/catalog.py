"""The catalog: an SQLite database of the pages of all indexes, and of the stored archives.

A page is one value, keyed by index and project (`page_values.py`). A large page lists ten thousand
files, of which an install needs one, so there is no row for each. Two tables lead to files:

    listings   the start of the key of each listed file, and its page
    files      a full row for each file that was downloaded, or that its page no longer lists

Any other file is found by an index of its page in memory (`page_index.py`). All three tables change
in one transaction: see `page_rows.py`.

Reads run on the caller's thread (WAL mode); all writes go through one writer thread.
"""

from __future__ import annotations

import copy
import hashlib
import json
import sqlite3
import zlib
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError
from dpip.base.system.read_pool import ReadPool
from dpip.simple.codecs import file_keys, render
from dpip.simple.filenames import release_of
from dpip.simple.model import Project
from dpip.simple.routing import DEFAULT_SOURCE, project_of, uploads_of
from dpip.store.catalog import metadata_keys, page_rows, schema
from dpip.store.catalog.digest_paths import DIGEST_KEY
from dpip.store.catalog.file_records import (
    BY_URL,
    OWN_INDEX,
    OWNER_URLS,
    PREFIX_LENGTH,
    PUBLIC_URLS,
    UNREADABLE,
    FileRecord,
    key_prefix,
    records_in,
    to_record,
    to_records,
    with_known_facts,
)
from dpip.store.catalog.page_index import PageIndex
from dpip.store.catalog.page_rows import (
    FILE_COLUMNS,
    OF_PAGE,
    OF_PROJECT,
    PUT_FILE,
    RECORD_COLUMNS,
)
from dpip.store.catalog.page_values import (
    DecodedPage,
    DecodedPages,
    StoredContent,
    encode_value,
    offered,
    part_of_project_in,
    project_in,
)
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.catalog.tombstones import TOMBSTONE_COLUMNS, Reason, RemovalReasons, Tombstone
from dpip.store.catalog.writer import Writer
from dpip.store.catalog.young_index import YoungIndex
from dpip.store.failures import StoreFailures
from dpip.store.sqlite import handle_sqlite_error

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping
    from concurrent.futures import Future
    from pathlib import Path

    from dpip.simple.codecs import RenderedPage
    from dpip.simple.model import File, FileLink
    from dpip.simple.page import PageContent, PageResponse
    from dpip.store.catalog.writer import Write
    from dpip.store.failures import Stored
    from dpip.store.quarantine import QuarantineStore


_ARCHIVE = ", ".join(ArchiveRecord._fields)
_SEARCHES_FOR_ONE_FILE = 2
"""One by its name, and one by its key."""


class Catalog:
    """The catalog of a home. Close it after use.

    Pages and files are those of the node's own index; `for_index` gives those of another one.
    `set_aside` is the new path of a damaged database that was replaced on opening, else None.
    Whoever stores a page tells the home's `quarantines` of it: see `cache/pages/storing.py`.
    """

    def __init__(self, path: Path, quarantines: QuarantineStore | None = None) -> None:
        self.quarantines = quarantines
        self.path = path
        self._writing, self.set_aside = schema.open_catalog(path)
        self._readers = ReadPool(path)
        self._writer = Writer(self._writing, path)
        self.young_deleted = YoungIndex(self.read, lambda: self._writer.commits).current
        self._decoded = DecodedPages()
        self.failures = StoreFailures()
        """Of the pages and files of all indexes."""
        self._counts: Counter[str] = Counter()
        """Shared with the copies that `for_index` makes."""
        self.index_url = OWN_INDEX
        self._is_present: Callable[[str, str], bool] = lambda *_: True

    def check_against(self, is_present: Callable[[str, str], bool]) -> None:
        """Count an archive as stored only if `is_present(sha256, name)`: it may be deleted."""
        self._is_present = is_present

    def close(self) -> None:
        """Commit queued writes and close the database."""
        self._writer.close()
        self._readers.close()
        self._writing.close()

    # Indexes

    def for_index(self, url: str) -> Catalog:
        """Return this catalog with the pages and files of another index. It needs no closing."""
        view = copy.copy(self)
        view.index_url = url
        return view

    def indexes(self, name: str | None = None) -> list[str]:
        """Return the URLs of the other indexes; with a name, of those that have or had it."""
        query = "SELECT DISTINCT index_url FROM projects WHERE index_url>''"
        rows = self.read(query) if name is None else self.read(_INDEXES_OF, name, name)
        return [url for (url,) in rows]

    def indexes_with_files(self, name: str | None = None) -> list[str]:
        """Return `indexes`, and those without pages that have any file, or any of a project."""
        where, project = ("WHERE index_url=?", ()) if name is None else (OF_PROJECT, (name,))
        query = f"SELECT 1 FROM files {where} LIMIT 1"
        return self.indexes(name) + [url for url in BY_URL if self._one(query, url, *project)]

    # Pages

    def page_record(self, name: str) -> PageRecord | None:
        """Return the last response of the index about a project's page."""
        row = self._one(f"SELECT {RECORD_COLUMNS} FROM projects {OF_PAGE}", self.index_url, name)
        return None if row is None else PageRecord(row[0], row[1], bool(row[2]), *row[3:])

    def confirmed_at(self, name: str) -> float:
        """Return when the index last responded about a page; 0 if it never did."""
        record = self.page_record(name)
        return record.confirmed_at if record else 0.0

    def content(self, name: str) -> PageContent | None:
        """Return a page as it is now, without decoding it."""
        page = self.index_url, name
        if (unsaved := self._decoded.get(page, None)) is not None:
            return unsaved
        if (row := self._one(f"SELECT value, revision FROM pages {OF_PAGE}", *page)) is None:
            return None
        value, revision = row

        def decode() -> Project | None:
            decoded = self._decoded.get(page, revision) or self._decode_value(name, value, revision)
            return decoded.project if decoded else None

        return StoredContent(revision, value, decode)

    def project(self, name: str) -> Project | None:
        """Return a page with the URLs of its index, and with what downloads have shown."""
        decoded = self._decode(name)
        return decoded.project if decoded else None

    def page(self, name: str) -> RenderedPage | None:
        """Return a page as the node serves it, before any rule. This renders it each time."""
        project = self.project(name)
        return render(project) if project else None

    def with_known_facts(self, project: Project) -> Project:
        """Return a page as `project` will return it once it is stored."""
        rows = self._rows(OF_PROJECT, self.index_url, project.name)
        return with_known_facts(offered(project), rows)

    def revision(self, name: str) -> int | None:
        """Return a number that changes with a page, and with what is known about its files."""
        row = self._one(f"SELECT revision FROM pages {OF_PAGE}", self.index_url, name)
        return int(row[0]) if row else None

    def _decode(self, name: str) -> DecodedPage | None:
        page = self.index_url, name
        if (decoded := self._decoded.get(page, self.revision(name))) is not None:
            return decoded
        row = self._one(f"SELECT value, revision FROM pages {OF_PAGE}", *page)
        return None if row is None else self._decode_value(name, *row)

    def page_value(self, name: str) -> bytes:
        """Return a page as it is stored, for the functions of `page_values`; empty if it is not."""
        row = self._one(f"SELECT value FROM pages {OF_PAGE}", self.index_url, name)
        return b"" if row is None else bytes(row[0])

    def _index(self, name: str, search: str, is_wanted: Callable[[FileLink], bool]) -> PageIndex:
        """Return the index of a page. It may lack the files that a search does not want.

        A page gets its index when it is stored. Of one from an earlier process, often only one file
        is ever wanted, and finding that takes a quarter of the time of making the index.
        """
        page, revision = (self.index_url, name), self.revision(name)
        if (decoded := self._decoded.get(page, revision)) is not None:
            return self._decoded.index(decoded.version) or self._decoded.add_index(decoded)
        if revision is None:
            return PageIndex(())
        if (index := self._decoded.index(revision, search)) is not None:
            return index
        if self._decoded.searches(revision) < _SEARCHES_FOR_ONE_FILE:
            row = self._one(f"SELECT value, revision FROM pages {OF_PAGE}", *page)
            if row and (part := part_of_project_in(row[0], name, partial(map, is_wanted))):
                found = DecodedPage(self.with_known_facts(part), row[1])
                return self._decoded.add_index(found, search)
        decoded = self._decode(name)
        return self._decoded.add_index(decoded) if decoded else PageIndex(())

    def _decode_value(self, name: str, value: bytes, revision: int) -> DecodedPage | None:
        page = self.index_url, name
        if (project := project_in(value, name)) is None:
            # The value is damaged; the index sends it again.
            self._execute(f"{_EXPIRE} {OF_PAGE}", page)
            return None
        decoded = DecodedPage(self.with_known_facts(project), revision)
        self._decoded.put(page, decoded)
        return decoded

    def page_names(self, after: str = "") -> list[tuple[str, int | None, str]]:
        """Return (name, serial, source) of up to 1000 pages after the name `after`, sorted."""
        return self.read(
            "SELECT name, serial, source FROM projects WHERE index_url=? AND name>? AND NOT absent"
            " ORDER BY name LIMIT 1000",
            self.index_url, after,
        )  # fmt: skip

    def put_page(
        self,
        record: PageRecord,
        project: Project,
        reasons: RemovalReasons | None = None,
        response: PageResponse | None = None,
        *,
        is_closed: bool = False,
    ) -> Future[None]:
        """Replace a page, and write tombstones for the files that it no longer lists.

        These files stay known, because lock files may refer to them. `response` is what `project`
        was decoded from. If the page cannot be stored, it stays in memory for some time.
        `is_closed` is that of `Fetched`.
        """
        page = self.index_url, record.name

        def write(connection: sqlite3.Connection) -> None:
            value = encode_value(project, response)
            decoded = page_rows.write_page(
                connection,
                self.index_url,
                record,
                project,
                value,
                reasons=reasons or {},
                is_closed=is_closed,
            )
            self._decoded.put(page, decoded)
            self._decoded.add_index(decoded)

        def on_done(done: Future[None]) -> None:
            unsaved = None
            if done.exception() is not None:
                listed = with_known_facts(offered(project), ())
                unsaved = DecodedPage(listed, page_rows.new_revision(), sender=record.sender)
            self._decoded.set_unsaved(page, unsaved)

        done = self._noting("page", self._writer.submit(write))
        done.add_done_callback(on_done)
        return done

    def is_unsaved(self, name: str) -> bool:
        """Return whether a page is only in memory, so that `page_record` is not about it."""
        return self._decoded.get((self.index_url, name), None) is not None

    def forget_unsaved(self, is_trusted: Callable[[str], bool]) -> None:
        """Forget the pages that are only in memory, unless their sender is trusted."""
        self._decoded.forget_unsaved(is_trusted)

    def put_absence(
        self, record: PageRecord, *, reason: Reason = Reason.DELETED, detail: str = ""
    ) -> Future[None]:
        """Record that a page is absent, and delete the stored one."""
        assert record.absent, "a page is stored with `put_page`"
        page = self.index_url, record.name

        def write(connection: sqlite3.Connection) -> None:
            self._decoded.set_unsaved(page, None)
            empty = Project(record.name)
            page_rows.write_page(
                connection, self.index_url, record, empty, b"", reasons={}, default=(reason, detail)
            )
            connection.execute(f"DELETE FROM pages {OF_PAGE}", page)
            self._counts["absences"] += 1

        return self._writer.submit(write)

    @property
    def stored_absences(self) -> int:
        """How often this process has stored an absence, of any index."""
        return self._counts["absences"]

    def confirm_page(self, record: PageRecord, now: float) -> Future[None]:
        """Record that a page is unchanged (304), unless it has been replaced since `record`."""
        return self._execute(
            f"UPDATE projects SET confirmed_at=? {OF_PAGE} AND confirmed_at=? AND etag IS ?",
            (now, self.index_url, record.name, record.confirmed_at, record.etag),
        )

    def delete_page(self, connection: sqlite3.Connection, name: str) -> None:
        """Delete a page that is no longer trusted, in a transaction of `write`."""
        self._decoded.set_unsaved((self.index_url, name), None)
        page_rows.delete_page(connection, self.index_url, name)

    @property
    def epoch(self) -> int:
        """Random number of this database file; change numbers are only comparable within it."""
        return int(self.read("PRAGMA application_id")[0][0])

    def changed_since(self, seq: int, limit: int = 500) -> list[tuple[int, str]]:
        """Return (sequence, name) of up to `limit` projects that changed after `seq`, oldest first.

        Each project of the node's own index appears once, with its latest change: to the page, the
        files or a stored archive.
        """
        query = "SELECT seq, name FROM changes WHERE seq>? ORDER BY seq LIMIT ?"
        return self.read(query, seq, limit)

    def count_changes(self, seq: int) -> int:
        """Return the number of projects that changed after `seq`."""
        return int(self.read("SELECT count(*) FROM changes WHERE seq>?", seq)[0][0])

    def last_change(self) -> int:
        """Return the sequence number of the latest change."""
        return int(self.read("SELECT coalesce(max(seq), 0) FROM changes")[0][0])

    def expire_all_pages(self) -> Future[None]:
        """Expire the pages of all indexes and drop their validators: they are sent again."""
        return self._execute(_EXPIRE, ())

    def expire_page_of(self, file: FileRecord) -> Future[None]:
        """Expire the page that lists a file, because its entry for the file is wrong."""
        return self._execute(f"{_EXPIRE} {OF_PAGE}", (file.index_url, file.project))

    def forget_download(self, file: FileRecord) -> Future[None]:
        """Take the SHA-256 of a file off its page, if only an earlier download has shown it."""
        return self._writer.submit(lambda connection: page_rows.forget_download(connection, file))

    # Files

    def file(self, key: str, filename: str) -> FileRecord | None:
        """Return a file by the key and name in its URL."""
        records = [file for file in self.files_with_key(key) if file.filename == filename]
        if len(records) > 1:
            # An upload has moved to a page of its own when its project was extended.
            records.sort(key=lambda file: file.project == project_of(file.project))
            # A public page may list any name and hash, so it must not take over a private file.
            records.sort(key=lambda file: self._source_of(file.project) == DEFAULT_SOURCE)
            # Nor may the page of any other project, such as one that is routed to another index.
            records.sort(key=lambda file: release_of(filename, project_of(file.project)) is None)
        return records[0] if records else None

    def put_unlisted_file(self, file: FileRecord) -> Future[None]:
        """Let a file be found by its key and name, although no stored page lists it."""
        return self._execute(page_rows.PUT_FILE, file)

    def files_with_key(self, key: str) -> list[FileRecord]:
        """Return the files with this key that any page lists or listed."""
        records = self._rows("WHERE key=? AND index_url=?", key, self.index_url)
        others = self._listing(key) - {file.project for file in records}
        return records + [file for name in sorted(others) for file in self._listed(name, key)]

    def listed_with_key(self, key: str) -> list[FileRecord]:
        """Return the files with this key that a stored page lists now, as that page has them."""
        return [file for name in sorted(self._listing(key)) for file in self._listed(name, key)]

    def files_with_hash(self, sha256: str) -> list[FileRecord]:
        """Return `files_with_key`, and downloaded files with this hash that have another key."""
        others = self._rows(
            "WHERE sha256=? AND key!=sha256 AND index_url=?", sha256, self.index_url
        )
        return self.files_with_key(sha256) + others

    def projects_of(self, keys: Iterable[str]) -> dict[str, set[str]]:
        """Return by key the projects of the files that were downloaded, from any index or URL."""
        query = "SELECT key, project FROM files WHERE key IN (SELECT value FROM json_each(?))"
        projects: dict[str, set[str]] = {}
        for key, project in self.read(query, json.dumps(list(keys))):
            projects.setdefault(key, set()).add(project)
        return projects

    def with_downloads(self, projects: Iterable[str]) -> set[str]:
        """Return those of the projects that have the row of a file, here or without a page."""
        query = (
            "SELECT DISTINCT project FROM files WHERE index_url IN (SELECT value FROM json_each(?))"
            " AND project IN (SELECT value FROM json_each(?))"
        )
        rows = self.read(query, json.dumps([self.index_url, *BY_URL]), json.dumps(list(projects)))
        return {name for (name,) in rows}

    def files_with_prefix(self, prefix: str) -> list[FileRecord]:
        """Return the listed files whose key starts with a long prefix."""
        names = sorted(self._listing(prefix))[:8]
        return [file for name in names for file in self._listed(name, prefix)][:8]

    def file_keys(self, first: str, last: str) -> set[str]:
        """Return the keys and SHA-256 hashes of files of the projects from `first` to `last`."""
        span = self.index_url, first, last
        rows = self.read(
            "SELECT key, sha256 FROM files WHERE index_url=? AND project BETWEEN ? AND ?", *span
        )
        unsaved = (name for name in self._decoded.unsaved(span[0]) if first <= name <= last)
        listed = {file.key for name in unsaved for file in self.files(name)}
        query = "SELECT name, value FROM pages WHERE index_url=? AND name BETWEEN ? AND ?"
        for name, value in self.read(query, *span):
            # Not by `files`, or each start would fill the memory for decoded pages.
            if project := project_in(value, name):
                listed.update(file_keys(project.files))
        return listed | {key for row in rows for key in row if key}

    def files(self, project: str) -> list[FileRecord]:
        """Return the files on a project's page."""
        page = self.project(project)
        return sorted(to_records(page, None, self.index_url), key=_pair) if page else []

    def known_files(self, project: str) -> list[FileRecord]:
        """Return the files that a project's page lists or listed."""
        records = (*self._rows(OF_PROJECT, self.index_url, project), *self.files(project))
        return list({_pair(file): file for file in records}.values())

    def files_of_all_indexes(self, project: str) -> list[FileRecord]:
        """Return `known_files` of the node's own index, of the others, and of uploads."""
        pages = [(url, project) for url in (OWN_INDEX, *self.indexes_with_files(project))]
        pages.append((OWN_INDEX, uploads_of(project)))
        return [file for url, name in pages for file in self.for_index(url).known_files(name)]

    def file_urls(self, project: str) -> dict[str, str]:
        """Return the URLs of the files on a project's page by name."""
        page = self.project(project)
        return {file.filename: file.url for file in page.files} if page else {}

    def entries_named(self, project: str, filename: str) -> list[File]:
        """Return the files with a name, as a project's page lists them."""
        index = self._index(project, f"name {filename}", lambda link: link.filename == filename)
        return index.named(filename)

    def files_named(self, project: str, filename: str, *, listed: bool) -> list[FileRecord]:
        """Return the files of a project with this name, those on its page first.

        With `listed`, leave out those that the page does not list any more.
        """
        rows = self._rows(f"{OF_PROJECT} AND filename=?", self.index_url, project, filename)
        records = [] if listed else [row for row in rows if project in self._listing(row.key)]
        if not records:
            entries = self.entries_named(project, filename)
            records = [to_record(project, file, self.index_url) for file in entries]
        keys = {file.key for file in records}
        return records if listed else records + [row for row in rows if row.key not in keys]

    def has_row(self, project: str, filename: str) -> bool:
        """Return whether a file has a row, by which `entries_named` may have more than its page."""
        return bool(self._rows(f"{OF_PROJECT} AND filename=?", self.index_url, project, filename))

    def lists(self, project: str, key: str) -> bool:
        """Return whether a project's page lists a file with this key, without decoding the page."""
        return project in self._listing(key)

    def add_rows_for_stored(self, project: str) -> Future[None]:
        """Give rows to the files on a page that were downloaded without it. This may decode it.

        Otherwise the page would be decoded for each request for such a file.
        """
        keys = f"SELECT key FROM files {OF_PROJECT}"
        rows = self.read(f"{keys} EXCEPT {keys}", PUBLIC_URLS, project, self.index_url, project)
        files = [file for (key,) in rows for file in self._listed(project, key)]
        return self.write(lambda connection: connection.executemany(PUT_FILE, files))

    def was_downloaded(self, file: FileRecord) -> bool:
        """Return whether a file has been downloaded from the URL that it has on its page."""
        query = "SELECT 1 FROM files WHERE key=? AND downloaded_from=? AND index_url IN (?,?,?)"
        url = file.url.partition("?")[0]
        return bool(self.read(query, file.key, url, file.index_url, PUBLIC_URLS, OWNER_URLS))

    def arrivals(self, project: str) -> dict[str, float]:
        """Return when files appeared on a project's page, by name; see `arrivals.py`."""
        query = f"SELECT filename, at FROM arrivals {OF_PROJECT}"
        return dict(self.read(query, self.index_url, project))

    def tombstones(self, project: str) -> list[Tombstone]:
        """Return the tombstones of a project."""
        query = f"SELECT {TOMBSTONE_COLUMNS} FROM tombstones {OF_PROJECT} ORDER BY filename, since"
        return list(map(Tombstone.from_row, self.read(query, self.index_url, project)))

    def tombstone(self, file: FileRecord) -> Tombstone | None:
        """Return the tombstone of a file, if it has one."""
        query = f"SELECT {TOMBSTONE_COLUMNS} FROM tombstones {OF_PROJECT} AND filename=?"
        rows = self.read(query, file.index_url, file.project, file.filename)
        return next((each for each in map(Tombstone.from_row, rows) if each.is_for(file)), None)

    def removed_hashes(self, reasons: Iterable[Reason], before: float) -> set[str]:
        """Return the hashes of files removed for these reasons that no page of any index lists.

        Only those removed before the time `before`, in seconds since the epoch.
        """
        rows = self.read(
            "SELECT DISTINCT coalesce(sha256, key) FROM tombstones"
            " JOIN files USING (index_url, project, filename, key)"
            " WHERE since<? AND reason IN (SELECT value FROM json_each(?))",
            before, json.dumps(list(reasons)),
        )  # fmt: skip
        listed = "SELECT 1 FROM listings WHERE prefix=? LIMIT 1"
        return {key for (key,) in rows if not self._one(listed, key_prefix(key))}

    def _rows(self, where: str, *values: str) -> list[FileRecord]:
        rows = self.read(f"SELECT {FILE_COLUMNS} FROM files {where}", *values)
        return records_in(rows)

    def _listing(self, key: str) -> set[str]:
        """Return the projects whose pages may list a key."""
        rows = self.read(_LISTING, key_prefix(key), self.index_url)
        return {name for (name,) in rows}.union(self._decoded.unsaved(self.index_url))

    def _listed(self, project: str, start: str) -> list[FileRecord]:
        """Return the files on a page whose key begins with `start`."""
        if len(start) < PREFIX_LENGTH:
            return []
        index = self._index(
            project, f"key {start}", lambda link: (link.sha256 or start).startswith(start)
        )
        return [to_record(project, file, self.index_url) for file in index.with_key(start)]

    def _source_of(self, name: str) -> str:
        record = self.page_record(name)
        return record.source if record else DEFAULT_SOURCE

    # Archives

    def archive(self, sha256: str) -> ArchiveRecord | None:
        """Return the record of an archive. It outlasts a deletion by hand: see `is_stored`."""
        row = self._one(f"SELECT {_ARCHIVE} FROM archives WHERE sha256=?", sha256)
        return ArchiveRecord(*row) if row else None

    def archives(self) -> Iterator[ArchiveRecord]:
        """Stream the stored archives sorted by SHA-256."""
        last = ""
        while rows := self.read(
            f"SELECT {_ARCHIVE} FROM archives WHERE sha256>? ORDER BY sha256 LIMIT 500",
            last,
        ):
            yield from (ArchiveRecord(*row) for row in rows)
            last = rows[-1][0]

    def archives_with_prefix(self, prefix: str) -> list[ArchiveRecord]:
        """Return the stored archives whose SHA-256 starts with a long prefix."""
        query = f"SELECT {_ARCHIVE} FROM archives WHERE sha256 BETWEEN ? AND ? LIMIT 8"
        return [ArchiveRecord(*row) for row in self.read(query, prefix, prefix + "g")]

    def sha256_of(self, key: str) -> str | None:
        """Return the SHA-256 for the key of a `DigestPath`; None if unknown, and for other keys."""
        return self.get_mark(key) if key.startswith(DIGEST_KEY) else None

    def digest_paths_with_prefix(self, prefix: str) -> dict[str, str]:
        """Return `sha256_of` the known keys that have a long prefix after `DIGEST_KEY`."""
        query = "SELECT key, value FROM marks WHERE key BETWEEN ? AND ? LIMIT 8"
        return dict(self.read(query, DIGEST_KEY + prefix, f"{DIGEST_KEY}{prefix}g"))

    def totals(self) -> dict[str, int]:
        """Return the numbers of pages and archives, and the bytes of archives and of metadata.

        Triggers keep them, because the status page asks often, and counting would take seconds.
        """
        totals = dict(self.read("SELECT key, value FROM totals"))
        keys = "pages", "archives", "archive_bytes", "metadata_bytes"
        return {key: int(totals.get(key, 0)) for key in keys}

    def additions(self) -> int:
        """Return a number that grows whenever any process stores an archive."""
        row = self._one("SELECT value FROM totals WHERE key='additions'")
        return int(row[0]) if row else 0

    def stored_keys(self, keys: Iterable[str]) -> set[str]:
        """Return those of the file keys whose archives are stored."""
        rows = self.read(
            "SELECT value, sha256, filename FROM json_each(?) CROSS JOIN archives"
            " WHERE sha256=CASE WHEN value NOT LIKE 'url-%' THEN value ELSE ("
            "  SELECT sha256 FROM files JOIN archives USING (sha256)"
            "  WHERE files.key=value AND index_url=?) END",
            json.dumps(list(keys)), self.index_url,
        )  # fmt: skip
        return {key for key, sha256, filename in rows if self._is_present(sha256, filename)}

    def is_stored(self, sha256: str | None) -> bool:
        """Return whether the archive with this hash is stored."""
        return sha256 is not None and bool(self.stored_keys([sha256]))

    def put_archive(
        self, record: ArchiveRecord, file: FileRecord | None = None, *, is_from_url: bool = True
    ) -> Future[None]:
        """Record an archive, and the `file` as which it was downloaded.

        Without `is_from_url`, nothing has shown that the URL of `file` has this archive.
        An existing record keeps its origin and gets the CID.
        """

        def write(connection: sqlite3.Connection) -> None:
            connection.execute(
                f"INSERT INTO archives ({_ARCHIVE}) VALUES (?,?,?,?,?,?)"
                " ON CONFLICT (sha256) DO UPDATE SET cid=coalesce(excluded.cid, cid)",
                record,
            )
            # Not by a trigger: an archive that was deleted by hand still has its row.
            connection.execute(
                "INSERT INTO totals VALUES ('additions', 1)"
                " ON CONFLICT (key) DO UPDATE SET value=value+1"
            )
            if file is not None:
                page_rows.write_download(connection, file, record, is_from_url=is_from_url)
            _note_change_of_archive(connection, record.sha256)

        return self._writer.submit(write)

    def set_cid(self, sha256: str, cid: str) -> Future[None]:
        """Add the CID to the record of an archive, unless that has been removed."""

        def write(connection: sqlite3.Connection) -> None:
            connection.execute("UPDATE archives SET cid=? WHERE sha256=?", (cid, sha256))
            # The event about a file has its CID.
            _note_change_of_archive(connection, sha256)

        return self._writer.submit(write)

    def drop_archive(self, sha256: str) -> Future[None]:
        """Delete the record of an archive that is missing on disk or damaged."""
        return self._execute("DELETE FROM archives WHERE sha256=?", (sha256,))

    # Metadata files. Any page can claim any hash, so only what was read from a verified archive is
    # stored under the hash alone: see `metadata_keys.py`.

    def metadata(self, file: FileRecord) -> bytes | None:
        """Return the METADATA bytes of a file: those of the archive, else what its URL has sent."""
        return self.archive_metadata(file.sha256 or file.key) or self.claimed_metadata(file)

    def archive_metadata(self, sha256: str) -> bytes | None:
        """Return the metadata that was read from the archive with this hash."""
        return self._metadata_row(metadata_keys.of_archive(sha256))

    def claimed_metadata(self, file: FileRecord) -> bytes | None:
        """Return what the URL of a file has sent, unless the page gives another hash for it."""
        body = self.sent_metadata(file)
        if not file.metadata_sha256:
            return body
        # Earlier versions have stored metadata under the key of the file alone.
        body = body or self._metadata_row(file.key)
        if body is None or hashlib.sha256(body).hexdigest() != file.metadata_sha256.lower():
            return None
        return body

    def sent_metadata(self, file: FileRecord) -> bytes | None:
        """Return what the URL of a file has sent last as its metadata, whatever its hash is."""
        return self._metadata_row(metadata_keys.of_url(file))

    def _metadata_row(self, key: str) -> bytes | None:
        query = "SELECT body FROM metadata WHERE index_url=? AND key=?"
        row = self._one(query, self.index_url, key)
        return _decompressed(row[0]) if row else None

    def keys_with_metadata(self, project: str, files: Mapping[str, File]) -> set[str]:
        """Return the keys of those files whose metadata is stored. `files` is by file key."""
        query = (
            "SELECT DISTINCT listed FROM (SELECT value AS listed FROM json_each(?))"
            " CROSS JOIN metadata"
            f" WHERE index_url=? AND {metadata_keys.belongs_to('listed')}"
        )
        keys = [key for (key,) in self.read(query, json.dumps(list(files)), self.index_url)]
        return {
            key for key in keys if self.metadata(to_record(project, files[key], self.index_url))
        }

    def put_archive_metadata(self, sha256: str, body: bytes) -> Future[None]:
        """Store metadata that was read from the verified archive with this hash."""
        return self._put_metadata(metadata_keys.of_archive(sha256), body)

    def put_sent_metadata(self, file: FileRecord, body: bytes) -> Future[None]:
        """Store the metadata file of a wheel, or what was read from its URL by ranges."""
        return self._put_metadata(metadata_keys.of_url(file), body)

    def _put_metadata(self, key: str, body: bytes) -> Future[None]:
        row = (self.index_url, key, zlib.compress(body))
        return self._noting("metadata file", self._execute(_PUT_METADATA, row))

    def provenance(self, file: FileRecord) -> bytes | None:
        """Return the provenance object (PEP 740) that is stored for the URL on a file's page."""
        query = "SELECT body FROM provenance WHERE key=? AND filename=?"
        row = self._one(query, metadata_keys.of_provenance(file), file.filename)
        return _decompressed(row[0]) if row else None

    def put_provenance(self, file: FileRecord, body: bytes) -> Future[None]:
        """Store the provenance object of a file of the node's own index."""
        row = (metadata_keys.of_provenance(file), file.filename, zlib.compress(body))
        return self._execute("REPLACE INTO provenance VALUES (?,?,?)", row)

    def correct_metadata(self, file: FileRecord, body: bytes | None) -> Future[None]:
        """Give a page the hash of the metadata that a wheel really has; None if it is unreadable.

        By that hash, clients notice that their copy is outdated.
        """

        def write(connection: sqlite3.Connection) -> None:
            sha256 = UNREADABLE if body is None else hashlib.sha256(body).hexdigest()
            connection.execute(PUT_FILE, file._replace(metadata_sha256=sha256))
            page_rows.revise_page(connection, file)

        return self._writer.submit(write)

    # Marks: small values by name, such as statistics and how far a sync has come

    def get_mark(self, key: str) -> str | None:
        """Return the value of a mark, or None."""
        row = self._one("SELECT value FROM marks WHERE key=?", key)
        return str(row[0]) if row else None

    def set_mark(self, key: str, value: str) -> Future[None]:
        """Set a mark."""
        return self._execute("REPLACE INTO marks VALUES (?,?)", (key, value))

    def delete_mark(self, key: str) -> Future[None]:
        """Delete a mark."""
        return self._execute("DELETE FROM marks WHERE key=?", (key,))

    # Queries, also on the tables of other modules

    @property
    def commits(self) -> int:
        """A number that grows whenever this process has written something."""
        return self._writer.commits

    def write(self, work: Write) -> Future[None]:
        """Queue a write; see `Writer.submit`."""
        return self._writer.submit(work)

    def _noting(self, kind: Stored, write: Future[None]) -> Future[None]:
        def note(done: Future[None]) -> None:
            error = done.exception()
            self.failures.note(kind, error if isinstance(error, DpipError) else None)

        write.add_done_callback(note)
        return write

    def _execute(self, statement: str, values: tuple[Any, ...]) -> Future[None]:
        return self.write(lambda connection: connection.execute(statement, values))

    def _one(self, query: str, *values: Any) -> tuple[Any, ...] | None:
        rows = self.read(query, *values)
        return rows[0] if rows else None

    def read(self, query: str, *values: Any) -> list[tuple[Any, ...]]:
        """Return the rows of a query."""
        try:
            return self._readers.all(query, values)
        except sqlite3.Error as error:
            raise handle_sqlite_error(error, self.path) from None


_EXPIRE = "UPDATE projects SET confirmed_at=0, etag=NULL, last_modified=NULL"
_INDEXES_OF = """
SELECT index_url FROM pages WHERE name=? AND index_url!=''
UNION SELECT index_url FROM tombstones WHERE index_url>'' AND project=?
"""
_LISTING = "SELECT name FROM listings JOIN pages ON id=page WHERE prefix=? AND +index_url=?"
_PUT_METADATA = "REPLACE INTO metadata VALUES (?,?,?)"


def _decompressed(body: bytes) -> bytes | None:
    """Return None for a damaged row. Like a missing one, it is then fetched and stored again."""
    try:
        return zlib.decompress(body)
    except zlib.error:
        return None


def _pair(file: FileRecord) -> tuple[str, str]:
    return file.key, file.filename


def _note_change_of_archive(connection: sqlite3.Connection, sha256: str) -> None:
    for (name,) in connection.execute(_LISTING, (key_prefix(sha256), OWN_INDEX)).fetchall():
        page_rows.note_change(connection, OWN_INDEX, name)
