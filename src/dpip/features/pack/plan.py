"""Plans an archive: which wheels to install on which Python and platform.

The requirements are resolved for one platform and one Python at a time, as pip would do it there.
`SolutionScope` tells for which other patch versions, and which later Pythons, the same solution is
right, so that only the rest has to be resolved again. Pythons that do not exist yet are resolved
like all others: only wheels without compiled code, or for the stable ABI, fit them.

What the user has named must work, or packing fails. Everything else is left out with a warning.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.packages.python_versions import NamedPython
from dpip.base.packages.requires_python import RequiresPython
from dpip.features.pack.errors import CannotPack
from dpip.features.pack.program import find_program
from dpip.installer.compatibility import PlatformTag
from dpip.resolver import Solution
from dpip.resolver.errors import BuildFailed, BuildsTurnedOff
from dpip.resolver.markers.environment import current_target, with_python
from dpip.resolver.packing import VOLATILE, InstallerWarning, PythonVersion, SolutionScope, dotted
from dpip.simple.names import wheel_name
from dpip.tools import is_lock

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from dpip.features.pack.program import PackedProgram
    from dpip.features.pack.project_lock import ProjectLock
    from dpip.features.pack.wheels import PackedWheel, WheelReader
    from dpip.resolver import Pin, Resolver, ResolveRequest
    from dpip.resolver.markers.environment import Target

OLDEST_MINOR = 9
"""The launcher needs Python 3.9."""
NEWEST_MINOR = max(15, sys.version_info.minor)
"""Up to this version, each Python may have wheels of its own. Later ones share a solution."""
LAST_MINOR = 40
LAST_PATCH = 40
"""Later versions are taken to be like these."""
NO_LIMIT = (4, 0, 0)
COMMON_PLATFORMS = (
    "x86_64-unknown-linux-gnu",
    "aarch64-unknown-linux-gnu",
    "aarch64-apple-darwin",
    "x86_64-apple-darwin",
    "x86_64-pc-windows-msvc",
)
_IMPLEMENTATION = {"implementation_name", "platform_python_implementation"}
_SYSTEMS = {"Darwin": "macOS"}


def packable_python(text: str) -> NamedPython:
    """Read 3.12, 3.12+, or 3.12.4 for 3.12 from that patch version on. Raises UsageError."""
    python = NamedPython.parse(text)
    if (python.major, python.minor) < (3, OLDEST_MINOR):
        raise UsageError(f"a packed executable needs Python 3.{OLDEST_MINOR} or later")
    if (python.major, python.minor) > (3, LAST_MINOR) or (python.patch or 0) > LAST_PATCH:
        raise UsageError(f"there is no Python {text}")
    return python


@dataclass(frozen=True, slots=True)
class PackedRelease:
    """A version of a project, which has its normalized name."""

    project: str
    version: str

    def __str__(self) -> str:
        return f"{self.project} {self.version}"


@dataclass(frozen=True, slots=True)
class PackedEnvironment:
    """What is installed and run from `first_python` up to, but without, `python_below`."""

    first_python: PythonVersion
    python_below: PythonVersion
    variables: dict[str, str]
    """The marker variables that the machine must have."""
    wheels: tuple[PackedWheel, ...]
    tags: tuple[str, ...]
    """The tag that each wheel needs."""
    program: PackedProgram
    platform: str
    """Where it runs, in words."""
    release: PackedRelease | None
    """The release of the first package that the user named."""

    @property
    def is_pure(self) -> bool:
        """Whether its wheels are for any platform."""
        return all(tag.endswith("-any") for tag in self.tags)


@dataclass(slots=True)
class PackPlan:
    """Environments in order of preference, and what the user should know about them."""

    environments: list[PackedEnvironment] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def supported(self) -> list[str]:
        """Return where the archive runs, as lines such as "Python 3.9 to 3.12 on Linux"."""
        by_platform: dict[str, list[PackedEnvironment]] = {}
        for environment in self.environments:
            by_platform.setdefault(environment.platform, []).append(environment)
        by_pythons: dict[str, list[str]] = {}
        for platform, environments in by_platform.items():
            by_pythons.setdefault(_pythons_of(environments), []).append(platform)
        return [f"{pythons} on {', '.join(places)}" for pythons, places in by_pythons.items()]


class _Failure(NamedTuple):
    """Why nothing can be packed for a platform."""

    target: str
    """The Python and the platform, in words, such as "Python 3.12 on aarch64-apple-darwin"."""
    cause: CannotPack


class PackPlanner:
    """Plans one archive.

    `request_for` returns the request for a Python version and a platform, None being the default.
    `lock` checks each solution. `requires_python` has the Pythons that the user's projects support,
    by the path of the file that says so.
    """

    def __init__(
        self,
        resolver: Resolver,
        wheels: WheelReader,
        request_for: Callable[[str, str | None], ResolveRequest],
        program: PackedProgram,
        pythons: Sequence[NamedPython],
        *,
        lock: ProjectLock | None,
        requires_python: Mapping[str, str],
    ) -> None:
        self._requires_python = requires_python
        self._lock = lock
        self._resolver = resolver
        self._wheels = wheels
        self._request_for = request_for
        self._program = program
        newest_first = sorted(pythons, key=lambda python: python.patch or 0, reverse=True)
        self._named = {python.minor: python for python in newest_first}
        """For each minor version, the lowest patch version that was named."""
        open_ended = [python.minor for python in pythons if python.and_later]
        self._all_from = min(open_ended, default=None) if pythons else OLDEST_MINOR
        self._here = current_target()
        self._plan = PackPlan()

    def plan(self, platforms: Sequence[str | None], *, others_if_pure: bool) -> PackPlan:
        """Return the plan for these platforms. Raises CannotPack, and the errors of indexes."""
        for platform in platforms:
            if failure := self._add_platform(platform):
                raise self._explained(failure)
        environments = self._plan.environments
        # Future Pythons do not count: many compiled packages have a slower pure wheel for them.
        existing = (each for each in environments if each.first_python[1] <= NEWEST_MINOR)
        if others_if_pure and any(each.is_pure and each.variables for each in existing):
            for platform in COMMON_PLATFORMS:
                # The user has not asked for this platform, so the others are packed without it.
                if failure := self._add_platform(platform):
                    warning = f"cannot pack for {failure.target}: {failure.cause.message}"
                    self._plan.warnings.append(warning)
        # The wheels are built after the last resolve.
        self._plan.warnings += _not_about_installers(self._resolver.build_warnings)
        self._plan.warnings = list(dict.fromkeys([*self._plan.warnings, *_surprises(environments)]))
        return self._plan

    def _add_platform(self, platform: str | None) -> _Failure | None:
        """Add the environments of a platform to the plan, or return why that is impossible."""
        environments: list[PackedEnvironment] = []
        failures: dict[int, CannotPack] = {}
        where = f" on {platform}" if platform else ""
        for minor in self._minors(environments, failures):
            try:
                environments += self._environments(minor, platform)
            except CannotPack as error:
                if minor in self._named:
                    return _Failure(f"Python 3.{minor}{where}", error)
                failures[minor] = error
        if not environments:
            # A problem that remains where there is a solution says more than having none.
            minor = min(
                failures,
                key=lambda each: (
                    failures[each].unsolved is not None,
                    each != sys.version_info.minor,
                ),
            )
            return _Failure(f"Python 3.{minor}{where}", failures[minor])
        known = self._plan.environments
        known += [each for each in environments if not any(_covers(old, each) for old in known)]
        # It is no news that a program does not run on old Pythons, or compiled code on future ones.
        oldest = min(each.first_python[1] for each in environments)
        gaps = [
            minor
            for minor, error in failures.items()
            if minor <= NEWEST_MINOR and (minor > oldest or error.unsolved is None)
        ]
        for reason, minors in groupby(gaps, lambda minor: failures[minor].message):
            versions = ", ".join(f"3.{minor}" for minor in minors)
            self._plan.warnings.append(f"Python {versions}{where} left out: {reason}")
        return None

    def _explained(self, failure: _Failure) -> CannotPack:
        """Return the error for the user. If there is no solution, it has the resolver's proof."""
        target, cause = failure.target, failure.cause
        message = cause.message
        if cause.unsolved is not None:
            # Hints take time, so they are sought only now that packing fails.
            outcome = self._resolver.solve(cause.unsolved)
            if not isinstance(outcome, Solution):
                message = outcome.explanation.message()
        return CannotPack(f"cannot pack for {target}: {message}", hint=cause.hint, **cause.context)

    def _minors(
        self, environments: list[PackedEnvironment], failures: dict[int, CannotPack]
    ) -> Iterator[int]:
        """Yield the minor versions to resolve for. The caller adds the results in between."""
        for minor in range(OLDEST_MINOR, LAST_MINOR + 1):
            is_covered = any((3, minor, 0) < each.python_below for each in environments)
            # What fails on one future Python is not tried on the others.
            is_hopeless = max(failures, default=0) > NEWEST_MINOR
            is_wanted = self._all_from is not None and minor >= self._all_from and not is_hopeless
            if (is_wanted or minor in self._named) and not is_covered:
                yield minor

    def _environments(self, minor: int, platform: str | None) -> list[PackedEnvironment]:
        """Return environments for the patch versions of one Python, the newest first."""
        named = self._named.get(minor, NamedPython(3, minor))
        environments: list[PackedEnvironment] = []
        patch, lowest = LAST_PATCH, named.patch or 0
        if self._all_from is not None and self._all_from < minor:
            # As in `3.10+` beside `3.12.4`.
            lowest = 0
        while patch >= lowest:
            try:
                environments.append(self._environment((3, minor, patch), lowest, platform))
            except CannotPack:
                if not environments or (named.patch is not None and patch >= named.patch):
                    raise
                break
            patch = environments[-1].first_python[2] - 1
        return environments

    def _environment(
        self, python: PythonVersion, lowest_patch: int, platform: str | None
    ) -> PackedEnvironment:
        if reason := self._why_unsupported(python):
            raise CannotPack(reason)
        request = replace(self._request_for(dotted(python), platform), all_files=True)
        try:
            solution = self._resolver.solve(request, with_hints=False)
        except BuildFailed as failure:
            # What only another Python or platform needs often cannot be built here.
            if isinstance(failure, BuildsTurnedOff) or self._is_here(request.target):
                raise
            raise CannotPack(failure.message, hint=failure.hint, **failure.context) from None
        if not isinstance(solution, Solution):
            error = CannotPack("the requirements have no solution")
            error.unsolved = request
            raise error
        if self._lock is not None:
            self._lock.check(request.target, solution.pins)
        scope = SolutionScope(request, solution, self._resolver.facts)
        _, minor, patch = python
        too_new = scope.upper_bound_against((3, minor, lowest_patch))
        if too_new and minor not in self._named:
            raise CannotPack(too_new, hint="name it with --python-version to pack for it anyway")
        wheels, tags = self._wheels_for(solution.pins, request.target)
        variables = _variables(scope, wheels, request.target)
        first_pin = None if self._program.file else _first_pin(request, solution)
        local = (
            pin.name for pin in solution.pins if pin.url.startswith("file:") and not pin.has_file
        )
        program = find_program(
            self._program,
            first_pin.name if first_pin else "",
            wheels,
            local_project=next(local, ""),
        )

        while patch > lowest_patch and self._holds(scope, (3, minor, patch - 1)):
            patch -= 1
        below = (3, minor, python[2] + 1)
        if python[2] == LAST_PATCH:
            below = self._end(minor, scope, wheels, request.target)
        self._plan.warnings += _not_about_installers(solution.warnings)
        self._plan.warnings += [too_new] if too_new else []
        return PackedEnvironment(
            (3, minor, patch), below, variables, tuple(wheels), tags, program,
            _platform_of(request.target, variables, tags),
            PackedRelease(first_pin.name, first_pin.version) if first_pin else None,
        )  # fmt: skip

    def _is_here(self, target: Target) -> bool:
        return all(
            target.variables[name] == self._here.variables[name]
            for name in ("python_version", "sys_platform", "platform_machine")
        )

    def _why_unsupported(self, python: PythonVersion) -> str:
        for path, bounds in self._requires_python.items():
            supported = RequiresPython.parse(bounds)
            # A lock file lacks the packages that a Python above its bound needs.
            is_supported = supported.includes if is_lock(Path(path).name) else supported.admits
            if not is_supported(dotted(python)):
                return f"{path} needs Python {bounds}"
        return ""

    def _holds(self, scope: SolutionScope, python: PythonVersion) -> bool:
        return scope.holds_for(python) and not self._why_unsupported(python)

    def _end(
        self, minor: int, scope: SolutionScope, wheels: list[PackedWheel], target: Target
    ) -> PythonVersion:
        """Return the first later Python for which a solution is not used."""
        if self._all_from is None or minor < max(self._all_from, NEWEST_MINOR):
            return (3, minor + 1, 0)
        future = with_python(target, f"3.{LAST_MINOR + 1}")
        fits = all(future.rank(wheel.filename) is not None for wheel in wheels)
        for later in range(minor + 1, LAST_MINOR + 1):
            holds = all(self._holds(scope, (3, later, patch)) for patch in (0, LAST_PATCH))
            if not (fits and holds) or scope.upper_bound_against((3, later, 0)):
                return (3, later, 0)
        return NO_LIMIT

    def _wheels_for(
        self, pins: Sequence[Pin], target: Target
    ) -> tuple[list[PackedWheel], tuple[str, ...]]:
        """Return the wheels of a solution and the tags that they need. Raises CannotPack."""
        for pin in pins:
            # Its other wheels show that it has compiled code, so a long build would be in vain.
            others = [file.filename for file in pin.files if file.kind == "wheel"]
            is_compiled = others and not any(name.endswith("-any.whl") for name in others)
            if pin.file.kind == "sdist" and is_compiled and not self._is_here(target):
                raise _needs_build(pin)
        try:
            wheels = self._wheels.read(pins)
        except BuildFailed as error:
            raise CannotPack(error.message, hint=error.hint, **error.context) from None
        tags = []
        for pin, wheel in zip(pins, wheels, strict=True):
            name = wheel_name(wheel.filename)
            if name is None or name.name != pin.name:
                raise CannotPack(f"{wheel.filename} is not a wheel of {pin.name}")
            python, abi, platform = wheel.filename.removesuffix(".whl").split("-")[-3:]
            if pin.file.kind == "sdist" and platform.startswith("linux_"):
                # It was linked against the C library of this machine, which its tag does not say.
                exact = (tag for tag in self._here.tags.platforms if not tag.startswith("linux_"))
                platform = next(exact, platform)
            tags.append(f"{python}-{abi}-{platform}")
            if target.rank(f"{name.name.replace('-', '_')}-0-{tags[-1]}.whl") is None:
                raise _needs_build(pin)
        return wheels, tuple(tags)


def _needs_build(pin: Pin) -> CannotPack:
    return CannotPack(
        f"{pin.name} {pin.version} has compiled code, and no wheel for it",
        hint=f"dpip builds only for its own Python and machine; try --only-binary {pin.name}",
    )


def _not_about_installers(warnings: Sequence[str]) -> list[str]:
    """Leave out the warnings about pip and uv, which a packed executable does not use."""
    return [warning for warning in warnings if not isinstance(warning, InstallerWarning)]


def _surprises(environments: Sequence[PackedEnvironment]) -> Iterator[str]:
    """Yield warnings about a whole plan."""
    hosts = {urlsplit(wheel.url).hostname or "" for each in environments for wheel in each.wheels}
    if any(host in {"localhost", "::1"} or host.startswith("127.") for host in hosts):
        yield "other machines cannot reach this index; use --include"
    by_release: dict[PackedRelease | None, list[PackedEnvironment]] = {}
    for environment in environments:
        by_release.setdefault(environment.release, []).append(environment)
    if len(by_release) > 1:
        parts = (f"{name or 'none'} on {_pythons_of(some)}" for name, some in by_release.items())
        yield f"the version differs: {'; '.join(parts)}"


def _first_pin(request: ResolveRequest, solution: Solution) -> Pin | None:
    """Return the pin of the first requirement, which may be a path without a name."""
    for first in (given.requirement for given in request.requirements[:1]):
        for pin in solution.pins:
            if pin.name == first.name or (first.url and pin.url == first.url):
                return pin
    return None


def _variables(scope: SolutionScope, wheels: list[PackedWheel], target: Target) -> dict[str, str]:
    """Return the marker variables that a machine must have. Raises CannotPack."""
    variables = scope.variables
    for name in sorted(VOLATILE & variables.keys()):
        if not variables[name]:
            hint = "pack on that platform, or use --override"
            raise CannotPack(f"a dependency needs {name}, which is not known", hint=hint)
    for wheel in (each for each in wheels if each.against_windows):
        if target.variables["os_name"] == "nt":
            raise CannotPack(f"{wheel.filename} cannot be installed: {wheel.against_windows}")
        variables["os_name"] = target.variables["os_name"]
    return variables


def _covers(one: PackedEnvironment, other: PackedEnvironment) -> bool:
    """Return whether the first start would choose `one` wherever `other` fits."""
    return (
        one.first_python <= other.first_python
        and other.python_below <= one.python_below
        and one.variables.items() <= other.variables.items()
        and (one.is_pure or one.tags == other.tags)
    )


def _platform_of(target: Target, variables: dict[str, str], tags: Sequence[str]) -> str:
    """Return where an environment runs, in words."""
    offered = PlatformTag.parse(next(iter(target.tags.platforms), "any"))
    needed = [
        min(usable, key=lambda each: each.version)
        for platforms in (tag.rpartition("-")[2].split(".") for tag in tags)
        if "any" not in platforms
        and (usable := [PlatformTag.parse(p) for p in platforms if p in target.tags.platforms])
    ]
    implementation = target.variables["platform_python_implementation"]
    python = f" with {implementation}" if variables.keys() & _IMPLEMENTATION else ""
    if needed:
        strictest = max(needed, key=lambda each: each.version)
        return str(strictest._replace(machine=offered.machine))
    if variables.keys() <= _IMPLEMENTATION:
        return f"any platform{python}"
    system = target.variables["platform_system"]
    details = [variables.get(name, "") for name in ("platform_machine", "platform_release")]
    return " ".join(filter(None, [_SYSTEMS.get(system, system), *details])) + python


def _pythons_of(environments: Sequence[PackedEnvironment]) -> str:
    """Return the Python versions of environments in words, such as "Python 3.9, 3.11 to 3.13"."""
    ranges: list[list[PythonVersion]] = []
    for first, below in sorted((each.first_python, each.python_below) for each in environments):
        if ranges and first <= ranges[-1][1]:
            ranges[-1][1] = max(ranges[-1][1], below)
        else:
            ranges.append([first, below])
    words = []
    for first, below in ranges:
        start = dotted(first if first[2] else first[:2])
        last = dotted((3, below[1], below[2] - 1) if below[2] else (3, below[1] - 1))
        if below == NO_LIMIT:
            words.append(f"{start} and later")
        else:
            words.append(start if start == last else f"{start} to {last}")
    return f"Python {', '.join(words)}"
