"""Where a file installs, as far as its name and its `Requires-Python` tell. Pure.

This decides what a deletion spares. So in doubt two files serve different environments: a source
archive does not replace a wheel, since it may not build, nor does one `manylinux` tag another.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from collections.abc import Iterable, Set

_ANY = "any"
_PYTHONS = ((2, 7), *((3, minor) for minor in range(30)))


class InstallTarget(NamedTuple):
    """A kind of machine. `interpreter` is such as "cp", or "cpt" for a free-threaded CPython."""

    platform: str
    interpreter: str
    python: tuple[int, int]


def environments_of(filename: str, requires_python: str) -> set[InstallTarget]:
    """Return the environments that a file serves."""
    pythons = _allowed_by(requires_python)
    if (wheel := wheel_name(filename)) is None:
        return {InstallTarget("source", _ANY, each) for each in pythons if each >= (3, 0)}
    environments = set()
    for python_tag, abi, platform in wheel.tags():
        if not (match := re.fullmatch(r"([a-z]+)([0-9])([0-9]{0,2})", python_tag)):
            continue
        name, lowest = match[1], (int(match[2]), int(match[3] or 0))
        interpreter = _ANY if name == "py" else name + "t" * abi.endswith("t")
        runs_on_later = name == "py" or abi.startswith("abi3") or not match[3]
        environments |= {
            InstallTarget(platform, interpreter, each)
            for each in pythons
            if each == lowest or (runs_on_later and each[0] == lowest[0] and each > lowest)
        }
    return environments


def covers(served: Set[InstallTarget], wanted: Iterable[InstallTarget]) -> bool:
    """Return whether files for `served` install in all of the environments `wanted`."""
    return all(
        any(
            InstallTarget(platform, interpreter, each.python) in served
            for platform in (each.platform, _ANY)
            for interpreter in (each.interpreter, _ANY)
        )
        for each in wanted
    )


@lru_cache(256)
def _allowed_by(requires_python: str) -> tuple[tuple[int, int], ...]:
    try:
        specifiers = SpecifierSet(requires_python)
    except InvalidSpecifier:
        return _PYTHONS  # Installers ignore it too.
    return tuple((major, minor) for major, minor in _PYTHONS if f"{major}.{minor}.99" in specifiers)
