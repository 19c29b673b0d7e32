"""Stores of whole archives by SHA-256: the protocol, and a local folder.

Everything else that handles archives uses the protocol and does not know where they are stored.
Another kind of store, such as a bucket of an object store, is another class with these methods;
`tests/ipfs/conformance/archive_store.py` tests it.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import stat
import tempfile
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Protocol

from dpip.archives.errors import InvalidArgument
from dpip.base.packages.hashes import is_sha256
from dpip.base.system.files import open_shared, remove, replace, sync, sync_folder
from dpip.base.system.names import inside, is_plain_name

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Iterator

_FILENAME = re.compile(r"[^./\\\0][^/\\\0]{0,254}")
_path = lru_cache(256)(Path)


@dataclass(frozen=True, slots=True)
class StoredArchive:
    """An archive in a store.

    Args:
        sha256: The hash of the file, as 64 lower-case hexadecimal digits.
        filename: Without a folder, such as "flask-3.0.0.tar.gz".
        size: In bytes.
        modified: In seconds since the epoch.
    """

    sha256: str
    filename: str
    size: int
    modified: float = field(compare=False)
    open: Callable[[], BinaryIO] = field(compare=False, repr=False)
    """Opens it for reading; seek to read a range. Raises OSError if it is gone."""
    path: Path | None = None
    """The file, if the store is a local folder: for mmap."""
    is_permanent: bool = False
    """Whether the store keeps this archive even after `delete`, so that evicting it is no use."""

    def read(self, offset: int = 0, length: int = -1) -> bytes:
        """Return at most `length` bytes from `offset` on; -1 means all up to the end."""
        with self.open() as file:
            file.seek(offset)
            return file.read(length)

    def hash(self) -> str:
        """Return the SHA-256 that the bytes have now."""
        digest = hashlib.sha256()
        with self.open() as file:
            while data := file.read(2**20):
                digest.update(data)
        return digest.hexdigest()

    def hash_if_present(self) -> str | None:
        """Like `hash`, but return None if the file is gone. A remote store finds out only now."""
        try:
            return self.hash()
        except FileNotFoundError:
            return None

    @contextmanager
    def as_file(self) -> Iterator[Path]:
        """Give a local file with the bytes: a temporary copy, unless the store is local."""
        if self.path is not None:
            yield self.path
            return
        with tempfile.TemporaryDirectory(prefix="dpip-archive-") as folder:
            copy = inside(Path(folder), self.filename)
            with self.open() as source, copy.open("wb") as target:
                shutil.copyfileobj(source, target)
            yield copy


class ArchiveStore(Protocol):
    """Stores complete archives. Methods may be called from any thread and process.

    A `sha256` is in lower-case hexadecimal. Errors are raised as OSError, with `errno.ENOSPC` if
    the store is full.
    """

    @property
    def scratch(self) -> Path:
        """A local directory for partial files. `put` takes finished files from here."""
        ...

    def find(self, sha256: str, filename: str | None = None) -> StoredArchive | None:
        """Return an archive; `filename` is a hint that makes it faster.

        Event loops call this: a remote store has to remember what it holds.
        """
        ...

    def put(self, source: Path, sha256: str, filename: str) -> StoredArchive:
        """Move in a finished file of that hash; one that is there is replaced, but keeps its name.

        It is visible only once it is complete, and survives a power cut from then on. After an
        error the source is still there. Raises InvalidArgument for a name that is a path.

        `source` is in the store's `scratch` folder, and the caller has verified its hash.
        """
        ...

    def delete(self, sha256: str) -> None:
        """Remove an archive; no error if there is none."""
        ...

    def __iter__(self) -> Iterator[StoredArchive]:
        """Iterate over all archives in order of their hash."""
        ...

    def strays(self) -> Iterable[Path]:
        """Return local files in the store that are not archives."""
        ...


class RemoteStoreError(OSError):
    """A remote store does not answer or refuses a request. Its archives may be intact."""


class LocalArchives:
    """Archives in a folder, as `whole/ab/<sha256>/<filename>`; partial files in `arriving/`.

    The folders, `root` too, are made when they are first needed.
    """

    def __init__(self, root: Path) -> None:
        self._whole = root / "whole"
        self._scratch = root / "arriving"

    @property
    def scratch(self) -> Path:
        """The folder for partial files. It is made again if somebody has emptied the store."""
        with suppress(OSError):  # whoever writes there reports the error
            self._scratch.mkdir(parents=True, exist_ok=True)
        return self._scratch

    def find(self, sha256: str, filename: str | None = None) -> StoredArchive | None:
        """Return an archive: one `stat` if `filename` is its name."""
        if not is_sha256(sha256):
            return None
        # Text, because each request looks several times, and a Path costs more than the `stat`.
        folder = f"{self._whole}/{sha256[:2]}/{sha256}"
        if filename is not None:
            if not _is_filename(filename):
                return None
            with suppress(OSError):
                about = os.stat(named := f"{folder}/{filename}")  # noqa: PTH116
                return local_archive(_path(named), sha256, about)
        found = []
        # Other programs leave files here too, such as .DS_Store or an unpacked copy.
        for name in filter(_is_filename, _names(folder)):
            with suppress(OSError):
                about = os.stat(named := f"{folder}/{name}")  # noqa: PTH116
                if stat.S_ISREG(about.st_mode):
                    found.append(local_archive(_path(named), sha256, about))
        for archive in found if len(found) > 1 else ():
            with suppress(OSError):
                if _remembered_hash(archive, archive.modified) == sha256:
                    return archive
        return found[0] if found else None

    def put(self, source: Path, sha256: str, filename: str) -> StoredArchive:
        """Move a finished, verified file in from `scratch`: fsync, then one atomic rename."""
        check_names(sha256, filename)
        folder = inside(self._whole, sha256[:2], sha256)
        # The name of each new folder has to reach the disk too, or a power cut loses the archive.
        new_parents = list(takewhile(lambda parent: not parent.exists(), folder.parents))
        folder.mkdir(parents=True, exist_ok=True)
        with source.open("rb+") as file:
            sync(file.fileno())
            about = os.fstat(file.fileno())
        known = self.find(sha256, filename)
        path = inside(folder, known.filename if known else filename)
        replace(source, path)
        for changed in (folder, folder.parent, *(new.parent for new in new_parents)):
            sync_folder(changed)
        return local_archive(path, sha256, about)

    def delete(self, sha256: str) -> None:
        """Remove an archive. Its folder stays, because another process may be putting it back."""
        if is_sha256(sha256):
            folder = inside(self._whole, sha256[:2], sha256)
            for name in _names(str(folder)):
                remove(folder / name, self.scratch)

    def __iter__(self) -> Iterator[StoredArchive]:
        """Iterate over all archives in order of their hash."""
        return self.all_except(())

    def all_except(self, hashes: Container[str]) -> Iterator[StoredArchive]:
        """Yield the other archives in order of their hash, without opening the folders of these."""
        for prefix in _names(str(self._whole)):
            for name in _names(f"{self._whole}/{prefix}"):
                if name not in hashes and (archive := self.find(name)) is not None:
                    yield archive

    def strays(self) -> Iterator[Path]:
        """Yield files in folders that are not named by a hash, and second files of one hash."""
        for path in self._whole.glob("??/*/*"):
            archive = self.find(path.parent.name)
            if not path.is_dir() and (archive is None or archive.path != path):
                yield path


def local_archive(path: Path, sha256: str, about: os.stat_result | None = None) -> StoredArchive:
    """Describe a file that is an archive. Raises OSError if there is none."""
    about = about or path.stat()

    def opened() -> BinaryIO:
        return open_shared(path)

    return StoredArchive(sha256, path.name, about.st_size, about.st_mtime, opened, path)


@lru_cache(256)
def _remembered_hash(archive: StoredArchive, _modified: float) -> str:
    """Return the hash of a file, which is read again only if its size or its time has changed."""
    return archive.hash()


def check_names(sha256: str, filename: str) -> None:
    """Raise InvalidArgument unless `sha256` and `filename` are safe as parts of a path."""
    if not is_sha256(sha256) or not _is_filename(filename):
        raise InvalidArgument(f"not a sha256 and the name of a file: {sha256!r}, {filename!r}")


def _is_filename(text: str) -> bool:
    return bool(_FILENAME.fullmatch(text)) and is_plain_name(text)


def _names(folder: str) -> list[str]:
    try:
        return sorted(os.listdir(folder))  # noqa: PTH208 - a Path costs more than the listing
    except OSError:
        return []
