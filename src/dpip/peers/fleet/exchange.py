"""What this node gets from the fleet, and keeps ready for it.

Files are passed on while they arrive, and later from the store. Pages and metadata files, here
called documents, are passed on whole, from a folder with the latest ones as upstream sent them.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import secrets
import shutil
from functools import partial
from typing import TYPE_CHECKING, Protocol

from dpip.errors import DiskFull, HomeNotWritable
from dpip.mirror.files.hedging import PeerDownload
from dpip.mirror.files.peer_race import FleetResult
from dpip.peers.downloads.peer_downloads import PeerFailed
from dpip.peers.fleet.rules import PREFIX_LENGTH, Stage
from dpip.peers.fleet.server import SharedContent
from dpip.peers.fleet.transfer import FleetTransfer, Wanted
from dpip.peers.fleet.verification import DigestVerifier, page_verifier

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from pathlib import Path

    from dpip.ipfs.unixfs.files import Extent
    from dpip.mirror.catalog.file_records import FileRecord
    from dpip.mirror.protocols import FileFetcher
    from dpip.peers.downloads.scores import Savings
    from dpip.peers.fleet.client import FleetClient
    from dpip.peers.fleet.members import Membership
    from dpip.peers.fleet.verification import DocumentVerifier
    from dpip.simple.client.upstream import PageVersion

    IsShared = Callable[[], Awaitable[bool]]

MAX_DOCUMENT_SIZE = 2**25
MAX_DOCUMENTS = 4000
MAX_FOLDER_SIZE = 2**27
DOCUMENT_TIMEOUT = 4.0
"""Time for a document, as a multiple of the time for a response."""
UPDATE_TIMEOUT = 2.0
"""Seconds for a changed page. With more, a member could fake an outage and so hide a release."""
MAX_CLAIMS = 2**16
FALSE_CLAIM_PENALTY = 120.0


class SharingRules(Protocol):
    """Decides what members of the fleet may have."""

    async def shares_file(self, key: str, filename: str) -> bool:
        """Return whether peers may have a file."""
        ...

    async def shares_page(self, project: str) -> bool:
        """Return whether peers may have upstream's page of a project."""
        ...


class FleetExchange:
    """The transfers of one node. Temporary files go to `folder`, which is emptied first.

    `secret` signs pages. `leaves` returns the leaves of a file's CID, or none if it is unknown.
    """

    def __init__(
        self,
        client: FleetClient,
        members: Membership,
        rules: SharingRules,
        *,
        savings: Savings,
        folder: Path,
        max_size: int,
        secret: str,
        leaves: Callable[[str], Awaitable[list[Extent]]],
    ) -> None:
        self.members = members
        self.contents: dict[str, SharedContent] = {}
        self._client = client
        self._rules = rules
        self._savings = savings
        self._folder = folder
        self._max_size = max_size
        self._secret = secret
        self._leaves = leaves
        self._temporary: dict[str, Path] = {}
        self._document_sizes: dict[str, int] = {}
        self._claims: set[tuple[str, str]] = set()
        """The URLs of members, each with a file that it has listed as stored."""
        self._can_verify_pages = True
        shutil.rmtree(folder, ignore_errors=True)
        with contextlib.suppress(OSError):
            folder.mkdir()

    def _share(self, key: str, is_shared: IsShared) -> SharedContent:
        path = self._temporary[key] = self._folder / secrets.token_hex(8)
        content = self.contents[key[:PREFIX_LENGTH]] = SharedContent(key, path, is_shared)
        return content

    def release(self, key: str) -> None:
        """Stop passing content on, and delete its temporary file."""
        self._document_sizes.pop(key, None)
        if (path := self._temporary.pop(key, None)) is not None:
            self.contents.pop(key[:PREFIX_LENGTH], None)
            with contextlib.suppress(OSError):
                path.unlink()

    async def fetch(
        self, record: FileRecord, upstream: FileFetcher | None, part: Path
    ) -> FleetResult:
        """Get a file; see `FleetSource`."""
        key = record.key
        content = self._share(key, partial(self._rules.shares_file, key, record.filename))
        limit = min(record.size or self._max_size, self._max_size)
        wanted = Wanted(
            partial(_has_hash, key),
            limit,
            bool(record.size),
            upstream,
            record.url,
            partial(self._leaves, record.url),
        )
        transfer = FleetTransfer(self._client, self.members, content, wanted)
        is_complete = False
        try:
            with contextlib.suppress(DiskFull, HomeNotWritable, OSError):
                is_complete = await transfer.run()
        finally:
            if not is_complete:
                content.path, content.stage = part, Stage.FETCHING
        for _ in range(transfer.mismatches):
            self._savings.count_invalid()
        if not is_complete:
            self._exclude_claimants(key)
            self._savings.record(None, transfer.received, 0)
            return FleetResult(transfer.reason)
        size = content.available()
        from_upstream = size - transfer.from_peers
        self._savings.record(PeerDownload(size, "whole"), transfer.received, from_upstream)
        return FleetResult(transfer.reason, content.path, transfer.from_peers)

    def _exclude_claimants(self, key: str) -> None:
        """Keep a file that nobody sends off the next page, or each install would fail on it."""
        for claim in self._claims & {(url, key) for url in self.members.known}:
            self._claims.remove(claim)
            self.members.exclude(claim[0], "it does not send what it offers", FALSE_CLAIM_PENALTY)

    @property
    def has_pages(self) -> bool:
        """Whether there are peers, and their pages can be verified."""
        return self._can_verify_pages and bool(self.members.usable())

    def page(
        self, project: str, version: PageVersion, *, is_update: bool
    ) -> contextlib.AbstractAsyncContextManager[bytes | None]:
        """Yield a page; see `PageExchange`."""
        if (verifier := page_verifier(version, self._secret)) is None:
            return contextlib.nullcontext()
        is_shared = partial(self._rules.shares_page, project)
        return self._document(verifier, is_shared, UPDATE_TIMEOUT if is_update else None)

    async def offer_page(self, project: str, version: PageVersion, *encodings: bytes) -> None:
        """Keep a page from upstream for peers, if they can verify it."""
        verifier = page_verifier(version, self._secret)
        is_shared = partial(self._rules.shares_page, project)
        for page in encodings:
            if verifier is not None and await self._offer(verifier, is_shared, page):
                self._can_verify_pages = True
                return
        self._can_verify_pages = False

    async def metadata(
        self, record: FileRecord, download: Callable[[], Awaitable[bytes | None]]
    ) -> bytes | None:
        """Get a metadata file whose hash is known; see `FleetSource`."""
        verifier = DigestVerifier(f"metadata {record.key}", record.metadata_sha256 or "")
        is_shared = partial(self._rules.shares_file, record.key, record.filename)
        async with self._document(verifier, is_shared) as from_peer:
            if from_peer is not None:
                return from_peer
            if (body := await download()) is not None:
                await self._offer(verifier, is_shared, body)
            return body

    async def stored_files(self, key: str, candidates: list[str]) -> set[str]:
        """Return the `candidates` that members claim to have, all of the project of file `key`."""
        by_prefix = {one[:PREFIX_LENGTH]: one for one in candidates}

        async def ask(url: str) -> set[str]:
            try:
                prefixes = by_prefix.keys() & await self._client.stored(url, key)
            except PeerFailed as error:
                self.members.exclude(url, error.message)
                return set()
            keys = {by_prefix[prefix] for prefix in prefixes}
            if len(self._claims) > MAX_CLAIMS:
                self._claims.clear()
            self._claims.update((url, one) for one in keys)
            return keys

        return set[str]().union(*await asyncio.gather(*map(ask, self.members.usable())))

    @contextlib.asynccontextmanager
    async def _document(
        self, verifier: DocumentVerifier, is_shared: IsShared, seconds: float | None = None
    ) -> AsyncIterator[bytes | None]:
        """Yield a document from a peer, or None: then peers wait until the block ends."""
        if (key := verifier.key) in self._temporary:
            yield None
            return
        content = self._share(key, is_shared)
        wanted = Wanted(
            lambda path: verifier.unpack(path.read_bytes()) is not None,
            MAX_DOCUMENT_SIZE,
            timeout=seconds or DOCUMENT_TIMEOUT * self._client.timeout,
        )
        try:
            body = None
            with contextlib.suppress(DiskFull, HomeNotWritable, OSError):
                if await FleetTransfer(self._client, self.members, content, wanted).run():
                    body = await asyncio.to_thread(verifier.unpack, content.path.read_bytes())
                    self._retain(key, content.available())
            yield body
        finally:
            if key not in self._document_sizes:
                self.release(key)

    async def _offer(self, verifier: DocumentVerifier, is_shared: IsShared, body: bytes) -> bool:
        """Keep a document from upstream; return False if peers could not verify it."""
        if (data := await asyncio.to_thread(verifier.pack, body)) is None:
            return False
        content = self.contents.get(verifier.key[:PREFIX_LENGTH])
        if len(data) <= MAX_DOCUMENT_SIZE and (content is None or content.stage is Stage.FETCHING):
            content = content or self._share(verifier.key, is_shared)
            try:
                content.path.write_bytes(data)
            except OSError:
                self.release(verifier.key)
            else:
                content.stage = Stage.COMPLETE
                self._retain(verifier.key, len(data))
        return True

    def _retain(self, key: str, size: int) -> None:
        sizes = self._document_sizes
        sizes[key] = size
        while len(sizes) > MAX_DOCUMENTS or sum(sizes.values()) > MAX_FOLDER_SIZE:
            self.release(next(iter(sizes)))


def _has_hash(sha256: str, path: Path) -> bool:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == sha256
