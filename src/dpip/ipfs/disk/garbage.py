"""Garbage collection (mark and sweep): removes blocks and archives that no pin reaches.

Marking reads only nodes with links. The root of a pinned archive also reaches its recipe, and vice
versa. Other processes can write during a collection. Two rules protect their data:

- Blocks that were written, or written again, within the last `grace` seconds are kept, because an
  import pins its root at the end.
- Each step of the sweep checks, inside its own transaction, whether pins were added, and if so
  marks the blocks that they reach first.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..cid import CID, DAG_CBOR, DAG_PB
from ..errors import InvalidBlock, NotFound
from ..unixfs.dag import children
from .index import remove_block as forget_block
from .pins import PARTIAL

if TYPE_CHECKING:
    import sqlite3
    from collections.abc import Callable, Collection, Iterator

    from .archives import Archive, Archives
    from .index import BlockIndex
    from .store import DiskBlockstore


GRACE = 3600.0
STEP = 2000
"""Number of blocks that one write transaction checks."""


@dataclass(slots=True)
class CollectionResult:
    """What a collection removed, or would remove.

    `size` is in bytes: complete files and uncompressed blocks. `young` is the number of unreachable
    blocks that were kept because of their age, `missing` the number of nodes that are linked to but
    not stored.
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
    released: Collection[tuple[CID, str]] = (),
    settled: Collection[bytes] = (),
    settled_grace: float = GRACE,
    forget: Callable[[str], None] = lambda _: None,
    progress: Callable[[int, int, str], object] = lambda *_: None,
) -> CollectionResult:
    """Remove all blocks and archives that no pin reaches.

    Pins whose (root, name) is in `released` are ignored. `forget` is called with the SHA-256 of
    each archive before it is removed, inside the write transaction. For multihashes in `settled`,
    which no running import needs, `settled_grace` replaces `grace`. `progress` gets the total, the
    number done and a name, in turn for pins, archives and blocks.

    Raises Damaged or ContentMismatch if a node cannot be read, because the blocks below it are
    unknown. Nothing more is removed then.
    """
    store, result = archives.store, CollectionResult()
    before = int(store.clock() - grace)
    sooner = int(store.clock() - settled_grace)

    def is_young(multihash: bytes, touched: int) -> bool:
        return touched > (sooner if multihash in settled else before)

    marks = ReachableBlocks(store, released=released)
    marks.update(progress)
    for archive in _unreached(archives, marks, before, progress):
        result.archives += 1
        result.size += 0 if archives.whole(archive) is None else archive.size
        if not dry_run:
            remove_unpinned(archives, archive, marks, forget)
    last: bytes | None = b""
    (total,) = store.index.read("SELECT count(*) FROM blocks").fetchone()
    while last is not None:
        progress(total, min(total, result.kept + result.young + result.blocks), "blocks")
        with store.index.write() as db:
            marks.update()
            last = _step(db, marks, is_young, last, result=result, dry_run=dry_run)
    result.missing = len(marks.missing)
    return result


def _unreached(
    archives: Archives,
    marks: ReachableBlocks,
    before: int,
    progress: Callable[[int, int, str], object],
) -> Iterator[Archive]:
    """Yield the archives that no pin reaches. Those used since `before` count as pinned."""
    listed = list(archives.listing())
    for done, archive in enumerate(listed):
        progress(len(listed), done, archive.filename)
        if archive.root.multihash in marks.seen:
            continue
        if archive.used > before:
            marks.keep(archive.root)
        else:
            yield archive


def remove_unpinned(
    archives: Archives, archive: Archive, marks: ReachableBlocks, forget: Callable[[str], None]
) -> bool:
    """Remove an archive, unless it was used or pinned since; return whether it was removed."""

    def is_removable(found: Archive) -> bool:
        marks.update()
        if found.used != archive.used or found.root.multihash in marks.seen:
            return False
        forget(found.sha256)
        return True

    return archives.remove(archive.sha256, only_if=is_removable)


def _step(
    db: sqlite3.Connection,
    marks: ReachableBlocks,
    is_young: Callable[[bytes, int], bool],
    last: bytes,
    *,
    result: CollectionResult,
    dry_run: bool,
) -> bytes | None:
    """Sweep the next blocks after `last`; return the last one, or None at the end."""
    rows = db.execute(
        "SELECT hash, blocks.size, touched FROM blocks JOIN frames ON frames.id = frame"
        " WHERE hash > ? ORDER BY hash LIMIT ?",
        (last, STEP),
    ).fetchall()
    for multihash, size, touched in rows:
        if multihash in marks.seen or multihash in marks.partial:
            result.kept += 1
        elif is_young(multihash, touched):
            result.young += 1
        else:
            result.blocks += 1
            result.size += size
            if not dry_run:
                forget_block(db, multihash)
    return rows[-1][0] if rows else None


NODES = frozenset({DAG_PB, DAG_CBOR})


class ReachableBlocks:
    """The multihashes of all blocks that pins reach. Only grows.

    Pins with a name in `ignored`, or with their (root, name) in `released`, are ignored.
    """

    def __init__(
        self,
        store: DiskBlockstore,
        ignored: frozenset[str] = frozenset(),
        released: Collection[tuple[CID, str]] = (),
    ) -> None:
        self._store, self._ignored = store, ignored
        self._released = {(root.raw, name) for root, name in released}
        self._changes = -1
        self._pinned: set[bytes] = set()
        self.seen: set[bytes] = set()
        self.partial: set[bytes] = set()
        """What partial pins reach. This keeps blocks, but no archive."""
        self.missing: set[CID] = set()

    def update(self, progress: Callable[[int, int, str], object] = lambda *_: None) -> None:
        """Mark the blocks that new pins reach."""
        index = self._store.index
        now = count_added_pins(index)
        if now == self._changes:
            return
        pins = index.read("SELECT cid, name FROM pins").fetchall()
        for done, (raw, name) in enumerate(pins):
            progress(len(pins), done, "pins")
            if name.startswith(PARTIAL):
                self._keep_stored(CID(raw))
                continue
            if raw in self._pinned or name in self._ignored or (raw, name) in self._released:
                continue
            self._pinned.add(raw)
            self.keep(CID(raw))
        self._changes = now

    def keep(self, root: CID) -> list[bytes]:
        """Mark `root` and everything below it; return the multihashes that are new."""
        stack, new = [root], []
        while stack:
            cid = stack.pop()
            if cid.multihash in self.seen:
                continue
            self.seen.add(cid.multihash)
            new.append(cid.multihash)
            stack += self._counterparts(cid)
            if cid.codec not in NODES:
                continue
            try:
                stack += children(cid, self._store.get(cid))
            except NotFound:
                self.missing.add(cid)
        return new

    def _keep_stored(self, root: CID) -> None:
        stack = [root]
        while stack:
            cid = stack.pop()
            if cid.multihash not in self.partial and self._store.has(cid):
                self.partial.add(cid.multihash)
                # These blocks are anybody's: an invalid one must not stop the collection.
                with suppress(NotFound, InvalidBlock):
                    stack += children(cid, self._store.get(cid)) if cid.codec in NODES else ()

    def _counterparts(self, cid: CID) -> list[CID]:
        """Return the recipe for an archive's published file, and vice versa."""
        raw = cid.to_v1().raw
        rows = self._store.index.read(
            "SELECT recipe FROM archives WHERE root = ?"
            " UNION SELECT root FROM archives WHERE recipe = ?",
            raw,
            raw,
        ).fetchall()
        return [CID(one) for (one,) in rows if one is not None]


def count_added_pins(index: BlockIndex) -> int:
    """Return how many pins have ever been added."""
    return int(index.read("SELECT changes FROM pinned").fetchone()[0])
