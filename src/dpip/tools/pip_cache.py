"""Finds downloaded files in pip's cache, which is only read.

pip documents the folder, but not what is in it. So callers check the hash of what they find, and
another layout only means that nothing is found.
https://pip.pypa.io/en/stable/topics/caching/
"""

from __future__ import annotations

import hashlib
import os
import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote, unquote

from dpip.tools.calls import PIP_PROGRAMS, possible_values

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.tools.model import CommandLine

ORIGIN = "pip-cache"
"""What the catalog records as the source of such a file."""
_PIECE = 2**20
_CURRENT, _BEFORE_23_3 = "http-v2", "http"
_START_OF_ENTRY = rb"(?s)cc=4,.\xa8response.\xa4body(?:\xc4(.)|\xc5(..)|\xc6(....))"
"""Before pip 23.3, the body is the first value in a MessagePack document, after its length."""


class CachedBody(NamedTuple):
    """Where the bytes of a download are: `size` of them from `offset` on."""

    path: Path
    offset: int
    size: int

    def pieces(self) -> Iterator[bytes]:
        """Yield the bytes. Raises OSError."""
        with self.path.open("rb") as file:
            file.seek(self.offset)
            while piece := file.read(min(_PIECE, self.offset + self.size - file.tell())):
                yield piece


def cache_folders(command: CommandLine, configured: str | None) -> list[Path]:
    """Return the existing caches that a pip may use which a command starts.

    `configured` is `cache-dir` in pip's configuration.
    """
    return [
        folder
        for folder in _possible_folders(command, configured)
        if any(os.path.isdir(folder / each) for each in (_CURRENT, _BEFORE_23_3))  # noqa: PTH112
    ]


def built_wheels(command: CommandLine, configured: str | None) -> Iterator[Path]:
    """Yield the wheels that pip has built from source, and keeps. See `cache_folders`."""
    for folder in _possible_folders(command, configured):
        yield from folder.glob("wheels/*/*/*/*/*.whl")


def _possible_folders(command: CommandLine, configured: str | None) -> list[Path]:
    environ = command.environ
    in_options = possible_values(command.argv, PIP_PROGRAMS, "cache-dir")
    named = [*in_options, environ.get("PIP_CACHE_DIR"), configured]
    # A program such as tox passes only some variables on, so the usual places count as well.
    folders = (
        command.folder / os.path.expanduser(name)  # noqa: PTH111 - this raises nothing
        for name in (*named, *_usual_folders(environ))
        if name
    )
    return list(dict.fromkeys(folders))


def _usual_folders(environ: Mapping[str, str]) -> list[str]:
    if os.name == "nt":
        return [f"{environ.get('LOCALAPPDATA', '~')}/pip/Cache"]
    default = "~/Library/Caches" if sys.platform == "darwin" else "~/.cache"
    return [f"{parent}/pip" for parent in (environ.get("XDG_CACHE_HOME"), default) if parent]


def cached_bodies(cache: Path, url: str) -> Iterator[CachedBody]:
    """Yield what a cache has for the URL of a file, which has no credentials."""
    location, mark, query = url.partition("#")[0].partition("?")
    folder, _, name = location.rpartition("/")
    # pip quotes the links on a page, as it does the "+" of a local version.
    for requested in {location, f"{folder}/{quote(unquote(name))}"}:
        key = hashlib.sha224(f"{requested}{mark}{query}".encode(errors="replace")).hexdigest()
        # Strings, because this runs for each file on a page.
        entry = f"{'/'.join(key[:5])}/{key}"
        yield from _bodies_in(f"{cache}/{_CURRENT}/{entry}.body", f"{cache}/{_BEFORE_23_3}/{entry}")


def all_bodies(cache: Path) -> Iterator[CachedBody]:
    """Yield all downloads in a cache, for a caller that does not know their URLs."""
    for pattern in (f"{_CURRENT}/**/*.body", f"{_BEFORE_23_3}/?/**/*"):
        for path in cache.glob(pattern):
            yield from _bodies_in(str(path))


def _bodies_in(*paths: str) -> Iterator[CachedBody]:
    for path in filter(os.path.isfile, paths):
        with suppress(OSError), Path(path).open("rb") as file:
            if path.endswith(".body"):
                yield CachedBody(Path(path), 0, os.fstat(file.fileno()).st_size)
            elif start := re.match(_START_OF_ENTRY, file.read(64)):
                size = int.from_bytes(start[start.lastindex or 0])
                yield CachedBody(Path(path), start.end(), size)
