"""Prefetching: counts the rounds and requests of a resolve."""

from __future__ import annotations

from tests.resolver.indexes import LINUX, InMemoryFacts, LazyIndex, given, pins

from dpip.resolver.search.facts import FactRequest
from dpip.resolver.search.request import ResolveRequest
from dpip.resolver.search.session import open_search


def test_known_requirements_are_fetched_in_one_round() -> None:
    world = LazyIndex()
    for name in "abcdefgh":
        world.release(name, "1", [f"{name}{name}"])
        world.release(name * 2, "1")
    assert pins(world.solve(ResolveRequest(given(*"abcdefgh"), LINUX))) is not None
    # pages, metadata, pages of what they need, metadata of those
    assert world.rounds == 4


def test_older_versions_are_prefetched_in_growing_batches() -> None:
    world = LazyIndex()
    names = [f"p{place}" for place in range(10)]
    for name in names:
        for version in range(1, 41):
            world.release(name, str(version), ["core>=2"] if version > 10 else [])
    world.release("core", "1")
    world.release("core", "2")
    assert pins(world.solve(ResolveRequest(given("core==1", *names), LINUX))) == {
        "core": "1",
        **dict.fromkeys(names, "10"),
    }
    assert world.rounds < 12


def test_first_candidate_prefetches_no_others() -> None:
    world = LazyIndex()
    for version in range(1, 20):
        world.release("a", str(version))
    world.solve(ResolveRequest(given("a"), LINUX))
    assert world.asked == ["a", "a-19-py3-none-any.whl"]


def test_versions_that_constraints_exclude_are_not_prefetched() -> None:
    world = LazyIndex()
    world.release("b", "1")
    world.release("b", "2")
    search = open_search(
        ResolveRequest(given("b", "a"), LINUX, constraints=given("b==1")), known := InMemoryFacts()
    )
    first = search.run()
    known.projects["b"] = world.facts.projects["b"]
    second = search.run()
    assert isinstance(first, FactRequest)
    assert isinstance(second, FactRequest)
    [file] = second.metadata
    assert file.filename == "b-1-py3-none-any.whl"
    assert first.follow_up is not None
    assert first.follow_up.next_file("b") == file


def test_rejected_version_requests_no_pages() -> None:
    world = LazyIndex()
    world.release("a", "2", ["core==2", "useless"])
    world.release("a", "1")
    world.release("core", "1")
    world.release("core", "2")
    assert pins(world.solve(ResolveRequest(given("core==1", "a"), LINUX))) == {
        "core": "1",
        "a": "1",
    }
    assert "useless" not in world.asked


def test_prefetching_requests_only_unknown_facts() -> None:
    world = LazyIndex()
    world.release("a", "1", ["b"])
    world.release("b", "1")
    known = InMemoryFacts()
    search = open_search(ResolveRequest(given("a"), LINUX), known)
    asked: list[str] = []
    while isinstance(wants := search.run(), FactRequest):
        asked += [*wants.projects, *(file.filename for file in (*wants.metadata, *wants.ahead))]
        world.give(known, wants)
    assert len(asked) == len(set(asked)) == 4


def test_no_source_archive_is_built_on_a_guess() -> None:
    world = LazyIndex()
    world.release("desk", "1", ["lamp<2"])
    world.release("lamp", "1")
    world.release("lamp", "2", tags=())
    found = pins(world.solve(ResolveRequest(given("desk", "lamp"), LINUX)))
    assert found == {"desk": "1", "lamp": "1"}
    assert "lamp-2.tar.gz" not in world.asked


def test_pinned_source_archives_are_built_in_one_round() -> None:
    world = LazyIndex()
    for name in "abc":
        world.release(name, "1", tags=())
    world.solve(ResolveRequest(given("a==1", "b==1", "c==1"), LINUX))
    assert world.rounds == 2


def test_kept_source_archives_are_built_in_one_round() -> None:
    world = LazyIndex()
    for name in "abc":
        world.release(name, "1", tags=())
        world.release(name, "2", tags=())
    world.solve(ResolveRequest(given(*"abc"), LINUX, preferences=dict.fromkeys("abc", ("1",))))
    assert world.rounds == 2


def test_a_kept_source_archive_that_is_only_predicted_is_not_built() -> None:
    world = LazyIndex()
    world.release("desk", "1", ["sofa<2"])
    world.release("sofa", "1")
    world.release("sofa", "2", ["lamp"])
    world.release("lamp", "1", tags=())
    kept = {"sofa": ("2",), "lamp": ("1",)}
    world.solve(ResolveRequest(given("desk", "sofa"), LINUX, preferences=kept))
    assert "lamp-1.tar.gz" not in world.asked
