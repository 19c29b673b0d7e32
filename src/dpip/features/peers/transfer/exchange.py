"""What this node gets from peers, and keeps ready for them.

Files are passed on while they arrive, and later from the store.

This module decides whether peers are asked at all (`PeerExchange.open`). `follow.py` chooses the
peer and reads from it, and `server.py` is the other side.

A file is entered in `PeerExchange.contents` before this node has a byte of it. When ten machines
begin the same install, each can thus see that the others want the file too, and all but one wait in
place of asking upstream.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from functools import partial
from typing import TYPE_CHECKING

from dpip.cache.files.sources import BlobReader
from dpip.cache.files.traffic import MissReason
from dpip.features.peers.client import ContentKey
from dpip.features.peers.peer import PeerFailed
from dpip.features.peers.protocol import PREFIX_LENGTH, ContentKind
from dpip.features.peers.transfer.follow import Follower
from dpip.features.peers.transfer.server import SharedContent
from dpip.store.catalog.digest_paths import DIGEST_KEY

if TYPE_CHECKING:
    from dpip.cache.files.sources import FileRequest, Sink
    from dpip.cache.files.traffic import Traffic
    from dpip.features.peers.access import PeerAccess
    from dpip.features.peers.network import PeerNetwork
    from dpip.features.peers.peer import Peer
    from dpip.features.peers.transfer.deltas import Recipes
    from dpip.store.catalog.file_records import FileRecord


MAX_CLAIMS = 2**16
FALSE_CLAIM_PENALTY = 120.0
"""Seconds for which a peer is left out that has listed a file as stored, and not sent it."""


class PeerExchange:
    """The transfers of one node: a `BlobSource` for files."""

    def __init__(
        self, network: PeerNetwork, access: PeerAccess, recipes: Recipes, *, traffic: Traffic
    ) -> None:
        self.contents: dict[str, SharedContent] = {}
        """What peers can read before it is stored, by the path of their requests."""
        self._network = network
        self._table = network.table
        self._access = access
        self._recipes = recipes
        self._traffic = traffic
        self._claims: set[tuple[Peer, str]] = set()
        """Peers, each with a file that it has listed as stored."""

    def _may_ask(self, record: FileRecord) -> bool:
        """Return whether a file is public and can be verified."""
        if record.key != record.sha256 and not record.is_known_by_digest:
            # The index gives no SHA-256, so nothing would show that a peer has lied.
            return False
        # Not if its project is uploaded or routed, or the same bytes are known as a private file.
        # Even the question would tell peers something about it.
        return self._access.is_public(record)

    def open(self, request: FileRequest) -> BlobReader:
        """Return the reader for one download; see `BlobSource`."""
        record = request.record
        if not request.shareable:
            # It is neither upstream's nor at a public URL, as with a company's `--extra-index-url`.
            # Or a mirror wants upstream itself to prove that it has a file of the owner.
            return _NotShared()
        if not self._may_ask(record):
            return _NotShared()
        content = SharedContent(
            ContentKey(ContentKind.FILE, record.key.removeprefix(DIGEST_KEY)),
            request.path,
            partial(self._access.shares, record),
        )
        self.contents[content.id.path] = content
        return Follower(self._network, content, request, self._recipes, self._end_file)

    def _end_file(self, follower: Follower, size: int) -> None:
        """Count a download that has ended. `size` bytes of the stored file are from peers."""
        self.contents.pop(follower.content.id.path, None)
        delta = follower.delta_received
        # A delta yields the whole file from far fewer bytes, and only those were transferred.
        used = size
        if size and delta is not None:
            used = delta
        wasted = max(0, follower.received - used)
        counts = {"peer_wasted": wasted, "hash_mismatches": follower.mismatches}
        if size and follower.source is not None:
            follower.source.peer.files += 1
            follower.source.peer.size += size
            counts |= {"peer_files": 1, "peer_received": follower.received}
            if delta is not None:
                counts |= {"delta_files": 1, "delta_size": size, "delta_received": delta}
        else:
            self._exclude_claimants(follower.content.id.key)
        self._traffic.add(time.time(), **counts)

    def _exclude_claimants(self, key: str) -> None:
        """Keep a file that nobody sends off the next page, or each install would fail on it."""
        for claim in self._claims & {(peer, key) for peer in self._table.known.values()}:
            self._claims.remove(claim)
            self._table.exclude(claim[0], "it does not send what it offers", FALSE_CLAIM_PENALTY)

    async def stored_files(self, record: FileRecord) -> set[str]:
        """Return the hashes of the files that peers claim to have of the project of a file.

        During an outage, a page offers only these and the files that are stored here
        (`cache/pages/available.py`).
        """
        if not await self._network.are_expected() or not self._may_ask(record):
            return set()
        listed, stored = await self._access.listed_files(record.project)
        # Peers answer with the starts of hashes, and only those on our own page count.
        by_prefix = {one[:PREFIX_LENGTH]: one for one in listed}
        peers = self._table.usable()
        if not stored:
            # The page would list only what peers claim, so a stranger could choose the release:
            # an old one with a known vulnerability, say.
            peers = self._network.only_chosen(peers)

        async def ask(peer: Peer) -> set[str]:
            try:
                prefixes = by_prefix.keys() & await self._network.client.stored(peer, record.key)
            except PeerFailed as error:
                self._table.exclude(peer, error.message)
                return set()
            keys = {by_prefix[prefix] for prefix in prefixes}
            if len(self._claims) > MAX_CLAIMS:
                self._claims.clear()
            self._claims.update((peer, one) for one in keys)
            return keys

        return set[str]().union(*await asyncio.gather(*map(ask, peers)))

    async def metadata(self, record: FileRecord) -> bytes | None:
        """Return the metadata file of a wheel from a peer, for when its index does not send it."""
        # Without its hash on the page, a peer could add any dependency to the metadata.
        if record.metadata_sha256 is None or not self._may_ask(record):
            return None
        await self._network.wait_ready()

        async def ask(peer: Peer) -> bytes | None:
            try:
                body = await self._network.client.metadata(peer, record.key)
            except PeerFailed as error:
                self._table.exclude(peer, error.message)
                return None
            return body if hashlib.sha256(body).hexdigest() == record.metadata_sha256 else None

        return next(filter(None, await asyncio.gather(*map(ask, self._table.usable()))), None)


class _NotShared(BlobReader):
    """Only says why peers were not asked."""

    name = "peer"
    miss_reason = MissReason.NOT_SHARED

    async def read(self, sink: Sink, *, last_resort: bool) -> bool:  # noqa: ARG002
        return False
