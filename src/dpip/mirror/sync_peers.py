"""The peers of a sync that runs in a command: it downloads from them, and serves nothing."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.home import Home
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.peers.discovery.koi import StoredPeers
from dpip.peers.network import PeerNetwork
from dpip.peers.transfer.deltas import Recipes
from dpip.peers.transfer.exchange import PeerExchange
from dpip.store import content_store

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from dpip.index.files.traffic import Traffic
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord


@dataclass(frozen=True, slots=True)
class _AskOnly:
    """`SharingRules` under which peers are asked for public files, and get nothing."""

    is_public_project: Callable[[str], bool]

    def is_public(self, record: FileRecord) -> bool:
        return self.is_public_project(record.project)

    async def shares_file(self, *_: object, **__: object) -> bool:
        return False

    shares_page = shares_file

    async def listed_files(self, project: str) -> tuple[set[str], set[str]]:  # noqa: ARG002
        return set(), set()


@contextlib.asynccontextmanager
async def open_peers(
    settings: Settings, is_public: Callable[[str], bool], traffic: Traffic
) -> AsyncIterator[PeerExchange]:
    """Yield the peers that the home's node knew last, and those of `lan` and `cluster`."""
    koi = StoredPeers(Home(settings.home).koi, settings.peer_networks, settings.first_contact)
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()), "documents")
        contents = stack.enter_context(content_store.opened(settings.home))
        recipes = stack.enter_context(contextlib.closing(Recipes(ArchiveBlockstore(contents))))
        network = PeerNetwork(koi, settings.timeouts)
        stack.push_async_callback(network.aclose)
        network.expect_search()
        searching = asyncio.create_task(network.search(settings))
        stack.push_async_callback(asyncio.wait, [searching])
        stack.callback(searching.cancel)
        yield PeerExchange(network, _AskOnly(is_public), recipes, traffic=traffic, folder=folder)
