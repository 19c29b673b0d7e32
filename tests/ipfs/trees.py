"""UnixFS content for tests: reading a whole tree, and checking that a home has it."""

from __future__ import annotations

from pathlib import Path

from dpip.ipfs import CID, Blockstore, unixfs
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.ipfs.errors import NotFound
from dpip.store.content_store import opened


def write_tree(store: Blockstore, cid: CID, target: Path) -> None:
    """Write a file or a directory to disk."""
    entry = unixfs.load(store, cid)
    if entry.is_file:
        target.write_bytes(b"".join(unixfs.read(store, cid)))
        return
    target.mkdir()
    for link in unixfs.entries(store, entry):
        write_tree(store, link.cid, target / link.name)


def has_all(home: Path, root: CID | str) -> bool:
    """Return whether a home has every block below a root, without asking anybody else."""
    with opened(home) as archives:
        try:
            for _ in unixfs.walk(ArchiveBlockstore(archives), unixfs.split(str(root))[0]):
                pass
        except NotFound:
            return False
    return True
