"""Keeps a tool in a temporary folder from finding the settings of the folders above it."""

from __future__ import annotations

import os
import shutil
import time
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

_SEARCHED_UPWARDS = ("uv.toml", "pyproject.toml", ".gitignore", ".hgignore")
"""uv looks for its settings and for a workspace, and build backends for the files to leave out.
Each search ends at the first file of that name, even if it is empty."""
_ABANDONED_AFTER = 7 * 86400
"""Seconds after which a temporary folder is taken for that of a command that was killed."""


def builds_folder(cache: Path) -> Path | None:
    """Return the parent for temporary folders `dpip-*` in a cache; None if it cannot be written.

    Tools such as cargo obey settings in all folders above, and in /tmp anybody can write those.
    """
    folder = cache.absolute() / "dpip-tmp"
    if os.path.islink(folder):
        return None  # With `--cache-dir .cache`, it may have come with a clone.
    with suppress(OSError):
        for each in (cache, folder):
            each.mkdir(mode=0o700, parents=True, exist_ok=True)
        for each in folder.glob("dpip-*"):
            if time.time() - each.lstat().st_mtime > _ABANDONED_AFTER:
                shutil.rmtree(each, ignore_errors=True)
    return folder if os.access(folder, os.W_OK) else None


def end_searches_at(folder: Path) -> None:
    """Put those empty files into a new folder; tools then run in one below it. Raises OSError."""
    for name in _SEARCHED_UPWARDS:
        (folder / name).touch()
