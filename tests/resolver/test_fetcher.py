from __future__ import annotations

import random
import threading
import time
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.wheels import wheel

from dpip.base.http.errors import HttpFailure, Unreachable
from dpip.base.http.transport import Request, Response, Transport
from dpip.resolver.config import IndexConfig
from dpip.resolver.fetch.cache import ResolveCache
from dpip.resolver.formats import lockfile
from dpip.resolver.formats.requirement import parse
from dpip.resolver.markers.environment import current_target
from dpip.resolver.resolve import Resolver
from dpip.resolver.search.facts import FactRequest, ProjectPage
from dpip.resolver.search.request import ResolveRequest as Question
from dpip.resolver.search.request import UserRequirement
from dpip.resolver.search.result import Solution


class Jittery(Transport):
    """A transport whose answers come in another order each time."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self._random = random.Random(seed)

    def send(self, request: Request) -> Response:
        time.sleep(self._random.random() * 0.01)
        return super().send(request)


def test_order_of_responses_does_not_change_the_output(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("root", wheel("root", "1.0", requires=["a", "b", "c", "d"]))
        for name, other in (("a", "b"), ("b", "c"), ("c", "d"), ("d", "e")):
            for n in range(1, 6):
                requires = [f"{other}<{n + 1}", "shared"]
                index.add(name, wheel(name, f"{n}.0", requires=requires))
        index.add("e", wheel("e", "2.0"))
        index.add("shared", wheel("shared", "1.0"))
        texts = {solve(index, tmp_path / str(seed), seed) for seed in range(6)}
    assert len(texts) == 1
    assert "root==1.0" in texts.pop()


def solve(index: FixtureIndex, directory: Path, seed: int) -> str:
    jittery = Jittery(seed)
    config = IndexConfig((index.url,))
    resolver = Resolver(config, ResolveCache(None), directory, time.time(), transport=jittery)
    outcome = resolver.solve(Question((UserRequirement(parse("root")),), current_target()))
    resolver.close()
    assert isinstance(outcome, Solution)
    return lockfile.requirements(outcome)


def test_clock_that_was_ahead_does_not_keep_pages_fresh(tmp_path: Path) -> None:
    now = time.time()
    with FixtureIndex(Switches(max_age=86400)) as index:

        def versions(at: float) -> int:
            cache = ResolveCache(tmp_path / "cache.sqlite")
            resolver = Resolver(IndexConfig((index.url,)), cache, tmp_path, at)
            page = resolver.indexes.project("app")
            resolver.close()
            cache.close()
            assert isinstance(page, ProjectPage)
            return len(page.versions)

        index.add("app", wheel("app", "1.0"))
        assert versions(now + 400 * 86400) == 1
        index.add("app", wheel("app", "2.0"))
        assert versions(now) == 2
        index.add("app", wheel("app", "3.0"))
        assert versions(now + 3590) == 2
        assert versions(now + 3610) == 3, "an index cannot ask for more than an hour"


def test_failing_index_ends_the_run(tmp_path: Path) -> None:
    resolver = Resolver(
        IndexConfig(("http://127.0.0.1:9/simple/",)), ResolveCache(None), tmp_path, time.time()
    )
    with pytest.raises(Unreachable):
        resolver.solve(Question((UserRequirement(parse("root")),), current_target()))
    resolver.close()


def test_a_guess_that_fails_does_not_end_the_run(tmp_path: Path) -> None:
    class WithoutNewLamp(Transport):
        has_failed = threading.Event()

        def send(self, request: Request) -> Response:
            if "lamp-2.0" in request.url:
                self.has_failed.set()
                raise Unreachable("the host is down")
            if "desk-1.0" in request.url:
                assert self.has_failed.wait(60)
            return super().send(request)

    with FixtureIndex() as index:
        index.add("desk", wheel("desk", "1.0", requires=["lamp<2"]))
        index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
        config, transport = IndexConfig((index.url,)), WithoutNewLamp()
        resolver = Resolver(config, ResolveCache(None), tmp_path, time.time(), transport=transport)
        wanted = tuple(UserRequirement(parse(name)) for name in ("desk", "lamp"))
        outcome = resolver.solve(Question(wanted, current_target()))
        resolver.close()
    assert isinstance(outcome, Solution)
    assert [pin.version for pin in outcome.pins] == ["1.0", "1.0"]


def test_threads_that_start_to_build_together_share_their_processes(tmp_path: Path) -> None:
    resolver = Resolver(IndexConfig(()), ResolveCache(None), tmp_path, 0.0)
    # Each of them runs this, unless `cached_property` has a lock, as in Python 3.11.
    create = vars(Resolver)["processes"].func
    assert create(resolver) is create(resolver) is resolver.processes
    resolver.close()


def test_a_fact_that_has_just_arrived_does_not_make_the_solver_wait_for_the_next(
    tmp_path: Path,
) -> None:
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        resolver = Resolver(IndexConfig((index.url,)), ResolveCache(None), tmp_path, time.time())
        resolver.facts.fetch(FactRequest(projects=("lamp",)))
        index.switches.gate = threading.Event()
        resolver.facts.fetch(FactRequest(projects=("lamp", "desk")))
        assert resolver.facts.project("desk") is None
        index.switches.gate.set()
        resolver.close()


def test_a_request_that_succeeds_forgets_its_earlier_failure(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        resolver = Resolver(IndexConfig((index.url,)), ResolveCache(None), tmp_path, time.time())
        request = Question((UserRequirement(parse("lamp")),), current_target())
        index.switches.status = 418
        with pytest.raises(HttpFailure):
            resolver.solve(request)
        index.switches.status = None
        resolver.solve(request)
        resolver.close()
