"""Converts wheel tags to markers (PEP 425, 600, 656)."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING

from packaging.version import Version

from dpip.resolver.markers import algebra
from dpip.resolver.markers.algebra import FALSE, PYTHON, TRUE, Cut, and_, from_text

if TYPE_CHECKING:
    from dpip.resolver.markers.algebra import Marker
    from dpip.simple.names import WheelName

_PYTHON = re.compile(r"(py|cp|pp)(\d)(\d*)")
_MACHINES = {
    "amd64": "platform_machine == 'AMD64'",
    "win32": "platform_machine == 'x86'",
    "i686": "platform_machine == 'i686' or platform_machine == 'i386'",
    "universal2": "platform_machine == 'arm64' or platform_machine == 'x86_64'",
    "intel": "platform_machine == 'x86_64' or platform_machine == 'i386'",
}


def pythons(wheel: WheelName) -> Marker:
    """Return the marker for the Python versions that a wheel supports."""
    stable = not {"abi3", "abi3t", "none"}.isdisjoint(wheel.abis)
    return algebra.any_of(_python(tag, stable=stable) for tag in wheel.pythons)


@lru_cache(maxsize=256)
def _python(tag: str, *, stable: bool) -> Marker:
    match = _PYTHON.fullmatch(tag)
    if match is None:
        return FALSE
    family, major, minor = match[1], int(match[2]), match[3]
    lowest = Cut(Version(f"{major}.{minor or 0}"), after=False)
    one_version = family == "pp" or (family == "cp" and not stable)
    ends = f"{major}.{int(minor or 0) + 1}" if one_version and minor else f"{major + 1}"
    # A bound at Python 4 would only lengthen the markers in a lock.
    highest = None if ends == "4" else Cut(Version(ends), after=False)
    versions = algebra.between(PYTHON, lowest, highest)
    if family == "py":
        return versions
    return and_(
        versions, from_text(f"implementation_name == '{'cpython' if family == 'cp' else 'pypy'}'")
    )


def platforms(wheel: WheelName) -> Marker:
    """Return the marker for the platforms that a wheel supports."""
    return algebra.any_of(map(_platform, wheel.platforms))


@lru_cache(maxsize=1024)
def _platform(tag: str) -> Marker:
    if tag == "any":
        return TRUE
    if tag.startswith("win"):
        machine = (
            tag.removeprefix("win_").upper() if tag == "win_arm64" else tag.removeprefix("win_")
        )
        return and_(from_text("sys_platform == 'win32'"), _machine(machine))
    if tag.startswith("macosx_"):
        machine = re.sub(r"^macosx_\d+_\d+_", "", tag)
        return and_(from_text("sys_platform == 'darwin'"), _machine(machine))
    if tag.startswith(("manylinux", "musllinux", "linux_")):
        machine = re.sub(r"^(?:many|musl)?linux(?:\d+|_\d+_\d+)?_", "", tag)
        return and_(from_text("sys_platform == 'linux'"), _machine(machine))
    if tag.startswith(("android_", "ios_")):
        return from_text(f"sys_platform == '{tag.partition('_')[0]}'")
    if tag.startswith(("pyodide_", "pyemscripten_", "emscripten_")):
        return from_text("sys_platform == 'emscripten'")
    return FALSE


def _machine(name: str) -> Marker:
    return from_text(_MACHINES.get(name, f"platform_machine == '{name}'"))
