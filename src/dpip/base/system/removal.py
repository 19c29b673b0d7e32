"""Deletes in folders that somebody else may change meanwhile.

A path that was checked a moment ago may lead through a link by now, to any file of the user. So
each folder of the path is opened relative to the one before, without following a link, and the
last part is deleted relative to the open folder.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path


def remove_without_links(path: Path) -> None:
    """Delete a file, a link, or a folder with its contents. `path` is absolute, without "..".

    Raises OSError, also if one of the folders above it is a link; FileNotFoundError if it is gone.
    """
    if sys.platform == "win32":
        # Windows has no descriptors for folders, so a link that appears after this check is missed.
        if path.parent.resolve() != path.parent:
            raise OSError(errno.ELOOP, "the path leads through a link", str(path))
        _remove(str(path), None)
    else:
        # With O_PATH, which only Linux has, a folder such as /home need not be readable.
        flags = getattr(os, "O_PATH", os.O_RDONLY) | os.O_DIRECTORY | os.O_NOFOLLOW
        folder = os.open(path.anchor, flags)
        try:
            for name in path.parent.parts[1:]:
                parent, folder = folder, os.open(name, flags, dir_fd=folder)
                os.close(parent)
            _remove(path.name, folder)
        finally:
            os.close(folder)


def _remove(name: str, folder: int | None) -> None:
    if stat.S_ISDIR(os.lstat(name, dir_fd=folder).st_mode):
        # This also goes by descriptors, and refuses a folder that has become a link.
        shutil.rmtree(name, dir_fd=folder)
    else:
        os.unlink(name, dir_fd=folder)
