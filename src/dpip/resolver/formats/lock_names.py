"""Recognizes lock files by their names, without importing the parser (`lock_parser.py`)."""

from __future__ import annotations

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


def format_of(filename: str) -> str:
    """Return the format of a lock file by its name; "" if it is none.

    Args:
        filename: The name without its folder, such as "uv.lock" or "pylock.dev.toml".
    """
    return next((form for pattern, form in LOCK_FILES.items() if fnmatch(filename, pattern)), "")


def is_lock(filename: str) -> bool:
    """Return whether a file is a lock file by its name.

    Args:
        filename: The name without its folder, such as "uv.lock" or "pylock.dev.toml".
    """
    return bool(format_of(filename))
