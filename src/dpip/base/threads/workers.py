"""Runs blocking calls, such as downloads, in a limited number of threads."""

from __future__ import annotations

import threading
from contextlib import closing
from functools import partial
from queue import SimpleQueue
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

Result = TypeVar("Result")


def in_parallel(calls: Iterable[Callable[[], Result]], limit: int) -> list[Result]:
    """Run calls in up to `limit` threads; return their results in order, or raise the first error.

    The first error is that of the earliest call in `calls`. All calls have ended by then.
    """
    numbered = list(enumerate(calls))
    results: dict[int, Result] = {}
    errors: dict[int, BaseException] = {}
    ended = threading.Semaphore(0)

    def make(number: int, call: Callable[[], Result]) -> None:
        try:
            results[number] = call()
        except BaseException as error:  # noqa: BLE001 - re-raised below
            errors[number] = error
        ended.release()

    # After Ctrl-C, calls that have not begun are dropped.
    with closing(WorkerPool(limit)) as workers:
        for number, call in numbered:
            workers.submit(partial(make, number, call))
        for _ in numbered:
            ended.acquire()
    if errors:
        raise errors[min(errors)]
    return [results[number] for number, _ in numbered]


class WorkerPool:
    """Runs jobs in order, in up to `limit` threads that start on demand.

    The threads are daemons, unlike those of `concurrent.futures`. So a command that ends does not
    wait for jobs that it no longer needs, such as the resolver's prefetches.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._lock = threading.Lock()
        self._threads = 0
        self._idle = 0
        self._closed = False

    def submit(self, job: Callable[[], None]) -> None:
        """Queue `job`, which must not raise."""
        with self._lock:
            if self._closed:
                return
            self._jobs.put(job)
            if self._idle > 0:
                self._idle -= 1
                return
            if self._threads >= self._limit:
                return
            self._threads += 1
        threading.Thread(target=self._work, daemon=True).start()

    def close(self) -> None:
        """End idle threads and drop jobs that have not started."""
        with self._lock:
            self._closed = True
            threads = self._threads
        for _ in range(threads):
            self._jobs.put(None)

    def _work(self) -> None:
        while True:
            job = self._jobs.get()
            if job is None or self._closed:
                return
            job()
            with self._lock:
                self._idle += 1
