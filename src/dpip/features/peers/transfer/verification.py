"""How bytes from peers are verified. Pure."""

from __future__ import annotations

from itertools import accumulate
from typing import TYPE_CHECKING

from dpip.ipfs import verify
from dpip.ipfs.errors import ContentMismatch

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.ipfs.unixfs import Extent


class LeafVerifier:
    """Holds the bytes of a file back until they match a leaf of its CID."""

    def __init__(self, leaves: Iterable[Extent]) -> None:
        self.pending = bytearray()
        self._leaves = iter(leaves)
        self._leaf = next(self._leaves, None)

    @classmethod
    def at(cls, leaves: Sequence[Extent], offset: int) -> LeafVerifier | None:
        """Return a verifier from `offset` on; None unless a leaf begins or ends there."""
        starts = list(accumulate((leaf.length for leaf in leaves), initial=0))
        return cls(leaves[starts.index(offset) :]) if leaves and offset in starts else None

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Yield the leaves that `data` completes. Raises ContentMismatch and InvalidCid."""
        self.pending += data
        while (leaf := self._leaf) is not None and len(self.pending) >= leaf.length:
            yield verify(leaf.cid, bytes(self.pending[: leaf.length]))
            del self.pending[: leaf.length]
            self._leaf = next(self._leaves, None)
        if leaf is None and self.pending:
            raise ContentMismatch("bytes after the last leaf")
