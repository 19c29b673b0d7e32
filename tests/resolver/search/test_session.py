from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
from tests.lib import programs
from tests.resolver.indexes import (
    LINUX,
    InMemoryFacts,
    LazyIndex,
    given,
    load_scenario,
    pins,
    replay,
    scenario_world,
)

from dpip.base.http.errors import Unreachable
from dpip.resolver import names
from dpip.resolver.markers import environment
from dpip.resolver.resolve import add_hints
from dpip.resolver.search.facts import FactRequest
from dpip.resolver.search.request import ALL, FormatControl, ReleaseControl, ResolveRequest
from dpip.resolver.search.result import Impossible, Solution
from dpip.resolver.search.session import run_search


def scenarios(*, universal: bool) -> list[Path]:
    found = sorted((programs.bench_data_folder() / "packse" / "scenarios").rglob("*.toml"))
    return [each for each in found if _is_universal(each) is universal] or [Path("none")]


def _is_universal(path: Path) -> bool:
    return bool(load_scenario(path).get("resolver_options", {}).get("universal"))


def scenario_request(scenario: dict[str, Any]) -> ResolveRequest:
    options = scenario.get("resolver_options", {})
    python = options.get("python") or scenario.get("environment", {}).get("python", "3.12")
    target = environment.target(python, options.get("python_platform", "linux"))
    return ResolveRequest(
        given(*scenario["root"].get("requires", ())),
        target,
        resolution=options.get("resolution", "highest"),
        releases=ReleaseControl(frozenset([ALL] if options.get("prereleases") else [])),
        formats=FormatControl(
            frozenset(options.get("no_binary", ())), frozenset(options.get("no_build", ()))
        ),
        universal=bool(options.get("universal")),
        required_environments=tuple(options.get("required_environments", ())),
    )


ONLY_AS_A_SECOND_RUN = {"preferences-dependent-forking-conflicting"}
"""Says "no" for a run that starts from the versions of an earlier one, without its splits."""


@pytest.mark.parametrize("path", scenarios(universal=True), ids=lambda path: path.stem)
def test_packse_universal(path: Path) -> None:
    programs.bench_data("packse")
    scenario = load_scenario(path)
    answer = scenario_world(scenario).solve(scenario_request(scenario))
    expected = scenario["expected"]["satisfiable"]
    if scenario["name"] not in ONLY_AS_A_SECOND_RUN:
        assert isinstance(answer, Solution) is expected


@pytest.mark.parametrize("path", scenarios(universal=False), ids=lambda path: path.stem)
def test_packse(path: Path) -> None:
    programs.bench_data("packse")
    scenario = load_scenario(path)
    expected = scenario["expected"]
    answer = pins(scenario_world(scenario).solve(scenario_request(scenario)))
    assert (answer is not None) == expected["satisfiable"]
    if answer is not None and "packages" in expected:
        assert answer == expected["packages"]


@pytest.mark.full_except("airflow", "tensorflow")
@pytest.mark.parametrize("name", ["airflow", "boto3", "jupyter", "tensorflow", "trio"])
def test_the_pins_of_recorded_inputs(name: str) -> None:
    data = programs.bench_data("resolve")
    world = LazyIndex(replay(data / "data"))
    lines = (data / "inputs" / f"{name}.in").read_text("utf-8").split()
    target = environment.target("3.12.1", "x86_64-manylinux_2_39")
    answer = pins(world.solve(ResolveRequest(given(*lines), target)))
    expected = read_pins(data / "expected" / f"{name}.uv.txt")
    assert answer == expected


def read_pins(path: Path) -> dict[str, str]:
    found = re.findall(r"^([\w.-]+)==([^\s;]+)", path.read_text("utf-8"), re.MULTILINE)
    return {names.normalize(name): version for name, version in found}


def test_resolve_for_linux() -> None:
    world = LazyIndex()
    world.release("a", "1")
    assert pins(world.solve(ResolveRequest(given("a"), LINUX))) == {"a": "1"}


@pytest.mark.parametrize("name", ["boto3", "jupyter", "tensorflow", "trio"])
def test_universal_solution_is_valid_for_the_target(name: str) -> None:
    data = programs.bench_data("resolve")
    lines = (data / "inputs" / f"{name}.in").read_text("utf-8").split()
    target = environment.target("3.12.1", "x86_64-manylinux_2_39")
    request = ResolveRequest(given(*lines), target, universal=True)
    outcome = LazyIndex(replay(data / "data")).solve(request)
    assert isinstance(outcome, Solution)
    active = {pin.name: pin.version for pin in outcome.pins if target.matches(pin.marker)}
    assert active == read_pins(data / "expected" / f"{name}.uv.txt")


def test_explanation_does_not_wait_for_an_index_that_fails_now() -> None:
    world, known = LazyIndex(), InMemoryFacts()
    world.release("a", "1", ["b"])
    world.release("a", "2")

    def fetch(needed: FactRequest, timeout: float | None = None) -> None:
        if timeout is not None:
            raise Unreachable("the index is down")
        world.give(known, needed)

    request = ResolveRequest(given("a<2", "a>=2"), LINUX)
    outcome = run_search(request, known, fetch)
    assert isinstance(outcome, Impossible)
    outcome = add_hints(outcome, request, known, fetch, seconds=0)
    assert outcome.explanation.hints == (
        "relax a<2 (the command line)",
        "relax a>=2 (the command line)",
    )
