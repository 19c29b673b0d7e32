"""The file that pip takes for one project, given some of the requirements on it.

`candidates.py` has dpip's own preferences (docs/design.md#preferred-versions). These are pip's, and
differ: all indexes are merged, upper bounds on Python count, and any requirement can allow a
pre-release or a yanked file (`pip_rules.py`). They hold for pip 23.0 to 26.3. Where those disagree,
`PipMayDiffer` is raised.

The versions of a project are numbered from 1 for the oldest. A set of versions is an integer in
which the bit with each version's number is set (`solver/version_set.py`). So `a & b` is the
intersection of two sets, and `a & ~b` is `a` without `b`.
"""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.base.packages.requires_python import RequiresPython
from dpip.resolver import names
from dpip.resolver.markers import parser
from dpip.resolver.search.candidates import build_number
from dpip.resolver.search.facts import CandidateFile, is_pin
from dpip.resolver.search.pip_rules import NEWEST_PIP, OLDEST_PIP
from dpip.resolver.search.request import ALL
from dpip.resolver.solver.version_set import Universe, clauses
from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from packaging.version import Version

    from dpip.resolver.search.facts import Dependencies, ProjectPage, Requirement
    from dpip.resolver.search.request import UserRequirement

MAX_COMBINATIONS = 1000
"""Of the requirements on one project. Real projects have a dozen."""
INSTALLED = CandidateFile("the installed version", "", "wheel")
"""Stands for the installed version of a project among its files."""


class PipMayDiffer(Exception):
    """It is not certain what pip would do. The text says why, as in "lamp has no usable file"."""


class PipRequest(msgspec.Struct, frozen=True, kw_only=True):
    """All that decides which files pip chooses, besides the indexes. Names are normalized."""

    requirements: tuple[UserRequirement, ...]
    """Without URLs, and only those whose markers are true, like `constraints`."""
    constraints: tuple[Requirement, ...] = ()
    """Limits on versions, which do not require their packages."""
    sources: tuple[str, ...]
    """The URLs of the indexes in pip's order, after "" if there are --find-links."""
    markers: Mapping[str, str]
    """The values of the marker variables (PEP 508), such as `{"os_name": "posix"}`."""
    python: str
    """The version to compare with Requires-Python, as X.Y.Z."""
    tags: Mapping[str, int]
    """The rank of each compatible tag, such as "py3-none-any"; 0 is the best."""
    present: Mapping[str, Dependencies] = msgspec.field(default_factory=dict)
    """Projects that are given as a path or a URL. No other version of them can be chosen."""
    installed: Mapping[str, Dependencies] = msgspec.field(default_factory=dict)
    """Installed projects. pip keeps each of them unless a requirement excludes its version."""
    to_upgrade: frozenset[str] = frozenset()
    """Those of them that pip would replace by a newer version."""
    locked: Mapping[str, CandidateFile] = msgspec.field(default_factory=dict)
    """Files that a lock file gives in place of all indexes."""
    only_binary: frozenset[str] = frozenset()
    """Names or ":all:", for which only wheels are used."""
    no_binary: frozenset[str] = frozenset()
    """Names or ":all:", for which only source archives are used."""
    uploaded_before: float | None = None
    """Seconds since the epoch. Files that were uploaded then or later are not used."""
    pre: bool = False
    """Whether pre-releases are allowed, as with `--pre`."""
    prefer_binary: bool = False
    """Whether an older wheel is preferred to a newer source archive."""
    no_dependencies: bool = False
    """Whether only the user's requirements are chosen, as with `--no-deps`."""
    require_hashes: bool = False
    """Whether each package must have a hash from the user."""
    splits_extras: bool = False
    """Whether pip takes `lamp[red]<2` for `lamp<2` too, as it does since 23.3."""


def applies(requirement: Requirement, markers: Mapping[str, str], extras: Iterable[str]) -> bool:
    """Return whether a marker is true without an extra, or with one. Raises PipMayDiffer.

    A requirement without a marker always applies. `markers` has the values of the variables
    (PEP 508), and `extras` are asked of the package that has the requirement.
    """
    if not requirement.marker:
        return True
    marker = parser.parse(requirement.marker)
    if not parser.is_same_in_all_pips(marker):
        raise PipMayDiffer(f"versions of pip disagree about the marker of {requirement}")
    return any(parser.evaluate(marker, markers, extra) for extra in ("", *extras))


def admits(requirement: Requirement, version: str) -> bool:
    """Return whether a valid version meets a requirement's specifier, even as a pre-release."""
    return all(each.contains(version, prereleases=True) for each in clauses(requirement.specifier))


def check_bounds(requirements: Iterable[Requirement], version: str) -> None:
    """Raise PipMayDiffer if only newer pips let a version pass a `>` or a `<`.

    In older ones, `>1.0rc1` excludes 1.0.post1 and 1.0+cpu, and `<1.0.post1` excludes 1.0rc1.
    """
    parsed = names.version(version)
    for clause in (one for each in requirements for one in clauses(each.specifier)):
        is_above = clause.operator == ">" and (parsed.is_postrelease or parsed.local)
        is_below = clause.operator == "<" and parsed.is_prerelease
        if (is_above or is_below) and clause.contains(parsed, prereleases=True):
            bound = names.version(clause.version)
            if names.version(bound.base_version) == names.version(parsed.base_version):
                raise PipMayDiffer(f"versions of pip disagree whether {version} is {clause}")


class SeenRequirements(msgspec.Struct):
    """The requirements on one project that pip can know of when it chooses a version."""

    always: list[Requirement] = []
    """Those of the user, which it knows from the start."""
    sometimes: list[Requirement] = []
    """It knows any combination of these, depending on the order in which it works."""
    is_wanted_at_start: bool = False
    """If not, `always` has only constraints, and pip knows at least one of `sometimes`."""

    def all(self) -> list[Requirement]:
        """Return both kinds."""
        return [*self.always, *self.sometimes]

    def surely_include(self, test: Callable[[Requirement], bool]) -> bool:
        """Return whether each combination has a requirement that passes a test."""
        if any(map(test, self.always)):
            return True
        return not self.is_wanted_at_start and all(map(test, self.sometimes))


class _Choice(NamedTuple):
    """A version by its number, and the file of it that pip takes."""

    number: int
    file: CandidateFile


class _FileRank(NamedTuple):
    """What pip sorts the files of one version by, in this order. It takes the greatest."""

    has_allowed_hash: bool
    is_not_yanked: bool
    tag_preference: int
    build: tuple[int, str]


class _Release(NamedTuple):
    """A version, and where its files are: pages, each with the version's position on it."""

    version: str
    places: list[tuple[ProjectPage, int]]


def _contains(versions: int, number: int) -> bool:
    return bool(versions >> number & 1)


def _merged_releases(pages: Sequence[ProjectPage], installed: str | None) -> list[_Release]:
    """Return the versions on all pages together with the installed one, the newest first."""
    if len(pages) == 1 and (installed is None or installed in pages[0].versions):
        # One page is sorted already. Parsing its versions, maybe thousands, would be wasted.
        [page] = pages
        return [_Release(text, [(page, position)]) for position, text in enumerate(page.versions)]

    # Pages may spell one version differently, as 1.0 and 1.0.0.
    places: dict[Version, list[tuple[ProjectPage, int]]] = {}
    for page in pages:
        for position, text in enumerate(page.versions):
            places.setdefault(names.version(text), []).append((page, position))
    if installed is not None:
        places.setdefault(names.version(installed), [])
    return [_Release(str(version), places[version]) for version in sorted(places, reverse=True)]


def _has_all_upload_times(pages: Sequence[ProjectPage]) -> bool:
    for page in pages:
        for file in chain.from_iterable(page.files):
            # pip does not ask when a local file was uploaded.
            if file.upload_time is None and not file.url.startswith("file:"):
                return False
    return True


class PipCandidates:
    """The files of one project on all its pages, which are in the order of `sources`.

    `hashes` are those that the user allows, as `sha256:…`. All methods raise PipMayDiffer.
    """

    def __init__(
        self, name: str, pages: Sequence[ProjectPage], request: PipRequest, hashes: Collection[str]
    ) -> None:
        self._name = name
        self._request = request
        self._hashes = hashes
        self._dropped = [file for page in pages for file in page.dropped]
        """The files that dpip has refused for an invalid hash. pip may take them all the same."""
        installed = request.installed.get(name)
        self._releases = _merged_releases(pages, installed.version if installed else None)
        self._universe = Universe([release.version for release in self._releases])
        self._files: dict[int, CandidateFile | None] = {}
        """The best file of each version that has been looked at, by the version's number."""
        self._rejected = 0
        self._installed = 0
        """The set that has only the installed version; empty if there is none."""
        if installed:
            self._installed = 1 << self._number_of_version(installed.version)
        if request.uploaded_before is not None and not _has_all_upload_times(pages):
            raise PipMayDiffer(f"the index does not say when {name} was uploaded")

    def is_prerelease(self, file: CandidateFile) -> bool:
        """Return whether a file that was chosen is of a pre-release."""
        return _contains(self._universe.prereleases, self._number_of_file(file))

    def reject(self, file: CandidateFile) -> None:
        """Never choose the version of a file again."""
        self._rejected |= 1 << self._number_of_file(file)

    def lists_any(self, requirements: Sequence[Requirement]) -> bool:
        """Return whether any usable file fits all requirements, even a yanked or rejected one."""
        if self._has_usable_file(self._meeting(requirements, self._universe.released)):
            return True
        self._check_dropped(requirements)
        return False

    def best(self, seen: SeenRequirements, known: Iterable[Requirement]) -> CandidateFile:
        """Return the file that pip takes if it knows these of `seen.sometimes`."""
        allowed = self._allowed(seen, prereleases=self._surely_takes_prereleases(seen))
        return self._best(self._meeting(known, allowed), seen).file

    def possible(self, seen: SeenRequirements) -> list[CandidateFile]:
        """Return the files that pip takes for any combination of the requirements."""
        if self._surely_takes_prereleases(seen):
            return self._possible(seen, self._allowed(seen, prereleases=True))
        files = self._possible(seen, self._allowed(seen, prereleases=False))
        if any(map(NEWEST_PIP.allows_prereleases, seen.all())):
            # Only some combinations, or only some pips, allow pre-releases. That must make no
            # difference.
            with_prereleases = self._possible(seen, self._allowed(seen, prereleases=True))
            if set(with_prereleases) != set(files):
                raise PipMayDiffer(f"pip may or may not take a pre-release of {self._name}")
        return files

    # Which versions are allowed

    def _surely_takes_prereleases(self, seen: SeenRequirements) -> bool:
        """Return whether every version of pip takes them, whichever requirements it has read."""
        if self._request.pre or seen.surely_include(OLDEST_PIP.allows_prereleases):
            return True
        has_final_release = self._universe.prereleases != self._universe.released
        if has_final_release:
            return False
        for each in seen.all():
            if not (
                OLDEST_PIP.allows_prereleases(each) or OLDEST_PIP.falls_back_on_prerelease(each)
            ):
                return False
        return True

    def _allowed(self, seen: SeenRequirements, *, prereleases: bool) -> int:
        """Return the versions that pip considers before it has read any dependency."""
        allowed = self._universe.released
        if not prereleases:
            allowed &= ~self._universe.prereleases
        allowed |= self._installed  # pip keeps it even if it is a pre-release
        return self._meeting(seen.always, allowed)

    def _meeting(self, requirements: Iterable[Requirement], versions: int) -> int:
        for requirement in requirements:
            versions &= self._universe.matching(requirement.specifier)
        return versions

    # Which version pip takes

    def _possible(self, seen: SeenRequirements, allowed: int) -> list[CandidateFile]:
        """Start with as little as pip can know, and add each requirement that alters the choice."""
        limits = {self._universe.matching(each.specifier) for each in seen.sometimes}
        pending = {allowed}
        if not seen.is_wanted_at_start:
            # pip hears of the project only through one of these requirements.
            pending = {allowed & limit for limit in limits}
        tried: dict[int, CandidateFile] = {}
        while pending:
            versions = pending.pop()
            choice = self._best(versions, seen)
            check_bounds(seen.all(), self._universe.text(choice.number))
            tried[versions] = choice.file
            if len(tried) > MAX_COMBINATIONS:
                raise PipMayDiffer(f"{self._name} has too many different requirements")
            for limit in limits:
                # A requirement that this choice meets would not change it.
                if not _contains(limit, choice.number) and versions & limit not in tried:
                    pending.add(versions & limit)
        return list(dict.fromkeys(tried.values()))

    def _best(self, versions: int, seen: SeenRequirements) -> _Choice:
        if versions & self._installed:
            if self._name in self._request.to_upgrade:
                upgrade = self._upgrade(versions, seen)
                if upgrade is not None:
                    return upgrade
            return _Choice(self._installed.bit_length() - 1, INSTALLED)
        best = self._best_listed(versions, seen)
        if best is None:
            raise PipMayDiffer(
                f"no version of {self._name} satisfies all that may require it,"
                " so pip has to backtrack, or fails"
            )
        return best

    def _upgrade(self, versions: int, seen: SeenRequirements) -> _Choice | None:
        """Return the best listed file if it is newer than the installed version, else None."""
        # The bit of the installed version, and all bits below it.
        installed_or_older = 2 * self._installed - 1
        newer = ~installed_or_older
        uncertain = PipMayDiffer(f"pip may or may not upgrade {self._name}")
        if not self._surely_takes_prereleases(seen):
            # An installed pre-release may stay, but pip does not look for it on the index.
            versions &= ~(self._installed & self._universe.prereleases)

        best = self._best_listed(versions, seen)
        if best is None:
            # Without a final release to take, some pips take a pre-release.
            if self._has_usable_file(self._allowed(seen, prereleases=True) & newer):
                raise uncertain
            return None
        if self._is_unwanted_source_archive(best.file):
            # Such an archive beats the installed version only while no older wheel is allowed.
            raise uncertain
        if _contains(newer, best.number):
            return best
        return None

    def _best_listed(self, versions: int, seen: SeenRequirements) -> _Choice | None:
        """Return the best of the listed files, unless pip could prefer a dropped one."""
        best = self._best_valid(versions, seen)
        if not self._dropped:
            return best
        if best is None or self._is_last_resort(best):
            self._check_dropped(seen.always)
        else:
            self._check_dropped(seen.always, oldest=self._universe.text(best.number))
        return best

    def _best_valid(self, versions: int, seen: SeenRequirements) -> _Choice | None:
        source_archives, yanked = [], []
        for number in self._universe.members(versions & ~self._rejected):
            file = self._best_file(number)
            if file is None:
                continue
            if file.yanked is not None:
                yanked.append(_Choice(number, file))
            elif self._is_unwanted_source_archive(file):
                source_archives.append(_Choice(number, file))
            else:
                return _Choice(number, file)
        if source_archives:
            return source_archives[0]
        # pip takes a yanked file only if all that match are yanked, and a rejected one was not.
        if len(yanked) == 1 and not self._rejected and seen.surely_include(is_pin):
            return yanked[0]
        return None

    def _is_last_resort(self, choice: _Choice) -> bool:
        """Return whether pip might prefer even an older version to a file."""
        if choice.file.yanked is not None or self._is_unwanted_source_archive(choice.file):
            return True
        return _contains(self._universe.prereleases, choice.number)

    def _is_unwanted_source_archive(self, file: CandidateFile) -> bool:
        return self._request.prefer_binary and file.kind == "sdist"

    def _check_dropped(
        self, requirements: Sequence[Requirement], oldest: str | None = None
    ) -> None:
        """Raise PipMayDiffer if pip could take a dropped file, of the version `oldest` or later."""
        for file in self._dropped:
            if oldest is not None and names.version(file.version) < names.version(oldest):
                continue
            is_compatible = bool(self._tag_ranks(file.filename))
            if is_compatible and all(admits(each, file.version) for each in requirements):
                raise PipMayDiffer(f"a file of {self._name} {file.version} has an invalid hash")

    # Which file of a version pip takes

    def _number_of_version(self, text: str) -> int:
        listed = [release.version for release in self._releases]
        if text in listed:
            position = listed.index(text)
        else:
            # A page spells it differently.
            position = list(map(names.version, listed)).index(names.version(text))
        return len(listed) - position

    def _number_of_file(self, file: CandidateFile) -> int:
        return next(number for number, chosen in self._files.items() if chosen is file)

    def _has_usable_file(self, versions: int) -> bool:
        return any(map(self._best_file, self._universe.members(versions)))

    def _best_file(self, number: int) -> CandidateFile | None:
        """Return the best file of a version, or None if it has no usable one."""
        if number not in self._files:
            release = self._releases[len(self._releases) - number]
            self._files[number] = self._best_among(release)
        return self._files[number]

    def _best_among(self, release: _Release) -> CandidateFile | None:
        by_rank: dict[_FileRank, list[CandidateFile]] = {}
        for page, position in release.places:
            for file in page.files[position]:
                rank = self._rank(file)
                if rank is not None:
                    by_rank.setdefault(rank, []).append(file)
        if not by_rank:
            return None
        equals = by_rank[max(by_rank)]
        # Of equals, pip takes the last. It has no simple order for the files of --find-links.
        last = equals[-1]
        if len(equals) > 1 and not last.index:
            raise PipMayDiffer(f"--find-links has several files like {last.filename}")
        return last

    def _rank(self, file: CandidateFile) -> _FileRank | None:
        """Return the rank of a file among those of its version; None if pip cannot use it."""
        if file.kind == self._excluded_kind():
            return None
        cutoff = self._request.uploaded_before
        if cutoff is not None and (file.upload_time or 0) >= cutoff:
            return None
        tag_ranks = self._tag_ranks(file.filename)
        if not tag_ranks:
            return None
        if not RequiresPython.parse(file.requires_python).admits_as_pip(self._request.python):
            return None
        has_allowed_hash = f"sha256:{file.sha256}" in self._hashes
        # A file that is listed without a SHA-256 may still turn out to have the right one.
        if self._hashes and file.sha256 and not has_allowed_hash:
            return None
        return _FileRank(
            has_allowed_hash=has_allowed_hash,
            is_not_yanked=file.yanked is None,
            tag_preference=-min(tag_ranks),
            build=build_number(file),
        )

    def _tag_ranks(self, filename: str) -> list[int]:
        """Return the ranks of a wheel's compatible tags. Any other file ranks after all of them."""
        supported = self._request.tags
        wheel = wheel_name(filename)
        if wheel is None:
            return [len(supported)]
        ranks = []
        for parts in wheel.tags():
            tag = "-".join(parts).lower()
            if tag in supported:
                ranks.append(supported[tag])
        return ranks

    def _excluded_kind(self) -> str:
        """Return "sdist", "wheel" or nothing. An option for this name overrides one for all."""
        for name in (self._name, ALL):
            if name in self._request.only_binary:
                return "sdist"
            if name in self._request.no_binary:
                return "wheel"
        return ""
