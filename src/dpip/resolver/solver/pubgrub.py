"""PubGrub: a version solver with conflict-driven learning.

The main loop alternates between two steps. *Propagate*: if all terms of an incompatibility but one
are true, the last must be false; derive this, and repeat until nothing new follows. *Decide*:
select a version of a package that must be installed, and add its requirements. If all terms of an
incompatibility are true, there is a conflict: resolve it with the cause of its newest term, and
repeat with the result until that points to an earlier decision. Backtrack to that decision and
keep the learned incompatibility, so that the search never repeats the mistake. If the result says
that the root cannot be installed, there is no solution, and its ancestry is the proof (see
`search/report.py`).

See Natalie Weizenbaum, "PubGrub: Next-Generation Version Solving", and its specification in the
Dart project. Version sets are integers in which "not installed" is a member (see
`version_set.py`), so there is no difference between positive and negative terms.

Two additions speed it up on real indexes:

* A version whose requirements contradict the partial solution is rejected before it is decided,
  without reading the rest of its requirements.
* Conflicts are counted. A package that repeatedly conflicts with an earlier decision is decided
  before it from then on. The search backtracks once to before that decision, instead of trying all
  versions of the package.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from dpip.resolver.solver.incompatibility import Incompatibility, resolve_on
from dpip.resolver.solver.partial_solution import PartialSolution
from dpip.resolver.solver.version_set import ABSENT

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.resolver.solver.incompatibility import Package, Versions
    from dpip.resolver.solver.partial_solution import Assignment

ROOT: Package = 0
ROOT_VERSION: Versions = 1 << 1
"""The only version of the root."""
ROOT_MUST_BE = "the root must be"
"""The fact that the root must be installed. Every search starts with it."""
CONFLICTS_BEFORE_SWAP = 2
"""Conflicts until the order changes. On recorded indexes, 2 tries a third fewer versions than 5."""


class Rejection(NamedTuple):
    """Terms that cannot all be true, including the package to choose, and the provider's reason."""

    terms: dict[Package, Versions]
    fact: Any


class Edge(NamedTuple):
    """A requirement of a version: `package` must be in `allowed`."""

    package: Package
    allowed: Versions
    fact: Any


class Provider(Protocol):
    """Supplies packages, identified by numbers, to the solver.

    A method may raise an exception if a fact is missing. The solver's state is then unchanged, and
    the next `run` repeats the call. Results must depend on facts and arguments only.
    """

    def choose(self, package: Package, allowed: Versions, solver: Solver) -> Versions | Rejection:
        """Return the version of `allowed` to try, or the reason why some of them are excluded."""
        ...

    def edges(self, package: Package, version: Versions, solver: Solver) -> Iterator[Edge]:
        """Yield the requirements of a version, first those on known packages.

        Call `solver.add` for each new package before its requirement.
        """
        ...

    def is_pinned(self, package: Package) -> bool:
        """Return whether to decide a package before all others, such as a direct reference."""
        ...

    def leader(self, package: Package) -> Package:
        """Return the package that must be decided before this one, or the package itself."""
        ...


class NoSolution(Exception):
    """There is no solution. `proof` is an incompatibility that forbids the root."""

    def __init__(self, proof: Incompatibility) -> None:
        super().__init__("no solution")
        self.proof = proof


class Solver:
    """The state of one search. If the provider raises an exception, `run` can be called again."""

    def __init__(self, provider: Provider) -> None:
        self.provider = provider
        self.partial = PartialSolution()
        self.conflicts = 0
        self._everything: list[Versions] = []
        self._involving: list[list[Incompatibility]] = []
        self._requirements: dict[tuple[Package, Package, Versions], Incompatibility] = {}
        self._losses: dict[Package, int] = {}
        self._wins: dict[Package, int] = {}
        self._new_winners: list[Package] = []
        self._changed: list[Package] = [ROOT]
        self.add(ROOT_VERSION | ABSENT)
        self.forbid({ROOT: ABSENT}, ROOT_MUST_BE)

    def add(self, everything: Versions) -> Package:
        """Add a package and return its number. `everything` is the set of its versions."""
        self._everything.append(everything)
        self._involving.append([])
        self.partial.add(everything)
        return len(self._everything) - 1

    def forbid(self, terms: dict[Package, Versions], fact: Any) -> Incompatibility:
        """Add an incompatibility with the provider's reason."""
        # A term with all versions is always true, and can be omitted.
        telling = {p: term for p, term in terms.items() if term != self._everything[p]}
        return self.remember(Incompatibility(telling, fact))

    def remember(self, incompatibility: Incompatibility) -> Incompatibility:
        """Add an incompatibility. It takes effect with the next propagation."""
        for package in incompatibility.terms:
            self._involving[package].append(incompatibility)
        return incompatibility

    def run(self) -> dict[Package, Versions]:
        """Return the version of every package in the solution. Raises NoSolution."""
        while True:
            self._propagate()
            package = self._next()
            if package is None:
                return dict(self.partial.decided)
            self._decide(package)

    def undecided(self) -> list[Package]:
        """Return the packages that must be installed and are not decided, in order of number."""
        decided = self.partial.decided
        return [
            package
            for package, remaining in enumerate(self.partial.remaining)
            if not remaining & ABSENT and package not in decided
        ]

    def _next(self) -> Package | None:
        package = min(self.undecided(), key=self._priority, default=None)
        if package is None:
            return None
        leader = self.provider.leader(package)
        return package if leader in self.partial.decided else leader

    def _priority(self, package: Package) -> tuple[int, Package]:
        """Sort key: pinned, losing conflicts, one version left, winning conflicts, others."""
        if self.provider.is_pinned(package):
            return 0, package
        if self._losses.get(package, 0) >= CONFLICTS_BEFORE_SWAP:
            return 1, package
        remaining = self.partial.remaining[package]
        if not remaining & (remaining - 1):
            return 2, package
        return (3 if self._wins.get(package, 0) >= CONFLICTS_BEFORE_SWAP else 4), package

    def _decide(self, package: Package) -> None:
        choice = self.provider.choose(package, self.partial.remaining[package], self)
        if isinstance(choice, Rejection):
            self.forbid(choice.terms, choice.fact)
            self._changed.append(package)
            return
        unmet = self._require(package, choice)
        self._changed.append(package)
        if unmet is None:
            self.partial.decide(package, choice)
        else:
            self._blame(package, unmet)
            self._reorder()

    def _require(self, package: Package, version: Versions) -> Incompatibility | None:
        """Add the requirements of a version; return the first that cannot be met, if any."""
        for edge in self.provider.edges(package, version, self):
            unmet = self._add_edge(package, version, edge)
            if unmet is not None:
                return unmet
        return None

    def _add_edge(self, package: Package, version: Versions, edge: Edge) -> Incompatibility | None:
        """Add a requirement; return it if the partial solution contradicts it."""
        if edge.package == package:
            # A requirement on itself is either always met or never.
            met = version & edge.allowed
            return None if met else self.forbid({package: version}, edge.fact)
        key = package, edge.package, edge.allowed
        added = self._requirements.get(key)
        if added is None:
            forbidden = self._everything[edge.package] & ~edge.allowed
            added = self.forbid({package: version, edge.package: forbidden}, edge.fact)
            self._requirements[key] = added
        else:
            added.widen(package, version)
        return None if self.partial.remaining[edge.package] & edge.allowed else added

    def _propagate(self) -> None:
        changed = self._changed
        while changed:
            # Newest first: learned incompatibilities are the strongest.
            for incompatibility in reversed(self._involving[changed.pop()]):
                if self._apply(incompatibility):
                    break

    def _apply(self, incompatibility: Incompatibility) -> bool:
        """Derive what an incompatibility forbids now. Returns True if there was a conflict."""
        remaining, open_package = self.partial.remaining, -1
        for package, term in incompatibility.terms.items():
            left = remaining[package]
            if left & ~term:
                if open_package >= 0 or not left & term:
                    return False
                open_package = package
        if open_package >= 0:
            term = incompatibility.terms[open_package]
            self.partial.derive(open_package, term, incompatibility)
            self._changed.append(open_package)
            return False
        self.conflicts += 1
        learned = self._learn(incompatibility)
        self._changed.clear()
        self._changed.extend(learned.terms)
        self._reorder()
        return True

    def _learn(self, conflict: Incompatibility) -> Incompatibility:
        """Analyse a conflict, backtrack, and return what was learned. Raises NoSolution."""
        current = conflict
        while True:
            if not {p: term for p, term in current.terms.items() if p != ROOT or term == ABSENT}:
                raise NoSolution(current)
            newest, level = self._latest(current)
            if newest.cause is None or level < newest.level:
                if current is not conflict:
                    self.remember(current)
                self.partial.backtrack(level)
                return current
            self._blame(newest.package, newest.cause)
            everything = self._everything[newest.package]
            current = resolve_on(newest.package, everything, current, newest.cause)

    def _latest(self, conflict: Incompatibility) -> tuple[Assignment, int]:
        """Return the newest satisfier, and the level at which all other terms were already true."""
        newest, level = None, 0
        for package, term in conflict.terms.items():
            step = self.partial.satisfier(package, term)
            if step is None:
                continue
            if newest is None or step.position > newest.position:
                if newest is not None:
                    level = max(level, newest.level)
                newest = step
            else:
                level = max(level, step.level)
        assert newest is not None
        return newest, max(level, self._level_without(newest, conflict.terms[newest.package]))

    def _level_without(self, newest: Assignment, term: Versions) -> int:
        """Return the level from which on `newest` alone would have made the term true."""
        wider = term | (self._everything[newest.package] & ~newest.granted)
        step = self.partial.satisfier(newest.package, wider)
        return 0 if step is None else step.level

    def _blame(self, loser: Package, incompatibility: Incompatibility) -> None:
        others = [package for package in incompatibility.terms if package not in {loser, ROOT}]
        for package in others:
            self._wins[package] = self._wins.get(package, 0) + 1
            if self._wins[package] == CONFLICTS_BEFORE_SWAP:
                self._new_winners.append(package)
        if others:
            self._losses[loser] = self._losses.get(loser, 0) + 1

    def _reorder(self) -> None:
        """Undo a decision that won too many conflicts, so that other packages come first."""
        for package in self._new_winners:
            if package in self.partial.decided and not self._had_no_choice(package):
                self.partial.backtrack(self.partial.level_of(package) - 1)
        self._new_winners.clear()

    def _had_no_choice(self, package: Package) -> bool:
        before = self.partial.before_decision(package)
        return self.provider.is_pinned(package) or not before & (before - 1)


def ancestry(proof: Incompatibility) -> Iterator[Incompatibility]:
    """Yield an incompatibility and all its direct and indirect premises, each once."""
    seen: set[Incompatibility] = set()
    stack = [proof]
    while stack:
        current = stack.pop()
        if current not in seen:
            seen.add(current)
            yield current
            stack += reversed(current.parents)
