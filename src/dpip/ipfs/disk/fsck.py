"""Consistency check and repair of a store.

Reads all frames, hashes all blocks and complete archives, and checks that each archive is complete
or has a recipe with all its blocks. Repair never deletes valid data. Damaged blocks are removed
from the index, so that they can be fetched again, and files that belong to nothing are deleted.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..errors import IpfsError, NotFound
from ..unixfs.dag import children
from . import frames
from .index import remove_block

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ..cid import CID
    from .archives import Archive, Archives
    from .store import DiskBlockstore

HEADROOM = 3600.0
"""Minimum age in seconds of unknown files, because newer ones may still be imported."""


@dataclass(frozen=True, slots=True)
class FsckProblem:
    """A problem in a store.

    `kind` is a stable identifier; `repaired` tells whether it was fixed.
    """

    kind: str
    what: str
    repaired: bool = False


def check(archives: Archives, *, repair: bool = False) -> Iterator[FsckProblem]:
    """Check a store and yield all problems."""
    yield from _frames(archives.store, repair=repair)
    yield from _stray_packs(archives.store, repair=repair)
    for archive in archives.listing():
        yield from _archive(archives, archive, repair=repair)
    yield from _stray_files(archives, repair=repair)


def _frames(store: DiskBlockstore, *, repair: bool) -> Iterator[FsckProblem]:
    last = 0
    while rows := store.index.read(
        "SELECT id, pack, at, length FROM frames WHERE id > ? ORDER BY id LIMIT 200", last
    ).fetchall():
        for number, pack, at, length in rows:
            yield from _frame(store, number, (pack, at, length), repair=repair)
            last = number


def _frame(
    store: DiskBlockstore, number: int, place: tuple[int, int, int], *, repair: bool
) -> Iterator[FsckProblem]:
    """Compare the blocks of a frame with the index."""
    found: dict[bytes, int] = {}
    damaged = ""
    try:
        for block in frames.blocks(store.packs.read(*place)):
            found[block.cid.multihash] = len(block.data)
    except FileNotFoundError:
        damaged = "pack is missing"
    except IpfsError as error:
        damaged = str(error)
    if damaged and _moved(store, number, place):
        return
    rows = store.index.read("SELECT hash, size FROM blocks WHERE frame = ?", number).fetchall()
    bad = [multihash for multihash, size in rows if found.get(multihash) != size]
    if not bad:
        return
    if repair:
        with store.index.write() as db:
            for multihash in bad:
                remove_block(db, multihash)
    what = f"{len(bad)} blocks in frame {number} of pack {place[0]}: {damaged or 'missing'}"
    yield FsckProblem("damaged-blocks", what, repair)


def _moved(store: DiskBlockstore, number: int, place: tuple[int, int, int]) -> bool:
    """Return whether compaction moved the frame during the check."""
    now = store.index.read("SELECT pack, at, length FROM frames WHERE id = ?", number).fetchone()
    return bool(now != place)


def _stray_packs(store: DiskBlockstore, *, repair: bool) -> Iterator[FsckProblem]:
    """Find packs that are not in the index. They are normally deleted when a store is opened."""
    with store.index.write():
        strays = store.stray_packs()
    if repair:
        store.drop_strays()
    for pack in sorted(strays):
        yield FsckProblem("stray-pack", store.packs.path(pack).name, repair)


def _archive(archives: Archives, archive: Archive, *, repair: bool) -> Iterator[FsckProblem]:
    whole = archives.whole(archive)
    is_whole = whole is not None
    if whole is not None and whole.hash_if_present() != archive.sha256:
        if repair:
            archives.files.delete(archive.sha256)
        is_whole = False
        yield FsckProblem(
            "damaged-archive", f"{archive.filename}: complete file is damaged", repair
        )
    for root in (archive.root, archive.recipe):
        if root is None:
            continue
        absent = _missing_block(archives.store, root, leaves=root == archive.recipe)
        if absent is not None:
            fixed = repair and is_whole and archives.restore_blocks(archive)
            kind = "incomplete-recipe" if root == archive.recipe else "incomplete-file"
            yield FsckProblem(kind, f"{archive.filename}: block {absent} is missing", fixed)
            return
    if archive.recipe is None and not is_whole:
        yield FsckProblem("lost-archive", f"{archive.filename}: no copy is left", repaired=False)


def _missing_block(store: DiskBlockstore, root: CID, *, leaves: bool) -> CID | None:
    """Return a missing block below `root`, or None if all are stored."""
    stack, seen = [root], set()
    while stack:
        cid = stack.pop()
        if cid in seen:
            continue
        seen.add(cid)
        if cid.codec_name == "raw":
            if leaves and not store.has(cid):
                return cid
            continue
        try:
            stack += children(cid, store.get(cid))
        except (NotFound, IpfsError):
            return cid
    return None


def _stray_files(archives: Archives, *, repair: bool) -> Iterator[FsckProblem]:
    """Find complete and partial files that belong to no archive, except recent ones."""
    before = archives.store.clock() - HEADROOM
    files = archives.files
    for path in (*files.scratch.glob("making-*"), *files.strays()):
        if path.stat().st_mtime < before:
            if repair:
                path.unlink(missing_ok=True)
            yield FsckProblem("stray-file", path.name, repair)
