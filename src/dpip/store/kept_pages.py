"""What pinned and prefetched files need to install, kept in `state.db` in case `cache.db` is lost.

A tool finds a file on a page, and the index may have deleted the release, or be out of reach. So
the table `kept_pages` has excerpts of the catalog for these files (`catalog/excerpts.py`). Nothing
is served from there: they are only put back into a new catalog, by the first process to open it.

`dpip store pin` and `dpip prefetch` save them before they end. The node keeps them up to date,
because a page may arrive after its file, and a release may be yanked or replaced later.
"""

from __future__ import annotations

import json
import threading
from functools import partial
from typing import TYPE_CHECKING

from dpip.store.catalog.excerpts import all_indexes, by_project, read_excerpts, write_excerpts
from dpip.store.state.prefetched import prefetched_names

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterable

    from dpip.store.catalog.catalog import Catalog
    from dpip.store.state.state import State

RESTORED = "kept pages restored"
"""The mark of a catalog that has had the excerpts.

Its value is the catalog's epoch. A new catalog may have rescued the mark from a damaged one, but
then has another epoch.
"""
_IN_INDEXES = "index_url IN (SELECT value FROM json_each(?))"
# A cheap query whose result changes with the pages or the files of a project.
_VERSION = f"""
SELECT index_url, revision FROM pages WHERE name=?
UNION ALL SELECT index_url, http_status FROM projects WHERE name=? AND {_IN_INDEXES}
UNION ALL SELECT key, sha256 FROM files WHERE project=? AND {_IN_INDEXES}
"""


def restore_kept_pages(state: State, catalog: Catalog) -> None:
    """Put the excerpts into a catalog, unless it has had them. Raises the errors of both."""
    epoch = str(catalog.epoch)
    if catalog.get_mark(RESTORED) != epoch:
        rows = state.read("SELECT project, excerpts FROM kept_pages")
        if rows:
            catalog.write(partial(_restore, rows, epoch)).result()


def _restore(rows: list[tuple[str, bytes]], epoch: str, connection: sqlite3.Connection) -> None:
    for name, encoded in rows:
        write_excerpts(connection, name, encoded)
    connection.execute("REPLACE INTO marks VALUES (?,?)", (RESTORED, epoch))


class KeptPages:
    """Saves the excerpts. Thread-safe."""

    def __init__(self, state: State, catalog: Catalog) -> None:
        self._state = state
        self._catalog = catalog
        self._lock = threading.Lock()
        self._versions: dict[str, int] = {}
        """By project, a hash of what the last call saw. Decoding all pages again would be slow."""

    def save(self, pinned: Iterable[str], only: Iterable[str] | None = None) -> None:
        """Update the excerpts, given the names of all pinned files. Blocks.

        With `only`, just those of the projects of these files are read again. Raises the errors of
        both databases.
        """
        with self._lock:
            state, catalog = self._state, self._catalog
            # Otherwise an empty catalog would overwrite what was kept for it.
            restore_kept_pages(state, catalog)
            saved = {name for (name,) in state.read("SELECT project FROM kept_pages")}
            # A project whose folder is missing counts too: its disk may only be unmounted.
            projects = by_project({*pinned, *prefetched_names(state, with_missing=True)})
            names = projects.keys() if only is None else projects.keys() & by_project(only).keys()
            indexes = all_indexes(catalog.read) if names else []
            versions, changed = {}, {}
            for name in names:
                in_indexes = name, json.dumps(indexes)
                rows = catalog.read(_VERSION, name, *in_indexes, *in_indexes)
                versions[name] = hash((frozenset(projects[name]), *rows))
                if name not in saved or versions[name] != self._versions.get(name):
                    encoded = read_excerpts(catalog.read, indexes, name, projects[name])
                    query = "SELECT excerpts FROM kept_pages WHERE project=?"
                    if state.read(query, name) != [(encoded,)]:
                        changed[name] = encoded
            if outdated := changed.keys() | (saved - projects.keys()):
                self._write(outdated, changed)
            self._versions = versions

    def _write(self, outdated: set[str], changed: dict[str, bytes]) -> None:
        # These excerpts are from this very catalog, so they need not be put back into it.
        self._catalog.set_mark(RESTORED, str(self._catalog.epoch)).result()
        with self._state.local_transaction() as connection:
            connection.executemany("DELETE FROM kept_pages WHERE project=?", zip(outdated))
            statement = "INSERT INTO kept_pages (project, excerpts) VALUES (?,?)"
            connection.executemany(statement, changed.items())
