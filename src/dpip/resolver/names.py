"""Parses names of projects, extras, wheels and source archives.

This is faster than `packaging.utils`. An index page has thousands of file names, most of which are
needed only for their version.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple

from packaging.version import InvalidVersion, Version

from dpip.simple import names

_SDIST_SUFFIXES = (".tar.gz", ".zip", ".tgz", ".tar.bz2", ".tar.xz")


normalize = lru_cache(maxsize=16384)(names.normalize)
"""Return the normalized form of a project's or an extra's name (PEP 503, PEP 685)."""


class WheelName(NamedTuple):
    """The parts of a wheel's file name (PEP 427), with compressed tags split at the dots."""

    name: str
    version: str
    build: str
    pythons: tuple[str, ...]
    abis: tuple[str, ...]
    platforms: tuple[str, ...]


def wheel_name(filename: str) -> WheelName | None:
    """Parse a wheel's file name and normalize the project name. Returns None if it is invalid.

    Args:
        filename: The name of a wheel, such as "lamp-1.0-py3-none-any.whl".
    """
    parts = filename[:-4].split("-") if filename.endswith(".whl") else []
    if len(parts) not in {5, 6}:
        return None
    build = parts[2] if len(parts) == 6 else ""
    if build and not build[0].isdigit():
        return None
    pythons, abis, platforms = _tag_set(parts[-3]), _tag_set(parts[-2]), _tag_set(parts[-1])
    return WheelName(
        name=normalize(parts[0]),
        version=parts[1],
        build=build,
        pythons=pythons,
        abis=abis,
        platforms=platforms,
    )


@lru_cache(maxsize=4096)
def _tag_set(text: str) -> tuple[str, ...]:
    return tuple(text.split("."))


def sdist_version(filename: str, project: str) -> str | None:
    """Return the version in a source archive's file name, or None.

    `project` is the normalized name: in old archives the name part may contain hyphens and dots.
    """
    suffix = next((end for end in _SDIST_SUFFIXES if filename.endswith(end)), None)
    if suffix is None:
        return None
    stem = filename[: -len(suffix)]
    if stem.count("-") == 1:
        name, _, version = stem.partition("-")
        return version if normalize(name) == project else None
    for match in re.finditer("-", stem):
        if normalize(stem[: match.start()]) == project:
            return stem[match.end() :]
    return None


@lru_cache(maxsize=65536)
def version(text: str) -> Version:
    """Parse a version. Raises packaging's InvalidVersion."""
    return Version(text)


def file_version(filename: str, project: str) -> Version | None:
    """Return the version in the file name of a wheel or source archive, or None.

    `project` is the normalized name that the file name must have.
    """
    wheel = wheel_name(filename)
    if wheel is not None:
        text = wheel.version.replace("_", "-") if wheel.name == project else None
    else:
        text = sdist_version(filename, project)
    try:
        return None if text is None else version(text)
    except InvalidVersion:
        return None
