"""The one search for files in and above a project's folder.

Anybody can put a `uv.toml` or a `.git` into a folder such as /tmp. It must not decide anything for
a project below, so the search passes over it.
"""

from __future__ import annotations

import os
import stat
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


def upwards(folder: Path, *names: str, with_foreign: bool = False) -> Iterator[Path]:
    """Yield the entries with these names in and above a folder, the nearest one first.

    `with_foreign` adds those for which `is_foreign` holds, and so finds what a tool would.
    """
    for parent in (folder, *folder.parents):
        for path in map(parent.joinpath, names):
            if os.path.lexists(path) and (with_foreign or not is_foreign(path, folder)):
                yield path


def is_foreign(path: Path, project: Path) -> bool:
    """Return whether an entry is another user's, in a folder above a project that all can write.

    Root and the owner of the project's folder are no other users.
    """
    if path.parent not in project.parents:
        return False
    if sys.platform == "win32":
        return False
    else:  # noqa: RET505 - or mypy for Windows finds the rest unreachable
        try:
            owner = path.lstat().st_uid
            if owner in {0, os.geteuid()} or not path.parent.stat().st_mode & stat.S_IWOTH:
                return False
            return owner != project.stat().st_uid
        except OSError:
            return os.path.lexists(path)
