"""UnixFS layout of a published index, so that pip can use it through any IPFS gateway.

    /index.html                    all projects (PEP 503)
    /<name>/index.html             the project page with relative links
    /<name>/index.json             the same page as JSON (PEP 691)
    /<name>/<file>                 the archive
    /<name>/<file>.metadata        its core metadata (PEP 658)

A page lists exactly the files that are stored beside it. A changed project rewrites its own
directory and the path to it in the root directory (a HAMT if it is large); a new one also changes a
leaf of the root page, see `RootPage`.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.base.errors import UsageError
from dpip.ipfs import CID, DAG_PB, Block, unixfs
from dpip.ipfs.unixfs import Directory, FileHasher, Leaf, Link, hash_name, layout
from dpip.simple.codecs import encode_html_entry, encode_html_page, encode_json_page
from dpip.simple.model import ProjectEntry, versions_of

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.ipfs import Blockstore, WritableBlockstore
    from dpip.simple.model import Project


PAGE = "index.html"
JSON_PAGE = "index.json"
FILE_LIST = "_snapshot.sha256"
"""The list of files in the root of a snapshot. No project can have this name."""
SEED_LIST = "_seeds.txt"
"""Beside it: a line for each project that is only there for new environments, if there are any."""
MAX_SEED_LIST = 4096
"""Its maximum size in bytes."""
CONFIDENTIAL = "_confidential.txt"
"""In the root of an index whose packages are for readers only; see `confidential.py`."""
CONFIDENTIAL_TEXT = b"These packages are from a confidential index. Do not make them public.\n"
MAX_PAGE = 64 * 2**20
MAX_CARRIED_FILES = 200_000
"""Of an index in a file. An import holds their list in memory."""
HEAD = b"""<!DOCTYPE html>
<html>
  <head>
    <meta name="pypi:repository-version" content="1.0">
    <title>Simple index</title>
  </head>
  <body>
"""
TAIL = b"  </body>\n</html>\n"


@dataclass(frozen=True, slots=True)
class PublishedFile:
    """A stored file of a project.

    `tsize` is the total size of its blocks; `metadata` its core metadata.
    """

    cid: CID
    tsize: int
    metadata: bytes | None = None


def published_page(project: Project, stored: Mapping[str, PublishedFile]) -> Project:
    """Return the page as published: only stored files, with relative links.

    It says nothing about other files, so that the same stored files always give the same page.
    """
    files = []
    for file in project.files:
        if beside := stored.get(file.filename):
            hashes = None
            if beside.metadata is not None:
                hashes = {"sha256": hashlib.sha256(beside.metadata).hexdigest()}
            files.append(structs.replace(file, url=file.filename, core_metadata=hashes))
    versions = versions_of(files)
    return replace(project, files=tuple(files), versions=versions, last_serial=None, dropped=())


def write_project(
    store: WritableBlockstore, project: Project, stored: Mapping[str, PublishedFile]
) -> Link:
    """Write a project's directory and return the link to it."""
    page = published_page(project, stored)
    directory = Directory(store)
    add_file(directory, store, PAGE, encode_html_page(page))
    add_file(directory, store, JSON_PAGE, encode_json_page(page))
    for file in page.files:
        archive = stored[file.filename]
        directory.set(file.filename, archive.cid, archive.tsize)
        if archive.metadata is not None:
            add_file(directory, store, f"{file.filename}.metadata", archive.metadata)
    return directory.write()


def add_file(directory: Directory, store: WritableBlockstore, name: str, data: bytes) -> None:
    """Store a small file as an entry of a directory."""
    link = put_file(store, data)
    directory.set(name, link.cid, link.tsize)


def put_file(store: WritableBlockstore, data: bytes) -> Link:
    """Store a small file and return the link to it."""
    blocks: list[Block] = []
    hasher = FileHasher(sink=blocks.append)
    hasher.update(data)
    file = hasher.finish()
    store.put(blocks)
    return Link(file.cid, "", file.tsize)


def require_importable(files: int) -> None:
    """Raise UsageError if an index has too many files to be carried in one file."""
    if files > MAX_CARRIED_FILES:
        raise UsageError(
            f"nothing is written: `dpip snapshot use` imports at most {MAX_CARRIED_FILES:,} files,"
            " and this index has more",
            hint="carry several smaller ones, or the whole data directory with `dpip node backup`",
        )


def count_files(store: Blockstore, root: CID) -> int:
    """Return the number of archives in a published index; 0 for other content."""
    if root.codec != DAG_PB or (entry := unixfs.load(store, root)).is_file:
        return 0
    count = 0
    for project in unixfs.entries(store, entry):
        if project.cid.codec == DAG_PB and not (folder := unixfs.load(store, project.cid)).is_file:
            names = {link.name for link in unixfs.entries(store, folder)}
            if {PAGE, JSON_PAGE} <= names:
                count += sum(not name.endswith(".metadata") for name in names) - 2
    return count


def encode_names(names: Iterable[str]) -> bytes:
    """Return the lines of the root page for these names."""
    return b"".join(encode_html_entry(ProjectEntry(name)) for name in names)


def put_leaf(store: WritableBlockstore, data: bytes) -> tuple[CID, int]:
    """Store a leaf block of the root page; return its CID and its length in bytes."""
    cid = CID.of(data)
    store.put([Block(cid, data)])
    return cid, len(data)


def root_page(store: WritableBlockstore, lines: Sequence[tuple[CID, int]]) -> Link:
    """Write the nodes that join header, lines and footer."""
    leaves, at = [], 0
    for cid, length in (put_leaf(store, HEAD), *lines, put_leaf(store, TAIL)):
        leaves.append(Leaf(cid, at, length))
        at += length
    file = layout(leaves)
    store.put(file.nodes)
    return Link(file.cid, "", file.tsize)


DDL = """
CREATE TABLE IF NOT EXISTS leaves (
  last TEXT PRIMARY KEY, cid BLOB NOT NULL, length INTEGER NOT NULL
) WITHOUT ROWID;
"""
ONE_IN = 256
END = "\U0010ffff"
"""Database key of the last leaf, which does not end at a boundary."""


def is_cut(name: str) -> bool:
    """Return whether a leaf ends after this name."""
    return hash_name(name) % ONE_IN == 0


class RootPage:
    """The root page, split into leaves so that a change rewrites only one or two of them.

    Content-defined chunking: a leaf ends after each name whose hash ends in eight zero bits, one in
    256. So the leaves depend on the set of names only, not on the order of changes. The names are
    those in the table `published` of the same database. Works inside the caller's transaction.
    """

    def __init__(self, database: sqlite3.Connection, store: WritableBlockstore) -> None:
        self._database = database
        self._store = store

    def update(self, changed: Iterable[str]) -> None:
        """Rewrite the leaves of added and removed names, which must be sorted."""
        if self._database.execute("SELECT 1 FROM leaves LIMIT 1").fetchone() is None:
            changed = [""]
        settled: str | None = None
        for name in changed:
            if settled is None or name > settled:
                settled = self._rewrite_from(name)

    def write(self) -> Link:
        """Write the nodes that join the leaves; return the link to the page."""
        rows = self._database.execute("SELECT cid, length FROM leaves ORDER BY last")
        return root_page(self._store, [(CID(cid), length) for cid, length in rows])

    def _rewrite_from(self, name: str) -> str:
        """Rewrite the leaves from `name` to the next existing boundary; return that boundary."""
        before, until = self._last_cut_before(name), self._remove_leaf(name)
        names: list[str] = []
        for (one,) in self._database.execute(
            "SELECT name FROM published WHERE name>? ORDER BY name", (before,)
        ):
            while one > until:
                # The name that ended the leaf was removed: merge it with the next one.
                until = self._remove_leaf(until)
            names.append(one)
            if is_cut(one):
                self._put(one, names)
                before, names = one, []
                if one == until:
                    return until
        self._database.execute("DELETE FROM leaves WHERE last>?", (before,))
        if names:
            self._put(END, names)
        return END

    def _last_cut_before(self, name: str) -> str:
        """Return the last name of the leaf before the one with `name`."""
        row = self._database.execute("SELECT max(last) FROM leaves WHERE last<?", (name,))
        last: str | None = row.fetchone()[0]
        return last or ""

    def _remove_leaf(self, name: str) -> str:
        """Remove the leaf with `name`; return its last name."""
        row = self._database.execute("SELECT min(last) FROM leaves WHERE last>=?", (name,))
        last: str = row.fetchone()[0] or END
        self._database.execute("DELETE FROM leaves WHERE last=?", (last,))
        return last

    def _put(self, last: str, names: list[str]) -> None:
        cid, length = put_leaf(self._store, encode_names(names))
        self._database.execute("REPLACE INTO leaves VALUES (?,?,?)", (last, cid.raw, length))
