"""What a backup says about itself, and how to tell that it is complete.

A backup is a tar file with the files of a home under their own paths, so `tar` can take out a
single package. Its last member is `manifest.json`, with the size and SHA-256 of all others.

tar has checksums only for its headers, and Python's tarfile takes a damaged header for the end of
the archive. So `verify` also looks at what follows the last member.
"""

from __future__ import annotations

import hashlib
import io
import os
import tarfile
from contextlib import contextmanager, suppress
from datetime import datetime  # noqa: TC003 - msgspec reads the type
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import IO, TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.base.packages.hashes import is_sha256
from dpip.home import Home
from dpip.store.backup.file_table import PIECE, FileDigest, FileTable, digest_of
from dpip.store.state.state import LostUpload  # noqa: TC001 - msgspec reads the type

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    ShowProgress = Callable[[int, int, str], object]
    """Gets the total and the finished bytes, and the name of a file."""

MANIFEST = Home.manifest.as_posix()
DATABASES = (".db", ".sqlite", ".sqlite3")
_OF_PACKAGES = (f"{Home.whole_archives.as_posix()}/", f"{Home.whole_uploads.as_posix()}/")
_END_OF_ARCHIVE = 2 * tarfile.BLOCKSIZE
"""Bytes of zeros that follow the last member of a tar file, at least."""
_FILES_AT_ONCE = 1000
_FILES_BEGIN, _ENTRY_END, _FILES_END = b'  "files": {\n', b"    },\n", b"  },\n"
"""Lines of `manifest.json`. In any other layout it is valid too, but is read in one piece."""


class BackupFailed(DpipError):
    """The data directory could not be copied consistently, or the file is not a backup."""

    slug = "backup-failed"


class BackupDamaged(BackupFailed):
    """A backup is incomplete, or a file in it has changed."""

    slug = "backup-damaged"
    default_hint = (
        "use another backup. If there is no other, unpack this one with `tar -xf FILE -C HOME`,"
        " and see what is left with `dpip store verify --repair`"
    )


class Manifest(msgspec.Struct, frozen=True):
    """The contents of a backup."""

    created: datetime
    files: FileTable
    """By their path in the home, with slashes."""
    lost_uploads: list[LostUpload] = []
    """The uploads that `state.db` lists, but whose bytes could not be had."""
    left_out: list[str] = []
    """The files of the cache that were damaged."""

    def write(self, file: IO[bytes]) -> None:
        """Write `manifest.json`, which has a checksum of its own."""
        fields = msgspec.to_builtins(self, enc_hook=lambda _: {})
        fields["checksum"] = _checksum(fields, self.files)
        head, _, tail = msgspec.json.format(msgspec.json.encode(fields)).partition(
            b'  "files": {},\n'
        )
        file.write(head + _FILES_BEGIN)
        for comma, part in _parts(self.files):
            lines = msgspec.json.format(msgspec.json.encode(part))[1:].removesuffix(b"\n}")
            file.write((comma + lines.replace(b"\n", b"\n  ")).removeprefix(b"\n"))
        file.write(b"\n" + _FILES_END + tail)

    @classmethod
    def read(cls, file: IO[bytes]) -> Manifest:
        """Read `manifest.json`. Raises ValueError if it is damaged."""
        files, others = FileTable(), bytearray()
        with suppress(msgspec.DecodeError, UnicodeError, RecursionError, OverflowError):
            for line in file:
                others += line
                if line == _FILES_BEGIN:
                    others += _read_files(file, files)
            fields = msgspec.json.decode(others, type=dict)
            # The last entry, which has no comma; in another layout, all of them.
            _add_files(fields.get("files"), files)
            if fields.pop("checksum", None) == _checksum(fields, files):
                return msgspec.convert(fields, cls, dec_hook=lambda *_: files)
        raise ValueError(f"{MANIFEST} has changed")


def _read_files(file: IO[bytes], files: FileTable) -> bytes:
    """Add the entries up to `_FILES_END` to a table, and return the lines that are left over."""
    lines = []
    for line in file:
        lines.append(line)
        if line == _FILES_END:
            break
        if line == _ENTRY_END:
            _add_files(msgspec.json.decode(b"{%s}" % b"".join(lines).removesuffix(b",\n")), files)
            lines.clear()
    return b"".join(lines)


def _add_files(entries: object, files: FileTable) -> None:
    for name, digest in msgspec.convert(entries, dict[str, FileDigest]).items():
        files.add(name, digest)


def _parts(files: FileTable) -> Iterator[tuple[bytes, dict[str, FileDigest]]]:
    """Yield some files at a time, each time with the comma that JSON needs before them."""
    items, comma = files.items(), b""
    while part := dict(islice(items, _FILES_AT_ONCE)):
        yield comma, part
        comma = b","


def _checksum(fields: Mapping[str, object], files: FileTable) -> str:
    """Return the SHA-256 of the whole manifest as compact JSON with sorted keys."""
    others = msgspec.json.encode({**fields, "files": {}}, order="sorted")
    head, key, tail = others.partition(b'"files":{')
    digest = hashlib.sha256(head + key)
    for comma, part in _parts(files):
        digest.update(comma + msgspec.json.encode(part, order="sorted")[1:-1])
    digest.update(tail)
    return digest.hexdigest()


def hash_in_path(name: str) -> str | None:
    """Return the SHA-256 that a stored package must have by its path; None for other files."""
    # Text, because a backup asks several times for each file, and a Path is slow.
    name = name.replace(os.sep, "/")
    if not name.startswith(_OF_PACKAGES):
        return None
    folder = name.rsplit("/", 2)[1]
    return folder if is_sha256(folder) else None


class _WatchedFile(io.BufferedReader):
    """A file that reports its position, because tarfile copies a large member in one call."""

    def __init__(self, path: Path, progress: ShowProgress) -> None:
        super().__init__(io.FileIO(path))
        self._size = path.stat().st_size
        self._progress = progress

    def read(self, size: int | None = -1, /) -> bytes:
        data = super().read(size)
        self._progress(self._size, self.tell(), "")
        return data


@contextmanager
def open_backup(path: Path, progress: ShowProgress = lambda *_: None) -> Iterator[tarfile.TarFile]:
    """Open a backup, which may be compressed. Raises OSError, EOFError and TarError."""
    try:
        with _WatchedFile(path, progress) as file, tarfile.open(fileobj=file) as archive:
            yield archive
    except Exception as error:
        # tarfile passes these on. They are not imported, because Python may lack their modules.
        if type(error).__module__ in {"zlib", "_lzma", "compression.zstd"}:
            raise tarfile.ReadError(str(error)) from None
        raise


def files_in(archive: tarfile.TarFile) -> Iterator[tuple[str, tarfile.TarInfo]]:
    """Yield the regular files of a backup, each with its path in the home."""
    for member in _members(archive):
        if member.isfile():
            yield _path_of(member), member


def _members(archive: tarfile.TarFile) -> Iterator[tarfile.TarInfo]:
    while (member := archive.next()) is not None:
        forget_members(archive)
        yield member


def _path_of(member: tarfile.TarInfo) -> str:
    # Somebody may have packed it again, with "./" before each name.
    return escaped(str(PurePosixPath(member.name)))


def escaped(name: str) -> str:
    """Return a file's name with escapes for the bytes that are not UTF-8."""
    return name.encode(errors="backslashreplace").decode()


def forget_members(archive: tarfile.TarFile) -> None:
    """Free the headers that tarfile keeps of all members that it has read or written."""
    archive.members.clear()  # type: ignore[attr-defined]


def is_backup(path: Path) -> bool:
    """Return whether a file is a backup, or the start of one. Raises OSError."""
    databases = {Home.state.as_posix(), Home.catalog.as_posix()}
    with suppress(tarfile.TarError, EOFError, ValueError), open_backup(path) as archive:
        for name, member in files_in(archive):
            if name in databases:
                return True
            # Other archives, such as images of containers, have a file of this name too.
            if name == MANIFEST and (content := archive.extractfile(member)):
                return bool(Manifest.read(content))
    return False


def verify(path: Path, progress: ShowProgress = lambda *_: None) -> Manifest:
    """Read a whole backup, and return its manifest. Raises BackupDamaged and BackupFailed."""
    try:
        with open_backup(path, progress) as archive:
            return _verify(path, archive)
    except PermissionError:
        raise BackupFailed(
            f"cannot read {path}: no permission",
            hint="only its owner can read a backup; give it to this user with `sudo chown`",
        ) from None
    except (tarfile.TarError, EOFError, OSError, OverflowError, ValueError) as error:
        # tarfile appends the errors of all formats that it tried, one per line.
        reason = str(error).partition(":\n")[0]
        raise BackupDamaged(f"{path} is damaged, or is not a backup: {reason}") from None


def _verify(path: Path, archive: tarfile.TarFile) -> Manifest:
    files = FileTable()
    manifest = member = None
    for member in _members(archive):
        if not member.isfile():
            continue
        name, content = _path_of(member), archive.extractfile(member)
        assert content is not None, "regular files have content"
        if name == MANIFEST:
            manifest = Manifest.read(content)
        else:
            files.add(name, digest_of(content))
    _check_end(archive, member)
    if manifest is None:
        raise BackupDamaged(
            f"{path} has no {MANIFEST}, so it is damaged, is too old, or is not a backup"
        )
    for name, expected in manifest.files.items():
        if files.get(name) != expected:
            raise ValueError(f"{name} has changed" if name in files else f"{name} is missing")
    if len(files) > len(manifest.files):
        unknown = next(name for name in files if name not in manifest.files)
        raise ValueError(f"{unknown} is not in its manifest")
    return manifest


def _check_end(archive: tarfile.TarFile, last: tarfile.TarInfo | None) -> None:
    """Raise ValueError unless the place where tarfile has stopped is the end of the archive."""
    if last is None:
        raise ValueError("it has no files")
    file = archive.fileobj
    file.seek(last.offset_data + last.size)
    zeros = 0
    while piece := file.read(PIECE):
        if piece.strip(b"\0"):
            raise ValueError(f"nothing can be read after {last.name}")
        zeros += len(piece)
    if zeros < _END_OF_ARCHIVE:
        raise ValueError(f"it is cut off after {last.name}")
