"""The one way from a user's file to its text. Editors and PowerShell add byte order marks."""

from __future__ import annotations

import codecs
import locale
import re
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

MAX_SIZE = 16 * 2**20
"""Bytes. Real files have at most a few megabytes."""
_ALWAYS_UNICODE = {".toml", ".lock", ".yml", ".yaml"}
_CODING = rb"coding[:=]\s*([-\w.]+)"
_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
"""Byte order marks, longer ones first, because that of UTF-16 is a prefix of that of UTF-32."""


def decode(data: bytes, suffix: str = "") -> str:
    """Return the text of a file whose name ends with `suffix`. Raises ValueError.

    Without a byte order mark, TOML and YAML are UTF-8. All else is decoded as by pip: by a coding
    line, as UTF-8, or else in the encoding of the locale.
    """
    for mark, encoding in _MARKS:
        if data.startswith(mark):
            return data[len(mark) :].decode(encoding)
    if suffix.lower() in _ALWAYS_UNICODE:
        return data.decode()
    for line in data.split(b"\n", 2)[:2]:
        if line.startswith(b"#") and (match := re.search(_CODING, line)):
            try:
                return data.decode(match[1].decode("ascii"))
            except LookupError as error:
                raise ValueError(str(error)) from None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode(locale.getpreferredencoding(do_setlocale=False))


def read_text(path: Path) -> str:
    """Return the text of a file, with its line ends as they are. Raises OSError and ValueError."""
    return decode(path.read_bytes(), path.suffix)


def text_of(path: Path) -> str:
    """Return the text of a regular file; empty if it cannot be read, which its tool reports."""
    with suppress(OSError, ValueError):
        # Whatever is read from a pipe would be missing for the tool.
        if path.is_file() and path.stat().st_size <= MAX_SIZE:
            return read_text(path)
    return ""
