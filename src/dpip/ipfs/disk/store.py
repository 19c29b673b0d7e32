"""Block store in a directory, with many readers and one writer. Survives crashes.

    index.sqlite      positions of blocks, pins, archives
    packs/*.pack      compressed frames of blocks, append-only
    journal.jsonl     archives and pins, from which a lost index is rebuilt
    whole/ab/<sha256> complete archives, which contain the leaves of their layouts

Most blocks are small. So they are compressed in groups, called *frames*, which are appended to
large files, called *packs*. The index maps a block's hash to its frame, and a frame to its place in
a pack. Deleting a block only changes the index. `compaction` later copies the blocks that are left
to another pack, and deletes the old one.

A write appends frames to a pack, syncs it, and then commits to the index. So the index never refers
to missing data. The commit is synced too. What a crash leaves in a pack without one was never
reported as stored, and the next write truncates it.

A node and several commands may have the store open at once. The write transaction of the index is
the only lock between them, and packs are written only inside it. So some methods open one although
they write nothing: they wait until no other process is halfway through a write. Readers take no
lock, and look again if a block has moved.
"""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING

from cachetools import LRUCache

from ..cid import CID, RAW, verify
from ..errors import ContentMismatch, Damaged, NotFound
from . import frames
from .index import BlockIndex, add_frame, store_errors, touch_block
from .journal import Journal
from .packs import PACK, Packs

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from pathlib import Path

    from ..blockstore import Block

BATCH = 8 * 2**20
"""Size at which a batch of blocks is written, in bytes."""
CACHE = 32 * 2**20
"""Size of the cache for decompressed frames, in bytes."""
TRIES = 5
"""How often a block is looked up if its pack is gone each time."""
INDEX = "index.sqlite"
REBUILT_INDEX = "index.remade.sqlite"


class DiskBlockstore:
    """Blocks in pack files. See `WritableBlockstore` for the methods.

    Raises Damaged if the index is missing or not readable, and Unwritable, Unavailable or
    NewerFormat.

    Args:
        folder: Holds the packs, their index and the journal. It is created if necessary.
        clock: Returns seconds since the epoch, for the age of blocks.
        pack_size: The size in bytes at which a new pack is started.
        reindexing: Open the store with a new index, which `reindex` fills.
    """

    def __init__(
        self,
        folder: Path,
        *,
        clock: Callable[[], float] = time.time,
        pack_size: int = PACK,
        reindexing: bool = False,
    ) -> None:
        with store_errors(folder):
            folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        self.packs = Packs(folder / "packs", pack_size)
        place = folder / (REBUILT_INDEX if reindexing else INDEX)
        if not reindexing and not _has_bytes(place) and any(self.packs.on_disk()):
            # A new, empty index would know none of the packs, so all would be deleted as strays.
            raise Damaged(f"{place} is missing, but there are packs")
        self.index = BlockIndex(place)
        self._deleted_indexes: list[BlockIndex] = []
        """They stay open, because other threads may still read them."""
        self.journal = Journal(folder / "journal.jsonl")
        self.clock = clock
        self._cache: LRUCache[int, bytes] = LRUCache(CACHE, getsizeof=len)
        """Decompressed frames by number. An index never reuses a number, so none becomes stale."""
        self._lock = threading.Lock()
        # Tested without the lock, so that opening a sound store waits for no writer. It may be a
        # write in progress; both steps look again once they have the lock.
        if not reindexing and self.stray_packs():
            # Packs are strays only if the index that does not know them is intact.
            self._check_index(place)
            self.drop_strays()

    def reopen_if_deleted(self) -> None:
        """Continue with what the folder has now, if somebody has deleted the open index.

        That happens when a user empties the store by hand while a node runs. Other processes would
        not see what is written to the deleted index, and would reuse its packs.
        """
        if self.index.is_deleted():
            reopened = DiskBlockstore(self.folder, clock=self.clock)
            self._deleted_indexes.append(self.index)
            self.index = reopened.index
            # The new index numbers its frames from the beginning.
            with self._lock:
                self._cache.clear()

    def _check_index(self, place: Path) -> None:
        """Raise Damaged if the index is empty although the journal has entries.

        This happens if the write-ahead log of a killed process was lost.
        """
        # Another process may be writing the first pack just now, and has not committed it yet.
        with self.index.write():
            # SQLite keeps this row once there has been a pack, even after all were deleted. That
            # tells a store that was emptied by garbage collection from one that has lost its index.
            (count,) = self.index.read_one(
                "SELECT COUNT(*) FROM sqlite_sequence WHERE name = 'packs'"
            )
            is_lost = count == 0 and next(self.journal.read(), None) is not None
        if is_lost:
            self.close()
            raise Damaged(f"{place} is empty, but there are packs")

    def version(self) -> object:
        """Return a value that changes when blocks are added, or pins or archives change."""
        with self.index.write():
            # A writer adds to the journal before it commits.
            return self.journal.size(), self.index.read_one("SELECT max(id) FROM frames")

    def stray_packs(self) -> set[int]:
        """Return the numbers of pack files that are not in the index."""
        known = {pack for (pack,) in self.index.read("SELECT id FROM packs")}
        return set(self.packs.on_disk()) - known

    def drop_strays(self) -> None:
        """Delete pack files that an interrupted write or compaction left behind."""
        with self.index.write():
            # Inside a write transaction, no other process can be creating a pack.
            for pack in self.stray_packs():
                self.packs.drop(pack)

    def close(self) -> None:
        """Close all files. The store cannot be used afterwards."""
        for index in (self.index, *self._deleted_indexes):
            index.close()

    def get(self, cid: CID) -> bytes:
        """Return the verified data of a block, or raise NotFound.

        Only the multihash of `cid` counts, not its version or codec. Raises ContentMismatch if the
        data on disk is damaged.
        """
        # The lookup and the read are two steps, and no lock keeps other processes out in between.
        for _ in range(TRIES):
            row = self._find(cid)
            try:
                return verify(cid, self._read(*row))
            except FileNotFoundError:
                continue  # compaction has moved the block, look it up again
            except ContentMismatch:
                raise ContentMismatch(f"block {cid} is damaged on disk") from None
        raise NotFound(f"the pack with block {cid} is missing")

    def has(self, cid: CID) -> bool:
        """Return whether the store has the block."""
        row = self.index.read_one("SELECT 1 FROM blocks WHERE hash = ?", cid.multihash)
        return row is not None

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes, or raise NotFound."""
        return self._find(cid)[2]

    def put(self, blocks: Iterable[Block]) -> None:
        """Store verified blocks, without checking them again. They are synced when this returns."""
        with Batch(self) as batch:
            for block in blocks:
                batch.add(block)

    def count(self) -> int:
        """Return the number of blocks."""
        return int(self.index.read_one("SELECT count(*) FROM blocks")[0])

    def write(self, blocks: Sequence[Block]) -> None:
        """Write the blocks that are new, in one transaction. The caller must have verified them."""
        with self.index.write() as db:
            now = int(self.clock())
            # A block that is stored already may be garbage that is about to be collected. Touching
            # it makes it count as new, so that it stays until this writer has pinned its root.
            new = [block for block in blocks if not touch_block(db, block, now)]
            # An archive with two equal files brings the same block twice.
            distinct = {block.cid.multihash: block for block in new}
            encoded = list(map(frames.encode, group_blocks(distinct.values())))
            places = self.packs.append(db, encoded)
            for frame, place in zip(encoded, places, strict=True):
                add_frame(db, place, frames.decode(frame), now)

    def _find(self, cid: CID) -> tuple[int, int, int]:
        """Return the frame of a block, its offset there, and its size."""
        row: tuple[int, int, int] | None = self.index.read_one(
            "SELECT frame, start, size FROM blocks WHERE hash = ?", cid.multihash
        )
        if row is None:
            raise NotFound(f"no block {cid}")
        return row

    def _read(self, frame: int, start: int, size: int) -> bytes:
        with self._lock:
            cached = self._cache.get(frame)
        if cached is not None:
            return cached[start : start + size]
        row = self.index.read_one(
            "SELECT pack, at, length, data_at, plain, zstd FROM frames WHERE id = ?", frame
        )
        if row is None:
            # Compaction has replaced it since the lookup. For `get` that is like a deleted pack.
            raise FileNotFoundError(f"frame {frame}")
        pack, at, length, data_at, plain, zstd = row
        if not zstd:
            # The frame did not compress, so the block can be read without the rest of it.
            return self.packs.read(pack, at + data_at + start, size)
        payload = self.packs.read(pack, at + data_at, length - data_at)
        data = frames.decompress(payload, plain)
        # The next block that is read is often in the same frame. The cache raises an error for a
        # value that is larger than itself.
        if len(data) <= CACHE:
            with self._lock:
                self._cache[frame] = data
        return data[start : start + size]


def _has_bytes(path: Path) -> bool:
    return path.exists() and path.stat().st_size > 0


class Batch:
    """Collects blocks and writes them in large transactions. Thread-safe."""

    def __init__(self, store: DiskBlockstore) -> None:
        self._store = store
        self._blocks: list[Block] = []
        self._size = 0
        self._lock = threading.Lock()

    def __enter__(self) -> Batch:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        # After an error nobody will pin these blocks, so they are not worth writing.
        if kind is None:
            self.flush()

    def add(self, block: Block) -> None:
        """Add a verified block. The store does not have it until the batch is full or flushed."""
        with self._lock:
            self._blocks.append(block)
            self._size += len(block.data)
            full = self._size >= BATCH
        # Outside the lock, so that other threads can go on adding while this one writes.
        if full:
            self.flush()

    def flush(self) -> None:
        """Write the collected blocks."""
        with self._lock:
            blocks, self._blocks, self._size = self._blocks, [], 0
        if blocks:
            self._store.write(blocks)


def group_blocks(blocks: Iterable[Block]) -> Iterator[list[Block]]:
    """Yield the blocks of each frame.

    Nodes and file contents get separate frames. A traversal such as garbage collection reads only
    the nodes, and would otherwise decompress all contents with them.
    """
    by_kind: dict[bool, list[Block]] = {True: [], False: []}
    sizes = {True: 0, False: 0}
    for block in blocks:
        kind = block.cid.codec == RAW
        by_kind[kind].append(block)
        sizes[kind] += len(block.data) + frames.COST
        if sizes[kind] >= frames.GROUP:
            yield by_kind[kind]
            by_kind[kind], sizes[kind] = [], 0
    yield from (group for group in by_kind.values() if group)
