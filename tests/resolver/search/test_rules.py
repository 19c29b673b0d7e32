"""Rules for choosing versions and files, each on a small index."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from tests.resolver.indexes import LINUX, LazyIndex, given, pins

from dpip.resolver.errors import BadDirect
from dpip.resolver.formats.requirement import parse
from dpip.resolver.markers import environment
from dpip.resolver.search.facts import (
    CandidateFile,
    Cause,
    Dependencies,
    DirectReference,
    Requirement,
    UnavailableFact,
)
from dpip.resolver.search.request import (
    ALL,
    FormatControl,
    ReleaseControl,
    ResolveRequest,
    UserRequirement,
)
from dpip.resolver.search.result import Impossible, Solution

MAC = "cp312-cp312-macosx_11_0_arm64"
LINUX_TAG = "cp312-cp312-manylinux_2_17_x86_64"


def releases(**packages: list[Any]) -> LazyIndex:
    world = LazyIndex()
    for name, versions in packages.items():
        for each in versions:
            version, requires = each if isinstance(each, tuple) else (each, [])
            world.release(name, version, requires)
    return world


def solve(world: LazyIndex, *roots: str, **rules: Any) -> dict[str, str] | None:
    return pins(world.solve(ResolveRequest(given(*roots), rules.pop("target", LINUX), **rules)))


def constraint(text: str, origin: str = "c.txt, line 1") -> tuple[UserRequirement, ...]:
    return (UserRequirement(parse(text), origin),)


# Pre-releases (PEP 440)


@pytest.mark.parametrize(
    ("versions", "root", "allowed", "expected"),
    [
        (["1", "2a1"], "a", False, "1"),
        (["1", "2a1"], "a", True, "2a1"),
        (["1", "2a1"], "a>=1.5", False, "2a1"),
        (["1", "2a1"], "a>=0.5a1", False, "1"),
        (["1a1", "1a2"], "a", False, "1a2"),
        (["1", "2a1"], "a<2", True, "1"),
        (["1", "2.dev1"], "a==2.dev1", False, "2.dev1"),
    ],
)
def test_prereleases(versions: list[str], root: str, allowed: bool, expected: str) -> None:
    assert solve(
        releases(a=versions), root, releases=ReleaseControl(frozenset([ALL] if allowed else []))
    ) == {"a": expected}


def test_a_prerelease_when_every_final_release_is_rejected() -> None:
    world = releases(a=[("1", ["b==2"]), "2b1"], b=["1", "2"])
    assert solve(world, "a", "b==1") == {"a": "2b1", "b": "1"}


# Yanked (PEP 592)


def yanked_world() -> LazyIndex:
    world = releases(a=["1"], top=[("1", ["a==2"])])
    world.release("a", "2", yanked="broken")
    return world


@pytest.mark.parametrize(
    ("root", "expected"),
    [
        ("a", "1"),
        ("a==2", "2"),
        ("a===2", "2"),
        ("a>=2,==2", "2"),
        ("a==2,!=3", "2"),
        ("a>1", None),
        ("a==2.*", None),
    ],
)
def test_yanked_version_needs_an_exact_pin(root: str, expected: str | None) -> None:
    assert solve(yanked_world(), root) == (None if expected is None else {"a": expected})


def test_dependency_cannot_pin_a_yanked_version() -> None:
    assert solve(yanked_world(), "top") is None
    assert solve(yanked_world(), "top", constraints=constraint("a==2")) == {"top": "1", "a": "2"}


def test_pin_for_another_environment_does_not_allow_yanked() -> None:
    assert solve(yanked_world(), "a", "a==2 ; os_name == 'nt'") == {"a": "1"}
    assert solve(yanked_world(), "a", "a==2 ; os_name == 'posix'") == {"a": "2"}
    inactive = UserRequirement(parse("a==1 ; os_name == 'nt'"), hashes=("sha256:" + "0" * 64,))
    outcome = yanked_world().solve(ResolveRequest((*given("a"), inactive), LINUX))
    assert pins(outcome) == {"a": "1"}


def test_warning_for_a_yanked_pin() -> None:
    outcome = yanked_world().solve(ResolveRequest(given("a==2"), LINUX))
    assert isinstance(outcome, Solution)
    assert outcome.warnings == ("a 2 was yanked: broken",)


# Constraints


@pytest.mark.parametrize("bound", ["a>=2", "a==7", "c==7"])
def test_failed_search_is_not_repeated_for_hints(bound: str) -> None:
    """What a hint's trial still has to read makes the session run again."""
    world = LazyIndex()
    world.release("a", "1", ["c"])
    world.release("c", "1")
    outcome = world.solve(ResolveRequest(given("a"), LINUX, constraints=constraint(bound)))
    assert isinstance(outcome, Impossible)
    assert outcome.explanation.hints


# Requires-Python


@pytest.mark.parametrize(
    ("requires_python", "python", "fits"),
    [
        (">=3.12", "3.12", True),
        (">=3.12.1", "3.12", False),
        (">=3.12.1", "3.12.4", True),
        ("<3.10", "3.12", True),
        (">=3.8,!=3.12.*", "3.12", False),
        ("~=3.7", "3.12", True),
        ("==3.11.*", "3.12", True),
        ("nonsense", "3.12", True),
    ],
)
def test_requires_python(requires_python: str, python: str, fits: bool) -> None:
    world = LazyIndex()
    world.release("a", "2", requires_python=requires_python)
    world.release("a", "1")
    expected = "2" if fits else "1"
    assert solve(world, "a", target=environment.target(python, "linux")) == {"a": expected}


def test_requires_python_from_metadata() -> None:
    world = releases(a=["1", "2"])
    file = "a-2-py3-none-any.whl"
    record = world.facts.metadata[file]
    assert isinstance(record, Dependencies)
    world.facts.metadata[file] = replace(record, requires_python=">=3.13")
    assert solve(world, "a") == {"a": "1"}


# Files: wheels, tags, formats, dates, hashes


def test_version_needs_a_compatible_file() -> None:
    world = LazyIndex()
    world.release("a", "3", tags=(MAC,), sdist=False)
    world.release("a", "2", tags=(MAC, LINUX_TAG), sdist=False)
    assert solve(world, "a") == {"a": "2"}
    assert solve(world, "a", target=environment.target("3.12", "macos")) == {"a": "3"}


def test_the_best_file_is_first() -> None:
    world = LazyIndex()
    world.release("a", "1", tags=("py3-none-any", LINUX_TAG, MAC))
    outcome = world.solve(ResolveRequest(given("a"), LINUX))
    assert isinstance(outcome, Solution)
    assert [file.filename for file in outcome.pins[0].files] == [
        f"a-1-{LINUX_TAG}.whl",
        "a-1-py3-none-any.whl",
        "a-1.tar.gz",
    ]


def test_metadata_from_an_incompatible_wheel() -> None:
    world = LazyIndex()
    world.release("a", "1", tags=(MAC,))
    outcome = world.solve(ResolveRequest(given("a"), LINUX))
    assert isinstance(outcome, Solution)
    assert outcome.pins[0].file.kind == "sdist"
    assert outcome.pins[0].read_from.filename == f"a-1-{MAC}.whl"
    assert "a-1.tar.gz" not in world.asked


@pytest.mark.parametrize(
    ("formats", "expected"),
    [
        (FormatControl(), "3"),
        (FormatControl(no_wheels=frozenset({"a"})), "3"),
        (FormatControl(no_sdists=frozenset({"a"})), "2"),
        (FormatControl(no_sdists=frozenset({ALL})), "2"),
        (FormatControl(no_sdists=frozenset({ALL}), no_wheels=frozenset({"a"})), "3"),
        (FormatControl(no_wheels=frozenset({"other"})), "3"),
    ],
)
def test_formats(formats: FormatControl, expected: str) -> None:
    world = LazyIndex()
    world.release("a", "3", tags=())
    world.release("a", "2", sdist=False)
    assert solve(world, "a", formats=formats) == {"a": expected}


def test_exclude_newer() -> None:
    world = LazyIndex()
    world.release("a", "3", upload_time=None)
    world.release("a", "2", upload_time=200.0)
    world.release("a", "1", upload_time=100.0)
    assert solve(world, "a") == {"a": "3"}
    assert solve(world, "a", exclude_newer=201.0) == {"a": "2"}
    assert solve(world, "a", exclude_newer=200.0) == {"a": "1"}


def test_required_hashes() -> None:
    world = releases(a=["1", "2"])
    file = next(
        file for files in page_files(world, "a") for file in files if "-1-" in file.filename
    )
    wanted = UserRequirement(parse("a"), hashes=(f"sha256:{file.sha256}",))
    outcome = world.solve(ResolveRequest((wanted,), LINUX))
    assert isinstance(outcome, Solution)
    assert outcome.pins[0].files == (file,)
    other = replace(wanted, hashes=("sha256:" + "0" * 64,))
    assert pins(world.solve(ResolveRequest((wanted,), LINUX, constraints=(other,)))) is None
    assert pins(world.solve(ResolveRequest((other,), LINUX, overrides=(wanted,)))) == {"a": "1"}
    outcome = world.solve(
        ResolveRequest((replace(wanted, hashes=("sha512:" + "0" * 128,)),), LINUX)
    )
    assert isinstance(outcome, Impossible)
    assert "only SHA-256" in outcome.explanation.cause


def page_files(world: LazyIndex, name: str) -> list[tuple[CandidateFile, ...]]:
    page = world.facts.projects[name]
    assert not isinstance(page, UnavailableFact)
    return list(page.files)


@pytest.mark.parametrize("cause", ["broken", "invalid", "build-failed", "offline"])
def test_unreadable_metadata_excludes_a_version(cause: Cause) -> None:
    world = releases(a=["1", "2"])
    for file in ("a-2-py3-none-any.whl", "a-2.tar.gz"):
        world.facts.metadata[file] = UnavailableFact(cause, "the reason")
    outcome = world.solve(ResolveRequest(given("a"), LINUX))
    assert isinstance(outcome, Solution)
    assert pins(outcome) == {"a": "1"}
    [warning] = outcome.warnings
    assert warning.startswith("a 2 was skipped, because")
    assert warning.endswith(": the reason")


def test_sdist_replaces_a_wheel_with_bad_metadata() -> None:
    world = releases(a=["1"])
    world.facts.metadata["a-1-py3-none-any.whl"] = UnavailableFact("broken")
    assert solve(world, "a") == {"a": "1"}


# Extras


def extras_world() -> LazyIndex:
    world = LazyIndex()
    world.release("a", "2", extras={"x": ["b==2"]})
    world.release("a", "1", extras={"x": ["b==1"]})
    for version in ("1", "2"):
        world.release("b", version)
    return world


def test_extra_backtracks_with_its_project() -> None:
    assert solve(extras_world(), "a[x]", "b==1") == {"a": "1", "b": "1"}
    assert solve(extras_world(), "a[x]", "a==2", "b==1") is None
    assert solve(extras_world(), "a", "b==1") == {"a": "2", "b": "1"}


def test_an_unknown_extra_is_a_warning() -> None:
    outcome = extras_world().solve(ResolveRequest(given("a[y]"), LINUX))
    assert isinstance(outcome, Solution)
    assert outcome.warnings == ("a has no extra 'y'",)
    assert outcome.pins[0].extras == ()


def test_extras_that_require_each_other() -> None:
    world = LazyIndex()
    world.release("a", "1", extras={"all": ["a[x]"], "x": ["a[all]", "b"]})
    world.release("b", "1")
    assert solve(world, "a[all]") == {"a": "1", "b": "1"}


def test_a_requirement_on_itself() -> None:
    world = releases(a=[("2", ["a<2"]), ("1", ["a>=1"])])
    assert solve(world, "a") == {"a": "1"}


# Constraints, overrides, which end of the range


def test_constraint_does_not_install() -> None:
    world = releases(a=[("1", ["b"])], b=["1", "2"], c=["1"])
    found = solve(world, "a", constraints=(*constraint("b<2"), *constraint("c==1")))
    assert found == {"a": "1", "b": "1"}


def test_an_override_replaces_every_requirement() -> None:
    world = releases(a=[("1", ["b==1"])], b=["1", "2"])
    overrides = constraint("b==2", "o.txt, line 1")
    assert solve(world, "a", overrides=overrides) == {"a": "1", "b": "2"}
    assert solve(world, "a", "b==1", overrides=overrides) == {"a": "1", "b": "2"}


def test_override_for_another_environment_removes_the_requirement() -> None:
    world = releases(a=[("1", ["b==1"])], b=["1"])
    overrides = constraint("b ; sys_platform == 'win32'", "o.txt, line 1")
    assert solve(world, "a", overrides=overrides) == {"a": "1"}


@pytest.mark.parametrize(
    ("resolution", "expected"),
    [
        ("highest", {"a": "3", "b": "3"}),
        ("lowest", {"a": "2", "b": "1"}),
        ("lowest-direct", {"a": "2", "b": "3"}),
    ],
)
def test_resolution_strategies(resolution: str, expected: dict[str, str]) -> None:
    world = releases(a=["1", ("2", ["b"]), ("3", ["b"])], b=["1", "2", "3"])
    assert solve(world, "a>=2", resolution=resolution) == expected


def test_preferences_are_tried_first() -> None:
    world = releases(a=["1", "2", "3"])
    assert solve(world, "a", preferences={"a": ("2",)}) == {"a": "2"}
    assert solve(world, "a>2", preferences={"a": ("2",)}) == {"a": "3"}


def test_markers() -> None:
    world = releases(
        a=[("1", ["b ; sys_platform == 'win32'", "c ; python_version >= '3.8'"])], b=["1"], c=["1"]
    )
    assert solve(world, "a") == {"a": "1", "c": "1"}
    assert solve(world, "a ; os_name == 'nt'") == {}


# Direct requirements


def direct(world: LazyIndex, url: str, name: str, version: str, *requires: str) -> None:
    file = CandidateFile(f"{name}-{version}.tar.gz", url, "sdist")
    record = Dependencies(name, version, tuple(map(parse, requires)))
    world.facts.direct_references[url] = DirectReference(url, file, record)


def test_direct_reference_pins_its_project() -> None:
    world = releases(a=["1", "3"], b=[("1", ["a>=1"])])
    direct(world, "https://h/a.zip", "a", "2")
    assert solve(world, "b", "a @ https://h/a.zip") == {"a": "2", "b": "1"}
    assert solve(world, "a @ https://h/a.zip", "a==3") is None


def test_direct_reference_without_a_name() -> None:
    world = releases(b=["1"])
    direct(world, "file:///here/a", "a", "2", "b")
    outcome = world.solve(ResolveRequest((UserRequirement(parse("a @ file:///here/a")),), LINUX))
    nameless = UserRequirement(replace(parse("x"), name="", url="file:///here/a"))
    assert (
        pins(world.solve(ResolveRequest((nameless,), LINUX)))
        == pins(outcome)
        == {"a": "2", "b": "1"}
    )


def test_direct_reference_of_a_direct_reference() -> None:
    world = LazyIndex()
    direct(world, "https://h/a.zip", "a", "1", "b @ https://h/b.zip")
    direct(world, "https://h/b.zip", "b", "7")
    assert solve(world, "a @ https://h/a.zip") == {"a": "1", "b": "7"}


def test_url_required_by_an_indexed_package_is_rejected() -> None:
    world = releases(a=["1", ("2", ["b @ https://h/b.zip"])], b=["1"])
    direct(world, "https://h/b.zip", "b", "7")
    assert solve(world, "a") == {"a": "1"}
    assert solve(world, "a", "b @ https://h/b.zip") == {"a": "2", "b": "7"}


def test_direct_reference_to_another_project() -> None:
    world = LazyIndex()
    direct(world, "https://h/a.zip", "a", "1")
    with pytest.raises(BadDirect, match="contains a, not b"):
        solve(world, "b @ https://h/a.zip")
    with pytest.raises(BadDirect, match="cannot use"):
        solve(world, "b @ https://h/missing.zip")


A, B = "https://h/a.zip", "https://h/b.zip"


@pytest.mark.parametrize("rule", ["constraints", "overrides"])
def test_the_url_of_a_constraint_or_override_is_read_only_if_needed(rule: str) -> None:
    world = releases(b=["1"], plain=[("1", ["a"])], exact=[("1", [f"a @ {A}"])])
    assert solve(world, "b", **{rule: constraint(f"a @ {A}")}) == {"b": "1"}
    direct(world, A, "a", "1", f"b @ {B}")
    direct(world, B, "b", "7")
    assert solve(world, "b", **{rule: constraint(f"a @ {A}")}) == {"b": "1"}
    for root in ("a", "plain", "exact"):
        found = solve(world, root, **{rule: constraint(f"a @ {A}")})
        assert found == {root: "1", "a": "1", "b": "7"}
    assert "a" not in world.asked


def test_an_override_replaces_the_url_of_a_requirement() -> None:
    world = LazyIndex()
    direct(world, A, "a", "1")
    direct(world, B, "a", "2")
    nameless = UserRequirement(Requirement("", url=A))
    for wanted in (*given(f"a @ {A}"), nameless):
        request = ResolveRequest((wanted,), LINUX, overrides=constraint(f"a @ {B}"))
        assert pins(world.solve(request)) == {"a": "2"}
        with pytest.raises(BadDirect, match="from two URLs"):
            world.solve(ResolveRequest((wanted,), LINUX, constraints=constraint(f"a @ {B}")))


def test_a_url_in_an_extra_that_an_indexed_package_asks_for() -> None:
    world = releases(site=[("1", ["a[x]"])])
    direct(world, A, "a", "1", f'b @ {B} ; extra == "x"')
    direct(world, B, "b", "7")
    assert solve(world, f"a @ {A}", "site") == {"a": "1", "b": "7", "site": "1"}
    assert solve(world, "a", overrides=constraint(f"a[x] @ {A}")) == {"a": "1", "b": "7"}
    assert "b" not in world.asked


def test_the_requirements_of_a_local_project_are_the_users() -> None:
    world = yanked_world()
    world.release("b", "1")
    world.release("b", "2")
    direct(world, "file:///p", "p", "1", "a==2", "b")
    found = solve(world, "p @ file:///p", resolution="lowest-direct")
    assert found == {"p": "1", "a": "2", "b": "1"}
    direct(world, A, "p", "1", "b")
    assert solve(world, f"p @ {A}", resolution="lowest-direct") == {"p": "1", "b": "2"}
