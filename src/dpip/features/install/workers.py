"""Processes of the user's Python, one for each core, which unpack and compile (`worker.py`).

Only that Python can make its own bytecode. And threads would unpack on little more than one core:
most files of a wheel are small, so most of the work is done in Python.
"""

from __future__ import annotations

import contextlib
import marshal
import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, TypeVar

from dpip.base.safe_path import with_safe_path
from dpip.features.install.options import FallbackToPip
from dpip.installer import wheel_install
from dpip.installer.unpacked_wheel import FilesChanged

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping
    from concurrent.futures import Future

Item = TypeVar("Item")
MAX_WORKERS = 32


class Workers:
    """The processes start when they are needed, and end with the `with` block."""

    def __init__(self, python: str, environ: Mapping[str, str]) -> None:
        self._environ = environ
        code = Path(__file__).with_name("worker.py").read_text("utf-8") + "\nmain()"
        installer = Path(wheel_install.__file__).parent
        # Without -S, Python would run the .pth files that were just installed.
        self._command = [python, "-S", *with_safe_path("", "-c", code, installer)[1:]]
        cores = min(_cores(), MAX_WORKERS)
        self._requests = ThreadPoolExecutor(cores)
        """Each of its threads has one process."""
        self._of_thread: dict[int, subprocess.Popen[bytes]] = {}
        # While some callers work on an answer, the others have a request ready for each process.
        self._callers = ThreadPoolExecutor(2 * cores)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Drop the work that has not begun, and wait until nothing is written any more."""
        self._callers.shutdown(wait=False, cancel_futures=True)
        self._requests.shutdown(cancel_futures=True)
        self._callers.shutdown()
        for process in self._of_thread.values():
            with contextlib.suppress(OSError), process:
                process.kill()

    def for_each(self, items: Iterable[Item], call: Callable[[Item], object]) -> None:
        """Call a function that uses `submit`, in enough threads to keep all processes busy."""
        list(self._callers.map(call, items))

    def start(self, call: Callable[..., Item], *arguments: object) -> Future[Item]:
        """Like `for_each`, but for one call, and without waiting for it."""
        return self._callers.submit(call, *arguments)

    def submit(self, function: str, **arguments: Any) -> Future[Any]:
        """Have a function of `worker.py` called.

        Its result raises OSError, FallbackToPip and FilesChanged.
        """
        return self._requests.submit(self._ask, function, arguments)

    def _ask(self, function: str, arguments: dict[str, Any]) -> Any:
        if (process := self._of_thread.get(threading.get_ident())) is None:
            process = self._of_thread[threading.get_ident()] = subprocess.Popen(
                self._command, env=self._environ,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
            )  # fmt: skip
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            # Every Python reads version 2 of the format.
            marshal.dump((function, arguments), process.stdin, 2)
            process.stdin.flush()
            outcome, value = marshal.load(process.stdout)
        except (EOFError, BrokenPipeError):
            raise ChildProcessError("Python has failed") from None
        if outcome == "OSError":
            raise OSError(*value)
        if outcome == "BadWheel":
            raise FallbackToPip(value)
        if outcome == "FilesChanged":
            raise FilesChanged(value)
        return value


def _cores() -> int:
    affinity = getattr(os, "sched_getaffinity", None)
    return len(affinity(0)) if affinity else os.cpu_count() or 1
