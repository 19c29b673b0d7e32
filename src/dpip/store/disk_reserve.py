"""Reserve file: occupies disk space that is released when the disk is full.

SQLite cannot open a database if it cannot write its side files. So on a full disk no node could
start, and `dpip store gc` could not free space. Both delete the reserve first, and create it again
afterwards. It also makes room for a change of the rules: a block must not wait for a cleanup.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar

from dpip.base.errors import DiskFull, HomeNotWritable
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

T = TypeVar("T")
SIZE = 8 * 2**20
MIN_FREE = 2 * 2**20
"""Free bytes that a node, or garbage collection, needs to start."""
LEFT = 2**20
"""Free bytes that are left to the databases if the disk was full."""
_PIECE = 2**18


def release(home: Path) -> bool:
    """Delete the reserve if the disk is full; return whether it was full."""
    try:
        if shutil.disk_usage(home).free >= MIN_FREE:
            return False
        Home(home).reserve.unlink(missing_ok=True)
    except OSError:
        return False
    return True


def refill(home: Path, *, was_full: bool = False) -> None:
    """Extend the reserve to its full size.

    It takes at most a quarter of the free space; after `release`, all but LEFT bytes. The data is
    random, because some file systems store zeros without using space.
    """
    with suppress(OSError):
        free = shutil.disk_usage(home).free
        _extend(home, free - LEFT if was_full else free // 4)


def with_room(home: Path, write: Callable[[], T]) -> T:
    """Make a small change of a database; if there is no room for it, in the space of the reserve.

    `write` is then called again, so it must change nothing if it fails. Raises its errors.
    """
    try:
        return write()
    # If a quota is used up, SQLite reports only that it cannot write.
    except (DiskFull, HomeNotWritable) as error:
        try:
            Home(home).reserve.unlink()
        except OSError:
            raise error from None
    try:
        return write()
    finally:
        # At once, and all that is free: otherwise a download takes the room for the next change.
        with suppress(OSError):
            _extend(home, SIZE)


def _extend(home: Path, limit: int) -> None:
    """Add at most `limit` bytes to the reserve. Raises OSError."""
    path = Home(home).reserve
    size = path.stat().st_size if path.exists() else 0
    more = min(SIZE - size, limit)
    if more < _PIECE:
        return
    piece = os.urandom(_PIECE)  # repeated: file systems compress only within a block
    with path.open("ab") as file:
        for _ in range(more // _PIECE):
            file.write(piece)
