"""The files that prefetched projects need. The size limit of the store spares them.

Each install has a mark in the catalog, with the path of its project and the names of its files. The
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

_PREFIX, _BEHIND = "prefetched ", "prefetched!"


def keep_prefetched(
    catalog: Catalog, install: str, project: Path, filenames: Iterable[str], *, replace: bool
) -> None:
    """Keep files for an install, which any text identifies; with `replace`, only these."""
    names = set(filenames)
    if not replace and (mark := catalog.get_mark(_PREFIX + install)):
        names.update(json.loads(mark)[1])
    value = json.dumps([str(project.parent.resolve() / project.name), sorted(names)])
    catalog.set_mark(_PREFIX + install, value).result()


def prefetched_hashes(catalog: Catalog) -> set[str]:
    """Return the SHA-256 of the stored archives that existing projects need."""
    return stored_hashes(catalog, prefetched_names(catalog))


def prefetched_names(catalog: Catalog) -> set[str]:
    """Return the names of the files that existing projects need."""
    marks = catalog.read("SELECT value FROM marks WHERE key>? AND key<?", _PREFIX, _BEHIND)
    installs = (json.loads(value) for (value,) in marks)
    return {name for path, files in installs if os.path.lexists(path) for name in files}


def stored_hashes(catalog: Catalog, names: Iterable[str]) -> set[str]:
    """Return the SHA-256 of the stored archives with these file names."""
    query = "SELECT sha256 FROM archives WHERE filename IN (SELECT value FROM json_each(?))"
    return {sha256 for (sha256,) in catalog.read(query, json.dumps(list(names)))}
