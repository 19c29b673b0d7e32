"""The archives that only the owner of a home may read, or only its readers.

All indexes share one archive store. A file that the owner's tools have downloaded from a company's
index must not reach other users or peers, even if they know its hash. It gets a mark before it
enters the store. Marks are empty files beside the archives, so they outlast any database.

The files of private packages are marked too. Otherwise they would become public when nothing lists
them as private: after an import was killed, a route was removed, or the home has left its team.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING

from dpip.base.packages.hashes import is_sha256
from dpip.base.system.files import sync_folder
from dpip.base.system.names import inside
from dpip.home import Home, disk_errors

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


def _exists(path: str) -> bool:
    """Like `Path.exists`, without making a `Path`. A file request asks several times."""
    try:
        os.stat(path)  # noqa: PTH116
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True


def is_private_archive(home: Path, sha256: str) -> bool:
    """Return whether an archive is marked for the owner or for readers, without listing marks."""
    roots = {home, Home(home).shared.root}
    places = (Home.owner_files, Home.reader_files)
    return any(_exists(str(inside(root / place, sha256))) for root in roots for place in places)


class MarkedFiles:
    """A set of SHA-256 hashes. Only `in` sees what other processes have added meanwhile."""

    def __init__(self, home: Path, place: Path) -> None:
        self._folder = home / place
        # A secondary of a shared home reads the primary's archives, so their marks hold there too.
        self._folders = {self._folder, Home(home).shared.root / place}
        self._hashes: set[str] = set()
        self._is_loaded = False

    def load(self) -> None:
        """List the marks, once. From then on, they hold even if somebody deletes their folder."""
        if not self._is_loaded:
            for folder in self._folders:
                with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                    self._hashes.update(os.listdir(folder))  # noqa: PTH208 - a `Path` costs more
            self._is_loaded = True

    def __contains__(self, sha256: object) -> bool:
        name = str(sha256)
        # The node goes on storing files while a command publishes, which may take hours.
        return name in self._hashes or (
            is_sha256(name) and any(_exists(f"{folder}/{name}") for folder in self._folders)
        )

    def __iter__(self) -> Iterator[str]:
        self.load()
        return iter(tuple(self._hashes))

    def __len__(self) -> int:
        self.load()
        return len(self._hashes)

    def add(self, sha256: str) -> None:
        """Mark an archive. Raises DiskFull and HomeNotWritable."""
        mark = inside(self._folder, sha256)
        self._hashes.add(sha256)
        self.restore()
        with disk_errors(self._folder):
            mark.touch()

    def restore(self) -> None:
        """Write all marks if their folder is missing. Raises DiskFull and HomeNotWritable.

        Who empties the store by hand deletes them too, but not the archives kept as chunks.
        """
        if self._hashes and not self._folder.exists():
            with disk_errors(self._folder):
                self._folder.mkdir(parents=True, exist_ok=True)
                for sha256 in self:
                    inside(self._folder, sha256).touch()

    def sync(self) -> None:
        """Make the marks durable. Call it before a marked archive enters the store."""
        with disk_errors(self._folder), contextlib.suppress(FileNotFoundError):
            sync_folder(self._folder)


class ReaderFiles(MarkedFiles):
    """The archives that came as private packages. The public index may have some of them too."""

    def __init__(self, home: Path) -> None:
        super().__init__(home, Home.reader_files)


class OwnerFiles(MarkedFiles):
    """The archives that only the owner may read."""

    def __init__(self, home: Path) -> None:
        super().__init__(home, Home.owner_files)
        self.load()

    def discard(self, sha256: str) -> None:
        """Remove the mark of an archive that has also come from a source of the node's index."""
        if sha256 in self:
            self._hashes.discard(sha256)
            with contextlib.suppress(OSError):
                inside(self._folder, sha256).unlink()
