"""Archives in the block store: complete files while they are in use, recipes otherwise.

An archive, such as a wheel, can be here in three forms:

- The *complete file*, in an `ArchiveStore`. This is what is sent to an installer.
- A *UnixFS file* with the same bytes, so that IPFS clients can ask for them by CID. Its leaves are
  ranges of the complete file, and so cost only an index row each. An archive can have several
  (`layouts.py`). The first is its *root*, and the CIDs of the others are its *aliases*.
- The *recipe*: the uncompressed members in chunks, and how to compress them again. The next release
  of the project shares most of these chunks.

It gets them in this order:

1. A download puts the complete file into `files`. The block store does not know it yet (`new`).
2. `add` makes the UnixFS file and the recipe, and pins them. An archive that cannot be split
   gets no recipe, and stays complete. The recipe may also be left to `split`.
3. When space is short, `size_limit.trim` verifies the recipe and deletes the complete file.
4. `open` rebuilds the complete file when somebody wants it.
5. `remove` forgets the archive, and the next garbage collection deletes its blocks.
"""

from __future__ import annotations

import logging
import mmap
import os
import tempfile
import threading
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from dpip.archives.store import LocalArchives
from dpip.base.packages.hashes import is_sha256
from dpip.base.system.added_rows import added_rows
from dpip.base.system.claims import Claims
from dpip.base.system.files import open_shared

from ..budget import stopping_when
from ..cid import CID, DAG_PB, RAW
from ..errors import ContentMismatch, InvalidArchive, LimitExceeded, NotFound
from ..recipes import exporter
from ..recipes.importer import take_apart
from ..recipes.parallel import threads
from .index import store_errors
from .journal import Added, Aliased, Removed
from .layouts import (
    leaf_key,
    matching_layout,
    member_layout,
    missing_node,
    standard_layout,
    stored_layout,
)
from .pins import Pins
from .proofs import Proved, is_whole
from .shared_store import SharedArchiveStore
from .store import Batch

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from dpip.archives.store import ArchiveStore, StoredArchive
    from dpip.archives.zips import Sliceable
    from dpip.base.system.added_rows import AddedRows, Row

    from ..blockstore import Block, Blockstore
    from ..recipes.encoders import Search
    from .layouts import FileLayout
    from .store import DiskBlockstore

log = logging.getLogger(__name__)
PIN = "archive"
"""Name of the pin that an archive gets when it is added."""
MAX_LAYOUTS = 6
"""Of one archive. An index could list it under any number of CIDs, and each costs rows."""
NOTE = 20
"""Minimum seconds between updates of an archive's last use, each of which syncs the disk."""
FIELDS = "id, sha256, filename, size, root, profile, recipe, used"


@dataclass(frozen=True, slots=True)
class Archive:
    """An archive that has been imported into the block store.

    Args:
        id: Its row in the store's index.
        root: Its first UnixFS file, which has the automatic pin. This is the same as `profile`,
            except in a store of format 1, which gave wheels the member layout.
        profile: The CID that `ipfs add` gives it. `Archives.standard_cid` makes that readable.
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
        claims: The files that other processes need, which are not removed. Default: none.
    """

    def __init__(
        self,
        store: DiskBlockstore,
        files: ArchiveStore | None = None,
        *,
        is_secret: Callable[[str], bool] = lambda _: False,
        claims: Claims | None = None,
    ) -> None:
        self.store = store
        self.claims = claims or Claims(None)
        self._is_secret = is_secret
        self.pins = Pins(store)
        self._rebuild_locks = tuple(threading.Lock() for _ in range(64))
        """The hash of an archive chooses one, so that their number does not grow with the store."""
        self.rebuilt_size = 0
        """Bytes of the complete files that `open` has rebuilt."""
        with store_errors(store.folder):
            self.files = LocalArchives(store.folder) if files is None else files

    def find(self, sha256: str) -> Archive | None:
        """Return the record of an archive by its lower-case hexadecimal SHA-256, or None."""
        return self._one("sha256", bytes.fromhex(sha256)) if is_sha256(sha256) else None

    def find_all(self, hashes: Iterable[str]) -> Iterator[Archive]:
        """Yield the records of those archives that have one, with one query for hundreds."""
        digests = map(bytes.fromhex, filter(is_sha256, hashes))
        while batch := list(islice(digests, 500)):
            query = f"SELECT {FIELDS} FROM archives WHERE sha256 IN ({','.join('?' * len(batch))})"
            yield from map(_archive, self.store.index.read(query, *batch))

    def named(self, filename: str) -> Archive | None:
        """Return the newest archive of that file name, or None."""
        return self._one("filename", filename)

    def named_like(self, pattern: str) -> list[Archive]:
        """Return the archives whose file name matches a pattern of SQL's LIKE, oldest first."""
        # The subquery reads only the index of names.
        matching = "SELECT id FROM archives WHERE filename LIKE ?"
        query = f"SELECT {FIELDS} FROM archives WHERE id IN ({matching}) ORDER BY id"
        return list(map(_archive, self.store.index.read(query, pattern)))

    def published_as(self, cid: CID) -> Archive | None:
        """Return the archive that has a CID of any version as its root or an alias, or None."""
        raw = cid.to_v1().raw
        row = self.store.index.read_one(
            f"SELECT {FIELDS} FROM archives"
            " WHERE root = ? OR id = (SELECT archive FROM aliases WHERE cid = ?)",
            raw,
            raw,
        )
        return None if row is None else _archive(row)

    def cids(self, archive: Archive) -> list[CID]:
        """Return the root of an archive, and then its aliases."""
        rows = self.store.index.read("SELECT cid FROM aliases WHERE archive = ?", archive.id)
        return [archive.root, *(CID(raw) for (raw,) in rows)]

    def aliases_of(self, archives: Iterable[Archive]) -> list[tuple[int, CID]]:
        """Return the aliases of many archives, each with the `id` of its archive."""
        query = "SELECT archive, cid FROM aliases WHERE archive IN (SELECT value FROM json_each(?))"
        rows = self.store.index.read(query, str([archive.id for archive in archives]))
        return [(number, CID(raw)) for number, raw in rows]

    def standard_cid(self, archive: Archive) -> CID:
        """Return the CID under which an archive is published: the one that `ipfs add` gives it.

        An archive from a store of format 1 is read for that, once. If that is impossible, because
        it is damaged or this machine cannot rebuild it, the result is its root.
        """
        if archive.root == archive.profile or self.published_as(archive.profile):
            return archive.profile
        try:
            return self._add_layout(archive, standard_layout)
        except (NotFound, ContentMismatch) as error:
            log.warning("cannot read %s: %s; run `dpip store verify`", archive.filename, error)
            return archive.root

    def member_cid(self, archive: Archive) -> CID:
        """Give an archive the member layout, and return its CID. Raises the errors of `open`."""
        return self._add_layout(archive, member_layout)

    def add_alias(self, archive: Archive, cid: CID, nodes: Blockstore) -> None:
        """Make an archive readable under the CID that another program has given it.

        It is checked that the UnixFS file `cid` has the bytes of the archive. Only its inner nodes
        are read from `nodes`, no leaves. Raises the errors of `open` and of
        `layouts.matching_layout`.
        """
        known = self.cids(archive)
        if cid.to_v1() in known and not missing_node(self.store, cid):
            return
        if cid.to_v1() not in known and len(known) >= MAX_LAYOUTS:
            raise LimitExceeded(f"{archive.filename} has {MAX_LAYOUTS} CIDs already")
        self._add_layout(archive, lambda data: matching_layout(data, cid, nodes))

    def nodes_of(self, archive: Archive, cid: CID) -> Sequence[Block]:
        """Return the inner nodes of a layout, which `add_alias` needs. Raises IpfsError.

        `cid` is one of the archive's `cids`.
        """
        return stored_layout(self.store, cid, archive.size).nodes

    def with_recipe(self, recipe: CID) -> Archive | None:
        """Return the archive whose recipe has this root, or None."""
        return self._one("recipe", recipe.raw)

    def with_leaf(self, cid: CID) -> set[str]:
        """Return the SHA-256 of each archive that has a block as a leaf of one of its layouts.

        Blocks are found by their hash, so a client can name any codec in `cid`.
        """
        rows = self.store.index.read(
            "SELECT sha256 FROM leaves JOIN archives ON id = archive WHERE hash IN (?, ?)",
            *(leaf_key(CID.v1(codec, cid.multihash)) for codec in (RAW, DAG_PB)),
        )
        return {sha256.hex() for (sha256,) in rows}

    def pinned_names(self) -> set[str]:
        """Return the file names of the archives that have a pin besides the automatic one."""
        pinned = (self.published_as(pin.cid) for pin in self.pins.except_automatic())
        return {archive.filename for archive in pinned if archive is not None}

    def newest(self) -> int:
        """Return a number that increases by one with each added archive, recipe or alias."""
        query = "SELECT total(seq) FROM sqlite_sequence WHERE name IN ('archives', 'aliases')"
        return int(self.store.index.read_one(query)[0])

    def added_after(self, last: Row | None) -> AddedRows:
        """Return the number, SHA-256 and file name of each newer archive; see `added_rows`."""
        return added_rows(self.store.index.read, "archives", "lower(hex(sha256)), filename", last)

    def count(self) -> int:
        """Return the number of archives."""
        return int(self.store.index.read_one("SELECT count(*) FROM archives")[0])

    def has_recipes(self) -> bool:
        """Return whether any complete file could be rebuilt."""
        return bool(self.store.index.read("SELECT 1 FROM archives WHERE recipe NOTNULL LIMIT 1"))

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
        """Return the whole file of an archive if it is here."""
        return self.files.find(archive.sha256, archive.filename)

    def has(self, sha256: str, filename: str | None = None) -> bool:
        """Return whether an archive is here, whole or as a recipe.

        Its probable `filename` saves a search.
        """
        if self.files.find(sha256, filename) is not None:
            return True
        archive = self.find(sha256)
        # A record alone is not enough: without a recipe, the complete file was the only copy.
        return archive is not None and archive.recipe is not None

    def add(self, sha256: str, *, search: Search | None = None, split: bool = True) -> Archive:
        """Add a complete file from `files` to the block store, and pin it. Raises NotFound.

        `search` remembers compressor settings from one archive to the next. It is much faster not
        to `split` the archive into chunks.
        """
        if (archive := self.find(sha256)) is not None:
            self.pins.add(archive.root, PIN)  # It may have been unpinned.
            return archive
        file = self.files.find(sha256)
        if file is None:
            raise NotFound(f"no archive {sha256}")
        try:
            return self._import(file, search, split=split and self._may_split(file), pins=True)
        except FileNotFoundError as error:
            # It was deleted after `find`, or a remote store finds out only now that it is gone.
            raise NotFound(f"{file.filename} is gone: {error.strerror}") from None

    def split(self, archive: Archive, search: Search | None = None) -> Archive:
        """Give an archive its recipe, if it can have one; return its new record."""
        whole, proved = self.whole(archive), Proved(self.store.index)
        if whole is None or not self._may_split(whole):
            return archive
        try:
            with whole.as_file() as path, Batch(self.store) as batch:
                recipe = take_apart(view(path), batch.add, search=search, proved=proved)
        except (InvalidArchive, FileNotFoundError):
            return archive
        with self.store.index.write() as db:
            if self.find(archive.sha256) is not None:
                proved.write(db)
                cids = str(archive.root), str(archive.profile), str(recipe)
                line = Added(archive.sha256, archive.filename, archive.size, *cids)
                self.store.journal.write(line)
                record(db, line, archive.used)
        return self.find(archive.sha256) or archive

    def _may_split(self, file: StoredArchive) -> bool:
        # Chunks would bring the content of a remote store back to the local disk. And beside a
        # file that is never deleted, they would only take more space.
        is_kept_anyway = isinstance(self.files, SharedArchiveStore) or file.is_permanent
        return not (is_kept_anyway or self._is_secret(file.sha256))

    def open(self, sha256: str) -> StoredArchive:
        """Return the complete file, rebuilt if necessary. Raises NotFound for an unknown archive.

        The file is kept for at least `size_limit.KEEP` seconds. Raises ContentMismatch or
        Unavailable if it cannot be rebuilt on this machine.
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
                self.rebuilt_size += whole.size
        now = int(self.store.clock())
        if now - archive.used >= NOTE:
            with self.store.index.write() as db:
                db.execute("UPDATE archives SET used = ? WHERE id = ?", (now, archive.id))
        return whole

    def touch(self, sha256s: Iterable[str]) -> None:
        """Update the last use of archives. Unknown ones are ignored."""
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
        """
        with self.store.index.write() as db:
            archive = self.find(sha256)
            if archive is None or not only_if(archive):
                return False
            db.execute("DELETE FROM leaves WHERE archive = ?", (archive.id,))
            db.execute("DELETE FROM aliases WHERE archive = ?", (archive.id,))
            db.execute("DELETE FROM archives WHERE id = ?", (archive.id,))
            self.pins.remove(archive.root, PIN)
            self.store.journal.write(Removed(sha256))
        self.files.delete(sha256)
        return True

    def remove_new(self, file: StoredArchive, forget: Callable[[str], None]) -> bool:
        """Delete one of the `new` files, unless it is claimed or was added; return whether it was.

        `forget` gets its SHA-256 first.
        """
        # The transaction keeps `add` from recording a file that is gone.
        with self.claims.deleting(file.filename) as is_free, self.store.index.write():
            if not is_free or self.find(file.sha256) is not None:
                return False
            forget(file.sha256)
            self.files.delete(file.sha256)
        return True

    def restore_blocks(self, archive: Archive) -> Archive | None:
        """Split a complete archive again, and return its new record; None if the file is gone."""
        whole = self.whole(archive)
        if whole is None:
            return None
        if archive.recipe is not None and is_whole(self.store, archive.recipe):
            # The recipe lacks no block, so an encoder may have changed since it was proved.
            with self.store.index.write() as db:
                db.execute("DELETE FROM proved")
        restored = self._import(whole, None, split=archive.recipe is not None)
        # The nodes of another program's layout come back only with the next `add_alias`.
        if any(missing_node(self.store, cid) for cid in self.cids(restored)):
            self.member_cid(restored)
        return restored

    def new(self) -> Iterator[StoredArchive]:
        """Yield whole files that were never added."""
        return (file for file in self.files if self.find(file.sha256) is None)

    def _rebuild(self, archive: Archive) -> StoredArchive:
        """Make the complete file from the recipe, and put it into `files`."""
        with self._rebuilt(archive) as part:
            return self.files.put(part, archive.sha256, archive.filename)

    @contextmanager
    def _rebuilt(self, archive: Archive) -> Iterator[Path]:
        """Yield a temporary file with the bytes that the recipe of an archive gives."""
        if archive.recipe is None:
            raise NotFound(f"the only copy of {archive.filename} is gone")
        with store_errors(self.files.scratch):
            handle, name = tempfile.mkstemp(dir=self.files.scratch, prefix="making-")
        part = Path(name)
        try:
            with store_errors(self.files.scratch), os.fdopen(handle, "wb") as file:
                about = exporter.rebuild(self.store.get, archive.recipe, file.write)
            # `rebuild` has compared the bytes with the hash that the recipe states. Only the index
            # says that this recipe belongs to this archive, so that is checked, too.
            if about.sha256 != archive.sha256:
                raise ContentMismatch(f"the recipe of {archive.filename} is of another file")
            yield part
        finally:
            part.unlink(missing_ok=True)

    def _add_layout(self, archive: Archive, make: Callable[[Sliceable], FileLayout]) -> CID:
        """Record the layout that a function makes of an archive's bytes, and return its CID."""
        whole = self.whole(archive)
        try:
            # Not `open`: a mirror that is published anew would get back all its complete files.
            with (
                whole.as_file() if whole else self._rebuilt(archive) as path,
                open_shared(path) as source,
            ):
                layout = make(_FileBytes(source))
        except FileNotFoundError:
            raise NotFound(f"{archive.filename} is gone") from None
        self.store.put(layout.nodes)
        with self.store.index.write() as db:
            current = self.find(archive.sha256)
            if current is None:
                raise NotFound(f"{archive.filename} was removed while it was read")
            if record_layout(db, current.id, layout):
                self.store.journal.write(Aliased(archive.sha256, str(layout.cid)))
        return layout.cid

    def _import(
        self, whole: StoredArchive, search: Search | None, *, split: bool, pins: bool = False
    ) -> Archive:
        """Store the blocks of a complete file, then record it as an archive."""
        proved = Proved(self.store.index)
        recipe = None
        with whole.as_file() as path, open_shared(path) as source, Batch(self.store) as batch:
            # The layout and the recipe each take a pass over the file. They run side by side.
            hashing = threads().submit(standard_layout, _FileBytes(source))
            try:
                if split:
                    recipe = take_apart(view(path), batch.add, search=search, proved=proved)
            except InvalidArchive:
                # For example a zip64 file. It can still be served, but only as a complete file.
                pass
            finally:
                # Also after an error: the other thread reads `source`, which is about to be closed.
                layout = hashing.result()
            # Only the inner nodes. The leaves stay in the complete file, see `record_layout`.
            for node in layout.nodes:
                batch.add(node)
        # The batch is on disk by now, so the record never refers to blocks that a crash has lost.
        with self.store.index.write() as db:
            if self.files.find(whole.sha256, whole.filename) is None:
                raise NotFound(f"{whole.filename} was removed while it came in")
            proved.write(db)
            # An archive that is restored keeps its root, because pins name that.
            known = self.find(whole.sha256)
            root = layout.cid if known is None else known.root
            cids = str(root), str(layout.cid), None if recipe is None else str(recipe)
            size = sum(leaf.length for leaf in layout.leaves)
            line = Added(whole.sha256, whole.filename, size, *cids)
            self.store.journal.write(line)
            if record_layout(db, record(db, line, int(self.store.clock())), layout):
                self.store.journal.write(Aliased(whole.sha256, str(layout.cid)))
            if pins:
                # In the same transaction: maintenance does not add a recorded archive again.
                self.pins.add(root, PIN)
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


def record_layout(db: sqlite3.Connection, number: int, layout: FileLayout) -> bool:
    """Write a layout of the archive `number` into the index; return whether it is a new alias."""
    rows = ((leaf_key(leaf.cid), number, leaf.offset, leaf.length) for leaf in layout.leaves)
    db.executemany("INSERT OR IGNORE INTO leaves VALUES (?, ?, ?, ?)", rows)
    added = db.execute(
        "INSERT OR IGNORE INTO aliases (cid, archive)"
        " SELECT :cid, id FROM archives WHERE id = :id AND root <> :cid",
        {"cid": layout.cid.to_v1().raw, "id": number},
    )
    return added.rowcount > 0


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
