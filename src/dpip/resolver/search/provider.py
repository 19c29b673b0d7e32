"""Solver provider: presents projects of an index to the solver as numbered packages.

A package of the solver is a project or one extra of a project. An extra has the versions of its
project, and each requires the same version of the project. So `foo[bar]` and `foo` always get the
same version, even after backtracking.

`MissingFacts` interrupts the solver: it names the facts that the next step needs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.resolver.locations import same_place
from dpip.resolver.search.candidates import Candidates
from dpip.resolver.search.environment import Forked
from dpip.resolver.search.facts import ProjectPage, Requirement, UnavailableFact, page_key
from dpip.resolver.search.reasons import (
    Constrained,
    MissingProject,
    Requires,
    SameVersion,
    Unusable,
)
from dpip.resolver.search.request import FormatControl, ReleaseControl
from dpip.resolver.search.sources import sources_of
from dpip.resolver.solver.pubgrub import Edge, Rejection
from dpip.resolver.solver.version_set import ABSENT, Universe

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.resolver.markers.algebra import Marker
    from dpip.resolver.search.direct_requirements import Gathered
    from dpip.resolver.search.environment import Environment
    from dpip.resolver.search.facts import CandidateFile, Dependencies, Facts
    from dpip.resolver.search.request import ResolveRequest, UserRequirement
    from dpip.resolver.solver.incompatibility import Package, Versions
    from dpip.resolver.solver.pubgrub import Solver


class MissingFacts(Exception):
    """The solver cannot continue without these facts."""

    def __init__(
        self, projects: tuple[str, ...] = (), metadata: tuple[CandidateFile, ...] = ()
    ) -> None:
        super().__init__(projects, metadata)
        self.projects = projects
        self.metadata = metadata


class PackageKey(NamedTuple):
    """Identifies a package of the solver: a project, or an extra of it."""

    name: str
    extra: str = ""

    def __str__(self) -> str:
        return f"{self.name}[{self.extra}]" if self.extra else self.name


class CandidateFinder:
    """Finds the candidates of projects, under the rules of one request. Thread-safe."""

    def __init__(
        self,
        request: ResolveRequest,
        environment: Environment,
        facts: Facts,
        gathered: Gathered,
    ) -> None:
        self.request = request
        self.environment = environment
        self.facts = facts
        self.gathered = gathered
        self.direct_references = gathered.references
        named = (source for each in gathered.references.values() for source in each.sources)
        self._sources = (*request.sources, *named)
        self.given = group_by_name(request.requirements)
        self.constraints = group_by_name(request.constraints)
        self.overrides = group_by_name(request.overrides)
        self._candidates: dict[str, Candidates] = {}

    def candidates(self, name: str) -> Candidates | None:
        """Return a project's candidates, or None if its page was not fetched yet."""
        found = self._candidates.get(name)
        if found is None:
            page = self._page(name)
            if page is None:
                return None
            given = self._pins(name)
            rules = self.request
            if name in self.direct_references:
                # These rules choose among the files of an index. A direct reference is chosen.
                rules = replace(
                    rules,
                    formats=FormatControl(),
                    releases=ReleaseControl(),
                    exclude_newer=None,
                    exclude_newer_packages={},
                )
            fresh = Candidates(rules, self.environment, page, given)
            # Prefetching threads call this too; all must share one object.
            found = self._candidates.setdefault(name, fresh)
        return found

    def allowed(self, candidates: Candidates, requirement: Requirement) -> Versions:
        """Return the versions that match a requirement and the user's constraints."""
        versions = candidates.matching(requirement)
        for given in self.constraints.get(requirement.name, ()):
            if self.environment.matches(given.requirement.marker):
                versions &= candidates.matching(given.requirement)
        return versions

    def _page(self, name: str) -> ProjectPage | MissingProject | None:
        direct = self.direct_references.get(name)
        if direct is not None:
            return ProjectPage(name, (direct.dependencies.version,), ((direct.file,),))
        keys = self.page_keys([name])
        page = self.facts.project(keys[0]) if keys else None
        return MissingProject(name, page) if isinstance(page, UnavailableFact) else page

    def has_unread_source(self, name: str) -> bool:
        """Return whether a project has a source that the search has not looked at yet."""
        is_known = name in self.gathered.settled or name in self.direct_references
        return not is_known and bool(sources_of(name, self._sources))

    def page_keys(self, names: Iterable[str]) -> tuple[str, ...]:
        """Return the pages to request for projects. One with an unread source has none."""
        indexes = self.gathered.indexes
        return tuple(
            page_key(name, indexes[name].index if name in indexes else "")
            for name in names
            if not self.has_unread_source(name)
        )

    def _pins(self, name: str) -> tuple[UserRequirement, ...]:
        """Return the user's requirements on a project that apply to this environment."""
        sources = (self.given, self.constraints, self.overrides)
        return tuple(
            given
            for source in sources
            for given in source.get(name, ())
            if self.environment.matches(given.requirement.marker)
        )

    def dependencies(self, name: str, file: CandidateFile) -> Dependencies | UnavailableFact | None:
        """Return a candidate's dependencies, or None if its metadata was not fetched yet."""
        direct = self.direct_references.get(name)
        return self.facts.dependencies(file) if direct is None else direct.dependencies

    def active_requirements(
        self, requirements: tuple[Requirement, ...], extra: str
    ) -> list[Requirement]:
        """Return the requirements that apply to the environment, after overrides.

        With an extra, return only those that the extra adds.
        """
        environment, found = self.environment, []
        for each in requirements:
            if extra and "extra" not in each.marker:
                continue
            if environment.matches(each.marker, extra):
                found += self._overridden(each)
        return found

    def _overridden(self, requirement: Requirement) -> list[Requirement]:
        overrides = self.overrides.get(requirement.name)
        if overrides is None:
            return [requirement]
        return [
            Requirement(
                requirement.name,
                given.requirement.specifier,
                tuple(sorted({*requirement.extras, *given.requirement.extras})),
                _and(requirement.marker, given.requirement.marker),
                given.requirement.url,
            )
            for given in overrides
            if self.environment.matches(given.requirement.marker)
        ]


def _and(left: str, right: str) -> str:
    return f"({left}) and ({right})" if left and right else left or right


def group_by_name(givens: tuple[UserRequirement, ...]) -> dict[str, list[UserRequirement]]:
    """Group the user's requirements by project."""
    found: dict[str, list[UserRequirement]] = {}
    for given in givens:
        found.setdefault(given.requirement.name, []).append(given)
    return found


class IndexProvider:
    """Answers the solver's questions. Package 0, the root, requires what the user listed."""

    def __init__(self, finder: CandidateFinder) -> None:
        self.finder = finder
        self.keys: list[PackageKey] = [PackageKey("")]
        self._numbers: dict[PackageKey, Package] = {PackageKey(""): 0}
        self._requirements: dict[tuple[Package, Versions], list[Requires]] = {}

    def universe(self, package: Package) -> Versions:
        """Return all versions of a package, including "not installed"."""
        return self.universe_of(package).everything

    def universe_of(self, package: Package) -> Universe:
        """Return the numbered versions of a package. The root has one."""
        if package == 0:
            return ROOT_UNIVERSE
        return self._candidates(self.keys[package].name).universe

    def _candidates(self, name: str) -> Candidates:
        """Return the candidates of a project whose page is known."""
        found = self.finder.candidates(name)
        assert found is not None
        return found

    def number(self, key: PackageKey) -> Package | None:
        """Return a package's number, or None if the solver has not seen it."""
        return self._numbers.get(key)

    def is_pinned(self, package: Package) -> bool:
        """Return whether a package is a direct reference, or the root."""
        return package == 0 or self.keys[package].name in self.finder.direct_references

    def leader(self, package: Package) -> Package:
        """Return the project of an extra; for a project, the package itself."""
        key = self.keys[package]
        return self._numbers[PackageKey(key.name)] if key.extra else package

    def choose(self, package: Package, allowed: Versions, solver: Solver) -> Versions | Rejection:
        """Return the version to try. Raises MissingFacts."""
        if package == 0:
            return 2
        if self.keys[package].extra:
            choice = self._choose_for_extra(package, allowed, solver)
        else:
            choice = self._choose_for_project(package, allowed)
        return self._reject_urls(package, choice) if isinstance(choice, int) else choice

    def _choose_for_project(self, package: Package, allowed: Versions) -> Versions | Rejection:
        candidates = self._candidates(self.keys[package].name)
        choice = candidates.choose(allowed, lambda file: self._metadata(candidates.name, file))
        if isinstance(choice, int):
            return choice
        return Rejection({package: choice.versions}, choice.reason)

    def _reject_urls(self, package: Package, version: Versions) -> Versions | Rejection:
        """Reject a version that requires a URL which the user did not name."""
        direct_references = self.finder.direct_references
        for reason in self.requirements(package, version):
            name, url = reason.requirement.name, reason.requirement.url
            if url and (
                name not in direct_references or not same_place(direct_references[name].url, url)
            ):
                fact = Unusable(self.keys[package].name, "url", str(reason.requirement))
                return Rejection({package: version}, fact)
        return version

    def _choose_for_extra(
        self, package: Package, allowed: Versions, solver: Solver
    ) -> Versions | Rejection:
        """Choose the version that was decided for the extra's project."""
        leader = self.leader(package)
        decided = solver.partial.decided[leader]
        if decided & allowed:
            return decided
        key = self.keys[package]
        others = self.universe(package) & ~decided & ~ABSENT
        return Rejection({leader: decided, package: others}, SameVersion(key.name, key.extra))

    def _metadata(self, name: str, file: CandidateFile) -> Dependencies | UnavailableFact:
        found = self.finder.dependencies(name, file)
        if found is None:
            raise MissingFacts(metadata=(file,))
        return found

    def edges(self, package: Package, version: Versions, solver: Solver) -> Iterator[Edge]:
        """Yield the requirements of a version, known packages first. Raises MissingFacts."""
        key = self.keys[package]
        if key.extra:
            yield Edge(self.leader(package), version, SameVersion(key.name, key.extra))
        requirements = self.requirements(package, version)
        new: list[tuple[PackageKey, Requires]] = []
        for reason in requirements:
            for required in package_keys(reason.requirement):
                number = self._numbers.get(required)
                if number is None:
                    new.append((required, reason))
                else:
                    allowed = self._candidates(required.name).matching(reason.requirement)
                    yield Edge(number, allowed, reason)
        missing = [key.name for key, _ in new if self.finder.candidates(key.name) is None]
        if missing:
            raise MissingFacts(projects=tuple(dict.fromkeys(missing)))
        for required, reason in new:
            allowed = self._candidates(required.name).matching(reason.requirement)
            yield Edge(self._number(required, solver), allowed, reason)
        if package == 0:
            self._exclude_by_page(requirements, solver)

    def _exclude_by_page(self, requirements: list[Requires], solver: Solver) -> None:
        """Exclude versions that the user requires, if the page shows that none can be used.

        The search would find out when it chooses one, perhaps after minutes of builds.
        """
        bounds = [each.requirement for each in requirements]
        for name in dict.fromkeys(each.name for each in bounds):
            candidates = self._candidates(name)
            allowed = candidates.universe.released
            for each in bounds:
                if each.name == name and self.finder.environment.matches(each.marker):
                    allowed &= self.finder.allowed(candidates, each)
            for versions, reason in candidates.exclude_by_page(allowed):
                solver.forbid({self._numbers[PackageKey(name)]: versions}, reason)

    def requirements(self, package: Package, version: Versions) -> list[Requires]:
        """Return the requirements of a version in the target environment. Raises Forked."""
        found = self._requirements.get((package, version))
        if found is None:
            found = self._read_requirements(package, version)
            extra = self.keys[package].extra
            parts = self.finder.environment.forks(self._bounds(found, extra))
            if parts:
                raise Forked(parts)
            self._requirements[package, version] = found
        return found

    def _bounds(self, found: list[Requires], extra: str) -> Iterator[tuple[Requirement, str]]:
        """Yield requirements, each with the extra that adds it, and constraints."""
        yield from ((each.requirement, extra) for each in found)
        for name in dict.fromkeys(each.requirement.name for each in found):
            for given in self.finder.constraints.get(name, ()):
                yield given.requirement, ""

    def links(self, package: Package, version: Versions) -> Iterator[tuple[Package, Marker]]:
        """Yield the packages that a version in the solution requires, each with its marker."""
        from dpip.resolver.markers import algebra  # noqa: PLC0415 - rarely needed

        key = self.keys[package]
        if key.extra:
            yield self.leader(package), algebra.TRUE
        for reason in self.requirements(package, version):
            marker = algebra.given_extra(algebra.from_text(reason.requirement.marker), key.extra)
            for required in package_keys(reason.requirement):
                yield self._numbers[required], marker

    def _read_requirements(self, package: Package, version: Versions) -> list[Requires]:
        if package == 0:
            return [
                Requires("", requirement, given.origin)
                for given in self.finder.request.requirements
                for requirement in self.finder.active_requirements((given.requirement,), "")
            ]
        if self.finder.request.no_dependencies:
            return []
        key = self.keys[package]
        candidates = self._candidates(key.name)
        parent = f"{key} {candidates.universe.text(version.bit_length() - 1)}"
        record, _ = candidates.chosen(version)
        return [
            Requires(parent, each)
            for each in self.finder.active_requirements(record.requires, key.extra)
        ]

    def _number(self, key: PackageKey, solver: Solver) -> Package:
        """Return a package's number; add a new one to the solver, with its constraints."""
        number = self._numbers.get(key)
        if number is not None:
            return number
        candidates = self._candidates(key.name)
        number = self._numbers[key] = solver.add(candidates.universe.everything)
        self.keys.append(key)
        if not key.extra:
            self._add_constraints(number, candidates, solver)
        return number

    def _add_constraints(self, package: Package, candidates: Candidates, solver: Solver) -> None:
        for given in self.finder.constraints.get(candidates.name, ()):
            if self.finder.environment.matches(given.requirement.marker):
                excluded = candidates.universe.released & ~candidates.matching(given.requirement)
                if excluded:
                    solver.forbid({package: excluded}, Constrained(given))


ROOT_UNIVERSE = Universe(("0",))


def package_keys(requirement: Requirement) -> list[PackageKey]:
    """Return the packages that a requirement names: the project, then its extras."""
    name = requirement.name
    return [PackageKey(name), *(PackageKey(name, extra) for extra in requirement.extras)]
