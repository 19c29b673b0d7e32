"""Makes an install all or nothing: files are prepared in a staging folder, and then renamed.

`fast_path.py` opens a transaction with `staging`, which creates `.dpip-staging` in the destination.

Nothing is deleted or overwritten while an install is under way. Old files are moved into the
staging folder, and new ones out of it. Each move is written to a journal before it is made, and
deleting the journal completes the install. Whoever finds a journal undoes its moves, the last one
first: the same command after an error or a signal, and the next command after a kill.

Each move has a path of its own in the staging folder, and whether that path exists tells whether
the move has been made. So the undoing can itself be interrupted and begun again.

After dpip was killed, pip or uv may install packages that depend on what dpip had installed so far,
or uninstall one of those. A full rollback would destroy their work. So the journal also lists the
packages that dpip expects. If the repair finds that another installer has changed the set of
packages, it rolls back only the package that dpip had not finished.
Likewise, another installer may have added files to a folder that dpip has created, such as `bin`.
The repair then removes only dpip's own files from that folder.

The journal has one JSON list on each line. Paths are relative to the destination.

    ["site", PATH]                  a folder with .dist-info folders
    ["known", DIGEST, …]            the RECORD files that were there
    ["new", STAGED, DIGEST]         a RECORD file that was to be installed
    ["package", NAME]               the next moves replace this package; without a name, it is done
    ["remove", STAGED, PATH]        PATH is moved to STAGED
    ["add", STAGED, PATH, FILE, …]  STAGED is moved to PATH; a folder has these files in it

In an upgrade of `lamp`, the moves look like this. Those of the .dist-info folders are left out.

    ["package", "lamp"]
    ["remove", ".dpip-staging/old-1", "lib/lamp"]
    ["add", ".dpip-staging/5f3a9c01/lib/lamp", "lib/lamp", "__init__.py", "bulb.py"]
    ["package"]
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import json
import os
import re
import shutil
import site
import stat
import sys
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.files.digest import hash_of
from dpip.base.system.files import inherited_ownership
from dpip.base.system.locks import is_held, writing_folder
from dpip.base.system.places import environment_of
from dpip.base.system.users import can_others_write
from dpip.client.environments.target_environment import STAGING_FOLDER, is_ours
from dpip.client.environments.tracked_files import GitCheckFailed, is_tracked
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.features.install.placing.signals import Stopped
from dpip.simple.names import normalize
from dpip.tools.calls import PIP_PROGRAMS, possible_values

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

JOURNAL = f"{STAGING_FOLDER}/journal"
_LOCK = f"{STAGING_FOLDER}.lock"
_RESERVE = f"{STAGING_FOLDER}/reserve"
"""A filler file. A rollback deletes it first to free space: on a full disk, renames can fail."""
_RESERVE_BYTES = 2**18


class RepairFailed(DpipError):
    """An install was interrupted, and the old versions could not be put back."""

    slug = "repair-failed"
    default_hint = (
        "remove the cause and run `dpip install` again; or delete the folder .dpip-staging there,"
        " and install with --force-reinstall"
    )


class _Move(NamedTuple):
    """An entry "add" or "remove" of the journal."""

    kind: str
    staged: Path
    path: Path
    files: frozenset[str]
    """If a folder is added, the files in it, relative to that folder. Otherwise empty."""


class FileTransaction:
    """The changes of one command below the real path `root`. Raises FallbackToPip and OSError."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.folder = root / STAGING_FOLDER
        self._numbers = itertools.count()

    def begin_journal(self, sites: Sequence[Path], staged_sites: Iterable[Path]) -> None:
        """Begin the journal with the packages that dpip knows of, so a repair can spot any others.

        `sites` are the destination's folders with .dist-info folders, and `staged_sites` are the
        staged folders with those of the new packages.
        """
        if not all(folder.is_relative_to(self.root) for folder in sites):
            raise FallbackToPip(f"the folder for packages is a link out of {self.root}")
        # The bytes are random, so that they take up space on a compressing file system too.
        (self.root / _RESERVE).write_bytes(os.urandom(_RESERVE_BYTES))
        entries = [["site", self._relative(folder)] for folder in sites]
        entries.append(["known", *_records_in(sites).values()])
        for record, digest in _records_in(staged_sites).items():
            entries.append(["new", self._relative(record), digest])
        self._write(entries)

    @contextlib.contextmanager
    def package(self, name: str) -> Iterator[None]:
        """Mark the changes in a block as those for one project."""
        self._write([["package", name]])
        yield
        self._write([["package"]])

    def remove(self, paths: Iterable[Path]) -> None:
        """Remove files and folders."""
        # The .dist-info goes first, so that a package which lacks files never counts as installed.
        moves = [
            (self.folder / f"old-{next(self._numbers)}", path)
            for path in sorted(paths, key=lambda path: ".dist-info" not in str(path))
        ]
        self._write_moves("remove", moves)
        for staged, path in moves:
            _move(path, staged)

    def add(self, tree: Path) -> None:
        """Merge the contents of a staged folder into the root. Its files replace existing ones."""
        # The .dist-info comes last, because it makes the package count as installed.
        moves = self._plan_moves(tree, self.root)
        self.replace(sorted(moves, key=lambda move: move[0].suffix == ".dist-info"))

    def replace(self, moves: Sequence[tuple[Path, Path]]) -> None:
        """Make each move `(staged, path)`, after removing whatever is at `path`."""
        for parent in {path.parent for _, path in moves}:
            self.check_ownership(parent)
        self.remove(path for _, path in moves if os.path.lexists(path))
        self._write_moves("add", moves)
        for staged, path in moves:
            staged.rename(path)

    def check_ownership(self, folder: Path) -> None:
        """Check that a new file in `folder` would get the group and permissions of a staged one.

        A file inherits them from the folder in which it is created, and keeps them in a move.
        """
        if inherited_ownership(folder) != inherited_ownership(self.folder):
            raise FallbackToPip(f"files in {folder} get another group or other permissions")

    def _plan_moves(self, tree: Path, folder: Path) -> Iterator[tuple[Path, Path]]:
        """Yield the files of a tree, and whole folders where they are new, each with its target."""
        for staged in tree.iterdir():
            path = folder / staged.name
            if staged.is_dir() and path.is_dir():
                # Follow a link to a folder, such as /usr/local/man in a Docker image, or lib64 in a
                # virtual environment.
                yield from self._plan_moves(staged, path.resolve() if path.is_symlink() else path)
            elif not os.path.lexists(path) or (staged.is_file() and path.is_file()):
                yield staged, path
            else:
                raise FallbackToPip(f"{path} would be replaced by another kind of file")

    def _write_moves(self, kind: str, moves: Sequence[tuple[Path, Path]]) -> None:
        entries = []
        for staged, path in moves:
            if not _may_change(path, self.root):
                raise FallbackToPip(f"dpip does not write to {path}")
            files = _files_in(staged) if kind == "add" else ()
            entries.append([kind, self._relative(staged), self._relative(path), *files])
        self._write(entries)

    def _write(self, entries: Sequence[list[str]]) -> None:
        with (self.root / JOURNAL).open("a", encoding="ascii") as journal:
            journal.writelines(f"{json.dumps(entry)}\n" for entry in entries)

    def _relative(self, path: Path) -> str:
        return str(path.relative_to(self.root))


@contextlib.contextmanager
def staging(target: Path, *, is_environment: bool = True) -> Iterator[FileTransaction]:
    """Yield a transaction, which is undone if the block fails. Raises RepairFailed and OSError.

    Another command of dpip for the same folder waits until the block ends.

    Whoever can write to `target` can replace the journal, and so have files moved wherever this
    user may write. In an environment they could run code as this user anyway. For any other such
    folder, as with `--target /tmp`, this raises FallbackToPip.
    """
    root = target.resolve()
    with writing_folder(root, _LOCK):
        if not is_environment and can_others_write(root):
            raise FallbackToPip(f"other users can write to {target}")
        _refuse_planted_journal(root)
        try:
            if _roll_back(root):
                sys.stderr.write(f"dpip: repaired {target} after an interrupted install\n")
            (root / STAGING_FOLDER).mkdir()
            yield FileTransaction(root)
            (root / JOURNAL).unlink(missing_ok=True)
        finally:
            try:
                _roll_back(root)
            except Stopped:
                # A signal has interrupted it. Later ones are ignored (`signals.py`).
                _roll_back(root)
                raise


def repair(argv: Sequence[str], environ: Mapping[str, str]) -> bool:
    """Undo killed installs wherever `PYTHON -m pip install …` may work; return whether any were.

    Raises RepairFailed.
    """
    roots = dict.fromkeys(_possible_targets(argv, environ), False)
    roots |= dict.fromkeys(_possible_environments(argv), True)
    # The Pythons of Debian and Fedora are in /usr, and install into /usr/local.
    roots |= {root / "local": is_environment for root, is_environment in roots.items()}
    # If the lock is held, the staging folder belongs to an install that is still running.
    damaged = [
        root
        for root in roots
        if os.access(root / STAGING_FOLDER, os.W_OK) and not is_held(root / _LOCK)
    ]
    for root in damaged:
        # `staging` repairs before it begins a transaction. That transaction stays empty here, so
        # an OSError from it does not matter.
        with contextlib.suppress(OSError, FallbackToPip), staging(root, is_environment=roots[root]):
            pass
    return bool(damaged)


def _possible_environments(argv: Sequence[str]) -> list[Path]:
    """Return the environments into which `PYTHON -m pip install …` might install.

    They are guessed, and Python is not asked, because its pip may be what needs the repair.
    """
    roots = []
    # `--python` replaces the Python that runs pip. It may name a program or an environment.
    pythons = possible_values(argv, PIP_PROGRAMS, "python") or [argv[0]]
    for python in map(Path, pythons):
        environment = python if python.is_dir() else environment_of(python)
        roots.append(environment)
        if not (environment / "pyvenv.cfg").exists():
            roots += [environment_of(python.resolve()), Path(site.getuserbase())]
    return roots


def _possible_targets(argv: Sequence[str], environ: Mapping[str, str]) -> list[Path]:
    """Return the folders of `--target` and `--prefix`."""
    variables = filter(None, map(environ.get, ("PIP_TARGET", "PIP_PREFIX")))
    return list(map(Path, (*possible_values(argv, PIP_PROGRAMS, "target", "prefix"), *variables)))


def _refuse_planted_journal(root: Path) -> None:
    """Raise RepairFailed if a journal may have been put there by somebody other than the user.

    Undoing a journal moves files into the destination. So a forged one, for example in a cloned
    repository, could replace any file there.
    """
    if not (root / JOURNAL).is_file():
        return
    folder = root / STAGING_FOLDER
    try:
        is_planted = folder.is_symlink() or not is_ours(folder) or is_tracked(folder)
    except GitCheckFailed as error:
        raise RepairFailed(error.message) from None
    if is_planted:
        raise RepairFailed(f"{folder} is a link, belongs to another user, or is tracked by git")


def _roll_back(root: Path) -> bool:
    """Undo the journal, and delete the staging folder. Returns whether there was a journal."""
    has_journal = (root / JOURNAL).is_file()
    if has_journal:
        try:
            moves = _moves_to_undo(root)
            (root / _RESERVE).unlink(missing_ok=True)
            for move in reversed(moves):
                _undo(move, root)
            (root / JOURNAL).unlink()
        except (OSError, ValueError, TypeError) as error:
            raise RepairFailed(f"cannot undo an interrupted install in {root}: {error}") from None
    _discard(root / STAGING_FOLDER)
    return has_journal


def _discard(folder: Path) -> None:
    """Delete the staging folder, or at least free its name for the next install."""
    shutil.rmtree(folder, ignore_errors=True)
    with contextlib.suppress(OSError):
        if folder.exists():
            # The user cannot delete everything: an old version may have bytecode written by root.
            rest = folder.rename(f"{folder}-{os.urandom(4).hex()}")
            sys.stderr.write(f"dpip: warning: cannot delete {rest}, which is no longer needed\n")


def _moves_to_undo(root: Path) -> list[_Move]:
    """Read the journal, and return the moves that can be undone without harming later installs."""
    sites = []
    known_digests = set()
    moves: list[_Move] = []
    unfinished_package = ""
    first_unfinished_move = 0
    # The text after the last newline is empty, or an entry that was cut off before its move.
    *lines, _incomplete = (root / JOURNAL).read_text("ascii").split("\n")
    for kind, *values in map(json.loads, lines):
        if kind == "site":
            sites.append(root.joinpath(*values))
        elif kind == "known":
            known_digests.update(values)
        elif kind == "new":
            # In a conda environment, pip writes the same RECORD. So dpip's must have been moved.
            staged, digest = values
            if not os.path.lexists(root / staged):
                known_digests.add(digest)
        elif kind == "package":
            # ["package", NAME] begins the moves of a package, and ["package"] ends them.
            unfinished_package = values[0] if values else ""
            first_unfinished_move = len(moves)
        else:
            staged, path, *files = values
            moves.append(_Move(kind, root / staged, root / path, frozenset(files)))
    unknown = (path for path, digest in _records_in(sites).items() if digest not in known_digests)
    changed_by_others = {_project_of(record.parent) for record in unknown}
    changed_by_others |= {_project_of(move.path) for move in moves if _is_uninstalled(move)}
    if not changed_by_others:
        return moves
    # Another installer has run since. Only the unfinished package is put back, unless that
    # installer has replaced or removed it.
    if unfinished_package and unfinished_package not in changed_by_others:
        return moves[first_unfinished_move:]
    return []


def _is_uninstalled(move: _Move) -> bool:
    """Return whether a move has added a .dist-info folder that somebody else has removed since."""
    if move.kind != "add" or move.path.suffix != ".dist-info":
        return False
    # The staged path exists before the move is made, and again after it has been undone.
    return not os.path.lexists(move.staged) and not os.path.lexists(move.path)


def _project_of(dist_info: Path) -> str:
    return normalize(dist_info.name.partition("-")[0])


def _records_in(sites: Iterable[Path]) -> dict[Path, str]:
    """Return a digest of the RECORD of each package in `sites`, by its path.

    RECORD has the hash of the INSTALLER file, so the digest changes even if another installer has
    only reinstalled the same version.
    """
    records = (path for folder in sites for path in folder.glob("*.dist-info/RECORD"))
    return {path: hash_of(path) for path in records}


def _undo(move: _Move, root: Path) -> None:
    """Reverse a move, unless it was never made or has been reversed already.

    A "remove" is in effect if its staged path exists, and an "add" if its staged path does not.
    """
    kind, staged, path, files = move
    # The journal may be forged, for example if it came in a project's tarball. So its paths are
    # validated again.
    staged = Path(os.path.normpath(staged.parent.resolve() / staged.name))
    path = Path(os.path.normpath(path.parent.resolve() / path.name))
    if root / STAGING_FOLDER not in staged.parents or not _may_change(path, root):
        raise ValueError(f"its journal names {path}")
    if kind == "remove" and os.path.lexists(staged):
        path.parent.mkdir(parents=True, exist_ok=True)
        _move(staged, path)
    elif kind == "add" and not os.path.lexists(staged):
        _undo_add(path, staged, files)


def _undo_add(path: Path, staged: Path, files: frozenset[str]) -> None:
    """Undo an "add": remove the file or folder `path`, except for files that others have put in it.

    `files` lists what dpip has added. Afterwards `staged` exists, which marks the move as undone.
    """
    present = set(_files_in(path))
    # Bytecode that Python has written since for one of dpip's modules is removed with that module.
    ours = {name for name in present if name in files or _source_of(name) in files}
    # If nobody has added files, one rename removes everything. That includes a `path` which is a
    # single file: both sets are empty then.
    if ours == present and _try_rename(path, staged):
        return
    for name in ours:
        (path / name).unlink()
    folders = {path / parent for name in (*files, *ours) for parent in Path(name).parents}
    for folder, _, _ in os.walk(path, topdown=False):
        if Path(folder) in folders:
            with contextlib.suppress(OSError):  # It is not empty.
                Path(folder).rmdir()
    staged.mkdir()


def _try_rename(path: Path, staged: Path) -> bool:
    """Rename `path` to `staged`. Return False if its files have to be deleted one by one."""
    try:
        path.rename(staged)
    except OSError as error:
        # EXDEV: a container cannot rename a folder from a lower layer of its image.
        # ENOENT: somebody has removed the folder already.
        if error.errno not in {errno.EXDEV, errno.ENOENT} or path.is_symlink():
            raise
        return False
    return True


def _files_in(folder: Path | os.DirEntry[str], prefix: str = "") -> Iterator[str]:
    """Yield the files and links below a folder, relative to it. A file or a link has none."""
    if folder.is_symlink() or not folder.is_dir():
        return
    for entry in list(os.scandir(folder)):
        if entry.is_dir(follow_symlinks=False):
            yield from _files_in(entry, f"{prefix}{entry.name}/")
        else:
            yield prefix + entry.name


def _source_of(bytecode: str) -> str:
    """Return "a/b.py" for "a/__pycache__/b.cpython-312.pyc". Other names stay as they are."""
    return re.sub(r"__pycache__/([^./]+)[^/]*\.pyc$", r"\1.py", bytecode)


def _may_change(path: Path, root: Path) -> bool:
    """Return whether a path is below `root`, and neither in the staging folder nor in a `.git`."""
    parts = path.relative_to(root).parts if path.is_relative_to(root) else ()
    return (
        bool(parts)
        and not parts[0].lower().startswith(STAGING_FOLDER)
        and ".git" not in map(str.lower, parts)
    )


def _move(source: Path, destination: Path) -> None:
    """Rename a file or a folder. A folder is moved file by file if it has to be.

    A rename fails in two cases: the destination exists and has files already (ENOTEMPTY, EEXIST),
    or the folder comes from the image of a container, whose overlay file system refuses (EXDEV).
    """
    try:
        source.replace(destination)
    except OSError as error:
        status = source.lstat()
        is_refused = error.errno in {errno.EXDEV, errno.ENOTEMPTY, errno.EEXIST}
        if not is_refused or not stat.S_ISDIR(status.st_mode) or destination.is_symlink():
            raise
        if not destination.exists():
            destination.mkdir()
            shutil.copystat(source, destination)
            with contextlib.suppress(PermissionError):
                shutil.chown(destination, status.st_uid, status.st_gid)
        for child in source.iterdir():
            _move(child, destination / child.name)
        source.rmdir()
