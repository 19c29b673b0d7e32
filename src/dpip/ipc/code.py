"""Identifies the code that a process runs. In a clone, it changes while the version does not.

Each install compares its code with that of the node. Reading all files would delay it, so they are
read only if the results of `stat` differ, as for two installations of the same wheel.
"""

from __future__ import annotations

import contextlib
import functools
import importlib.util
import os
import sys
from hashlib import sha256
from pathlib import Path

from dpip import __version__
from dpip.base.files.cache_directory import state

_PACKAGES = ("dpip", "koinode")


@functools.cache
def code_state() -> str:
    """Return a digest that changes when dpip is installed anew, or when a source file is edited."""
    files = [path for root in _roots() for path in _sources(root)]
    return sha256(" ".join(map(state, files)).encode()).hexdigest()


@functools.cache
def code_digest() -> str:
    """Return a digest of the content of the source files."""
    digest = sha256()
    for path in (path for root in _roots() for path in _sources(root)):
        # An editor may leave a link to nowhere.
        with contextlib.suppress(OSError), open(path, "rb", 0) as file:  # noqa: PTH123 - faster
            digest.update(file.read())
    return digest.hexdigest()


def installation_paths() -> list[str]:
    """Return paths that exist for as long as the Python and the dpip of this process do."""
    package = Path(__file__).parent.parent
    paths = [
        sys.executable,
        # A new virtual environment in the same place may link to another Python.
        os.path.realpath(sys.executable),
        contextlib.__file__,
        __file__,
        # Another version in the same place has all of the above.
        str(package.with_name(f"dpip-{__version__}.dist-info")),
    ]
    return list(filter(os.path.exists, paths))


def _roots() -> list[str]:
    specs = filter(None, map(importlib.util.find_spec, _PACKAGES))
    return [root for spec in specs for root in spec.submodule_search_locations or ()]


def _sources(root: str) -> list[str]:
    # `os.walk` takes twice as long.
    files, folders = [], [root]
    while folders:
        with contextlib.suppress(OSError):
            for entry in os.scandir(folders.pop()):
                if (name := entry.name).endswith(".py"):
                    files.append(entry.path)
                elif name != "__pycache__" and entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)
    return sorted(files)
