"""Finds the files that `dpip outdated` checks, and reads them again when they change."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from enum import IntEnum
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.files.cache_directory import state as file_state
from dpip.base.files.text import MAX_SIZE, text_of
from dpip.base.files.upwards import upwards
from dpip.cli.text import printable
from dpip.features.prefetch.reading.files import RemoteIncludes, files_of
from dpip.features.prefetch.reading.needs import LocalProject
from dpip.features.prefetch.reading.search import projects_in
from dpip.features.prefetch.reading.unread import is_never_read
from dpip.features.watch.locks import WatchedLock, read_locked
from dpip.features.watch.pins import unknown_kind
from dpip.projects import conda
from dpip.projects.files import ProjectFiles
from dpip.projects.reader import is_project
from dpip.projects.setuptools_files import DynamicProject
from dpip.projects.workspace import ProjectFolder
from dpip.tools import TOOLS, is_lock
from dpip.tools.files import PROJECT_FILE
from dpip.tools.pipenv import PIPENV

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.features.watch.answers import LockedRelease
    from dpip.settings import Settings

STANDARD_INPUT = Path("-")
_USUAL_NAME = "requirements.txt"
_SUBFOLDER = "requirements"
"""The folder of a project that is searched too, as for requirements/dev.txt."""


class _Rank(IntEnum):
    """The kinds of files. A pin in files of several kinds is reported only for the lowest rank."""

    LOCK = 1
    REQUIREMENTS = 2
    PROJECT = 3
    """A file such as pyproject.toml."""


def _project_folder() -> Path:
    """Return the nearest folder upwards that has a project; else the current one."""
    lock_names = [tool.lock_name for tool in TOOLS if tool.lock_format]
    for path in upwards(Path.cwd(), *lock_names, PROJECT_FILE, _USUAL_NAME):
        if os.path.isfile(path):  # noqa: PTH113 - unlike pathlib's, it raises no error
            return Path(os.path.relpath(path.parent))
    return Path()


def _files_of_project(root: Path) -> list[Path]:
    """Return the files that name packages in a project's own folders, lock files first."""
    folders = [root, Path()]
    with suppress(UsageError):  # An invalid file is reported when it is read.
        members = ProjectFolder(root, ProjectFiles()).member_folders
        folders += (Path(os.path.relpath(member)) for member in members)
    folders += [folder / _SUBFOLDER for folder in folders]
    # For a member of a workspace, this finds the lock file at the root.
    candidates = (project.path for project in projects_in(dict.fromkeys(folders)))
    # dpip cannot read a Pipfile that has no lock file. It is kept, and so reported as unreadable,
    # only if it may pin something.
    paths = [
        path for path in candidates if path.name != PIPENV.project_file or "==" in text_of(path)
    ]
    return sorted(paths, key=lambda path: (_rank(path), path.name != _USUAL_NAME))


def _rank(path: Path) -> _Rank:
    if is_lock(path.name):
        return _Rank.LOCK
    return _Rank.PROJECT if is_project(path) else _Rank.REQUIREMENTS


def _without_repeated_pins(locks: dict[Path, WatchedLock]) -> dict[Path, WatchedLock]:
    """Leave out the pins that a file of a lower `_Rank` has too, and the files that add nothing.

    `locks` must be sorted by rank. Requirements are often exported from a lock file, and that one
    is preferred because it also knows the index of each package.
    """
    first_ranks: dict[tuple[str, str], _Rank] = {}
    remaining = {}
    for path, lock in locks.items():
        rank = _rank(path)
        own_releases = []
        for release in lock.releases:
            first_rank = first_ranks.setdefault((release.name, release.version), rank)
            if first_rank == rank:
                own_releases.append(release)
        if own_releases or lock.has_unread_lines or is_lock(path.name):
            remaining[path] = lock._replace(releases=own_releases)
    return remaining


def _read_stream(stream: Path, location: str) -> bytes:
    """Return the bytes of standard input or of a pipe. Raises OSError and ValueError.

    `ProjectFiles` calls this with any `location` that is no regular file. Only the `stream` that
    the user has named is read, and none that it includes with `-r`.
    """
    if location != str(stream):
        raise ValueError("it is no regular file")
    if stream == STANDARD_INPUT:
        if sys.stdin is None:
            raise ValueError("it is closed")
        return sys.stdin.buffer.read(MAX_SIZE + 1)
    with stream.open("rb") as pipe:
        return pipe.read(MAX_SIZE + 1)


class WatchedFiles:
    """The files that the user has `named`, or else the project's own. Raises UsageError."""

    def __init__(self, named: Sequence[Path], config: Settings) -> None:
        self._are_named = bool(named)
        self._root = _project_folder()
        self.paths = list(dict.fromkeys(named)) or _files_of_project(self._root)
        self._config = config
        # A pipe can be read only once, so its bytes are kept for `reread`.
        self._read_stream = cache(_read_stream)
        self._states_when_read: dict[Path, object] = {}
        """The state of each file on the disk, with those that it includes, when it was read."""
        self._states_last_seen: dict[Path, object] = {}
        """The states of these files at the last call of `reread`."""
        self.locks = self._read()
        """The files that have something to check."""

    @property
    def releases(self) -> list[LockedRelease]:
        """The releases of all files, each once."""
        releases = (release for lock in self.locks.values() for release in lock.releases)
        return sorted(dict.fromkeys(releases), key=lambda release: release.name)

    @property
    def logins(self) -> dict[str, str]:
        """The URLs with credentials of the indexes of all files, by their roots."""
        return {root: url for lock in self.locks.values() for root, url in lock.logins.items()}

    def require_pins(self) -> None:
        """Raise UsageError if there is no file to check."""
        if self.locks:
            return
        raise UsageError(
            f"found no lock file and no pinned requirements for {self._root.resolve()}",
            hint="lock the project, or name a file with -r; to check an environment, run"
            " `pip freeze | dpip outdated -r -`",
        )

    def note_omissions(self) -> None:
        """Say in one line for each file what it has besides the pins that can be checked."""
        for path, lock in self.locks.items():
            if lock.omissions:
                line = f"note: not checked in {path}: {'; '.join(lock.omissions)}"
                sys.stderr.write(f"{printable(line)}\n")

    def reread(self) -> bool:
        """Read the files again if one has changed, and return whether one has.

        If a file has become invalid, as during a merge, its earlier contents stay.
        """
        states = _states_of(self._states_when_read)
        # Wait until two calls see the same states. A half-written file may look valid, and end in
        # `lamp==1` where `lamp==1.10` is meant.
        has_settled = states == self._states_last_seen
        self._states_last_seen = states
        if states == self._states_when_read or not has_settled:
            return False
        self._states_when_read = states
        try:
            self.locks = self._read()
        except UsageError as error:
            sys.stderr.write(f"warning: {error.message}; its earlier contents are watched\n")
        else:
            self.note_omissions()
        return True

    def _read(self) -> dict[Path, WatchedLock]:
        """Read all files, and note their states on the disk."""
        states_before = _states_of(self.paths)
        readers = {path: self._reader_of(path) for path in self.paths}
        locks = self._read_named(readers) if self._are_named else self._read_found(readers)
        included = (path for reader in readers.values() for path in reader.texts)
        # The states from before the reading win, so that `reread` notices a change during it.
        self._states_when_read = _states_of(included) | states_before
        return locks

    def _reader_of(self, path: Path) -> ProjectFiles:
        """Return what reads a file, and the files that it includes."""
        if conda.is_environment_file(path):
            project = LocalProject(path, Path(), is_named=self._are_named)
            return files_of(project, RemoteIncludes(offline=self._config.offline))
        if self._are_named and (path == STANDARD_INPUT or _is_pipe(path)):
            return ProjectFiles(read_other=partial(self._read_stream, path))
        return ProjectFiles()

    def _read_named(self, readers: dict[Path, ProjectFiles]) -> dict[Path, WatchedLock]:
        """Read the files that the user has named. Each must be a lock file, or pin something."""
        locks = {}
        for path, reader in readers.items():
            if is_never_read(path):
                raise unknown_kind(path)
            locks[path] = read_locked(path, reader, self._config, is_named=True)
            if not (locks[path].releases or is_lock(path.name)):
                raise UsageError(f"{path} pins no release", hint="lock it, and name the lock file")
        return locks

    def _read_found(self, readers: dict[Path, ProjectFiles]) -> dict[Path, WatchedLock]:
        """Read the project's files. An invalid one is only noted, so that the others are checked.

        Raises its UsageError if it is a lock file, or if no other file pins anything.
        """
        locks, errors = {}, []
        for path, reader in readers.items():
            try:
                locks[path] = read_locked(path, reader, self._config, is_named=False)
            except DynamicProject:
                continue  # Only a build would tell its requirements, so it is no pinned file.
            except UsageError as error:
                if is_lock(path.name):
                    raise
                errors.append(error)
                locks[path] = WatchedLock(
                    releases=[],
                    logins={},
                    indirect=set(),
                    omissions=[error.message],
                    has_unread_lines=True,
                )
        if errors and not any(lock.releases for lock in locks.values()):
            raise errors[0]
        return _without_repeated_pins(locks)


def _states_of(paths: Iterable[Path]) -> dict[Path, object]:
    """Return for each file a value that changes when the file does."""
    return {path: file_state(str(path)) for path in paths}


def _is_pipe(path: Path) -> bool:
    with suppress(OSError):
        return path.is_fifo()
    return False
