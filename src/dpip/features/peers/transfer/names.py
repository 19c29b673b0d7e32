"""Asks peers for the names of files that a lock file gives only by their hash."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

from dpip.features.peers.peer import PeerFailed
from dpip.store.catalog.file_records import OWN_INDEX, UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.features.peers.network import PeerNetwork
    from dpip.features.peers.peer import Peer
    from dpip.node.index.default_indexes import DefaultIndexes


class PeerFileNames:
    """The `FileNames` of `node/index/unlisted_files.py`."""

    def __init__(self, network: PeerNetwork, defaults: DefaultIndexes) -> None:
        self._network = network
        self._defaults = defaults

    async def can_ask(self, index_url: str) -> bool:
        """Return whether there are peers, and an index is upstream or public."""
        is_public = not index_url.endswith(UNVERIFIED) and self._defaults.is_public_url(index_url)
        if index_url != OWN_INDEX and not is_public:
            return False
        await self._network.wait_ready()
        return bool(self._network.table.usable())

    async def names(self, index_url: str, hashes: Collection[str]) -> dict[str, str]:
        """Return the names that peers give in time, by SHA-256."""
        network, names = self._network, dict[str, str]()

        async def ask(peer: Peer) -> None:
            try:
                for sha256 in hashes:
                    if sha256 in names:
                        continue
                    if name := await network.client.name(peer, sha256, index_url):
                        names.setdefault(sha256, name)
            except PeerFailed as error:
                network.table.exclude(peer, error.message)

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(network.timeouts.peer_names):
                await asyncio.gather(*map(ask, network.table.usable()))
        return names
