"""Parses TOML, and edits the TOML files of a home without losing their comments and layout.

uv and poetry read TOML 1.1 (https://toml.io/en/v1.1.0), which allows an inline table on several
lines, for example. Python's `tomllib` reads that only from Python 3.15 on, and `tomli` on all.
"""

from __future__ import annotations

import re
import tomllib
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.base.files.text import read_text

if TYPE_CHECKING:
    from collections.abc import Mapping, MutableMapping
    from pathlib import Path

    from tomlkit import TOMLDocument

MAX_KEY_PARTS = 32
"""The parser's time and memory grow with the square of the parts of a key such as `a.b.c`."""
_KEY_PART = r"""[ \t]*+(?:[\w-]++|"(?:[^"\\\n]|\\.)*"|'[^'\n]*+')[ \t]*+"""
_LONG_KEY = rf"\.(?:{_KEY_PART}\.){{{MAX_KEY_PARTS - 1}}}"
_LONG_TEXT = 20_000
"""Characters. `tomli` is compiled, so for a long text it is worth the time of another import."""


def parse(text: str) -> dict[str, Any]:
    """Return the contents of a document in TOML 1.1, which may be hostile. Raises ValueError."""
    if len(text) < _LONG_TEXT:
        try:
            return parse_as_pip(text)
        except tomllib.TOMLDecodeError:
            pass  # It may be valid in TOML 1.1.
    import tomli  # noqa: PLC0415 - most commands do without it

    return _parse_with(tomli, text)


def parse_as_pip(text: str) -> dict[str, Any]:
    """Like `parse`, but with `tomllib` only, which is what pip uses. Raises ValueError.

    This is for `dpip install`, which must not accept a file that pip refuses.
    """
    return _parse_with(tomllib, text)


def _parse_with(library: Any, text: str) -> dict[str, Any]:
    if re.search(_LONG_KEY, text):
        raise ValueError(f"a key has more than {MAX_KEY_PARTS} parts")
    try:
        return dict(library.loads(text))
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def read_document(path: Path) -> TOMLDocument:
    """Return a file as a document to edit; a missing file is empty. Raises UsageError."""
    import tomlkit  # noqa: PLC0415 - slow to import, and most commands edit nothing

    try:
        return tomlkit.parse(read_text(path) if path.is_file() else "")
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
    import tomlkit  # noqa: PLC0415 - as in `read_document`

    try:
        data = tomlkit.dumps(document).encode()
        parse(data.decode())
    except ValueError as error:
        # An argument may be invalid Unicode, for example.
        raise UsageError(f"cannot write this value to a TOML file: {error}") from None
    return data
