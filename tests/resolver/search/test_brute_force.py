"""Compares the solver with a brute-force search on small random indexes."""

from __future__ import annotations

import itertools
import random
from functools import partial
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.resolver import indexes
from tests.resolver.indexes import LINUX, InMemoryFacts, LazyIndex, pins, solve_with_hints
from tests.resolver.search.small_indexes import (
    NAMES,
    Index,
    index,
    wanted,
    world_of,
)

from dpip.resolver.formats.requirement import parse
from dpip.resolver.search.facts import FactRequest
from dpip.resolver.search.request import ResolveRequest
from dpip.resolver.search.single import EnvironmentSearch


def closure(index: Index, roots: list[str], chosen: dict[str, str]) -> set[str] | None:
    """Return what the roots need under an assignment, or None where it breaks a requirement."""
    seen: set[tuple[str, str]] = set()
    queue = [parse(root) for root in roots]
    while queue:
        requirement = queue.pop()
        version = chosen.get(requirement.name)
        if version is None or not admits(requirement.specifier, version):
            return None
        entry = index[requirement.name][version]
        for extra in ("", *requirement.extras):
            if (requirement.name, extra) not in seen:
                seen.add((requirement.name, extra))
                queue += [parse(line) for line in entry["x" if extra else "requires"]]
    return {name for name, _ in seen}


def admits(specifier: str, version: str) -> bool:
    from packaging.specifiers import SpecifierSet

    return SpecifierSet(specifier).contains(version)


def has_answer(index: Index, roots: list[str]) -> bool:
    choices = [[None, *index[name]] for name in NAMES]
    for combination in itertools.product(*choices):
        chosen = {name: v for name, v in zip(NAMES, combination, strict=True) if v is not None}
        if closure(index, roots, chosen) is not None:
            return True
    return False


@settings(max_examples=400, deadline=None)
@given(index, st.lists(wanted, min_size=1, max_size=3))
def test_solutions_are_valid_and_failures_are_real(index: Index, roots: list[str]) -> None:
    answer = pins(world_of(index).solve(ResolveRequest(indexes.given(*roots), LINUX)))
    if answer is None:
        assert not has_answer(index, roots)
    else:
        assert closure(index, roots, answer) == set(answer)


@pytest.mark.full
@settings(max_examples=150, deadline=None)
@given(index, st.lists(wanted, min_size=1, max_size=3), st.randoms(use_true_random=False))
def test_cached_facts_do_not_change_the_solution(
    index: Index, roots: list[str], chance: random.Random
) -> None:
    world, request = world_of(index), ResolveRequest(indexes.given(*roots), LINUX)
    first = run(request, world, InMemoryFacts(), chance)
    known = InMemoryFacts()
    some_files = [file for file in world.facts.metadata if chance.random() < 0.5]
    known.metadata.update({file: world.facts.metadata[file] for file in some_files})
    known.projects.update({k: v for k, v in world.facts.projects.items() if chance.random() < 0.5})
    assert run(request, world, known, chance) == first
    assert solve_with_hints(request, known, partial(world.give, known)) == world.solve(request)


def run(
    request: ResolveRequest, world: LazyIndex, known: InMemoryFacts, chance: random.Random
) -> Any:
    """Return the result, and what shows that the search has gone the same way."""
    search = EnvironmentSearch(request, request.target, known)
    while isinstance(wants := search.run(), FactRequest):
        projects, metadata = list(wants.projects), list(wants.metadata)
        chance.shuffle(projects)
        chance.shuffle(metadata)
        ahead = [file for file in wants.ahead if chance.random() < 0.5]
        world.give(known, FactRequest(tuple(projects), tuple(metadata), wants.direct, tuple(ahead)))
    return wants, list(search.decided.items()), search.solver.conflicts
