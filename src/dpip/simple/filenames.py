"""Names of distribution files: their releases, comparison and validation. `names.py` parses."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING

from packaging.version import InvalidVersion, Version

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.simple.names import split_filename, version_in, wheel_name

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterable, Sequence

_SAFE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._+!-]{0,254}")
# `|(?!)` matches nothing. Without it, Python before 3.11.5 misreads possessive groups.
_ALL_SAFE = re.compile(rf"(?:{_SAFE.pattern}\n|(?!))*+")
Release = tuple[str, Version]
"""The normalized name of a project, and a version."""


def release_of(filename: str, project: str = "") -> Release | None:
    """Return project and version of a wheel or sdist by its name, or None for other files.

    With the normalized name of a `project`, the files of other projects have no release.
    """
    if not filename.endswith(ARCHIVE_SUFFIXES):
        return None
    parts = split_filename(filename, project)
    if parts is None or (project and parts.project != project):
        return None
    try:
        return parts.project, cached_version(parts.version)
    except InvalidVersion:
        return None


@lru_cache(maxsize=65536)
def cached_version(text: str) -> Version:
    """Parse a version once, although dozens of files have it. Raises packaging's InvalidVersion."""
    return Version(text)


def parse_version(text: str) -> Version | None:
    """Return a version, which is equal for all its spellings; None if it is invalid."""
    try:
        return Version(text)
    except InvalidVersion:
        return None


def release_filter(project: str, versions: Iterable[str]) -> Callable[[str], bool]:
    """Return a fast test that is false only for the names of files of other versions.

    Only the numbers count, so `2.0` admits all that pip takes for `==2.0`, and also `2.0.0rc1`.
    """
    wanted = {None, *map(_release_numbers, versions)}

    def may_be_wanted(filename: str) -> bool:
        if filename.endswith(".whl"):
            return _release_numbers(filename.partition("-")[2].partition("-")[0]) in wanted
        # The version in the name of an old source archive depends on the project that is expected.
        readings = version_in(filename), version_in(filename, project)
        return not wanted.isdisjoint(map(_release_numbers, readings))

    return may_be_wanted


@lru_cache(maxsize=4096)
def _release_numbers(text: str) -> Version | None:
    version = parse_version(text)
    return version and Version(version.base_version)


def is_distribution_of(filename: str, project: str) -> bool:
    """Return whether installers may take a file for a wheel or sdist of a normalized project."""
    if not (is_safe_filename(filename) and filename.endswith(ARCHIVE_SUFFIXES)):
        return False
    parts = split_filename(filename, project)
    if parts is None or parts.project != project:
        return False
    # Old pips also install versions that are not valid, such as 2013b-final.
    return parts.version.lower().removeprefix("v")[:1].isdigit()


def has_standard_name(filename: str) -> bool:
    """Return whether a wheel or sdist is named as PyPI demands today, unlike `lamp-1.0.tar.bz2`."""
    from packaging import utils  # noqa: PLC0415 - slow, and not needed for the files of a page

    try:
        if filename.endswith(".whl"):
            utils.parse_wheel_filename(filename)
        else:
            utils.parse_sdist_filename(filename)
    except (utils.InvalidSdistFilename, utils.InvalidWheelFilename):
        return False
    return True


def release_key(filename: str) -> Hashable:
    """Return a key that is equal for all spellings of a file name in a release.

    A release has one wheel for each build number and set of tags, and one sdist, whatever its
    format.
    """
    release, wheel = release_of(filename), wheel_name(filename)
    if release is None:
        return filename
    if wheel is None:
        return release
    tags = (wheel.pythons, wheel.abis, wheel.platforms)
    # Installers read the digits of a build tag as a number, and ignore the case of tags.
    build = re.sub(r"^0+(?=\d)", "", wheel.build)
    return (*release, build, *(frozenset(map(str.lower, each)) for each in tags))


def is_safe_filename(name: str) -> bool:
    """Return whether `name` is a safe file name (no separators, no leading dot)."""
    return _SAFE.fullmatch(name) is not None


def are_safe_filenames(names: Sequence[str]) -> bool:
    """Return whether all names are safe. For thousands, this takes a fifth of the time.

    `names` are without percent-encoding.
    """
    lines = "".join([f"{name}\n" for name in names])
    return lines.count("\n") == len(names) and _ALL_SAFE.fullmatch(lines) is not None
