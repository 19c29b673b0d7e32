"""The indexes that a running node follows, as a layer over upstream's pages and files."""

from __future__ import annotations

from itertools import filterfalse
from typing import TYPE_CHECKING

from dpip.features.published.followed import open_followed_indexes
from dpip.features.published.stand_ins import stand_in_files, stand_in_names
from dpip.node.index import UpstreamLayer
from dpip.node.monitoring.refusals import Explainer, Refusal

if TYPE_CHECKING:
    from dpip.cache.protocols import FileFetcher, PageFetcher
    from dpip.features.peers.discovery.koi import PeerGraph
    from dpip.features.published.followed import FollowedIndexes
    from dpip.node.core import NodeCore
    from dpip.node.index import StandInFiles
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord


class FollowedLayer(UpstreamLayer, Explainer):
    """Follows the setting `followed_indexes`. Blocks may also come from the peers in `graph`.

    Raises UsageError for an invalid index.
    """

    def __init__(self, core: NodeCore, graph: PeerGraph) -> None:
        self._core = core
        self._graph = graph
        self._blocks = core.index.private_files.blocks_for_indexes(core.stored.contents)
        self.following = self._open(core.settings)
        self._closed_since = self.following.closed_since()
        self._followed_before: list[FollowedIndexes] = []
        """They stay open, because downloads may still use them."""

    def _open(self, settings: Settings) -> FollowedIndexes:
        graph = self._graph
        return open_followed_indexes(settings, self._blocks, graph.peers_for_heads, dial=graph.dial)

    def follow(self, settings: Settings) -> None:
        """Apply a changed setting. Raises UsageError for an invalid one."""
        following = self._open(settings)
        self._followed_before.append(self.following)
        self.following, self._closed_since = following, following.closed_since()
        self._core.pages.apply_layers()
        self._core.pages.upstream.expire_all()
        following.start_search()

    async def aclose(self) -> None:
        """Close all connections."""
        for following in (*self._followed_before, self.following):
            await following.aclose()

    @property
    def is_active(self) -> bool:
        """Whether any index is followed."""
        return bool(self.following.indexes)

    @property
    def has_own_pages(self) -> bool:
        """Whether any index is followed: its blocks may be in the home."""
        return self.is_active

    @property
    def has_snapshots(self) -> bool:
        """Whether any index is followed by its CID, like a snapshot or a mirror from a file."""
        return self.following.has_snapshots

    @property
    def closed_since(self) -> float:
        """Since when all closed indexes have been followed; 0 without any."""
        return self._closed_since

    def with_pages(self, pages: PageFetcher) -> PageFetcher:
        """Return pages with those of the followed indexes in front of them."""
        return self.following.with_pages(pages, self._core.stored.catalog)

    def with_files(self, files: FileFetcher) -> FileFetcher:
        """Return files with those of the followed indexes in front of them."""
        return self.following.with_files(files)

    async def has_closed(self, name: str) -> bool:
        """Return whether a closed index has a project. Raises UpstreamUnavailable."""
        return await self.following.has_closed(name)

    async def stand_in_names(self) -> set[str]:
        """Return the projects that snapshots have."""
        return await stand_in_names(self.following.indexes, self._core.pages)

    async def stand_in_files(self, name: str) -> StandInFiles:
        """Return the files that snapshots have of a project."""
        if not self.is_active:
            return frozenset()
        source = self._core.index.routes().source_of(name)
        return await stand_in_files(self.following.indexes, source, self._core.pages, name)

    async def stored_files(self, record: FileRecord) -> set[str]:
        """Return the hashes that the publishers have of the project of a file."""
        found: set[str] = set()
        for publisher in self.following.publishers:
            found |= await publisher.available(record.project, self._core.stored.catalog)
        return found

    def left_out(self, names: list[str]) -> Refusal | None:
        """Return a file for which a followed index and upstream have different hashes."""
        # A private name no longer comes from a followed index, whatever was saved of it.
        for name in filterfalse(self._core.index.is_private, names):
            for filename, reason in self.following.refused(name).items():
                hint = "one of the two has a wrong file; see `dpip index list`"
                return Refusal(name, "hash-conflict", f"{filename} is refused: {reason}", hint)
        return None
