"""Garbage collection (mark and sweep): removes blocks and archives that no pin reaches.

1. Mark: start at the pins and follow all links. This reads only nodes, not file contents. Each CID
   of an archive reaches all others: its root, its aliases and its recipe.
2. Remove the archives that are not marked, with their complete files.
3. Sweep: take the blocks that are not marked out of the index. `compaction` frees their space.

Other processes can write during a collection: a node goes on storing downloads while somebody runs
`dpip store gc`. Three rules protect their data:

- An archive that a running command has claimed stays (`base/system/claims.py`).
- An import pins its root at the end. So blocks are kept that were written, or written again, since
  the oldest claim was made, or within the last `grace` seconds.
- Each step of the sweep checks, inside its own transaction, whether pins were added, and if so
  marks the blocks that they reach first.

A pin that is removed during a collection is not noticed. Its blocks stay until the next one.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING

from ..cid import CID, DAG_CBOR, DAG_PB
from ..errors import Damaged, InvalidBlock, LimitExceeded, NotFound
from ..unixfs.dag import children
from .index import remove_block
from .layouts import is_recorded_leaf
from .pins import PARTIAL

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator

    from .archives import Archive, Archives
    from .store import DiskBlockstore


GRACE = 3600.0
"""Seconds for which a new block is kept without a pin: the time that an import may take."""
STEP = 2000
"""Number of blocks that one write transaction checks."""
_NEXT_BLOCKS = (
    "SELECT hash, blocks.size, touched FROM blocks JOIN frames ON frames.id = frame"
    " WHERE hash > ? ORDER BY hash LIMIT ?"
)


@dataclass(slots=True)
class CollectionResult:
    """What a collection removed, or would remove.

    Args:
        size: Bytes of the removed complete files and uncompressed blocks.
        kept: The number of blocks that are still reachable.
        young: The number of unreachable blocks that were kept because of their age.
        missing: The number of nodes that are linked to, but not stored.
    """

    blocks: int = 0
    size: int = 0
    archives: int = 0
    kept: int = 0
    young: int = 0
    missing: int = 0


def collect(
    archives: Archives,
    *,
    grace: float = GRACE,
    dry_run: bool = False,
    released: Iterable[tuple[CID, str]] = (),
    settled: Collection[bytes] = (),
    settled_grace: float = GRACE,
    forget: Callable[[str], None] = lambda _: None,
    progress: Callable[[int, int, str], object] = lambda *_: None,
) -> CollectionResult:
    """Remove all blocks and archives that no pin reaches.

    Raises Damaged or ContentMismatch if a node cannot be read, because the blocks below it are
    unknown. Nothing more is removed then.

    Args:
        grace: Seconds for which a new block is kept without a pin, so that imports can finish.
        released: Pins to ignore, each as (root, name).
        settled: Multihashes of blocks that no running import needs.
        settled_grace: Replaces `grace` for the blocks in `settled`.
        forget: Called with the SHA-256 of each archive before it is removed, inside the write
            transaction.
        progress: Called with the total, the number done and a name, in turn for pins, archives and
            blocks.
    """
    store, result = archives.store, CollectionResult()
    cutoff = int(store.clock() - grace)
    settled_cutoff = int(store.clock() - settled_grace)

    marks = ReachableBlocks(store, released=released)
    marks.update(progress)
    for archive in _unreached(archives, marks, cutoff, progress):
        size = 0 if archives.whole(archive) is None else archive.size
        if dry_run or remove_unpinned(archives, archive, marks, forget):
            result.archives += 1
            result.size += size
        elif archives.find(archive.sha256) is not None:
            marks.keep(archive.root)
    # Many short transactions, because all other writers wait while one is open.
    last, total = b"", store.count()
    while True:
        progress(total, min(total, result.kept + result.young + result.blocks), "blocks")
        claimed_since = archives.claims.oldest() or inf
        with store.index.write() as db:
            # Inside the transaction: no pin can be added between this and the deletions.
            marks.update()
            if not (rows := db.execute(_NEXT_BLOCKS, (last, STEP)).fetchall()):
                break
            for multihash, size, touched in rows:
                if multihash in marks.seen or multihash in marks.partial:
                    result.kept += 1
                # The size limit has just removed the archive that had a settled block. If it stayed
                # for the whole of `grace`, a store that fills quickly would stay over its limit.
                elif touched >= claimed_since or touched > (
                    settled_cutoff if multihash in settled else cutoff
                ):
                    result.young += 1
                else:
                    result.blocks += 1
                    result.size += size
                    if not dry_run:
                        remove_block(db, multihash)
            last = rows[-1][0]
    result.missing = len(marks.missing)
    return result


def _unreached(
    archives: Archives,
    marks: ReachableBlocks,
    cutoff: int,
    progress: Callable[[int, int, str], object],
) -> Iterator[Archive]:
    """Yield the archives that no pin reaches. Claimed and recently used ones count as pinned."""
    total, claimed = archives.count(), archives.claims.names()
    for done, archive in enumerate(archives.listing()):
        progress(max(total, done), done, archive.filename)
        if archive.root.multihash in marks.seen:
            continue
        if archive.used > cutoff or archive.filename in claimed:
            # It may be on its way to an installer, or `Archives.add` is about to pin it. Its blocks
            # can be much older than that, so they have to be marked.
            marks.keep(archive.root)
        else:
            yield archive


def remove_unpinned(
    archives: Archives, archive: Archive, marks: ReachableBlocks, forget: Callable[[str], None]
) -> bool:
    """Remove an archive, unless it was used, pinned or claimed since; return whether it was."""

    def is_removable(candidate: Archive) -> bool:
        marks.update()
        was_used_since = candidate.used != archive.used
        was_pinned_since = candidate.root.multihash in marks.seen
        if was_used_since or was_pinned_since:
            return False
        # The caller's own records go first. After a crash they may then lack an archive that is
        # still stored, but they never offer one that is gone.
        forget(candidate.sha256)
        return True

    with archives.claims.deleting(archive.filename) as is_free:
        return is_free and archives.remove(archive.sha256, only_if=is_removable)


NODES = frozenset({DAG_PB, DAG_CBOR})


class ReachableBlocks:
    """The multihashes of all blocks that pins reach. `update` and `keep` only add to them.

    Pins do not count if their name is in `ignored`, or their root and name are in `released`.
    """

    def __init__(
        self,
        store: DiskBlockstore,
        ignored: frozenset[str] = frozenset(),
        released: Iterable[tuple[CID, str]] = (),
    ) -> None:
        self._store, self._ignored = store, ignored
        self._released = {(root.raw, name) for root, name in released}
        self._added_pins = -1
        self._pinned: set[bytes] = set()
        self.seen: set[bytes] = set()
        self.partial: set[bytes] = set()
        """What partial pins reach. This keeps blocks, but no archive."""
        self.missing: set[CID] = set()
        self._opened: set[bytes] = set()
        """The nodes whose links were followed. To be in `seen` is not enough: a file in a wheel
        may have the bytes, and so the multihash, of a node of another archive."""
        self._opened_partial: set[bytes] = set()

    def update(self, progress: Callable[[int, int, str], object] = lambda *_: None) -> None:
        """Mark the blocks that new pins reach.

        `progress` is called with the number of pins, the number done, and a label.
        """
        index = self._store.index
        # Each step of a sweep calls this, and there can be millions of pins. The counter is read
        # before them, so a pin that is added in between makes the next call look again.
        (added,) = index.read_one("SELECT changes FROM pinned")
        if added == self._added_pins:
            return
        (total,) = index.read_one("SELECT count(*) FROM pins")
        for done, (raw, name) in enumerate(self._pins()):
            progress(max(total, done), done, "pins")
            if name.startswith(PARTIAL):
                # For example the root of a followed index, of which only some pages are stored.
                self._keep_stored(CID(raw))
                continue
            is_marked = raw in self._pinned
            # Only this pin is left out. The same root may have another one under another name.
            is_left_out = name in self._ignored or (raw, name) in self._released
            if is_marked or is_left_out:
                continue
            self._pinned.add(raw)
            self.keep(CID(raw))
        self._added_pins = added

    def _pins(self) -> Iterator[tuple[bytes, str]]:
        query = "SELECT cid, name FROM pins WHERE (cid, name) > (?, ?) ORDER BY cid, name LIMIT ?"
        last = (b"", "")
        while rows := self._store.index.read(query, *last, STEP):
            yield from rows
            last = rows[-1]

    def keep(self, root: CID) -> list[bytes]:
        """Mark `root` and everything below it; return the multihashes that are new."""
        stack, new = [root], []
        while stack:
            cid = stack.pop()
            if cid.multihash in (self._opened if cid.codec in NODES else self.seen):
                continue
            if cid.multihash not in self.seen:
                self.seen.add(cid.multihash)
                new.append(cid.multihash)
            stack += self._counterparts(cid)
            if cid.codec not in NODES:
                continue  # file content has no links, so it need not be read
            self._opened.add(cid.multihash)
            try:
                stack += children(cid, self._store.get(cid))
            except NotFound as error:
                if self._store.has(cid):
                    # Its pack is missing, perhaps only while the directory is being copied.
                    raise Damaged(str(error)) from None
                # A node that is not stored must not prevent all collections, so it is only counted.
                # A damaged one does stop this one: the blocks below it would look like garbage.
                if not is_recorded_leaf(self._store, cid):
                    self.missing.add(cid)
        return new

    def unmark(self, multihashes: Collection[bytes]) -> None:
        """Take back the marks that `keep` has returned."""
        self.seen.difference_update(multihashes)
        self._opened.difference_update(multihashes)

    def _keep_stored(self, root: CID) -> None:
        """Mark what a partial pin reaches: the stored blocks below `root`, but no recipes."""
        stack = [root]
        while stack:
            cid = stack.pop()
            if cid.multihash not in self._opened_partial and self._store.has(cid):
                self.partial.add(cid.multihash)
                if cid.codec not in NODES:
                    continue
                self._opened_partial.add(cid.multihash)
                # Anybody may have made these blocks. An invalid one must not stop the collection.
                with suppress(NotFound, InvalidBlock, LimitExceeded):
                    stack += children(cid, self._store.get(cid))

    def _counterparts(self, cid: CID) -> list[CID]:
        """Return the aliases and the recipe for the root of an archive, and vice versa.

        No block links them. But once the complete file is deleted, the leaves below the root and
        the aliases can be had only by rebuilding it from the recipe.
        """
        raw = cid.to_v1().raw  # the tables have CIDv1, but a user may pin the same block as Qm…
        rows = self._store.index.read(
            "SELECT recipe FROM archives WHERE root = ?"
            " UNION SELECT root FROM archives WHERE recipe = ?"
            " UNION SELECT cid FROM archives JOIN aliases ON archive = id WHERE root = ?"
            " UNION SELECT root FROM aliases JOIN archives ON archive = id WHERE cid = ?",
            *[raw] * 4,
        )
        return [CID(one) for (one,) in rows if one is not None]
