"""Upgrade a home in which each extra index had a catalog and an archive store of its own."""

from __future__ import annotations

import shutil
from contextlib import closing, suppress
from typing import TYPE_CHECKING

from dpip.home import Home, disk_errors
from dpip.ipfs.disk.archive_store import LocalArchives
from dpip.store.catalog.catalog import Catalog

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.ipfs.disk.archive_store import ArchiveStore
    from dpip.store.owner_files import OwnerFiles


def import_extra_indexes(
    home: Path, catalog: Catalog, archives: ArchiveStore, owner_files: OwnerFiles
) -> None:
    """Move pages and archives into the stores of the home. It can be repeated after a kill.

    Raises DiskFull and HomeNotWritable.
    """
    for path in Home(home).extra_indexes.glob("*/url"):
        folder, index = path.parent, catalog.for_index(path.read_text("utf-8"))
        with disk_errors(folder), closing(Catalog(Home(folder).catalog)) as old:
            for (name,) in old.read("SELECT name FROM projects"):
                _import_project(name, old, index)
            for stored in list(LocalArchives(folder / "archives")):
                if catalog.archive(stored.sha256) is None:
                    owner_files.add(stored.sha256)
                    owner_files.sync()
                if record := old.archive(stored.sha256):
                    catalog.put_archive(record).result()
                    for file in old.files_with_hash(stored.sha256):
                        moved = file._replace(index_url=index.index_url)
                        catalog.put_archive(record, moved).result()
                assert stored.path is not None, "the store is local"
                archives.put(stored.path, stored.sha256, stored.filename)
        with disk_errors(folder):
            shutil.rmtree(folder)
    with suppress(OSError):
        Home(home).extra_indexes.rmdir()


def _import_project(name: str, old: Catalog, index: Catalog) -> None:
    record, project = old.page_record(name), old.project(name)
    assert record is not None
    (index.put_page(record, project) if project else index.put_page_record(record)).result()
    for file in old.known_files(name):
        if (metadata := old.metadata(file.key)) is not None:
            index.put_metadata(file.key, metadata).result()
