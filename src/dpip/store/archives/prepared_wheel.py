"""A prepared wheel: the result of installing a wheel, kept so that a later install only writes it.

It is a folder, whose form depends on how its files get into an environment:

    manifest    a line of JSON with the `Summary`, and then the compressed `EntryManifest`
    data        for copies: the contents of all files, one after the other, in one zstd frame
    0, 1, 2, …  for clones and hard links: the files, in the order of the manifest

Nothing here is trusted to stay as it was written. An edit in an environment reaches a file through
its hard link, and `dpip store gc` may delete the folder at any moment. So whatever is compressed
has a checksum, and a single file is compared with the manifest *after* it was used. Any difference
raises `FilesChanged`.

Single files get one time of modification, a whole second in the past. So even an edit in the same
moment changes it, and it survives an archive that has no fractions, such as the cache of a CI job.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, NamedTuple

import msgspec
import zstandard

from dpip.installer.wheel_install import (
    CREATE,
    PIECE,
    InstallPlan,
    PlannedFile,
    add_permissions,
    write_file,
)

if TYPE_CHECKING:
    import io
    from collections.abc import Callable, Generator, Iterable, Iterator

FORMAT = 3
"""Raise it if a wheel comes to be installed or read in another way, or comes to be refused."""
# Not blocking, in case a file was replaced by a named pipe.
_READ = os.O_RDONLY | getattr(os, "O_BINARY", 0) | getattr(os, "O_NONBLOCK", 0)
_FICLONE = 0x40049409
"""The request of `ioctl` for a clone on Linux. `fcntl` has this name only from Python 3.12 on."""
LARGE = 2**24
"""Bytes of a wheel's files from which they are compressed and decompressed in a second thread. An
install of a few such wheels would otherwise wait for one core, while the others are idle."""
_READ_AHEAD = 4 * PIECE
_UNREADABLE = (OSError, ValueError, zstandard.ZstdError, msgspec.DecodeError)


class FilesChanged(Exception):
    """A file of a prepared wheel is missing, unreadable or edited. The text says which."""


class Summary(NamedTuple):
    """What a gc and `dpip store verify` need to know about each entry."""

    filename: str
    """That of the wheel."""
    size: int
    """Of the entry, in bytes."""


class EntryManifest(msgspec.Struct):
    """What an entry holds."""

    name: str
    """That of its folder, so that no entry can pass for another."""
    link_mode: str
    metadata: bytes
    """What the install needs to know about the package, in a form of its own choice."""
    plan: InstallPlan
    bytecode: list[PlannedFile] = []
    """For hard links: the files that come after those of the plan."""
    hashes: list[bytes] = []
    """The SHA-256 of each single file."""
    modified: int = 0
    """The time of all single files, in seconds since the epoch."""
    data_size: int = 0


def compress(value: object) -> bytes:
    """Return a value as MessagePack, compressed and with a checksum."""
    return _compressor().compress(msgspec.msgpack.encode(value))


def decompress(data: bytes) -> bytes:
    """Return the MessagePack that `compress` has made. Raises ZstdError."""
    # As a stream, it allocates no more than what is really there.
    stream = zstandard.ZstdDecompressor().decompressobj(write_size=PIECE)
    plain = stream.decompress(data)
    if not stream.eof:
        raise zstandard.ZstdError("the checksum is missing")
    return plain


def _compressor(*, threads: int = 0) -> zstandard.ZstdCompressor:
    return zstandard.ZstdCompressor(level=1, write_checksum=True, threads=threads)


def _is_large(plan: InstallPlan) -> bool:
    return sum(file.size for file in plan.files) >= LARGE


class EntryWriter:
    """Writes the files of a first install, and keeps them in an empty folder as they pass.

    If the folder cannot be written, the install goes on, and only `finish` fails.
    """

    def __init__(self, folder: str, manifest: EntryManifest) -> None:
        self._folder = folder
        self.manifest = manifest
        manifest.modified = int(time.time()) - 1
        self._size = 0
        self._is_whole = True
        self._stream = _compressor(threads=int(_is_large(manifest.plan))).compressobj()
        # As in the manifest, the name ties the data to its entry.
        self._pending = [manifest.name.encode()]
        self._pending_size = 0

    def write(self, file: PlannedFile, destination: str, pieces: Iterable[bytes]) -> None:
        """Create the next file of the manifest at `destination`. Raises OSError only for that."""
        digest, before = hashlib.sha256(), self._size
        is_copy = self.manifest.link_mode == "copy"
        keep = self._add_data if is_copy else digest.update

        def passing() -> Iterator[bytes]:
            for piece in pieces:
                self._size += len(piece)
                keep(piece)
                yield piece

        write_file(destination, passing(), file.mode)
        # An archive may claim another size than a file has.
        self._is_whole &= self._size - before == file.size
        if not is_copy and self._is_whole:
            self._share(destination, f"{self._folder}/{len(self.manifest.hashes)}")
            self.manifest.hashes.append(digest.digest())

    def _share(self, installed: str, kept: str) -> None:
        try:
            (os.link if self.manifest.link_mode == "hardlink" else clone)(installed, kept)
            os.utime(kept, (self.manifest.modified, self.manifest.modified))
        except OSError:
            self._is_whole = False

    def _add_data(self, piece: bytes) -> None:
        self._pending.append(piece)
        self._pending_size += len(piece)
        if self._pending_size >= PIECE:
            self._write_data(is_last=False)

    def _write_data(self, *, is_last: bool) -> None:
        plain = b"".join(self._pending)
        self._pending, self._pending_size = [], 0
        if not self._is_whole:
            return
        data = self._stream.compress(plain) + (self._stream.flush() if is_last else b"")
        try:
            with open(f"{self._folder}/data", "ab") as file:
                self.manifest.data_size += file.write(data)
        except OSError:
            self._is_whole = False

    def finish(self, filename: str) -> int:
        """Write the manifest, and return the size of the entry. Raises OSError."""
        if is_copy := self.manifest.link_mode == "copy":
            self._write_data(is_last=True)
        if not self._is_whole:
            raise OSError("not all files could be kept")
        body = compress(self.manifest)
        size = len(body) + (self.manifest.data_size if is_copy else self._size)
        summary = msgspec.json.encode(Summary(filename, size))
        write_file(f"{self._folder}/manifest", [summary, b"\n", body])
        return size


def read_summary(folder: str) -> Summary:
    """Return the summary of an entry, without reading its list of files. Raises FilesChanged."""
    with _reading("its manifest"), _open(f"{folder}/manifest") as file:
        return msgspec.json.decode(file.readline(), type=Summary)


@contextlib.contextmanager
def _reading(what: str) -> Iterator[None]:
    try:
        yield
    except _UNREADABLE:
        raise FilesChanged(f"{what} cannot be read") from None


def _open(path: str) -> io.BufferedReader:
    return open(path, "rb", opener=lambda name, _: os.open(name, _READ))


class PreparedWheel:
    """What an `EntryWriter` has written. Everything here raises FilesChanged."""

    def __init__(self, folder: str) -> None:
        self.folder = folder
        with _reading("its manifest"), _open(f"{folder}/manifest") as file:
            self.summary = msgspec.json.decode(file.readline(), type=Summary)
            self.manifest = msgspec.msgpack.decode(decompress(file.read()), type=EntryManifest)
        if self.manifest.name != os.path.basename(folder):
            raise FilesChanged("its manifest is that of another wheel")
        self._files = self.manifest.plan.files + self.manifest.bytecode

    def extract(self, target: str) -> Generator[None]:
        """Create the files in the new folders below `target`, one for each step of the iterator.

        None may be used before the last step is taken. Raises OSError if one cannot be written.
        """
        if self.manifest.link_mode == "copy":
            for file, pieces in self._contents():
                write_file(f"{target}/{file.path}", pieces, file.mode)
                yield
            return
        share = self._link if self.manifest.link_mode == "hardlink" else self._clone
        # It shows the owner and the umask of new files.
        new_folder = os.stat(target)
        for number, file in enumerate(self._files):
            source, destination = f"{self.folder}/{number}", f"{target}/{file.path}"
            try:
                share(file, source, destination, new_folder)
            except OSError:
                write_file(destination, self._pieces(file, source), file.mode)
                if self.manifest.link_mode == "hardlink":
                    # Linked bytecode is valid only for a source with this time.
                    os.utime(destination, (self.manifest.modified, self.manifest.modified))
            yield

    def verify(self, *, with_hashes: bool) -> None:
        """Check the size and the time of each file, and if asked its content."""
        if self.manifest.link_mode == "copy":
            with _reading("its data"):
                self._check_data(os.stat(f"{self.folder}/data"))
            for _, pieces in self._contents() if with_hashes else ():
                for _ in pieces:
                    pass
            return
        for number, file in enumerate(self._files):
            with _reading(file.name):
                self._check(file, os.stat(f"{self.folder}/{number}"))
            if with_hashes:
                digest = hashlib.sha256()
                for piece in self._pieces(file, f"{self.folder}/{number}"):
                    digest.update(piece)
                if digest.digest() != self.manifest.hashes[number]:
                    raise FilesChanged(f"{file.name} has another hash")

    def _contents(self) -> Iterator[tuple[PlannedFile, Iterable[memoryview]]]:
        """Yield each file with its part of the data, and then check the checksum."""
        rest = memoryview(b"")

        def take(size: int) -> Iterator[memoryview]:
            nonlocal rest
            while size:
                if not (rest := rest or memoryview(next(pieces, b""))):
                    raise FilesChanged("its data cannot be read")
                part, rest = rest[:size], rest[size:]
                size -= len(part)
                yield part

        with contextlib.closing(self._decompressed()) as pieces:
            if b"".join(take(len(self.manifest.name))) != self.manifest.name.encode():
                raise FilesChanged("its data is that of another wheel")
            for file in self._files:
                yield file, take(file.size)
            if rest or any(pieces):
                raise FilesChanged("its data is too long")

    def _decompressed(self) -> Generator[bytes]:
        """Yield the data in pieces. If it is large, the next one is made while one is used."""
        with _reading("its data"), _open(f"{self.folder}/data") as data:
            # Data that is cut off has no checksum that could be wrong.
            self._check_data(os.fstat(data.fileno()))
            frame = zstandard.ZstdDecompressor().stream_reader(data, PIECE)
            if not _is_large(self.manifest.plan):
                yield from iter(lambda: frame.read(PIECE), b"")
                return
            with ThreadPoolExecutor(1) as thread:
                coming = thread.submit(frame.read, _READ_AHEAD)
                while piece := coming.result():
                    coming = thread.submit(frame.read, _READ_AHEAD)
                    yield piece

    def _link(self, file: PlannedFile, source: str, path: str, new: os.stat_result) -> None:
        os.link(source, path)
        status = os.lstat(path)
        self._check(file, status)
        # All links have one owner and one mode, which may come from `chmod` in an environment.
        # A copy would do for this install, but then no later one could link the file either.
        if not is_like_new(status, new, file.mode):
            raise FilesChanged(f"{file.name} has another owner or mode")

    def _clone(self, file: PlannedFile, source: str, path: str, new: os.stat_result) -> None:
        self._check(file, clone(source, path))
        if sys.platform == "darwin":
            # There, a clone has the time and the permissions of its source.
            os.utime(path)
            os.chmod(path, new.st_mode & 0o666)
        add_permissions(path, file.mode)

    def _pieces(self, file: PlannedFile, source: str) -> Iterator[bytes]:
        """Yield the content of a single file, and check the file afterwards."""
        with _reading(file.name), _open(source) as content:
            for _ in range(0, file.size, PIECE):
                yield content.read(PIECE) or b""
            self._check(file, os.fstat(content.fileno()))

    def _check(self, file: PlannedFile, status: os.stat_result) -> None:
        if (status.st_size, status.st_mtime_ns) != (file.size, self.manifest.modified * 10**9):
            raise FilesChanged(f"{file.name} has another size or time")

    def _check_data(self, status: os.stat_result) -> None:
        if status.st_size != self.manifest.data_size:
            raise FilesChanged("its data has another size")


def is_like_new(file: os.stat_result, new_folder: os.stat_result, mode: int = 0) -> bool:
    """Return whether a file has the owner and the permissions of a new one, plus `mode`."""
    expected = new_folder.st_uid, new_folder.st_gid, new_folder.st_mode & 0o666 | mode
    return os.name == "nt" or (file.st_uid, file.st_gid, file.st_mode & 0o7777) == expected


def clone(source: str, destination: str) -> os.stat_result:
    """Create a copy-on-write copy of a file, and return the status of the source afterwards.

    Raises OSError, as on a file system without clones. The destination may then be an empty file.
    """
    file = os.open(source, _READ)
    try:
        if sys.platform == "linux":
            import fcntl  # noqa: PLC0415 - Windows has none

            new = os.open(destination, CREATE, 0o666)
            try:
                fcntl.ioctl(new, getattr(fcntl, "FICLONE", _FICLONE), file)
            finally:
                os.close(new)
        elif not _clone_on_macos(source, destination):
            raise OSError(f"cannot clone {source}")
        return os.fstat(file)
    finally:
        os.close(file)


def _clone_on_macos(source: str, destination: str) -> bool:
    """Return whether a clone was created; on any other system, none is."""
    paths = os.fsencode(source), os.fsencode(destination)
    return sys.platform == "darwin" and _clonefile()(*paths, 0) == 0


@functools.cache
def _clonefile() -> Callable[[bytes, bytes, int], int]:
    """Return `clonefile` of macOS, which returns 0 if it succeeds."""
    try:
        import ctypes  # noqa: PLC0415 - slow, and only for macOS

        return ctypes.CDLL(None).clonefile
    except (ImportError, AttributeError):
        return lambda *_: -1
