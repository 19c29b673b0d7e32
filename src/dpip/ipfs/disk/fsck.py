"""Consistency check and repair of a store.

Repair never deletes valid data. Damaged blocks are removed from the index, so that they can be
fetched again. The complete file and the recipe of an archive restore each other. Files that belong
to nothing are deleted.
"""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Literal

from dpip.archives import RemoteStoreError

from ..cid import CID, RAW
from ..errors import ContentMismatch, IpfsError, Unavailable
from ..recipes.exporter import rebuild
from ..unixfs.dag import children
from . import frames
from .findings import FileFinding
from .index import remove_block
from .layouts import missing_node
from .proofs import is_whole

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.archives import StoredArchive

    from .archives import Archive, Archives
    from .store import DiskBlockstore

HEADROOM = 3600.0
"""Minimum age in seconds of unknown files, because newer ones may still be imported."""
LOST = "lost-archive"
"""Kind of the finding about an archive of which the store has no intact copy."""


def check_blocks(
    archives: Archives,
    *,
    repair: bool = False,
    progress: Callable[[int, int], object] = lambda *_: None,
) -> Iterator[FileFinding]:
    """Hash all blocks, and look for files that belong to nothing.

    With `repair`, what is damaged or stray is removed, not only reported. `progress` is called with
    the total number of bytes, and the number checked.
    """
    yield from _frames(archives.store, progress, repair=repair)
    yield from _stray_packs(archives.store, repair=repair)
    yield from _stray_files(archives, repair=repair)


def check_archive(
    archives: Archives,
    sha256: str,
    name: str,
    size: int,
    *,
    deep: bool = True,
    repair: bool = False,
) -> FileFinding | None:
    """Return what is wrong with an archive, or None.

    Args:
        name: Without a folder, such as "flask-3.0.0.tar.gz".
        deep: Hash the complete file and rebuild the recipe, instead of comparing only the size.
        repair: Delete a damaged file, and restore damaged blocks from an intact file.

    Raises:
        Unavailable: This machine cannot rebuild the only copy.
        OSError: The file cannot be read now, and may be intact.
    """
    whole, archive = archives.files.find(sha256, name), archives.find(sha256)
    file, actual = _check_file(whole, sha256, size, deep=deep)
    if file == "intact":
        return _check_recipe(archives, archive, name, repair=repair) if archive and deep else None
    if file == "damaged" and repair:
        archives.files.delete(sha256)
    # The blocks are now the only copy.
    fault = ""
    if archive is not None and (deep or file == "damaged"):
        fault = _fault_of_blocks(archives, archive, are_only_copy=True)
    is_lost = archive is None or archive.recipe is None or bool(fault)
    hashes = {"index": sha256, "store": actual}
    if file == "missing":
        return FileFinding(LOST, name, fault or "the file is missing", hashes) if is_lost else None
    kind = LOST if is_lost else "damaged-archive"
    return FileFinding(kind, name, "the file is damaged", hashes, repair and not is_lost)


def _check_file(
    whole: StoredArchive | None, sha256: str, size: int, *, deep: bool
) -> tuple[Literal["missing", "intact", "damaged"], str | None]:
    """Return the state of a complete file, and its hash if it was read. Raises OSError."""
    try:
        actual = whole.hash_if_present() if whole and deep else None
    except OSError as error:
        # Only a bad sector is damage. After any other error, a repair might delete an intact file.
        if error.errno != errno.EIO or isinstance(error, RemoteStoreError):
            raise
        return "damaged", ""
    if whole is None or (deep and actual is None):
        return "missing", None
    is_intact = whole.size == size and actual in {None, sha256}
    return "intact" if is_intact else "damaged", actual


def _check_recipe(
    archives: Archives, archive: Archive, name: str, *, repair: bool
) -> FileFinding | None:
    """Check the blocks of an archive whose complete file is intact."""
    try:
        fault = _fault_of_blocks(archives, archive)
    except Unavailable:
        return None
    if not fault:
        return None
    restored = archives.restore_blocks(archive) if repair else None
    is_fixed = restored is not None and not _fault_of_blocks(archives, restored)
    return FileFinding("damaged-recipe", name, fault, {"index": archive.sha256}, is_fixed)


def _frames(
    store: DiskBlockstore, progress: Callable[[int, int], object], *, repair: bool
) -> Iterator[FileFinding]:
    last = done = 0
    (total,) = store.index.read_one("SELECT coalesce(sum(length), 0) FROM frames")
    while rows := store.index.read(
        "SELECT id, pack, at, length FROM frames WHERE id > ? ORDER BY id LIMIT 200", last
    ):
        for number, pack, at, length in rows:
            yield from _frame(store, number, (pack, at, length), repair=repair)
            last, done = number, done + length
            progress(max(total, done), done)


def _frame(
    store: DiskBlockstore, number: int, place: tuple[int, int, int], *, repair: bool
) -> Iterator[FileFinding]:
    """Compare the blocks of a frame with the index."""
    sizes: dict[bytes, int] = {}
    damaged = ""
    try:
        for block in frames.blocks(store.packs.read(*place)):
            sizes[block.cid.multihash] = len(block.data)
    except FileNotFoundError:
        damaged = "pack is missing"
    except IpfsError as error:
        damaged = str(error)
    where = "SELECT pack, at, length FROM frames WHERE id = ?"
    if damaged and store.index.read_one(where, number) != place:
        return  # compaction has moved it during the check
    rows = store.index.read("SELECT hash, size FROM blocks WHERE frame = ?", number)
    bad = [multihash for multihash, size in rows if sizes.get(multihash) != size]
    if damaged:
        # Reading a block needs neither the header of its frame nor its neighbours.
        bad = [multihash for multihash in bad if not is_whole(store, CID.v1(RAW, multihash))]
    if not bad:
        return
    if repair:
        with store.index.write() as db:
            for multihash in bad:
                remove_block(db, multihash)
    detail = f"{len(bad)} blocks in frame {number}: {damaged or 'missing'}"
    yield FileFinding("damaged-blocks", store.packs.path(place[0]).name, detail, repaired=repair)


def _stray_packs(store: DiskBlockstore, *, repair: bool) -> Iterator[FileFinding]:
    """Find packs that are not in the index. They are normally deleted when a store is opened."""
    with store.index.write():
        strays = store.stray_packs()
    if repair:
        store.drop_strays()
    for pack in sorted(strays):
        yield FileFinding("stray-pack", store.packs.path(pack).name, "not in use", repaired=repair)


def _fault_of_blocks(archives: Archives, archive: Archive, *, are_only_copy: bool = False) -> str:
    """Return what is wrong with the blocks of an archive, if anything. Raises Unavailable."""
    store = archives.store
    # Without the complete file, the loss of an alias is no reason to give up the recipe.
    for root in [archive.root] if are_only_copy else archives.cids(archive):
        if absent := missing_node(store, root):
            return f"block {absent} is missing"
    if archive.recipe is not None and (absent := _missing_block(store, archive.recipe)):
        return f"block {absent} is missing"
    if archive.recipe is None:
        return ""
    try:
        rebuilt = rebuild(store.get, archive.recipe, lambda _: None)
    except Unavailable:
        raise
    except IpfsError as error:
        if are_only_copy and isinstance(error, ContentMismatch) and is_whole(store, archive.recipe):
            # As without GNU gzip, or with zlib-ng in place of zlib. Another machine can rebuild it.
            raise Unavailable("this machine's compressor gives other bytes") from None
        return f"it cannot be rebuilt: {error}"
    return "" if rebuilt.sha256 == archive.sha256 else "its recipe is of another file"


def _missing_block(store: DiskBlockstore, root: CID) -> CID | None:
    """Return a missing block below `root`, or None if all are stored."""
    stack, seen = [root], set()
    while stack:
        cid = stack.pop()
        if cid in seen:
            continue
        seen.add(cid)
        if cid.codec_name == "raw":
            if not store.has(cid):
                return cid
            continue
        try:
            stack += children(cid, store.get(cid))
        except IpfsError:
            return cid
    return None


def _stray_files(archives: Archives, *, repair: bool) -> Iterator[FileFinding]:
    """Find complete and partial files that belong to no archive, except recent ones."""
    before = archives.store.clock() - HEADROOM
    files = archives.files
    for path in (*files.scratch.glob("making-*"), *files.strays()):
        if path.stat().st_mtime < before:
            if repair:
                path.unlink(missing_ok=True)
            yield FileFinding("stray-file", path.name, "not in use", repaired=repair)
