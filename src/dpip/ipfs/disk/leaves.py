"""Block stores that include the leaves of archives, with and without access control.

The leaves of an archive's layouts (`layouts.py`) are read from the complete file. If that was
deleted, it is rebuilt.
"""

from __future__ import annotations

import logging
import time
from abc import ABC, abstractmethod
from functools import lru_cache
from typing import TYPE_CHECKING

from ..blockstore import WritableBlockstore
from ..cid import CID, SHA2_256
from ..errors import ArchiveUnreadable, ContentMismatch, IpfsError, NotFound
from .layouts import leaf_block, leaf_key, leaf_size

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.archives.store import StoredArchive

    from ..blockstore import Block
    from .archives import Archives

log = logging.getLogger(__name__)
Slice = tuple[str, int, int]
"""SHA-256 of the archive, offset, length."""
WINDOW = 2**20
"""Bytes of a remote archive that are read at once: a wheel may have thousands of small leaves."""
WINDOW_AGE = 5.0
"""Seconds for which they are reused. After that, an outage is noticed before a response starts."""


class ArchiveBlockstore(WritableBlockstore):
    """The blocks of a store and the leaves of its archives.

    Leaves are read from the archives' files. Other reads, and writes, go to `archives.store`.
    """

    def __init__(self, archives: Archives) -> None:
        self.archives = archives
        self._store = archives.store

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes, or raise NotFound. May rebuild an archive."""
        try:
            return self._store.get(cid)
        except NotFound as missing:
            # A new one: the traceback would keep the callers' blocks in memory.
            failure: IpfsError = NotFound(str(missing))
        # Releases share leaves, so the loss of one archive must not hide those of the others.
        for sha256, at, size in self._slices(cid):
            try:
                block = leaf_block(cid, _read(self.archives.open(sha256), at, size))
                if block is not None:
                    return block
            except OSError as error:
                # The reason names the store, so it is not for clients.
                extra = {"cause": "unreadable archive"}
                log.warning("cannot read the archive %s: %s", sha256, error, extra=extra)
                failure = ArchiveUnreadable(f"block {cid} cannot be read now")
            except ContentMismatch:
                continue
            except IpfsError as error:
                failure = error
        raise failure

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes, or raise NotFound."""
        try:
            return self._store.size(cid)
        except NotFound:
            slices = self._slices(cid)
            if not slices:
                raise
            return leaf_size(cid, slices[0][2])

    def put(self, blocks: Iterable[Block]) -> None:
        """Store the blocks. Leaves are stored too, because their archive may be removed.

        The caller must have verified them; they are not checked again.
        """
        self._store.put(blocks)

    def _slices(self, cid: CID) -> list[Slice]:
        if cid.hash_code != SHA2_256:
            return []
        rows = self._store.index.read(
            "SELECT archives.sha256, leaves.at, leaves.size, archives.filename"
            " FROM leaves JOIN archives ON archives.id = leaves.archive"
            " WHERE leaves.hash = ? ORDER BY archives.id",
            leaf_key(cid),
        )
        # A command that has read one leaf will need the others.
        self.archives.claims.add(filename for *_, filename in rows)
        return [(sha256.hex(), at, size) for sha256, at, size, _ in rows]


class RestrictedBlockstore(ArchiveBlockstore, ABC):
    """Block store that hides some archives. Leaves that other archives share are available."""

    @abstractmethod
    def hides_archive(self, sha256: str) -> bool:
        """Return whether no leaf may be read from an archive."""

    @abstractmethod
    def hides_block(self, cid: CID) -> bool:
        """Return whether a block is hidden, such as the root of a hidden archive."""

    def note_served(self, cid: CID, data: bytes) -> None:
        """Take note of a block that `get` returns. By default, nothing is noted."""

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes, or raise NotFound."""
        self._check(cid)
        data = super().get(cid)
        self.note_served(cid, data)
        return data

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes, or raise NotFound."""
        self._check(cid)
        return super().size(cid)

    def _check(self, cid: CID) -> None:
        # The leaf of a hidden archive may also be stored as a block, as after a pin of an index.
        with_it = self.archives.with_leaf(cid) if cid.hash_code == SHA2_256 else set()
        if (with_it and all(map(self.hides_archive, with_it))) or self.hides_block(cid):
            raise NotFound(f"no block {cid}")

    def _slices(self, cid: CID) -> list[Slice]:
        return [one for one in super()._slices(cid) if not self.hides_archive(one[0])]


def _read(archive: StoredArchive, at: int, size: int) -> bytes:
    number, offset = divmod(at, WINDOW)
    if archive.path is not None or offset + size > WINDOW:
        return archive.read(at, size)
    return _window(archive, number, time.monotonic() // WINDOW_AGE)[offset : offset + size]


@lru_cache(maxsize=8)
def _window(archive: StoredArchive, number: int, _period: float) -> bytes:
    return archive.read(number * WINDOW, WINDOW)
