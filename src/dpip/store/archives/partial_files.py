"""The files of downloads that are not complete, and which of them may be deleted.

An interrupted download is kept for a while, so that the next request can continue it. Whoever
deletes such files is another process than the node, and must not take those of running downloads.
So the node renews their time of modification, even while no byte arrives.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.base.system.files import REMOVED
from dpip.home import Home

if TYPE_CHECKING:
    import os
    from collections.abc import Iterator
    from pathlib import Path

KEPT_FOR = 2 * 86400.0
"""Seconds for which an interrupted download is kept, if the store has room for it."""
RENEWAL_INTERVAL = 10.0
"""Seconds after which the node renews the time of a running download's file."""
INTERRUPTED_AFTER = 6 * RENEWAL_INTERVAL
IMPORT_PREFIX = "import-"
"""Of the files that `dpip private import` is fetching. Nobody renews their times."""


def size_of_partial_files(home: Path) -> int:
    """Return the bytes of all partial downloads, running or not."""
    return sum(status.st_size for _, status in _partial_files(home))


def delete_partial_files(home: Path, now: float, *, needs_room: bool, dry_run: bool = False) -> int:
    """Delete the interrupted downloads that were not continued in time; return their size.

    With `needs_room`, all interrupted downloads are deleted. `now` is in seconds since the epoch.
    """
    if not dry_run:
        _delete_renamed(home)
    size = 0
    for path, status in _partial_files(home):
        is_early = needs_room and not path.name.startswith(IMPORT_PREFIX)
        if status.st_mtime >= now - (INTERRUPTED_AFTER if is_early else KEPT_FOR):
            continue
        with suppress(OSError):
            if not dry_run:
                path.unlink()
                path.with_suffix(".sums").unlink(missing_ok=True)
            size += status.st_size
    return size


def _partial_files(home: Path) -> Iterator[tuple[Path, os.stat_result]]:
    for path in Home(home).partial_downloads.glob("*.part"):
        # The download may just have ended.
        with suppress(OSError):
            yield path, path.stat()


def _delete_renamed(home: Path) -> None:
    # Windows cannot always delete a file that is open. Such files were renamed, and may be closed
    # by now.
    for folder in (Home(home).partial_downloads, Home(home).packs):
        for path in folder.glob(f"*{REMOVED}"):
            with suppress(OSError):
                path.unlink()
