"""The files that prefetched projects need. The size limit of the store spares them.

Each install has a row in `state.db`, with the path of its project and the names of its files. The
next prefetch replaces it, and it no longer counts once that path is gone.

Each recording of `dpip prefetch --build` or `-- COMMAND` is an *addition*. It has such a row with
the path of the project's folder, and one in `prefetch_trials` with the recording itself
(`features/prefetch/recordings.py`). These rows stay until the user drops them.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.store.state.sql import upsert_into
from dpip.store.state.tables import OF_PRIMARY

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.store.catalog.catalog import Catalog
    from dpip.store.state.state import State

ADDITION = "addition "
"""The beginning of the keys of additions."""
METADATA_SUFFIX = ".metadata"
"""After the name of a wheel of which only the metadata is needed."""
_KEEP = upsert_into("prefetches", "install", "path", "filenames")


def keep_prefetched(
    state: State, install: str, project: Path, filenames: Iterable[str], *, replace: bool
) -> None:
    """Keep files for an install, which any text identifies; with `replace`, only these."""
    names = set(filenames)
    # As JSON, because a path need not be valid Unicode.
    path = json.dumps(str(project.parent.resolve() / project.name))
    with state.local_transaction() as connection:
        query = "SELECT filenames FROM prefetches WHERE install=?"
        if not replace and (row := connection.execute(query, (install,)).fetchone()):
            names.update(json.loads(row[0]))
        connection.execute(_KEEP, (install, path, json.dumps(sorted(names))))


def prefetched_names(state: State, *, with_missing: bool = False) -> set[str]:
    """Return the names of the files that projects need; `with_missing`, even if they are gone."""
    return {
        name
        for path, filenames in state.read("SELECT path, filenames FROM prefetches")
        if with_missing or os.path.lexists(json.loads(path))
        for name in json.loads(filenames)
    }


def keep_addition(
    state: State, key: str, folder: Path, filenames: Iterable[str], recording: str
) -> None:
    """Store or replace an addition. Its folder has no links in its path."""
    with state.local_transaction() as connection:
        connection.execute(_KEEP, (key, json.dumps(str(folder)), json.dumps(sorted(filenames))))
        connection.execute(upsert_into("prefetch_trials", "install", "result"), (key, recording))


def read_additions(state: State) -> list[tuple[str, Path, str]]:
    """Return the key, the folder and the recording of each addition."""
    query = (
        "SELECT install, path, result FROM prefetches JOIN prefetch_trials USING (install)"
        # A secondary's own recording takes the place of the primary's.
        " WHERE install LIKE ? AND install NOT IN (SELECT install || ? FROM prefetch_trials)"
        " ORDER BY install"
    )
    rows = state.read(query, f"{ADDITION}%", OF_PRIMARY)
    return [(key, Path(json.loads(path)), recording) for key, path, recording in rows]


def drop_additions(state: State, keys: Sequence[str]) -> None:
    """Delete additions. Their files stay in the store, but are no longer spared."""
    keys = [key + suffix for key in keys for suffix in ("", OF_PRIMARY)]
    with state.local_transaction() as connection:
        connection.executemany("DELETE FROM prefetches WHERE install=?", zip(keys))
        connection.executemany("DELETE FROM prefetch_trials WHERE install=?", zip(keys))


def has_additions(state: State, folder: Path) -> bool:
    """Return whether a folder, which has no links in its path, or one above it has additions."""
    paths = json.dumps([json.dumps(str(each)) for each in (folder, *folder.parents)])
    query = (
        "SELECT 1 FROM prefetches WHERE install LIKE ? AND path IN (SELECT value FROM json_each(?))"
    )
    return bool(state.read(f"{query} LIMIT 1", f"{ADDITION}%", paths))


def names_for_folder(state: State, folder: Path, containing: str) -> set[str]:
    """Return those prefetched files that a command in a folder may need whose name has a text."""
    names: set[str] = set()
    query = "SELECT install, path, filenames FROM prefetches WHERE instr(filenames, ?)"
    for key, path, filenames in state.read(query, containing):
        place = Path(json.loads(path))
        is_addition = key.startswith(ADDITION)
        project = place if is_addition else place.parent
        # The second is for a file such as requirements/tests.txt.
        if folder.is_relative_to(project) or (project.parent == folder and not is_addition):
            names.update(name for name in json.loads(filenames) if containing in name)
    return names


def stored_hashes(catalog: Catalog, names: Iterable[str]) -> set[str]:
    """Return the SHA-256 of the stored archives with these file names."""
    query = "SELECT sha256 FROM archives WHERE filename IN (SELECT value FROM json_each(?))"
    return {sha256 for (sha256,) in catalog.read(query, json.dumps(list(names)))}
