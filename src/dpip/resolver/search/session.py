"""Resolver session: runs a search step by step and reports the facts that it needs next.

A session does no I/O. Its caller fetches what `NeedMore` lists and calls `run` again, see
`resolver.run_session`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.search.result import Impossible, NeedMore
from dpip.resolver.search.single import EnvironmentSearch

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from dpip.resolver.search.facts import FactRequest, Facts
    from dpip.resolver.search.report import Explanation
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Outcome
    from dpip.resolver.search.universal import UniversalSearch


class Session:
    """The search for one request. Call `run` until the outcome is not NeedMore.

    After each NeedMore, `facts` must know everything that was needed, as a fact or as
    UnavailableFact, before the next call. Raises BadDirect if a URL that the user gave does
    not contain the project that the requirement names.

    `is_late` is called after there is a proof, and returns whether to stop looking for hints.
    `on_conflict` is called with the first conflict, before hints and further ones are looked for.
    """

    def __init__(
        self,
        request: ResolveRequest,
        facts: Facts,
        *,
        with_hints: bool = True,
        is_late: Callable[[], bool] = lambda: False,
        on_conflict: Callable[[Explanation], object] = lambda _first: None,
    ) -> None:
        self.request = request
        self.facts = facts
        self.with_hints = with_hints
        self.is_late = is_late
        self.on_conflict = on_conflict
        self._search: EnvironmentSearch | UniversalSearch | None = None
        self._diagnosis: Generator[FactRequest, None, Explanation] | None = None

    @property
    def is_impossible(self) -> bool:
        """Whether there is no solution. Further facts are needed for hints only."""
        return self._diagnosis is not None

    def run(self) -> Outcome:
        """Continue until there is a solution, a proof that there is none, or a missing fact."""
        if self._search is None:
            self._search = self._open()
        if self._diagnosis is None:
            outcome = self._search.run()
            if not isinstance(outcome, Impossible) or not self.with_hints:
                return outcome
            from dpip.resolver.search import diagnosis  # noqa: PLC0415 - rarely needed

            self.on_conflict(outcome.explanation)
            self._diagnosis = diagnosis.explain(
                self.request, outcome.explanation, self.facts, _open_trial, self.is_late
            )
        try:
            return NeedMore(next(self._diagnosis))
        except StopIteration as end:
            return Impossible(end.value)

    def _open(self) -> EnvironmentSearch | UniversalSearch:
        if not self.request.universal:
            return EnvironmentSearch(self.request, self.request.target, self.facts)
        from dpip.resolver.search.universal import UniversalSearch  # noqa: PLC0415 - rarely needed

        return UniversalSearch(self.request, self.facts)


def _open_trial(request: ResolveRequest, facts: Facts) -> Callable[[], Outcome]:
    return Session(request, facts, with_hints=False).run
