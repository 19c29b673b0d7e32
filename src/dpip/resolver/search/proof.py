"""Shortens the proof that there is no solution.

The solver's proof often contains facts that it does not need. Facts are removed one by one as long
as the others still contradict each other. In the remaining proof every fact is necessary.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.search.reasons import Unusable
from dpip.resolver.solver.incompatibility import Incompatibility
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
                used = set(leaves(shorter))
                proof, facts = shorter, [fact for fact in fewer if fact in used]
        part //= 2
    return proof


def merge_facts(facts: Sequence[Incompatibility]) -> list[Incompatibility]:
    """Merge facts that exclude versions of one package for the same reason.

    Versions with unreadable metadata have different error messages; the first one is kept.
    """
    merged: dict[object, Incompatibility] = {}
    for fact in facts:
        reason = fact.fact
        if not isinstance(reason, Unusable) or len(fact.terms) != 1:
            merged[fact] = fact
            continue
        [(package, versions)] = fact.terms.items()
        key = (package, reason.obstacle, "" if reason.obstacle == "metadata" else reason.detail)
        first = merged.get(key, fact)
        merged[key] = Incompatibility({package: first.terms[package] | versions}, first.fact)
    return list(merged.values())


def leaves(proof: Incompatibility) -> list[Incompatibility]:
    """Return the facts that a proof is based on, except that the root must be installed."""
    return [each for each in ancestry(proof) if not each.parents and each.fact != ROOT_MUST_BE]


def contradiction(
    facts: Sequence[Incompatibility], universes: Sequence[Versions]
) -> Incompatibility | None:
    """Return a proof that the facts contradict each other, or None."""
    solver = Solver(_FactsOnlyProvider())
    for universe in universes[1:]:
        solver.add(universe)
    for fact in facts:
        solver.remember(fact)
    try:
        solver.run()
    except NoSolution as verdict:
        return verdict.proof
    return None


class _FactsOnlyProvider:
    """A provider without any requirements besides the facts given to the solver."""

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
    steps: list[Incompatibility] = []
    seen: set[Incompatibility] = set()
    plan = [(proof, False)]
    while plan:
        each, expanded = plan.pop()
        if expanded:
            steps.append(each)
        elif each.parents and each not in seen:
            seen.add(each)
            parents = sorted(each.parents, key=lambda parent: parent.steps)
            plan.append((each, True))
            plan += [(parent, False) for parent in reversed(parents)]
    return steps
