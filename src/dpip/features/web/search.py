"""The search of the web page, and its lists "Required by" and "Recently stored".

Summaries and requirements are inside compressed metadata, so the catalog cannot be searched for
them. They are copied into a temporary SQLite database, which has no file in the home and costs
nothing until the first visit. It is filled in small steps. Names are cheap, so even a mirror has
all of them after a few minutes. Reading each release takes much longer, so private projects and
recent changes come first.

The copy can be out of date, and a name can become private at any time. So it only suggests
candidates: the catalog and the current routes decide about each one before it is shown. Queries
for visitors who are not signed in leave out private rows before they apply a limit, so the number
of results reveals nothing either.

No query reads all public projects. A trigram index finds any part of a word among them, and only
a limited number of matches is sorted. Private projects are few, and are searched without it.
"""

from __future__ import annotations

import json
import logging
import sqlite3
from itertools import chain, islice
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.features.web.visitors import may_describe
from dpip.simple.names import normalize
from dpip.simple.routing import DEFAULT_SOURCE, project_of
from dpip.store.catalog import metadata_keys

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.features.web.releases import ReleaseReader, ReleaseView
    from dpip.features.web.visitors import Visitor
    from dpip.node.index.index import Index
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)
RELEASES_PER_STEP = 10
RECENT_CHANGES = 100
"""This many changes from before the first visit are read early, for "Recently stored"."""
MAX_CANDIDATES = 5000
MAX_TEXT = 300
MAX_WORDS = 8
# The column `priority` says how soon the release is to be read. It is 0 once that is done.
_OTHER = 1
_CHANGED = 2
_PRIVATE = 3
_DDL = f"""
CREATE TABLE projects (
  id INTEGER PRIMARY KEY, name TEXT UNIQUE, source TEXT, version TEXT DEFAULT '',
  summary TEXT DEFAULT '', origin TEXT DEFAULT '', stored_at REAL DEFAULT 0,
  metadata_key TEXT DEFAULT '', is_empty INTEGER DEFAULT 0, text TEXT, priority INTEGER,
  is_public INTEGER AS (source='{DEFAULT_SOURCE}')
);
CREATE INDEX unread ON projects (priority) WHERE priority>0;
CREATE INDEX stored ON projects (stored_at) WHERE stored_at>0;
CREATE INDEX private ON projects (name) WHERE NOT is_public;
CREATE TABLE needs (name TEXT, needed TEXT, is_public INTEGER, PRIMARY KEY (name, needed))
  WITHOUT ROWID;
CREATE INDEX dependents ON needs (needed, is_public, name);
CREATE VIRTUAL TABLE public USING fts5 (name, text, content='', tokenize='trigram');
CREATE TRIGGER added AFTER INSERT ON projects WHEN new.is_public BEGIN
  INSERT INTO public (rowid, name, text) VALUES (new.id, new.name, new.text);
END;
CREATE TRIGGER deleted AFTER DELETE ON projects BEGIN
  INSERT INTO public (public, rowid, name, text)
    SELECT 'delete', old.id, old.name, old.text WHERE old.is_public;
  DELETE FROM needs WHERE name=old.name;
END;
"""
# One statement for many rows, because the trigram index is written after each statement.
_ENQUEUE = f"""
INSERT INTO projects (name, text, source, priority)
  SELECT key, key, value, iif(value='{DEFAULT_SOURCE}', ?, {_PRIVATE}) FROM json_each(?) WHERE true
  ON CONFLICT (name) DO UPDATE SET priority=max(priority, excluded.priority)
"""
_NAMES = (
    "SELECT name, source FROM projects WHERE index_url='' AND name>=? AND name<? AND NOT absent"
    " ORDER BY name LIMIT 1000"
)
"""A query of the catalog. All characters of project names sort between "!" and "~"."""


class SearchResult(NamedTuple):
    """A project in a list. Until its release has been read, it has only a name and a source."""

    name: str
    source: str
    version: str = ""
    summary: str = ""
    origin: str = ""
    stored_at: float = 0
    metadata_key: str = ""
    """The key of the file from which the summary and the requirements were read."""
    is_empty: bool = False


_COLUMNS = ", ".join(SearchResult._fields)


class Query(NamedTuple):
    """What a visitor searches for. `start` is the first name of a later page of results."""

    text: str
    start: str = ""
    only_private: bool = False

    @property
    def words(self) -> list[str]:
        """The strings that a result contains, normalized like project names."""
        return normalize(self.text.replace("\0", "\ufffd")).split()[:MAX_WORDS]


class SearchIndex:
    """The search index of a catalog. Its methods block, and must be called one at a time."""

    def __init__(self, catalog: Catalog, index: Index, releases: ReleaseReader) -> None:
        self._catalog = catalog
        self._index = index
        self._releases = releases
        self._position: _Position | None = None
        self._database = sqlite3.connect("", check_same_thread=False)
        self._database.executescript(_DDL)

    def close(self) -> None:
        """Delete the index."""
        self._database.close()

    def update(self) -> bool:
        """Take one short step; return False if the index was current already.

        Raises DpipError if the catalog is damaged, and sqlite3.Error if the disk is full.
        """
        position = self._position or _first_position(self._catalog)
        listed, changed, next_position = _read_catalog(self._catalog, position)
        execute = self._database.execute
        with self._database:
            for priority, pages in ((_OTHER, listed), (_CHANGED, changed)):
                # Uploads beside upstream's files are found by the page of their project.
                projects = {name: pages[name] for name in pages if name == project_of(name)}
                execute(_ENQUEUE, (priority, json.dumps(projects)))
            unread = execute(
                "SELECT name FROM projects WHERE priority>0 ORDER BY priority DESC LIMIT ?",
                (RELEASES_PER_STEP,),
            ).fetchall()
            for (name,) in unread:
                self._read_release(name)
        self._position = next_position
        return bool(unread) or next_position != position

    def find(self, visitor: Visitor, query: Query, limit: int) -> tuple[list[SearchResult], bool]:
        """Return the projects that contain all words, and whether there were too many to check.

        Names that begin with the words come first, then names that contain them, then the rest.
        """
        if not visitor.is_admitted:
            return [], False
        words = query.words
        prefix = "-".join(words)

        def order(name: str) -> tuple[bool, bool, str]:
            return not name.startswith(prefix), prefix not in name, name

        start = query.start or prefix
        names = self._private_matches(words) if visitor.is_reader else set()
        is_truncated = False
        leading: Iterable[SearchResult] = ()
        if not query.only_private:
            public_names, is_truncated = self._public_matches(words) if words else (set(), False)
            names = {name for name in names | public_names if not name.startswith(prefix)}
            if start.startswith(prefix):
                leading = self._with_prefix(visitor, prefix, start)
        rest = sorted((name for name in names if order(name) >= order(start)), key=order)
        return list(islice(chain(leading, self._visible(visitor, rest)), limit)), is_truncated

    def recent(self, visitor: Visitor, limit: int) -> list[SearchResult]:
        """Return the projects that were stored last. This list is for readers only."""
        names = self._names("projects WHERE stored_at>0 ORDER BY stored_at DESC")
        return list(islice(self._visible(visitor, names), limit))

    def required_by(self, visitor: Visitor, name: str, limit: int) -> list[SearchResult]:
        """Return the projects that require one, not counting extras. Private ones come first."""
        clause = "needs WHERE needed=? AND is_public>=? ORDER BY is_public, name"
        names = self._names(clause, name, not visitor.is_reader)
        return list(islice(self._visible(visitor, names), limit))

    def _names(self, clause: str, *values: object) -> list[str]:
        query = f"SELECT name FROM {clause} LIMIT {MAX_CANDIDATES}"
        return [name for (name,) in self._database.execute(query, values)]

    def _private_matches(self, words: list[str]) -> set[str]:
        query = "SELECT name FROM projects WHERE NOT is_public" + " AND instr(text, ?)" * len(words)
        return {name for (name,) in self._database.execute(query, words)}

    def _public_matches(self, words: list[str]) -> tuple[set[str], bool]:
        """Return the names of public matches, and whether the limit on candidates was reached."""
        # A trigram index cannot find fewer than three characters.
        phrases = " ".join('"' + word.replace('"', '""') + '"' for word in words if len(word) >= 3)
        query = (
            "SELECT projects.name, projects.text FROM public CROSS JOIN projects ON id=public.rowid"
            f" WHERE {'public MATCH ?' if phrases else 'true'} LIMIT {MAX_CANDIDATES}"
        )
        names: set[str] = set()
        # Names have a query of their own, so that many matching summaries cannot crowd them out.
        for values in [[f"name: ({phrases})"], [phrases]] if phrases else [[]]:
            rows = self._database.execute(query, values).fetchall()
            names.update(name for name, text in rows if all(word in text for word in words))
        return names, len(rows) == MAX_CANDIDATES

    def _with_prefix(self, visitor: Visitor, prefix: str, start: str) -> Iterator[SearchResult]:
        """Yield projects by the catalog's own list, which is complete from the first visit on."""
        routes = self._index.routes()
        while rows := self._catalog.read(_NAMES, start, prefix + "~"):
            for name, source in rows:
                if name == project_of(name) and visitor.may_see(routes, name, source):
                    result = self._result(name, source) or SearchResult(name, source)
                    if not result.is_empty:
                        yield result
            start = name + "!"

    def _visible(self, visitor: Visitor, names: Iterable[str]) -> Iterator[SearchResult]:
        """Yield those candidates that the catalog still has, and that the visitor may see now."""
        routes = self._index.routes()
        for page in map(self._catalog.page_record, names):
            if not page or page.absent or not visitor.may_see(routes, page.name, page.source):
                continue
            if (result := self._result(page.name, page.source)) and not result.is_empty:
                yield result

    def _result(self, name: str, source: str) -> SearchResult | None:
        """Return a row, unless it is from another source or from a file that has become private."""
        query = f"SELECT {_COLUMNS} FROM projects WHERE name=? AND source=?"
        if (row := self._database.execute(query, (name, source)).fetchone()) is None:
            return None
        result = SearchResult(*row)
        key = result.metadata_key
        return result if not key or may_describe(self._index, source, key) else None

    def _read_release(self, name: str) -> None:
        try:
            release = self._releases.read(name, lists_all=False)
        except (DpipError, ValueError) as error:
            log.info("the search cannot read the metadata of %s: %s", name, error)
            self._database.execute("UPDATE projects SET priority=0 WHERE name=?", (name,))
            return
        self._database.execute("DELETE FROM projects WHERE name=?", (name,))
        if release is not None:
            self._add(release)

    def _add(self, release: ReleaseView) -> None:
        stored_at, origin = max(
            ((archive.stored_at, archive.origin) for _, archive in release.files if archive),
            default=(0, ""),
        )
        result = SearchResult(
            name=release.name,
            source=release.source,
            version=release.version,
            summary=_printable(release.metadata.get("summary", "")),
            origin=origin,
            stored_at=stored_at,
            metadata_key=release.metadata_key,
            is_empty=release.is_empty and not self._index.routes().extends(release.name),
        )
        keywords = _printable(" ".join(release.metadata.get("keywords", [])))
        self._database.execute(
            f"INSERT INTO projects ({_COLUMNS}, text, priority) VALUES (?,?,?,?,?,?,?,?,?,0)",
            (*result, normalize(f"{release.name} {result.summary} {keywords}")),
        )
        is_public = release.source == DEFAULT_SOURCE
        needed = {need.name for need in release.needs if not need.is_optional}
        rows = [(release.name, name, is_public) for name in needed]
        self._database.executemany("INSERT INTO needs VALUES (?,?,?)", rows)


class _Position(NamedTuple):
    """How far the index has read three lists of the catalog."""

    name: str
    change: int
    metadata_row: int


def _first_position(catalog: Catalog) -> _Position:
    return _Position("", catalog.last_change() - RECENT_CHANGES, _last_metadata_row(catalog))


def _last_metadata_row(catalog: Catalog) -> int:
    return int(catalog.read("SELECT coalesce(max(rowid), 0) FROM metadata")[0][0])


def _read_catalog(
    catalog: Catalog, position: _Position
) -> tuple[dict[str, str], dict[str, str], _Position]:
    """Return the next projects of the whole list, those that have changed, and the new position.

    Projects are given as their sources by name.
    """
    listed = {name: source for name, _, source in catalog.page_names(position.name)}
    changes = dict(catalog.changed_since(position.change))
    # `uv lock` fetches metadata without its file, which the catalog does not list as a change.
    query = "SELECT rowid, key FROM metadata WHERE rowid>? ORDER BY rowid LIMIT ?"
    # After gc has deleted the newest rows, SQLite gives their numbers to others.
    last_row = min(position.metadata_row, _last_metadata_row(catalog))
    keys = dict(catalog.read(query, last_row, RELEASES_PER_STEP))
    file_keys = map(metadata_keys.file_key_in, keys.values())
    described = [file.project for key in file_keys for file in catalog.files_with_key(key)]
    pages = map(catalog.page_record, [*changes.values(), *described])
    next_position = _Position(
        name=max(listed, default=position.name),
        change=max(changes, default=position.change),
        metadata_row=max(keys, default=last_row),
    )
    return listed, {page.name: page.source for page in pages if page}, next_position


def _printable(text: str) -> str:
    return "".join(character if character.isprintable() else " " for character in text[:MAX_TEXT])
