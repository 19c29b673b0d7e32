"""What tests do to block stores, and dpip does not: listing blocks, and losing some."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from dpip.ipfs import CID, RAW, MemoryBlockstore, unixfs
from dpip.ipfs.disk import Archive, Archives, DiskBlockstore
from dpip.ipfs.disk.index import remove_block


def multihashes(store: MemoryBlockstore | DiskBlockstore) -> list[bytes]:
    """Return the multihashes of all blocks."""
    if isinstance(store, MemoryBlockstore):
        return list(store._blocks)
    return [row[0] for row in store.index.read("SELECT hash FROM blocks ORDER BY hash")]


def delete(store: MemoryBlockstore | DiskBlockstore, cids: Iterable[CID]) -> None:
    """Delete blocks, as garbage collection or damage would."""
    if isinstance(store, MemoryBlockstore):
        for cid in cids:
            store._blocks.pop(cid.multihash, None)
        return
    with store.index.write() as db:
        for cid in cids:
            remove_block(db, cid.multihash)


def leaf_cids(archives: Archives, archive: Archive) -> Iterator[CID]:
    """Yield the leaves of an archive's published file, in file order."""
    if archive.root.codec == RAW:
        return iter([archive.root])
    return (extent.cid for extent in unixfs.extents(archives.store, archive.root))
