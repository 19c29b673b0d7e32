"""Archives in the block store: complete files while they are in use, recipes otherwise.

An archive, such as a wheel, can be here in three forms:

- The *complete file*, in an `ArchiveStore`. This is what is sent to an installer.
- The *published file*: the same bytes as a UnixFS file, so that IPFS clients can ask for them by
  CID. Its leaves are ranges of the complete file, and so cost only an index row each.
- The *recipe*: the uncompressed members in chunks, and how to compress them again. The next release
  of the project shares most of these chunks.

It gets them in this order:

1. A download puts the complete file into `files`. The block store does not know it yet (`new`).
2. `add` makes the published file and the recipe, and pins them. An archive that cannot be split
   gets no recipe, and stays complete.
3. When space is short, `size_limit.trim` verifies the recipe and deletes the complete file.
4. `open` rebuilds the complete file when somebody wants it.
5. `remove` forgets the archive, and the next garbage collection deletes its blocks.
"""

from __future__ import annotations

import mmap
import os
import tempfile
import threading
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from dpip.base.hashes import is_sha256
from dpip.base.system.files import open_shared

from ..archive.store import LocalArchives, SharedArchiveStore
from ..budget import stopping_when
from ..cid import CID
from ..errors import ContentMismatch, InvalidArchive, NotFound
from ..recipes import exporter
from ..recipes import recipe as published
from ..recipes.importer import take_apart
from ..recipes.parallel import threads
from .index import store_errors
from .journal import Added, Removed
from .pins import Pins
from .proofs import Proved, is_whole
from .store import Batch

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Iterable, Iterator

    from ..archive.store import ArchiveStore, StoredArchive
    from ..recipes.encoders import Search
    from ..unixfs.importer import Leaf
    from .store import DiskBlockstore

PIN = "archive"
"""Name of the pin that an archive gets when it is added."""
NOTE = 20
"""Minimum seconds between updates of an archive's last use, each of which syncs the disk."""
FIELDS = "id, sha256, filename, size, root, profile, recipe, used"


@dataclass(frozen=True, slots=True)
class Archive:
    """An archive that has been imported into the block store.

    Args:
        id: Its row in the store's index.
        sha256: The hash of the file, as 64 lower-case hexadecimal digits.
        filename: Without a folder, such as "flask-3.0.0.tar.gz".
        size: Of the complete file, in bytes.
        root: The UnixFS file under which it is published.
        profile: The CID that `ipfs add` would give it.
        recipe: How to rebuild it; None for an archive that stays whole.
        used: Its last use, in seconds since the epoch.
    """

    id: int
    sha256: str
    filename: str
    size: int
    root: CID
    profile: CID
    recipe: CID | None
    used: int


class Archives:
    """The archives of a store, by SHA-256. Safe to use from any thread and process.

    Args:
        store: Holds their list, their recipes and their pins.
        files: Holds the complete files. Default: a folder next to the blocks.
        is_secret: Gets a SHA-256, and returns whether that archive must never be split. A chunk is
            named by its hash, so whoever can ask the store for blocks could test guesses of it.
    """

    def __init__(
        self,
        store: DiskBlockstore,
        files: ArchiveStore | None = None,
        *,
        is_secret: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self.store = store
        self._is_secret = is_secret
        self.pins = Pins(store)
        self._rebuild_locks = tuple(threading.Lock() for _ in range(64))
        """The hash of an archive chooses one, so that their number does not grow with the store."""
        with store_errors(store.folder):
            self.files = LocalArchives(store.folder) if files is None else files

    def find(self, sha256: str) -> Archive | None:
        """Return the record of an archive, or None.

        Args:
            sha256: The SHA-256 of the archive in lower-case hexadecimal.
        """
        return self._one("sha256", bytes.fromhex(sha256)) if is_sha256(sha256) else None

    def find_all(self, hashes: Iterable[str]) -> Iterator[Archive]:
        """Yield the records of those archives that have one, with one query for hundreds.

        Args:
            hashes: The SHA-256 of each archive in lower-case hexadecimal.
        """
        digests = map(bytes.fromhex, filter(is_sha256, hashes))
        while batch := list(islice(digests, 500)):
            query = f"SELECT {FIELDS} FROM archives WHERE sha256 IN ({','.join('?' * len(batch))})"
            yield from map(_archive, self.store.index.read(query, *batch))

    def named(self, filename: str) -> Archive | None:
        """Return the newest archive of that file name, or None.

        Args:
            filename: The archive's file name, without a folder.
        """
        return self._one("filename", filename)

    def published_as(self, root: CID) -> Archive | None:
        """Return the archive whose published file is `root`, or None."""
        return self._one("root", root.raw)

    def with_recipe(self, recipe: CID) -> Archive | None:
        """Return the archive that a recipe was made of, or None.

        Args:
            recipe: The root of the recipe, as in `Archive.recipe`.
        """
        return self._one("recipe", recipe.raw)

    def pinned_names(self) -> set[str]:
        """Return the file names of the archives that have a pin besides the automatic one."""
        # The condition matches that of the partial index, so that SQLite uses it.
        query = (
            "SELECT filename FROM pins CROSS JOIN archives ON root = cid WHERE name <> 'archive'"
        )
        return {filename for (filename,) in self.store.index.read(query)}

    def newest(self) -> int:
        """Return a number that increases with each added archive."""
        return int(self.store.index.read_one("SELECT ifnull(max(id), 0) FROM archives")[0])

    def listing(self) -> Iterator[Archive]:
        """Yield all archives, oldest first."""
        # In pages, so that no query is open while the caller changes the table.
        last = 0
        while rows := self.store.index.read(
            f"SELECT {FIELDS} FROM archives WHERE id > ? ORDER BY id LIMIT 500", last
        ):
            yield from map(_archive, rows)
            last = rows[-1][0]

    def present(self) -> Iterator[Archive]:
        """Yield the archives whose complete file can be deleted, without reading other records."""
        files = (file for file in self.files if not file.is_permanent)
        return (archive for file in files if (archive := self.find(file.sha256)))

    def whole(self, archive: Archive) -> StoredArchive | None:
        """Return the whole file of an archive if it is here.

        Args:
            archive: Its record, as `find` returns it.
        """
        return self.files.find(archive.sha256, archive.filename)

    def has(self, sha256: str, filename: str | None = None) -> bool:
        """Return whether an archive is here, whole or as a recipe.

        Args:
            sha256: The SHA-256 of the archive in lower-case hexadecimal.
            filename: Its probable file name, which saves a search.
        """
        if self.files.find(sha256, filename) is not None:
            return True
        archive = self.find(sha256)
        # A record alone is not enough: without a recipe, the complete file was the only copy.
        return archive is not None and archive.recipe is not None

    def add(self, sha256: str, *, search: Search | None = None, split: bool = True) -> Archive:
        """Add a complete file from `files` to the block store, and pin it. Raises NotFound.

        Args:
            sha256: The SHA-256 of the archive in lower-case hexadecimal.
            search: Remembers compressor settings from one archive to the next.
            split: Whether the archive is split into chunks. Not splitting it is much faster.
        """
        if (archive := self.find(sha256)) is not None:
            self.pins.add(archive.root, PIN)  # It may have been unpinned.
            return archive
        file = self.files.find(sha256)
        if file is None:
            raise NotFound(f"no archive {sha256}")
        # Chunks would bring the content of a remote store back to the local disk.
        split = split and not isinstance(self.files, SharedArchiveStore)
        # Beside a file that is never deleted, they would only take more space.
        split = split and not file.is_permanent
        split = split and not self._is_secret(sha256)
        try:
            return self._import(file, search, split=split, pins=True)
        except FileNotFoundError as error:
            # It was deleted after `find`, or a remote store finds out only now that it is gone.
            raise NotFound(f"{file.filename} is gone: {error.strerror}") from None

    def open(self, sha256: str) -> StoredArchive:
        """Return the complete file, rebuilt if necessary. Raises NotFound for an unknown archive.

        The file is kept for at least `size_limit.KEEP` seconds. Raises ContentMismatch or
        Unavailable if it cannot be rebuilt on this machine.

        Args:
            sha256: The SHA-256 of the archive in lower-case hexadecimal.
        """
        archive = self.find(sha256)
        if archive is None:
            raise NotFound(f"no archive {sha256}")
        # Rebuilding takes as long as compressing. If ten installers ask for the same wheel, one
        # rebuilds it, and the others find the file when they get the lock.
        with self._rebuild_locks[int(sha256[:2], 16) % len(self._rebuild_locks)]:
            whole = self.whole(archive)
            if whole is None:
                # It goes on if this caller leaves, so that the next attempt finds the file.
                with stopping_when(lambda: False), store_errors(self.files.scratch):
                    whole = self._rebuild(archive)
        now = int(self.store.clock())
        if now - archive.used >= NOTE:
            with self.store.index.write() as db:
                db.execute("UPDATE archives SET used = ? WHERE id = ?", (now, archive.id))
        return whole

    def touch(self, sha256s: Iterable[str]) -> None:
        """Update the last use of archives. Unknown ones are ignored.

        Args:
            sha256s: Their SHA-256 hashes in hexadecimal.
        """
        now = int(self.store.clock())
        with self.store.index.write() as db:
            db.executemany(
                "UPDATE archives SET used = ? WHERE sha256 = ? AND used <= ?",
                ((now, bytes.fromhex(sha256), now - NOTE) for sha256 in sha256s),
            )

    def remove(self, sha256: str, *, only_if: Callable[[Archive], bool] = lambda _: True) -> bool:
        """Remove an archive and its complete file if `only_if` is true; return whether it was.

        `only_if` is called inside the write transaction, so nobody can pin the archive between its
        answer and the removal. Blocks are left to garbage collection. The file is deleted after the
        commit, so a crash in between leaves a new archive, not a lost one.

        Args:
            sha256: The SHA-256 of the archive in lower-case hexadecimal.
            only_if: Gets the archive's record, and returns whether to remove it.
        """
        with self.store.index.write() as db:
            archive = self.find(sha256)
            if archive is None or not only_if(archive):
                return False
            db.execute("DELETE FROM leaves WHERE archive = ?", (archive.id,))
            db.execute("DELETE FROM archives WHERE id = ?", (archive.id,))
            self.pins.remove(archive.root, PIN)
            self.store.journal.write(Removed(sha256))
        self.files.delete(sha256)
        return True

    def restore_blocks(self, archive: Archive) -> Archive | None:
        """Split a complete archive again, and return its new record; None if the file is gone.

        Args:
            archive: Its record, as `find` returns it.
        """
        whole = self.whole(archive)
        if whole is None:
            return None
        if archive.recipe is not None and is_whole(self.store, archive.recipe):
            # The recipe lacks no block, so an encoder may have changed since it was proved.
            with self.store.index.write() as db:
                db.execute("DELETE FROM proved")
        return self._import(whole, None, split=archive.recipe is not None)

    def new(self) -> Iterator[StoredArchive]:
        """Yield whole files that were never added."""
        return (file for file in self.files if self.find(file.sha256) is None)

    def _rebuild(self, archive: Archive) -> StoredArchive:
        """Make the complete file from the recipe, and put it into `files`."""
        if archive.recipe is None:
            raise NotFound(f"the only copy of {archive.filename} is gone")
        handle, name = tempfile.mkstemp(dir=self.files.scratch, prefix="making-")
        part = Path(name)
        try:
            with os.fdopen(handle, "wb") as file:
                about = exporter.rebuild(self.store.get, archive.recipe, file.write)
            # `rebuild` has compared the bytes with the hash that the recipe states. Only the index
            # says that this recipe belongs to this archive, so that is checked, too.
            if about.sha256 != archive.sha256:
                raise ContentMismatch(f"the recipe of {archive.filename} is of another file")
            return self.files.put(part, archive.sha256, archive.filename)
        finally:
            part.unlink(missing_ok=True)

    def _import(
        self, whole: StoredArchive, search: Search | None, *, split: bool, pins: bool = False
    ) -> Archive:
        """Store the blocks of a complete file, then record it as an archive."""
        proved = Proved(self.store.index)
        recipe = None
        with whole.as_file() as path, open_shared(path) as source, Batch(self.store) as batch:
            # The published file and the recipe each take a pass over the file. They run side by
            # side.
            publishing = threads().submit(published.publish, _FileBytes(source))
            try:
                if split:
                    recipe = take_apart(view(path), batch.add, search=search, proved=proved)
            except InvalidArchive:
                # For example a zip64 file. It can still be served, but only as a complete file.
                pass
            finally:
                # Also after an error: the other thread reads `source`, which is about to be closed.
                file, profile = publishing.result()
            # Only the inner nodes. The leaves stay in the complete file, see `record_leaves`.
            for node in file.nodes:
                batch.add(node)
        # The batch is on disk by now, so the record never refers to blocks that a crash has lost.
        with self.store.index.write() as db:
            proved.write(db)
            cids = str(file.cid), str(profile.cid), None if recipe is None else str(recipe)
            line = Added(whole.sha256, whole.filename, file.size, *cids)
            self.store.journal.write(line)
            number = record(db, line, int(self.store.clock()))
            record_leaves(db, number, file.leaves)
            if pins:
                # In the same transaction: maintenance does not add a recorded archive again.
                self.pins.add(file.cid, PIN)
        archive = self.find(whole.sha256)
        if archive is None:
            raise NotFound(f"{whole.filename} was removed while it came in")
        return archive

    def _one(self, column: str, value: bytes | str) -> Archive | None:
        row = self.store.index.read_one(
            f"SELECT {FIELDS} FROM archives WHERE {column} = ? ORDER BY id DESC LIMIT 1", value
        )
        return None if row is None else _archive(row)


def _archive(row: tuple[int, bytes, str, int, bytes, bytes, bytes | None, int]) -> Archive:
    number, sha256, filename, size, root, profile, recipe, used = row
    recipe_cid = None if recipe is None else CID(recipe)
    return Archive(number, sha256.hex(), filename, size, CID(root), CID(profile), recipe_cid, used)


def record(db: sqlite3.Connection, line: Added, now: int) -> int:
    """Write an archive into the index and return its number.

    It may be there already: `restore_blocks` imports it again, and two processes may add it at the
    same time. Then it gets the new recipe, which has to be verified before the file is deleted.
    """
    sha256 = bytes.fromhex(line.sha256)
    db.execute(
        "INSERT INTO archives (sha256, filename, size, root, profile, recipe, used)"
        " VALUES (?, ?, ?, ?, ?, ?, ?)"
        " ON CONFLICT (sha256) DO UPDATE SET recipe = excluded.recipe, proof = NULL",
        (
            sha256,
            line.filename,
            line.size,
            CID.parse(line.root).raw,
            CID.parse(line.profile).raw,
            None if line.recipe is None else CID.parse(line.recipe).raw,
            now,
        ),
    )
    (number,) = db.execute("SELECT id FROM archives WHERE sha256 = ?", (sha256,)).fetchone()
    return int(number)


def record_leaves(db: sqlite3.Connection, number: int, leaves: Iterable[Leaf]) -> None:
    """Write the offsets of an archive's leaves into the index."""
    rows = ((leaf_key(leaf.cid), number, leaf.offset, leaf.length) for leaf in leaves)
    db.executemany("INSERT OR IGNORE INTO leaves VALUES (?, ?, ?, ?)", rows)


def leaf_key(cid: CID) -> bytes:
    """Return the part of a leaf's sha2-256 that it is looked up by."""
    return cid.multihash[2:18]


class _FileBytes:
    """Reads slices of a file. Mapped pages would count as memory of the process."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._size = os.fstat(file.fileno()).st_size

    def __len__(self) -> int:
        return self._size

    def __getitem__(self, part: slice) -> bytes:
        start, stop, _ = part.indices(self._size)
        self._file.seek(start)
        return self._file.read(max(0, stop - start))


def view(path: Path) -> memoryview:
    """Return a file's bytes, mapped."""
    if path.stat().st_size == 0:
        return memoryview(b"")  # an empty file cannot be mapped
    with open_shared(path) as file:
        return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
