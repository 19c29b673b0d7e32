"""Lists the files to remove when dpip replaces an installed package without running pip.

`fast_path.py` gets the list from `files_of`, and `placing.py` removes the files. The rules follow
pip's `req_uninstall.py`, with one difference. Outside a virtual environment, pip removes whatever a
RECORD names. dpip refuses a path outside the folder that it installs into, and a shared folder such
as `site-packages` or `bin`. As with pip, any folder is removed together with its last file.

Paths are strings, because `Path` is slow for 10,000 files.
"""

from __future__ import annotations

import csv
import os
from functools import cache
from typing import TYPE_CHECKING, NamedTuple

from dpip.client.environments.target_environment import STAGING_FOLDER
from dpip.installer import wheel_install

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.features.install.placing.destination import Destination


class Removal(NamedTuple):
    """The absolute paths that belong to an installed package. They need not exist."""

    paths: set[str]
    refused: set[str]
    """The paths that the package lists but dpip must not remove. They are not in `paths`."""


def files_of(dist_info: Path, destination: Destination, bytecode_suffix: str) -> Removal:
    """Return the files of the package with the .dist-info folder `dist_info`.

    `bytecode_suffix` is like ".cpython-312.pyc". Raises OSError, ValueError, csv.Error, BadWheel.
    """
    rows = csv.reader((dist_info / "RECORD").read_text("utf-8").splitlines())
    site = str(dist_info.parent)
    listed = [os.path.join(site, row[0]) for row in rows if row]
    # RECORD need not list bytecode: a .pyc or .pyo file beside a source, or one in `__pycache__`.
    for source in [path for path in listed if path.endswith(".py")]:
        listed += [f"{source}c", f"{source}o"]
        if os.path.exists(source):
            folder, module = os.path.split(source.removesuffix(".py"))
            listed.append(os.path.join(folder, "__pycache__", module + bytecode_suffix))
    scripts = (destination.root / destination.scheme.scripts).resolve()
    if (entry_points := dist_info / "entry_points.txt").is_file():
        # conda writes these scripts itself, so RECORD may lack them.
        names = wheel_install.entry_points(entry_points.read_text("utf-8"), windows=False)
        listed += [os.path.join(scripts, name) for name in names]

    # Only the folder of each path is resolved, so that a symbolic link is removed, not its target.
    realpath = cache(os.path.realpath)
    paths = {
        os.path.normpath(os.path.join(realpath(folder), name))
        for folder, name in map(os.path.split, listed)
    }
    root_prefix = os.path.join(destination.root.resolve(), "")
    shared_folders = {
        str(folder) for path in (*destination.sites(), scripts) for folder in (path, *path.parents)
    }
    allowed = {
        path
        for path in paths - shared_folders
        if path.startswith(root_prefix) and not path.startswith(root_prefix + STAGING_FOLDER)
    }
    return Removal(allowed, paths - allowed)


def topmost(paths: Iterable[str]) -> list[str]:
    """Return a short list of files and folders whose removal removes all of `paths` that exist.

    A folder stands in for its files if it has no other files, so that one rename removes them all.
    """
    existing = set(filter(os.path.exists, paths))
    folders = set(map(os.path.dirname, existing))
    wholly_owned = {folder for folder in folders if _has_only(folder, existing)}
    result: list[str] = []
    # In this order, the contents of a folder come right after it.
    for path in sorted(existing | wholly_owned, key=lambda path: path + os.sep):
        if not result or not path.startswith(result[-1] + os.sep):
            result.append(path)
    return result


def _has_only(folder: str, files: set[str]) -> bool:
    # As with pip, a symbolic link to a folder does not count, and is removed with `folder`. If it
    # stayed, the new version might be written through it, over the files of its target.
    walk = os.walk(folder)
    return all(os.path.join(parent, name) in files for parent, _, names in walk for name in names)
