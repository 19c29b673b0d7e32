"""Runs a search step by step, and has the facts that it needs fetched in between."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.search.facts import FactRequest
from dpip.resolver.search.single import EnvironmentSearch

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.resolver.search.facts import Facts
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Impossible, Solution
    from dpip.resolver.search.universal import UniversalSearch


def open_search(request: ResolveRequest, facts: Facts) -> EnvironmentSearch | UniversalSearch:
    """Return the search for a request. Its `run` returns the result, or the facts that it lacks.

    `run` raises BadDirect if a URL that the user gave does not contain the project that the
    requirement names.
    """
    if not request.universal:
        return EnvironmentSearch(request, request.target, facts)
    from dpip.resolver.search.universal import UniversalSearch  # noqa: PLC0415 - rarely needed

    return UniversalSearch(request, facts)


def run_search(
    request: ResolveRequest, facts: Facts, fetch: Callable[[FactRequest], None]
) -> Solution | Impossible:
    """Return the solution, or the first conflict without hints.

    `fetch` must add some of the requested facts to `facts`, if only as UnavailableFact.
    """
    search = open_search(request, facts)
    while isinstance(outcome := search.run(), FactRequest):
        fetch(outcome)
    return outcome
