"""Rebuilds a lost or damaged index from the packs and the journal.

The old index is renamed, not deleted. Damaged frames are skipped. Deleted blocks that are still in
packs come back and are removed by the next garbage collection.
"""

from __future__ import annotations

from contextlib import closing, suppress
from typing import TYPE_CHECKING

from dpip.base.system.databases import rename_damaged

from ..cid import CID
from ..errors import IpfsError
from . import frames
from .archives import record, record_layout, view
from .index import add_frame
from .journal import Added, Aliased, Line, Pinned, Removed, Unpinned
from .layouts import stored_layout
from .store import INDEX, REBUILT_INDEX, DiskBlockstore

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path


def reindex(folder: Path, clock: Callable[[], float]) -> DiskBlockstore:
    """Rebuild the index of the store in `folder`, rename the old one, and return the open store.

    No other process may use the store. The new index replaces the old one only when it is complete,
    because opening a store deletes all packs that its index does not have. All blocks count as
    written now, by `clock`, in seconds since the epoch.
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
    added, aliases, pins = _state(store.journal.read())
    for archive in added:
        with store.index.write() as db:
            number = record(db, archive, int(store.clock()))
            for cid in map(CID.parse, (archive.root, *aliases.get(archive.sha256, ()))):
                # `check_archive` reports the blocks that are missing.
                with suppress(IpfsError):
                    record_layout(db, number, stored_layout(store, cid, archive.size))
    with store.index.write() as db:
        rows = ((CID.parse(pin.cid).raw, pin.name) for pin in pins)
        db.executemany("INSERT OR IGNORE INTO pins VALUES (?, ?)", rows)


def _state(lines: Iterable[Line]) -> tuple[list[Added], dict[str, set[str]], list[Pinned]]:
    """Return the archives, their aliases by SHA-256, and the pins that exist after all lines."""
    added: dict[str, Added] = {}
    aliases: dict[str, set[str]] = {}
    pins: dict[str, dict[str, Pinned]] = {}
    for line in lines:
        match line:
            case Added():
                added[line.sha256] = line
            case Aliased():
                aliases.setdefault(line.sha256, set()).add(line.cid)
            case Removed():
                added.pop(line.sha256, None)
                aliases.pop(line.sha256, None)
            case Pinned():
                pins.setdefault(line.cid, {})[line.name] = line
            case Unpinned():
                for cid in [line.cid] if line.cid else list(pins):
                    names = pins.get(cid, {})
                    for name in [line.name] if line.name is not None else list(names):
                        names.pop(name, None)
    in_force = [pin for names in pins.values() for pin in names.values()]
    return list(added.values()), aliases, in_force
