"""Prefetching: predicts which facts the solver will need, to save round trips.

The solver stops at the first missing fact. Before that one is fetched, the rest of the search is
simulated on the known facts: each undecided package takes its best candidate, a candidate whose
requirements contradict the decisions is skipped, and requirements of known candidates are
followed. All facts missing on the way are fetched in the same round. A wrong prediction costs a
request, but never changes what the solver decides.

An earlier lock file predicts whole trees of dependencies, so that their pages are requested
together. Its names may be private, and the command may have lost their index since. So a tree is
requested only when its root is needed, and an index has listed the root's locked version.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.search.facts import Dependencies, FactRequest, split_page_key
from dpip.resolver.search.provider import PackageKey, package_keys
from dpip.resolver.search.reasons import Unusable
from dpip.resolver.solver.pubgrub import ROOT, ROOT_VERSION
from dpip.resolver.solver.version_set import ABSENT

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.resolver.search.candidates import Candidates
    from dpip.resolver.search.facts import CandidateFile, Requirement, UnavailableFact
    from dpip.resolver.search.provider import CandidateFinder, IndexProvider, MissingFacts
    from dpip.resolver.solver.incompatibility import Versions
    from dpip.resolver.solver.pubgrub import Solver


MAX_AHEAD = 50


def predict_requests(provider: IndexProvider, solver: Solver, missing: MissingFacts) -> FactRequest:
    """Return the missing facts, and those that the solver will probably need next."""
    return _Prediction(provider, solver, missing).request()


class _Prediction:
    def __init__(self, provider: IndexProvider, solver: Solver, missing: MissingFacts) -> None:
        self.provider, self.solver = provider, solver
        self.finder = provider.finder
        self.projects = dict.fromkeys(missing.projects)
        self.new: list[Requirement] = []
        """The requirements on projects whose pages are not known."""
        self.metadata = {file.url: file for file in missing.metadata}
        self.ahead: dict[str, CandidateFile] = {}
        """By URL, like `metadata`."""
        self.bounds: dict[PackageKey, Versions] = {}
        self.needed = {*self.finder.page_keys(self.projects), *self.metadata}

    def request(self) -> FactRequest:
        partial, numbers = self.solver.partial, self.solver.undecided()
        level = {self.provider.keys[n]: partial.remaining[n] for n in numbers if n}
        if not partial.decided:
            # Pages of the user's requirements are missing.
            given = self.provider.requirements(ROOT, ROOT_VERSION)
            level = self._add(each.requirement for each in given)
        while level:
            requirements = [
                each for key, allowed in level.items() for each in self._follow(key, allowed)
            ]
            level = self._add(requirements)
        self._expect()
        ahead = [file for url, file in self.ahead.items() if url not in self.metadata]
        follow_up = FollowUpPredictor(self.finder, reversed(self.new))
        metadata = tuple(self.metadata.values())
        pages = self.finder.page_keys(self.projects)
        guesses = frozenset({*pages, *self.metadata} - self.needed)
        return FactRequest(
            pages, metadata, ahead=tuple(ahead), follow_up=follow_up, guesses=guesses
        )

    def _expect(self) -> None:
        """Request the pages that the earlier lock has below the projects that are needed."""
        finder, expected = self.finder, self.finder.request.expected
        if not expected or finder.request.no_dependencies:
            return
        names = dict.fromkeys(key.name for key in (*self.provider.keys, *self.bounds))
        queue = [name for name in names if not name or self._has_expected_version(name)]
        seen = set(queue)
        for parent in queue:
            for child in expected[parent].requires:
                name = child.name
                # What is excluded or has a source must not be sent to an index, nor its tree.
                is_special = name in finder.overrides or not self._is_from_usual_indexes(name)
                if name in seen or is_special or not finder.environment.matches(child.marker):
                    continue
                seen.add(name)
                queue.append(name)
                if finder.candidates(name) is None:
                    self.projects[name] = None
                    self.new.append(child)

    def _is_from_usual_indexes(self, name: str) -> bool:
        return name not in self.finder.direct_references and self.finder.page_keys([name]) == (
            name,
        )

    def _has_expected_version(self, name: str) -> bool:
        pin, candidates = self.finder.request.expected.get(name), self.finder.candidates(name)
        if pin is None or candidates is None or not self._is_from_usual_indexes(name):
            return False
        return any(each in candidates.universe.newest_first for each in pin.versions)

    def _add(self, requirements: Iterable[Requirement]) -> dict[PackageKey, Versions]:
        """Return the packages that are new, each with the versions that all requirements allow."""
        level: dict[PackageKey, Versions] = {}
        for requirement in requirements:
            candidates = self.finder.candidates(requirement.name)
            if candidates is None:
                if not requirement.url:
                    self.projects[requirement.name] = None
                    self.new.append(requirement)
                continue
            matching = self.finder.allowed(candidates, requirement)
            for key in package_keys(requirement):
                if key in level:
                    level[key] = level[key] & matching or level[key]
                elif key not in self.bounds and not self._is_known(key):
                    level[key] = matching
        self.bounds.update(level)
        return level

    def _is_known(self, key: PackageKey) -> bool:
        """Return whether the solver already knows that the package is needed."""
        number = self.provider.number(key)
        return number is not None and not self.solver.partial.remaining[number] & ABSENT

    def _will_be_tried(self, candidates: Candidates, version: int) -> bool:
        """Return whether the solver needs a project, and has this version left alone or to keep."""
        key = PackageKey(candidates.name)
        number = self.provider.number(key)
        if number is None or not self._is_known(key):
            return False
        if self.solver.partial.remaining[number] == 1 << version:
            return True
        if not candidates.preferred >> version & 1:
            return False
        # A package that was only tried may be given up, and its dependencies with it.
        return key.name in self.finder.given or all(
            package == ROOT or self._is_kept(self.provider.keys[package].name, decided)
            for package, decided in self.solver.partial.decided.items()
        )

    def _is_kept(self, name: str, version: Versions) -> bool:
        candidates = self.finder.candidates(name)
        return candidates is not None and bool(candidates.preferred & version)

    def _follow(self, key: PackageKey, allowed: Versions) -> list[Requirement]:
        """Return the requirements of the version that will probably be chosen."""
        candidates = self.finder.candidates(key.name)
        if candidates is None:
            self.projects[key.name] = None
            return []
        # Versions that the search has read and excluded count as skipped.
        skipped = (candidates.read & ~allowed).bit_count()
        for number in candidates.in_preference_order(allowed):
            files = candidates.files(number)
            if isinstance(files, Unusable):
                continue
            known = (self.finder.dependencies(key.name, file) for file in files)
            first = next(known)
            if first is None:
                self._request(candidates, allowed, number, skipped)
                return []
            records = (each for each in (first, *known) if isinstance(each, Dependencies))
            record = next(records, None)
            if record is None:
                continue
            requirements = self.finder.active_requirements(record.requires, key.extra)
            if not self._contradicts(requirements):
                return [] if self.finder.request.no_dependencies else requirements
            skipped += 1
        return []

    def _contradicts(self, requirements: list[Requirement]) -> bool:
        remaining = self.solver.partial.remaining
        for requirement in requirements:
            number = self.provider.number(package_keys(requirement)[0])
            if number is not None:
                candidates = self.finder.candidates(requirement.name)
                if candidates and not remaining[number] & candidates.matching(requirement):
                    return True
        return False

    def _request(self, candidates: Candidates, allowed: Versions, first: int, skipped: int) -> None:
        """Request a candidate's metadata, and that of as many older ones as were skipped."""
        more = min(skipped, MAX_AHEAD)
        requested, below = self.metadata, (1 << (first + 1)) - 1
        for number in candidates.in_preference_order(allowed & below):
            files = candidates.files(number)
            if isinstance(files, Unusable):
                continue
            if files[0].kind == "sdist" and not self._will_be_tried(candidates, number):
                return  # A build runs a stranger's code, so none is made on a guess.
            if self.finder.dependencies(candidates.name, files[0]) is None:
                requested[files[0].url] = files[0]
            requested = self.ahead
            more -= 1
            if more < 0:
                return


# With high latency it matters how soon the next request is sent. The thread that has just read a
# page can already tell which version will probably be chosen, and the one that has read a wheel's
# metadata, which projects it requires. These predictions need no solver state, only the
# `CandidateFinder`, so the fetching threads make them without waiting for the solver.


class FollowUpPredictor:
    """Predicts requests from single facts. `requirements` are those on projects not yet read.

    Both methods may raise the DpipError that the solver will meet at the same point.
    """

    def __init__(self, finder: CandidateFinder, requirements: Iterable[Requirement]) -> None:
        self._finder = finder
        self._requirements = {each.name: each for each in requirements}

    def next_file(self, page: str) -> CandidateFile | None:
        """Return the wheel whose metadata will probably be read, after a page was fetched."""
        name, _ = split_page_key(page)
        requirement = self._requirements.get(name)
        candidates = self._finder.candidates(name)
        if requirement is None or candidates is None:
            return None
        for number in candidates.in_preference_order(self._finder.allowed(candidates, requirement)):
            files = candidates.files(number)
            if not isinstance(files, Unusable):
                return files[0] if self._is_worth_prefetching(name, files[0]) else None
        return None

    def _is_worth_prefetching(self, name: str, file: CandidateFile) -> bool:
        """Return whether to fetch a file's metadata early. Source archives may need a build."""
        return file.kind == "wheel" and self._finder.dependencies(name, file) is None

    def next_projects(self, record: Dependencies | UnavailableFact) -> list[str]:
        """Return the projects whose pages will be needed, after metadata was fetched."""
        if self._finder.request.no_dependencies:
            return []
        if not isinstance(record, Dependencies):
            return []
        requirement = self._requirements.get(record.name)
        extras = ("", *requirement.extras) if requirement else ("",)
        named: dict[str, None] = {}
        for extra in extras:
            for each in self._finder.active_requirements(record.requires, extra):
                if not each.url and self._finder.candidates(each.name) is None:
                    self._requirements.setdefault(each.name, each)
                    named[each.name] = None
        return list(self._finder.page_keys(named))
