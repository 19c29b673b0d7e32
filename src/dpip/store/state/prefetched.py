"""The files that prefetched projects need. The size limit of the store spares them.

Each install has a row in `state.db`, with the path of its project and the names of its files. The
next prefetch replaces it, and it no longer counts once that path is gone.
"""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.store.catalog.catalog import Catalog
    from dpip.store.state.state import State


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
        connection.execute(
            "INSERT INTO prefetches (install, path, filenames) VALUES (?,?,?) ON CONFLICT (install)"
            " DO UPDATE SET path=excluded.path, filenames=excluded.filenames",
            (install, path, json.dumps(sorted(names))),
        )


def prefetched_names(state: State, *, with_missing: bool = False) -> set[str]:
    """Return the names of the files that projects need; `with_missing`, even if they are gone."""
    return {
        name
        for path, filenames in state.read("SELECT path, filenames FROM prefetches")
        if with_missing or os.path.lexists(json.loads(path))
        for name in json.loads(filenames)
    }


def stored_hashes(catalog: Catalog, names: Iterable[str]) -> set[str]:
    """Return the SHA-256 of the stored archives with these file names."""
    query = "SELECT sha256 FROM archives WHERE filename IN (SELECT value FROM json_each(?))"
    return {sha256 for (sha256,) in catalog.read(query, json.dumps(list(names)))}
