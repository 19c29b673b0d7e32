"""The files inside a zip or tar archive, such as a wheel or an sdist, as a tree of paths.

The archive is read from its UnixFS file, so it may have any layout, and needs no recipe. Of a zip
file only the directory and the requested member are read. Links in tar files are left out.
"""

from __future__ import annotations

import io
import zipfile
import zlib
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from dpip.archives import zips
from dpip.archives.inflate import Budget
from dpip.archives.range_reader import RangeReader
from dpip.archives.tar_reader import TarContent, read_tar

from ..errors import InvalidArchive, InvalidPath, NoLink
from ..unixfs import files

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import BinaryIO

    from ..blockstore import Blockstore
    from ..cid import CID

PIECE = 2**20


@dataclass(frozen=True, slots=True)
class TreeEntry:
    """A file or directory. `size` is the number of unpacked bytes in it."""

    name: str
    size: int
    is_directory: bool


@dataclass(frozen=True, slots=True)
class _Member:
    """A file. `pieces` must be called before the next member is requested."""

    path: tuple[str, ...]
    size: int
    pieces: Callable[[], Iterator[bytes]]


def list_directory(store: Blockstore, archive: CID, path: str) -> list[TreeEntry]:
    """Return the entries of a directory in an archive by name; for a file, that file.

    `archive` is the CID of a zip or tar file. `path` has slashes, such as "flask/json", and "" is
    the top. Raises NoLink, InvalidArchive and the errors of the store.
    """
    wanted, sizes = _split(path), dict[tuple[str, bool], int]()
    for member in _members(store, archive):
        if member.path[: len(wanted)] == wanted:
            below = member.path[len(wanted) :] or member.path[-1:]
            key = below[0], len(below) > 1
            sizes[key] = sizes.get(key, 0) + member.size
    if wanted and not sizes:
        raise NoLink(f"the archive {archive} has no {path!r}")
    return [TreeEntry(name, size, is_folder) for (name, is_folder), size in sorted(sizes.items())]


def read_file(store: Blockstore, archive: CID, path: str) -> Iterator[bytes]:
    """Yield the content of a file in a zip or tar archive, by a `path` such as "flask/app.py".

    Raises InvalidPath for a directory, and the errors of `list_directory`. An archive with several
    files of that name is invalid: installers differ in which one they take.
    """
    wanted, count = _split(path), 0
    for member in _members(store, archive):
        if member.path == wanted:
            if (count := count + 1) > 1:
                raise InvalidArchive(f"the archive {archive} has more than one {path!r}")
            yield from member.pieces()
        elif member.path[: len(wanted)] == wanted:
            raise InvalidPath(f"{path!r} is a directory, not a file")
    if not count:
        raise NoLink(f"the archive {archive} has no {path!r}")


def _split(path: str) -> tuple[str, ...]:
    return tuple(part for part in path.split("/") if part not in {"", "."})


def _members(store: Blockstore, archive: CID) -> Iterator[_Member]:
    size = files.size(store, archive)
    raw = RangeReader(lambda start, stop: files.read(store, archive, start, stop), size)
    file, budget = io.BufferedReader(raw), Budget.of_archive(size)
    is_zip = file.peek(4)[:4] in {zips.LOCAL_MAGIC, zips.END_MAGIC}
    members = _zip_members(file, budget) if is_zip else _tar_members(file, budget)
    return (member for member in members if member.path)


_ZIP_ERRORS = (zipfile.BadZipFile, zlib.error, EOFError, ValueError, RuntimeError, OSError)


def _zip_members(file: BinaryIO, budget: Budget) -> Iterator[_Member]:
    def pieces(info: zipfile.ZipInfo) -> Iterator[bytes]:
        budget.spend(info.file_size)
        # For other methods, `zipfile` does not limit what one read unpacks.
        if info.compress_type not in {zips.STORED, zips.DEFLATED}:
            raise InvalidArchive(f"{info.filename!r} has an unusual kind of compression")
        try:
            with archive.open(info) as stream:
                yield from iter(partial(stream.read, PIECE), b"")
        except _ZIP_ERRORS as error:
            raise InvalidArchive(f"{info.filename!r} cannot be read: {error}") from None

    try:
        archive = zipfile.ZipFile(file)
    except _ZIP_ERRORS as error:
        raise InvalidArchive(f"damaged zip file: {error}") from None
    for info in archive.infolist():
        if not info.filename.endswith("/"):
            yield _Member(_split(info.filename), info.file_size, partial(pieces, info))


def _tar_members(file: BinaryIO, budget: Budget) -> Iterator[_Member]:
    def pieces(member: TarContent) -> Iterator[bytes]:
        for at in range(0, member.size, PIECE):
            if len(piece := member.read(PIECE)) < min(PIECE, member.size - at):
                raise InvalidArchive("tar member is truncated")
            yield piece

    for member in read_tar(file, budget.left):
        yield _Member(_split(member.name), member.size, partial(pieces, member))
