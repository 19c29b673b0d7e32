"""Recovery of blocks that the index lost in a power failure.

A write of blocks syncs the pack but not the index, which saves one sync. If the process dies,
nothing is lost. After a power failure the index may lack its last commits. These can only be added
frames, because all other transactions are synced, together with everything before them. The frames
are then at the end of the last pack, after its valid size. They are verified and added to the index
before anything overwrites them.

Frames of an unfinished write are added in the same way. No pin reaches them, so the next garbage
collection removes them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..errors import IpfsError
from . import frames
from .index import add_frame, has_block

if TYPE_CHECKING:
    import sqlite3

    from ..blockstore import Block
    from .index import BlockIndex
    from .packs import Packs


def has_unrecorded_frames(index: BlockIndex, packs: Packs) -> bool:
    """Return whether the last pack has data after its valid size.

    This may be a write in progress.
    """
    row = index.read_one("SELECT id, size FROM packs ORDER BY id DESC LIMIT 1")
    return row is not None and packs.size(row[0]) > row[1]


def recover_frames(index: BlockIndex, packs: Packs, now: int) -> int:
    """Add complete frames at the end of the last pack to the index; return the number of blocks."""
    with index.write() as db:
        row = db.execute("SELECT id, size FROM packs ORDER BY id DESC LIMIT 1").fetchone()
        if row is None:
            return 0
        pack, at = row
        taken = 0
        while (found := _frame(packs, pack, at)) is not None:
            data, blocks = found
            taken += _record(db, (pack, at), data, blocks, now)
            at += len(data)
        db.execute("UPDATE packs SET size = ? WHERE id = ?", (at, pack))
        return taken


def _frame(packs: Packs, pack: int, at: int) -> tuple[bytes, list[Block]] | None:
    """Return the frame at an offset and its blocks, or None if it is not complete."""
    try:
        header, payload, _ = frames.decode_lengths(packs.read(pack, at, frames.FIXED))
        data = packs.read(pack, at, frames.FIXED + header + payload)
        return data, frames.blocks(data)
    except (IpfsError, FileNotFoundError):
        return None


def _record(
    db: sqlite3.Connection, place: tuple[int, int], data: bytes, blocks: list[Block], now: int
) -> int:
    """Add a frame with those of its blocks that the index does not have."""
    missing = {block.cid.multihash for block in blocks if not has_block(db, block.cid)}
    if not missing:
        return 0
    add_frame(db, place, frames.decode(data), now, missing)
    return len(missing)
