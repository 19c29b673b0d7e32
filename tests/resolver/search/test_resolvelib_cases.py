"""Test cases of resolvelib: expected pins, and versions that the search must not visit."""

from __future__ import annotations

import json
import lzma
from typing import TYPE_CHECKING, Any

import pytest
from packaging.version import InvalidVersion, Version
from tests.lib import programs
from tests.resolver.indexes import LINUX, LazyIndex, given, pins

from dpip.resolver import names
from dpip.resolver.formats.requirement import InvalidRequirement, parse
from dpip.resolver.search.request import ResolveRequest

if TYPE_CHECKING:
    from pathlib import Path

CASES = [
    "backjump-test-1",
    "backjump-test-2",
    "backjump-test-3",
    "backjump-test-4",
    "issue-134",
    "same-package",
    "same-package-extras",
    "with-without-extras",
]
LARGE_CASES = ["chalice", "cheroot", "conflict-with-dependency", "different-extras", "pyrex-1.9.8"]


def load_index(data: Path, name: str) -> dict[str, Any]:
    plain = data / "index" / f"{name}.json"
    if plain.exists():
        return dict(json.loads(plain.read_text("utf-8")))
    with lzma.open(f"{plain}.xz", "rt") as file:
        return dict(json.load(file))


def world_of(index: dict[str, Any]) -> LazyIndex:
    world = LazyIndex()
    for name, versions in index.items():
        if not isinstance(versions, dict):
            continue
        for version, entry in versions.items():
            lines = [line for line in entry["dependencies"] if counts(line)]
            if is_version(version):
                extras = {
                    line.split("extra ==")[1].strip(" '\")") for line in lines if "extra ==" in line
                }
                world.release(
                    names.normalize(name), version, lines, extras={extra: [] for extra in extras}
                )
    return world


def counts(line: str) -> bool:
    """The suite takes markers for false unless they are about an extra; so do we, here."""
    try:
        marker = parse(line).marker
    except InvalidRequirement:
        return False
    return not marker or "extra" in marker


def is_version(text: str) -> bool:
    try:
        Version(text)
    except InvalidVersion:
        return False
    return True


def version_of(expected: str | dict[str, str]) -> Version:
    return Version(expected if isinstance(expected, str) else expected["version"])


@pytest.mark.full_except(*CASES)
@pytest.mark.parametrize("name", [*CASES, *LARGE_CASES])
def test_resolvelib_case(name: str) -> None:
    data = programs.bench_data("resolvelib-cases")
    case = json.loads((data / "case" / f"{name}.json").read_text("utf-8"))
    world = world_of(load_index(data, case["index"]))
    answer = pins(world.solve(ResolveRequest(given(*case["requested"]), LINUX)))
    if case.get("resolved"):
        expected = {names.normalize(k): version_of(v) for k, v in case["resolved"].items()}
        assert answer is not None
        assert {k: Version(v) for k, v in answer.items()} == expected
    else:
        assert answer is None
    for project, versions in case.get("unvisited", {}).items():
        for version in versions:
            assert f"{project.replace('-', '_')}-{version}-py3-none-any.whl" not in world.asked
