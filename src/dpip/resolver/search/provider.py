"""Solver provider: presents projects of an index to the solver as numbered packages.

The solver (`solver/pubgrub.py`) knows numbers and sets of numbers, and asks two questions: which
version of a package to try (`choose`), and what that version requires (`edges`). Everything that is
special to Python packages is translated here:

* The user's requirements are those of the *root*, a package with one version.
* A package is a project or one extra of a project. An extra has the versions of its project, and
  each requires the same version of the project. So `foo[bar]` and `foo` always get the same
  version, even after backtracking.
* A requirement whose marker is false does not exist, and an override replaces one as it is read.
* A constraint forbids versions, but not "not installed". So it installs nothing by itself.
* A direct reference is a project with a single version.

`CandidateFinder` applies the request's rules by project name, and is shared with the threads that
prefetch. `IndexProvider` gives out the numbers, and belongs to the solver's thread.

Nothing here does I/O. `MissingFacts` interrupts the solver: it names the facts that the next step
needs. When they are there, the solver asks the same question again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.resolver.locations import same_place
from dpip.resolver.search.candidates import Candidates
from dpip.resolver.search.environment import Forked
from dpip.resolver.search.facts import ProjectPage, Requirement, UnavailableFact, page_key
from dpip.resolver.search.reasons import SAME_VERSION, Constrained, Requires, Unusable
from dpip.resolver.search.request import FormatControl, ReleaseControl
from dpip.resolver.search.sources import sources_of
from dpip.resolver.solver.pubgrub import ROOT, ROOT_VERSION, Edge, Rejection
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


class UnfollowedExtra(Exception):
    """The search must start again: an extra of a direct reference may have URLs and sources."""

    def __init__(self, wanted: Requirement) -> None:
        super().__init__(wanted)
        self.wanted = wanted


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
        self.given = group_by_name((*request.requirements, *gathered.of_local_projects))
        self.constraints = group_by_name(request.constraints)
        self.overrides = group_by_name(request.overrides)
        self._candidates: dict[str, Candidates] = {}

    def candidates(self, name: str) -> Candidates | None:
        """Return a project's candidates, or None if its page was not fetched yet."""
        candidates = self._candidates.get(name)
        if candidates is None:
            page = self._page(name)
            if page is None:
                return None
            given = self._users_requirements(name)
            rules = self.request
            if rules.resolution == "lowest-direct" and self._is_direct_dependency(name):
                rules = replace(rules, resolution="lowest")
            if name in self.direct_references:
                # These rules choose among the files of an index, but here the user has chosen.
                # A local folder has no upload time, so --exclude-newer would exclude it, and so
                # would --only-binary :all:.
                rules = replace(
                    rules,
                    formats=FormatControl(),
                    releases=ReleaseControl(),
                    exclude_newer=None,
                    exclude_newer_packages={},
                )
            fresh = Candidates(name, rules, self.environment, page, given)
            # Prefetching threads call this too; all must share one object.
            candidates = self._candidates.setdefault(name, fresh)
        return candidates

    def _is_direct_dependency(self, name: str) -> bool:
        given = self.given.get(name, ())
        return any(self.environment.matches(each.requirement.marker) for each in given)

    def allowed(self, candidates: Candidates, requirement: Requirement) -> Versions:
        """Return the versions that match a requirement and the user's constraints."""
        versions = candidates.matching(requirement)
        for given in self.constraints.get(requirement.name, ()):
            if self.environment.matches(given.requirement.marker):
                versions &= candidates.matching(given.requirement)
        return versions

    def _page(self, name: str) -> ProjectPage | UnavailableFact | None:
        """Return the versions and files of a project, or None if they are not known yet."""
        direct = self.direct_references.get(name)
        if direct is not None:
            # No index is asked: it may have a stranger's package under the same name.
            return ProjectPage(name, (direct.dependencies.version,), ((direct.file,),))
        keys = self.page_keys([name])
        if not keys:
            # It has a source that was not read yet. When the search finds this page missing, it
            # reads the source and starts again (`single.py`).
            return None
        # An UnavailableFact is no error yet: another version of what requires it may do without.
        return self.facts.project(keys[0])

    def has_unread_source(self, name: str) -> bool:
        """Return whether a project has a source that the search has not looked at yet."""
        return name not in self.gathered.settled and bool(sources_of(name, self.gathered.sources))

    def page_keys(self, names: Iterable[str]) -> tuple[str, ...]:
        """Return the pages to request for projects. One with an unread source has none."""
        indexes = self.gathered.indexes
        return tuple(
            page_key(name, indexes[name].index if name in indexes else "")
            for name in names
            if not self.has_unread_source(name)
        )

    def _users_requirements(self, name: str) -> tuple[UserRequirement, ...]:
        """Return the requirements, constraints and overrides on a project that apply here."""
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
        environment, active = self.environment, []
        for each in requirements:
            # The package `foo[bar]` requires `foo`, which has the unconditional requirements.
            if extra and "extra" not in each.marker:
                continue
            if environment.matches(each.marker, extra):
                active += self._overridden(each)
        return active

    def _overridden(self, requirement: Requirement) -> list[Requirement]:
        """Return what takes the place of a requirement: itself, or the overrides that apply."""
        overrides = self.overrides.get(requirement.name)
        if overrides is None:
            return [requirement]
        # The extras and the marker of the requirement stay (docs/design.md#preferred-versions):
        # overriding `colorama; os_name == "nt"` must not install it on Linux. If no override
        # applies to this environment, nothing is left of the requirement; --exclude works that way.
        marker = requirement.marker
        if self.request.keeps_markers and not self.request.universal:
            # It is true here, so this only decides what is written. uv writes that of the override.
            marker = ""
        return [
            Requirement(
                requirement.name,
                given.requirement.specifier,
                tuple(sorted({*requirement.extras, *given.requirement.extras})),
                _and(marker, given.requirement.marker),
                given.requirement.url,
            )
            for given in overrides
            if self.environment.matches(given.requirement.marker)
        ]


def _and(left: str, right: str) -> str:
    return f"({left}) and ({right})" if left and right else left or right


def group_by_name(givens: tuple[UserRequirement, ...]) -> dict[str, list[UserRequirement]]:
    """Group the user's requirements by project."""
    by_name: dict[str, list[UserRequirement]] = {}
    for given in givens:
        by_name.setdefault(given.requirement.name, []).append(given)
    return by_name


class IndexProvider:
    """Answers the solver's questions. Package 0, the root, requires what the user listed."""

    def __init__(self, finder: CandidateFinder) -> None:
        self.finder = finder
        self.keys: list[PackageKey] = [PackageKey("")]
        self._numbers: dict[PackageKey, Package] = {PackageKey(""): ROOT}
        self._requirements: dict[tuple[Package, Versions], list[Requires]] = {}

    def universe(self, package: Package) -> Versions:
        """Return all versions of a package, including "not installed"."""
        return self.universe_of(package).everything

    def universe_of(self, package: Package) -> Universe:
        """Return the numbered versions of a package. The root has one."""
        if package == ROOT:
            return ROOT_UNIVERSE
        return self._candidates(self.keys[package].name).universe

    def _candidates(self, name: str) -> Candidates:
        """Return the candidates of a project whose page is known."""
        candidates = self.finder.candidates(name)
        assert candidates is not None
        return candidates

    def number(self, key: PackageKey) -> Package | None:
        """Return a package's number, or None if the solver has not seen it."""
        return self._numbers.get(key)

    def is_pinned(self, package: Package) -> bool:
        """Return whether a package is a direct reference, or the root."""
        return package == ROOT or self.keys[package].name in self.finder.direct_references

    def leader(self, package: Package) -> Package:
        """Return the project of an extra; for a project, the package itself."""
        key = self.keys[package]
        return self._numbers[PackageKey(key.name)] if key.extra else package

    def choose(self, package: Package, allowed: Versions, solver: Solver) -> Versions | Rejection:
        """Return the version to try. Raises MissingFacts."""
        if package == ROOT:
            return ROOT_VERSION
        if self.keys[package].extra:
            choice = self._choose_for_extra(package, allowed, solver)
        else:
            choice = self._choose_for_project(package, allowed)
        if isinstance(choice, Rejection):
            return choice
        return self._reject_urls(package, choice)

    def _choose_for_project(self, package: Package, allowed: Versions) -> Versions | Rejection:
        candidates = self._candidates(self.keys[package].name)
        choice = candidates.choose(allowed, lambda file: self._metadata(candidates.name, file))
        if isinstance(choice, int):
            return choice
        return Rejection({package: choice.versions}, choice.reason)

    def _reject_urls(self, package: Package, version: Versions) -> Versions | Rejection:
        """Reject a version that requires a URL which the user did not name.

        Otherwise a package on an index could have code from any host installed, and built. URLs in
        the user's own direct references count as named (`direct_requirements.py`).
        """
        for reason in self.requirements(package, version):
            wanted = reason.requirement
            if not wanted.url:
                continue
            if self.finder.has_unread_source(wanted.name):
                raise MissingFacts(projects=(wanted.name,))
            named = self.finder.direct_references.get(wanted.name)
            if named is None or not same_place(named.url, wanted.url):
                fact = Unusable(self.keys[package].name, "url", str(wanted))
                return Rejection({package: version}, fact)
        return version

    def _choose_for_extra(
        self, package: Package, allowed: Versions, solver: Solver
    ) -> Versions | Rejection:
        """Choose the version that was decided for the extra's project."""
        leader = self.leader(package)
        # The solver decides a leader before the packages that follow it.
        decided = solver.partial.decided[leader]
        if decided & allowed:
            return decided
        # Say foo 2 was decided, but what foo[bar] 2 requires has led to a conflict. Telling the
        # solver that foo 2 rules out all other versions of foo[bar] makes it go back on foo, in one
        # step.
        others = self.universe(package) & ~decided & ~ABSENT
        return Rejection({leader: decided, package: others}, SAME_VERSION)

    def _metadata(self, name: str, file: CandidateFile) -> Dependencies | UnavailableFact:
        metadata = self.finder.dependencies(name, file)
        if metadata is None:
            raise MissingFacts(metadata=(file,))
        return metadata

    def edges(self, package: Package, version: Versions, solver: Solver) -> Iterator[Edge]:
        """Yield the requirements of a version, known packages first. Raises MissingFacts.

        The solver stops reading at the first requirement that contradicts its decisions, and only
        one on a known package can. So a version that is rejected requests no pages.
        """
        key = self.keys[package]
        if key.extra:
            yield Edge(self.leader(package), version, SAME_VERSION)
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
        # A package gets its number together with its versions, so its page must be there. All
        # missing pages are named at once, to be fetched in one round.
        missing = [each.name for each, _ in new if self.finder.candidates(each.name) is None]
        if missing:
            raise MissingFacts(projects=tuple(dict.fromkeys(missing)))
        for required, reason in new:
            allowed = self._candidates(required.name).matching(reason.requirement)
            yield Edge(self._number(required, solver), allowed, reason)
        if package == ROOT:
            self._exclude_by_page(requirements, solver)

    def _exclude_by_page(self, requirements: list[Requires], solver: Solver) -> None:
        """Exclude versions that the user requires, if the page shows that none can be used.

        Say the user pins twenty projects, and the last has no wheel for this Python. The search
        would find out when it gets there, perhaps after minutes of builds for the others.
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
        requirements = self._requirements.get((package, version))
        if requirements is None:
            requirements = self._read_requirements(package, version)
            extra = self.keys[package].extra
            # In a universal search, `b==1; os_name == "nt"` and `b==2; os_name != "nt"` are both
            # active. The solver would take them for a conflict, so the environments are split
            # before it sees them. A single environment never splits.
            parts = self.finder.environment.forks(self._bounds(requirements, extra))
            if parts:
                raise Forked(parts)
            self._requirements[package, version] = requirements
        return requirements

    def _bounds(
        self, requirements: list[Requires], extra: str
    ) -> Iterator[tuple[Requirement, str]]:
        """Yield requirements, each with the extra that adds it, and the constraints on them.

        Constraints with different markers can disagree just as requirements can.
        """
        yield from ((each.requirement, extra) for each in requirements)
        for name in dict.fromkeys(each.requirement.name for each in requirements):
            for given in self.finder.constraints.get(name, ()):
                yield given.requirement, ""

    def links(self, package: Package, version: Versions) -> Iterator[tuple[Package, Marker]]:
        """Yield the packages that a version in the solution requires, each with its marker.

        A universal search computes from these where each pin is needed.
        """
        from dpip.resolver.markers import algebra  # noqa: PLC0415 - rarely needed

        key = self.keys[package]
        if key.extra:
            yield self.leader(package), algebra.TRUE
        for reason in self.requirements(package, version):
            # The markers in a lock file must not name the extras of other packages. Of `extra ==
            # "bar" and os_name == "nt"`, only the second half is left.
            marker = algebra.given_extra(algebra.from_text(reason.requirement.marker), key.extra)
            for required in package_keys(reason.requirement):
                yield self._numbers[required], marker

    def _read_requirements(self, package: Package, version: Versions) -> list[Requires]:
        if package == ROOT:
            return [
                Requires(ROOT, "", requirement, given.origin)
                for given in self.finder.request.requirements
                for requirement in self.finder.active_requirements((given.requirement,), "")
            ]
        key = self.keys[package]
        direct = self.finder.direct_references.get(key.name)
        if not self.finder.request.follows(direct.url if direct else ""):
            return []
        if direct and key.extra and key.extra not in self.finder.gathered.extras[key.name]:
            raise UnfollowedExtra(Requirement(key.name, extras=(key.extra,)))
        candidates = self._candidates(key.name)
        parent = f"{key} {candidates.universe.text(version.bit_length() - 1)}"
        record, _ = candidates.chosen(version)
        return [
            Requires(package, parent, each)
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
        # An extra has the version of its project, so it needs no constraints of its own.
        if not key.extra:
            self._add_constraints(number, candidates, solver)
        return number

    def _add_constraints(self, package: Package, candidates: Candidates, solver: Solver) -> None:
        for given in self.finder.constraints.get(candidates.name, ()):
            if self.finder.environment.matches(given.requirement.marker):
                # `released` lacks "not installed", which therefore stays possible.
                excluded = candidates.universe.released & ~candidates.matching(given.requirement)
                if excluded:
                    solver.forbid({package: excluded}, Constrained(given))


ROOT_UNIVERSE = Universe(("0",))


def package_keys(requirement: Requirement) -> list[PackageKey]:
    """Return the packages that a requirement names: the project, then its extras."""
    name = requirement.name
    return [PackageKey(name), *(PackageKey(name, extra) for extra in requirement.extras)]
