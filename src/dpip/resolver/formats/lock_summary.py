"""Knows lock files by name, and finds the indexes and hashes in them without parsing them.

Commands need both before the tool starts, and parsing a large lock takes longer than an install
that has nothing to do. `read_locks.py` reads all the rest.
"""

from __future__ import annotations

import re
from fnmatch import fnmatch

LOCK_FILES = {
    "uv.lock": "uv",
    "*.py.lock": "uv",
    "poetry.lock": "poetry",
    "pdm.lock": "pdm",
    "pylock.toml": "pylock",
    "pylock.*.toml": "pylock",
    "Pipfile.lock": "pipenv",
}
"""Formats by pattern of the file's name."""
_INDEX = re.compile(r'(?:registry|index) = "(https?://[^"\s]+)"')
_FILE = re.compile(r'url = "(https?://[^/"\s]+)')
_HASH = re.compile(r'sha256(?::| = ")([0-9a-f]{64})')


def format_of(filename: str) -> str:
    """Return the format of a lock file by its name; "" if it is none."""
    return next((form for pattern, form in LOCK_FILES.items() if fnmatch(filename, pattern)), "")


def is_lock(filename: str) -> bool:
    """Return whether a file is a lock file by its name."""
    return bool(format_of(filename))


def indexes_in(text: str) -> list[tuple[str, str]]:
    """Return the indexes in uv.lock or pylock.toml, each with scheme and host of its files."""
    found: dict[tuple[str, str], None] = {}
    for package in re.split(r"\[\[packages?\]\]", text):
        if (index := _INDEX.search(package)) and (file := _FILE.search(package)):
            found[index[1], file[1]] = None
    return list(found)


def hashes_in(text: str) -> set[str]:
    """Return the SHA-256 hashes in a lock file or a requirements file, in hexadecimal."""
    return set(_HASH.findall(text))
