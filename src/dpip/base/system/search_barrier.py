"""Keeps a tool in a temporary folder from finding the settings of the folders above it."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

_SEARCHED_UPWARDS = ("uv.toml", "pyproject.toml", ".gitignore")
"""uv looks for its settings and for a workspace, and build backends for the files to leave out.
Each search ends at the first file of that name, even if it is empty."""


def end_searches_at(folder: Path) -> None:
    """Put those empty files into a new folder; tools then run in one below it. Raises OSError."""
    for name in _SEARCHED_UPWARDS:
        (folder / name).touch()
