"""When files without an upload time were first seen, kept apart from `cache.db`.

The catalog takes the files on the first page that it stores for old (`store/catalog/arrivals.py`).
After its loss every page is the first, and a release of yesterday would skip the cooldown. So once
a cooldown has judged such a page, its files are also written down in the folder `guard`.
"""

from __future__ import annotations

import contextlib
import hashlib
import time
from typing import TYPE_CHECKING

import msgspec

from dpip.base.packages.hashes import is_sha256
from dpip.base.system.files import write_atomically
from dpip.store.catalog.records import is_from_bucket

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.features.guard.rules import ListedFile
    from dpip.store.catalog.catalog import Catalog

_Seen = dict[str, tuple[str, float | None]]
"""By file name: its key, and when it appeared, or None if it was on the first page."""


def first_seen(
    folder: Path, catalog: Catalog, name: str, files: Iterable[ListedFile]
) -> dict[str, float]:
    """Return when the files of a page appeared, by name, except those on the first one. Blocks."""
    path = folder / hashlib.sha256(f"{name} {catalog.index_url}".encode()).hexdigest()
    saved: _Seen = {}
    with contextlib.suppress(OSError, msgspec.DecodeError, UnicodeDecodeError):
        saved = msgspec.json.decode(path.read_bytes(), type=_Seen)
    arrivals = catalog.arrivals(name)
    # The catalog has no time for the files on its first page. If an earlier page was saved here,
    # those that are missing from it are new all the same.
    default = time.time() if saved else None
    seen = dict(saved)
    for file in files:
        saved_key, _ = saved.get(file.filename, ("", None))
        is_replaced = saved_key != file.key and is_sha256(saved_key) and is_sha256(file.key)
        if not saved_key or is_replaced:
            seen[file.filename] = file.key, arrivals.get(file.filename, default)
    record = catalog.page_record(name)
    # Beside a page from a team's bucket, all the files that it lacks would look new.
    if seen != saved and not (record and is_from_bucket(record.sender)):
        # On a full disk, the catalog's times still apply.
        with contextlib.suppress(OSError):
            write_atomically(path, msgspec.json.encode(seen), 0o600)
    return {filename: at for filename, (_, at) in seen.items() if at is not None}
