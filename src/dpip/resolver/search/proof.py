"""Shortens the proof that there is no solution.

The solver's proof often contains facts that it does not need. Facts are removed one by one as long
as the others still contradict each other. In the remaining proof every fact is necessary.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.search.reasons import Unusable
from dpip.resolver.solver.incompatibility import External, Incompatibility, Learned
from dpip.resolver.solver.pubgrub import ROOT, ROOT_MUST_BE, Edge, NoSolution, Solver, ancestry

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from dpip.resolver.solver.incompatibility import Package, Versions
    from dpip.resolver.solver.pubgrub import Rejection

MAX_TRIALS = 300
"""Limit of attempts to remove facts."""
MAX_WORK = 2_000_000
"""Limit of the sum of squared fact counts over all attempts, an estimate of their cost."""


def shorten(proof: Incompatibility, universes: Sequence[Versions]) -> Incompatibility:
    """Return a proof in which every fact is necessary, as far as MAX_TRIALS and MAX_WORK allow.

    Large groups of facts are removed first, then smaller ones, then single facts.
    """
    facts, trials = merge_facts(leaves(proof)), MAX_TRIALS
    work = MAX_WORK - len(facts) ** 2
    if work < 0:
        return proof
    proof = contradiction(facts, universes) or proof
    part = max(1, len(facts) // 4)
    while part:
        place = 0
        while place < len(facts) and trials and work > 0:
            fewer = facts[:place] + facts[place + part :]
            shorter, trials = contradiction(fewer, universes), trials - 1
            work -= len(fewer) ** 2
            if shorter is None:
                place += part
            else:
                proof, facts = shorter, _premises(fewer, shorter)
        part //= 2
    return proof


def merge_facts(facts: Sequence[Incompatibility]) -> list[Incompatibility]:
    """Merge facts that exclude versions of one package for the same reason.

    Versions with unreadable metadata have different error messages; the first one is kept.
    """
    found: list[Incompatibility] = []
    places: dict[tuple[Package, str, str], int] = {}
    for fact in facts:
        reason = fact.cause.fact if isinstance(fact.cause, External) else None
        if not isinstance(reason, Unusable) or len(fact.terms) != 1:
            found.append(fact)
            continue
        package, versions = next(iter(fact.terms.items()))
        key = (package, reason.obstacle, "" if reason.obstacle == "metadata" else reason.detail)
        place = places.setdefault(key, len(found))
        if place == len(found):
            found.append(fact)
        else:
            first = found[place]
            found[place] = Incompatibility({package: first.terms[package] | versions}, first.cause)
    return found


def _premises(facts: Sequence[Incompatibility], proof: Incompatibility) -> list[Incompatibility]:
    causes = {id(leaf.cause) for leaf in leaves(proof)}
    return [fact for fact in facts if id(fact.cause) in causes]


def leaves(proof: Incompatibility) -> list[Incompatibility]:
    """Return the facts that a proof is based on, except that the root must be installed."""
    return [
        each
        for each in ancestry(proof)
        if isinstance(each.cause, External) and each.cause.fact != ROOT_MUST_BE
    ]


def contradiction(
    facts: Sequence[Incompatibility], universes: Sequence[Versions]
) -> Incompatibility | None:
    """Return a proof that the facts contradict each other, or None."""
    solver = Solver(_FactsOnlyProvider(universes))
    for universe in universes[1:]:
        solver.add(universe)
    for fact in facts:
        solver.add_incompatibility(dict(fact.terms), fact.cause)
    try:
        solver.run()
    except NoSolution as verdict:
        return verdict.proof
    return None


class _FactsOnlyProvider:
    """A provider without any requirements besides the facts given to the solver."""

    def __init__(self, universes: Sequence[Versions]) -> None:
        self.universes = universes

    def universe(self, package: Package) -> Versions:
        return self.universes[package]

    def choose(self, _package: Package, allowed: Versions, _solver: Solver) -> Versions | Rejection:
        return 1 << (allowed.bit_length() - 1)

    def edges(self, _package: Package, _version: Versions, _solver: Solver) -> Iterator[Edge]:
        return iter(())

    def is_pinned(self, package: Package) -> bool:
        return package == ROOT

    def leader(self, package: Package) -> Package:
        return package


def steps(proof: Incompatibility) -> list[Incompatibility]:
    """Return the learned incompatibilities of a proof, each after its premises.

    The longer derivation comes last, directly before the step that uses it.
    """
    found: list[Incompatibility] = []
    sizes: dict[int, int] = {}
    stack = [proof]
    while stack:
        each = stack[-1]
        waiting = [parent for parent in _learned_parents(each) if id(parent) not in sizes]
        if waiting:
            stack += waiting
            continue
        stack.pop()
        if id(each) not in sizes:
            sizes[id(each)] = 1 + sum(sizes[id(parent)] for parent in _learned_parents(each))
    seen: set[int] = set()
    plan = [(proof, False)]
    while plan:
        each, expanded = plan.pop()
        if expanded:
            found.append(each)
        elif id(each) not in seen and isinstance(each.cause, Learned):
            seen.add(id(each))
            parents = sorted(_learned_parents(each), key=lambda parent: sizes[id(parent)])
            plan.append((each, True))
            plan += [(parent, False) for parent in reversed(parents)]
    return found


def _learned_parents(each: Incompatibility) -> list[Incompatibility]:
    if not isinstance(each.cause, Learned):
        return []
    parents = (each.cause.left, each.cause.right)
    return [parent for parent in parents if isinstance(parent.cause, Learned)]
