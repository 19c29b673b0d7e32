"""The platforms that wheels are for: all versions of one system on one architecture. No I/O.

A release may have wheels for glibc 2.17, 2.28 and 2.34, or for macOS 11 and 14, and each machine
takes the best one that it can run. The choice changes only at a version that some wheel names. So
it is enough to ask what each of those versions would choose. musl is a system of its own.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from dpip.installer.compatibility import PlatformTag
from dpip.resolver.markers.environment import with_platform_tag
from dpip.simple.filenames import release_of
from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import CandidateFile

SystemVersion = tuple[int, ...]
"""Such as `(2, 28)` for glibc 2.28; empty for a system without versions, such as Windows."""


class _System(NamedTuple):
    name: str
    versioned_part: str
    """What the version in a wheel's tag is a version of, such as "glibc"."""
    oldest: SystemVersion
    """The oldest version that is considered even if no wheel names it."""
    newest: SystemVersion
    """A version that runs all wheels."""


_SYSTEMS = {
    "manylinux": _System("Linux", "glibc", (2, 17), (2, 99)),
    "musllinux": _System("Linux", "musl", (1, 1), (1, 9)),
    "macosx": _System("macOS", "macOS", (10, 9), (99, 0)),
}
_FIRST_MACOS_ON_ARM = (11, 0)


def system_of(target: Target) -> PlatformTag:
    """Return a target's first manylinux, musllinux or macOS tag; without one, its first tag."""
    tags = (PlatformTag.parse(tag) for tag in target.tags.platforms)
    first = PlatformTag.parse(next(iter(target.tags.platforms), "any"))
    return next((tag for tag in tags if tag.system in _SYSTEMS), first)


def with_version(target: Target, version: SystemVersion | None = None) -> Target:
    """Return a target on another version of its system; by default, on the newest."""
    platform = system_of(target)
    if platform.system not in _SYSTEMS:
        return target
    major, minor = version or _SYSTEMS[platform.system].newest
    return with_platform_tag(target, f"{platform.system}_{major}_{minor}_{platform.machine}")


def needed_version(filename: str, target: Target) -> SystemVersion:
    """Return the oldest version of a target's system that runs a file; () if any does."""
    wheel = wheel_name(filename)
    tags = [tag for tag in wheel.platforms if tag in target.tags.platforms] if wheel else []
    return min((PlatformTag.parse(tag).version for tag in tags), default=())


def just_too_old(files: Iterable[CandidateFile], target: Target) -> Target | None:
    """Return the newest version of a system that cannot run all files; None if all versions can."""
    needed = max((needed_version(file.filename, target) for file in files), default=())
    if needed <= _oldest_version(system_of(target)):
        return None
    major, minor = needed
    if minor:
        return with_version(target, (major, minor - 1))
    # Before macOS 11.0 came 10.16. From 11 on only the first number counts, so 16 serves there too.
    return with_version(target, (major - 1, 16))


def wheels_for_all_versions(files: Sequence[CandidateFile], target: Target) -> set[CandidateFile]:
    """Return the wheels that a target and the older versions of its system choose.

    `files` are those of one release that the target can install, the best first.
    """
    system = system_of(target)
    wheels = [file for file in files if file.kind == "wheel"]
    chosen = set(wheels[:1])
    if len(wheels) <= 1:
        return chosen
    # Newer pips prefer a tag such as linux_aarch64 to all manylinux tags. Older ones and uv do not.
    plain = [file for file in wheels if file.filename.endswith(f"-linux_{system.machine}.whl")]
    chosen.update(plain[:1])
    versions = {needed_version(file.filename, target) for file in wheels}
    versions.add(_oldest_version(system))
    for version in filter(None, versions):
        if system.machine == "arm64" and version < _FIRST_MACOS_ON_ARM:
            continue
        if best := _best_wheel(wheels, with_version(target, version)):
            chosen.add(best)
    return chosen


def _best_wheel(wheels: Sequence[CandidateFile], target: Target) -> CandidateFile | None:
    """Return the wheel that a target prefers; None if it can install none of them."""
    ranks = {}
    for wheel in wheels:
        if (rank := target.rank(wheel.filename)) is not None:
            ranks[wheel] = rank
    return min(ranks, key=ranks.__getitem__, default=None)


def _oldest_version(tag: PlatformTag) -> SystemVersion:
    """Return the oldest version of a system for which files are chosen."""
    if tag.system not in _SYSTEMS:
        return ()
    return _FIRST_MACOS_ON_ARM if tag.machine == "arm64" else _SYSTEMS[tag.system].oldest


def platform_name(tag: PlatformTag) -> str:
    """Return the name of a platform without a version, such as "Linux x86_64 (glibc)".

    Recordings store this name and are found by it, so its form must not change.
    """
    if (system := _SYSTEMS.get(tag.system)) is None:
        return str(tag)
    library = f" ({system.versioned_part})" if system.name == "Linux" else ""
    return f"{system.name} {tag.machine}{library}"


def platform_of(target: Target) -> str:
    """Return the `platform_name` of a target."""
    return platform_name(system_of(target))


def pythons_of(filenames: Iterable[str]) -> list[str]:
    """Return the versions of Python, such as "3.12", that some wheels are compiled for."""
    matches = (re.search(r"-cp3(\d+)-cp3\d+-", name) for name in filenames)
    return sorted({f"3.{match[1]}" for match in matches if match})


class _Release(NamedTuple):
    """The project and the version in the name of a file."""

    project: str
    version: str | None

    @classmethod
    def of_file(cls, filename: str) -> _Release:
        """Return the release of a file. A name that shows none counts as a project of its own."""
        if release := release_of(filename):
            project, version = release
            return cls(project, str(version))
        return cls(filename, None)

    def __str__(self) -> str:
        return f"{self.project} {self.version}" if self.version else self.project


class _PlatformWheel(NamedTuple):
    """A wheel, with what one of its platform tags demands of a machine."""

    filename: str
    release: _Release
    system_version: SystemVersion
    pythons: set[str]
    has_stable_abi: bool


def coverage(filenames: Iterable[str]) -> list[str]:
    """Return a line for each platform that some files are for, with its versions and Pythons.

    A snapshot records only its files (docs/design.md#snapshots), so this is read from their names.
    """
    portable: set[_Release] = set()
    by_platform: dict[PlatformTag, list[_PlatformWheel]] = {}
    for filename in filenames:
        wheel, release = wheel_name(filename), _Release.of_file(filename)
        if wheel is None or "any" in wheel.platforms:
            portable.add(release)
            continue
        pythons = {f"3.{tag[3:]}" for tag in wheel.pythons if tag.startswith(("cp3", "pp3"))}
        for tag in map(PlatformTag.parse, wheel.platforms):
            entry = _PlatformWheel(filename, release, tag.version, pythons, "abi3" in wheel.abis)
            by_platform.setdefault(tag._replace(version=()), []).append(entry)

    usable = _usable_wheels(by_platform)
    return [
        _coverage_line(platform, wheels, portable)
        for platform, wheels in usable.items()
        if not any(_is_incidental(wheels, others, portable) for others in usable.values())
    ]


def _usable_wheels(
    by_platform: Mapping[PlatformTag, list[_PlatformWheel]],
) -> dict[PlatformTag, list[_PlatformWheel]]:
    """Return all wheels that each platform can install, given the wheels that name each."""
    usable: dict[PlatformTag, list[_PlatformWheel]] = {}
    for platform in sorted(by_platform):
        # A tag that another listed platform can run is no platform of its own. So a universal2
        # wheel beside arm64 wheels counts for arm64, and does not suggest that x86_64 is covered.
        if any(other != platform and other.supports(platform) for other in by_platform):
            continue
        usable[platform] = []
        for tag, wheels in by_platform.items():
            if platform.supports(tag):
                usable[platform] += wheels
    return usable


def _is_incidental(
    wheels: list[_PlatformWheel], others: list[_PlatformWheel], portable: set[_Release]
) -> bool:
    """Return whether a platform has only wheels of another one, and lacks some of its releases.

    For example, maturin has one wheel for both glibc and musl. That does not give Alpine a numpy.
    """
    are_shared = {wheel.filename for wheel in wheels} <= {wheel.filename for wheel in others}
    available = portable.union(wheel.release for wheel in wheels)
    return are_shared and any(wheel.release not in available for wheel in others)


def _coverage_line(
    platform: PlatformTag, wheels: list[_PlatformWheel], portable: set[_Release]
) -> str:
    """Return the line for one platform. The `portable` releases also have a file for any system."""
    line = platform_name(platform)
    if pythons := _describe_pythons(wheels):
        line += f", {pythons}"
    if platform.system not in _SYSTEMS:
        return line
    part = _SYSTEMS[platform.system].versioned_part
    versions = sorted({wheel.system_version for wheel in wheels if wheel.system_version})
    line += f": wheels for {part} {', '.join(map(_dotted, versions))}"
    limiting = _most_demanding_wheel(wheels, portable)
    if limiting is None or limiting.system_version <= _oldest_version(platform):
        # dpip has not looked for the files of older systems, so it cannot say what they lack.
        return line
    return (
        f"{line}. It needs {part} {_dotted(limiting.system_version)} or later: {limiting.release}"
        " has no wheel for an older system, and no source archive of it is included"
    )


def _describe_pythons(wheels: list[_PlatformWheel]) -> str | None:
    """Return "Python 3.12, 3.13" or "Python 3.9 or later"; None if the wheels name no version."""

    def numerically(python: str) -> tuple[int, str]:
        return len(python), python  # "3.9" comes before "3.10".

    exact = {python for wheel in wheels if not wheel.has_stable_abi for python in wheel.pythons}
    if exact:
        return f"Python {', '.join(sorted(exact, key=numerically))}"
    # Only wheels with the stable ABI are left, each of which runs on its Python and all later ones.
    if lower_bounds := {python for wheel in wheels for python in wheel.pythons}:
        return f"Python {max(lower_bounds, key=numerically)} or later"
    return None


def _most_demanding_wheel(
    wheels: list[_PlatformWheel], portable: set[_Release]
) -> _PlatformWheel | None:
    """Return the wheel that decides the oldest version of a system on which all projects run."""
    # Each project counts with its least demanding wheel, of whichever release: an older release may
    # be included for the older systems.
    portable_projects = {release.project for release in portable}
    least_demanding: dict[str, _PlatformWheel] = {}
    for wheel in sorted(wheels, key=lambda wheel: (wheel.system_version, str(wheel.release))):
        if wheel.system_version and wheel.release.project not in portable_projects:
            least_demanding.setdefault(wheel.release.project, wheel)
    by_name = [least_demanding[project] for project in sorted(least_demanding)]
    return max(by_name, key=lambda wheel: wheel.system_version, default=None)


def _dotted(version: SystemVersion) -> str:
    return ".".join(map(str, version))
