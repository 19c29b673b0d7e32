"""Block store in a Kubo daemon, for blocks that the node itself does not have."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..blockstore import Blockstore
from ..cid import CID, verify
from ..errors import NotFound

if TYPE_CHECKING:
    from .rpc import Kubo


class KuboBlockstore(Blockstore):
    """Blocks of a Kubo daemon, verified when they are read.

    With `offline`, only the blocks in the daemon's store are found. Otherwise `get` waits while the
    daemon fetches them from its peers.
    """

    def __init__(self, kubo: Kubo, *, offline: bool = True) -> None:
        self._kubo = kubo
        self._offline = offline

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes, or raise NotFound, Unavailable or ContentMismatch."""
        return verify(cid, self._kubo.block_get(cid, offline=self._offline))

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes."""
        return self._kubo.block_size(cid, offline=self._offline)

    def records(self, name: str) -> list[bytes]:
        """Return the daemon's IPNS record for a name, unverified. It may search the network."""
        try:
            return [self._kubo.name_get(name)]
        except NotFound:
            raise NotFound("the IPFS daemon finds no record, or only an expired one") from None

    def close(self) -> None:
        """Close idle connections."""
        self._kubo.close()
