"""The published indexes that a node uses before upstream."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.files.fetchers import FilesByScheme
from dpip.features.peers.peer_blocks import PeerBlockstore
from dpip.features.published import merged
from dpip.features.published.indexes import ONLY, Subscription
from dpip.features.published.keep import Keeper
from dpip.features.published.refresh_heads import refresh
from dpip.features.published.remotes import open_remotes
from dpip.features.published.subscribed import SCHEME, OrderedIndexes, PublishedIndex
from dpip.ipfs import CachedBlockstore, FailoverBlockstore
from dpip.ipfs.errors import IpfsError
from dpip.ipfs.remote import GatewayBlockstore, in_thread
from dpip.ipfs.unixfs import changed_entries
from dpip.simple.repository import ProjectNotFound
from dpip.store.content_store import splits_archives

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from dpip.cache.pages.cache import PageCache
    from dpip.cache.protocols import FileFetcher, PageFetcher
    from dpip.features.published.merged import MergedFiles
    from dpip.ipfs import CID, Blockstore
    from dpip.ipfs.disk import ArchiveBlockstore
    from dpip.ipfs.remote import Dial
    from dpip.ipfs.unixfs import Extent
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog

    Urls = Callable[[Sequence[str]], Sequence[str]]

log = logging.getLogger(__name__)
REFRESH_INTERVAL = 60.0
"""Seconds between searches for new heads."""
HEAD_INTERVAL = 0.25
"""Seconds between checks for heads that a refresh or a peer has stored."""
CACHE = 16 * 2**20
"""Bytes of remote directory and page blocks that are cached in memory."""


@dataclass(frozen=True, slots=True)
class FollowedIndexes:
    """The followed indexes in order of priority, and the sources of their blocks."""

    settings: Settings
    indexes: tuple[PublishedIndex, ...]
    blocks: Blockstore
    remotes: GatewayBlockstore | None = None
    peer_blocks: PeerBlockstore | None = None
    has_snapshots: bool = False
    """Whether any index is followed by its CID."""
    roots: dict[str, CID] = field(default_factory=dict)
    """The last known root of each index, by its name."""
    publishers: list[MergedFiles] = field(default_factory=list)
    """The files of the indexes that `with_files` has merged with upstream."""
    _timeouts: dict[str, merged.PublisherTimeout] = field(default_factory=dict)
    """By index. If its pages have taken too long, its files do not wait either."""

    def closed_since(self) -> float:
        """Return since when all closed indexes have been in force in this home; 0 without any.

        An older page may be upstream's page of one of their projects.
        """
        if not self.indexes:
            return 0.0

        followed = map(Subscription.parse, self.settings.followed_indexes)
        return max(
            _first_use(one.marker(self.settings.home)) if one.only else 0.0 for one in followed
        )

    def with_pages(self, pages: PageFetcher, catalog: Catalog) -> PageFetcher:
        """Return upstream's pages with the followed indexes in front of them."""
        for subscription, index, timeout in self._last_first():
            if subscription.only:
                pages = OrderedIndexes([merged.ClosedPages(index, timeout), pages])
            else:
                saved = merged.SavedListings(subscription.folder(self.settings.home))
                pages = merged.MergedPages(index, pages, saved, catalog, timeout)
        return pages

    def with_files(self, files: FileFetcher) -> FileFetcher:
        """Return upstream's files with the followed indexes in front of them. Call it once."""
        if self.indexes:
            files = FilesByScheme(files, SCHEME, self.indexes[0])
        for subscription, index, timeout in self._last_first():
            if not subscription.only:
                saved = merged.SavedListings(subscription.folder(self.settings.home))
                files = merged.MergedFiles(index, files, saved, timeout)
                self.publishers.append(files)
        return files

    def _last_first(self) -> Iterator[tuple[Subscription, PublishedIndex, merged.PublisherTimeout]]:
        texts = self.settings.followed_indexes
        for text, index in zip(texts[::-1], self.indexes[::-1], strict=True):
            timeout = merged.PublisherTimeout(self.settings.timeouts.publisher)
            yield Subscription.parse(text), index, self._timeouts.setdefault(text, timeout)

    async def has_closed(self, name: str) -> bool:
        """Return whether a closed index has a project. Raises UpstreamUnavailable."""
        for text, index in zip(self.settings.followed_indexes, self.indexes, strict=True):
            if text.startswith(ONLY):
                with contextlib.suppress(ProjectNotFound):
                    await index.fetch(name)
                    return True
        return False

    def refused(self, name: str) -> dict[str, str]:
        """Return why files of a project are refused, by file name. It reads from the disk."""
        merged_ones = (
            x for x in map(Subscription.parse, self.settings.followed_indexes) if not x.only
        )
        saved = (merged.SavedListings(one.folder(self.settings.home)) for one in merged_ones)
        listings = filter(None, (each.get(name) for each in saved))
        return {file: why for listing in listings for file, why in listing.refused.items()}

    async def leaves(self, url: str) -> list[Extent]:
        """Return the leaves of the CID of the file at a URL; none unless an index lists it."""
        for publisher in reversed(self.publishers):
            if copy := await asyncio.to_thread(publisher.published_url, url):
                return await self.indexes[0].leaves(copy)
        is_published = self.indexes and url.startswith("ipfs://")
        return await self.indexes[0].leaves(url) if is_published else []

    def start_search(self) -> None:
        """Search for heads in the background; pages of an index without one wait for that."""
        if self.indexes and not self.settings.offline:
            search = asyncio.create_task(self.refresh())
            for index in self.indexes:
                index.first_search = search

    async def refresh(self) -> None:
        """Search for new heads once."""
        search = in_thread(partial(refresh, self.settings, self.peer_blocks))
        failures = await asyncio.wrap_future(search)
        for index in self.indexes:
            failure = index.search_failure = failures.get(index.label)
            if failure is not None:
                log.warning("%s", failure, extra={"cause": f"head of {index.label}"})
            if index.unreadable is not None:
                with contextlib.suppress(DpipError):
                    await index.fetch(index.unreadable[0])

    def problem(self) -> str:
        """Return why pages of followed indexes are missing; empty if none are. Blocks.

        A publisher that is gone is no problem as long as everything can be read without it.
        """
        found = []
        for text, index in zip(self.settings.followed_indexes, self.indexes, strict=True):
            unreadable, failure = index.unreadable, index.search_failure
            if failure is not None and _root(index) is None:
                found.append(failure.message)
            elif unreadable is not None and text.startswith(ONLY):
                found.append(f"{index.label}: {': '.join(unreadable)}")
        return "; ".join(found)

    async def compare(self, pages: PageCache) -> None:
        """Expire the pages that a new head has changed since the last call."""
        for index in self.indexes:
            new, old = await asyncio.to_thread(_root, index), self.roots.get(index.label)
            if new is None:
                continue
            if index.was_missed:
                index.was_missed = False
                pages.expire_all()
            elif old is not None and old != new:
                await self._expire_changed(old, new, pages)
            self.roots[index.label] = new

    async def _expire_changed(self, old: CID, new: CID, pages: PageCache) -> None:
        def changed() -> set[str]:
            return set(changed_entries(self.blocks, old, new))

        try:
            names = await asyncio.to_thread(changed)
        except IpfsError as error:
            # Pages are still checked when they become stale.
            log.warning("comparing heads: %s", error)
            return
        for name in names:
            pages.expire(name)

    async def aclose(self) -> None:
        """Cancel open requests and close connections."""
        for index in self.indexes:
            await index.aclose()
        if self.remotes is not None:
            await asyncio.to_thread(self.remotes.close)


def open_followed_indexes(
    settings: Settings,
    blocks: ArchiveBlockstore,
    urls: Urls = lambda _: (),
    *,
    dial: Dial | None = None,
) -> FollowedIndexes:
    """Open the indexes in the settings. Raises UsageError for an invalid one.

    Missing blocks come from the gateways of the indexes, then from peers (`urls` returns them for
    the names of the indexes, `dial` connects to them), then from the IPFS daemon.
    """
    if not settings.followed_indexes:
        return FollowedIndexes(settings, (), blocks)

    subscriptions = [Subscription.parse(text) for text in settings.followed_indexes]
    source: Blockstore = blocks
    remotes = peers = None
    if not settings.offline:
        names = [one.name for one in subscriptions if one.name]
        peers = PeerBlockstore(lambda: urls(names), dial, timeout=settings.timeouts.peer_block)
        gateways = [url for one in subscriptions for url in one.urls]
        remotes = GatewayBlockstore(open_remotes(settings, gateways, peers))
        source = CachedBlockstore(FailoverBlockstore([blocks, remotes]), CACHE)
    keeper = partial(
        Keeper,
        local=blocks,
        source=source,
        network=remotes,
        add_archives=not splits_archives(settings),
    )
    indexes = tuple(
        PublishedIndex(
            one.label,
            source,
            partial(one.path, settings.home),
            settings.timeouts,
            keeper(one.label),
        )
        for one in subscriptions
    )
    has_snapshots = any(one.root for one in subscriptions)
    return FollowedIndexes(settings, indexes, source, remotes, peers, has_snapshots)


def _first_use(marker: Path) -> float:
    with contextlib.suppress(OSError, ValueError):
        return min(float(marker.read_text("ascii")), time.time())
    now = time.time()
    with contextlib.suppress(OSError):
        marker.parent.mkdir(parents=True, exist_ok=True)
        marker.write_text(str(now), "ascii")
    return now


def _root(index: PublishedIndex) -> CID | None:
    """Return the root of the newest known head."""
    try:
        return index.root()
    except DpipError:
        return None
