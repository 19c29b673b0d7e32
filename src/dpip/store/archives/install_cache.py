"""What `dpip install` keeps of a wheel for later installs: its bytecode, and all the rest.

    WHEEL-PYTHON                the bytecode for one Python, in one compressed file
    prepared-v3/WHEEL-KEY/      a prepared wheel (`prepared_wheel.py`); 3 is its format
    prepared-v3/.tmp-…/         an entry that is being written, or being deleted

All of this is code, and no hash on an index vouches for it. So it is kept apart from the archives:
the node has no route to it, and it is in no backup and no bucket. Only this user on this machine
reads and writes it.

All of it can be made again. So an entry that cannot be read counts as missing, one that cannot be
written is dropped, and nobody takes a lock. An outage may make the archives precious, and compiling
takes longer than unpacking. So prepared wheels get only the space that the other two leave.
"""

from __future__ import annotations

import os
import shutil
import time
from contextlib import contextmanager, suppress
from hashlib import sha256
from typing import TYPE_CHECKING, NamedTuple

import msgspec
import zstandard

from dpip.base.files.cache_directory import write_without_sync
from dpip.base.system.files import make_private, user_id
from dpip.base.system.names import inside
from dpip.home import Home
from dpip.store.archives.prepared_wheel import (
    FORMAT,
    FilesChanged,
    PreparedWheel,
    compress,
    decompress,
    read_summary,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

BYTECODE_SHARE = 0.25
"""The part of the store's size limit that bytecode may take."""
ABANDONED_AFTER = 3600.0
"""Seconds after which an unfinished entry is taken for that of a command that was killed."""
_TEMPORARY = ".tmp-"
_BYTECODE_SUFFIX = ".v2"
"""The format of stored bytecode. `trim` deletes that of other versions of dpip."""
_DAMAGED = "damaged"
"""A file in an entry, by which `verify` keeps installs from using it."""


class CacheSize(NamedTuple):
    """Bytes. A file counts in full even if environments share it."""

    bytecode: int
    prepared: int


class _Entry(NamedTuple):
    used: float
    size: int
    path: Path


class InstallCache:
    """The bytecode and the prepared wheels in a home. Any thread and any process may use it.

    `wheel` is always the SHA-256 of a wheel; for bytecode, it may be that of its sources.
    `name` is that of a prepared wheel, from `entry_name`.
    """

    def __init__(self, home: Path) -> None:
        self._folder = Home(home).install_cache
        self.prepared_folder = self._folder / f"prepared-v{FORMAT}"

    # Bytecode

    def bytecode(self, wheel: str, python: str) -> dict[str, bytes]:
        """Return what `put_bytecode` has stored; nothing if that is missing or damaged.

        `python` is any text that tells one compiler from all others.
        """
        path = inside(self._folder, entry_name(wheel, python) + _BYTECODE_SUFFIX)
        try:
            data = decompress(path.read_bytes())
            name, files = msgspec.msgpack.decode(data, type=tuple[str, dict[str, bytes]])
        except (OSError, zstandard.ZstdError, msgspec.DecodeError, UnicodeDecodeError):
            return {}
        _note_use(path)
        return files if name == path.name else {}

    def put_bytecode(self, wheel: str, python: str, files: dict[str, bytes]) -> None:
        """Store the bytecode of a wheel, by the names of its sources."""
        path = inside(self._folder, entry_name(wheel, python) + _BYTECODE_SUFFIX)
        with suppress(OSError):
            self._folder.mkdir(0o700, exist_ok=True)
            write_without_sync(str(path), compress((path.name, files)), 0o600)

    # Prepared wheels

    def open_prepared(self) -> bool:
        """Create the folder for prepared wheels; return whether this user may use it."""
        try:
            for folder in (self._folder, self.prepared_folder):
                folder.mkdir(0o700, exist_ok=True)
                # With sudo, root may have the home of a user, who could have put anything there.
                if folder.stat().st_uid != user_id():
                    return False
                make_private(folder)
        except OSError:
            return False
        return True

    def prepared(self, name: str, *, with_hashes: bool = False) -> PreparedWheel | None:
        """Return a prepared wheel if it is kept. One that is found damaged is deleted."""
        path = inside(self.prepared_folder, name)
        if not os.path.lexists(path):
            return None
        with suppress(FilesChanged):
            if not os.path.lexists(path / _DAMAGED):
                prepared = PreparedWheel(str(path))
                if with_hashes:
                    prepared.verify(with_hashes=True)
                _note_use(path)
                return prepared
        self._delete(path)
        return None

    def add(self, name: str, folder: Path) -> None:
        """Make a temporary folder an entry. Raises OSError, as if another install was faster."""
        folder.rename(inside(self.prepared_folder, name))

    @contextmanager
    def temporary_folder(self) -> Iterator[Path]:
        """Yield an empty folder beside the entries. If it cannot be created, it is missing."""
        folder = self._temporary_name()
        try:
            with suppress(OSError):
                folder.mkdir()
            yield folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)

    def discard(self, name: str) -> None:
        """Delete a prepared wheel."""
        self._delete(inside(self.prepared_folder, name))

    def verify(
        self, is_wanted: Callable[[str], bool], *, with_hashes: bool, repair: bool
    ) -> Iterator[tuple[str, str]]:
        """Check the prepared wheels whose file names are wanted; yield each name and its damage.

        The damage is "" if there is none. A damaged entry is not used again, even without `repair`.
        """
        for _, _, path in self._prepared_entries():
            filename, damage = path.name, ""
            try:
                filename = read_summary(str(path)).filename
                if not is_wanted(filename):
                    continue
                PreparedWheel(str(path)).verify(with_hashes=with_hashes)
            except FilesChanged as error:
                if not path.exists():
                    continue  # The node has removed it meanwhile.
                damage = str(error)
                with suppress(OSError):
                    (path / _DAMAGED).touch()
                if repair:
                    self._delete(path)
            yield filename, damage

    def damaged(self) -> set[str]:
        """Return the names that `verify` has yielded with damage, if those entries still exist."""
        names = set()
        for mark in self.prepared_folder.glob(f"*/{_DAMAGED}"):
            try:
                names.add(read_summary(str(mark.parent)).filename)
            except FilesChanged:
                names.add(mark.parent.name)
        return names

    # The size limit

    def size(self) -> CacheSize:
        """Return the size of all entries."""
        kinds = self._bytecode_entries(), self._prepared_entries()
        return CacheSize(*(sum(entry.size for entry in entries) for entries in kinds))

    def trim(
        self,
        store_limit: int,
        archives_size: int,
        *,
        grace: float = ABANDONED_AFTER,
        dry_run: bool = False,
    ) -> CacheSize:
        """Delete the least recently used entries that do not fit; return the size of the others.

        Sizes are in bytes, and a limit of 0 is no limit. Unfinished entries go after `grace`
        seconds, and those of other versions of dpip at once.
        """
        limit = store_limit or float("inf")
        bytecode, old_bytecode = _fitting(self._bytecode_entries(), limit * BYTECODE_SHARE)
        room = limit - archives_size - bytecode
        prepared, old_prepared = _fitting(self._prepared_entries(), room)
        if not dry_run:
            for path in (*old_bytecode, *old_prepared, *self._expired(grace)):
                self._delete(path)
            for path in self._folder.glob("*"):
                if path.is_dir() and path != self.prepared_folder:
                    shutil.rmtree(path, ignore_errors=True)
                elif path.is_file() and _BYTECODE_SUFFIX not in path.suffixes:
                    self._delete(path)
        return CacheSize(bytecode, prepared)

    def clear(self) -> None:
        """Delete all entries. An install that reads one finds it whole or not at all."""
        for path in self._list():
            self._delete(path)
        shutil.rmtree(self._folder, ignore_errors=True)

    def _bytecode_entries(self) -> Iterator[_Entry]:
        for path in self._folder.glob(f"*{_BYTECODE_SUFFIX}*"):
            with suppress(OSError):
                if not path.is_dir():
                    status = path.stat()
                    yield _Entry(status.st_mtime, status.st_size, path)

    def _prepared_entries(self) -> Iterator[_Entry]:
        for path in self._list():
            if not path.name.startswith(_TEMPORARY):
                size = 0  # of one without a manifest, which `_expired` yields
                with suppress(FilesChanged):
                    size = read_summary(str(path)).size
                with suppress(OSError):
                    yield _Entry(path.stat().st_mtime, size, path)

    def _expired(self, grace: float) -> Iterator[Path]:
        """Yield what is of no more use, and has no size by which it would be removed."""
        for path in self._list():
            try:
                if path.name.startswith(_TEMPORARY):
                    if time.time() - path.stat().st_mtime >= grace:
                        yield path
                else:
                    read_summary(str(path))
            except (OSError, FilesChanged):
                yield path

    def _list(self) -> list[Path]:
        try:
            return list(self.prepared_folder.iterdir())
        except OSError:
            return []

    def _delete(self, path: Path) -> None:
        with suppress(OSError):
            if path.is_dir() and not path.is_symlink():
                # Renamed first, so that its name is free at once, even if this process is killed.
                shutil.rmtree(path.rename(self._temporary_name()), ignore_errors=True)
            else:
                path.unlink()

    def _temporary_name(self) -> Path:
        return self.prepared_folder / f"{_TEMPORARY}{os.urandom(8).hex()}"


def entry_name(wheel: str, key: str) -> str:
    """Return the name of an entry for a wheel. `key` says all else that its content depends on."""
    return f"{wheel}-{sha256(key.encode()).hexdigest()[:16]}"


def _note_use(path: Path) -> None:
    """Keep an entry from being the next one that `trim` deletes."""
    with suppress(OSError):
        os.utime(path)


def _fitting(entries: Iterator[_Entry], room: float) -> tuple[int, list[Path]]:
    """Return the size of the most recently used entries that fit, and the paths of the others."""
    kept, others = 0, []
    for _, size, path in sorted(entries, reverse=True):
        if kept + size <= room:
            kept += size
        else:
            others.append(path)
    return kept, others
