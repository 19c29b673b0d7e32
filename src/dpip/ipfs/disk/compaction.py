"""Compaction: rewrites packs with much unused space.

Works in small steps with short transactions, so that readers and other writers do not have to wait.
If a pack disappears while a block is being read, the reader looks up the block's new position.
"""

from __future__ import annotations

import shutil
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..errors import ContentMismatch, Damaged
from . import frames
from .index import add_frame
from .store import group_blocks

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable

    from ..blockstore import Block
    from .store import DiskBlockstore

DEAD = 0.25
"""Share of a pack that must be unused before it is rewritten."""
STEP = 4 * 2**20
SPARE = 2**20
"""Disk space that must stay free, in bytes."""
_DUE = (
    "SELECT packs.id, COALESCE(SUM(length * (wanted + 1.0) / (plain + 1.0)), 0.0) AS used"
    " FROM packs LEFT JOIN frames ON frames.pack = packs.id GROUP BY packs.id"
    " HAVING packs.size = 0 OR used <= ? * packs.size ORDER BY used"
)
"""Number and approximate used bytes of the packs of which at most a given share is used."""


@dataclass(slots=True)
class CompactionResult:
    """Number of removed packs, and freed bytes after subtracting the rewritten data."""

    packs: int = 0
    freed: int = 0


def compact(
    store: DiskBlockstore,
    *,
    dead: float = DEAD,
    delay: float = 0.0,
    progress: Callable[[int, int], object] = lambda *_: None,
) -> CompactionResult:
    """Rewrite all packs with enough unused space. The store may be in use meanwhile.

    The used blocks of a pack are copied before it is deleted. So packs with little to copy come
    first, and packs for which there is not enough disk space are skipped.

    Args:
        dead: The share of a pack, from 0 to 1, that must be unused.
        delay: Seconds to sleep between steps, so that other writers get their turn.
        progress: Called with the estimated number of bytes to copy, and the number copied.
    """
    result = CompactionResult()
    due = store.index.read(_DUE, 1 - dead)
    total, copied = round(sum(live for _, live in due)), 0
    for pack, live in due:
        if live and shutil.disk_usage(store.folder).free < live + SPARE:
            break
        written = 0
        while (step := _move(store, pack)) is not None:
            written, copied = written + step, copied + step
            progress(max(total, copied), copied)
            time.sleep(delay)
        with store.index.write() as db:
            if db.execute("SELECT 1 FROM frames WHERE pack = ?", (pack,)).fetchone():
                continue
            # Read this late, because the last pack grows by what is copied out of the others.
            size = db.execute("SELECT size FROM packs WHERE id = ?", (pack,)).fetchone()
            db.execute("DELETE FROM packs WHERE id = ?", (pack,))
        store.packs.drop(pack)
        result.packs += 1
        if size is not None:  # Otherwise another process has deleted it, and counts it.
            result.freed += size[0] - written
    return result


def _move(store: DiskBlockstore, pack: int) -> int | None:
    """Copy the next frames out of a pack; return the bytes written, or None at the end."""
    with store.index.write() as db:
        rows = db.execute(
            "SELECT id, at, length, plain, wanted, touched FROM frames"
            " WHERE pack = ? ORDER BY at LIMIT 64",
            (pack,),
        ).fetchall()
        if not rows:
            return None
        (last,) = db.execute("SELECT MAX(id) FROM packs").fetchone()
        if last == pack:
            db.execute("INSERT INTO packs (size) VALUES (0)")
        written = 0
        # Each frame to write, its ID if it is unchanged, and the time of its last write.
        moving: list[tuple[bytes, int | None, int]] = []
        for number, at, length, plain, wanted, touched in rows:
            old = store.packs.read(pack, at, length)
            blocks = _used_blocks(db, number, old) if wanted < plain else None
            if blocks is None:
                moving.append((old, number, touched))
            else:
                db.execute("DELETE FROM frames WHERE id = ?", (number,))
                moving += [(frames.encode(group), None, touched) for group in group_blocks(blocks)]
            if (written := sum(len(data) for data, *_ in moving)) >= STEP:
                break
        places = store.packs.append(db, [data for data, *_ in moving])
        for (data, number, touched), place in zip(moving, places, strict=True):
            if number is None:
                add_frame(db, place, frames.decode(data), touched)
            else:
                db.execute("UPDATE frames SET pack = ?, at = ? WHERE id = ?", (*place, number))
        return written


def _used_blocks(db: sqlite3.Connection, number: int, data: bytes) -> list[Block] | None:
    """Return the used blocks of a frame, or None if it is damaged and must stay for the check."""
    try:
        blocks = frames.blocks(data)
    except (Damaged, ContentMismatch):
        return None
    rows = db.execute("SELECT hash FROM blocks WHERE frame = ?", (number,))
    wanted = {multihash for (multihash,) in rows}
    return [block for block in blocks if block.cid.multihash in wanted]
