"""Target environment: Python version, marker variables and compatible wheel tags.

A `Target` describes this interpreter, or another one on another platform. Wheel tags are stored as
two short tables (Python with ABI, platform) instead of all their combinations, more than a thousand
(PEP 425, 600, 656).
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, TypeVar

import msgspec
from packaging import tags
from packaging.markers import default_environment
from packaging.tags import interpreter_name, mac_platforms, platform_tags, sys_tags

from dpip.base.packages.python_versions import NamedPython
from dpip.base.packages.requires_python import RequiresPython
from dpip.resolver.markers import parser
from dpip.resolver.markers.machine_names import (
    LEGACY_TAGS,
    UnknownPlatform,
    normal_tag,
    oldest_glibc,
    tag_of_machine,
)
from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence


Tag = TypeVar("Tag")

ANY = "any"
_ANY_RANK = 1_000_000
"""Wheels for any platform rank after all that name one, as in `packaging.tags`."""

_IMPLEMENTATIONS = {"cp": "CPython", "pp": "PyPy"}
_WINDOWS_MACHINES = {"win_amd64": "AMD64", "win32": "x86", "win_arm64": "ARM64"}


class Tags(msgspec.Struct, frozen=True):
    """Compatible wheel tags with their ranks: pairs of Python and ABI, and platforms."""

    pairs: Mapping[tuple[str, str], int]
    """The rank of each pair such as `("cp312", "abi3")`; 0 is the best."""
    platforms: Mapping[str, int]
    """The rank of each platform tag such as "win_amd64"; 0 is the best."""

    def rank(self, filename: str) -> int | None:
        """Return a wheel's rank, 0 being the best, or None if it is incompatible."""
        wheel = wheel_name(filename)
        if wheel is None:
            return None
        pair = _best(self.pairs, [(p, a) for p in wheel.pythons for a in wheel.abis])
        if pair is None:
            return None
        platform = _best(self.platforms, wheel.platforms)
        if platform is not None:
            return pair * len(self.platforms) + platform
        return _ANY_RANK + pair if ANY in wheel.platforms and "none" in wheel.abis else None


def _best(ranks: Mapping[Tag, int], tags: Iterable[Tag]) -> int | None:
    best = None
    for tag in tags:
        rank = ranks.get(tag)
        if rank is not None and (best is None or rank < best):
            best = rank
    return best


CURRENT_PATCH = ".99"
"""Stands in for the third number of a current release of Python, which dpip cannot know."""


class Target(msgspec.Struct, frozen=True):
    """A single environment. `variables` are the marker variables (PEP 508)."""

    variables: Mapping[str, str]
    tags: Tags
    """The wheel tags that it can install, in order of preference."""

    @property
    def python(self) -> str:
        """The full Python version, such as 3.12.4."""
        return self.variables["python_full_version"]

    @property
    def shown_python(self) -> str:
        """The Python version for messages: "3.9" if it stands for any current 3.9."""
        return self.python.removesuffix(CURRENT_PATCH)

    def admits_python(self, requires_python: str) -> bool:
        """Return whether a Requires-Python admits this Python version. Upper bounds are ignored."""
        return not requires_python or RequiresPython.parse(requires_python).admits(self.python)

    def rank(self, filename: str) -> int | None:
        """Return a wheel's rank, lowest is best, or None if it is incompatible."""
        return self.tags.rank(filename)

    def forks(self, _requirements: Iterable[object]) -> tuple[()]:
        """Return (): a single environment is never split."""
        return ()

    def python_forks(self, _requires_python: str) -> tuple[()]:
        """Return (): a single environment is never split."""
        return ()

    def platform_forks(self, _files: Sequence[object]) -> tuple[()]:
        """Return (): `rank` has already excluded incompatible files."""
        return ()

    def local_forks(self, _local: Sequence[object], _base: Sequence[object]) -> tuple[()]:
        """Return (): `rank` has already excluded incompatible files."""
        return ()

    def matches(self, marker: str, extra: str = "") -> bool:
        """Return whether a marker is true, with the given extra or none.

        An empty marker is always true.
        """
        if not marker:
            return True
        return parser.evaluate(parser.parse(marker), self.variables, extra)


def current_target() -> Target:
    """Return the target for this interpreter on this machine."""
    variables = {name: str(value) for name, value in default_environment().items()}
    if interpreter_name() == "cp":
        # A free-threaded build has an ABI of its own, such as cp313t, and a debug build has two.
        own = [tag.abi for tag in tags.cpython_tags(platforms=[ANY]) if tag.abi.startswith("cp")]
        pairs = _pairs(variables["python_version"], "cp", own)
    else:
        pairs = [(tag.interpreter, tag.abi) for tag in sys_tags()]
    return Target(variables, _tags(pairs, platform_tags()))


def target(
    python: str | None,
    platform: str | None,
    tags: Sequence[str] = (),
    *,
    implementation: str | None = None,
    abis: Sequence[str] = (),
) -> Target:
    """Return the target for a Python version, and a platform name, triple or platform tags.

    What is not given is that of this interpreter. Raises UnknownPlatform.

    Args:
        python: A Python version, such as "3.12".
        platform: "linux", "macos", "windows", a target triple, or the tag of a real machine.
        tags: Platform tags as for pip's `--platform`, where "linux_x86_64" is that tag alone.
        implementation: A short name as in wheel tags, such as "cp" or "pp".
        abis: ABI tags, such as "cp312".
    """
    here = current_target()
    if not (python or platform or tags or implementation or abis):
        return here
    variables = {**here.variables, **(_python_variables(python) if python else {})}
    if name := _IMPLEMENTATIONS.get(implementation or ""):
        variables |= {"implementation_name": name.lower(), "platform_python_implementation": name}
    pairs = list(here.tags.pairs)
    if python or implementation or abis:
        pairs = _pairs(variables["python_version"], implementation or "cp", abis)
    if platform is None and not tags:
        return Target(variables, _tags(pairs, here.tags.platforms))
    parts = [_from_tag(tag) for tag in tags or [tag_of_machine(str(platform))] if tag != ANY]
    # Several platforms have no common markers, so these are those of the first.
    variables |= parts[0][1] if parts else {}
    return Target(variables, _tags(pairs, [each for platforms, _ in parts for each in platforms]))


def matches_anywhere(marker: str, extra: str = "") -> bool:
    """Return whether a marker is true in any environment, with the given extra or none.

    An empty marker is always true.
    """
    # Imported on demand: most resolves are for one environment, and need no algebra.
    from dpip.resolver.markers import algebra  # noqa: PLC0415 - rarely needed

    return algebra.is_possible(algebra.given_extra(algebra.from_text(marker), extra))


def with_python(base: Target, python: str) -> Target:
    """Return the same target with another version of CPython."""
    variables = {**base.variables, **_python_variables(python)}
    return Target(variables, _tags(_pairs(variables["python_version"]), base.tags.platforms))


def with_platform_tag(base: Target, tag: str) -> Target:
    """Return the same target with the wheels of another machine. Raises UnknownPlatform.

    `tag` is the best platform tag of that machine, such as "manylinux_2_34_x86_64".
    """
    return Target(base.variables, _tags(base.tags.pairs, _from_tag(tag)[0]))


def _python_variables(python: str) -> dict[str, str]:
    named = NamedPython.parse(python)
    short, full = named.short, named.full
    return {"python_version": short, "python_full_version": full, "implementation_version": full}


def _tags(pairs: Iterable[tuple[str, str]], platforms: Iterable[str]) -> Tags:
    order = {platform: rank for rank, platform in enumerate(dict.fromkeys(platforms))}
    return Tags({pair: rank for rank, pair in enumerate(dict.fromkeys(pairs))}, order)


def _pairs(
    python: str, implementation: str = "cp", abis: Sequence[str] = ()
) -> list[tuple[str, str]]:
    """Return the (Python, ABI) tags of X.Y for pip's --implementation and --abi, best first."""
    version = tuple(map(int, python.split(".")))
    interpreter = implementation + python.replace(".", "")
    if implementation == "cp":
        # By default, `packaging` would name the ABI after the build of the Python that runs dpip.
        usual = interpreter + ("m" if version < (3, 8) else "")
        own = tags.cpython_tags(version, abis or [usual], [ANY])
    else:
        own = tags.generic_tags(interpreter, abis or ["none"], [ANY])
    supported = [*own, *tags.compatible_tags(version, interpreter, [ANY])]
    return [(tag.interpreter, tag.abi) for tag in supported]


def _from_tag(tag: str) -> tuple[list[str], dict[str, str]]:
    """Return the platform tags that a machine with this tag supports, and its marker variables."""
    tag = normal_tag(tag)
    match = re.fullmatch(r"(manylinux|musllinux|macosx)_(\d+)_(\d+)_(\w+)", tag)
    if match is None:
        if tag in _WINDOWS_MACHINES:
            return [tag], _system("nt", "win32", "Windows", _WINDOWS_MACHINES[tag])
        if tag.startswith("linux_"):
            return [tag], _linux(tag.removeprefix("linux_"))
        raise UnknownPlatform(f"unknown platform tag {tag!r}")
    system, major, minor, machine = match[1], int(match[2]), int(match[3]), match[4]
    if system == "macosx":
        platforms = list(mac_platforms((major, minor), machine))
        return platforms, _system("posix", "darwin", "Darwin", machine)
    tags = _glibc(minor, machine) if system == "manylinux" else _musl(minor, machine)
    return tags, _linux(machine)


def _glibc(minor: int, machine: str) -> list[str]:
    platforms = []
    for each in range(minor, oldest_glibc(machine) - 1, -1):
        platforms.append(f"manylinux_2_{each}_{machine}")
        if each in LEGACY_TAGS:
            platforms.append(f"{LEGACY_TAGS[each]}_{machine}")
    return [*platforms, f"linux_{machine}"]


def _musl(minor: int, machine: str) -> list[str]:
    platforms = [f"musllinux_1_{each}_{machine}" for each in range(minor, -1, -1)]
    return [*platforms, f"linux_{machine}"]


def _linux(machine: str) -> dict[str, str]:
    return _system("posix", "linux", "Linux", machine)


def _system(os_name: str, sys_platform: str, system: str, machine: str) -> dict[str, str]:
    return {
        "os_name": os_name,
        "sys_platform": sys_platform,
        "platform_system": system,
        "platform_machine": machine,
        "platform_release": "",
        "platform_version": "",
    }
