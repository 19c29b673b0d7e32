"""Withholds a file that has left its index soon after its upload, until the owner pins it.

When PyPI puts a single release in quarantine, its files leave the page and the project stays
active: it looks like a deletion (https://github.com/pypi/warehouse/pull/20062). Malware is found
early, so the age of the file is all that tells the two apart. A hash or a prefetch is no consent
here, because both date from before the index has acted.
"""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.home import Home
from dpip.ipfs.disk import Archives, DiskBlockstore
from dpip.node.index.deleted_files import is_pinned
from dpip.store.archives.content_store import ipfs_errors
from dpip.store.catalog import deletions
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord


def young_deletion(home: Path, catalog: Catalog, key: str) -> FileRecord | None:
    """Return a file if it is withheld. `catalog` is that of the index that is asked for it."""
    # A catalog that is damaged must not keep a client from a file that its host would send.
    with contextlib.suppress(DpipError):
        hashes = catalog.young_deleted().hashes
        if not hashes or (sha256 := catalog.sha256_of(key) or key) not in hashes:
            return None
        for file, deleted_at in deletions.deleted_young(catalog, sha256):
            if not _is_still_offered(catalog, file, deleted_at) and not _is_pinned(home, file):
                return file
    return None


def _is_still_offered(catalog: Catalog, file: FileRecord, deleted_at: float) -> bool:
    """Return whether another index has a file. Any index can list a hash, and then delete it."""
    if catalog.for_index(OWN_INDEX).listed_with_key(file.key):
        return True
    return catalog.lists(file.project, file.key) and catalog.confirmed_at(file.project) > deleted_at


def _is_pinned(home: Path, file: FileRecord) -> bool:
    # Such files are rare, so the store is opened only for them.
    with (
        contextlib.suppress(DpipError),
        ipfs_errors(),
        contextlib.closing(DiskBlockstore(Home(home).blocks)) as store,
    ):
        return is_pinned(Archives(store), file)
    return False


class YoungDeletions:
    """Lists such files of the node's own index, for the gateway, whose requests name no file.

    A mirror has too many projects to search each time, so only those that have changed are.
    """

    def __init__(self, home: Path, catalog: Catalog) -> None:
        self._home, self._catalog = home, catalog
        self._last_change: int | None = None
        self._by_project: dict[str, list[FileRecord]] = {}
        self._lock = threading.Lock()

    def withheld(self) -> frozenset[tuple[str, str]]:
        """Return the SHA-256 and the name of each one that is stored and not pinned. Blocks."""
        with self._lock:
            self._catch_up()
            candidates = [file for files in self._by_project.values() for file in files]
        withheld = (x for x in candidates if young_deletion(self._home, self._catalog, x.key))
        return frozenset((file.key, file.filename) for file in withheld)

    def _catch_up(self) -> None:
        catalog = self._catalog
        if self._last_change is None:
            last_change = catalog.last_change()
            self._search(deletions.projects_with_stored_deleted(catalog))
            self._last_change = last_change
        while changes := catalog.changed_since(self._last_change, 5000):
            self._search({name for _, name in changes})
            self._last_change, _ = changes[-1]

    def _search(self, names: Iterable[str]) -> None:
        for name in names:
            deleted = deletions.deleted_files(self._catalog, name)
            young = [each.record for each in deleted if each.was_young]
            if stored := [file for file in young if self._catalog.is_stored(file.key)]:
                self._by_project[name] = stored
            else:
                self._by_project.pop(name, None)
