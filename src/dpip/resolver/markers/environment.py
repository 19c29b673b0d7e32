"""Target environment: Python version, marker variables and compatible wheel tags.

A `Target` describes this interpreter, or another one on another platform. Wheel tags are stored as
two short tables (Python with ABI, platform) instead of all their combinations, more than a thousand
(PEP 425, 600, 656).
"""

from __future__ import annotations

import os
import platform
import re
import sys
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec
from packaging import tags
from packaging.specifiers import InvalidSpecifier, Specifier
from packaging.tags import interpreter_name, mac_platforms, platform_tags, sys_tags

from dpip.base.errors import UsageError
from dpip.resolver import names
from dpip.resolver.markers import parser
from dpip.resolver.old_specifiers import repair
from dpip.resolver.solver.version_set import clauses

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence


Tag = TypeVar("Tag")

ANY = "any"
_ANY_RANK = 1_000_000
"""Wheels for any platform rank after all that name one, as in `packaging.tags`."""

ALIASES = {
    "linux": "x86_64-unknown-linux-gnu",
    "macos": "aarch64-apple-darwin",
    "windows": "x86_64-pc-windows-msvc",
}
GLIBC_MINOR = 28
MUSL_MINOR = 2
MACOS = (13, 0)
_LEGACY = {17: "manylinux2014", 12: "manylinux2010", 5: "manylinux1"}
_WINDOWS = {"x86_64": "win_amd64", "i686": "win32", "aarch64": "win_arm64"}
_IMPLEMENTATIONS = {"cp": "CPython", "pp": "PyPy"}
_WINDOWS_MACHINES = {"win_amd64": "AMD64", "win32": "x86", "win_arm64": "ARM64"}


class UnknownPlatform(UsageError):
    """The platform is unknown."""

    slug = "unknown-platform"
    default_hint = "use linux, macos, windows, a triple such as aarch64-unknown-linux-gnu, or a tag"


class Tags(msgspec.Struct, frozen=True):
    """Compatible wheel tags with their ranks: pairs of Python and ABI, and platforms."""

    pairs: Mapping[tuple[str, str], int]
    platforms: Mapping[str, int]

    def rank(self, filename: str) -> int | None:
        """Return a wheel's rank, 0 being the best, or None if it is incompatible."""
        wheel = names.wheel_name(filename)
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
    found = None
    for tag in tags:
        rank = ranks.get(tag)
        if rank is not None and (found is None or rank < found):
            found = rank
    return found


class Target(msgspec.Struct, frozen=True):
    """A single environment. `variables` are the marker variables (PEP 508)."""

    variables: Mapping[str, str]
    tags: Tags

    @property
    def python(self) -> str:
        """The full Python version, such as 3.12.4."""
        return self.variables["python_full_version"]

    def admits_python(self, requires_python: str) -> bool:
        """Return whether a Requires-Python admits this Python version. Upper bounds are ignored.

        An upper bound usually means "not tested", not "does not work". Respecting it would make the
        solver choose an old release that has no upper bound (decision 10).
        """
        if not requires_python:
            return True

        return admits(self.python, requires_python)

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

    def matches(self, marker: str, extra: str = "") -> bool:
        """Return whether a marker is true, with the given extra or none."""
        if not marker:
            return True
        return parser.evaluate(parser.parse(marker), self.variables, extra)


def current_target() -> Target:
    """Return the target for this interpreter on this machine."""
    variables = _variables()
    platforms = list(platform_tags())
    if interpreter_name() == "cp":
        pairs = cpython_pairs(variables["python_version"])
    else:
        pairs = list(dict.fromkeys((tag.interpreter, tag.abi) for tag in sys_tags()))
    return Target(variables, _tags(pairs, platforms))


def _variables() -> dict[str, str]:
    """Return the marker variables of this interpreter (PEP 508).

    `packaging.markers` has the same function, but its import is slower.
    """
    own = sys.implementation
    return {
        "implementation_name": own.name,
        "implementation_version": _release(own.version),
        "os_name": os.name,
        "platform_machine": platform.machine(),
        "platform_python_implementation": platform.python_implementation(),
        "platform_release": platform.release(),
        "platform_system": platform.system(),
        "platform_version": platform.version(),
        "python_full_version": platform.python_version(),
        "python_version": ".".join(platform.python_version_tuple()[:2]),
        "sys_platform": sys.platform,
    }


def _release(info: Any) -> str:
    release = f"{info.major}.{info.minor}.{info.micro}"
    return (
        release if info.releaselevel == "final" else f"{release}{info.releaselevel[0]}{info.serial}"
    )


def target(
    python: str | None,
    platform: str | None,
    tags: Sequence[str] = (),
    *,
    implementation: str | None = None,
    abis: Sequence[str] = (),
) -> Target:
    """Return the target for a Python version, and a platform name, triple or platform tags.

    `implementation` and `abis` are short names as in wheel tags. What is not given is that of this
    interpreter. Raises UnknownPlatform.
    """
    if not (python or platform or tags or implementation or abis):
        return current_target()
    base = current_target().variables
    full = _full_version(python) if python else base["python_full_version"]
    short = ".".join(full.split(".")[:2])
    changed = {"python_version": short, "python_full_version": full}
    if python:
        changed["implementation_version"] = full
    if implementation in _IMPLEMENTATIONS:
        name = _IMPLEMENTATIONS[implementation]
        changed |= {"implementation_name": name.lower(), "platform_python_implementation": name}
    pairs = _pairs(short, implementation or "cp", abis)
    if platform is None and not tags:
        return Target({**base, **changed}, _tags(pairs, list(platform_tags())))
    platforms, system = _platform(platform, tags)
    return Target({**base, **system, **changed}, _tags(pairs, platforms))


def matches_anywhere(marker: str, extra: str = "") -> bool:
    """Return whether a marker is true in any environment, with the given extra or none."""
    # Imported on demand: most resolves are for one environment, and need no algebra.
    from dpip.resolver.markers import algebra  # noqa: PLC0415 - rarely needed

    return algebra.is_possible(algebra.given_extra(algebra.from_text(marker), extra))


def with_python(base: Target, python: str) -> Target:
    """Return the same target with another version of CPython."""
    full = _full_version(python)
    short = ".".join(full.split(".")[:2])
    changed = {"python_version": short, "python_full_version": full, "implementation_version": full}
    tags = _tags(cpython_pairs(short), list(base.tags.platforms))
    return Target({**base.variables, **changed}, tags)


def _full_version(python: str) -> str:
    if not re.fullmatch(r"\d+\.\d+(\.\d+)?((a|b|rc)\d+)?\+?", python):
        raise UsageError(f"not a Python version: {python!r}", hint="write it as 3.12 or 3.12.4")
    return python if python.count(".") > 1 else f"{python}.0"


def _tags(pairs: Sequence[tuple[str, str]], platforms: Sequence[str]) -> Tags:
    order = {platform: rank for rank, platform in enumerate(dict.fromkeys(platforms))}
    return Tags({pair: rank for rank, pair in enumerate(dict.fromkeys(pairs))}, order)


def _pairs(python: str, implementation: str, abis: Sequence[str]) -> list[tuple[str, str]]:
    """Return the (Python, ABI) tags for pip's --implementation and --abi."""
    if implementation == "cp" and not abis:
        return cpython_pairs(python)
    version = tuple(map(int, python.split(".")))
    interpreter = implementation + python.replace(".", "")
    own = (
        tags.cpython_tags(version, abis, [ANY])
        if implementation == "cp"
        else tags.generic_tags(interpreter, abis or ["none"], [ANY])
    )
    found = [*own, *tags.compatible_tags(version, interpreter, [ANY])]
    return [(tag.interpreter, tag.abi) for tag in found]


def cpython_pairs(python_version: str) -> list[tuple[str, str]]:
    """Return the (Python, ABI) tags that CPython X.Y supports, best first."""
    major, minor = (int(part) for part in python_version.split(".")[:2])
    own = f"cp{major}{minor}"
    abi = own + ("m" if (major, minor) < (3, 8) else "")
    pairs = [(own, abi), (own, "abi3"), (own, "none")]
    pairs += [(f"cp{major}{older}", "abi3") for older in range(minor - 1, 1, -1)]
    generic = [f"py{major}{minor}", f"py{major}"]
    generic += [f"py{major}{older}" for older in range(minor - 1, -1, -1)]
    return pairs + [(python, "none") for python in generic]


def _platform(platform: str | None, tags: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    if tags:
        parts = [_from_tag(tag) for tag in tags if tag != ANY]
        platforms = [each for found, _ in parts for each in found]
        return platforms, parts[0][1] if parts else {}
    return _from_triple(ALIASES.get(str(platform), str(platform)))


def _from_triple(triple: str) -> tuple[list[str], dict[str, str]]:
    machine, _, rest = triple.partition("-")
    manylinux = re.fullmatch(r"manylinux(?:_2_(\d+)|2014|2010)", rest)
    if manylinux:
        fixed = {"manylinux2014": 17, "manylinux2010": 12}
        return _glibc(int(manylinux[1] or fixed[rest]), machine), _linux(machine)
    if rest in {"unknown-linux-gnu", "linux-gnu"}:
        return _glibc(GLIBC_MINOR, machine), _linux(machine)
    if rest in {"unknown-linux-musl", "linux-musl"}:
        return _musl(MUSL_MINOR, machine), _linux(machine)
    if rest == "apple-darwin":
        return _macos(MACOS, "arm64" if machine == "aarch64" else machine)
    if rest == "pc-windows-msvc" and machine in _WINDOWS:
        return _windows(_WINDOWS[machine])
    raise UnknownPlatform(f"unknown platform {triple!r}")


def _from_tag(tag: str) -> tuple[list[str], dict[str, str]]:
    tag = re.sub(r"[-.]", "_", tag)
    for minor, legacy in _LEGACY.items():
        tag = re.sub(rf"^{legacy}_", f"manylinux_2_{minor}_", tag)
    match = re.fullmatch(r"(manylinux|musllinux|macosx)_(\d+)_(\d+)_(\w+)", tag)
    if match is None:
        if tag in _WINDOWS.values():
            return _windows(tag)
        if tag.startswith("linux_"):
            return [tag], _linux(tag.removeprefix("linux_"))
        raise UnknownPlatform(f"unknown platform tag {tag!r}")
    system, major, minor, machine = match[1], int(match[2]), int(match[3]), match[4]
    if system == "macosx":
        return _macos((major, minor), machine)
    tags = _glibc(minor, machine) if system == "manylinux" else _musl(minor, machine)
    return tags, _linux(machine)


def _glibc(minor: int, machine: str) -> list[str]:
    oldest = 5 if machine in {"x86_64", "i686"} else 17
    found = []
    for each in range(minor, oldest - 1, -1):
        found.append(f"manylinux_2_{each}_{machine}")
        if each in _LEGACY:
            found.append(f"{_LEGACY[each]}_{machine}")
    return [*found, f"linux_{machine}"]


def _musl(minor: int, machine: str) -> list[str]:
    found = [f"musllinux_1_{each}_{machine}" for each in range(minor, -1, -1)]
    return [*found, f"linux_{machine}"]


def _linux(machine: str) -> dict[str, str]:
    return _system("posix", "linux", "Linux", machine)


def _macos(version: tuple[int, int], machine: str) -> tuple[list[str], dict[str, str]]:
    return list(mac_platforms(version, machine)), _system("posix", "darwin", "Darwin", machine)


def _windows(tag: str) -> tuple[list[str], dict[str, str]]:
    return [tag], _system("nt", "win32", "Windows", _WINDOWS_MACHINES[tag])


def _system(os_name: str, sys_platform: str, system: str, machine: str) -> dict[str, str]:
    return {
        "os_name": os_name,
        "sys_platform": sys_platform,
        "platform_system": system,
        "platform_machine": machine,
        "platform_release": "",
        "platform_version": "",
    }


# Requires-Python without upper bounds, see `Target.admits_python`.


@lru_cache(maxsize=4096)
def admits(python: str, requires_python: str) -> bool:
    """Return whether a Requires-Python admits a Python version. Upper bounds are ignored."""
    version = names.version(python)
    return all(c.contains(version, prereleases=True) for c in lower_bounds(requires_python))


def admits_exactly(python: str, requires_python: str) -> bool:
    """Return whether a Requires-Python admits a Python version, upper bounds included."""
    try:
        bounds = clauses(requires_python)
        return all(each.contains(names.version(python), prereleases=True) for each in bounds)
    except InvalidSpecifier:
        return True


@lru_cache(maxsize=4096)
def lower_bounds(requires_python: str) -> tuple[Specifier, ...]:
    """Return the clauses of a Requires-Python without upper bounds, or () if it is invalid."""
    for specifier in (requires_python, repair(requires_python)):
        with suppress(InvalidSpecifier):
            return tuple(_without_upper(specifier))
    return ()


def _without_upper(specifier: str) -> Iterable[Specifier]:
    for clause in clauses(specifier):
        if clause.operator in {"~=", "==", "==="}:
            yield Specifier(">=" + clause.version.removesuffix(".*"))
        elif clause.operator not in {"<", "<="}:
            yield clause
