"""Rebuilds a lost or damaged index from the packs and the journal.

The old index is renamed, not deleted. Damaged frames are skipped. Deleted blocks that are still in
packs come back and are removed by the next garbage collection.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from dpip.base.system.databases import rename_damaged

from ..cid import CID, RAW
from ..errors import IpfsError
from ..unixfs import files
from ..unixfs.importer import Leaf
from . import frames
from .archives import record, record_leaves, view
from .index import add_frame
from .journal import Added, Line, Pinned, Removed, Unpinned
from .store import INDEX, REBUILT_INDEX, DiskBlockstore

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path


def reindex(folder: Path, clock: Callable[[], float]) -> DiskBlockstore:
    """Rebuild the index of the store in `folder`, rename the old one, and return the open store.

    No other process may use the store. The new index replaces the old one only when it is complete,
    because opening a store deletes all packs that its index does not have.

    Args:
        folder: The folder that `DiskBlockstore` was given.
        clock: Returns seconds since the epoch. All blocks count as written now.
    """
    for suffix in ("-wal", "-shm", ""):
        (folder / f"{REBUILT_INDEX}{suffix}").unlink(missing_ok=True)
    with closing(DiskBlockstore(folder, clock=clock, reindexing=True)) as store:
        for pack in store.packs.on_disk():
            path = store.packs.path(pack)
            with store.index.write() as db:
                db.execute("INSERT INTO packs VALUES (?, ?)", (pack, path.stat().st_size))
                for at, frame in frames.scan(view(path)):
                    add_frame(db, (pack, at), frame, int(clock()))
        with store.index.write() as db:
            db.execute(_COUNT)
            db.execute("DELETE FROM frames WHERE live = 0")
        _replay(store)
    rename_damaged(folder / INDEX)
    (folder / REBUILT_INDEX).rename(folder / INDEX)
    return DiskBlockstore(folder, clock=clock)


_COUNT = """
    UPDATE frames SET (live, wanted) =
      (SELECT COUNT(*), COALESCE(SUM(size), 0) FROM blocks WHERE frame = frames.id)
"""


def _replay(store: DiskBlockstore) -> None:
    """Restore archives and pins from the journal."""
    added, pins = _state(store.journal.read())
    for archive in added:
        with store.index.write() as db:
            number = record(db, archive, int(store.clock()))
            try:
                record_leaves(db, number, _leaves(store, CID.parse(archive.root), archive.size))
            except IpfsError:
                continue  # `check_archive` reports missing blocks
    with store.index.write() as db:
        rows = ((CID.parse(pin.cid).raw, pin.name) for pin in pins)
        db.executemany("INSERT OR IGNORE INTO pins VALUES (?, ?)", rows)


def _state(lines: Iterable[Line]) -> tuple[list[Added], list[Pinned]]:
    """Return the archives and pins that exist after all lines."""
    added: dict[str, Added] = {}
    pins: dict[str, dict[str, Pinned]] = {}
    for line in lines:
        match line:
            case Added():
                added[line.sha256] = line
            case Removed():
                added.pop(line.sha256, None)
            case Pinned():
                pins.setdefault(line.cid, {})[line.name] = line
            case Unpinned():
                for cid in [line.cid] if line.cid else list(pins):
                    names = pins.get(cid, {})
                    for name in [line.name] if line.name is not None else list(names):
                        names.pop(name, None)
    return list(added.values()), [pin for names in pins.values() for pin in names.values()]


def _leaves(store: DiskBlockstore, root: CID, size: int) -> list[Leaf]:
    """Return the leaves of a published file."""
    if root.codec == RAW:
        return [Leaf(root, 0, size)]
    leaves, at = [], 0
    for extent in files.extents(store, root):
        leaves.append(Leaf(extent.cid, at, extent.length))
        at += extent.length
    return leaves
