"""Find changed projects, by comparing the serials in upstream's project list with the stored ones.

A mirror of projects that are all named needs no list. It asks for each page whether it has changed,
as does a mirror of an index whose list has no serials.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.features.mirror.sync import reapply
from dpip.features.mirror.sync.due import SyncItem, compare
from dpip.features.mirror.sync.queue import CHUNK, SortedProjectList
from dpip.simple.model import ProjectEntry
from dpip.simple.repository import UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable

    from dpip.cache.protocols import PageFetcher
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.features.mirror.sync.queue import SyncQueue
    from dpip.store.catalog.catalog import Catalog

RULES, SERIAL = "rules", "serial"
"""Keys of stored values: fingerprint of the applied rules; newest serial that was processed."""


class SyncPlanner:
    """Queues projects that need an update; see `Sync` for the arguments."""

    def __init__(
        self,
        *,
        upstream: PageFetcher,
        scope: MirrorScope,
        is_own: Callable[[str], bool],
        catalog: Catalog,
        queue: SyncQueue,
        now: Callable[[], float],
        recheck: float,
    ) -> None:
        self._upstream = upstream
        self._scope = scope
        self._is_own = is_own
        self._catalog = catalog
        self._queue = queue
        self._now = now
        self._recheck = recheck

    async def run(self) -> None:
        """Apply changed rules, then look for changes upstream."""
        if self._queue.get_mark(RULES) != self._scope.fingerprint:
            await self._reapply_rules()
        await self._compare_lists()

    async def _reapply_rules(self) -> None:
        """Filter the stored pages again, and request every page: the rules may allow more now."""
        await reapply.reapply(self._catalog, self._queue, self._scope, self._now())
        await asyncio.wrap_future(self._catalog.expire_all_pages())
        await asyncio.wrap_future(self._queue.add_all(self._now()))
        await self._mark(RULES, self._scope.fingerprint)

    async def _compare_lists(self) -> None:
        listed = SortedProjectList()
        try:
            await listed.load(self._listed())
            if not listed.count and self._queue.counts()["followed"]:
                raise UpstreamInvalid("upstream's project list has no project of this mirror")
            recheck_before = self._now() - self._recheck
            await self._add(compare(self._queue.all(), listed, recheck_before=recheck_before))
        finally:
            listed.close()
        if listed.newest is not None:
            await self._mark(SERIAL, str(listed.newest))

    async def _listed(self) -> AsyncIterator[ProjectEntry]:
        """Yield the mirrored part of the project list, or the configured names without it."""
        names = self._scope.exact
        if names is not None:
            for name in names:
                if self._is_mirrored(name):
                    yield ProjectEntry(name)
            return
        async for entry in self._upstream.projects():
            if self._is_mirrored(entry.key):
                yield entry

    def _is_mirrored(self, name: str) -> bool:
        return self._is_own(name) and self._scope.excludes(name) is None

    async def _add(self, dues: Iterable[SyncItem]) -> None:
        now, batch = self._now(), list[SyncItem]()
        for due in dues:
            batch.append(due)
            if len(batch) == CHUNK:
                await asyncio.wrap_future(self._queue.add(batch, now))
                batch = []
        await asyncio.wrap_future(self._queue.add(batch, now))

    async def _mark(self, key: str, value: str) -> None:
        await asyncio.wrap_future(self._queue.set_mark(key, value))
