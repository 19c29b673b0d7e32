"""A platform is every version of one system on one architecture. Pure.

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
    from collections.abc import Iterable, Sequence

    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import CandidateFile

SystemVersion = tuple[int, ...]
"""Such as `(2, 28)` for glibc 2.28; empty for a system without versions, such as Windows."""


class _System(NamedTuple):
    name: str
    versioned_part: str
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
    """Return the system of a target, with its version and architecture."""
    tags = (PlatformTag.parse(tag) for tag in target.tags.platforms)
    first = PlatformTag.parse(next(iter(target.tags.platforms), "any"))
    return next((tag for tag in tags if tag.system in _SYSTEMS), first)


def with_version(target: Target, version: SystemVersion | None = None) -> Target:
    """Return a target on another version of its system; by default, on the newest."""
    own = system_of(target)
    if own.system not in _SYSTEMS:
        return target
    major, minor = version or _SYSTEMS[own.system].newest
    return with_platform_tag(target, f"{own.system}_{major}_{minor}_{own.machine}")


def needed_version(filename: str, target: Target) -> SystemVersion:
    """Return the oldest version of a target's system that runs a file; () if any does."""
    wheel = wheel_name(filename)
    tags = [tag for tag in wheel.platforms if tag in target.tags.platforms] if wheel else []
    return min((PlatformTag.parse(tag).version for tag in tags), default=())


def just_too_old(files: Iterable[CandidateFile], target: Target) -> Target | None:
    """Return the newest version of a system that cannot run all files; None if all versions can."""
    needed = max((needed_version(file.filename, target) for file in files), default=())
    if needed <= _oldest(system_of(target)):
        return None
    major, minor = needed
    # Since macOS 11, only the first number counts. Its predecessor was 10.16.
    return with_version(target, (major, minor - 1) if minor else (major - 1, 16))


def wheels_for_all_versions(files: Sequence[CandidateFile], target: Target) -> set[CandidateFile]:
    """Return the wheels that a target and the older versions of its system choose.

    `files` are those of one release that the target can install, the best first.
    """
    system = system_of(target)
    wheels = [file for file in files if file.kind == "wheel"]
    versions = {needed_version(file.filename, target) for file in wheels} | {_oldest(system)}
    chosen = set(wheels[:1])
    # Newer pips prefer a tag such as linux_aarch64 to all manylinux tags. Older ones and uv do not.
    plain = [file for file in wheels if file.filename.endswith(f"-linux_{system.machine}.whl")]
    chosen.update(plain[:1])
    for version in filter(None, versions) if len(wheels) > 1 else ():
        if system.machine != "arm64" or version >= _FIRST_MACOS_ON_ARM:
            older = with_version(target, version)
            ranks = {x: rank for x in wheels if (rank := older.rank(x.filename)) is not None}
            chosen.update(sorted(ranks, key=ranks.__getitem__)[:1])
    return chosen


def _oldest(tag: PlatformTag) -> SystemVersion:
    if tag.system not in _SYSTEMS:
        return ()
    return _FIRST_MACOS_ON_ARM if tag.machine == "arm64" else _SYSTEMS[tag.system].oldest


def platform_name(tag: PlatformTag) -> str:
    """Return a platform without a version, such as "Linux x86_64 (glibc)"."""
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


def coverage(filenames: Iterable[str]) -> list[str]:
    """Return a line for each platform that some files are for, with its versions and Pythons.

    A snapshot records only its files (docs/design.md#snapshots), so this is read from their names.
    """
    portable = set()
    by_platform: dict[PlatformTag, list[_PlatformWheel]] = {}
    for filename in filenames:
        wheel = wheel_name(filename)
        release = " ".join(map(str, release_of(filename) or [filename]))
        if wheel is None or "any" in wheel.platforms:
            portable.add(release)
            continue
        pythons = {f"3.{tag[3:]}" for tag in wheel.pythons if tag.startswith(("cp3", "pp3"))}
        for tag in map(PlatformTag.parse, wheel.platforms):
            entry = _PlatformWheel(filename, release, tag.version, pythons, "abi3" in wheel.abis)
            by_platform.setdefault(tag._replace(version=()), []).append(entry)
    usable = {
        platform: [x for tag, some in by_platform.items() if platform.supports(tag) for x in some]
        for platform in sorted(by_platform)
        # A universal2 wheel counts for arm64. It does not show that x86_64 is covered too.
        if not any(other != platform and other.supports(platform) for other in by_platform)
    }
    return [
        _covered(platform, wheels, portable)
        for platform, wheels in usable.items()
        if not any(_is_incidental(wheels, others, portable) for others in usable.values())
    ]


def _is_incidental(
    wheels: list[_PlatformWheel], others: list[_PlatformWheel], portable: set[str]
) -> bool:
    """Return whether a platform has only wheels of another one, and lacks some of its releases.

    For example, maturin has one wheel for both glibc and musl. That does not give Alpine a numpy.
    """
    are_shared = {each.filename for each in wheels} <= {each.filename for each in others}
    available = portable.union(each.release for each in wheels)
    return are_shared and any(each.release not in available for each in others)


class _PlatformWheel(NamedTuple):
    filename: str
    release: str
    """Such as "lamp 1.0"."""
    needs: SystemVersion
    pythons: set[str]
    has_stable_abi: bool


def _covered(platform: PlatformTag, wheels: list[_PlatformWheel], portable: set[str]) -> str:
    """Return the line for one platform. The `portable` releases also have a file for any system."""
    line = platform_name(platform)
    exact = {python for each in wheels if not each.has_stable_abi for python in each.pythons}
    named = exact or {python for each in wheels for python in each.pythons}
    if pythons := sorted(named, key=lambda python: (len(python), python)):
        line += f", Python {', '.join(pythons)}" if exact else f", Python {pythons[-1]} or later"
    if platform.system not in _SYSTEMS:
        return line
    part = _SYSTEMS[platform.system].versioned_part
    versions = sorted({each.needs for each in wheels if each.needs})
    line += f": wheels for {part} {', '.join(map(_dotted, versions))}"
    # By project, because an older release may be included for the older systems.
    anywhere = {release.partition(" ")[0] for release in portable}
    best: dict[str, _PlatformWheel] = {}
    for wheel in sorted(wheels, key=lambda each: (each.needs, each.release)):
        if wheel.needs and (project := wheel.release.partition(" ")[0]) not in anywhere:
            best.setdefault(project, wheel)
    if not (oldest := {wheel.release: wheel.needs for wheel in best.values()}):
        return line
    release = max(sorted(oldest), key=oldest.__getitem__)
    if oldest[release] <= _oldest(platform):
        # dpip has not looked for the files of older systems, so it cannot say what they lack.
        return line
    return (
        f"{line}. It needs {part} {_dotted(oldest[release])} or later: {release} has no wheel for"
        " an older system, and no source archive of it is included"
    )


def _dotted(version: SystemVersion) -> str:
    return ".".join(map(str, version))
