"""Back up a home to a tar file while the node is running, and restore it.

Databases are copied with SQLite's backup API; all other files are immutable or append-only. The
databases are copied first, so every file that they refer to already exists and is copied later. If
a file disappears in between (compaction, eviction), the backup starts again. Partial downloads,
logs and files of the running process are left out.
"""

from __future__ import annotations

import io
import sqlite3
import tarfile
import tempfile
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base import output
from dpip.base.errors import DpipError, HomeTooOld
from dpip.base.unpack import unpack_tar
from dpip.home import Home, belongs_to_process, from_os
from dpip.store.restores import note_restore
from dpip.store.sqlite import from_sqlite
from dpip.store.state import State

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

DATABASES = (".db", ".sqlite", ".sqlite3")
LEFT_OUT = (Home.partial_downloads, Home.reserve, Home.bytecode)
PACKAGES = (Home.catalog, Home.archives, Home.blocks, Home.state, Home.state_mark)
"""The parts of a home with packages, and the state that says which are private or blocked.

Keys and settings are in none of them, and tokens are deleted from the copy.
"""
TRIES = 5


class BackupFailed(DpipError):
    """The home could not be copied consistently, or the file is not a backup."""

    slug = "backup-failed"


class HomeNotEmpty(DpipError):
    """A backup can only be restored into an empty home, so that nothing is overwritten."""

    slug = "home-not-empty"
    default_hint = "choose another directory with --home, or move this one away"


@dataclass(frozen=True, slots=True)
class CopySummary:
    """Number and total size of the copied files, before compression."""

    files: int
    size: int


def backup(
    home: Path,
    target: Path,
    *,
    packages_only: bool = False,
    progress: Callable[[int, int, str], object] = lambda *_: None,
) -> CopySummary:
    """Write a backup of the home to `target`, atomically; the node may be running.

    Only its owner can read it. It contains private keys, tokens and settings, except with
    `packages_only`. `progress` gets the total and the copied bytes, and the name of a file.
    Raises BackupFailed, DiskFull, OutputNotWritable and the errors of `State`.
    """
    if not home.is_dir():
        raise BackupFailed(f"home directory not found: {home}")
    if target.resolve().is_relative_to(home.resolve()):
        raise BackupFailed(f"{target} is inside the home", hint="choose another directory")
    if target.is_dir():
        raise BackupFailed(f"{target} is a directory", hint="specify a file name")
    if Home(home).has_state():
        State(home).close()  # a home without its state must not replace a good backup
    output.check(target)
    for _ in range(1 if output.is_stream(target) else TRIES):
        try:
            return _write(home, target, PACKAGES if packages_only else (Path(),), progress)
        except FileNotFoundError:
            continue  # a pack or an archive was moved during the copy
        except BrokenPipeError:
            raise
        except OSError as error:
            raise from_os(error, target) from None
    raise BackupFailed("the home changed during the backup", hint="try again when it is less busy")


def restore(
    source: Path, home: Path, progress: Callable[[int, int, str], object] = lambda *_: None
) -> CopySummary:
    """Create a home from a backup. Raises HomeNotEmpty, BackupFailed, DiskFull."""
    if not source.is_file():
        raise BackupFailed(f"file not found: {source}")
    if home.exists() and any(home.iterdir()):
        raise HomeNotEmpty(f"{home} is not empty")
    try:
        home.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=home.parent, prefix=".restoring-") as folder:
            into = Path(folder) / "home"
            into.mkdir(mode=0o700)
            with _WatchedFile(io.FileIO(source)) as file, tarfile.open(fileobj=file) as archive:
                members = [member for member in archive if member.isfile()]
                file.on_read = partial(_report, progress, source.stat().st_size, 0, source.name)
                unpack_tar(archive, into, members)
            if Home(into).state.exists():
                with suppress(HomeTooOld), closing(State(into)) as state:
                    note_restore(state, None)
            if home.exists():
                home.rmdir()
            into.rename(home)
    except (tarfile.TarError, EOFError) as error:
        # tarfile appends the errors of all formats that it tried, one per line.
        reason = str(error).partition(":\n")[0]
        raise BackupFailed(f"{source} is not a backup: {reason}") from None
    except OSError as error:
        raise from_os(error, home) from None
    return CopySummary(len(members), sum(member.size for member in members))


class _WatchedFile(io.BufferedReader):
    """A file that tells `on_read` its position: tarfile copies a large member in one call."""

    on_read: Callable[[int], object] | None = None

    def read(self, size: int | None = -1, /) -> bytes:
        data = super().read(size)
        if self.on_read is not None:
            self.on_read(self.tell())
        return data


def _report(
    progress: Callable[[int, int, str], object], total: int, before: int, name: str, position: int
) -> None:
    progress(total, min(total, before + position), name)


def _write(
    home: Path, target: Path, parts: tuple[Path, ...], progress: Callable[[int, int, str], object]
) -> CopySummary:
    files = size = 0
    total = _estimate(home, parts)
    with (
        output.OutputFile(target, private=True) as file,
        tarfile.open(fileobj=file, mode="w|", dereference=True) as archive,
    ):
        for path, name in _files(home, parts):
            member = archive.gettarinfo(path, name)
            member.mode &= 0o700
            total = max(total, size + member.size)
            with _WatchedFile(io.FileIO(path)) as content:
                content.on_read = partial(_report, progress, total, size, Path(name).name)
                archive.addfile(member, content)
            files, size = files + 1, size + path.stat().st_size
    return CopySummary(files, size)


def _estimate(home: Path, parts: tuple[Path, ...]) -> int:
    """Return the bytes to copy, if the node changes nothing meanwhile."""
    total = 0
    for name in _names(home, parts):
        if name.endswith(DATABASES) or not _is_excluded(name):
            with suppress(OSError):
                total += (home / name).stat().st_size
    return total


def _files(home: Path, parts: tuple[Path, ...]) -> Iterator[tuple[Path, str]]:
    """Yield (path, name in the archive): a snapshot of each database, then all other files."""
    with tempfile.TemporaryDirectory(prefix="dpip-backup-") as folder:
        for name in _names(home, parts):
            if name.endswith(DATABASES) and ".damaged" not in name:
                snapshot = Path(folder) / "snapshot"
                drop_tokens = parts == PACKAGES and Path(name) == Home.state
                _snapshot(home / name, snapshot, drop_tokens=drop_tokens)
                yield snapshot, name
                snapshot.unlink()
    # Listed only now, so that every file that the snapshots refer to is included.
    for name in _names(home, parts):
        if (home / name).is_file() and not _is_excluded(name):
            yield home / name, name


def _names(home: Path, parts: tuple[Path, ...]) -> list[str]:
    """Return the files in some parts of a home, by their names in the archive; sorted."""
    paths = sorted(path.relative_to(home) for path in _walk(home))
    return [path.as_posix() for path in paths if any(map(path.is_relative_to, parts))]


def _walk(folder: Path, above: tuple[Path, ...] = ()) -> Iterator[Path]:
    """Yield all files, also behind symbolic links: a part of a home may be on another disk."""
    real = folder.resolve()
    if any(each.is_relative_to(real) for each in above):
        return  # a loop
    # The node removes folders, and only root can read a disk's lost+found.
    with suppress(FileNotFoundError, PermissionError):
        for path in folder.iterdir():
            if path.is_dir():
                yield from _walk(path, (*above, real))
            elif path.is_file():
                yield path


def _snapshot(database: Path, into: Path, *, drop_tokens: bool) -> None:
    try:
        with closing(sqlite3.connect(database)) as source, closing(sqlite3.connect(into)) as copy:
            source.backup(copy)
            if drop_tokens:
                copy.executescript("DELETE FROM tokens; VACUUM;")
    except sqlite3.Error as error:
        raise from_sqlite(error, database) from None


def _is_excluded(name: str) -> bool:
    database = name.endswith((*DATABASES, "-wal", "-shm", "-journal"))
    left_out = any(map(Path(name).is_relative_to, LEFT_OUT)) or belongs_to_process(Path(name))
    return database or ".damaged" in name or left_out
