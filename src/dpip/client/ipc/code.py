"""Which code a process runs. A version number does not tell: a clone has many states under one.

Each install compares its code with that of the node. Reading all files would delay it, so they are
read only if their sizes or times differ, as for two installations of the same wheel.
"""

from __future__ import annotations

import contextlib
import functools
import importlib.util
import os
from hashlib import sha256
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.cache_directory import state

if TYPE_CHECKING:
    from collections.abc import Iterator

_PACKAGES = ("dpip", "koinode")


@functools.cache
def code_state() -> str:
    """Return a digest of the sizes and times of the source files."""
    return sha256(" ".join(map(state, _sources())).encode()).hexdigest()


@functools.cache
def code_digest() -> str:
    """Return a digest of the content of the source files."""
    digest = sha256()
    # An editor may leave a link to nowhere.
    for path in filter(os.path.isfile, _sources()):
        digest.update(Path(path).read_bytes())
    return digest.hexdigest()


def _sources() -> Iterator[str]:
    for spec in filter(None, map(importlib.util.find_spec, _PACKAGES)):
        for root in spec.submodule_search_locations or ():
            yield from _sources_in(root)


def _sources_in(folder: str) -> Iterator[str]:
    # `os.walk` takes almost twice as long.
    with contextlib.suppress(OSError):
        for entry in sorted(os.scandir(folder), key=attrgetter("name")):
            if entry.name.endswith(".py"):
                yield entry.path
            elif entry.name != "__pycache__" and entry.is_dir(follow_symlinks=False):
                yield from _sources_in(entry.path)
