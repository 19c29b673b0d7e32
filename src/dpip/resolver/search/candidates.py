"""Candidates: the usable versions of one project, in order of preference.

The solver asks which of some allowed versions to try. The answer is found in two stages, because
the second costs a request, or even a build:

1. The page alone excludes files: by date, format, Requires-Python, yanking and hash
   (`_reason_against`). The others are ranked by their tags. A version is left if any file fits.
2. The metadata of the best such version is read (`find_obstacle`). It may still be broken, or need
   a newer Python than the page has said.

Both stages look at one version at a time, and remember the result: a project may have thousands of
versions, and usually the first will do. An excluded version keeps its reason (`Unusable`), which
becomes a premise of the explanation if there is no solution.

A version has two forms here (see `solver/version_set.py`). Its *number* counts from 1, oldest
first. A set of `Versions` is an integer with one bit for each: `1 << number` has that one alone.
Where the standards leave a choice, docs/design.md#preferred-versions says what is preferred.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace
from packaging.specifiers import InvalidSpecifier

from dpip.resolver.errors import BuildFailed
from dpip.resolver.search.environment import Forked
from dpip.resolver.search.facts import (
    Dependencies,
    ProjectPage,
    Requirement,
    UnavailableFact,
    is_pin,
)
from dpip.resolver.search.reasons import Unusable
from dpip.resolver.search.request import NEVER
from dpip.resolver.search.requirement_chain import PROJECT_KEY
from dpip.resolver.solver.version_set import Universe
from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from dpip.base.errors import DpipError
    from dpip.resolver.search.environment import Environment
    from dpip.resolver.search.facts import CandidateFile
    from dpip.resolver.search.request import ResolveRequest, UserRequirement
    from dpip.resolver.solver.incompatibility import Versions

    ReadMetadata = Callable[[CandidateFile], Dependencies | UnavailableFact]
    RankedFiles = tuple[list[tuple[int, CandidateFile]], list[Unusable]]


class UnusableVersions(NamedTuple):
    """Versions that are excluded for the same reason."""

    versions: Versions
    reason: Unusable


class Candidates:
    """The versions of one project under the rules of a request. Results are cached.

    `given` are the user's requirements, constraints and overrides on this project. A project
    without a page has no versions, so that every requirement on it fails like any other conflict.
    """

    def __init__(
        self,
        name: str,
        request: ResolveRequest,
        environment: Environment,
        page: ProjectPage | UnavailableFact,
        given: tuple[UserRequirement, ...],
    ) -> None:
        self.request = request
        self.environment = environment
        self.name = name
        self.missing = page if isinstance(page, UnavailableFact) else None
        self._page = page if isinstance(page, ProjectPage) else ProjectPage(name, (), ())
        self.universe = Universe(self._page.versions)
        self.preferred = self._preferences()
        self.pinned = self._pinned(given) | self.preferred
        """Versions pinned with `==`, a URL or by an earlier lock. These may be yanked."""
        self.hashes = self._allowed_hashes(given)
        """Those that the user allows, which excludes other files. None if the user gave none."""
        # In `name @ URL#sha256=…` the URL has the hash, so --require-hashes needs no `--hash`.
        has_hash_in_url = any("sha256=" in one.requirement.url.partition("#")[2] for one in given)
        self._needs_hash = request.require_hashes and not has_hash_in_url
        self._lowest = request.resolution == "lowest"
        self._prereleases_allowed = request.releases.allows_prereleases(self.name)
        self.read: Versions = 0
        """Set of versions whose metadata was read."""
        self.skipped: dict[int, UnavailableFact] = {}
        """The error of each version that was passed over because its metadata is unavailable."""
        self.broken: dict[str, UnavailableFact] = {}
        """By URL, the error of each file that has a dead link, or is no archive of its release."""
        self._usable: dict[int, list[CandidateFile] | Unusable] = {}
        self._by_rank: dict[int, RankedFiles] = {}
        self._records: dict[Versions, tuple[Dependencies, CandidateFile]] = {}

    def _allowed_hashes(self, given: tuple[UserRequirement, ...]) -> set[str] | None:
        lines = [set(one.hashes) for one in given if one.hashes]
        if not lines:
            return None
        is_overridden = any(one.requirement.name == self.name for one in self.request.overrides)
        if is_overridden or self.request.universal:
            return set.union(*lines)  # The lines need not all apply to one installation.
        return set.intersection(*lines)  # As in pip.

    def _pinned(self, given: tuple[UserRequirement, ...]) -> Versions:
        """Return the versions that the user names exactly, which may be yanked (PEP 592)."""
        pinned = 0
        for one in given:
            if one.requirement.url:
                pinned |= self.matching(one.requirement)
            # Clause by clause, because other bounds may stand beside the pin, as in pip:
            # `>=1,==1.2` pins 1.2, and so does `===1.2`. `==1.*` pins nothing.
            for clause in one.requirement.specifier.split(","):
                if is_pin(alone := replace(one.requirement, specifier=clause)):
                    pinned |= self.matching(alone)
        return pinned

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

    def listed_files(self, number: int) -> tuple[CandidateFile, ...]:
        """Return all files of a version, as the page lists them, from the index that has it."""
        # The page has the newest version first, and that has the highest number.
        files = self._page.files[len(self.universe) - number]
        if self._page.index_ranks:
            for first in files:
                if self._decides_index(number, first):
                    return tuple(file for file in files if file.index == first.index)
        return files

    def _decides_index(self, number: int, file: CandidateFile) -> bool:
        """Return whether a version comes from the index of this file, and not from a later one."""
        reason = self._reason_against(number, file)
        if self._page.is_index_by_index and file.index in (self._page.index_ranks or ()):
            # For uv, a file that is too new does not exist.
            return reason is None or reason.obstacle != "date"
        return reason is None and self._rank(file) < INCOMPATIBLE

    def installable(self, number: int) -> tuple[CandidateFile, ...]:
        """Return the compatible files of a usable version, best first."""
        return tuple(file for rank, file in self._ranked(number)[0] if rank < INCOMPATIBLE)

    def files_for_others(self, number: int) -> tuple[CandidateFile, ...]:
        """Return the allowed files of a version for other environments, or on equal indexes."""
        compatible = self.installable(number)
        listed = self.listed_files(number)
        if ranks := self._page.index_ranks:
            # Among indexes that are trusted equally, pip may take the file of any.
            on_page = self._page.files[len(self.universe) - number]
            equal = {ranks.get(file.index) for file in listed}
            listed = tuple(file for file in on_page if ranks.get(file.index) in equal)
        files = []
        for file in listed:
            if file in compatible:
                continue
            reason = self._reason_against(number, file)
            # Like its tags, a file's Requires-Python only says that it is for somebody else, who
            # needs its hash in the lock file. A date or --no-binary excludes it for everybody.
            if reason is None or reason.obstacle == "python":
                files.append(file)
        return tuple(files)

    def choose(self, allowed: Versions, read: ReadMetadata) -> Versions | UnusableVersions:
        """Return the version of `allowed` to try first, or the excluded versions with the reason.

        `read` returns a file's metadata, or raises MissingFacts. Raises Forked.
        """
        excluded: UnusableVersions | None = None
        for preferred in self.in_preference_order(allowed):
            number = self._local_or_base(preferred, allowed)
            reason = self.find_obstacle(number, read)
            if reason is None:
                return 1 << number
            if reason.obstacle == "python":
                # A universal resolve for 3.9 and later must not give up a version that needs 3.11.
                # It splits at 3.11, and only the older Pythons go on to an older version.
                self._fork(self.environment.python_forks(reason.detail))
            # One incompatibility has one reason. Versions with another stay allowed, so the solver
            # asks again, and gets that reason then.
            if excluded is None:
                excluded = UnusableVersions(1 << number, reason)
            elif excluded.reason == reason:
                excluded = UnusableVersions(excluded.versions | 1 << number, reason)
        assert excluded is not None
        return excluded

    def _local_or_base(self, number: int, allowed: Versions) -> int:
        """Return a version, or 2.3 for a 2.3+cpu that has no file here. Raises Forked."""
        public, is_local, _ = self.universe.text(number).partition("+")
        if not is_local or isinstance(self.files(number), Unusable):
            return number
        for base in self.universe.members(allowed & self.universe.matching(f"=={public}")):
            if "+" not in self.universe.text(base) and not isinstance(self.files(base), Unusable):
                parts = self.environment.local_forks(
                    self.installable(number), self.installable(base)
                )
                if parts is None:
                    return base
                self._fork(parts)
        return number

    def exclude_by_page(self, allowed: Versions) -> list[UnusableVersions]:
        """Return the reasons against all allowed versions, or [] if the page leaves one usable."""
        by_reason: dict[Unusable, Versions] = {}
        for number in self.universe.members(allowed):
            reason = self.files(number)
            if not isinstance(reason, Unusable):
                return []
            # The newer Pythons of a universal resolve can use it, once `choose` has split.
            if reason.obstacle == "python" and self.environment.python_forks(reason.detail):
                return []
            by_reason[reason] = by_reason.get(reason, 0) | 1 << number
        return [UnusableVersions(versions, reason) for reason, versions in by_reason.items()]

    def _fork(self, parts: tuple[Environment, ...]) -> None:
        if parts:
            raise Forked(parts)

    def _suits_platforms(self, number: int) -> bool:
        """Return whether a version has a file for each --required-environment.

        Raises Forked if it lacks one, but other environments of this search can still use it.
        """
        parts = self.environment.platform_forks(self.installable(number))
        if parts is None:
            return False
        self._fork(parts)
        return True

    def in_preference_order(self, allowed: Versions) -> Iterator[int]:
        """Yield version numbers in order of preference, final releases first.

        A pre-release is a last resort when no final release is left (PEP 440), unless the request
        allows pre-releases.
        """
        # What a lock file has comes first, even a pre-release: a second run must not change it.
        preferred = self.preferred & allowed
        rest = allowed & ~preferred
        last_resort = 0 if self._prereleases_allowed else rest & self.universe.prereleases
        parts = [preferred]
        for group in self._by_index(rest) if self._page.is_index_by_index else [rest]:
            parts += [group & ~last_resort, group & last_resort]
        for part in parts:
            ordered: Iterable[int] = self.universe.members(part)
            if self._lowest:
                ordered = reversed(list(ordered))
            if self._page.index_ranks:
                ordered = sorted(ordered, key=self._index_rank)
            # Within each part, so that --prefer-binary does not put the wheel of a pre-release
            # before the source archive of a final release.
            if self.request.prefer_binary:
                ordered = self._wheels_first(ordered)
            if self.request.tries_yanked:
                ordered = self._yanked_last(ordered)
            yield from ordered

    def _by_index(self, versions: Versions) -> list[Versions]:
        """Split versions by the index from which they would be installed, the first index first."""
        groups: dict[int, Versions] = {}
        for number in self.universe.members(versions):
            rank = self._index_rank(number)
            groups[rank] = groups.get(rank, 0) | 1 << number
        return [groups[rank] for rank in sorted(groups)]

    def _index_rank(self, number: int) -> int:
        """Return the rank of the index from which a version would be installed."""
        ranks = self._page.index_ranks or {}
        return next((ranks.get(file.index, 0) for file in self.installable(number)), 0)

    def _wheels_first(self, numbers: Iterable[int]) -> Iterator[int]:
        """Yield versions with a compatible wheel, then the others."""
        others = []
        for number in numbers:
            if any(rank < SOURCE for rank, _ in self._ranked(number)[0]):
                yield number
            else:
                others.append(number)
        yield from others

    def _yanked_last(self, numbers: Iterable[int]) -> Iterator[int]:
        # Not `sorted`: that would parse the files of every version, and the first usually does.
        yanked = []
        for number in numbers:
            if self.is_yanked(number):
                yanked.append(number)
            else:
                yield number
        yield from yanked

    def is_yanked(self, number: int) -> bool:
        """Return whether all files of a version are yanked."""
        files = self._page.files[len(self.universe) - number]
        return all(file.yanked is not None for file in files)

    def _allows_yanked_files(self, number: int) -> bool:
        if self.pinned >> number & 1:
            return True
        return self.request.tries_yanked and self.is_yanked(number)

    def _preferences(self) -> Versions:
        """Return the versions in an earlier lock file, or in the parts that are solved already."""
        # With `==`, a preference for 2.0 is also one for the local version 2.0+cpu. A universal
        # search needs that: the 2.0 of macOS may have no file for the other systems.
        operator = "==" if self.request.universal else "==="
        preferred = 0
        for version in self.request.preferences.get(self.name, ()):
            preferred |= self.matching(Requirement(self.name, operator + version))
        return preferred

    def find_obstacle(self, number: int, read: ReadMetadata) -> Unusable | None:
        """Return the reason why a version is unusable, or None. Reads its metadata.

        Raises DpipError if its build fails or its link is dead.
        """
        files = self.files(number)
        if isinstance(files, Unusable):
            return files
        if 1 << number in self._records:
            return None  # It was accepted before, and the solver has backtracked since.
        if not self._suits_platforms(number):
            return Unusable(self.name, "platform")
        failures: list[UnavailableFact] = []
        for file in files:
            metadata = read(file)
            if isinstance(metadata, Dependencies):
                return self._accept(number, metadata, file)
            failures.append(metadata)
            if metadata.cause == "broken":
                self.broken[file.url] = metadata
            if metadata.cause in {"invalid", "build-failed"}:
                break  # Other files of the release have the same error.
        for failure in failures:
            if failure.error is not None:
                raise self._with_way_out(failure.error, number)
        # The error of the best file is reported: the others were only tried in its place.
        self.skipped[number] = failures[0]
        reason = Unusable(self.name, "metadata", failures[0].detail or failures[0].cause)
        self._usable[number] = reason
        return reason

    def _with_way_out(self, error: DpipError, number: int) -> DpipError:
        """Return a copy of an error: the fact that has it may serve several searches."""
        error = error.with_headers({})
        error.context = error.context | {PROJECT_KEY: self.name}
        excluded = f"{self.name}!={self.universe.text(number)}"
        error.hint = f"to go on with another release, add the requirement '{excluded}'"
        if isinstance(error, BuildFailed):
            error.hint += f", or `--only-binary {self.name}`"
        return error

    def _accept(self, number: int, record: Dependencies, file: CandidateFile) -> Unusable | None:
        """Store a version's metadata if the request allows that, and it admits the target."""
        is_locked = self.preferred >> number & 1
        if record.repaired and self.request.skips_invalid_requirements and not is_locked:
            detail = (
                f"{file.filename} has a requirement that pip and uv reject: {record.repaired[0]}"
            )
            self.skipped[number] = UnavailableFact("invalid", detail)
            reason = self._usable[number] = Unusable(self.name, "metadata", detail)
            return reason
        # A page need not say which Pythons a file requires, and --find-links folders cannot.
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
        files = self._usable.get(number)
        if files is None:
            files = self._usable[number] = self._select_files(number)
        return files

    def _select_files(self, number: int) -> list[CandidateFile] | Unusable:
        kept, reasons = self._ranked(number)
        if any(rank < INCOMPATIBLE for rank, _ in kept):
            return _metadata_order(kept)
        if kept:
            # Files are allowed, but all are wheels for other platforms or Pythons.
            return Unusable(self.name, "platform")
        # Each file has a reason against it, but an explanation names one for the whole version.
        return min(reasons, key=lambda each: _OBSTACLE_ORDER.index(each.obstacle), default=NO_FILES)

    def _ranked(self, number: int) -> RankedFiles:
        """Return the allowed files of a version with ranks, and the reasons against others."""
        if number in self._by_rank:
            return self._by_rank[number]
        kept: list[tuple[int, CandidateFile]] = []
        reasons: list[Unusable] = []
        for file in self.listed_files(number):
            reason = self._reason_against(number, file)
            if reason is None:
                kept.append((self._rank(file), file))
            else:
                reasons.append(reason)
        if len(kept) > 1:
            # Of wheels with the same tags, the highest build tag wins (PEP 427):
            # a-1.0-2-py3-none-any replaces a-1.0-1-py3-none-any. The second sort is stable, and
            # keeps that order. Counting hyphens spares parsing the names if no wheel has a build
            # tag.
            if any(file.filename.count("-") == BUILD_TAG_HYPHENS for _, file in kept):
                kept.sort(key=lambda each: build_number(each[1]), reverse=True)
            kept.sort(key=lambda each: each[0])
        return self._by_rank.setdefault(number, (kept, reasons))

    def _rank(self, file: CandidateFile) -> int:
        """Rank a file: compatible wheels, then source archives, then incompatible wheels."""
        if file.kind == "sdist":
            return SOURCE
        rank = self.environment.rank(file.filename)
        return INCOMPATIBLE if rank is None else rank

    def _reason_against(self, number: int, file: CandidateFile) -> Unusable | None:
        """Return why the request excludes a file, by what the page says. Tags are not checked."""
        request, formats = self.request, self.request.formats
        newest = request.cutoff(self.name)
        if newest is not None and not _is_uploaded_before(file, newest):
            return Unusable(self.name, "date")
        if file.kind == "wheel" and not formats.allows_wheels(self.name):
            return Unusable(self.name, "format", "--no-binary excludes wheels")
        if file.kind == "sdist" and not formats.allows_sdists(self.name):
            return Unusable(self.name, "format", "--only-binary excludes source distributions")
        # False is --only-final. None, the default, only makes pre-releases the last resort.
        if self._prereleases_allowed is False and self.universe.prereleases >> number & 1:
            return Unusable(self.name, "early")
        if file.requires_python and not self._admits_python(file.requires_python):
            return Unusable(self.name, "python", file.requires_python)
        if file.yanked is not None and not self._allows_yanked_files(number):
            return Unusable(self.name, "yanked", file.yanked)
        # With --require-hashes, a dependency for which the user gave no hash has no allowed file.
        is_checked = self.hashes is not None or self._needs_hash
        if is_checked and f"sha256:{file.sha256}" not in (self.hashes or ()):
            return Unusable(self.name, "hash")
        return None


BUILD_TAG_HYPHENS = 5
"""Number of hyphens in the name of a wheel with a build tag."""
SOURCE = 1 << 40
"""Rank of source archives. Lower is better, and every compatible wheel has a lower one."""
INCOMPATIBLE = 1 << 41
"""Rank of wheels that cannot be installed. Their metadata may still be read."""
NO_FILES = Unusable("", "metadata", "no files")
_OBSTACLE_ORDER = ("yanked", "python", "format", "early", "hash", "date")
"""If the files of a version are excluded for different reasons, the first of these is named."""


def _is_uploaded_before(file: CandidateFile, moment: float) -> bool:
    # As in pip and uv, the limit is not for the files in a folder.
    if moment == NEVER or file.url.startswith("file:"):
        return True
    # A file without an upload time may be of any age, so --exclude-newer cannot accept it.
    return file.upload_time is not None and file.upload_time < moment


def _metadata_order(ranked: list[tuple[int, CandidateFile]]) -> list[CandidateFile]:
    """Return the files to read metadata from. Each is tried only if those before it are broken.

    The files of a release are taken to have the same dependencies. A release may have dozens of
    wheels, so only a few files are tried before it counts as unusable.
    """
    wheels = [file for rank, file in ranked if rank < SOURCE][:2]
    if not wheels:
        # The source archive will be installed. But a wheel for another platform tells its
        # dependencies with one request, where the archive may need a build.
        wheels = [file for rank, file in ranked if rank == INCOMPATIBLE][:1]
    source_archives = [file for rank, file in ranked if rank == SOURCE][:1]
    return wheels + source_archives


def build_number(file: CandidateFile) -> tuple[int, str]:
    """Return a wheel's build tag as a sort key (PEP 427); higher is newer."""
    wheel = wheel_name(file.filename)
    build = wheel.build if wheel else ""
    digits = build[: len(build) - len(build.lstrip("0123456789"))]
    return int(digits or 0), build[len(digits) :]
