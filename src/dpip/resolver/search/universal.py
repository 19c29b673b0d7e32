"""Universal resolution: one solution for all environments.

An `EnvironmentSet` is described by a marker. Within a set, a requirement counts if its marker
can be true anywhere in the set, so one version must suit every environment. Where that is
impossible the set is split ("forked"), and the parts are solved one after the other:

* one version's requirements on the same project differ, under different markers;
* a URL or a source is for some environments only;
* a requirement applies to newer Pythons only, and may lead to packages that need them;
* a version needs a newer Python than the oldest of the set, and the set has newer ones;
* a version has no file for one of the required environments;
* a local version such as 2.3+cpu has no file for some environments, and 2.3 has one.

A split is noticed in the middle of a search, which raises `Forked`. That search is dropped, and
each part starts from the beginning; the facts that were fetched stay. For example, `a` is required
for Python 3.12 and later, and its newest version 2 needs 3.13. The set splits at 3.13, and gives

    a==1 ; python_full_version < '3.13'
    a==2 ; python_full_version >= '3.13'

The parts never overlap and together cover the whole set, so every environment has exactly one
solution. Later parts prefer the versions of earlier ones. At the end, the marker of each pin is
computed from the requirements that lead to it.

Because later parts prefer earlier versions, the order of parts decides the result. It is uv's:
newer Pythons first, so that older ones do not hold them back, and then the parts with upper bounds,
whose versions may suit the others too. For the lowest versions, older Pythons are first, except
after a split at a Requires-Python. The order of the requirements does not change that of the parts.
But as for one environment, the package that is listed first is decided first, and so its splits are
made first.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING

from msgspec.structs import replace
from packaging.version import Version

from dpip.base.errors import UsageError
from dpip.base.packages.requires_python import RequiresPython
from dpip.resolver.markers import algebra, wheel_tags
from dpip.resolver.markers.algebra import PYTHON, TRUE, Cut, and_, and_not, or_
from dpip.resolver.search.environment import Forked
from dpip.resolver.search.facts import FactRequest
from dpip.resolver.search.pin_markers import pin_markers
from dpip.resolver.search.result import Impossible, Pin, Solution
from dpip.resolver.search.single import EnvironmentSearch
from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.resolver.markers.algebra import Marker
    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import CandidateFile, Facts, Requirement
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Outcome


@dataclass(frozen=True, slots=True)
class UniversalTarget:
    """The target that all parts of a universal request share."""

    marker: Marker
    preferred: Target
    """Metadata is read from the wheels for this environment if there is a choice."""
    required: tuple[Marker, ...]
    """Environments for which every version must have a compatible file."""
    listed: tuple[Marker, ...]
    """The entries of uv's setting `environments`. A version needs a file somewhere in its entry."""
    is_highest: bool
    """Whether the newest versions are preferred."""

    def by_python(self, parts: Iterable[EnvironmentSet]) -> list[EnvironmentSet]:
        """Sort parts for solving. Those with the same oldest Python keep their order."""
        return sorted(parts, key=lambda part: part.oldest, reverse=self.is_highest)


_UPPER_BOUND = re.compile("<|==|~=")
OTHER_PLATFORM = 1 << 30
"""Rank of wheels for other platforms: after those that fit the target, before source archives."""


class EnvironmentSet:
    """All environments in which a marker is true. Implements `Environment` for the solver."""

    def __init__(self, target: UniversalTarget, marker: Marker) -> None:
        self.target = target
        self.marker = marker
        lowest, _ = algebra.python_bounds(marker)
        self.oldest = lowest or Cut(Version("0"), after=False)
        """The oldest Python of the set. A version that admits it admits all.

        See docs/design.md#universal-resolution.
        """
        self._active: dict[tuple[str, str], bool] = {}

    @property
    def python(self) -> str:
        """The whole version of the oldest Python of the set."""
        version, is_after = self.oldest
        assert isinstance(version, Version)
        micro = version.micro
        if is_after:
            micro += 1
        return f"{version.major}.{version.minor}.{micro}"

    def matches(self, marker: str, extra: str = "") -> bool:
        """Return whether a marker can be true in any of the environments."""
        if not marker:
            return True
        key = marker, extra
        is_active = self._active.get(key)
        if is_active is None:
            meaning = algebra.given_extra(algebra.from_text(marker), extra)
            is_active = self._active[key] = not algebra.is_disjoint(self.marker, meaning)
        return is_active

    def admits_python(self, requires_python: str) -> bool:
        """Return whether a Requires-Python admits the oldest Python of the set."""
        return all(needed <= self.oldest for needed in _lowest(requires_python))

    def rank(self, filename: str) -> int | None:
        """Rank any wheel that some Python of the target can use, those for this platform first.

        Every part then reads metadata from the same files as a search for one environment.
        """
        wheel = wheel_name(filename)
        # Compared with the whole target, and not with this part, so that all parts rank alike.
        if wheel is None or algebra.is_disjoint(wheel_tags.pythons(wheel), self.target.marker):
            return None
        rank = self.target.preferred.rank(filename)
        return OTHER_PLATFORM if rank is None else rank

    def forks(self, requirements: Iterable[tuple[Requirement, str]]) -> tuple[EnvironmentSet, ...]:
        """Split if requirements on one project differ, or one applies to newer Pythons only.

        Each requirement comes with the extra that requires it. Returns () if no split is needed.
        """
        # For each project: the specifiers and URLs that are asked of it, by where they apply.
        groups: dict[str, dict[Marker, set[tuple[str, str]]]] = {}
        for each, extra in requirements:
            meaning = algebra.given_extra(algebra.from_text(each.marker), extra)
            group = groups.setdefault(each.name, {})
            group.setdefault(and_(meaning, self.marker), set()).add((each.specifier, each.url))
        splits: set[Marker] = set()
        for group in groups.values():
            # Both must differ. `a>=1` and `a<2` under one marker hold together, so a split would
            # not separate them. `a>=1` under two markers is met by one version.
            markers_differ = len(group) > 1
            bounds_differ = len(set.union(*group.values())) > 1
            for meaning in group:
                if (markers_differ and bounds_differ) or self._is_newer(meaning):
                    splits.add(meaning)
        parts = [self.marker]
        for meaning in sorted(splits, key=lambda each: algebra.text(each, self.marker)):
            parts = _cut_all(parts, meaning)

        def upper_bounds(part: EnvironmentSet) -> int:
            return sum(
                _UPPER_BOUND.search(specifier) is not None
                for group in groups.values()
                for meaning, asked in group.items()
                if not algebra.is_disjoint(part.marker, meaning)
                for specifier, _ in asked
            )

        ordered = sorted(self._parts(parts), key=upper_bounds, reverse=True)
        return tuple(self.target.by_python(ordered))

    def _is_newer(self, meaning: Marker) -> bool:
        """Return whether a marker excludes the oldest Pythons of the set.

        Without a split, `a; python_version >= "3.13"` would need a version of `a` that also admits
        the oldest Python, where it is never installed.
        """
        lowest, _ = algebra.python_bounds(meaning)
        return lowest is not None and lowest > self.oldest

    def python_forks(self, requires_python: str) -> tuple[EnvironmentSet, ...]:
        """Split at the Python that a version needs, if the set has both older and newer ones."""
        bounds = _lowest(requires_python)
        if not bounds:
            return ()
        return self._parts(_cut(self.marker, algebra.between(PYTHON, max(bounds), None)))

    def platform_forks(self, files: Sequence[CandidateFile]) -> tuple[EnvironmentSet, ...] | None:
        """Check that the files of a version cover the required environments of this set.

        Returns () if they do. If they miss one, returns the parts to solve separately, so that only
        that environment has to take another version; or None if the set has no others. It is also
        None if no file suits its entry of `environments`, or if all are for newer Pythons.
        """
        if any(file.kind == "sdist" for file in files):
            return ()  # It can be built anywhere.
        wheels = [wheel_name(file.filename) for file in files]
        pythons = algebra.any_of(wheel_tags.pythons(each) if each else TRUE for each in wheels)
        lowest, _ = algebra.python_bounds(pythons)
        # As in uv, wheels that are too old still count: no release has any for future Pythons.
        if algebra.is_disjoint(self.marker, algebra.between(PYTHON, lowest, None)):
            return None
        covered = _covered(files)
        for listed in self.target.listed:
            # Not for each part of an entry: a split for a future Python must not fail the whole.
            if algebra.is_disjoint(covered, listed) and not algebra.is_disjoint(
                self.marker, listed
            ):
                return None
        for required in self.target.required:
            here = and_(self.marker, required)
            # Any overlap will do: `sys_platform == "linux"` does not ask for a wheel for each
            # machine that runs Linux.
            if algebra.is_possible(here) and algebra.is_disjoint(covered, here):
                pieces = _cut(self.marker, required)
                if len(pieces) < 2:
                    return None
                # The part with more candidates goes first: later parts prefer its versions.
                inside, outside = pieces
                return self._parts([outside, inside])
        return ()

    def local_forks(
        self, local: Sequence[CandidateFile], base: Sequence[CandidateFile]
    ) -> tuple[EnvironmentSet, ...] | None:
        """Split off the environments that have a file of 2.3, but none of 2.3+cpu.

        Returns () if this set has none of them, and None if it has no file of the local version.
        """
        covered = _covered(local)
        rest = and_not(_covered(base), covered)
        if algebra.is_disjoint(self.marker, rest):
            return ()
        if algebra.is_disjoint(self.marker, covered):
            return None
        # As in uv, a system on which only the base runs gets it for all machines: a short marker.
        for name in ("darwin", "linux", "win32"):
            system = algebra.from_text(f"sys_platform == '{name}'")
            if algebra.is_disjoint(covered, system) and not algebra.is_disjoint(rest, system):
                rest = or_(rest, system)
        return self._parts(_cut(self.marker, rest))

    def _parts(self, parts: Sequence[Marker]) -> tuple[EnvironmentSet, ...]:
        """Return the sets for the parts of a split; () if a single part is the set itself."""
        return tuple(EnvironmentSet(self.target, part) for part in parts) if len(parts) > 1 else ()


def _covered(files: Sequence[CandidateFile]) -> Marker:
    """Return the environments that can install one of some files."""
    wheels = (wheel_name(file.filename) for file in files)
    return algebra.any_of(
        and_(wheel_tags.platforms(each), wheel_tags.pythons(each)) if each else TRUE
        for each in wheels
    )


@lru_cache(maxsize=4096)
def _lowest(requires_python: str) -> tuple[Cut, ...]:
    """Return the lower bounds of a Requires-Python as cuts between versions."""
    return tuple(
        Cut(Version(clause.version), after=clause.operator == ">")
        for clause in RequiresPython.parse(requires_python).lower_bounds
        # `!=3.12.1` is ignored: a split at each excluded patch release would help nobody.
        if clause.operator in {">=", ">"}
    )


def _cut_all(parts: Iterable[Marker], at: Marker) -> list[Marker]:
    return [piece for part in parts for piece in _cut(part, at)]


def _cut(part: Marker, at: Marker) -> list[Marker]:
    """Return where in `part` a marker is true, then where it is false. Empty pieces are omitted."""
    pieces = (and_(part, at), and_not(part, at))
    return [piece for piece in pieces if algebra.is_possible(piece)]


def requested_environments(request: ResolveRequest) -> EnvironmentSet:
    """Return the environments of a universal request: its Python versions on any platform."""
    marker = algebra.from_text(RequiresPython.parse(request.pythons).marker)
    required = tuple(algebra.from_text(each) for each in request.required_environments)
    listed = tuple(and_(marker, algebra.from_text(each)) for each in request.environments)
    is_highest = request.resolution == "highest"
    target = UniversalTarget(marker, request.target, required, listed, is_highest)
    return EnvironmentSet(target, marker)


class UniversalSearch:
    """Solves the parts of a universal request in turn, keeping its state between runs."""

    def __init__(self, request: ResolveRequest, facts: Facts) -> None:
        self.request, self.facts = request, facts
        self.environments = requested_environments(request)
        # uv's setting `environments` limits what is solved. `self.environments` stays whole,
        # because markers are written relative to it: a lock for Linux alone must say so at each
        # pin.
        parts, rest = [], self.environments.marker
        for limit in map(algebra.from_text, request.environments or [""]):
            # Each is solved by itself, so that what one needs does not conflict with another.
            if algebra.is_possible(part := and_(rest, limit)):
                parts.append(part)
                rest = and_not(rest, limit)
        if not parts:
            raise UsageError(
                f"none of the environments to resolve for has Python {request.pythons}",
                hint="give the oldest Python of the setting `environments` with --python-version",
            )
        target = self.environments.target
        self.waiting = target.by_python(EnvironmentSet(target, part) for part in parts)
        """The parts that are left. The first is being solved."""
        self.solved: list[Marker] = []
        self.pins: dict[tuple[str, str, str], tuple[Pin, Marker]] = {}
        """Those of the solved parts, each with the environments that need it."""
        self.warnings: set[str] = set()
        self._search: EnvironmentSearch | None = None

    def run(self) -> Outcome:
        """Continue until all parts are solved, one is impossible, or a fact is missing."""
        while self.waiting:
            environments = self.waiting[0]
            try:
                # A search is kept while it waits for facts, and goes on where it stopped.
                if self._search is None:
                    self._search = EnvironmentSearch(self.request, environments, self.facts)
                outcome = self._search.run()
            except Forked as fork:
                # What the solver has learned may not hold in a part, where fewer requirements
                # apply. The parts take the place of their set, and may split again.
                self._search = None
                self.waiting[:1] = [part for part in fork.parts if isinstance(part, EnvironmentSet)]
                continue
            if isinstance(outcome, FactRequest):
                return outcome
            if isinstance(outcome, Impossible):
                return self._add_environment(outcome, environments)
            self._finish_part(environments, self._search, outcome)
        return self._merge()

    def _finish_part(
        self, environments: EnvironmentSet, search: EnvironmentSearch, outcome: Solution
    ) -> None:
        needed = pin_markers(search.provider, search.decided, environments.marker)
        preferences = dict(self.request.preferences)
        for pin in outcome.pins:
            # Later parts try these versions first, so that parts differ only where they must.
            preferences[pin.name] = (*preferences.get(pin.name, ()), pin.version)
            # The search looks at each marker alone. If `a` is needed on Windows only, and requires
            # `b` on Linux only, it has pinned a `b` that nobody needs.
            if algebra.is_possible(needed[pin.name]):
                # The same version from another URL or index is another package.
                key = pin.name, pin.version, pin.url or pin.file.index
                self.pins[key] = _merge_pin(self.pins.get(key), pin, needed[pin.name])
        # A package may be a direct dependency in one part only, and wants the lowest version there.
        if self.request.resolution != "lowest-direct":
            self.request = replace(self.request, preferences=preferences)
        self.solved.append(environments.marker)
        self.warnings.update(outcome.warnings)
        del self.waiting[0]
        self._search = None

    def _add_environment(self, outcome: Impossible, environments: EnvironmentSet) -> Impossible:
        """Say in an explanation which part has no solution, unless that is the whole."""
        where = algebra.text(environments.marker, self.environments.marker)
        return Impossible(replace(outcome.explanation, environment=where)) if where else outcome

    def _merge(self) -> Solution:
        """Return one solution from those of the parts. A pin that several have appears once."""
        everywhere = self.environments.marker
        ordered = sorted(
            self.pins.values(), key=lambda each: (each[0].name, Version(each[0].version))
        )
        # A part that is the whole has the empty marker: then nothing was split.
        strings = [algebra.text(part, everywhere) for part in self.solved]
        return Solution(
            tuple(replace(pin, marker=algebra.text(where, everywhere)) for pin, where in ordered),
            tuple(sorted(self.warnings)),
            tuple(strings) if any(strings) else (),
        )


def _merge_pin(before: tuple[Pin, Marker] | None, pin: Pin, where: Marker) -> tuple[Pin, Marker]:
    """Join what two parts know of one version: each may have other files, extras and dependents."""
    if before is None:
        return pin, where
    other, elsewhere = before
    files = (*other.files, *(file for file in pin.files if file not in other.files))
    joined = replace(
        other,
        files=files,
        extras=tuple(sorted({*other.extras, *pin.extras})),
        requires=tuple(sorted({*other.requires, *pin.requires})),
        required_by=other.required_by | pin.required_by,
        origins=other.origins | pin.origins,
    )
    return joined, or_(elsewhere, where)
