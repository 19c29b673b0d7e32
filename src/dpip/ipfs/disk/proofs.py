"""Caches of verified encoders and rebuilt archives."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from ..errors import IpfsError
from ..recipes import encoders, exporter
from ..unixfs import walk

if TYPE_CHECKING:
    import sqlite3

    from ..cid import CID
    from .index import BlockIndex
    from .store import DiskBlockstore


class Proved:
    """Cache of the encoder that reproduces each compressed stream, for `take_apart`.

    New entries are kept in memory until `write`. If an encoder changes later, this is noticed when
    the complete archive is rebuilt for verification, before anything is deleted.
    """

    def __init__(self, index: BlockIndex) -> None:
        self._index = index
        self._new: dict[bytes, str] = {}

    def get(self, key: bytes, /) -> str | None:
        """Return the name of the encoder for a stream, if it is known."""
        row = self._index.read_one("SELECT encoder FROM proved WHERE key = ?", key)
        return self._new.get(key) if row is None else row[0]

    def __setitem__(self, key: bytes, encoder: str, /) -> None:
        self._new[key] = encoder

    def write(self, db: sqlite3.Connection) -> None:
        """Write new entries to the index."""
        db.executemany("INSERT OR REPLACE INTO proved VALUES (?, ?)", self._new.items())


def can_rebuild(store: DiskBlockstore, sha256: str, recipe: CID) -> bool:
    """Return whether the archive can be rebuilt from its recipe on this machine.

    The result is cached together with a fingerprint of the encoders, and determined again, by
    rebuilding the archive, when that changes.
    """
    try:
        wanted = _fingerprint(exporter.read_about(store.get, recipe).encoders)
        known = store.index.read_one(
            "SELECT proof FROM archives WHERE sha256 = ?", bytes.fromhex(sha256)
        )
        if known is not None and known[0] == wanted:
            # The proof is about the encoders. A block may have been damaged since.
            return is_whole(store, recipe)
        made = exporter.rebuild(store.get, recipe, lambda _: None)
    except IpfsError:
        return False
    if made.sha256 != sha256:
        return False
    with store.index.write() as db:
        db.execute(
            "UPDATE archives SET proof = ? WHERE sha256 = ?", (wanted, bytes.fromhex(sha256))
        )
    return True


def is_whole(store: DiskBlockstore, root: CID) -> bool:
    """Return whether a block and all below it can be read, and have their hashes."""
    try:
        for _ in walk(store, root):
            pass
    except IpfsError:
        return False
    return True


def _fingerprint(names: tuple[str, ...]) -> bytes:
    probes = (name.encode() + encoders.probe(name) for name in sorted(names))
    return hashlib.sha256(b"".join(probes)).digest()[:16]
