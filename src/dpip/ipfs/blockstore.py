"""Block store interface: maps hashes to blocks.

Blocks are found by multihash, so a block that was stored under a CIDv0 is also found by the CIDv1
of the same hash, with any codec. Methods may wait for a disk or network: call them in a thread when
using an event loop. Implementations are thread-safe.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from .errors import NotFound

if TYPE_CHECKING:
    from collections.abc import Iterable

    from .cid import CID


@dataclass(frozen=True, slots=True)
class Block:
    """A CID and its data. Whoever creates a Block must have hashed or verified the data.

    `data` is the encoded block, uncompressed.
    """

    cid: CID
    data: bytes


Sink = Callable[[Block], None]
"""Takes the blocks that are being made, such as the `add` of a batch."""


class Blockstore(Protocol):
    """Interface of everything that blocks are read from. Subclasses inherit `has`.

    `get` returns exactly the bytes that were stored, or raises NotFound. Stores with data from
    other machines never return data that does not match the CID (ContentMismatch). These two
    errors and Unavailable can be temporary, all others are permanent.
    """

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes, for a CID of any version and codec."""
        ...

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes without reading it, or raise NotFound."""
        ...

    def has(self, cid: CID) -> bool:
        """Return whether the store has the block."""
        try:
            self.size(cid)
        except NotFound:
            return False
        return True


class WritableBlockstore(Blockstore, Protocol):
    """A block store that also takes blocks."""

    def put(self, blocks: Iterable[Block]) -> None:
        """Store verified blocks, without checking them again. Storing one twice has no effect.

        When it returns, all blocks are stored; after an error, some may be.
        """
        ...


class MemoryBlockstore:
    """Block store in a dictionary, for tests and temporary data.

    Only the multihash of a CID counts, not its version or codec.
    """

    def __init__(self, blocks: Iterable[Block] = ()) -> None:
        self._blocks: dict[bytes, bytes] = {}
        self.put(blocks)

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes, or raise NotFound."""
        try:
            return self._blocks[cid.multihash]
        except KeyError:
            raise NotFound(f"no block {cid}") from None

    def has(self, cid: CID) -> bool:
        """Return whether the store has the block."""
        return cid.multihash in self._blocks

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes, or raise NotFound."""
        return len(self.get(cid))

    def put(self, blocks: Iterable[Block]) -> None:
        """Store verified blocks, without checking them again."""
        for block in blocks:
            self._blocks[block.cid.multihash] = block.data
