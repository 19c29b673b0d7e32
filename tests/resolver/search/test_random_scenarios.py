"""Checks solutions of random scenarios with rules that are independent of the solver.

`DPIP_EXAMPLES=5000` tests more scenarios.
"""

from __future__ import annotations

import os
import random

import pytest
from packaging.markers import Marker
from tests.resolver import indexes
from tests.resolver.indexes import InMemoryFacts, scenario_world, solve_with_hints
from tests.resolver.random_scenarios import Scenario, scenario
from tests.resolver.search.scenario_requests import request_of
from tests.resolver.validity import Judge, environment, environments, tags_of

from dpip.resolver.markers import algebra
from dpip.resolver.search.facts import FactRequest
from dpip.resolver.search.result import Impossible, Pin, Solution

EXAMPLES = int(os.environ.get("DPIP_EXAMPLES") or 60)
SLICES = 4


def numbers(part: int) -> range:
    return range(part * EXAMPLES // SLICES, (part + 1) * EXAMPLES // SLICES)


@pytest.mark.parametrize("part", range(SLICES))
def test_one_environment(part: int) -> None:
    for number in numbers(part):
        asked = scenario(number)
        options = asked["resolver_options"]
        python, system = options.get("python", "3.12"), options.get("python_platform", "linux")
        judge = Judge(asked, environment(python, system), tags_of(python, system))
        found = indexes.pins(scenario_world(asked).solve(request_of(asked)))
        if found is None:
            assert not judge.answers(), f"scenario {number} has an answer"
        else:
            assert not judge.fault(found), f"scenario {number}"


def active(pins: tuple[Pin, ...], where: dict[str, str]) -> list[tuple[str, str]]:
    return [
        (pin.name, pin.version)
        for pin in pins
        if not pin.marker or Marker(pin.marker).evaluate({**where, "extra": ""})
    ]


@pytest.mark.parametrize("part", range(SLICES))
def test_all_environments(part: int) -> None:
    for number in numbers(part):
        asked = scenario(number, universal=True)
        outcome = scenario_world(asked).solve(request_of(asked))
        if isinstance(outcome, Impossible):
            continue
        for where in environments(asked["resolver_options"].get("python", "3.12")):
            here = active(outcome.pins, where)
            assert len(dict(here)) == len(here), f"scenario {number}: two versions in {where}"
            fault = Judge(asked, where).fault(dict(here))
            assert not fault, f"scenario {number}: {fault} in {where}"


def told(outcome: Solution | Impossible) -> list[tuple[str, str, str]]:
    if isinstance(outcome, Impossible):
        return []
    return [(pin.name, pin.version, pin.marker) for pin in outcome.pins]


def meant(outcome: Solution | Impossible) -> list[tuple[str, str, algebra.Marker]]:
    possible = algebra.from_text("sys_platform != 'linux' or os_name == 'posix'")
    return [
        (name, version, algebra.and_(algebra.from_text(marker), possible))
        for name, version, marker in told(outcome)
    ]


def run_shuffled(asked: Scenario, chance: random.Random) -> Solution | Impossible:
    """Resolve with answers that come in any order, some of them rounds before they are asked."""
    world, known = scenario_world(asked), InMemoryFacts()
    for name, page in world.facts.projects.items():
        if chance.random() < 0.4:
            known.projects[name] = page

    def fetch(wants: FactRequest) -> None:
        projects = chance.sample(wants.projects, len(wants.projects))
        metadata = chance.sample(wants.metadata, len(wants.metadata))
        ahead = [file for file in wants.ahead if chance.random() < 0.5]
        world.give(known, FactRequest(tuple(projects), tuple(metadata), (), tuple(ahead)))

    return solve_with_hints(request_of(asked), known, fetch)


@pytest.mark.parametrize("part", range(SLICES))
def test_universal_solution_does_not_depend_on_order(part: int) -> None:
    for number in numbers(part):
        asked, chance = scenario(number, universal=True), random.Random(number)
        first = scenario_world(asked).solve(request_of(asked))
        for _ in range(3):
            assert told(run_shuffled(asked, chance)) == told(first), f"scenario {number}"


@pytest.mark.parametrize("part", range(SLICES))
def test_universal_solution_as_constraints_is_stable(part: int) -> None:
    for number in numbers(part):
        asked = scenario(number, universal=True)
        first = scenario_world(asked).solve(request_of(asked))
        if isinstance(first, Impossible):
            continue
        bounds = tuple(
            f"{pin.name}==={pin.version}" + (f" ; {pin.marker}" if pin.marker else "")
            for pin in first.pins
        )
        again = scenario_world(asked).solve(request_of(asked, constraints=bounds))
        assert meant(again) == meant(first), f"scenario {number}"
