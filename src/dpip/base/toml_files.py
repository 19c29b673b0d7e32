"""Editing the TOML files of a home, keeping their comments, order and layout.

Reading alone is left to `toml.py`, which is imported faster.
"""

from collections.abc import Mapping, MutableMapping
from pathlib import Path
from typing import Any

import tomlkit

from dpip.base import toml
from dpip.base.errors import UsageError


def read(path: Path) -> tomlkit.TOMLDocument:
    """Return the document in a file; a missing file is empty. Raises UsageError."""
    try:
        return tomlkit.parse(path.read_bytes().decode() if path.is_file() else "")
    except (OSError, ValueError, tomlkit.exceptions.TOMLKitError) as error:
        raise UsageError(f"cannot read {path}: {error}") from None


def replace_values(table: MutableMapping[str, Any], values: Mapping[str, Any]) -> None:
    """Make a table equal to `values`. Entries that are equal already keep their layout."""
    for key in table.keys() - values.keys():
        del table[key]
    for key, value in values.items():
        if key not in table or table[key] != value:
            table[key] = value


def encode(document: Mapping[str, Any]) -> bytes:
    """Return the bytes of a document. Raises UsageError if they could not be read again."""
    try:
        data = tomlkit.dumps(document).encode()
        toml.parse(data.decode())
    except ValueError as error:
        # An argument may be invalid Unicode, for example.
        raise UsageError(f"cannot write this value to a TOML file: {error}") from None
    return data
