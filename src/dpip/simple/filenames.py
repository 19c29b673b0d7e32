"""Names of distribution files: parsing, comparison and validation."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from packaging.utils import (
    InvalidSdistFilename,
    InvalidWheelFilename,
    parse_sdist_filename,
    parse_wheel_filename,
)
from packaging.version import InvalidVersion, Version

from dpip.simple.model import SDIST_SUFFIXES
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Hashable, Sequence

    from packaging.utils import NormalizedName

_SAFE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._+!-]{0,254}")
# `|(?!)` matches nothing. Without it, Python before 3.11.5 misreads possessive groups.
_ALL_SAFE = re.compile(rf"(?:{_SAFE.pattern}\n|(?!))*+")
Release = tuple["NormalizedName", Version]


def release_of(filename: str) -> Release | None:
    """Return project and version of a wheel or sdist by its name, or None for other files.

    Args:
        filename: The name of the file without a folder, such as "lamp-1.0.tar.gz".
    """
    try:
        if filename.endswith(".whl"):
            name, version, *_ = parse_wheel_filename(filename)
        else:
            name, version = parse_sdist_filename(filename)
    except (InvalidSdistFilename, InvalidWheelFilename):
        return None
    return name, version


def parse_version(text: str) -> Version | None:
    """Return a version, which is equal for all its spellings; None if it is invalid.

    Args:
        text: A version (PEP 440), such as "1.0" or "v1.0.0".
    """
    try:
        return Version(text)
    except InvalidVersion:
        return None


def is_distribution_of(filename: str, project: str) -> bool:
    """Return whether installers may take a file for a wheel or sdist of a normalized project.

    Args:
        filename: The name of the file without a folder, such as "lamp-1.0.tar.gz".
        project: The normalized name of the project (PEP 503).
    """
    is_archive = is_safe_filename(filename) and filename.endswith((".whl", *SDIST_SUFFIXES))
    return is_archive and re.match(rf"{re.escape(project)}-v?\d", normalize(filename)) is not None


def release_key(filename: str) -> Hashable:
    """Return a key that is equal for all spellings of a file name in a release.

    A release has one wheel for each build number and set of tags, and one sdist, whatever its
    format.

    Args:
        filename: The name of the file without a folder, such as "lamp-1.0.tar.gz".
    """
    if not filename.endswith(".whl"):
        return release_of(filename) or filename
    try:
        return parse_wheel_filename(filename)
    except InvalidWheelFilename:
        return filename


def is_safe_filename(name: str) -> bool:
    """Return whether `name` is a safe file name (no separators, no leading dot)."""
    return _SAFE.fullmatch(name) is not None


def are_safe_filenames(names: Sequence[str]) -> bool:
    """Return whether all names are safe. For thousands, this takes a fifth of the time.

    Args:
        names: The file names of a page, without percent-encoding.
    """
    lines = "".join([f"{name}\n" for name in names])
    return lines.count("\n") == len(names) and _ALL_SAFE.fullmatch(lines) is not None
