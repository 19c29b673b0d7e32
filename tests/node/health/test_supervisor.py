from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from unittest.mock import patch

import pytest
from tests.lib.stand_ins import returning
from tests.lib.waiting import until_async

from dpip.node.health.supervisor import (
    LONGEST_BACKOFF,
    Failure,
    Supervisor,
    aligned_delay,
    restart_backoff,
)


def run(test: Callable[[Supervisor], Awaitable[None]]) -> None:
    async def until_stopped() -> None:
        tasks = Supervisor()
        try:
            await asyncio.wait_for(test(tasks), 20)
        finally:
            await tasks.stop()

    asyncio.run(until_stopped())


def test_retry_delays_grow_up_to_a_limit() -> None:
    delays = [restart_backoff(failures) for failures in range(1, 40)]
    assert delays == sorted(delays)
    assert delays[0] < delays[1]
    assert delays[-1] == LONGEST_BACKOFF


def test_a_task_that_fails_starts_again_and_ends_no_other(caplog: pytest.LogCaptureFixture) -> None:
    async def test(tasks: Supervisor) -> None:
        tries, healed, rounds = 0, asyncio.Event(), 0

        async def fails() -> None:
            nonlocal tries
            tries += 1
            if tries < 4:
                raise RuntimeError("no luck")
            healed.set()

        async def works() -> None:
            nonlocal rounds
            rounds += 1

        tasks.start("unlucky", fails, longest_backoff=0.001)
        tasks.start("steady", works, every=0.001)
        await healed.wait()
        before = rounds
        await until_async(lambda: rounds >= before + 3)
        assert tries == 4
        assert not tasks.failing

    with caplog.at_level(logging.ERROR):
        run(test)
    assert [record.getMessage() for record in caplog.records] == ["unlucky: no luck"] * 3


def test_a_failing_task_is_reported_until_it_works() -> None:
    async def test(tasks: Supervisor) -> None:
        failed, mended = asyncio.Event(), asyncio.Event()

        async def waits_for_somebody_who_gives_up() -> None:
            if not mended.is_set():
                failed.set()
                # Not a cancellation of this task.
                raise asyncio.CancelledError

        tasks.start("peers", waits_for_somebody_who_gives_up, every=0.001, longest_backoff=0.001)
        await failed.wait()
        await until_async(lambda: tasks.failing)
        assert tasks.failing["peers"].message == "CancelledError"
        mended.set()
        await until_async(lambda: not tasks.failing)

    run(test)


def test_a_round_that_has_only_lasted_does_not_end_a_failure() -> None:
    async def test(tasks: Supervisor) -> None:
        is_second_round, has_failed = asyncio.Event(), asyncio.Event()

        async def fails_and_then_hangs() -> None:
            if not has_failed.is_set():
                has_failed.set()
                raise OSError("out of memory")
            is_second_round.set()
            await asyncio.Event().wait()

        tasks.start("store", fails_and_then_hangs, every=0.001, longest_backoff=0.001)
        await is_second_round.wait()
        with patch("time.monotonic", returning(time.monotonic() + 3600)):
            assert list(tasks.failing) == ["store"]

    run(test)


def test_included_tasks_are_reported() -> None:
    tasks, problems = Supervisor(), {"reader": "", "writer": "the disk is full"}
    tasks.include(lambda: problems, "free some space")
    assert tasks.failing == {"writer": Failure("the disk is full", "free some space")}
    problems["writer"] = ""
    assert not tasks.failing


def test_tasks_that_belong_together_end_together() -> None:
    async def test(tasks: Supervisor) -> None:
        begun, ended = asyncio.Event(), asyncio.Event()

        async def serves() -> None:
            begun.set()
            try:
                await asyncio.Event().wait()
            finally:
                ended.set()

        async def owner() -> None:
            await tasks.together({"part": serves})

        running = tasks.start("whole", owner)
        await begun.wait()
        assert set(tasks.tasks) == {"whole", "part"}
        running.cancel()
        await ended.wait()
        await asyncio.gather(running, return_exceptions=True)
        assert set(tasks.tasks) == {"whole"}

    run(test)


def test_slow_tasks_wake_up_together() -> None:
    assert {now + aligned_delay(2.0, now) for now in (9.75, 10.0, 10.25)} == {12.0}
    assert aligned_delay(0.25, 10.1) == 0.25
