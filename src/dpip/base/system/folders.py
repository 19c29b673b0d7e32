"""Creates the folders that users name."""

from __future__ import annotations

import contextlib
import errno
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


def make_folder(path: Path, mode: int = 0o777) -> None:
    """Create a folder with a mode, and its parents, unless it exists. Raises OSError."""
    try:
        path.mkdir(mode, parents=True, exist_ok=True)
    except FileExistsError as error:
        # The system's "File exists" would name neither the cause nor the part of the path.
        raise NotADirectoryError(errno.ENOTDIR, f"{error.filename} is not a directory") from None


@contextlib.contextmanager
def ensure_folder(target: Path) -> Iterator[None]:
    """Create a folder and its parents. In the end, remove those that are new and still empty."""
    missing = [folder for folder in (target, *target.parents) if not folder.exists()]
    try:
        make_folder(target)
        yield
    finally:
        for folder in missing:
            with contextlib.suppress(OSError):
                folder.rmdir()
