"""Local copies of the archives that a process has just sent to a bucket, or verified there.

A new archive is read three times in a row: to verify it, to serve it, and to add it to the block
store. With a copy, it crosses the network once. The copies are deleted after that third step, at
the next maintenance of the store. They only save traffic, so none of their errors is raised.
"""

from __future__ import annotations

import os
import secrets
import shutil
import threading
import weakref
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, BinaryIO, NamedTuple

from dpip.base.system.files import create, open_shared, remove

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

MAX_SIZE = 2 * 2**30
"""Bytes of all copies together. Beyond that, the oldest are deleted."""
MAX_COPIES = 10_000
FREE_SPACE = 2 * 2**30
"""Bytes that a copy must leave free on the disk, for downloads and databases."""
_SUFFIX = ".copy"


class _Copy(NamedTuple):
    path: Path
    size: int


class BucketCopies:
    """The copies of this process, in the scratch folder `folder`. Thread-safe."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._copies: dict[str, _Copy] = {}
        """By SHA-256, the oldest first."""
        self._size = 0
        self._lock = threading.Lock()
        weakref.finalize(self, _delete_all, self._copies)

    def link(self, source: Path, sha256: str, size: int) -> None:
        """Keep a verified file, which must not be changed any more."""
        with suppress(OSError):
            if self._has_room(size):
                os.link(source, path := self._new_path())
                self._add(sha256, _Copy(path, size))

    @contextmanager
    def collecting(self, sha256: str, size: int) -> Iterator[Callable[[bytes], None]]:
        """Yield a function that takes the bytes of an archive. The block must verify them.

        They are kept unless the block raises an error.
        """
        path = self._new_path()
        file: BinaryIO | None = None

        def write(data: bytes) -> None:
            if file is not None:
                with suppress(OSError):  # The copy is then too short, and is not kept.
                    file.write(data)

        with suppress(OSError):
            file = create(path, 0o600) if self._has_room(size) else None
        is_verified = False
        try:
            yield write
            is_verified = True
        finally:
            if file is not None:
                try:
                    file.close()
                    is_verified = is_verified and path.stat().st_size == size
                except OSError:
                    is_verified = False
                if is_verified:
                    self._add(sha256, _Copy(path, size))
                else:
                    _delete(path)

    def open(self, sha256: str) -> BinaryIO | None:
        """Open the copy of an archive; None if there is none."""
        with suppress(KeyError, OSError):
            return open_shared(self._copies[sha256].path)
        return None

    def clear(self) -> None:
        """Delete all copies, including those that a killed process has left."""
        with self._lock:
            self._copies.clear()
            self._size = 0
        for path in self._folder.glob(f"*{_SUFFIX}"):
            _delete(path)

    def _new_path(self) -> Path:
        return self._folder / f"{secrets.token_hex(16)}{_SUFFIX}"

    def _has_room(self, size: int) -> bool:
        return size <= min(MAX_SIZE, shutil.disk_usage(self._folder).free - FREE_SPACE)

    def _add(self, sha256: str, copy: _Copy) -> None:
        with self._lock:
            if sha256 in self._copies:
                self._drop(sha256)
            self._copies[sha256] = copy
            self._size += copy.size
            while self._size > MAX_SIZE or len(self._copies) > MAX_COPIES:
                self._drop(next(iter(self._copies)))

    def _drop(self, sha256: str) -> None:
        copy = self._copies.pop(sha256)
        self._size -= copy.size
        _delete(copy.path)


def _delete(path: Path) -> None:
    with suppress(OSError):
        remove(path)


def _delete_all(copies: dict[str, _Copy]) -> None:
    for copy in copies.values():
        _delete(copy.path)
