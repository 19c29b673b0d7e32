"""Locks between processes, which end with their holder."""

from __future__ import annotations

import contextlib
import os
import sys
from typing import TYPE_CHECKING

if sys.platform != "win32":
    import fcntl

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path


def try_lock(path: Path) -> Callable[[], None]:
    """Lock a file and return the function that releases it. Raises TimeoutError if it is held."""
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
            try_lock(path)()
    except OSError as error:
        return isinstance(error, TimeoutError)
    return False


@contextlib.contextmanager
def writing(path: Path) -> Iterator[None]:
    """Wait until no other process or thread writes a file. The holder may rename or delete it.

    The file may be created empty. Nothing is locked on a file system without locks.
    """
    if sys.platform == "win32":
        # There, a lock on the file itself would keep its holder from writing and renaming it.
        from filelock import FileLock

        with FileLock(f"{path}.lock"):
            yield
    else:
        while True:
            with open(path, "ab", opener=_open_no_link) as file:
                try:
                    fcntl.flock(file, fcntl.LOCK_EX)
                    if not os.path.samestat(os.fstat(file.fileno()), path.stat()):
                        continue
                except FileNotFoundError:
                    continue  # as above: the previous holder has renamed or deleted it
                except OSError:
                    pass
                yield
                return


def _open_no_link(path: str, flags: int) -> int:
    """A link that has come with a repository could otherwise create a file anywhere."""
    return os.open(path, flags | getattr(os, "O_NOFOLLOW", 0), 0o666)
