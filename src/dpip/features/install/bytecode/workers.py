"""A pool of processes that compile bytecode, one for each core. Each runs `worker.py`.

They are processes of the user's Python, because only that Python can produce its own bytecode. They
start on demand, so an install that finds all its bytecode in the cache starts none. But none may
start once a wheel is in the environment, which could make Python run its code; see `start_all`.

There are two pools of threads. *Task* threads run the caller's functions (`start`, `for_each`),
such as one that unpacks and compiles a wheel. A task calls `compile`, which queues a request. Each
*request* thread owns one process, sends it a request, and waits for the answer.
"""

from __future__ import annotations

import contextlib
import marshal
import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Self, TypeVar

from dpip.base.system.safe_path import with_safe_path

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping
    from concurrent.futures import Future

Item = TypeVar("Item")
MAX_WORKERS = 32
MAX_WRITERS = 8


class Workers:
    """The threads and processes of one install. They end with the `with` block, or `close`."""

    def __init__(self, python: str, environ: Mapping[str, str]) -> None:
        self._environ = environ
        self.is_closed = False
        """Long tasks check this, and stop early once it is true."""
        code = Path(__file__).with_name("worker.py").read_text("utf-8") + "\nmain()"
        _, *arguments = with_safe_path(python, "-c", code)
        # With -S, Python runs no .pth files, and imports nothing from the environment's packages.
        self._command = [python, "-S", *arguments]
        cores = min(_cores(), MAX_WORKERS)
        self._size = cores
        self._unused: list[subprocess.Popen[bytes]] = []
        self._request_threads = ThreadPoolExecutor(cores)
        self._process_by_thread: dict[int, subprocess.Popen[bytes]] = {}
        # A task alternates between waiting for a process and writing files. With two tasks for each
        # process, the processes stay busy even while half of the tasks are writing.
        self._task_threads = ThreadPoolExecutor(2 * cores)
        self.write_slots = threading.Semaphore(min(cores, MAX_WRITERS))
        """A task holds one while it writes many files. More writers would contend for the GIL."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Drop the work that has not begun, and wait until nothing is written any more."""
        self.is_closed = True
        # A running task may be waiting for a queued request. So the requests are cancelled before
        # the tasks are waited for.
        self._task_threads.shutdown(wait=False, cancel_futures=True)
        self._request_threads.shutdown(cancel_futures=True)
        self._task_threads.shutdown()
        for process in (*self._process_by_thread.values(), *self._unused):
            with contextlib.suppress(OSError), process:
                process.kill()

    def start_all(self) -> None:
        """Start all processes now, and wait until they have imported their code. Raises OSError."""
        for _ in range(self._size):
            self._unused.append(self._start_process())
        for process in self._unused:
            _exchange(process, [], "")

    def for_each(self, items: Iterable[Item], call: Callable[[Item], object]) -> None:
        """Run `call(item)` as a task for each item, and wait for all. It may use `compile`."""
        list(self._task_threads.map(call, items))

    def start(self, call: Callable[..., Item], *arguments: object) -> Future[Item]:
        """Run `call(*arguments)` as a task, without waiting for it. It may use `compile`."""
        return self._task_threads.submit(call, *arguments)

    def compile(self, paths: list[str], name: str) -> Future[list[bytes]]:
        """Run `compile_sources` of `worker.py` in a process. The future may raise OSError."""
        return self._request_threads.submit(self._send_request, paths, name)

    def _send_request(self, paths: list[str], name: str) -> list[bytes]:
        """Send a request to this thread's process, which is started at the first request."""
        thread_id = threading.get_ident()
        if thread_id not in self._process_by_thread:
            process = self._unused.pop() if self._unused else self._start_process()
            self._process_by_thread[thread_id] = process
        return _exchange(self._process_by_thread[thread_id], paths, name)

    def _start_process(self) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            self._command,
            env=self._environ,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )


def _exchange(process: subprocess.Popen[bytes], paths: list[str], name: str) -> list[bytes]:
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        # Every Python reads version 2 of the format.
        marshal.dump((paths, name), process.stdin, 2)
        process.stdin.flush()
        outcome, value = marshal.load(process.stdout)
    except (EOFError, BrokenPipeError):
        raise ChildProcessError("Python has failed") from None
    if outcome == "OSError":
        raise OSError(*value)
    return list(value)


def _cores() -> int:
    affinity = getattr(os, "sched_getaffinity", None)
    return len(affinity(0)) if affinity else os.cpu_count() or 1
