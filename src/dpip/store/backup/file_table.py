"""The files of a backup by name. A mirror has millions, so the list is kept on disk."""

from __future__ import annotations

import hashlib
import sqlite3
import weakref
from contextlib import closing, contextmanager
from itertools import starmap, zip_longest
from operator import eq
from typing import IO, TYPE_CHECKING, Any

import msgspec

from dpip.base.errors import DiskFull

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

PIECE = 2**20


class FileDigest(msgspec.Struct, frozen=True, gc=False):
    """The size of a file in bytes, and its SHA-256."""

    size: int
    sha256: str


def digest_of(content: IO[bytes]) -> FileDigest:
    """Read an open file to its end. Raises OSError."""
    digest = hashlib.sha256()
    size = 0
    while piece := content.read(PIECE):
        digest.update(piece)
        size += len(piece)
    return FileDigest(size, digest.hexdigest())


class FileTable:  # noqa: PLW1641 - it changes, so it has no hash
    """Digests by file name, sorted by name. Methods raise DiskFull."""

    def __init__(self) -> None:
        # An empty name opens a temporary database on disk, which is deleted when it is closed.
        self._database = sqlite3.connect("", check_same_thread=False)
        weakref.finalize(self, self._database.close)
        self._one("CREATE TABLE files (name TEXT PRIMARY KEY, size, sha256) WITHOUT ROWID")

    def add(self, name: str, digest: FileDigest) -> None:
        """Add a file, or replace its digest."""
        self._one("REPLACE INTO files VALUES (?,?,?)", name, digest.size, digest.sha256)

    def get(self, name: str) -> FileDigest | None:
        """Return the digest of a file, or None."""
        row = self._one("SELECT size, sha256 FROM files WHERE name=?", name)
        return FileDigest(*row) if row else None

    def items(self) -> Iterator[tuple[str, FileDigest]]:
        """Yield each name with its digest."""
        with _disk_errors():
            for name, size, sha256 in self._database.execute("SELECT * FROM files ORDER BY name"):
                yield name, FileDigest(size, sha256)

    @property
    def size(self) -> int:
        """The bytes of all files."""
        return int(self._one("SELECT total(size) FROM files")[0])

    def __eq__(self, other: object) -> bool:
        return isinstance(other, FileTable) and all(
            starmap(eq, zip_longest(self.items(), other.items()))
        )

    def __contains__(self, name: str) -> bool:
        return self.get(name) is not None

    def __iter__(self) -> Iterator[str]:
        return (name for name, _ in self.items())

    def __len__(self) -> int:
        return int(self._one("SELECT count(*) FROM files")[0])

    def _one(self, statement: str, *values: object) -> Any:
        with _disk_errors():
            return self._database.execute(statement, values).fetchone()


def sorted_on_disk(names: Iterable[str]) -> Iterator[str]:
    """Take all names, and only then yield them in order. Raises DiskFull."""
    with _disk_errors(), closing(sqlite3.connect("")) as database:
        database.execute("CREATE TABLE names (name TEXT PRIMARY KEY) WITHOUT ROWID")
        database.executemany("REPLACE INTO names VALUES (?)", zip(names))
        for (name,) in database.execute("SELECT name FROM names ORDER BY name"):
            yield name


@contextmanager
def _disk_errors() -> Iterator[None]:
    try:
        yield
    except sqlite3.OperationalError as error:
        raise DiskFull(
            f"cannot keep the list of files in the temporary directory: {error}",
            hint="make room there, or name another one in TMPDIR",
        ) from None
