"""Finds the versions of Python for which locked releases have wheels, to advise another one."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from dpip.resolver.search.facts import ProjectPage
from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.projects.without_builds import LockedPackage
    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import UnavailableFact

_NEWEST_MINOR = 40
"""A wheel for the stable ABI counts for all versions up to Python 3.40."""


class WheelPythons(NamedTuple):
    """A locked package whose wheels for the target's platform suit only some versions of Python."""

    name: str
    pythons: frozenset[str]


def wheel_pythons(
    package: LockedPackage, page: ProjectPage | UnavailableFact, target: Target
) -> Iterator[WheelPythons]:
    """Yield one item with the Pythons for which a package has wheels on the target's platform.

    Yields nothing if it has no such wheel, or one that suits every Python 3.
    """
    pythons: set[str] = set()
    for wheel in filter(None, map(wheel_name, _filenames(package, page))):
        if not _suits_platform(package.name, wheel.platforms, target):
            continue
        if "py3" in wheel.pythons:
            return
        for tag in wheel.pythons:
            if match := re.fullmatch(r"cp3(\d+)", tag):
                pythons.update(_versions(int(match[1]), wheel.abis))
    if pythons:
        yield WheelPythons(package.name, frozenset(pythons))


def _suits_platform(name: str, platforms: Iterable[str], target: Target) -> bool:
    """Return whether a target takes a wheel with these platform tags, whatever its Python."""
    # Tags are ranked by file name, so make one up in which only the platform can mismatch.
    for_any_python = f"{name.replace('-', '_')}-0-py3-none-{'.'.join(platforms)}.whl"
    return target.tags.rank(for_any_python) is not None


def _versions(minor: int, abis: Iterable[str]) -> list[str]:
    """Return the versions that take a wheel whose Python tag has this minor version."""
    if "abi3" in abis:
        return [f"3.{number}" for number in range(minor, _NEWEST_MINOR + 1)]
    is_free_threaded = all(abi.endswith("t") for abi in abis)
    return [] if is_free_threaded else [f"3.{minor}"]


def _filenames(package: LockedPackage, page: ProjectPage | UnavailableFact) -> list[str]:
    """Return the names of the files that are locked. Some formats have only hashes, or nothing."""
    if names := [file.filename for file in package.files if file.filename]:
        return names
    if not (isinstance(page, ProjectPage) and package.version in page.versions):
        return []
    hashes = {file.sha256 for file in package.files}
    files = page.files[page.versions.index(package.version)]
    return [file.filename for file in files if not hashes or file.sha256 in hashes]
