"""Writes a wheelhouse to a folder, without ever replacing a file of the user's.

The folder has a list of the files that dpip has written, with their hashes. It is replaced only if
it has nothing but those files, unchanged. The new files are first written to a hidden folder
inside it, so that a failure leaves the old wheelhouse as it was. That also works for a mount point.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shutil
import stat
from typing import TYPE_CHECKING

from dpip.base.errors import OutputNotWritable
from dpip.base.files import output
from dpip.base.files.digest import hash_of
from dpip.base.system import files
from dpip.base.system.locks import writing_folder
from dpip.base.system.names import inside
from dpip.cli.text import printable
from dpip.features.prefetch.reading.search import WHEELHOUSE_LIST
from dpip.projects.files import ProjectFiles
from dpip.store.archives.content_store import StoreDamaged, ipfs_errors

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.archives import StoredArchive
    from dpip.features.snapshots.snapshot import ShowProgress
    from dpip.features.snapshots.wheelhouse import Wheelhouse
    from dpip.ipfs.disk import Archives

_STAGING = ".dpip-wheelhouse.new"
_LOCK = f"{_STAGING}.lock"
_CHUNK = 2**20
_CLUTTER = re.compile(
    r"\.DS_Store|\._.*|\.Spotlight-V100|\.Trashes|\.Trash-\d+|\.fseventsd|\.TemporaryItems"
    r"|(?i:thumbs\.db|desktop\.ini|\$recycle\.bin)|System Volume Information|lost\+found"
    r"|\.directory|\.keep|\.gitkeep|\.gitignore|\.gitattributes|\.git|\.hg|\.hgignore|\.svn"
)
"""What desktops, file systems and version control leave in folders. It stays where it is."""


def check_folder(folder: Path) -> None:
    """Raise OutputNotWritable unless a wheelhouse can be written to a folder."""
    try:
        _earlier_files(folder)  # Only its errors matter here.
    except OutputNotWritable:
        # Another command may have been moving its files in. So check again while holding the lock,
        # unless that cannot be taken.
        if not os.access(folder, os.W_OK | os.X_OK) or not folder.is_dir():
            raise
        if os.path.lexists(folder / _LOCK) and not (folder / _LOCK).is_file():
            raise
        with _write_errors(folder), _locked(folder):
            _earlier_files(folder)


def _earlier_files(folder: Path) -> list[Path]:
    """Return the files of an earlier wheelhouse in a folder, which need not exist.

    Raises OutputNotWritable if the folder has anything else, or cannot be written.
    """
    with _write_errors(folder):
        if not os.path.lexists(folder):
            output.check(folder)
            return []
        if not folder.is_dir():
            raise OutputNotWritable(f"cannot write a wheelhouse to {folder}: it is not a directory")
        output.refuse_planted_path(folder)
        output.refuse_planted_path(folder.resolve())
        # Both lists count: a crash in `_move_in` leaves some old files and some new ones.
        written: set[str] = set()
        for hash_list in (folder / WHEELHOUSE_LIST, folder / _STAGING / WHEELHOUSE_LIST):
            if hash_list.is_file():
                written.update(ProjectFiles().text(hash_list).splitlines())
        found = []
        for path in _files_below(folder):
            name = path.relative_to(folder).as_posix()
            if not _is_written_by_dpip(path, name, written):
                raise OutputNotWritable(
                    f"{folder} is not overwritten: {printable(name)} in it was not written by dpip,"
                    " or has been changed",
                    hint="name a new or empty folder",
                )
            found.append(path)
        if not os.access(folder, os.W_OK):
            raise OutputNotWritable(f"cannot write {folder}: no permission")
        return found


def write_wheelhouse(
    wheelhouse: Wheelhouse,
    folder: Path,
    archives: Archives,
    progress: ShowProgress,
    *,
    private: bool,
) -> int:
    """Write a wheelhouse, and return the size of its archives in bytes.

    With `private`, other users cannot read its files. Raises OutputNotWritable, DiskFull, and the
    errors of the content store.
    """
    staging = folder / _STAGING
    with _write_errors(folder), _locked(folder):
        # The folder may have changed since `check_folder`, because the downloads can take long.
        old = _earlier_files(folder)
        try:
            shutil.rmtree(staging, ignore_errors=True)
            staging.mkdir()
            size = _write_files(
                wheelhouse, staging, archives, progress, 0o600 if private else 0o666
            )
        except BaseException:
            shutil.rmtree(staging, ignore_errors=True)
            raise
        _move_in(staging, folder, old)
    return size


@contextlib.contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Wait for other commands that write to a folder, because all use the same staging folder."""
    output.refuse_planted_path(folder)
    output.refuse_planted_path(folder / _LOCK)
    with writing_folder(folder, _LOCK):
        yield


def _write_files(
    wheelhouse: Wheelhouse, folder: Path, archives: Archives, progress: ShowProgress, mode: int
) -> int:
    """Write the archives, the requirements files and their list; return the archives' size."""
    with ipfs_errors():
        sizes = {
            path: _stored_archive(archives, sha256).size
            for path, sha256 in wheelhouse.archives.items()
        }
    total, done = sum(sizes.values()), 0
    for path, sha256 in wheelhouse.archives.items():
        place = inside(folder, *path.split("/"))
        place.parent.mkdir(parents=True, exist_ok=True)
        digest = hashlib.sha256()
        with files.create(place, mode) as target:
            for piece in _pieces(archives, sha256):
                digest.update(piece)
                done += target.write(piece)
                progress(total, done)
            # The drive may be pulled out as soon as the command has ended.
            target.flush()
            files.sync(target.fileno())
        if digest.hexdigest() != sha256:
            raise StoreDamaged(
                f"the stored copy of {path} is damaged", hint="run `dpip store verify --repair`"
            )
    texts = {file.name: file.text().encode() for file in wheelhouse.requirements}
    hashes = dict(wheelhouse.archives)
    for name, text in texts.items():
        hashes[name] = hashlib.sha256(text).hexdigest()
    lines = [f"{hashes[name]}  {name}\n" for name in sorted(hashes)]
    texts[WHEELHOUSE_LIST] = "".join(lines).encode()
    for name, text in texts.items():
        with files.create(inside(folder, name), mode) as target:
            target.write(text)
            target.flush()
            files.sync(target.fileno())
    return total


def _stored_archive(archives: Archives, sha256: str) -> StoredArchive:
    # `open` knows only the archives that have been hashed for IPFS, which a wheelhouse never needs.
    return archives.files.find(sha256) or archives.open(sha256)


def _pieces(archives: Archives, sha256: str) -> Iterator[bytes]:
    with ipfs_errors(), _stored_archive(archives, sha256).open() as source:
        while piece := source.read(_CHUNK):
            yield piece


def _move_in(staging: Path, folder: Path, old: list[Path]) -> None:
    """Replace the old files by the new ones.

    The list of hashes is replaced last, so that after a crash each file is on one of the two lists.
    """
    for path in old:
        if path != folder / WHEELHOUSE_LIST:
            path.unlink()
        # Only `python/` has folders, and only those that are empty now are removed.
        for parent in path.relative_to(folder).parents[:-1]:
            with contextlib.suppress(OSError):
                (folder / parent).rmdir()
    for path in sorted(_files_below(staging), key=lambda path: path.name == WHEELHOUSE_LIST):
        target = folder / path.relative_to(staging)
        target.parent.mkdir(parents=True, exist_ok=True)
        files.replace(path, target)
    shutil.rmtree(staging)
    with contextlib.suppress(OSError):
        files.sync_folder(folder)


def _files_below(folder: Path) -> Iterator[Path]:
    """Yield the files and links below a folder, except clutter, the lock and staged files."""
    for path in sorted(folder.iterdir()):
        if _CLUTTER.fullmatch(path.name):
            continue
        if path.name.startswith(_LOCK) and stat.S_ISREG(path.lstat().st_mode):
            continue
        if path.is_symlink() or not path.is_dir():
            yield path
        elif path.name != _STAGING:
            yield from _files_below(path)


def _is_written_by_dpip(path: Path, name: str, written: set[str]) -> bool:
    """Return whether a file is unchanged. `written` has the lines of the list of hashes."""
    if not written or path.is_symlink() or not path.is_file():
        return False
    if name == WHEELHOUSE_LIST:
        return True
    return f"{hash_of(path)}  {name}" in written


@contextlib.contextmanager
def _write_errors(folder: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        output.raise_if_full(folder, error)
        raise OutputNotWritable(f"cannot write {folder}: {error.strerror or error}") from None
