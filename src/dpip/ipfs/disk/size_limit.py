"""Size limits of the store: for complete files, and for everything.

If the store is too large, archives are removed that have not been used for the longest time, except
those with other pins than the automatic one. Shared blocks are counted once. Only reachable blocks
are counted, so garbage that is too young to be deleted does not cause more archives to be removed.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from .archives import PIN
from .compaction import compact
from .garbage import GRACE, ReachableBlocks, collect, remove_unpinned
from .proofs import can_rebuild

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from .archives import Archive, Archives
    from .store import DiskBlockstore


# Limit for complete files (`deduplicate_beyond`). The least recently used are deleted, each only
# after it was rebuilt from its recipe and compared. Archives without a recipe stay complete.


KEEP = 60.0
"""Seconds for which an archive is kept after its last use."""


@dataclass(frozen=True, slots=True)
class TrimResult:
    """Number and size of deleted files, number that cannot be rebuilt, and remaining bytes."""

    dropped: int
    freed: int
    refused: int
    size: int


def trim(
    archives: Archives,
    limit: int,
    *,
    keep: float = KEEP,
    stop: Callable[[], bool] = lambda: False,
) -> TrimResult:
    """Delete complete files until the others take at most `limit` bytes.

    Takes about as long as compressing them, so run it in the background. `stop` is called between
    archives.
    """
    present = sorted(archives.present(), key=lambda one: one.used)
    size = sum(one.size for one in present)
    dropped = freed = refused = 0
    now = archives.store.clock()
    for archive in present:
        if size - freed <= limit or stop():
            break
        if archive.recipe is None or archive.used > now - keep:
            continue
        if can_rebuild(archives.store, archive.sha256, archive.recipe):
            archives.files.delete(archive.sha256)
            dropped, freed = dropped + 1, freed + archive.size
        else:
            refused += 1
    return TrimResult(dropped, freed, refused, size - freed)


FILL = 0.9
"""Share of the limit to which the store is reduced, so that the next archives fit."""
DEAD = 0.05
"""Share of unused bytes that packs may have; small enough to stay below the limit with `FILL`."""
SETTLED = 300.0
"""Seconds for which blocks of removed archives are kept, because new imports may share them."""


@dataclass(slots=True)
class RemovalPlan:
    """Archives to remove, oldest first, and the blocks that only they use.

    `protected` is the size of the archives that are spared or pinned, as complete files.
    """

    marks: ReachableBlocks
    archives: list[Archive] = field(default_factory=list)
    blocks: set[bytes] = field(default_factory=set)
    protected: int = 0


@dataclass(frozen=True, slots=True)
class LimitResult:
    """Number of removed archives, freed bytes, and current size of the store.

    `protected` is that of `RemovalPlan` if the limit was exceeded, else 0.
    """

    removed: int
    freed: int
    size: int
    protected: int = 0


def store_size(archives: Archives) -> int:
    """Return the size of blocks and complete archives on disk, in bytes."""
    (packs,) = archives.store.index.read("SELECT COALESCE(SUM(size), 0) FROM packs").fetchone()
    return int(packs) + sum(file.size for file in archives.files)


def plan_removal(
    archives: Archives, limit: int, *, spared: Collection[str] = (), keep: float = KEEP
) -> RemovalPlan:
    """Return what to remove to get below `limit` bytes.

    The plan is empty if the limit is 0 or not exceeded.

    Archives whose SHA-256 is in `spared`, or that were used less than `keep` seconds ago, stay.
    """
    marks = ReachableBlocks(archives.store, frozenset({PIN}))
    made = RemovalPlan(marks)
    if not limit or store_size(archives) <= limit:
        return made
    marks.update()
    since = archives.store.clock() - keep
    kept: list[Archive] = []
    rest: list[Archive] = []
    for archive in archives.listing():
        is_protected = archive.sha256 in spared or archive.root.multihash in marks.seen
        made.protected += archive.size if is_protected else 0
        (kept if is_protected or archive.used > since else rest).append(archive)
    for archive in kept:
        marks.keep(archive.root)
    fresh = sum(file.size for file in archives.new())
    whole = sum(_whole_size(archives, archive) for archive in kept)
    space = limit * FILL - fresh - whole - _stored(archives.store, marks.seen)
    made.archives = _archives_to_remove(archives, marks, rest, space, limit)
    reached = ReachableBlocks(archives.store)
    reached.seen = set(marks.seen)
    for archive in made.archives:
        made.blocks.update(reached.keep(archive.root))
    return made


def enforce_limit(
    archives: Archives,
    limit: int,
    *,
    spared: Collection[str] = (),
    forget: Callable[[str], None] = lambda _: None,
    keep: float = KEEP,
    settled: float = SETTLED,
    grace: float = GRACE,
    pause: float = 0.0,
    stop: Callable[[], bool] = lambda: False,
    progress: Callable[[int, int, str], object] = lambda *_: None,
) -> LimitResult:
    """Remove archives as `plan_removal` says, collect garbage and compact the packs.

    `forget` is called with each SHA-256 before the archive is removed, inside the write
    transaction, and `stop` between archives. If the process is killed, the store stays valid and
    the next call continues. `progress` is that of `collect`.
    """
    before = store_size(archives)
    if not limit or before <= limit:
        return LimitResult(0, 0, before)
    made, removed = plan_removal(archives, limit, spared=spared, keep=keep), 0
    for done, archive in enumerate(made.archives):
        progress(len(made.archives), done, archive.filename)
        if stop():
            break
        removed += remove_unpinned(archives, archive, made.marks, forget)
    collect(archives, grace=grace, settled=made.blocks, settled_grace=settled, progress=progress)
    if not stop():
        progress(0, 0, "compacting")
        compact(archives.store, dead=DEAD, pause=pause)
    after = store_size(archives)
    return LimitResult(removed, before - after, after, made.protected)


def _archives_to_remove(
    archives: Archives, marks: ReachableBlocks, rest: list[Archive], space: float, limit: int
) -> list[Archive]:
    """Mark the most recently used archives that fit; return the others, oldest first."""
    gone: list[Archive] = []
    full = False
    for archive in sorted(rest, key=lambda one: (one.used, one.id), reverse=True):
        if full:
            gone.append(archive)
            continue
        new = marks.keep(archive.root)
        cost = _whole_size(archives, archive) + _stored(archives.store, new)
        if cost <= space:
            space -= cost
            continue
        marks.seen.difference_update(new)
        gone.append(archive)
        # An archive that is larger than the limit does not push out the others.
        full = cost <= limit * FILL
    return gone[::-1]


def _whole_size(archives: Archives, archive: Archive) -> int:
    return 0 if archives.whole(archive) is None else archive.size


def _stored(store: DiskBlockstore, hashes: Iterable[bytes]) -> float:
    """Return the approximate size of blocks in packs: their share of the compressed frames."""
    total, wanted = 0.0, list(hashes)
    for at in range(0, len(wanted), 500):
        some = wanted[at : at + 500]
        (part,) = store.index.read(
            "SELECT COALESCE(SUM(length * (size + 1.0) / (plain + 1.0)), 0.0)"
            " FROM blocks JOIN frames ON frames.id = frame"
            f" WHERE hash IN ({','.join('?' * len(some))})",
            *some,
        ).fetchone()
        total += part
    return total
