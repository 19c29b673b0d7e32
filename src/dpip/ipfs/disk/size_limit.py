"""Size limits of the store: one for complete files, and one for everything.

`trim` keeps the first, and loses nothing: it deletes only complete files that can be rebuilt from
their recipes. `enforce_limit` keeps the second, and removes archives altogether. Both begin with
what has not been used for the longest time.

What removing an archive frees cannot be read from its size, because archives share blocks: of two
releases of a project, removing one may free almost nothing. So `plan_removal` works the other way
round, and decides what stays:

1. It marks the blocks of what must stay: archives with other pins than the automatic one, those
   that the caller spares, and those that are in use or claimed.
2. It goes through the other archives, the most recently used first. Each costs its complete file
   and those of its blocks that are not marked yet, so shared blocks are counted once.
3. When the next one no longer fits, that one and all older ones are to be removed.

Only reachable blocks are counted. Otherwise garbage that is too young to be deleted would cause
more archives to be removed, and their blocks would be more such garbage.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ..errors import Unwritable
from ..recipes import Search
from .archives import PIN
from .compaction import compact
from .garbage import GRACE, ReachableBlocks, collect, remove_unpinned
from .proofs import can_rebuild

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from .archives import Archive, Archives
    from .store import DiskBlockstore


# Limit for complete files (`deduplicate`). The least recently used are deleted, each only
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
    split: bool = False,
    stop: Callable[[], bool] = lambda: False,
) -> TrimResult:
    """Delete complete files that recipes can rebuild, the least recently used first.

    Takes about as long as compressing them, so run it in the background.

    Args:
        limit: Bytes that the remaining complete files may take. With 0, as many as possible go.
        keep: Seconds for which an archive stays after its last use.
        split: Whether an archive without a recipe gets one when it is its turn to go.
        stop: Called between archives; returns True to end early.
    """
    size, present = 0, []
    for one in archives.present():
        size += one.size
        if split or one.recipe is not None:
            present.append(one)
    present.sort(key=lambda one: one.used)
    dropped = freed = refused = 0
    now, search = archives.store.clock(), Search()
    for found in present:
        if size - freed <= limit or stop():
            break
        if found.used > now - keep:
            continue  # `Archives.open` has just returned it to somebody
        archive = found
        if archive.recipe is None and split:
            try:
                archive = archives.split(archive, search)
            except Unwritable:
                split = False  # On a full disk, those that have a recipe must still go.
        if archive.recipe is None:
            continue  # the complete file is the only copy
        # A recipe needs a compressor that gives the same bytes as the one that made the archive. An
        # update of the system can change that, for example from zlib to zlib-ng.
        if not can_rebuild(archives.store, archive.sha256, archive.recipe):
            refused += 1
        # A round may take minutes, during which somebody may have opened the file.
        elif (current := archives.find(archive.sha256)) and current.used <= now - keep:
            with archives.claims.deleting(archive.filename) as is_free:
                if is_free:
                    archives.files.delete(archive.sha256)
                    dropped, freed = dropped + 1, freed + archive.size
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
    """Return the size of blocks and complete archives on disk, in bytes.

    All of `archives.files` are listed, so the time grows with their number.
    """
    return packs_size(archives.store) + sum(file.size for file in archives.files)


def packs_size(store: DiskBlockstore) -> int:
    """Return the size of the blocks on disk, in bytes."""
    return int(store.index.read_one("SELECT COALESCE(SUM(size), 0) FROM packs")[0])


def plan_removal(
    archives: Archives, limit: int, *, spared: Collection[str] = (), keep: float = KEEP
) -> RemovalPlan:
    """Return what to remove to get below a limit. The plan is empty if it is not exceeded.

    Args:
        limit: Bytes, as `store_size` counts them. 0 means no limit.
        spared: The hexadecimal SHA-256 of each archive that must stay.
        keep: Seconds for which an archive stays after its last use.
    """
    # Every archive has the automatic pin. Without it, the marks show what somebody has pinned.
    marks = ReachableBlocks(archives.store, frozenset({PIN}))
    made = RemovalPlan(marks)
    if not limit or store_size(archives) <= limit:
        return made
    marks.update()
    in_use_since, claimed = archives.store.clock() - keep, archives.claims.names()
    kept: list[Archive] = []
    candidates: list[Archive] = []
    for archive in archives.listing():
        is_protected = archive.sha256 in spared or archive.root.multihash in marks.seen
        if is_protected:
            made.protected += archive.size
            kept.append(archive)
        elif archive.used > in_use_since or archive.filename in claimed:
            # It stays for now, but does not count as protected: a later round can remove it.
            kept.append(archive)
        else:
            candidates.append(archive)
    for archive in kept:
        marks.keep(archive.root)
    # Downloads that were not added yet take space, but have no record by which to remove them.
    new_files = sum(file.size for file in archives.new())
    kept_files = sum(_whole_size(archives, archive) for archive in kept)
    kept_blocks = _size_in_packs(archives.store, marks.seen)
    space = limit * FILL - new_files - kept_files - kept_blocks
    is_full = False
    # Times of use are whole seconds, so many are equal. Of those, the one added last is the newest.
    for archive in sorted(candidates, key=lambda one: (one.used, one.id), reverse=True):
        # Once it is full, an older archive does not stay in place of a newer one, however small.
        if not is_full:
            new = marks.keep(archive.root)
            cost = _whole_size(archives, archive) + _size_in_packs(archives.store, new)
            if cost <= space:
                space -= cost
                continue
            # It was marked only to learn its cost.
            marks.unmark(new)
            # An archive that would not fit into an empty store says nothing about the space that
            # is left. One wheel of 3 GB must not push everything older out of a store of 2 GB.
            is_full = cost <= limit * FILL
        made.archives.append(archive)
    made.archives.reverse()
    # Find the blocks that only the removed archives use. That needs a copy of the marks, because
    # `remove_unpinned` would take an archive that is marked in `marks` for a pinned one.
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
    delay: float = 0.0,
    stop: Callable[[], bool] = lambda: False,
    progress: Callable[[int, int, str], object] = lambda *_: None,
) -> LimitResult:
    """Remove archives as `plan_removal` says, collect garbage and compact the packs.

    If the process is killed, the store stays valid and the next call continues.

    Args:
        limit: Bytes, as `store_size` counts them. 0 means no limit.
        spared: The hexadecimal SHA-256 of each archive that must stay.
        forget: Called with the SHA-256 of each archive before it is removed, inside the write
            transaction.
        keep: Seconds for which an archive stays after its last use.
        settled: Replaces `grace` for the blocks of the removed archives.
        grace: Seconds for which a new block is kept without a pin, so that imports can finish.
        delay: Seconds to sleep between the steps of `compact`.
        stop: Called between archives; returns True to end early.
        progress: As for `collect`.
    """
    before = store_size(archives)
    if not limit or before <= limit:
        return LimitResult(0, 0, before)
    made, removed = plan_removal(archives, limit, spared=spared, keep=keep), 0
    for done, archive in enumerate(made.archives):
        progress(len(made.archives), done, archive.filename)
        if stop():
            break
        # Planning takes a while, so this looks again whether the archive was used or pinned.
        removed += remove_unpinned(archives, archive, made.marks, forget)
    # So far only complete files have left the disk. Blocks leave the index now, and the packs when
    # those are compacted.
    collect(archives, grace=grace, settled=made.blocks, settled_grace=settled, progress=progress)
    if not stop():
        progress(0, 0, "compacting")
        compact(archives.store, dead=DEAD, delay=delay)
    after = store_size(archives)
    return LimitResult(removed, before - after, after, made.protected)


def _whole_size(archives: Archives, archive: Archive) -> int:
    return 0 if archives.whole(archive) is None else archive.size


def _size_in_packs(store: DiskBlockstore, hashes: Iterable[bytes]) -> float:
    """Return the approximate size of blocks in packs: their share of the compressed frames."""
    total, wanted = 0.0, list(hashes)
    # In parts, because SQLite limits the number of parameters. Adding 1.0 avoids a division of
    # integers, and one by zero for a frame that has only the empty block.
    for at in range(0, len(wanted), 500):
        some = wanted[at : at + 500]
        (part,) = store.index.read_one(
            "SELECT COALESCE(SUM(length * (size + 1.0) / (plain + 1.0)), 0.0)"
            " FROM blocks JOIN frames ON frames.id = frame"
            f" WHERE hash IN ({','.join('?' * len(some))})",
            *some,
        )
        total += part
    return total


def remove_lost(archives: Archives, hashes: Iterable[str]) -> None:
    """Remove the records of archives whose only copy is gone, unless somebody has pinned them.

    `hashes` has the SHA-256 of each archive to consider.
    """
    marks = ReachableBlocks(archives.store, frozenset({PIN}))
    for sha256 in hashes:
        if (archive := archives.find(sha256)) and not archives.has(sha256):
            remove_unpinned(archives, archive, marks, lambda _: None)
