"""The home directory: creation, permissions, and errors of its file system."""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from typing import TYPE_CHECKING

from dpip.errors import DiskFull, DpipError, HomeNotWritable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

OTHERS = 0o077
GITIGNORE = ".gitignore"
ENTRIES = frozenset(
    {
        *("archives", "blocks", "builds", "catalog", "config", "indexes", "ipns", "keys", "koi"),
        *("kubo", "mirror", "node", "owner", "private", "refresh", "reserve", "resolve"),
        *("extra-indexes", "setup.json", "tools", "upstream", "verify"),
        "guard",
        *("fleet", "lan-hint"),
        GITIGNORE,
        "lost+found",  # a disk of its own
    }
)
"""Names of all files in a home, whole or up to the first dot. Add new ones here."""


def prepare(home: Path) -> None:
    """Create a home that only its owner can access and git ignores, or make an existing one so.

    A directory that has other files too, or is shared like /tmp, does not change. Raises
    HomeNotWritable.
    """
    try:
        home.parent.mkdir(parents=True, exist_ok=True)
        home.mkdir(mode=0o700, exist_ok=True)
        mode = stat.S_IMODE(home.stat().st_mode)
        if mode & stat.S_ISVTX or (not mode & OTHERS and (home / GITIGNORE).exists()):
            return
        if all({entry.name, entry.name.partition(".")[0]} & ENTRIES for entry in home.iterdir()):
            _restrict(home, mode)
            _hide_from_git(home)
    except OSError as error:
        raise HomeNotWritable(f"cannot write {home}: {error.strerror or error}") from None


def protect(file: Path) -> None:
    """Create a file that only its owner can read, or restrict an existing one.

    Errors are ignored: opening the file will report them.
    """
    with contextlib.suppress(OSError):
        # An existing database is not opened, because closing it would release SQLite's locks.
        os.close(os.open(file, os.O_CREAT | os.O_EXCL, 0o600))
    with contextlib.suppress(OSError):
        _restrict(file, stat.S_IMODE(file.stat().st_mode))


@contextlib.contextmanager
def disk_errors(where: Path) -> Iterator[None]:
    """Raise DiskFull or HomeNotWritable where the file system refuses something."""
    try:
        yield
    except OSError as error:
        raise from_os(error, where) from None


def from_os(error: OSError, where: Path) -> DpipError:
    """Convert an error of the file system."""
    if error.errno in {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}:
        return DiskFull(f"no space left in {where}")
    return HomeNotWritable(f"cannot write {where}: {error.strerror or error}")


def _hide_from_git(home: Path) -> None:
    """Keep the keys out of commits, in case the home is inside a repository.

    There is no CACHEDIR.TAG: backup programs would then skip keys and private packages.
    """
    path = home / GITIGNORE
    try:
        with path.open("x") as file:
            file.write("# A home of dpip: it contains private keys.\n*\n")
    except FileExistsError:
        return
    except OSError:
        # The disk is full or read-only. An empty file would prevent the next attempt.
        with contextlib.suppress(OSError):
            path.unlink()


def _restrict(path: Path, mode: int) -> None:
    # It may belong to another user, or be on a read-only disk.
    with contextlib.suppress(OSError):
        if mode & OTHERS:
            path.chmod(mode & ~OTHERS)
