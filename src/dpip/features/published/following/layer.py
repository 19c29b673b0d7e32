"""The indexes that a running node follows, as a layer over upstream's pages and files."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from dataclasses import replace
from functools import partial
from itertools import filterfalse
from typing import TYPE_CHECKING

from cachetools import LRUCache

from dpip.base.errors import DpipError
from dpip.cache.files.fetchers import FilesByScheme
from dpip.cache.sharing import UpstreamSharing
from dpip.features.peers.peer_blocks import PeerBlockstore
from dpip.features.published.following.fallback_files import fallback_files, fallback_names
from dpip.features.published.following.followed import FollowedIndex
from dpip.features.published.following.missing_blocks import WaitOnceBlockstore
from dpip.features.published.following.refresh_heads import refresh
from dpip.features.published.following.snapshot_pages import SnapshotPages
from dpip.features.published.following.snapshot_rules import (
    for_exact_version,
    with_added,
    without_removed,
)
from dpip.features.published.indexes import CLOSED_SINCE, Subscription, ipns_names
from dpip.features.published.keep import Replicator
from dpip.features.published.project_page import SCHEME
from dpip.features.published.remotes import TeamGatewayHttp, open_remotes
from dpip.ipfs import CID
from dpip.ipfs.errors import InvalidCid
from dpip.ipfs.remote import FetchingBlockstore, GatewayClient, RateLimits, Remote, in_thread
from dpip.node.index.index import UpstreamLayer
from dpip.node.interfaces.explainer import Explainer, Refusal
from dpip.simple.model import is_valid_name
from dpip.simple.page import StepReason
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable
from dpip.simple.routing import PRIVATE, TEAM
from dpip.store.archives.content_store import splits_archives
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.state.rules_in_force import RulesInForce
from dpip.store.team_config import with_team_settings

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Hashable, Sequence

    from dpip.cache.pages.cache import PageCache
    from dpip.cache.protocols import FileFetcher, PageFetcher
    from dpip.features.peers.discovery.koi import PeerGraph
    from dpip.features.team.sources import TeamIndex
    from dpip.node.foundation import Foundation
    from dpip.node.index.index import FallbackFiles, Index
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.settings import Settings
    from dpip.simple.model import File
    from dpip.simple.page import Page, PageRequest
    from dpip.store.catalog.file_records import FileRecord

log = logging.getLogger(__name__)
MAX_TEAM_SNAPSHOTS = 1000


def _log_wait(notice: str) -> None:
    log.warning("%s", notice, extra={"cause": "rate limit of a gateway"})


class FollowedLayer(UpstreamLayer, Explainer):
    """Follows the setting `followed_indexes`; `indexes` has them in order of priority.

    A member of a team in a closed network also follows the snapshots of the team server, last.

    Missing blocks come from the gateways of the indexes, then from the `team`, the peers in `graph`
    and the IPFS daemon. `uploads` has the pages of uploaded packages, among which are the private
    ones of snapshots. Raises UsageError for an invalid index.
    """

    def __init__(
        self, foundation: Foundation, graph: PeerGraph, uploads: PageFetcher, team: TeamIndex | None
    ) -> None:
        self._foundation = foundation
        self._catalog = foundation.stored.catalog
        self._team = team
        self._uploads = {PRIVATE: uploads} if team is None else {PRIVATE: uploads, TEAM: team}
        self._local = foundation.private_files.blocks_for_indexes(foundation.stored.contents)
        self._peers = PeerBlockstore(
            lambda: graph.peers_for_heads(ipns_names(self.settings.followed_indexes)),
            graph.dial,
            timeout=foundation.settings.timeouts.peer_block,
        )
        self._rate_limits = RateLimits(foundation.settings.timeouts.rate_limit, _log_wait)
        self._network: WaitOnceBlockstore | None = None
        self.snapshots: SnapshotPages | None = None
        self._closing = contextlib.AsyncExitStack()
        """Also has the indexes that were followed before, because downloads may still use them."""
        settings = with_team_settings(foundation.settings, foundation.stored.state)
        self.follow(settings, self.read_team_snapshots())

    def _open(self, settings: Settings, of_team: Sequence[str]) -> tuple[FollowedIndex, ...]:
        subscriptions = [Subscription.parse(text) for text in settings.followed_indexes]
        own_roots = {each.root for each in subscriptions}
        subscriptions += [Subscription("", root=root) for root in of_team if root not in own_roots]
        network = None
        if subscriptions and not settings.offline:
            remotes: list[Remote] = [self._peers]
            if of_team and self._team is not None:
                remotes.insert(0, GatewayClient(TeamGatewayHttp(self._team.client)))
            limits = self._rate_limits
            remotes = open_remotes(settings, subscriptions, limits, *remotes, local=self._local)
            network = WaitOnceBlockstore(remotes, limits)
            self._closing.push_async_callback(asyncio.to_thread, network.close)
        self._network = network
        source, indexes = FetchingBlockstore(self._local, network), []
        for one in subscriptions:
            replicator = Replicator(
                one.label,
                self._local.archives,
                source,
                split=splits_archives(settings),
                public_hash=self._public_hash,
            )
            indexes.append(FollowedIndex(one, settings, source, replicator, self._active_at))
            self._closing.push_async_callback(indexes[-1].aclose)
        return tuple(indexes)

    def _public_hash(self, name: str, file: File) -> str | None:
        sha256 = file.sha256
        if sha256 is None:
            # A page that was written by hand may have no hashes. The download has shown this one.
            records = self._catalog.files_named(name, file.filename, listed=False)
            sha256 = next((record.sha256 for record in records if record.sha256), None)
        # An index can list any hash. Which of its blocks the node then asks for would tell the
        # publisher whether they are parts of the private file.
        return None if sha256 is None or self._local.hides_archive(sha256) else sha256

    def _active_at(self) -> float:
        answered_at = self._network.answered_at if self._network else float("-inf")
        return max(answered_at, self._rate_limits.waiting_until)

    @property
    def is_fetching(self) -> bool:
        """Whether a page is being read, and its gateways have not been silent for long."""
        began = [when for index in self.indexes for when in index.reading_since]
        silence = time.monotonic() - max([self._active_at(), *began])
        return bool(began) and silence < self.settings.timeouts.publisher

    async def waits(self) -> dict[str, str]:
        """Return the answer to `WAITS`: the gateways' pauses for which requests are waiting."""
        return self._rate_limits.waits()

    def follow(self, settings: Settings, of_team: Sequence[str]) -> None:
        """Open the indexes of some settings and of the team. Raises UsageError."""
        self.indexes = self._open(settings, of_team)
        if self._foundation.stored.state.is_in_postgres:
            # Another server may close one of the others again, and its time begins anew then.
            closed = {
                one.subscription.marker(settings.home) for one in self.indexes if one.closed_since
            }
            for marker in self._foundation.stored.home.followed_indexes.glob(f"*/{CLOSED_SINCE}"):
                if marker not in closed:
                    marker.unlink(missing_ok=True)
        self.settings = settings
        self.of_team = of_team

    def read_team_snapshots(self) -> list[str]:
        """Return the CIDs in the team's rules. Blocks, and raises the errors of `State`."""
        if self._team is None:
            return []
        named, is_restricted = self._foundation.stored.state.team_snapshots()
        if is_restricted:
            UpstreamSharing(self._foundation.settings).note_credentials()
        roots = []
        for text in named[:MAX_TEAM_SNAPSHOTS]:
            # The CID becomes the name of a folder.
            with contextlib.suppress(InvalidCid):
                roots.append(str(CID.parse(text).to_v1()))
        return roots

    async def aclose(self) -> None:
        """Cancel open requests and close all connections."""
        await self._closing.aclose()

    def start_search(self) -> None:
        """Search for heads in the background; pages of an index without one wait for that."""
        if self.indexes and not self.settings.offline:
            search = asyncio.create_task(self.refresh())
            for index in self.indexes:
                index.first_search = search

    async def refresh(self) -> None:
        """Search for new heads once."""
        # `follow` may replace the indexes meanwhile.
        indexes, peers = self.indexes, None if self.settings.offline else self._peers
        search = in_thread(partial(refresh, self.settings, peers, self._rate_limits))
        failures = await asyncio.wrap_future(search)
        for index in indexes:
            await index.note_search(failures.get(index.label))

    async def retry_skipped(self) -> None:
        """Read the pages again for which an index was skipped."""
        for index in self.indexes:
            await index.retry_skipped()

    async def expire_changed(self, pages: PageCache) -> None:
        """Expire the pages that new heads have changed since the last call."""
        for index in self.indexes:
            await index.expire_changed(pages)

    def problem(self) -> str:
        """Return why pages of followed indexes are missing; empty if none are. Blocks."""
        return "; ".join(filter(None, (index.problem() for index in self.indexes)))

    @property
    def is_active(self) -> bool:
        """Whether any index is followed."""
        return bool(self.indexes)

    @property
    def rules(self) -> RulesInForce:
        """The kinds of the followed indexes."""
        rules = RulesInForce.NONE
        for index in self.indexes:
            rules |= (
                RulesInForce.CLOSED_INDEX if index.subscription.only else RulesInForce.OPEN_INDEX
            )
        return rules

    @property
    def has_own_pages(self) -> bool:
        """Whether any index is followed: its blocks may be in the home."""
        return self.is_active

    @property
    def snapshot_roots(self) -> tuple[str, ...]:
        """The indexes that are followed by their CID, like a snapshot or a mirror from a file."""
        return tuple(root for index in self.indexes if (root := index.subscription.root))

    @property
    def source_names(self) -> tuple[str, ...]:
        """The name, domain or CID of each followed index."""
        followed = (index.subscription for index in self.indexes)
        return tuple(each.name or each.domain or each.root for each in followed)

    @property
    def closed_since(self) -> float:
        """Since when all closed indexes have been followed; 0 without any."""
        return max((index.closed_since for index in self.indexes), default=0.0)

    def with_pages(self, pages: PageFetcher) -> PageFetcher:
        """Return pages with those of the followed indexes in front of them."""
        for index in reversed(self.indexes):
            pages = index.with_pages(pages, self._catalog)
        self.snapshots = None
        if any(index.fills_gaps for index in self.indexes):
            self.snapshots = SnapshotPages(self.indexes, pages, self._catalog)
        return self.snapshots or pages

    async def defer_to_extra_indexes(
        self, page: Page, is_listed_elsewhere: Callable[[], Awaitable[bool]]
    ) -> Page:
        """Mark the files of snapshots as yanked if an extra index has their project."""
        if self.snapshots is None:
            return page
        files = await self.snapshots.offered_on(page)
        if not (files and await is_listed_elsewhere()):
            return page
        yanked = for_exact_version(files)
        why = StepReason("snapshot", "it is from a snapshot, and an extra index has the project")
        key = for_exact_version, tuple(file.url for file in yanked)
        return page.filtered(lambda project: with_added(project, yanked), key, why)

    def with_files(self, files: FileFetcher) -> FileFetcher:
        """Return files with those of the followed indexes in front of them."""
        if self.indexes:
            # All indexes read from the same sources, so any of them can open such a URL.
            files = FilesByScheme(files, SCHEME, self.indexes[0])
        for index in reversed(self.indexes):
            files = index.with_files(files)
        return files

    async def has_closed(self, name: str) -> bool:
        """Return whether a closed index has a project. Raises UpstreamUnavailable."""
        for index in self.indexes:
            if await index.is_closed_for(name):
                with contextlib.suppress(ProjectNotFound):
                    await index.fetch(name)
                    return True
        return False

    async def fallback_names(self) -> set[str]:
        """Return the projects that snapshots have."""
        names = await fallback_names(self.indexes, self._uploads[PRIVATE])
        # The team server lists no projects, but its rules name each one that has uploads.
        routes = self._foundation.routes().patterns() if self.of_team else {}
        return names | {name for name in routes if routes[name] == TEAM and is_valid_name(name)}

    async def fallback_files(self, name: str) -> FallbackFiles:
        """Return the files that snapshots have of a project."""
        if not self.snapshot_roots:
            return frozenset()
        source = self._foundation.routes().source_of(name)
        return await fallback_files(self.indexes, source, self._uploads, name)

    async def stored_files(self, record: FileRecord) -> set[str]:
        """Return the hashes that the publishers have of the project of a file."""
        hashes: set[str] = set()
        for index in self.indexes:
            if index.merged_files is not None:
                hashes |= await index.merged_files.available(record.project, self._catalog)
        return hashes

    def left_out(self, names: list[str]) -> Refusal | None:
        """Return a file for which a followed index and upstream have different hashes."""
        # A private name no longer comes from a followed index, whatever was saved of it.
        for name in filterfalse(self._foundation.is_private, names):
            for index in self.indexes:
                for filename, reason in index.refused(name).items():
                    hint = "one of the two has a wrong file; see `dpip index list`"
                    return Refusal(name, "hash-conflict", f"{filename} is refused: {reason}", hint)
        return None


class RemovedIndexFilter:
    """The PageFilter that leaves out the files of indexes that are no longer followed.

    They are on the stored page until upstream sends the next one, which an outage prevents.
    """

    def __init__(self, followed: FollowedLayer) -> None:
        self._followed = followed
        self._without_such_files: LRUCache[Hashable, bool] = LRUCache(1000)
        """The versions of pages that were examined already, so that they need no turn again."""

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return a page without such files. If it has no others, raise as if none were stored."""
        if not page.is_stale or page.index_url != OWN_INDEX:
            return page
        if self._without_such_files.get(page.content.version):
            return page
        async with request.turn(page) as run:
            project = await run(lambda: page.content.project)
        if not any(file.url.startswith(SCHEME) for file in project.files):
            self._without_such_files[page.content.version] = True
            return page
        offered: list[File] = []
        for index in self._followed.indexes:
            try:
                async with index.timeout():
                    listing = (await index.fetch(page.name)).project
            except ProjectNotFound:
                continue
            except DpipError:
                return page  # They may be from this index.
            offered += listing.files if listing else ()
        kept = without_removed(project, offered)
        if len(kept.files) == len(project.files):
            return page
        why = StepReason("followed index", "its snapshot or index is no longer used")
        if not kept.files:
            error = ProjectNotFound if self._followed.settings.offline else UpstreamUnavailable
            raise error(
                f"the index cannot be asked for {page.name!r}, and {why.text}",
                hint="see `dpip snapshot list`",
            )
        return page.filtered(lambda _: kept, tuple(file.url for file in kept.files), why)


class SkippedIndexFilter:
    """The PageFilter that notes on a page which followed indexes could not be read for it."""

    def __init__(self, followed: FollowedLayer, index: Index) -> None:
        self._followed = followed
        self._index = index

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return the page with these indexes, of which a command then warns."""
        del request
        if page.index_url != OWN_INDEX or self._index.is_private(page.name):
            return page
        skipped = tuple(one.label for one in self._followed.indexes if one.was_skipped(page.name))
        return replace(page, skipped_indexes=skipped) if skipped else page


class SnapshotFilter:
    """The PageFilter that adds those files of snapshots which only some requests may have."""

    def __init__(self, followed: FollowedLayer, index: Index, rules: ReleaseRules) -> None:
        self._followed = followed
        self._index = index
        self._rules = rules

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return a page with the files that a request has locked, or takes by an exact version."""
        index = self._index
        snapshots = self._followed.snapshots
        if snapshots is None or page.index_url != OWN_INDEX or index.is_private(page.name):
            return page
        if any(layer.hides_files for layer in index.layers):
            # The rules of a mirror may be the reason why a file is not on the page.
            return page
        # If a rule withheld the index's 2.0, pip would take a snapshot's 2.0+cpu in its place.
        rules = self._rules
        await rules.wait_until_loaded()
        with_local = request.prefers_unyanked and not rules.concern(OWN_INDEX, page.name)
        return await snapshots.for_request(page, request.locked.hashes, with_local=with_local)
