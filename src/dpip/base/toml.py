"""The one parser for TOML. To edit a file and keep its comments, see `toml_files.py`.

uv and poetry read TOML 1.1 (https://toml.io/en/v1.1.0), which allows an inline table on several
lines, for example. Python's `tomllib` reads that only from Python 3.15 on, and `tomli` on all.
"""

from __future__ import annotations

import re
import tomllib
from typing import Any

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
