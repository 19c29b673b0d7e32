"""Locks between processes, which end with their holder."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from typing import TYPE_CHECKING

from dpip.base.system.folders import ensure_folder

if sys.platform != "win32":
    import fcntl

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path


_FOLDER_ATTEMPTS = 100
_own: set[Path] = set()
"""The files that this process has locked with `try_lock`."""


def try_lock(path: Path) -> Callable[[], None]:
    """Lock a file and return the function that releases it. Raises TimeoutError if it is held."""
    unlock = _lock(path)
    _own.add(path)

    def release() -> None:
        _own.discard(path)
        unlock()

    return release


def wait_for_lock(lock: Path, seconds: float) -> Callable[[], None]:
    """Take a lock, and return what releases it. Raises TimeoutError and other kinds of OSError."""
    for _ in attempts(seconds, 0.01):
        with contextlib.suppress(TimeoutError):
            return try_lock(lock)
    raise TimeoutError(lock)


def attempts(seconds: float, interval: float) -> Iterator[None]:
    """Yield at once, and again after each interval, until the seconds have passed."""
    deadline = time.monotonic() + seconds
    yield
    while time.monotonic() <= deadline:
        time.sleep(interval)
        yield


def _lock(path: Path) -> Callable[[], None]:
    if sys.platform != "win32":
        file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            # filelock tells a held lock from a file system without locks.
            os.close(file)
        else:
            return lambda: os.close(file)
    from filelock import FileLock  # it would cost each node 20 ms and 0.7 MB

    lock = FileLock(path, timeout=0, thread_local=False)
    lock.acquire()
    return lock.release


def is_held(path: Path) -> bool:
    """Return whether somebody has locked a file with `try_lock`."""
    try:
        if path.exists():
            _lock(path)()
    except OSError as error:
        return isinstance(error, TimeoutError)
    return False


def is_held_by_other(path: Path) -> bool:
    """Return whether another process has locked a file with `try_lock`."""
    return path not in _own and is_held(path)


@contextlib.contextmanager
def writing(path: Path, *, delete_if_empty: bool = False) -> Iterator[None]:
    """Wait until no other process or thread writes a file.

    The lock is on the file, and not on its name. So the holder may rename or delete the file, but
    only as its last step: from then on, the path belongs to the next writer.

    The file may be created empty. With `delete_if_empty`, it is deleted at the end if it is still
    there, and empty. Nothing is locked on a file system without locks.
    """
    if sys.platform == "win32":
        # There, a lock on the file itself would keep its holder from writing and renaming it.
        from filelock import FileLock

        with FileLock(f"{path}.lock"):
            try:
                yield
            finally:
                with contextlib.suppress(OSError):
                    if delete_if_empty and path.stat().st_size == 0:
                        path.unlink()
    else:
        while True:
            with open(path, "ab", opener=_open_no_link) as file:
                try:
                    fcntl.flock(file, fcntl.LOCK_EX)
                    if not _is_at(file.fileno(), path):
                        continue  # The previous holder has renamed or deleted it.
                except OSError:
                    pass
                try:
                    yield
                finally:
                    with contextlib.suppress(OSError):
                        is_unwanted = delete_if_empty and os.fstat(file.fileno()).st_size == 0
                        if is_unwanted and _is_at(file.fileno(), path):
                            path.unlink()
                return


@contextlib.contextmanager
def writing_folder(folder: Path, lock_name: str) -> Iterator[None]:
    """Create a folder, and wait until nobody else writes there. A new one goes if it stays empty.

    The lock is a file in the folder, which is deleted at the end.
    """
    with contextlib.ExitStack() as stack:
        for attempts_left in reversed(range(_FOLDER_ATTEMPTS)):
            try:
                stack.enter_context(ensure_folder(folder))
                stack.enter_context(writing(folder / lock_name, delete_if_empty=True))
                break
            except (FileNotFoundError, NotADirectoryError):
                # Another writer may have made the folder, and have just removed it again.
                if not attempts_left:
                    raise
        yield


def _is_at(descriptor: int, path: Path) -> bool:
    """Return whether a path still names an open file."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False


def _open_no_link(path: str, flags: int) -> int:
    """A link that has come with a repository could otherwise create a file anywhere."""
    return os.open(path, flags | getattr(os, "O_NOFOLLOW", 0), 0o666)
