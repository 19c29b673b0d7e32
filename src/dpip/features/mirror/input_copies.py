"""Copies of the files that a mirror's `requirements` name, so that its backup has them.

They are in the home, each below its whole path, so that includes and workspaces find each other. A
copy is read only in place of a file that is gone, as on the machine that a backup was restored to.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.system.files import write_atomically
from dpip.home import disk_errors

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.home import Home


def located(home: Home, name: str) -> Path:
    """Return the file or folder of an entry of `requirements`, or else its copy."""
    path = home.root / name
    return copy if not path.exists() and (copy := _copy_of(home, path)).exists() else path


def save(home: Home, paths: Collection[Path]) -> None:
    """Keep copies of exactly the files that were read. Raises the errors of `disk_errors`."""
    wanted = set()
    with disk_errors(home.root):
        for path in map(_normalized, paths):
            if path.is_relative_to(_normalized(home.root)):
                wanted.add(path)
                continue
            wanted.add(copy := _normalized(_copy_of(home, path)))
            content = path.read_bytes()
            if not copy.is_file() or copy.read_bytes() != content:
                copy.parent.mkdir(parents=True, exist_ok=True)
                write_atomically(copy, content)
        for copy in home.mirror_inputs.rglob("*"):
            if copy.is_file() and _normalized(copy) not in wanted:
                copy.unlink()


def _copy_of(home: Home, path: Path) -> Path:
    return home.mirror_inputs.joinpath(*_normalized(path).parts[1:])


def _normalized(path: Path) -> Path:
    # Not `resolve`: a link is gone with its file, and the copy must be found by the same name.
    return Path(os.path.abspath(path))  # noqa: PTH100
