"""Snapshots that are written without a node, and what importing one changes."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from tests.ipfs.stores import multihashes
from tests.lib.wheels import Archive

from dpip import settings
from dpip.features.private.packages import PrivatePackages
from dpip.features.snapshots.snapshot import (
    Snapshot,
    SnapshotFile,
    make_snapshot,
    write_car,
)
from dpip.features.snapshots.updates import base_in_file, base_in_store, write_update
from dpip.home import Home
from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.disk.pins import Pins
from dpip.simple.names import project_from_filename
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases


def export(
    path: Path,
    public: Sequence[Archive],
    private: Sequence[Archive] = (),
    since: CID | Path | None = None,
    *,
    with_times: bool = False,
) -> Snapshot:
    """Write a snapshot, in a home beside the file."""
    with opened(path.parent / "maker") as archives, path.open("wb") as file:

        def stored(archive: Archive) -> SnapshotFile:
            (part := archives.files.scratch / "part").write_bytes(archive.content)
            archives.files.put(part, archive.sha256, archive.filename)
            project = project_from_filename(archive.filename) or ""
            size, uploaded = len(archive.content), archive.upload_time if with_times else None
            return SnapshotFile(project, archive.filename, archive.sha256, size, uploaded)

        made = make_snapshot(archives, [*map(stored, public)], [*map(stored, private)], max)
        if since is None:
            write_car(made, file, max)
        elif isinstance(since, Path):
            write_update(made, base_in_file(since, MemoryBlockstore()), file, max)
        else:
            write_update(made, base_in_store(since, made.blocks), file, max)
    return made


def state() -> object:
    """Return everything that an import changes."""
    config = settings.load()
    with opened(config.home) as archives, Databases(config.home) as databases:
        return (
            config.followed_indexes,
            sorted(Home(config.home).archives.rglob("*")),
            sorted(multihashes(archives.store)),
            list(Pins(archives.store)),
            list(databases.catalog.archives()),
            PrivatePackages(databases.state).projects(),
        )
