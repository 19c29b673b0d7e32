from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given as property_given
from hypothesis import settings
from hypothesis import strategies as st
from msgspec.structs import replace
from tests.resolver.indexes import LINUX, LazyIndex, given, solve_with_hints
from tests.resolver.search import small_indexes as brute

from dpip.resolver.formats.requirement import parse
from dpip.resolver.markers.environment import target
from dpip.resolver.search import proof as proofs
from dpip.resolver.search.direct_requirements import Gathered
from dpip.resolver.search.facts import (
    Dependencies,
    DirectReference,
    ProjectPage,
    UnavailableFact,
)
from dpip.resolver.search.provider import CandidateFinder, IndexProvider
from dpip.resolver.search.report import Explanation
from dpip.resolver.search.request import FormatControl, ResolveRequest, UserRequirement
from dpip.resolver.search.result import Impossible
from dpip.resolver.solver.pubgrub import NoSolution, Solver


def why(world: LazyIndex, *roots: str, **rules: Any) -> Explanation:
    outcome = world.solve(ResolveRequest(given(*roots), rules.pop("target", LINUX), **rules))
    assert isinstance(outcome, Impossible)
    return outcome.explanation


@pytest.fixture
def world() -> LazyIndex:
    index = LazyIndex()
    index.release("app", "1", ["lib<2"])
    index.release("app", "2", ["lib>=2"])
    index.release("lib", "1")
    index.release("lib", "2", ["gone"])
    index.release("old", "1", requires_python=">=3.13")
    index.release("pulled", "1", yanked="broken")
    index.release("mac", "1", tags=("cp312-cp312-macosx_11_0_arm64",), sdist=False)
    index.release("wheelless", "1", tags=())
    index.release("late", "1", upload_time=2_000_000_000.0)
    return index


def test_conflicting_user_requirements(world: LazyIndex) -> None:
    found = why(world, "lib>=2", "lib<2")
    assert found.lines == (
        (
            "Because you require lib>=2 (the command line) and you require lib<2 "
            "(the command line), your requirements cannot be satisfied."
        ),
    )
    assert [bound.kind for bound in found.bounds] == ["requirement", "requirement"]


def test_missing_project_is_explained(world: LazyIndex) -> None:
    found = why(world, "lib==2")
    assert "lib 2 requires gone, but no index has a project gone" in found.lines[0]
    assert "missing" in {bound.kind for bound in found.bounds}
    assert found.hints == ("relax lib==2 (the command line): this resolves it, with lib 1",)


def test_constraint_is_named(world: LazyIndex) -> None:
    limits = (UserRequirement(parse("lib<1"), "limits.txt, line 3"),)
    found = why(world, "app", constraints=limits)
    text = " ".join(found.lines)
    assert "your constraint says lib<1 (limits.txt, line 3)" in text
    assert found.hints[0].startswith("relax the constraint lib<1 (limits.txt, line 3)")


def test_override_is_named(world: LazyIndex) -> None:
    over = (UserRequirement(parse("lib==9"), "over.txt, line 1"),)
    found = why(world, "app", overrides=over)
    assert "(your override, over.txt, line 1)" in " ".join(found.lines)
    assert "override" in {bound.kind for bound in found.bounds}


@pytest.mark.parametrize(
    ("root", "kind", "words", "hint"),
    [
        ("old", "python", "old 1 needs Python >=3.13 (you solve for 3.12.0)",
         "use Python 3.13 (--python-version 3.13): this resolves it, with old 1"),
        ("pulled", "yanked", "pulled 1 was yanked (broken)",
         "require the yanked version with pulled==1: this resolves it, with pulled 1"),
        ("mac", "platform", "mac 1 has no wheel for this platform and no source distribution",
         None),
        ("late", "date", "late 1 was not uploaded before 2023-11-14 22:13 UTC",
         "use a later --exclude-newer: this resolves it, with late 1"),
        ("wheelless", "format", "wheelless 1 has no allowed files",
         "allow all file types of wheelless (--only-binary, --no-binary)"),
    ],
)  # fmt: skip
def test_reasons_for_unusable_versions_are_explained(
    world: LazyIndex, root: str, kind: str, words: str, hint: str | None
) -> None:
    rules: dict[str, Any] = {}
    if kind == "date":
        rules["exclude_newer"] = 1_700_000_000.0
    if kind == "format":
        rules["formats"] = FormatControl(no_sdists=frozenset({":all:"}))
    found = why(world, root, **rules)
    assert words in found.lines[0]
    assert kind in {bound.kind for bound in found.bounds}
    assert found.hints == (() if hint is None else (hint,))


def test_wheel_tags_do_not_include_source_archives(world: LazyIndex) -> None:
    world.release("both", "1", tags=("cp312-cp312-macosx_11_0_arm64",))
    found = why(world, "both", formats=FormatControl(no_sdists=frozenset({":all:"})))
    assert "(1 has wheels for cp312-cp312-macosx_11_0_arm64)" in found.lines[0]


def test_no_matching_version(world: LazyIndex) -> None:
    text = why(world, "lib>7").text()
    assert "no version of lib matches (the newest is 2)" in text
    assert "∅" not in text


def test_version_ranges_are_merged() -> None:
    world = LazyIndex()
    for version in range(1, 10):
        world.release("a", str(version), ["b==2"])
    world.release("b", "1")
    world.release("b", "2")
    assert why(world, "a", "b==1").lines == (
        (
            "Because you require b==1 (the command line), you require a (the command line) and "
            "every version of a requires b==2, your requirements cannot be satisfied."
        ),
    )


def test_explanation_as_json(world: LazyIndex) -> None:
    found = why(world, "app==2", target=target("3.9", "linux")).as_dict()
    assert found["error"] == "no-answer"
    assert {"kind", "name", "text", "requirement", "origin", "versions"} == set(found["bounds"][0])


@settings(max_examples=100, deadline=None)
@property_given(brute.index, st.lists(brute.wanted, min_size=1, max_size=3))
def test_every_fact_of_a_short_proof_is_necessary(index: brute.Index, roots: list[str]) -> None:
    world = brute.world_of(index)
    request = ResolveRequest(given(*roots), LINUX)
    provider = IndexProvider(CandidateFinder(request, LINUX, all_known(world), Gathered()))
    try:
        Solver(provider).run()
    except NoSolution as verdict:
        universes = [provider.universe(n) for n in range(len(provider.keys))]
        short = proofs.shorten(verdict.proof, universes)
        facts = proofs.leaves(short)
        for place in range(len(facts)):
            fewer = facts[:place] + facts[place + 1 :]
            assert proofs.contradiction(fewer, universes) is None
        assert proofs.contradiction(facts, universes) is not None


def all_known(world: LazyIndex) -> Any:
    from dpip.resolver.search.facts import UnavailableFact

    class Everything:
        def project(self, name: str) -> Any:
            return world.facts.project(name) or UnavailableFact("not-found")

        def dependencies(self, file: Any) -> Any:
            return world.facts.dependencies(file) or UnavailableFact("not-found")

        def direct(self, url: str) -> Any:
            return UnavailableFact("not-found")

    return Everything()


def test_long_explanation_is_truncated() -> None:
    world = LazyIndex()
    for place in range(60):
        world.release(f"p{place:02}", "1", [f"p{place + 1:02}", f"q{place:02}==1"])
        world.release(f"p{place:02}", "2", [f"p{place + 1:02}", f"q{place:02}==2"])
        world.release(f"q{place:02}", "1")
        world.release(f"q{place:02}", "2")
    found = why(world, "p00")
    assert 0 < len(found.lines) <= 31
    assert "no index has a project p60" in " ".join(found.lines) or "omitted" in found.lines[0]


@pytest.mark.timeout(60)
@pytest.mark.parametrize("releases", [5, 40, 300])
def test_similar_requirements_are_summarized(releases: int) -> None:
    index = LazyIndex()
    for number in range(releases):
        index.release("top", f"1.{number}", [f"core==1.{number}"])
        index.release("core", f"1.{number}", ["net<2"])
    index.release("net", "1")
    index.release("net", "2")
    found = why(index, "top", "net>=2")
    (line,) = found.lines
    assert line == (
        "Because you require net>=2 (the command line), you require top (the command line), "
        f"every version of top requires core ({releases} requirements, each version its own) "
        "and every version of core requires net<2, your requirements cannot be satisfied."
    )
    assert found.hints == ("relax net>=2 (the command line): this resolves it, with net 1",)


def test_available_wheel_tags_are_named(world: LazyIndex) -> None:
    assert "1 has wheels for cp312-cp312-macosx_11_0_arm64" in why(world, "mac").lines[0]


def test_universal_explanation_names_the_marker(world: LazyIndex) -> None:
    world.release("wide", "1", ["lib>=9 ; sys_platform == 'win32'"])
    assert "lib>=9 ; sys_platform == 'win32'" in why(world, "wide", universal=True).lines[0]


def from_file(*lines: str, name: str = "r.txt") -> tuple[UserRequirement, ...]:
    return tuple(
        UserRequirement(parse(line), f"{name}, line {number}")
        for number, line in enumerate(lines, 1)
    )


def explained(world: LazyIndex, *lines: str, **rules: Any) -> Explanation:
    outcome = world.solve(ResolveRequest(from_file(*lines), rules.pop("target", LINUX), **rules))
    assert isinstance(outcome, Impossible)
    return outcome.explanation


def test_all_conflicts_with_constraints_are_found_in_one_run() -> None:
    index = LazyIndex()
    names = ["pandas", "numpy", "pyarrow", "psycopg2"]
    for name in (*names, "fine"):
        for version in ("1", "2"):
            index.release(name, version)
    limits = from_file("fine<3", *(f"{name}==1" for name in names), name="c.txt")
    found = explained(index, "fine", *(f"{name}==2" for name in names), constraints=limits)
    conflicts = [found, *found.further]
    assert len(conflicts) == 4
    for line, (name, conflict) in enumerate(zip(names, conflicts, strict=True), 2):
        assert f"{name}==2 (r.txt, line {line})" in conflict.lines[0]
        assert f"{name}==1 (c.txt, line {line})" in conflict.lines[0]
        assert conflict.hints[0].startswith(f"relax the constraint {name}==1 (c.txt, line {line})")
    assert (
        conflicts[-1]
        .hints[0]
        .endswith("together with the hints above, this resolves it, with psycopg2 2")
    )
    text = found.text()
    assert text.startswith("error: no solution found\n  Because")
    assert "\nerror: conflict 4 of 4\n  Because" in text
    assert text.count("\nhint: ") >= 4
    assert len(found.as_dict()["further"]) == 3


def test_conflicts_that_share_a_requirement() -> None:
    index = LazyIndex()
    index.release("chain", "1", ["core<2"])
    index.release("chain", "2", ["core>=2"])
    index.release("chain-ai", "3", ["core>=2", "ai>=1.5"])
    for version in ("1.0", "2.0"):
        index.release("core", version)
        index.release("ai", version)
    found = explained(index, "chain==1", "chain-ai==3", "ai<1.5")
    assert "chain==1" in found.lines[0]
    assert "ai<1.5" in found.further[0].lines[0]
    assert "relax ai<1.5 (r.txt, line 3)" in found.further[0].hints[0]


def test_the_same_conflict_is_reported_once() -> None:
    index = LazyIndex()
    for version in ("1", "2"):
        index.release("a", version, ["c==1"])
        index.release("b", version, ["c==2"])
        index.release("c", version)
    found = explained(index, "a==1", "b==1")
    assert (found.hints, found.further) == ((), ())


def release_for_python(
    index: LazyIndex, name: str, version: str, *minors: int, sdist: bool
) -> None:
    tags = tuple(f"cp3{minor}-cp3{minor}-manylinux_2_17_x86_64" for minor in minors)
    index.release(name, version, tags=(*tags, "cp39-cp39-win_amd64"), sdist=sdist)


def test_python_with_wheels_is_named() -> None:
    index = LazyIndex()
    release_for_python(index, "tensor", "2.15", 9, 10, 11, sdist=False)
    found = explained(index, "tensor==2.15")
    assert (
        "tensor 2.15 has no wheel for Python 3.12, only for 3.9, 3.10 and 3.11, and no source"
        in found.lines[0]
    )
    assert found.hints == (
        "use Python 3.11 (--python-version 3.11): this resolves it, with tensor 2.15",
    )


def test_hints_offer_no_releases_that_are_too_old_for_this_python() -> None:
    index = LazyIndex()
    release_for_python(index, "frame", "2.0", 10, 11, sdist=True)
    release_for_python(index, "frame", "1.0", 9, 10, sdist=True)
    release_for_python(index, "num", "1.0", 9, 10, sdist=True)
    release_for_python(index, "num", "2.0", 10, 11, 12, sdist=True)
    page = index.facts.projects["frame"]
    assert isinstance(page, ProjectPage)
    for file in page.files[0]:
        record = index.facts.metadata[file.filename]
        assert isinstance(record, Dependencies)
        requires = (parse("num>=2 ; python_version >= '3.11'"),)
        index.facts.metadata[file.filename] = replace(record, requires=requires)
    found = explained(index, "frame==2.0", "num==1.0")
    assert found.hints == (
        "use Python 3.10 (--python-version 3.10): this resolves it, with num 1.0",
    )


@pytest.mark.parametrize(
    ("written", "meant"),
    [("reqeustss", "requests"), ("sklearn", "scikit-learn"), ("somebodys-project", None)],
)
def test_misspelt_names(written: str, meant: str | None) -> None:
    index = LazyIndex()
    index.release("requests", "1")
    index.release("scikit-learn", "1")
    hints = explained(index, written).hints
    assert hints == (() if meant is None else (f"did you mean {meant} (r.txt, line 1)?",))


def test_similar_names_are_offered_only_if_they_exist() -> None:
    assert explained(LazyIndex(), "reqeustss").hints == ()


def test_versions_on_another_index() -> None:
    index = LazyIndex()
    index.release("torch", "2.1.0")
    hints = explained(index, "torch==2.1.0+cu118").hints
    assert hints[0] == (
        "torch 2.1.0+cu118 is on another index: "
        "add it with --extra-index-url https://download.pytorch.org/whl/cu118"
    )
    assert hints[1].endswith("this resolves it, with torch 2.1.0")


def test_hints_without_time_for_trials() -> None:
    index = LazyIndex()
    release_for_python(index, "tensor", "2.15", 11, sdist=False)
    release_for_python(index, "tensor", "2.16", 12, sdist=False)
    request = ResolveRequest(from_file("tensor==2.15", "gone"), LINUX)
    index.facts.projects["gone"] = UnavailableFact("not-found")
    outcome = solve_with_hints(request, index.facts, is_late=True)
    assert isinstance(outcome, Impossible)
    hints = {
        hint for each in (outcome.explanation, *outcome.explanation.further) for hint in each.hints
    }
    relax = "relax tensor==2.15 (r.txt, line 1)"
    assert hints == {"use Python 3.11 (--python-version 3.11)", relax}
    assert len(outcome.explanation.further) == 1


@settings(max_examples=100, deadline=None)
@property_given(brute.index, st.lists(brute.wanted, min_size=2, max_size=5))
def test_every_reported_conflict_is_real(index: brute.Index, roots: list[str]) -> None:
    world = brute.world_of(index)
    request = ResolveRequest(from_file(*roots), LINUX)
    outcome = world.solve(request)
    if isinstance(outcome, Impossible):
        conflicts = (outcome.explanation, *outcome.explanation.further)
        assert len({conflict.lines for conflict in conflicts}) == len(conflicts)
        for conflict in conflicts:
            origins = {bound.origin for bound in conflict.bounds}
            alone = tuple(each for each in request.requirements if each.origin in origins)
            assert isinstance(world.solve(replace(request, requirements=alone)), Impossible)


def test_conflict_with_a_url() -> None:
    index = LazyIndex()
    for version in ("1", "2"):
        index.release("lib", version)
        index.release("app", version, ["lib<2"])
    page = index.facts.projects["app"]
    assert isinstance(page, ProjectPage)
    url, file = "https://host.invalid/app-1.tar.gz", page.files[1][0]
    found = Dependencies("app", "1", (parse("lib<2"),))
    index.facts.direct_references[url] = DirectReference(url, file, found)
    request = ResolveRequest(from_file(f"app @ {url}", "lib>=2"), LINUX)
    outcome = solve_with_hints(request, index.facts)
    assert isinstance(outcome, Impossible)
    assert outcome.explanation.hints == (
        "relax lib>=2 (r.txt, line 2): this resolves it, with lib 1",
    )


def test_the_date_for_one_package_is_named() -> None:
    world = LazyIndex()
    world.release("a", "1")
    explanation = why(world, "a", exclude_newer=2e9, exclude_newer_packages={"a": 1e9})
    assert "not uploaded before 2001-09-09" in explanation.cause
    assert "--exclude-newer-package" in explanation.hints[0]
