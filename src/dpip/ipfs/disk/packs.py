"""Pack files: append-only sequences of frames.

The index has the valid size of each pack. Data after it is from an unfinished write, and the next
writer truncates it.
"""

from __future__ import annotations

import os
import threading
from collections import OrderedDict
from typing import TYPE_CHECKING

from dpip.base.system.files import read_at, remove, shared_descriptor, sync, sync_folder

from .index import store_errors

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Iterator
    from pathlib import Path

PACK = 256 * 2**20
"""Size in bytes at which a new pack is started."""
OPEN = 64


class Packs:
    """The pack files in a directory. Reading is thread-safe."""

    def __init__(self, folder: Path, limit: int = PACK) -> None:
        self._folder, self._limit = folder, limit
        self._open: OrderedDict[int, int] = OrderedDict()
        self._lock = threading.Lock()
        with store_errors(folder):
            folder.mkdir(parents=True, exist_ok=True)

    def path(self, pack: int) -> Path:
        """Return the path of a pack."""
        return self._folder / f"{pack:08d}.pack"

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
        with self._lock:
            descriptor = self._open.pop(pack, None)
            if descriptor is None:
                descriptor = shared_descriptor(self.path(pack))
            self._open[pack] = descriptor
            if len(self._open) > OPEN:
                os.close(self._open.popitem(last=False)[1])
            mine = os.dup(descriptor)
        try:
            return read_at(mine, length, at)
        finally:
            os.close(mine)

    def drop(self, pack: int) -> None:
        """Delete a pack file. Readers that have it open can continue."""
        with self._lock:
            descriptor = self._open.pop(pack, None)
            if descriptor is not None:
                os.close(descriptor)
        remove(self.path(pack))

    def close(self) -> None:
        """Close all files."""
        with self._lock:
            while self._open:
                os.close(self._open.popitem()[1])
