"""Search for one environment, and the pins of its solution."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.packages.requires_python import RequiresPython
from dpip.resolver.search import direct_requirements, report
from dpip.resolver.search.facts import FactRequest, Requirement
from dpip.resolver.search.held_back import why_held_back
from dpip.resolver.search.prefetch import predict_requests
from dpip.resolver.search.provider import (
    CandidateFinder,
    IndexProvider,
    MissingFacts,
    PackageKey,
    UnfollowedExtra,
)
from dpip.resolver.search.result import Impossible, InstallerWarning, Pin, Solution
from dpip.resolver.solver.pubgrub import NoSolution, Solver

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from dpip.resolver.search.environment import Environment
    from dpip.resolver.search.facts import Facts
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Outcome
    from dpip.resolver.solver.incompatibility import Package, Versions


class EnvironmentSearch:
    """The solver for one environment. It keeps its state between calls of `run`."""

    provider: IndexProvider
    solver: Solver

    def __init__(self, request: ResolveRequest, environment: Environment, facts: Facts) -> None:
        self._request, self._environment, self._facts = request, environment, facts
        self._wanted: list[Requirement] = []
        """What the search has met: projects with a source, and extras of direct references."""
        self._is_started = False
        self.decided: Mapping[Package, Versions] = {}

    def run(self) -> Outcome:
        """Continue until there is a solution, a proof that there is none, or a missing fact.

        Raises Forked if the environment must be split.
        """
        while not self.decided:
            if not self._is_started and (unread := self._start()):
                return unread
            try:
                self.decided = self.solver.run()
            except MissingFacts as missing:
                met = list(filter(self.provider.finder.has_unread_source, missing.projects))
                if not met:
                    return predict_requests(self.provider, self.solver, missing)
                self._wanted += map(Requirement, met)
                self._is_started = False
            except UnfollowedExtra as unfollowed:
                self._wanted.append(unfollowed.wanted)
                self._is_started = False
            except NoSolution as error:
                return Impossible(report.explain(error.proof, self.provider))
        chosen_pins = tuple(pins(self.provider, self.decided))
        references = self.provider.finder.direct_references
        virtual = {name for name, direct in references.items() if direct.only_dependencies}
        installed = tuple(pin for pin in chosen_pins if pin.name not in virtual)
        # A universal search sets the markers itself, once it has solved all environments.
        if self._request.keeps_markers and not self._request.universal:
            installed = self._with_markers(installed)
        notes = warnings(self.provider, self.decided, chosen_pins)
        return Solution(installed, notes, forbidden=_forbidden(self.provider.finder, chosen_pins))

    def _with_markers(self, installed: Sequence[Pin]) -> tuple[Pin, ...]:
        """Return the pins, each with the markers of the requirements that have led to it."""
        from dpip.resolver.markers import algebra  # noqa: PLC0415 - slow, rarely needed
        from dpip.resolver.search.pin_markers import pin_markers  # noqa: PLC0415 - the same

        # As in a universal solution, the markers are for the target's Python and later ones.
        oldest = self._request.target.variables["python_version"]
        pythons = algebra.from_text(f"python_version >= '{oldest}'")
        needed = pin_markers(self.provider, self.decided, pythons)
        return tuple(
            replace(pin, marker=algebra.text(needed[pin.name], pythons)) for pin in installed
        )

    def _start(self) -> FactRequest | None:
        """Make a new solver, or return the direct references that must be read first."""
        environment, facts = self._environment, self._facts
        request = direct_requirements.with_project_extras(self._request, facts)
        direct = direct_requirements.gather(request, environment, facts, self._wanted)
        if isinstance(direct, FactRequest):
            return direct
        request = direct_requirements.with_names(request, facts)
        self.provider = IndexProvider(CandidateFinder(request, environment, facts, direct))
        self.solver = Solver(self.provider)
        self._is_started = True
        return None


def pins(provider: IndexProvider, decided: Mapping[Package, Versions]) -> Iterator[Pin]:
    """Yield the pins of a solution, sorted by name."""
    chosen = {provider.keys[package]: version for package, version in decided.items() if package}
    explains = provider.finder.request.explains_pins
    requires, required_by, origins = defaultdict(set), defaultdict(set), defaultdict(set)
    for package, version in decided.items():
        parent = provider.keys[package].name
        for reason in provider.requirements(package, version):
            requires[parent].add(reason.requirement.name)
            if parent:
                required_by[reason.requirement.name].add(parent)
            else:
                origins[reason.requirement.name].add(reason.origin)
    for name in sorted(key.name for key in chosen if not key.extra):
        pin = _pin(provider.finder, name, chosen[PackageKey(name)])
        extras = {each for each in pin.record.extras if each and PackageKey(name, each) in chosen}
        yield replace(
            pin,
            extras=tuple(sorted(extras)),
            requires=tuple(sorted(requires[name] - {name})),
            required_by=frozenset(required_by[name]),
            origins=frozenset(origins[name]),
            held_back=why_held_back(provider, decided, name) if explains else "",
        )


def warnings(
    provider: IndexProvider, decided: Mapping[Package, Versions], chosen_pins: Sequence[Pin]
) -> tuple[str, ...]:
    """Return warnings about a solution: missing extras, yanked or skipped versions, and more."""
    provided = {pin.name: pin.record.extras for pin in chosen_pins}
    keys = [provider.keys[package] for package in decided]
    messages = [
        f"{key.name} has no extra {key.extra!r}"
        for key in keys
        if key.extra and key.extra not in provided[key.name]
    ]
    for pin in chosen_pins:
        if pin.file.yanked is not None:
            reason = f": {pin.file.yanked}" if pin.file.yanked else ""
            messages.append(f"{pin.name} {pin.version} was yanked{reason}")
        messages += [
            InstallerWarning(
                f"{pin.name} {pin.version} has an invalid requirement, so pip and uv reject it:"
                f" {repaired}"
            )
            for repaired in pin.record.repaired[:1]
        ]
        candidates = provider.finder.candidates(pin.name)
        assert candidates is not None
        if broken := candidates.broken.get(pin.file.url):
            # Another file has told the dependencies, but pip and uv do not go on to another file.
            messages.append(
                f"for {pin.name} {pin.version}, installers will choose {pin.file.filename}, which"
                f" cannot be read: {broken.detail}"
            )
        if candidates.skipped:
            number = max(candidates.skipped)
            failure = candidates.skipped[number]
            state = "is invalid" if failure.cause == "invalid" else "cannot be read"
            messages.append(
                f"{pin.name} {candidates.universe.text(number)} was skipped, because its metadata"
                f" {state}: {failure.detail or failure.cause}"
            )
    if not provider.finder.request.ignore_requires_python:
        messages += _refused_by_pip(provider.finder.environment.python, chosen_pins)
    return tuple(sorted(messages))


def _forbidden(finder: CandidateFinder, chosen_pins: Sequence[Pin]) -> tuple[str, ...]:
    """Return the errors of the releases that were skipped because their files are forbidden."""
    found = filter(None, (finder.candidates(pin.name) for pin in chosen_pins))
    failures = (failure for candidates in found for failure in candidates.skipped.values())
    return tuple(failure.detail for failure in failures if failure.is_forbidden)


def _refused_by_pip(python: str, chosen_pins: Sequence[Pin]) -> Iterator[str]:
    """Yield a warning for each pin with an upper bound on Python, which only pip respects."""
    for pin in chosen_pins:
        for bounds in (pin.file.requires_python, pin.record.requires_python):
            if not RequiresPython.parse(bounds).admits_as_pip(python):
                yield InstallerWarning(
                    f"{pin.name} {pin.version} requires Python {bounds}: pip will refuse to "
                    f"install it on {python} without --ignore-requires-python"
                )
                break


def _pin(finder: CandidateFinder, name: str, version: Versions) -> Pin:
    candidates = finder.candidates(name)
    assert candidates is not None
    record, read_from = candidates.chosen(version)
    files = candidates.installable(version.bit_length() - 1)
    if finder.request.all_files:
        files += candidates.files_for_others(version.bit_length() - 1)
    direct = finder.direct_references.get(name)
    source = finder.gathered.indexes.get(name)
    written = (source.written or source.index) if source else ""
    return Pin(
        name,
        candidates.universe.text(version.bit_length() - 1),
        files[0],
        files,
        record,
        read_from,
        url="" if direct is None else direct.url,
        written=written if direct is None else direct.written,
        editable=direct is not None and direct.editable,
        has_foreign_index=source is not None and source.is_from_repository,
    )
