"""Excerpts of the catalog: all that it knows about some files of a project on one index.

An excerpt has the index's own entries for the releases of these files, and the rows that belong to
them. Put into a new catalog, it is an expired page. The index is asked for the whole page at the
next request, and files that it has deleted meanwhile get their tombstones in the usual way.

For example, the excerpt for a pinned `lamp-2.0-py3-none-any.whl` has the page of `lamp` with only
the files of version 2.0, their metadata, and what says whether they were deleted or needed
credentials.

Excerpts are stored in `state.db`, so later releases have to read them. If a column in `_COLUMNS` or
a field of `PageRecord` changes, `write_excerpts` must still accept the old ones.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.simple.codecs import encode_html_page, encode_json_page, file_keys
from dpip.simple.filenames import release_filter, release_of
from dpip.simple.model import Project, with_files
from dpip.simple.names import possible_projects, version_in
from dpip.simple.routing import PRIVATE
from dpip.store.catalog import metadata_keys, page_rows
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import BY_URL, FOUND_ON_DISK, OWN_INDEX
from dpip.store.catalog.page_rows import OF_PAGE, OF_PROJECT, RECORD_COLUMNS
from dpip.store.catalog.page_values import encode_value, part_of_project_in, response_in
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.catalog.tombstones import CIRCUMSTANCE_OF_DETAIL, Reason, entry_mark, vouched_mark
from dpip.store.catalog.url_contents import LINKS, marks_of_url

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Collection, Iterable, Sequence

    from dpip.simple.model import FileLink

    Read = Callable[..., list[Any]]
    """Takes a query on a catalog and its values, and returns the rows."""

MAX_BYTES = 2**23
"""The limit for the excerpts of one project, so that a hostile index cannot fill `state.db`."""
_Row = dict[str, Any]
_COLUMNS = {
    "files": f"{page_rows.FILE_COLUMNS}, downloaded_from, sender",
    "tombstones": "index_url, project, filename, key, reason, detail, since, circumstance",
    "arrivals": "index_url, project, filename, at",
    "metadata": "index_url, key, body",
    "archives": ", ".join(ArchiveRecord._fields),
    "marks": "key, value",
}


class Excerpt(msgspec.Struct, frozen=True):
    """`record` has the fields of a PageRecord, `value` is the page, and `rows` are by table."""

    index_url: str
    record: _Row | None
    value: bytes
    rows: dict[str, list[_Row]]


def by_project(filenames: Iterable[str]) -> dict[str, set[str]]:
    """Return file names by the projects under which the catalog may have them.

    Each is also under `LINKS`, the name of all pages of `--find-links`.
    """
    projects: dict[str, set[str]] = {}
    for filename in filenames:
        for name in (*(possible_projects(filename) or [""]), LINKS):
            projects.setdefault(name, set()).add(filename)
    return projects


def all_indexes(read: Read) -> list[str]:
    """Return the indexes of a catalog, the node's own first."""
    extra = read("SELECT DISTINCT index_url FROM projects WHERE index_url>'' ORDER BY index_url")
    return [OWN_INDEX, *(url for url in BY_URL if url != FOUND_ON_DISK), *(url for (url,) in extra)]


def read_excerpts(
    read: Read, indexes: Sequence[str], name: str, filenames: Collection[str]
) -> bytes:
    """Return the encoded excerpts of all indexes that have answered about a project.

    That includes a 404: without a network, a tool needs it to go on to its next index.
    """
    encoded = (
        msgspec.msgpack.encode(excerpt)
        for url in indexes
        if (excerpt := _read_excerpt(read, url, name, filenames))
    )
    # The smallest come first, so that one huge page does not crowd out the other indexes.
    chosen = []
    size = 0
    for data in sorted(encoded, key=len):
        size += len(data)
        if size <= MAX_BYTES:
            chosen.append(msgspec.Raw(data))
    return msgspec.msgpack.encode(chosen)


def _read_excerpt(
    read: Read, index_url: str, name: str, filenames: Collection[str]
) -> Excerpt | None:
    """Return the excerpt of one index, or None if nothing of it has to be kept."""

    def select(table: str, where: str, *values: str) -> list[_Row]:
        rows = read(f"SELECT {_COLUMNS[table]} FROM {table} {where}", *values)
        return [dict(zip(_COLUMNS[table].split(", "), row, strict=True)) for row in rows]

    def select_each(table: str, where: str, keys: Iterable[str], *values: str) -> list[_Row]:
        return [row for key in sorted(keys) for row in select(table, where, key, *values)]

    # A tool that checks its lock file expects all files of a release, for all platforms.
    releases = set(filter(None, map(release_of, filenames)))

    def is_wanted(filename: str) -> bool:
        return filename in filenames or release_of(filename) in releases

    page = index_url, name
    answers = read(f"SELECT {RECORD_COLUMNS} FROM projects {OF_PAGE}", *page)
    record = PageRecord(*answers[0]) if answers else None
    rows = {
        table: [row for row in select(table, OF_PROJECT, *page) if is_wanted(row["filename"])]
        for table in ("files", "tombstones", "arrivals")
    }
    # The pages of uploads are made from `state.db`.
    if (record is None and not rows["files"]) or (record and record.source == PRIVATE):
        return None
    stored = read(f"SELECT value FROM pages {OF_PAGE}", *page)
    project, value = Project(name), b""
    if stored:
        project, value = _shortened(stored[0][0], name, filenames, is_wanted)
    keys = {row[column] for row in rows["files"] for column in ("key", "sha256") if row[column]}
    keys.update(file_keys(project.files))
    urls = {row["url"] for row in rows["files"]}.union(file.url for file in project.files)
    # Python 3.12.3 warns of numbered parameters, so the key is given twice.
    of_file = f"WHERE {metadata_keys.belongs_to('?')} AND index_url=?"
    rows["metadata"] = [
        row for key in sorted(keys) for row in select("metadata", of_file, key, key, index_url)
    ]
    rows["archives"] = select_each("archives", "WHERE sha256=?", keys)
    rows["marks"] = select_each("marks", "WHERE key=?", _marks_of(index_url, keys, urls))
    expired = record and record._replace(confirmed_at=0.0, etag=None, last_modified=None)
    return Excerpt(index_url, expired._asdict() if expired else None, value, rows)


def _marks_of(index_url: str, keys: Iterable[str], urls: Iterable[str]) -> set[str]:
    """Return the keys of all marks that the catalog may have about some files and their URLs."""
    marks = {mark for key in keys for mark in (entry_mark(index_url, key), vouched_mark(key))}
    for url in urls:
        if path := DigestPath.of(url):
            marks.add(path.key)
        if index_url in BY_URL:
            with contextlib.suppress(ValueError):
                marks.update(marks_of_url(url))
    return marks


def _shortened(
    value: bytes, name: str, filenames: Collection[str], is_wanted: Callable[[str], bool]
) -> tuple[Project, bytes]:
    """Return a stored page with only the wanted files: decoded, and as the catalog stores it."""
    is_of_release = release_filter(name, map(version_in, filenames))

    def choose(links: Sequence[FileLink]) -> list[bool]:
        # An invalid name shows no release.
        return [link.filename in filenames or is_of_release(link.filename) for link in links]

    page = part_of_project_in(value, name, choose)
    if page is None:
        return Project(name), b""
    project = with_files(page, (f for f in page.files if f.url and is_wanted(f.filename)))
    # The response says whether the page has needed credentials, and so who may read it.
    if response := response_in(value):
        body = (encode_json_page if response.is_json else encode_html_page)(project)
        headers = {"content-type": response.content_type}
        response = msgspec.structs.replace(response, headers=headers, body=body)
    return project, encode_value(project, response)


def write_excerpts(connection: sqlite3.Connection, name: str, encoded: bytes) -> None:
    """Put the result of `read_excerpts` into a catalog, in a transaction of its writer.

    Rows and pages that the catalog has already are not replaced, because they may be newer.
    """
    for excerpt in msgspec.msgpack.decode(encoded, type=list[Excerpt]):
        for row in excerpt.rows["tombstones"]:
            if "circumstance" not in row:  # written for format 11
                is_gone = row["reason"] in {Reason.DELETED, Reason.REPLACED}
                row["circumstance"] = (
                    CIRCUMSTANCE_OF_DETAIL.get(row["detail"], "") if is_gone else ""
                )
        for table, names in _COLUMNS.items():
            values = ", ".join(f":{column}" for column in names.split(", "))
            statement = f"INSERT OR IGNORE INTO {table} ({names}) VALUES ({values})"
            connection.executemany(statement, excerpt.rows[table])
        page = excerpt.index_url, name
        is_known = connection.execute(f"SELECT 1 FROM projects {OF_PAGE}", page).fetchone()
        if excerpt.record is not None and not is_known:
            page_rows.restore_page(connection, page[0], PageRecord(**excerpt.record), excerpt.value)
