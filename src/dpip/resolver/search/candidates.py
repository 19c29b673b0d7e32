"""Candidates: the usable versions of one project, in order of preference."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace
from packaging.specifiers import InvalidSpecifier

from dpip.resolver.names import wheel_name
from dpip.resolver.search.environment import Forked
from dpip.resolver.search.facts import Dependencies, Requirement, UnavailableFact
from dpip.resolver.search.reasons import MissingProject, Obstacle, Unusable
from dpip.resolver.solver.version_set import Universe

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from dpip.resolver.search.environment import Environment
    from dpip.resolver.search.facts import CandidateFile, ProjectPage
    from dpip.resolver.search.request import ResolveRequest, UserRequirement
    from dpip.resolver.solver.incompatibility import Versions

    ReadMetadata = Callable[[CandidateFile], Dependencies | UnavailableFact]
    RankedFiles = tuple[list[tuple[int, CandidateFile]], list[Unusable]]


class UnusableVersions(NamedTuple):
    """Versions that are excluded for the same reason."""

    versions: Versions
    reason: Unusable


class Candidates:
    """The versions of one project under the rules of a request. Results are cached."""

    def __init__(
        self,
        request: ResolveRequest,
        environment: Environment,
        page: ProjectPage | MissingProject,
        given: tuple[UserRequirement, ...],
    ) -> None:
        self.request = request
        self.environment = environment
        self.missing = page if isinstance(page, MissingProject) else None
        self.page = None if isinstance(page, MissingProject) else page
        self.name = page.name
        self.universe = Universe(() if self.page is None else self.page.versions)
        self.pinned = self._pinned(given) | self._preferred()
        """Versions pinned with `==`, a URL or by an earlier lock. Only these may be yanked."""
        self.hashes = frozenset(each for one in given for each in one.hashes)
        self._needs_hash = request.require_hashes and not any(
            "sha256=" in one.requirement.url.partition("#")[2] for one in given
        )
        self._lowest = request.resolution == "lowest" or (
            request.resolution == "lowest-direct"
            and any(
                each.requirement.name == self.name and environment.matches(each.requirement.marker)
                for each in request.requirements
            )
        )
        self._prereleases_allowed = request.releases.allows_prereleases(self.name)
        self.read: Versions = 0
        """Set of versions whose metadata was read."""
        self._usable: dict[int, list[CandidateFile] | Unusable] = {}
        self._by_rank: dict[int, RankedFiles] = {}
        self._records: dict[Versions, tuple[Dependencies, CandidateFile]] = {}

    def _pinned(self, given: tuple[UserRequirement, ...]) -> Versions:
        found = 0
        for one in given:
            if one.requirement.url:
                found |= self.matching(one.requirement)
            for clause in one.requirement.specifier.split(","):
                if clause.startswith("==") and not clause.endswith("*"):
                    found |= self.matching(replace(one.requirement, specifier=clause))
        return found

    def matching(self, requirement: Requirement) -> Versions:
        """Return the versions that match a requirement. An invalid specifier matches none."""
        if not requirement.specifier:
            return self.universe.released
        try:
            return self.universe.matching(requirement.specifier)
        except InvalidSpecifier:
            return 0

    def chosen(self, version: Versions) -> tuple[Dependencies, CandidateFile]:
        """Return the metadata of a version that was chosen, and the file that has it."""
        return self._records[version]

    def installable(self, number: int) -> tuple[CandidateFile, ...]:
        """Return the compatible files of a usable version, best first."""
        return tuple(file for rank, file in self._ranked(number)[0] if rank < INCOMPATIBLE)

    def files_for_others(self, number: int) -> tuple[CandidateFile, ...]:
        """Return the allowed files of a version that are for other environments."""
        assert self.page is not None
        compatible = self.installable(number)
        rest = (f for f in self.page.files[len(self.universe) - number] if f not in compatible)
        reasons = ((file, self._reason_against(number, file)) for file in rest)
        return tuple(file for file, why in reasons if why is None or why.obstacle == "python")

    def choose(self, allowed: Versions, read: ReadMetadata) -> Versions | UnusableVersions:
        """Return the version of `allowed` to try first, or the excluded versions with the reason.

        `read` returns a file's metadata, or raises MissingFacts.
        """
        excluded: UnusableVersions | None = None
        for number in self.in_preference_order(allowed):
            reason = self.find_obstacle(number, read)
            if reason is None:
                return 1 << number
            if reason.obstacle == "python":
                self._fork(self.environment.python_forks(reason.detail))
            if excluded is None or excluded.reason == reason:
                before = 0 if excluded is None else excluded.versions
                excluded = UnusableVersions(before | 1 << number, reason)
        assert excluded is not None
        return excluded

    def exclude_by_page(self, allowed: Versions) -> list[UnusableVersions]:
        """Return the reasons against all allowed versions, or [] if the page leaves one usable."""
        found: dict[Unusable, Versions] = {}
        for number in self.universe.members(allowed):
            reason = self.files(number)
            if not isinstance(reason, Unusable):
                return []
            if reason.obstacle == "python" and self.environment.python_forks(reason.detail):
                return []
            found[reason] = found.get(reason, 0) | 1 << number
        return [UnusableVersions(versions, reason) for reason, versions in found.items()]

    def _fork(self, parts: tuple[Environment, ...]) -> None:
        if parts:
            raise Forked(parts)

    def _suits_platforms(self, number: int) -> bool:
        parts = self.environment.platform_forks(self.installable(number))
        self._fork(parts or ())
        return parts is not None

    def in_preference_order(self, allowed: Versions) -> Iterator[int]:
        """Yield version numbers in order of preference, final releases first.

        A pre-release is a last resort when no final release is left (PEP 440), unless the request
        allows pre-releases.
        """
        preferred = self._preferred() & allowed
        rest = allowed & ~preferred
        last = 0 if self._prereleases_allowed else rest & self.universe.prereleases
        for part in (preferred, rest & ~last, last):
            members = self.universe.members(part)
            ordered = reversed(list(members)) if self._lowest else members
            yield from self._wheels_first(ordered) if self.request.prefer_binary else ordered

    def _wheels_first(self, numbers: Iterable[int]) -> Iterator[int]:
        """Yield versions with a compatible wheel, then the others."""
        others = []
        for number in numbers:
            if any(rank < SOURCE for rank, _ in self._ranked(number)[0]):
                yield number
            else:
                others.append(number)
        yield from others

    def _preferred(self) -> Versions:
        preferred = 0
        for version in self.request.preferences.get(self.name, ()):
            preferred |= self.matching(Requirement(self.name, f"==={version}"))
        return preferred

    def find_obstacle(self, number: int, read: ReadMetadata) -> Unusable | None:
        """Return the reason why a version is unusable, or None. Reads its metadata."""
        files = self.files(number)
        if isinstance(files, Unusable):
            return files
        if 1 << number in self._records:
            return None
        if not self._suits_platforms(number):
            return Unusable(self.name, "platform")
        failures: list[UnavailableFact] = []
        for file in files:
            found = read(file)
            if isinstance(found, Dependencies):
                return self._accept(number, found, file)
            failures.append(found)
            if found.cause == "invalid":
                break  # Other files of the release have the same error.
        reason = Unusable(self.name, "metadata", failures[0].detail or failures[0].cause)
        self._usable[number] = reason
        return reason

    def _accept(self, number: int, record: Dependencies, file: CandidateFile) -> Unusable | None:
        """Store a version's metadata if its Requires-Python admits the target."""
        if not self._admits_python(record.requires_python):
            reason = Unusable(self.name, "python", record.requires_python)
            self._usable[number] = reason
            return reason
        self._records[1 << number] = record, file
        self.read |= 1 << number
        return None

    def _admits_python(self, bounds: str) -> bool:
        return self.request.ignore_requires_python or self.environment.admits_python(bounds)

    def files(self, number: int) -> list[CandidateFile] | Unusable:
        """Return the files to read a version's metadata from, best first, or why there are none."""
        found = self._usable.get(number)
        if found is None:
            found = self._usable[number] = self._select_files(number)
        return found

    def _select_files(self, number: int) -> list[CandidateFile] | Unusable:
        kept, reasons = self._ranked(number)
        if any(rank < INCOMPATIBLE for rank, _ in kept):
            return _metadata_order(kept)
        if kept:
            return Unusable(self.name, "platform")
        return min(reasons, key=lambda each: _OBSTACLE_ORDER[each.obstacle], default=NO_FILES)

    def _ranked(self, number: int) -> RankedFiles:
        """Return the allowed files of a version with ranks, and the reasons against others."""
        found = self._by_rank.get(number)
        if found is None:
            found = self._by_rank[number] = self._rank_all(number)
        return found

    def _rank_all(self, number: int) -> RankedFiles:
        assert self.page is not None
        kept: list[tuple[int, CandidateFile]] = []
        reasons: list[Unusable] = []
        for file in self.page.files[len(self.universe) - number]:
            reason = self._reason_against(number, file)
            if reason is None:
                kept.append((self._rank(file), file))
            else:
                reasons.append(reason)
        if len(kept) > 1:
            if any(file.filename.count("-") == BUILD_TAG_HYPHENS for _, file in kept):
                kept.sort(key=lambda each: build_number(each[1]), reverse=True)
            kept.sort(key=lambda each: each[0])
        return kept, reasons

    def _rank(self, file: CandidateFile) -> int:
        """Rank a file: compatible wheels, then source archives, then incompatible wheels."""
        if file.kind == "sdist":
            return SOURCE
        rank = self.environment.rank(file.filename)
        return INCOMPATIBLE if rank is None else rank

    def _reason_against(self, number: int, file: CandidateFile) -> Unusable | None:
        request, formats = self.request, self.request.formats
        newest = request.exclude_newer_packages.get(self.name, request.exclude_newer)
        if newest is not None and not _is_uploaded_before(file, newest):
            return Unusable(self.name, "date")
        if file.kind == "wheel" and not formats.allows_wheels(self.name):
            return Unusable(self.name, "format", "--no-binary excludes wheels")
        if file.kind == "sdist" and not formats.allows_sdists(self.name):
            return Unusable(self.name, "format", "--only-binary excludes source distributions")
        if self._prereleases_allowed is False and self.universe.prereleases >> number & 1:
            return Unusable(self.name, "early")
        if file.requires_python and not self._admits_python(file.requires_python):
            return Unusable(self.name, "python", file.requires_python)
        if file.yanked is not None and not self.pinned >> number & 1:
            return Unusable(self.name, "yanked", file.yanked)
        if (self.hashes or self._needs_hash) and f"sha256:{file.sha256}" not in self.hashes:
            return Unusable(self.name, "hash")
        return None


BUILD_TAG_HYPHENS = 5
"""Number of hyphens in the name of a wheel with a build tag."""
SOURCE = 1 << 40
INCOMPATIBLE = 1 << 41
NO_FILES = Unusable("", "metadata", "no files")
_OBSTACLE_ORDER: dict[Obstacle, int] = {
    "yanked": 0,
    "python": 1,
    "platform": 2,
    "format": 3,
    "early": 4,
    "hash": 5,
    "date": 6,
    "metadata": 7,
    "url": 8,
}


def _is_uploaded_before(file: CandidateFile, moment: float) -> bool:
    return file.upload_time is not None and file.upload_time < moment


def _metadata_order(ranked: list[tuple[int, CandidateFile]]) -> list[CandidateFile]:
    """Prefer compatible wheels, then any wheel (it saves a build), then a source archive."""
    files = [file for rank, file in ranked if rank < SOURCE]
    if not files:
        files = [file for rank, file in ranked if rank == INCOMPATIBLE][:1]
    return files[:2] + [file for rank, file in ranked if rank == SOURCE][:1]


def build_number(file: CandidateFile) -> tuple[int, str]:
    """Return a wheel's build tag as a sort key (PEP 427); higher is newer."""
    wheel = wheel_name(file.filename)
    build = wheel.build if wheel else ""
    digits = build[: len(build) - len(build.lstrip("0123456789"))]
    return int(digits or 0), build[len(digits) :]
