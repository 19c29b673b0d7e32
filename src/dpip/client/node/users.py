"""Which commands are using the node at this moment.

A command must not restart the node while another one is installing through it. So each command
registers itself in the home, with a file that is named after its process ID. The file counts only
while that process runs, so a command that is killed leaves nothing to clean up. A lock beside those
files lets one command at a time decide to start or restart the node.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections import Counter
from typing import TYPE_CHECKING

from dpip.base.errors import HomeNotWritable
from dpip.base.system.locks import attempts, wait_for_lock
from dpip.base.system.processes import start_time
from dpip.base.timeouts import Timeouts
from dpip.home import Home, prepare
from dpip.ipc.process import read_record
from dpip.ipc.starting import announcing_slow_start

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

_LOCK = "users.lock"
_LOOK_INTERVAL = 0.5
"""Seconds between two looks at whether the wait for the lock is still needed."""


@contextlib.contextmanager
def register_and_lock(home: Path, unless: Callable[[], bool] = lambda: False) -> Iterator[bool]:
    """Register this process as a user of the node; yield whether other processes use it too.

    The block holds a lock, so only one process at a time is inside it. The registration outlasts
    the block: it ends with the process, or with a surrounding block of `unregistering`.

    The holder of the lock may be suspended. So the wait also ends when `unless` returns true. The
    block then runs without the lock, and is told that there are other users.
    """
    folder, own_filename = Home(home).node_users, f"{os.getpid()}.pid"
    timeouts = Timeouts.from_environment()
    with contextlib.ExitStack() as stack:
        # If the users cannot be listed, assume that there are some, so that no install loses its
        # node.
        has_others = True
        # A running node goes on serving from a home that has become full or read-only.
        with contextlib.suppress(OSError, HomeNotWritable):
            # A node with our code has checked the home's format, which spares us importing SQLite.
            node = read_record(home)
            prepare(home, checks_format=not (node and node.has_our_code()))
            folder.mkdir(exist_ok=True)
            # The process that has the lock may have to stop one node and start another.
            seconds = timeouts.node_start + timeouts.node_stop
            if _lock_unless(stack, folder / _LOCK, seconds, unless):
                has_others = _has_others(folder, own_filename)
            (folder / own_filename).write_text(start_time(os.getpid()) or "")
        yield has_others


@contextlib.contextmanager
def excluding_restarts(home: Path) -> Iterator[None]:
    """Keep other commands from starting or restarting a running node during a block."""
    with contextlib.ExitStack() as stack:
        lock, seconds = Home(home).node_users / _LOCK, Timeouts.from_environment().node_settling
        with contextlib.suppress(OSError):
            stack.callback(wait_for_lock(lock, seconds))
        yield


def _lock_unless(
    stack: contextlib.ExitStack, lock: Path, seconds: float, unless: Callable[[], bool]
) -> bool:
    """Hold a lock until `stack` is closed; return False if the wait has ended without it."""
    with announcing_slow_start():
        for _ in attempts(seconds, 0):
            try:
                stack.callback(wait_for_lock(lock, _LOOK_INTERVAL))
            except TimeoutError:
                if unless():
                    break
            else:
                return True
    return False


def _has_others(folder: Path, own_filename: str) -> bool:
    """Return whether other processes are registered, and delete the files of those that ended."""
    for path in folder.glob("*.pid"):
        # The saved start time tells an ended command from a later process with its ID.
        # A process that unregisters deletes its file at any time, without the lock.
        with contextlib.suppress(FileNotFoundError):
            if path.read_text() != start_time(int(path.stem)):
                path.unlink()
    return any(path.name != own_filename for path in folder.glob("*.pid"))


_open_blocks: Counter[Path] = Counter()
"""The number of open `unregistering` blocks, by home."""
_open_blocks_lock = threading.Lock()


@contextlib.contextmanager
def unregistering(home: Path) -> Iterator[None]:
    """Unregister this process as a user of the node at the end of a block.

    This is for a process that lives on afterwards, such as a program that uses the Python API. Its
    registration would otherwise keep all other commands from restarting the node.
    """
    with _open_blocks_lock:
        _open_blocks[home] += 1
    try:
        yield
    finally:
        with _open_blocks_lock:
            _open_blocks[home] -= 1
            # A process has one file for all its blocks, which threads of the Python API may have
            # open at the same time.
            if not _open_blocks[home]:
                with contextlib.suppress(OSError):
                    (Home(home).node_users / f"{os.getpid()}.pid").unlink()
