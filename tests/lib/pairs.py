"""Chooses few rows of a large table, in which every two values meet that meet in any row.

Most faults need only one or two conditions. As a plugin, this module adds the option `--pairs`,
which runs such a choice of each test that is marked `pairwise`. The test's parameters are the
columns. The choice depends on pytest-randomly's seed, which all workers of a run share.
"""

from __future__ import annotations

import itertools
import random
from collections import defaultdict
from typing import TYPE_CHECKING, Any, TypeVar

import pytest

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Hashable, Iterable, Mapping

Row = TypeVar("Row", bound="Hashable")
Pair = tuple[tuple[str, Any], tuple[str, Any]]
"""Two columns, each with its name and a value."""


def pairs_in(values: Mapping[str, Hashable]) -> set[Pair]:
    """Return the pairs of one row, which is given as a value for each column."""
    return set(itertools.combinations(values.items(), 2))


def choose(
    rows: Iterable[Row],
    pairs_of: Callable[[Row], set[Pair]],
    *,
    preference: Callable[[Row], tuple[int, ...]] = lambda _: (),
    neighbours: Callable[[Row], Iterable[Row]] = lambda _: (),
) -> list[Row]:
    """Return few rows that together have all pairs of `rows`.

    Greedy: the next row is the one with the most missing pairs, then with the highest
    `preference`, then the first. If `rows` are only a sample of a table, `neighbours` gives those
    that differ from a row in one value, and the choice moves on to them while they are better.
    """
    pool = {row: pairs_of(row) for row in rows}
    missing = set[Pair]().union(*pool.values())

    def gain(row: Row) -> tuple[int, tuple[int, ...]]:
        return len((pool.get(row) or pairs_of(row)) & missing), preference(row)

    chosen = []
    while missing:
        best, before = max(pool, key=gain), None
        while best != before:
            best, before = max([best, *neighbours(best)], key=gain), best
        chosen.append(best)
        missing -= pairs_of(best)
    return chosen


def _pairs_of_case(case: pytest.Function) -> set[Pair]:
    if len(case.callspec.params) < 3:
        raise pytest.UsageError(f"{case.nodeid}: `pairwise` needs three or more parameters")
    return pairs_in(case.callspec.params)


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declare `--pairs`."""
    text = "of each test that is marked `pairwise`, run only cases in which every two values meet"
    parser.addoption("--pairs", action="store_true", help=text)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> Generator[None]:
    """Thin out the tables, after all other options have selected their tests."""
    yield
    if not config.getoption("pairs"):
        return
    tables = defaultdict(list)
    for item in sorted(items, key=lambda item: item.nodeid):
        if isinstance(item, pytest.Function) and item.get_closest_marker("pairwise"):
            tables[item.parent, item.originalname].append(item)
    spare: set[pytest.Item] = set()
    for cases in tables.values():
        random.Random(config.getoption("randomly_seed", 0)).shuffle(cases)
        spare |= set(cases) - set(choose(cases, _pairs_of_case))
    config.hook.pytest_deselected(items=list(spare))
    items[:] = [item for item in items if item not in spare]
