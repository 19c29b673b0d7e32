"""The PubGrub solver without indexes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from dpip.resolver.solver.pubgrub import Edge, NoSolution, Rejection, Solver, ancestry

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.resolver.solver.incompatibility import Package, Versions

Needs = dict[str, str]
Index = dict[str, list[Needs]]


class Table:
    """A provider over a table: for each package its versions, oldest first, and their needs.

    A need is "1" for version 1, "12" for either of the two.
    """

    def __init__(self, index: Index) -> None:
        self.index = index
        self.names = ["root"]
        self.unusable: dict[str, Versions] = {}

    def universe(self, package: Package) -> Versions:
        return (1 << (len(self.index[self.names[package]]) + 1)) - 1

    def choose(self, package: Package, allowed: Versions, _solver: Solver) -> Versions | Rejection:
        unusable = allowed & self.unusable.get(self.names[package], 0)
        if unusable:
            return Rejection({package: unusable}, "unusable")
        return 1 << (allowed.bit_length() - 1)

    def edges(self, package: Package, version: Versions, solver: Solver) -> Iterator[Edge]:
        needs = self.index[self.names[package]][version.bit_length() - 2]
        for name, numbers in needs.items():
            if name not in self.names:
                self.names.append(name)
                solver.add(self.universe(len(self.names) - 1))
            admitted = sum(1 << int(number) for number in numbers)
            yield Edge(self.names.index(name), admitted, f"{name} {numbers}")

    def is_pinned(self, package: Package) -> bool:
        return package == 0

    def leader(self, package: Package) -> Package:
        return package


def answer(index: Index, **unusable: Versions) -> dict[str, int]:
    table = Table(index)
    table.unusable = unusable
    solver = Solver(table)
    decided = solver.run()
    return {table.names[p]: v.bit_length() - 1 for p, v in decided.items() if p}


def test_newest_matching_version() -> None:
    assert answer({"root": [{"a": "12"}], "a": [{}, {}, {}]}) == {"a": 2}


def test_no_unneeded_packages() -> None:
    assert answer({"root": [{"a": "1"}], "a": [{}], "b": [{}]}) == {"a": 1}


def test_backtracking_after_a_conflict() -> None:
    index: Index = {"root": [{"a": "12", "b": "12"}], "a": [{}, {"b": "1"}], "b": [{"a": "1"}, {}]}
    assert answer(index) == {"a": 1, "b": 2}


def test_unusable_version_is_skipped() -> None:
    assert answer({"root": [{"a": "12"}], "a": [{}, {}]}, a=0b100) == {"a": 1}


def test_package_that_requires_itself() -> None:
    assert answer({"root": [{"a": "12"}], "a": [{"a": "1"}, {"a": "1"}]}) == {"a": 1}


def test_no_solution() -> None:
    index: Index = {
        "root": [{"a": "1", "b": "1"}],
        "a": [{"c": "1"}],
        "b": [{"c": "2"}],
        "c": [{}, {}],
    }
    with pytest.raises(NoSolution) as caught:
        answer(index)
    facts = {each.fact for each in ancestry(caught.value.proof)}
    assert {"a 1", "b 1", "c 1", "c 2"} <= facts


def test_learned_incompatibilities_are_not_retried() -> None:
    # Every version of b needs an a that needs a c which is not there: seen once, for all.
    index: Index = {
        "root": [{"b": "123456789", "a": "12"}],
        "a": [{"c": "2"}, {}],
        "b": [{"a": "1"} for _ in range(9)],
        "c": [{}],
    }
    solver = Solver(Table(index))
    with pytest.raises(NoSolution):
        solver.run()
    assert solver.conflicts < 9


def test_package_that_causes_conflicts_is_decided_later() -> None:
    # The newest a forbids all but the oldest b; taking b first gives the better answer.
    index: Index = {
        "root": [{"a": "12", "b": "123456789"}],
        "a": [{}, {}],
        "b": [{"old": "1"}] + [{"a": "1"} for _ in range(8)],
        "old": [{}],
    }
    assert answer(index) == {"a": 1, "b": 9}
