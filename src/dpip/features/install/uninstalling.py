"""What pip removes when it uninstalls a package (`req_uninstall.py` in pip).

There is one difference. Outside a virtual environment, pip removes whatever a RECORD names. dpip
never removes anything outside the destination, nor a folder that holds all of its packages.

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

    from dpip.features.install.destination import Destination


class Removal(NamedTuple):
    """The absolute paths that belong to an installed package. They need not exist."""

    paths: set[str]
    refused: set[str]
    """Those that dpip must not remove."""


def files_of(info: Path, destination: Destination, bytecode_suffix: str) -> Removal:
    """Return the files of the package with the .dist-info folder `info`.

    `bytecode_suffix` is like ".cpython-312.pyc". Raises OSError, ValueError, csv.Error, BadWheel.
    """
    rows = csv.reader((info / "RECORD").read_text("utf-8").splitlines())
    site = str(info.parent)
    named = [os.path.join(site, row[0]) for row in rows if row]
    for source in [path for path in named if path.endswith(".py")]:
        named += [f"{source}c", f"{source}o"]
        if os.path.exists(source):
            folder, module = os.path.split(source.removesuffix(".py"))
            named.append(os.path.join(folder, "__pycache__", module + bytecode_suffix))
    scripts = (destination.root / destination.scheme.scripts).resolve()
    if (entry_points := info / "entry_points.txt").is_file():
        # conda writes these scripts itself, so RECORD may lack them.
        names = wheel_install.entry_points(entry_points.read_text("utf-8"), windows=False)
        named += [os.path.join(scripts, name) for name in names]

    # A link is removed itself, but the links among its folders are followed.
    real = cache(os.path.realpath)
    paths = {
        os.path.normpath(os.path.join(real(folder), name))
        for folder, name in map(os.path.split, named)
    }
    inside = os.path.join(destination.root.resolve(), "")
    vital = {
        str(each) for path in (*destination.sites(), scripts) for each in (path, *path.parents)
    }
    allowed = {
        x
        for x in paths - vital
        if x.startswith(inside) and not x.startswith(inside + STAGING_FOLDER)
    }
    return Removal(allowed, paths - allowed)


def topmost(paths: Iterable[str]) -> list[str]:
    """Return the existing paths, with a folder in place of its files if it has no other ones."""
    existing = set(filter(os.path.exists, paths))
    emptied = {each for each in set(map(os.path.dirname, existing)) if _has_only(each, existing)}
    result: list[str] = []
    # In this order, the contents of a folder come right after it.
    for path in sorted(existing | emptied, key=lambda path: path + os.sep):
        if not result or not path.startswith(result[-1] + os.sep):
            result.append(path)
    return result


def _has_only(folder: str, files: set[str]) -> bool:
    walk = os.walk(folder)
    return all(os.path.join(parent, name) in files for parent, _, names in walk for name in names)
