"""Pack files: append-only sequences of frames.

The index has the valid size of each pack. Data after it is from an unfinished write, and the next
writer truncates it.
"""

from __future__ import annotations

import os
from functools import lru_cache
from typing import TYPE_CHECKING

from dpip.base.system.files import read_at, remove, shared_descriptor, sync, sync_folder

from .index import store_errors

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterator
    from pathlib import Path

PACK = 256 * 2**20
"""Size in bytes at which a new pack is started."""


@lru_cache(256)
def _path(folder: Path, pack: int) -> Path:
    # Each read needs it, and making a Path costs more than opening the file.
    return folder / f"{pack:08d}.pack"


def packs_in_use(index: sqlite3.Connection, folder: Path) -> list[Path]:
    """Return the packs in a folder to which an index, or a copy of one, refers.

    `index` is the open database. The `folder` is not read.
    """
    return [_path(folder, pack) for (pack,) in index.execute("SELECT id FROM packs WHERE size>0")]


class Packs:
    """The pack files in a directory. Reading is thread-safe."""

    def __init__(self, folder: Path, limit: int = PACK) -> None:
        self._folder, self._limit = folder, limit
        with store_errors(folder):
            folder.mkdir(parents=True, exist_ok=True)

    def path(self, pack: int) -> Path:
        """Return the path of a pack."""
        return _path(self._folder, pack)

    def on_disk(self) -> Iterator[int]:
        """Yield the numbers of all pack files."""
        for path in sorted(self._folder.glob("*.pack")):
            if path.stem.isdigit():
                yield int(path.stem)

    def append(self, db: sqlite3.Connection, frames: list[bytes]) -> list[tuple[int, int]]:
        """Append frames inside the write transaction `db`; return pack and offset of each.

        The data is synced when this returns, and becomes valid when the transaction commits.
        """
        last = db.execute("SELECT id, size FROM packs ORDER BY id DESC LIMIT 1").fetchone()
        if last is None or last[1] >= self._limit:
            pack, at = int(db.execute("INSERT INTO packs (size) VALUES (0)").lastrowid or 0), 0
        else:
            pack, at = last
        places = []
        with store_errors(self._folder):
            self._folder.mkdir(exist_ok=True)  # somebody may have emptied the store
        with store_errors(self.path(pack)), self.path(pack).open("ab") as file:
            if file.tell() != at:
                file.truncate(at)
            for frame in frames:
                places.append((pack, at))
                file.write(frame)
                at += len(frame)
            file.flush()
            sync(file.fileno(), with_times=False)
        if places and places[0][1] == 0:
            sync_folder(self._folder)
        db.execute("UPDATE packs SET size = ? WHERE id = ?", (at, pack))
        return places

    def read(self, pack: int, at: int, length: int) -> bytes:
        """Return data from a pack. Raises FileNotFoundError if it was deleted."""
        # A descriptor that stayed open would keep the space of a pack that another process deletes.
        descriptor = shared_descriptor(self.path(pack))
        try:
            return read_at(descriptor, length, at)
        finally:
            os.close(descriptor)

    def drop(self, pack: int) -> None:
        """Delete a pack file. Readers that have it open can continue."""
        remove(self.path(pack))
