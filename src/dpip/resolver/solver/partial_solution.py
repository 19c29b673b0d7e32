"""Partial solution: the decisions and derivations so far, with backtracking.

Each package has a set of remaining versions. A *decision* selects one version; a *derivation*
removes the versions that an incompatibility forbids. Both only shrink the set. So the first
assignment whose set lies within a term is the one since which the term is true: its *satisfier*.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from dpip.resolver.solver.incompatibility import Incompatibility, Package, Versions


class Assignment(NamedTuple):
    """A decision or derivation. After it, `package` must be in `remaining`."""

    position: int
    """Its index in the list of all assignments."""
    level: int
    """The number of decisions up to and including this one."""
    package: Package
    granted: Versions
    """The set that this assignment alone allows, without the earlier ones."""
    remaining: Versions
    cause: Incompatibility | None
    """The incompatibility that it was derived from, or None for a decision."""


class PartialSolution:
    """All assignments. Packages are numbered from 0 in the order of `add`."""

    def __init__(self) -> None:
        self.remaining: list[Versions] = []
        """The remaining versions, by package number."""
        self.decided: dict[Package, Versions] = {}
        """The version of each decided package, in order of decision."""
        self.level = 0
        self._trail: list[Assignment] = []
        self._chains: list[list[Assignment]] = []
        self._everything: list[Versions] = []

    def add(self, everything: Versions) -> None:
        """Add a package; `everything` is the set of all its versions."""
        self.remaining.append(everything)
        self._everything.append(everything)
        self._chains.append([])

    def decide(self, package: Package, version: Versions) -> None:
        """Select a version of a package. This starts a new level."""
        self.level += 1
        self.decided[package] = version
        self._append(package, version, None)

    def derive(self, package: Package, forbidden: Versions, cause: Incompatibility) -> None:
        """Remove the versions that an almost satisfied incompatibility forbids."""
        self._append(package, self._everything[package] & ~forbidden, cause)

    def _append(self, package: Package, granted: Versions, cause: Incompatibility | None) -> None:
        remaining = self.remaining[package] & granted
        step = Assignment(
            position=len(self._trail),
            level=self.level,
            package=package,
            granted=granted,
            remaining=remaining,
            cause=cause,
        )
        self._trail.append(step)
        self._chains[package].append(step)
        self.remaining[package] = remaining

    def satisfier(self, package: Package, term: Versions) -> Assignment | None:
        """Return the assignment since which `term` is true, or None if it always was."""
        if not self._everything[package] & ~term:
            return None
        for step in self._chains[package]:
            if not step.remaining & ~term:
                return step
        raise AssertionError("the term is not satisfied")

    def backtrack(self, level: int) -> None:
        """Undo all assignments after the given number of decisions."""
        while self._trail and self._trail[-1].level > level:
            step = self._trail.pop()
            chain = self._chains[step.package]
            chain.pop()
            before = chain[-1].remaining if chain else self._everything[step.package]
            self.remaining[step.package] = before
            if step.cause is None:
                del self.decided[step.package]
        self.level = level

    def level_of(self, package: Package) -> int:
        """Return the level at which a package was decided."""
        return self._chains[package][self._decision(package)].level

    def before_decision(self, package: Package) -> Versions:
        """Return the remaining versions of a package directly before it was decided."""
        place = self._decision(package)
        return self._chains[package][place - 1].remaining if place else self._everything[package]

    def _decision(self, package: Package) -> int:
        return next(n for n, step in enumerate(self._chains[package]) if step.cause is None)
