"""Diagnosis of a request without a solution: all independent conflicts, and changes that help.

The solver stops at its first conflict. Changes that remove this conflict are then tried, all in
step, so that they share round trips:

* If there is a solution with a change, the change becomes a hint.
* If there is a conflict again, and the changed requirement has no part in it, the request has
  another, independent conflict. The diagnosis goes on there, with the changed request.
* If no change helps, the user's requirements that are in conflict are left out, to see whether
  the others have conflicts of their own.

All this is limited in time and builds nothing: the explanation itself is more urgent.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.errors import DpipError
from dpip.resolver.search.facts import FactRequest
from dpip.resolver.search.result import Impossible, Solution
from dpip.resolver.search.session import open_search
from dpip.resolver.search.suggestions import changes, remarks, without_requirements

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence, Set

    from dpip.resolver.search.facts import CandidateFile, Dependencies, Facts, UnavailableFact
    from dpip.resolver.search.report import Explanation
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Outcome, Pin
    from dpip.resolver.search.suggestions import Change

    Search = Callable[[], Outcome]

MAX_CONFLICTS = 10
MAX_TRIALS = 6
MAX_HINTS = 3


def explain(
    request: ResolveRequest,
    explanation: Explanation,
    facts: Facts,
    fetch: Callable[[FactRequest], None],
    is_late: Callable[[], bool],
) -> Explanation:
    """Return the explanation with all conflicts and hints.

    `fetch` adds to `facts`, as for `run_search`. `is_late` returns whether time is up.
    """
    trial_facts = _TrialFacts(facts, is_late)
    explanations: list[Explanation] = []
    conflict: tuple[ResolveRequest, Explanation] | None = request, explanation
    while conflict is not None and len(explanations) < MAX_CONFLICTS:
        request, explanation = conflict
        tried = list(islice(changes(request, explanation.bounds, facts), MAX_TRIALS))
        outcomes = _try(tried, trial_facts, fetch)
        conflict = _independent(request, tried, outcomes)
        names = {bound.name for bound in explanation.bounds}
        hints = [*remarks(explanation.bounds, facts)]
        hints += _hints(tried, outcomes, conflict and conflict[0], names, is_first=not explanations)
        explanations.append(replace(explanation, hints=tuple(hints[:MAX_HINTS])))
        if conflict is None and not any(isinstance(each, Solution) for each in outcomes):
            rest = without_requirements(request, explanation.bounds)
            outcomes = _try(rest, trial_facts, fetch)
            conflict = _independent(request, rest, outcomes)
    return replace(explanations[0], further=tuple(explanations[1:]))


def _try(
    tried: Sequence[Change], facts: _TrialFacts, fetch: Callable[[FactRequest], None]
) -> list[Outcome]:
    """Search with each change, in step. One that lacks time or a build ends with a FactRequest."""
    searches = [open_search(change.request, facts).run for change in tried]
    outcomes = [_run(search) for search in searches]
    while True:
        needed = [outcome for outcome in outcomes if isinstance(outcome, FactRequest)]
        if not any(needed) or facts.is_late():
            return outcomes
        together = FactRequest(
            tuple(dict.fromkeys(name for each in needed for name in each.projects)),
            tuple(dict.fromkeys(file for each in needed for file in each.metadata)),
            tuple(dict.fromkeys(direct for each in needed for direct in each.direct)),
        )
        fetch(together)
        outcomes = [
            _run(search) if isinstance(outcome, FactRequest) else outcome
            for search, outcome in zip(searches, outcomes, strict=True)
        ]


def _run(search: Search) -> Outcome:
    """Continue a search, but request no metadata that may need a build."""
    try:
        outcome = search()
    except (DpipError, _TimeIsUp):
        return FactRequest()
    if not isinstance(outcome, FactRequest):
        return outcome
    wheels = tuple(file for file in outcome.metadata if file.kind == "wheel")
    return FactRequest(outcome.projects, wheels, outcome.direct)


def _independent(
    request: ResolveRequest, tried: Sequence[Change], outcomes: Sequence[Outcome]
) -> tuple[ResolveRequest, Explanation] | None:
    """Return the first conflict that a change has no part in, with the changed request."""
    if any(isinstance(outcome, Solution) for outcome in outcomes):
        return None
    for change, outcome in zip(tried, outcomes, strict=True):
        if isinstance(outcome, Impossible) and change.request.target is request.target:
            names = {bound.name for bound in outcome.explanation.bounds}
            if change.name not in names:
                return change.request, outcome.explanation
    return None


def _hints(
    tried: Sequence[Change],
    outcomes: Sequence[Outcome],
    followed: ResolveRequest | None,
    names: Set[str],
    *,
    is_first: bool,
) -> Iterator[str]:
    """Yield the changes that work. `names` are the projects in conflict.

    If none was seen to work, yield those that were not tried to the end: each removes the conflict.
    """
    together = "" if is_first else "together with the hints above, "
    is_solved = any(isinstance(outcome, Solution) for outcome in outcomes)
    for change, outcome in zip(tried, outcomes, strict=True):
        if isinstance(outcome, Impossible):
            if change.request is followed:
                yield change.text
        elif isinstance(outcome, FactRequest):
            if change.is_useful or not is_solved:
                yield change.text
        elif not any(pin.name in names and _is_too_old(pin) for pin in outcome.pins):
            versions = [pin.version for pin in outcome.pins if pin.name == change.name]
            which = f", with {change.name} {' and '.join(versions)}" if versions else ""
            result = "" if change.is_question else f": {together}this resolves it{which}"
            yield change.text + result


def _is_too_old(pin: Pin) -> bool:
    """Return whether a release has wheels, but none for this Python. Building it rarely works."""
    return pin.file.kind == "sdist" and pin.read_from.kind == "wheel"


class _TimeIsUp(Exception):
    """There is no time for further trials."""


class _TrialFacts:
    """The same facts, until time is up."""

    def __init__(self, facts: Facts, is_late: Callable[[], bool]) -> None:
        self.project = facts.project
        self.direct = facts.direct
        self.is_late = is_late
        self._dependencies = facts.dependencies

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact | None:
        if self.is_late():
            raise _TimeIsUp
        return self._dependencies(file)
