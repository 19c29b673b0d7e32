"""Decides whether the result for some requirements may be cached.

Results that depend on local directories, repositories or URLs may not, because those can change
without a new index page.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

_NESTED = re.compile(r"^\s*(?:-r|-c|--requirement|--constraint)(?:\s*=\s*|\s*)(\S+)")
_INDEX_LINE = re.compile(r"^\s*(?:-i|--index-url|--extra-index-url)\b")
_CHANGEABLE = re.compile(r"[/@]|\\\S|file:|^\s*(?:[.~]|-e|--e|-f|--f)|\.(?:whl|zip|tar|t[gbxl]z)")
_UNUSUAL = re.compile(r"(?:^|\s)(?:-[rcC]|--(?:requirem|con|glo))")
"""Options that may include a file in a way that `_NESTED` misses, or that give a warning."""
_COMMENT = re.compile(r"(?:^|\s)#.*$")


def cacheable_texts(paths: Iterable[str]) -> dict[str, str] | None:
    """Return the texts of requirements files and their includes by path; None if not cacheable."""
    texts: dict[str, str] = {}
    return texts if all(_read(path, texts) for path in paths) else None


def is_changeable(requirement: str) -> bool:
    """Return whether a requirement names a URL or path, whose content can change at any time."""
    return _CHANGEABLE.search(requirement.partition(";")[0]) is not None


def _read(path: str, into: dict[str, str]) -> bool:
    """Add a requirements file and its includes to `into`; return whether all are cacheable."""
    if "://" in path:
        return False
    if path in into:
        return True
    try:
        text = Path(path).read_bytes().decode("utf-8")
    except (OSError, UnicodeDecodeError):
        return False
    into[path] = text
    return all(_is_cacheable(line, path, into) for line in text.splitlines())


def _is_cacheable(line: str, path: str, into: dict[str, str]) -> bool:
    line = _COMMENT.sub("", line)
    if nested := _NESTED.match(line):
        return _read(str(Path(path).parent / nested[1]), into)
    if "${" in line or _UNUSUAL.search(line):
        return False
    return _INDEX_LINE.match(line) is not None or not is_changeable(line)
