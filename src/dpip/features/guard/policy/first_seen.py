"""When the node first saw the files that have no upload time. A cooldown counts from then.

The catalog knows when a page was first stored, and when files joined it later
(`store/catalog/arrivals.py`). But it may be lost, or drop a page, and each cooldown would begin
again. So the times that a cooldown has used are also written down in the folder `guard`.

A file that is recorded there without a time counts as old. Such are the files with which a snapshot
or a followed index first offers a project: the owner has chosen those, often for a closed site.
"""

from __future__ import annotations

import contextlib
import hashlib
import time
from typing import TYPE_CHECKING

import msgspec

from dpip.base.packages.hashes import is_sha256
from dpip.base.system.files import write_atomically
from dpip.features.guard.rules import listed_files

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.features.guard.rules import ListedFile
    from dpip.store.catalog.catalog import Catalog

_Seen = dict[str, tuple[str, float | None]]
"""By file name: its key, and when it appeared, or None if it counts as old."""


def first_seen(
    folder: Path, catalog: Catalog, name: str, files: Iterable[ListedFile]
) -> dict[str, float]:
    """Return when the files of a page appeared, by name, except those that count as old. Blocks."""
    path = _record_of(folder, catalog, name)
    saved = _read(path)
    arrivals, now = catalog.arrivals(name), time.time()
    # The catalog's earliest time is that of its first page, and of all the files on it.
    first_stored = min(filter(None, arrivals.values()), default=now)
    # A new record gets the whole page, even if only one file is asked about.
    stored = [] if saved else listed_files(catalog.project(name))
    stored_files = {file.filename for file in stored}
    files = [*(file for file in stored if file.uploaded is None), *files]

    def appeared_at(file: ListedFile) -> float | None:
        if file.filename in arrivals:
            return arrivals[file.filename]
        if file.is_from_ipfs and not saved:
            return None
        return first_stored if file.filename in stored_files else now

    seen = dict(saved)
    for file in files:
        saved_key, _ = saved.get(file.filename, ("", None))
        is_replaced = saved_key != file.key and is_sha256(saved_key) and is_sha256(file.key)
        if not saved_key or is_replaced:
            seen[file.filename] = file.key, appeared_at(file)
    if seen != saved:
        # On a full disk, the catalog's times still apply.
        with contextlib.suppress(OSError):
            write_atomically(path, msgspec.json.encode(seen), 0o600)
    return {filename: at for filename, (_, at) in seen.items() if at is not None}


def has_file_without_time(folder: Path, catalog: Catalog, name: str) -> bool:
    """Return whether a cooldown has met a file of a project that counts as old. Blocks."""
    return any(at is None for _, at in _read(_record_of(folder, catalog, name)).values())


def _record_of(folder: Path, catalog: Catalog, name: str) -> Path:
    return folder / hashlib.sha256(f"{name} {catalog.index_url}".encode()).hexdigest()


def _read(path: Path) -> _Seen:
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Seen)
    except (OSError, msgspec.DecodeError, UnicodeDecodeError):
        return {}
