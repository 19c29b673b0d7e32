"""Files and pages through the fleet: what this node gets from peers, and keeps ready for them."""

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
from dpip.peers.fleet.rules import PREFIX_LENGTH, Stage, page_key, proves_page
from dpip.peers.fleet.server import SharedContent
from dpip.peers.fleet.transfer import FleetTransfer, Wanted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from pathlib import Path

    from dpip.mirror.catalog.catalog import FileRecord
    from dpip.mirror.protocols import FileFetcher
    from dpip.peers.downloads.scores import Savings
    from dpip.peers.fleet.client import FleetClient
    from dpip.peers.fleet.members import Membership

MAX_PAGE = 2**25
MAX_PAGES = 2000
MAX_PAGE_BYTES = 2**27
"""Disk space for the latest pages, byte for byte as upstream sent them."""


class SharingRules(Protocol):
    """Decides what members of the fleet may have."""

    async def shares_file(self, key: str, filename: str) -> bool:
        """Return whether peers may have a file."""
        ...

    async def shares_page(self, project: str) -> bool:
        """Return whether peers may have upstream's page of a project."""
        ...


class FleetExchange:
    """The transfers of one node. Temporary files go to `folder`, which is emptied first."""

    def __init__(
        self,
        client: FleetClient,
        members: Membership,
        rules: SharingRules,
        *,
        savings: Savings,
        folder: Path,
        max_size: int,
    ) -> None:
        self.members = members
        self.contents: dict[str, SharedContent] = {}
        self._client = client
        self._rules = rules
        self._savings = savings
        self._folder = folder
        self._max_size = max_size
        self._temporary: dict[str, Path] = {}
        self._page_sizes: dict[str, int] = {}
        self._etags_prove = True
        shutil.rmtree(folder, ignore_errors=True)
        with contextlib.suppress(OSError):
            folder.mkdir()

    def _share(self, key: str, is_shared: Callable[[], Awaitable[bool]]) -> SharedContent:
        path = self._temporary[key] = self._folder / secrets.token_hex(8)
        content = self.contents[key[:PREFIX_LENGTH]] = SharedContent(key, path, is_shared)
        return content

    def release(self, key: str) -> None:
        """Stop passing content on, and delete its temporary file."""
        self._page_sizes.pop(key, None)
        if (path := self._temporary.pop(key, None)) is not None:
            self.contents.pop(key[:PREFIX_LENGTH], None)
            with contextlib.suppress(OSError):
                path.unlink()

    async def fetch(self, record: FileRecord, upstream: FileFetcher, part: Path) -> FleetResult:
        """Get a file; see `FleetSource`."""
        key = record.key
        content = self._share(key, partial(self._rules.shares_file, key, record.filename))
        limit = min(record.size or self._max_size, self._max_size)
        wanted = Wanted(partial(_has_hash, key), limit, bool(record.size), upstream, record.url)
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
            self._savings.record(None, transfer.received, 0)
            return FleetResult(transfer.reason)
        size = content.available()
        from_upstream = size - transfer.from_peers
        self._savings.record(PeerDownload(size, "whole"), transfer.received, from_upstream)
        return FleetResult(transfer.reason, content.path, transfer.from_peers)

    @property
    def has_pages(self) -> bool:
        """Whether there are peers, and their pages can be verified."""
        return self._etags_prove and bool(self.members.usable())

    @contextlib.asynccontextmanager
    async def page(self, project: str, etag: str | None) -> AsyncIterator[bytes | None]:
        """Yield the page with an ETag; see `PageExchange`."""
        if etag is None or (key := page_key(etag)) in self._temporary:
            yield None
            return
        content = self._share(key, partial(self._rules.shares_page, project))
        wanted = Wanted(lambda path: proves_page(etag, path.read_bytes()), MAX_PAGE)
        try:
            page = None
            with contextlib.suppress(DiskFull, HomeNotWritable, OSError):
                if await FleetTransfer(self._client, self.members, content, wanted).run():
                    page = content.path.read_bytes()
                    self._retain(key, len(page))
            yield page
        finally:
            if key not in self._page_sizes:
                self.release(key)

    async def offer_page(self, project: str, etag: str | None, page: bytes) -> None:
        """Keep a page from upstream for peers, if they can verify it."""
        self._etags_prove = etag is not None and await asyncio.to_thread(proves_page, etag, page)
        if etag is None or not self._etags_prove or len(page) > MAX_PAGE:
            return
        key = page_key(etag)
        content = self.contents.get(key[:PREFIX_LENGTH])
        if content is not None and content.stage is not Stage.FETCHING:
            return
        content = content or self._share(key, partial(self._rules.shares_page, project))
        try:
            content.path.write_bytes(page)
        except OSError:
            self.release(key)
        else:
            content.stage = Stage.COMPLETE
            self._retain(key, len(page))

    def _retain(self, key: str, size: int) -> None:
        sizes = self._page_sizes
        sizes[key] = size
        while len(sizes) > MAX_PAGES or sum(sizes.values()) > MAX_PAGE_BYTES:
            self.release(next(iter(sizes)))


def _has_hash(sha256: str, path: Path) -> bool:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == sha256
