"""Full-text search over the projects of a node, and which of them need which.

The index is a temporary SQLite database that follows the catalog's list of changes. It has no file
in the home, so it cannot be damaged or outdated, and costs nothing until the first visit.

Permissions are applied inside each query, because a name can become private at any time. Results
are not ranked by BM25: its word statistics would include private projects.
"""

from __future__ import annotations

import json
import logging
import re
import sqlite3
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from dpip.simple.names import normalize
from dpip.simple.repository import UpstreamInvalid
from dpip.simple.routing import project_of

if TYPE_CHECKING:
    from dpip.features.web.releases import ReleaseView
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)
IsVisible = Callable[[str, str], bool]
"""Takes the name and the source of a project."""
BATCH = 10
MAX_TEXT = 300
_DDL = """
CREATE TABLE projects (
  id INTEGER PRIMARY KEY, name TEXT UNIQUE, source TEXT, version TEXT, summary TEXT,
  origin TEXT, stored_at REAL
);
CREATE INDEX projects_by_time ON projects (stored_at);
CREATE TABLE needs (project INTEGER, needed TEXT, PRIMARY KEY (project, needed)) WITHOUT ROWID;
CREATE INDEX needs_by_name ON needs (needed);
CREATE VIRTUAL TABLE words USING fts5 (text);
CREATE TRIGGER project_deleted AFTER DELETE ON projects BEGIN
  DELETE FROM words WHERE rowid=old.id;
  DELETE FROM needs WHERE project=old.id;
END;
"""


class SearchResult(NamedTuple):
    """A project. Without stored files, `origin` is empty and `stored_at` is 0."""

    name: str
    source: str
    version: str
    summary: str
    origin: str
    stored_at: float


class SearchIndex:
    """The search index of a catalog. Methods block, and must be called one at a time."""

    def __init__(self, catalog: Catalog, read: Callable[[str], ReleaseView | None]) -> None:
        self._catalog = catalog
        self._read = read
        self._change = 0
        self._database = sqlite3.connect("", check_same_thread=False)
        self._database.executescript(_DDL)

    def close(self) -> None:
        """Delete the index."""
        self._database.close()

    def update(self) -> bool:
        """Index a few changed projects; return whether more may be left."""
        changed = self._catalog.changed_since(self._change, BATCH)
        for change, name in changed:
            with self._database:
                self._database.execute("DELETE FROM projects WHERE name=?", (name,))
                try:
                    # Uploads beside upstream's files are found by the page of their project.
                    if name == project_of(name) and (release := self._read(name)) is not None:
                        self._add(release)
                except (UpstreamInvalid, ValueError) as error:
                    log.info("%s is left out of the search index: %s", name, error)
            self._change = change
        return len(changed) == BATCH

    def find(self, visible: IsVisible, text: str, limit: int, offset: int) -> list[SearchResult]:
        """Return the projects with words that begin with those of `text`, matching names first."""
        if not text:
            return self._select(visible, "ORDER BY name LIMIT ? OFFSET ?", limit, offset)
        match = " ".join(f'"{word}"*' for word in re.findall(r"[^\W_]+", text)[:8]) or '""'
        name = normalize("-".join(text.split()))
        clause = (
            "AND id IN (SELECT rowid FROM words WHERE words MATCH ?)"
            " ORDER BY instr(name, ?)!=1, instr(name, ?)=0, name LIMIT ? OFFSET ?"
        )
        return self._select(visible, clause, match, name, name, limit, offset)

    def recent(self, visible: IsVisible, limit: int) -> list[SearchResult]:
        """Return the projects that were stored last."""
        return self._select(visible, "AND stored_at>0 ORDER BY stored_at DESC LIMIT ?", limit)

    def needed_by(self, visible: IsVisible, name: str, limit: int) -> list[SearchResult]:
        """Return the projects that require a project, not counting their extras."""
        clause = "AND id IN (SELECT project FROM needs WHERE needed=?) ORDER BY name LIMIT ?"
        return self._select(visible, clause, name, limit)

    def known(self, visible: IsVisible, names: list[str]) -> set[str]:
        """Return those of the names that have a page."""
        clause = "AND name IN (SELECT value FROM json_each(?))"
        return {found.name for found in self._select(visible, clause, json.dumps(names))}

    def _select(self, visible: IsVisible, clause: str, *values: object) -> list[SearchResult]:
        self._database.create_function("visible", 2, visible)
        columns = ", ".join(SearchResult._fields)
        query = f"SELECT {columns} FROM projects WHERE visible(name, source) {clause}"
        return [SearchResult(*row) for row in self._database.execute(query, values)]

    def _add(self, release: ReleaseView) -> None:
        summary = release.metadata.get("summary", "")[:MAX_TEXT]
        keywords = " ".join(release.metadata.get("keywords", []))[:MAX_TEXT]
        stored_at, origin = max(
            ((archive.stored_at, archive.origin) for _, archive in release.files if archive),
            default=(0, ""),
        )
        row = (release.name, release.source, release.version, summary, origin, stored_at)
        execute = self._database.execute
        number = execute("INSERT INTO projects VALUES (NULL,?,?,?,?,?,?)", row).lastrowid
        # With the endings of its name, "yaml" finds pyyaml.
        endings = " ".join(release.name[start:] for start in range(min(len(release.name), 12)))
        text = f"{endings} {summary} {keywords}"
        execute("INSERT INTO words (rowid, text) VALUES (?,?)", (number, text))
        for needed in {need.name for need in release.needs if not need.is_optional}:
            execute("INSERT INTO needs VALUES (?,?)", (number, needed))
