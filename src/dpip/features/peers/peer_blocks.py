"""The IPFS gateways of peers as a read-only block store, for the indexes that a node follows."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING

from dpip.ipfs import Blockstore
from dpip.ipfs.errors import NotFound
from dpip.ipfs.remote import DirectHttp, GatewayBlockstore, GatewayClient

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

    from dpip.ipfs import CID, Block
    from dpip.ipfs.remote import Dial

MAX_PEERS = 5
REFRESH_INTERVAL = 2.0
"""Seconds between two updates of the list of peers."""


class PeerBlockstore(Blockstore):
    """Read-only blockstore over reachable peers; blocks are verified by their hash.

    `urls` returns the base URLs of peers, preferred ones first. `dial` connects to them (default:
    by host name). They have `timeout` seconds to respond.
    """

    def __init__(
        self, urls: Callable[[], Sequence[str]], dial: Dial | None = None, *, timeout: float
    ) -> None:
        self._urls = urls
        self._dial = dial
        self._timeout = timeout
        self._lock = threading.Lock()
        self._refreshed = float("-inf")
        self._asked: tuple[str, ...] = ()
        self._gateways: GatewayBlockstore | None = None

    def close(self) -> None:
        """Cancel running requests."""
        with self._lock:
            if self._gateways is not None:
                self._gateways.close()
                self._gateways = None
            self._asked = ()

    def get(self, cid: CID) -> bytes:
        """Return a block from the first peer that has it. Raises NotFound."""
        return self._gateways_now(cid).get(cid)

    def size(self, cid: CID) -> int:
        """Return the size of a block, as reported by a peer."""
        return self._gateways_now(cid).size(cid)

    def stream(self, root: CID, start: int | None = None) -> Generator[Block]:
        """Yield the blocks below a root from the peer that has answered last, if it can."""
        yield from self._gateways_now(root).stream(root, start)

    def records(self, name: str) -> list[bytes]:
        """Return the peers' IPNS records for a name, unverified."""
        try:
            return self._gateways_now(name).records(name)
        except NotFound:
            return []

    def _gateways_now(self, wanted: CID | str) -> GatewayBlockstore:
        with self._lock:
            if self._gateways is None or time.monotonic() - self._refreshed > REFRESH_INTERVAL:
                self._refreshed = time.monotonic()
                self._connect(tuple(self._urls()[:MAX_PEERS]))
            if self._gateways is None:
                raise NotFound(f"{wanted} is not stored, and there are no peers")
            return self._gateways

    def _connect(self, urls: tuple[str, ...]) -> None:
        if set(urls) == set(self._asked):
            return
        # Running requests to the old peers are finished, and then their threads end.
        self._asked = urls
        gateways = [
            GatewayClient(DirectHttp(url, timeout=self._timeout, dial=self._dial)) for url in urls
        ]
        self._gateways = GatewayBlockstore(gateways) if gateways else None
