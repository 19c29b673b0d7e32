"""Processes: telling them apart, starting them in the background, stopping them, their limits.

Where there is a /proc, it is read directly: importing psutil would delay each command.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Any

if sys.platform == "win32":
    from . import windows
else:
    import resource

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Iterator

HAS_PROC = sys.platform == "linux" and Path("/proc/self/stat").exists()

DETACHED: dict[str, Any]
"""Options of `Popen` for a process that ignores Ctrl-C, and outlives the terminal."""
if sys.platform == "win32":
    # With a hidden console. Without any, each of its children would open a window.
    DETACHED = {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP | subprocess.CREATE_NO_WINDOW}
else:
    DETACHED = {"start_new_session": True}

_MAX_FILES_ON_MACOS = 10240


def start_time(pid: int) -> str | None:
    """Return the start time of a process as text that never changes; None if it has ended."""
    if HAS_PROC:
        with contextlib.suppress(OSError, IndexError):
            fields = _stat(pid)
            return None if fields[0] == "Z" else fields[19]
        return None
    import psutil

    with contextlib.suppress(OSError, ValueError, psutil.Error):
        process = psutil.Process(pid)
        if os.name == "nt" or process.status() != psutil.STATUS_ZOMBIE:
            return f"{process.create_time():.3f}"
    return None


def is_suspended(pid: int) -> bool:
    """Return whether a process is suspended, as by Ctrl-Z."""
    if HAS_PROC:
        with contextlib.suppress(OSError, IndexError):
            return _stat(pid)[0] == "T"
        return False
    import psutil

    with contextlib.suppress(OSError, psutil.Error):
        return bool(psutil.Process(pid).status() == psutil.STATUS_STOPPED)
    return False


def _stat(pid: int) -> list[str]:
    """Return the fields of /proc/PID/stat after the command name, which may hold spaces."""
    return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].decode().split()


def resume(pid: int) -> None:
    """Let a suspended process go on."""
    import psutil

    with contextlib.suppress(psutil.Error):
        psutil.Process(pid).resume()


def kill(pid: int) -> None:
    """End a process at once, unless it has ended or belongs to another user."""
    import psutil

    with contextlib.suppress(psutil.Error):
        psutil.Process(pid).kill()


def launch_of(pid: int) -> tuple[list[str], dict[str, str]] | None:
    """Return the command line and the variables of a process; None if they cannot be read."""
    import psutil

    with contextlib.suppress(OSError, psutil.Error):
        process = psutil.Process(pid)
        return process.cmdline(), process.environ()
    return None


def started_with(value: str) -> Iterator[Path]:
    """Yield the folders in /proc of the processes that have a string in their environment."""
    with contextlib.suppress(OSError):
        for name in filter(str.isdigit, os.listdir("/proc")):
            try:
                with open(f"/proc/{name}/environ", "rb", buffering=0) as file:
                    is_found = value.encode() in file.readall()
            except OSError:
                continue
            if is_found:
                yield Path("/proc", name)


def request_stop(pid: int) -> None:
    """Ask a process to stop. On Windows, it is killed unless it has called `on_stop_request`."""
    if sys.platform == "win32" and windows.set_event(_stop_event(pid)):
        return
    os.kill(pid, signal.SIGTERM)


def on_stop_request(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> None:
    """Have the event loop of the main thread call a function after `request_stop` or Ctrl-C."""
    if sys.platform == "win32":

        def call(*_: object) -> None:
            with contextlib.suppress(RuntimeError):  # the loop has ended
                loop.call_soon_threadsafe(callback)

        # Signals only come from the process's own console there.
        windows.on_event(_stop_event(os.getpid()), call)
        for number in (signal.SIGINT, signal.SIGBREAK):
            signal.signal(number, call)
    else:
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, callback)


def sigterm_as_interrupt() -> contextlib.ExitStack:
    """Return a context in which SIGTERM raises KeyboardInterrupt, so that `finally` blocks run.

    Otherwise each job that times out would leave its temporary files behind.
    """
    stack = contextlib.ExitStack()
    if threading.current_thread() is threading.main_thread():
        previous = signal.signal(signal.SIGTERM, signal.default_int_handler)
        stack.callback(signal.signal, signal.SIGTERM, previous)
    return stack


def _stop_event(pid: int) -> str:
    # "Global" is for all sessions of the user. With the time, others cannot take the name before.
    return f"Global\\dpip-stop-{pid}-{start_time(pid)}"


def is_in_foreground() -> bool:
    """Return whether Ctrl-C in a terminal reaches this process, and so its children."""
    if sys.platform == "win32":
        return True
    else:
        with contextlib.suppress(OSError), Path("/dev/tty").open("rb", buffering=0) as terminal:
            return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
        return False


def lower_priority() -> None:
    """Let this process run only when no other one wants to."""
    if sys.platform == "win32":
        import psutil

        with contextlib.suppress(OSError, psutil.Error):
            psutil.Process().nice(psutil.IDLE_PRIORITY_CLASS)
    else:
        with contextlib.suppress(OSError):
            os.nice(19)


def limit_memory(size: int) -> None:
    """Let this process allocate at most `size` bytes, where the system can enforce that."""
    if sys.platform != "win32":
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_DATA, (size, size))


def allow_open_files(needed: int) -> int:
    """Raise the soft limit of open files; return how many of those `needed` it allows."""
    if sys.platform == "win32":
        return needed
    else:
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if soft == resource.RLIM_INFINITY:
            return needed
        # macOS has a lower limit than the hard one that it reports.
        for wanted in (needed, min(needed, _MAX_FILES_ON_MACOS)):
            reachable = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
            if soft < reachable:
                with contextlib.suppress(ValueError, OSError):
                    resource.setrlimit(resource.RLIMIT_NOFILE, (reachable, hard))
                    soft = reachable
        return min(soft, needed)
