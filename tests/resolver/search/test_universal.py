"""Universal resolution: the solution must be valid in every environment."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from packaging.specifiers import SpecifierSet
from tests.resolver import indexes
from tests.resolver.indexes import LINUX, LazyIndex

from dpip.base.errors import UsageError
from dpip.resolver.formats.requirement import parse
from dpip.resolver.markers import environment, parser
from dpip.resolver.search.facts import CandidateFile, Dependencies, DirectReference
from dpip.resolver.search.request import ResolveRequest
from dpip.resolver.search.result import Impossible, Solution

if TYPE_CHECKING:
    from dpip.resolver.search.result import Pin

NAMES = ["a", "b", "c", "d"]
SYSTEMS = [("linux", "posix"), ("win32", "nt"), ("darwin", "posix"), ("other", "posix")]
PYTHONS = ["3.12.0", "3.12.4", "3.13.1", "3.14.0"]

MARKERS = [
    "",
    "",
    "sys_platform == 'linux'",
    "sys_platform != 'linux'",
    "sys_platform == 'win32'",
    "os_name == 'nt'",
    "python_version < '3.13'",
    "python_version >= '3.13'",
]
wanted = st.builds(
    lambda name, extra, specifier, marker: (
        f"{name}{extra}{specifier}" + (f" ; {marker}" if marker else "")
    ),
    st.sampled_from(NAMES),
    st.sampled_from(["", "", "[x]"]),
    st.sampled_from(["", "==1", "==2", ">=2", "<2"]),
    st.sampled_from(MARKERS),
)
release = st.fixed_dictionaries(
    {
        "requires": st.lists(wanted, max_size=3),
        "x": st.lists(wanted, max_size=1),
        "python": st.sampled_from(["", "", "", ">=3.13"]),
    }
)
index = st.fixed_dictionaries(
    {name: st.dictionaries(st.sampled_from(["1", "2"]), release, max_size=2) for name in NAMES}
)
Index = dict[str, dict[str, dict[str, list[str] | str]]]


def world_of(index: Index) -> LazyIndex:
    world = LazyIndex()
    for name, versions in index.items():
        for version, entry in versions.items():
            world.release(
                name,
                version,
                list(entry["requires"]),
                extras={"x": list(entry["x"])},
                requires_python=str(entry["python"]),
            )
    return world


def environments() -> list[dict[str, str]]:
    return [
        {
            "sys_platform": system,
            "os_name": family,
            "python_full_version": python,
            "python_version": python[:4],
        }
        for system, family in SYSTEMS
        for python in PYTHONS
    ]


def here(marker: str, where: dict[str, str]) -> bool:
    return not marker or parser.evaluate(parser.parse(marker), where)


def check(index: Index, roots: list[str], pins: tuple[Pin, ...], where: dict[str, str]) -> None:
    active = [pin for pin in pins if here(pin.marker, where)]
    chosen = {pin.name: pin.version for pin in active}
    assert len(chosen) == len(active), "two versions in one environment"
    seen: set[tuple[str, str]] = set()
    queue = [parse(root) for root in roots]
    while queue:
        requirement = queue.pop()
        if not here(requirement.marker, where):
            continue
        version = chosen[requirement.name]
        assert SpecifierSet(requirement.specifier).contains(version)
        entry = index[requirement.name][version]
        assert SpecifierSet(str(entry["python"])).contains(where["python_full_version"])
        for extra in ("", *requirement.extras):
            if (requirement.name, extra) not in seen:
                seen.add((requirement.name, extra))
                queue += [parse(line) for line in entry["x" if extra else "requires"]]
    assert {name for name, _ in seen} == set(chosen)


@settings(max_examples=300, deadline=None)
@given(index, st.lists(wanted, min_size=1, max_size=3))
def test_solution_is_valid_in_every_environment(index: Index, roots: list[str]) -> None:
    request = ResolveRequest(indexes.given(*roots), LINUX, universal=True)
    outcome = world_of(index).solve(request)
    if isinstance(outcome, Solution):
        for where in environments():
            check(index, roots, outcome.pins, where)


def answer(
    world: LazyIndex, *roots: str, required: tuple[str, ...] = ()
) -> dict[tuple[str, str], str] | None:
    request = ResolveRequest(
        indexes.given(*roots), LINUX, universal=True, required_environments=required
    )
    outcome = world.solve(request)
    if isinstance(outcome, Impossible):
        return None
    return {(pin.name, pin.version): pin.marker for pin in outcome.pins}


def test_differing_requirements_split_the_environments() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2")
    assert answer(world, "a>=2 ; sys_platform == 'linux'", "a<2 ; sys_platform == 'darwin'") == {
        ("a", "1"): "sys_platform == 'darwin'",
        ("a", "2"): "sys_platform == 'linux'",
    }


def test_a_newer_python_gets_a_newer_version() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2", requires_python=">=3.13")
    assert answer(world, "a") == {
        ("a", "1"): "python_full_version < '3.13'",
        ("a", "2"): "python_full_version >= '3.13'",
    }


def test_unreachable_packages_are_omitted() -> None:
    world = LazyIndex()
    world.release("a", "1", ["b ; sys_platform == 'linux'"])
    world.release("b", "1")
    assert answer(world, "a ; sys_platform == 'win32'") == {("a", "1"): "sys_platform == 'win32'"}


def test_markers_cover_all_environments() -> None:
    world = LazyIndex()
    world.release("a", "1", ["c ; sys_platform == 'linux'"])
    world.release("b", "1", ["c ; sys_platform == 'darwin'"])
    world.release("c", "1")
    assert answer(world, "a", "b") == {
        ("a", "1"): "",
        ("b", "1"): "",
        ("c", "1"): "sys_platform == 'darwin' or sys_platform == 'linux'",
    }


def test_required_environment_needs_a_file() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2", tags=("cp312-abi3-win_amd64",), sdist=False)
    linux = "sys_platform == 'linux'"
    assert answer(world, "a") == {("a", "2"): ""}
    assert answer(world, "a", required=(linux,)) == {
        ("a", "1"): linux,
        ("a", "2"): "sys_platform != 'linux'",
    }


def test_pins_as_requirements_resolve_to_themselves() -> None:
    world = LazyIndex()
    world.release("a", "1", ["b==1 ; os_name == 'nt'", "b==2 ; os_name != 'nt'"])
    world.release("b", "1")
    world.release("b", "2")
    first = answer(world, "a")
    assert first is not None
    again = [f"{n}=={v}" + (f" ; {m}" if m else "") for (n, v), m in first.items()]
    assert answer(world, *again) == first


@pytest.mark.parametrize(
    ("root", "constraints", "expected"),
    [
        (
            "a",
            ("a==1 ; sys_platform == 'linux'", "a==2 ; sys_platform != 'linux'"),
            {("a", "1"): "sys_platform == 'linux'", ("a", "2"): "sys_platform != 'linux'"},
        ),
        (
            "a>=2 ; sys_platform != 'linux'",
            ("a<2 ; sys_platform == 'linux'",),
            {("a", "2"): "sys_platform != 'linux'"},
        ),
        (
            "a",
            ("a<2 ; sys_platform == 'linux'",),
            {("a", "1"): ""},
        ),
    ],
)
def test_constraints_with_markers_split_the_environments(
    root: str, constraints: tuple[str, ...], expected: dict[tuple[str, str], str]
) -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2")
    asked = ResolveRequest(
        indexes.given(root), LINUX, constraints=indexes.given(*constraints), universal=True
    )
    outcome = world.solve(asked)
    assert isinstance(outcome, Solution)
    assert {(pin.name, pin.version): pin.marker for pin in outcome.pins} == expected


def test_bound_that_excludes_the_first_patch_release() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2", requires_python=">3.12")
    assert answer(world, "a") == {
        ("a", "1"): "python_full_version <= '3.12'",
        ("a", "2"): "python_full_version > '3.12'",
    }


def test_environments_that_start_within_a_minor_version() -> None:
    world = LazyIndex()
    world.release("a", "1", requires_python=">3.12")
    asked = ResolveRequest(indexes.given("a"), LINUX, universal=True, requires_python=">=3.12.4")
    assert isinstance(world.solve(asked), Solution)


@pytest.mark.parametrize("python", ["3.12", "3.13"])
def test_environments_start_at_the_target_python(python: str) -> None:
    world = LazyIndex()
    world.release("a", "1", requires_python=">=3.13")
    request = ResolveRequest(
        indexes.given("a ; python_version >= '3.13'"),
        environment.target(python, "linux"),
        universal=True,
    )
    assert isinstance(world.solve(request), Solution)


@pytest.mark.parametrize("is_in_project", [False, True])
def test_urls_for_different_environments(is_in_project: bool) -> None:
    world = LazyIndex()
    world.release("b", "1", ["a"])
    world.release("a", "5")
    for system, version in (("linux", "1"), ("win32", "2")):
        url = f"https://h/a-{system}.zip"
        file = CandidateFile(f"a-{version}.tar.gz", url, "sdist")
        world.facts.direct_references[url] = DirectReference(url, file, Dependencies("a", version))
    urls = [f"a @ https://h/a-{each}.zip ; sys_platform == '{each}'" for each in ("linux", "win32")]
    record = Dependencies("b", "1", tuple(map(parse, ["a", *urls])))
    file = CandidateFile("", "file:///b", "sdist")
    world.facts.direct_references[file.url] = DirectReference(file.url, file, record)
    found = answer(world, "b @ file:///b") if is_in_project else answer(world, "b", *urls)
    assert found == {
        ("a", "1"): "sys_platform == 'linux'",
        ("a", "2"): "sys_platform == 'win32'",
        ("a", "5"): "sys_platform != 'linux' and sys_platform != 'win32'",
        ("b", "1"): "",
    }


def test_environments_without_any_of_the_pythons_are_an_error() -> None:
    limit = ("python_version == '3.11'",)
    request = ResolveRequest(indexes.given("a"), LINUX, universal=True, environments=limit)
    with pytest.raises(UsageError, match="none of the environments"):
        LazyIndex().solve(request)


@pytest.mark.parametrize(
    ("roots", "versions"),
    [
        (["a<2 ; python_version < '3.13'", "a>=1 ; python_version >= '3.13'"], ["1", "2"]),
        (["a<2 ; sys_platform == 'win32'", "a>=1 ; sys_platform == 'linux'"], ["1"]),
    ],
)
def test_the_order_of_lines_does_not_change_the_pins(roots: list[str], versions: list[str]) -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2")
    pins = answer(world, *roots)
    assert [version for _, version in pins or ()] == versions
    assert answer(world, *reversed(roots)) == pins


def test_a_required_environment_needs_a_wheel_for_its_python() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2", tags=("cp313-cp313-manylinux_2_17_x86_64",), sdist=False)
    required = "sys_platform == 'linux' and python_version == '3.12'"
    assert ("a", "1") in (answer(world, "a", required=(required,)) or {})


def test_the_order_of_lines_does_not_change_the_pins_of_a_required_environment() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2")
    world.release("a", "3", tags=("py3-none-manylinux_2_17_x86_64",), sdist=False)
    roots = ["a<2 ; python_version < '3.13'", "a>=1 ; python_version >= '3.13'"]
    windows = ("sys_platform == 'win32'",)
    pins = answer(world, *roots, required=windows) or {}
    assert sorted(version for _, version in pins) == ["1", "2", "3"]
    assert answer(world, *reversed(roots), required=windows) == pins


def test_the_environments_of_the_setting_are_solved_apart() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2")
    world.release("b", "1", ["a<2"])
    world.release("c", "1", ["a>=2"])
    limit = ("sys_platform == 'linux'", "sys_platform == 'win32'")
    roots = indexes.given(f"b ; {limit[0]}", f"c ; {limit[1]}")
    outcome = world.solve(ResolveRequest(roots, LINUX, universal=True, environments=limit))
    assert isinstance(outcome, Solution)
    assert [pin.marker for pin in outcome.pins if pin.name == "a"] == list(limit)


def pins_for(world: LazyIndex, roots: list[str], *limit: str) -> dict[str, str]:
    """Return the marker of each version of `a`, with the setting `environments`."""
    request = ResolveRequest(indexes.given(*roots), LINUX, universal=True, environments=limit)
    outcome = world.solve(request)
    assert isinstance(outcome, Solution)
    return {pin.version: pin.marker for pin in outcome.pins if pin.name == "a"}


def test_an_older_python_that_is_listed_first_holds_no_newer_one_back() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2")
    older, newer = "python_full_version < '3.13'", "python_full_version >= '3.13'"
    assert pins_for(world, ["a", f"a<2 ; {older}"], older, newer) == {"1": older, "2": newer}


@pytest.mark.parametrize(
    ("system", "version"), [("linux", "1"), ("win32", "2"), ("android", "2"), ("emscripten", "2")]
)
def test_each_environment_of_the_setting_needs_a_file(system: str, version: str) -> None:
    world = LazyIndex()
    world.release("a", "1")
    platforms = ("win_amd64", "android_24_x86_64", "pyodide_2025_0_wasm32")
    world.release("a", "2", tags=tuple(f"py3-none-{each}" for each in platforms), sdist=False)
    limit = f"sys_platform == '{system}'"
    assert pins_for(world, ["a"], limit) == {version: limit}


@pytest.mark.parametrize(("tag", "versions"), [("cp313-cp313", ["1", "2"]), ("cp312-cp312", ["2"])])
def test_a_part_takes_no_version_whose_wheels_are_all_for_newer_pythons(
    tag: str, versions: list[str]
) -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2", tags=(f"{tag}-win_amd64",), sdist=False)
    world.release("b", "1")
    assert list(pins_for(world, ["a", "b ; python_version >= '3.13'"])) == versions


def test_a_split_for_a_future_python_needs_no_wheel_in_an_environment_of_the_setting() -> None:
    world = LazyIndex()
    world.release("a", "1", tags=("cp312-cp312-win_amd64",), sdist=False)
    world.release("b", "1", ["c ; python_version >= '3.14'"])
    world.release("c", "1")
    windows = "sys_platform == 'win32'"
    assert pins_for(world, ["a", "b"], windows) == {"1": windows}


def test_a_newer_python_does_not_raise_the_lowest_version_of_an_older_one() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2")
    roots = indexes.given("a", "a>=2 ; python_version >= '3.13'")
    outcome = world.solve(ResolveRequest(roots, LINUX, universal=True, resolution="lowest"))
    assert isinstance(outcome, Solution)
    assert [pin.version for pin in outcome.pins] == ["1", "2"]


def test_a_direct_dependency_of_one_part_gets_its_lowest_version_only_there() -> None:
    world = LazyIndex()
    world.release("a", "1")
    world.release("a", "2")
    world.release("b", "1", ["a"])
    newer = "python_full_version >= '3.13'"
    roots = indexes.given("b", f"a ; {newer}")
    outcome = world.solve(ResolveRequest(roots, LINUX, universal=True, resolution="lowest-direct"))
    assert isinstance(outcome, Solution)
    assert [(pin.version, pin.marker) for pin in outcome.pins if pin.name == "a"] == [
        ("1", newer),
        ("2", "python_full_version < '3.13'"),
    ]
