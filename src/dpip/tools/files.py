"""Reads the files of tools. One that is missing or invalid counts as empty: its tool reports that.

They may be a stranger's, so their size is limited, and no value is trusted to have its usual type.
A tool may understand a file that dpip does not. Where that matters, ask `why_not_understood`.
"""

from __future__ import annotations

import os
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from dpip.base.files import toml
from dpip.base.files.text import MAX_SIZE, read_text, text_of
from dpip.base.files.upwards import upwards

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

PROJECT_FILE = "pyproject.toml"
Table = dict[str, Any]


def read_toml(path: Path) -> Table:
    """Return the contents of a TOML file, not to be changed; empty if it cannot be read."""
    return _parsed(text) if (text := text_of(path)) else {}


@lru_cache(16)
def _parsed(text: str) -> Table:
    # A command looks into a pyproject.toml a dozen times before it starts its tool.
    with suppress(ValueError):
        return toml.parse(text)
    return {}


def why_not_understood(path: Path) -> str:
    """Return why `read_toml` takes a file for empty although a tool may read it; else ""."""
    if read_toml(path):
        return ""
    try:
        if path.is_fifo():
            return "it is a pipe"
        if not path.is_file():
            return ""
        if path.stat().st_size > MAX_SIZE:
            return f"it is too large: the limit is {MAX_SIZE // 2**20} MiB"
        toml.parse(read_text(path))
    except OSError:
        return ""  # The tool cannot open it either.
    except ValueError as error:
        return str(error)
    return ""


def nearest(name: str, folder: Path) -> Path | None:
    """Return the nearest file of a name in or above a folder."""
    return next(filter(os.path.isfile, upwards(folder, name)), None)


def table(value: Any, *keys: str) -> Table:
    """Return a table inside a TOML document; empty if it is missing or something else."""
    for key in keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


def array(document: Mapping[str, Any], *keys: str) -> list[Any]:
    """Return an array inside a TOML document; empty if it is missing or something else."""
    value = table(document, *keys[:-1]).get(keys[-1])
    return value if isinstance(value, list) else []


def rows(document: Mapping[str, Any], *keys: str) -> list[Table]:
    """Return an array of tables inside a TOML document; empty if it is missing."""
    return [row for row in array(document, *keys) if isinstance(row, dict)]
