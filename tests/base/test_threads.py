from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.lib.waiting import until

from dpip.base.threads.workers import WorkerPool, in_parallel


@settings(max_examples=20, deadline=None)
@given(st.lists(st.booleans(), max_size=8), st.integers(1, 4))
def test_parallel_calls_keep_order_and_raise_the_first_error(fail: list[bool], limit: int) -> None:
    def call(number: int) -> int:
        if fail[number]:
            raise ValueError(number)
        return number

    calls = [lambda number=number: call(number) for number in range(len(fail))]
    if any(fail):
        with pytest.raises(ValueError, match=str(fail.index(True))):
            in_parallel(calls, limit)
    else:
        assert in_parallel(calls, limit) == list(range(len(fail)))


def test_worker_pool_runs_all_jobs_in_few_threads() -> None:
    done: list[int] = []
    workers = WorkerPool(3)
    for number in range(200):
        workers.submit(lambda number=number: done.append(number))  # type: ignore[misc]
    until(lambda: len(done) >= 200)
    workers.close()
    assert sorted(done) == list(range(200))
