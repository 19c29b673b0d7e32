from __future__ import annotations

from collections.abc import Callable
from queue import Queue
from threading import Semaphore
from typing import Any
from unittest.mock import patch

import pytest
from tests.resolver.indexes import LINUX, LazyIndex, given

from dpip.base.threads.workers import WorkerPool
from dpip.resolver.fetcher import FactFetcher
from dpip.resolver.search.facts import (
    CandidateFile,
    Dependencies,
    FactRequest,
    ProjectPage,
    UnavailableFact,
)
from dpip.resolver.search.request import ResolveRequest
from dpip.resolver.search.session import open_search


class Served:
    """Pages and records of a world; notes what was asked for."""

    def __init__(self, world: LazyIndex) -> None:
        self.world = world
        self.asked: list[str] = []

    def project(self, name: str) -> ProjectPage | UnavailableFact:
        self.asked.append(name)
        return self.world.facts.projects.get(name) or UnavailableFact("not-found")

    def read(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        self.asked.append(file.filename)
        return self.world.facts.metadata[file.filename]

    def cached(self, _: object) -> None:
        return None


def after_one_round(world: LazyIndex, *strings: str) -> list[str]:
    """Return what is asked for although the solver has only had its first turn."""
    served: Any = Served(world)
    gathered = FactFetcher(served, served, lambda: served, lambda *_: None)
    outcome = open_search(ResolveRequest(given(*strings), LINUX), gathered).run()
    assert isinstance(outcome, FactRequest)
    jobs, submit = Queue[None](), WorkerPool.submit

    def submit_counted(pool: WorkerPool, job: Callable[[], None]) -> None:
        def run() -> None:
            job()
            jobs.task_done()

        jobs.put(None)
        submit(pool, run)

    with patch.object(WorkerPool, "submit", submit_counted):
        gathered.fetch(outcome)
        jobs.join()
    gathered.close()
    return list(served.asked)


def test_facts_trigger_follow_up_requests() -> None:
    world = LazyIndex()
    world.release("a", "2", ["b<3; sys_platform == 'linux'", "w; sys_platform == 'win32'"])
    world.release("a", "1")
    world.release("b", "3")
    world.release("b", "2", ["c"], extras={"x": ["d"]})
    world.release("c", "1")
    world.release("d", "1")
    assert after_one_round(world, "a<3") == [
        "a", "a-2-py3-none-any.whl", "b", "b-2-py3-none-any.whl", "c", "c-1-py3-none-any.whl",
    ]  # fmt: skip


def test_requested_extras_are_followed() -> None:
    world = LazyIndex()
    world.release("b", "2", extras={"x": ["d"], "y": ["e"]})
    world.release("d", "1")
    world.release("e", "1")
    asked = after_one_round(world, "b[x]")
    assert "d" in asked
    assert "e" not in asked


def test_prefetching_never_builds() -> None:
    world = LazyIndex()
    world.release("a", "1", tags=())
    assert after_one_round(world, "a") == ["a"]


def test_invalid_marker_is_reported_by_the_solver() -> None:
    world = LazyIndex()
    world.release("a", "1", ["b"])
    record = world.facts.metadata["a-1-py3-none-any.whl"]
    assert isinstance(record, Dependencies)
    broken = [each.__class__(each.name, marker="nonsense !") for each in record.requires]
    world.facts.metadata["a-1-py3-none-any.whl"] = record.__class__("a", "1", tuple(broken))
    assert after_one_round(world, "a") == ["a", "a-1-py3-none-any.whl"]
    assert FactRequest().follow_up is None


@pytest.mark.parametrize("count", [10, 40])
def test_the_solver_runs_again_only_when_the_queue_of_requests_is_short(
    monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    monkeypatch.setattr("dpip.resolver.fetcher.MAX_CONCURRENT", 1)
    monkeypatch.setattr("dpip.resolver.fetcher.BATCH_DELAY", 0)
    served: Any = Served(LazyIndex())
    turn = Semaphore(1)
    read = served.project
    # One page arrives for each time that the waiting thread has looked.
    served.project = lambda name: turn.acquire() and read(name)
    gathered = FactFetcher(served, served, lambda: served, lambda *_: None)
    wait = gathered._changed.wait
    monkeypatch.setattr(gathered._changed, "wait", lambda *time: turn.release() or wait(*time))
    gathered.fetch(FactRequest(tuple(f"lamp{number}" for number in range(count))))
    assert len(served.asked) >= count - 2
    turn.release(count)
    gathered.close()
