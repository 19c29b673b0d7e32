"""When the copy of a malware feed was last known to be current."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.base.system.files import write_atomically

if TYPE_CHECKING:
    from pathlib import Path


def note_fetch(path: Path, began: float) -> None:
    """Record that the copy at a path was current at a time, in seconds since the epoch."""
    # Not in the copy, which every node would then read again. Without it, the copy counts as old.
    with suppress(OSError):
        write_atomically(path.with_suffix(".fetched"), repr(began).encode())


def last_fetch(path: Path) -> float:
    """Return the time of the last `note_fetch`; 0 if there was none."""
    try:
        return float(path.with_suffix(".fetched").read_bytes())
    except (OSError, ValueError):
        return 0.0
