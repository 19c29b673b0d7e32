"""One published index that a node uses before upstream; `layer.py` has all of them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.sharing import UpstreamSharing
from dpip.features.published.confidential import is_confidential
from dpip.features.published.following import merged
from dpip.features.published.following.subscribed import PublishedIndex
from dpip.features.published.project_page import SCHEME
from dpip.features.published.tree import MAX_SEED_LIST, SEED_LIST
from dpip.ipfs.errors import IpfsError, LimitExceeded
from dpip.ipfs.unixfs import changed_entries, run_walk
from dpip.simple.client import Fetched
from dpip.simple.model import Project
from dpip.simple.page import Validators
from dpip.simple.repository import (
    FileNotFound,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from dpip.cache.pages.cache import PageCache
    from dpip.cache.protocols import FileFetcher, PageFetcher
    from dpip.features.published.indexes import Subscription
    from dpip.features.published.keep import Replicator
    from dpip.ipfs import CID
    from dpip.ipfs.remote import FetchingBlockstore
    from dpip.settings import Settings
    from dpip.simple.model import File
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)

_CONFIRMED = "confirmed by upstream"
"""In place of an ETag, which the listing of a snapshot does not need: it never changes."""


class FollowedIndex(PublishedIndex):
    """An index of the setting `followed_indexes`, at the newest head that the home knows."""

    replicator: Replicator

    def __init__(
        self,
        subscription: Subscription,
        settings: Settings,
        store: FetchingBlockstore,
        replicator: Replicator,
        active_at: Callable[[], float],
    ) -> None:
        home = settings.home
        path = partial(subscription.path, home)
        super().__init__(subscription.label, store, path, settings.timeouts, replicator)
        self.subscription = subscription
        self.active_at = active_at
        # Before a restart of the node, pages may have been stored while this index was skipped.
        is_remote = bool(subscription.urls) or not subscription.root
        self.was_missed = is_remote and not subscription.only
        self.closed_since = _first_use(subscription.marker(home)) if subscription.only else 0.0
        """Since when it has been in force as a closed index; 0 if it is open.

        An older page may be upstream's page of one of its projects.
        """
        self._stays_closed = subscription.only and not subscription.root
        self._closed_names = subscription.closed_names(home)
        self.merged_files: merged.MergedFiles | None = None
        """Its files and upstream's, once `with_files` has merged them."""
        self._saved = merged.SavedListings(subscription.folder(home))
        # One for pages and files: if its pages have taken too long, its files do not wait either.
        self.timeout = merged.PublisherTimeout(settings.timeouts.publisher, active_at)
        self._compared: CID | None = None
        """The root at the last call of `expire_changed`."""
        self._seeds: list[str] | None = None
        self._sharing = UpstreamSharing(settings)
        self._examined: CID | None = None
        """The last root of which it is known whether it is confidential."""
        self.reading_since: list[float] = []
        """The `time.monotonic` at which each running request for a page began."""

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a project's page from the current head."""
        self.reading_since.append(began := time.monotonic())
        try:
            fetched = await super().fetch(name, known)
        except ProjectNotFound:
            if not (self._stays_closed and (self._closed_names / name).exists()):
                raise
            # Its publisher may have blocked it, or a stranger may have taken the name upstream.
            return Fetched(Project(name), Validators(etag='"removed"'))
        finally:
            self.reading_since.remove(began)
        if self._stays_closed:
            await asyncio.to_thread(self._note_closed, name)
        if not self.fills_gaps or fetched.project is None:
            return fetched
        # Anybody can make a snapshot, and its quarantine would pass for upstream's and outlast it.
        return replace(
            fetched, project=replace(fetched.project, status="active", status_reason=None)
        )

    def _note_closed(self, name: str) -> None:
        with contextlib.suppress(OSError):
            self._closed_names.mkdir(parents=True, exist_ok=True)
            (self._closed_names / name).touch()

    def _find(self, root: CID, name: str) -> CID:
        folder = super()._find(root, name)
        self.note_if_confidential(root)
        return folder

    def note_if_confidential(self, root: CID) -> None:
        """Make the home confidential if the index is, before its packages are stored. Blocks."""
        # A follower that passes the index on may lack that shard of a large root.
        with contextlib.suppress(IpfsError):
            if root != self._examined and is_confidential(self.replicator.blocks, root):
                self._sharing.note_credentials()
            self._examined = root

    @property
    def fills_gaps(self) -> bool:
        """Whether it is a snapshot, which adds only what upstream lacks unless it is closed."""
        return bool(self.subscription.root)

    async def is_closed_for(self, name: str) -> bool:
        """Return whether it is the only source of a project, provided that it has the project.

        Nobody has chosen the seed packages of a snapshot, so `--only` does not apply to them.
        """
        if not (self.subscription.only and self.subscription.root):
            return self.subscription.only
        if self._seeds is None:
            try:
                listed = await self.read_range(
                    f"{SCHEME}{self.root()}/{SEED_LIST}", 0, MAX_SEED_LIST
                )
                self._seeds = listed.data.decode("ascii", "replace").split()
            except FileNotFound:
                self._seeds = []
            except DpipError:
                return True  # An outage must not change the source of a project.
        return name not in self._seeds

    def note_copies(self, name: str, files: Sequence[File], *, is_confirmed: bool) -> None:
        """Save which files of a project may be downloaded from this snapshot. Blocks.

        With `is_confirmed`, they were compared with a current page of upstream. Only another such
        comparison replaces them.
        """
        listing = merged.IndexListing(
            Project(name, tuple(files)), _CONFIRMED if is_confirmed else ""
        )
        saved = self._saved.get(name)
        if listing != saved and (is_confirmed or saved is None or saved.etag != _CONFIRMED):
            self._saved.put(name, listing)

    def confirmed_copies(self, name: str) -> Sequence[File] | None:
        """Return the files that upstream's last page has allowed; None if it sent none. Blocks."""
        saved = self._saved.get(name)
        return saved.page.files if saved and saved.etag == _CONFIRMED else None

    def with_pages(self, pages: PageFetcher, catalog: Catalog) -> PageFetcher:
        """Return pages with this index in front of them."""
        if self.subscription.only:
            return merged.ClosedPages(self, pages, self.timeout, self.is_closed_for)
        if self.fills_gaps:
            return pages  # `SnapshotPages` applies all snapshots together
        return merged.MergedPages(self, pages, self._saved, catalog, self.timeout)

    def with_files(self, files: FileFetcher) -> FileFetcher:
        """Return files with the copies of this index in front of them."""
        if self.subscription.only and not self.fills_gaps:
            return files  # its pages have only its own URLs
        self.merged_files = merged.MergedFiles(self, files, self._saved, self.timeout)
        return self.merged_files

    def refused(self, name: str) -> dict[str, str]:
        """Return why files of a project are refused, by file name. It reads from the disk."""
        listing = None if self.subscription.only else self._saved.get(name)
        return listing.refused if listing else {}

    def was_skipped(self, name: str) -> bool:
        """Return whether the last page of a project was made without this index."""
        return not self.subscription.only and name in self.timeout.skipped

    async def note_search(self, failure: DpipError | None) -> None:
        """Take the result of a search for its head, and try the skipped pages again."""
        await super().note_search(failure)
        await self.retry_skipped()

    async def retry_skipped(self) -> None:
        """Read the pages that were made without this index, until it fails again."""
        with contextlib.suppress(UpstreamUnavailable):
            for name in list(self.timeout.skipped):
                with contextlib.suppress(ProjectNotFound, UpstreamInvalid):
                    async with self.timeout.for_page(name):
                        await self.fetch(name)
                    self.timeout.to_expire.add(name)

    def problem(self) -> str:
        """Return why its pages are missing; empty if none are. Blocks.

        A publisher that is gone is no problem as long as everything can be read without it.
        """
        unreadable, failure = self.unreadable, self.search_failure
        if failure is not None and self._known_root() is None:
            return failure.message
        if unreadable is not None and self.subscription.only:
            return f"{self.label}: {': '.join(unreadable)}"
        skipped = self.timeout.skipped.copy()
        if skipped and not self.subscription.only:
            name = min(skipped)
            others = f" and {len(skipped) - 1} more" if len(skipped) > 1 else ""
            return f"{self.label} was skipped for {name}{others}: {skipped[name]}"
        return ""

    async def expire_changed(self, pages: PageCache) -> None:
        """Expire the pages that lack this index, or that a new head has changed."""
        while self.timeout.to_expire:
            pages.expire(self.timeout.to_expire.pop())
        old, new = self._compared, await asyncio.to_thread(self._known_root)
        if new is None:
            return
        if self.was_missed:
            self.was_missed = False
            pages.expire_all()
        elif old is not None and old != new:
            changed = changed_entries(self._store, old, new)
            try:
                for name in await run_walk(None, lambda: set(changed)):
                    pages.expire(name)
            except LimitExceeded:
                # The heads differ too much to be compared.
                pages.expire_all()
            except IpfsError as error:
                # Pages are still checked when they become stale.
                log.warning("comparing heads: %s", error)
        self._compared = new

    def _known_root(self) -> CID | None:
        try:
            return self.root()
        except DpipError:
            return None


def _first_use(marker: Path) -> float:
    with contextlib.suppress(OSError, ValueError):
        return min(float(marker.read_text("ascii")), time.time())
    now = time.time()
    with contextlib.suppress(OSError):
        marker.parent.mkdir(parents=True, exist_ok=True)
        marker.write_text(str(now), "ascii")
    return now
