"""Find changed projects: by upstream's changelog, or by its project list.

The changelog reports all changes since the last serial that was read, including removals. It is
only used after a project list was compared for the same upstream and the same rules. Once a day the
project list is compared again, in case the changelog had gaps. If the changelog fails, the project
list is used.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Protocol

from dpip.base.errors import DpipError
from dpip.features.mirror.sync import reapply
from dpip.features.mirror.sync.due import SyncItem, compare
from dpip.features.mirror.sync.queue import CHUNK, SortedProjectList
from dpip.simple.model import ProjectEntry
from dpip.simple.repository import UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.cache.protocols import PageFetcher
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.features.mirror.sync.queue import SyncQueue
    from dpip.simple.client import ChangelogEvent
    from dpip.store.catalog.catalog import Catalog

RULES, SERIAL = "rules", "serial"
"""Keys of stored values: fingerprint of the applied rules; newest serial that was processed."""
CHANGELOG = "changelog"
"""Key of a stored value: last serial read, time of the last project list, and changelog URL."""
LIST_INTERVAL = 86_400.0
"""Seconds between two comparisons of the project list."""


class ChangelogSource(Protocol):
    """A changelog, such as `simple.client.Changelog`. All methods raise DpipError."""

    @property
    def origin(self) -> str:
        """Identifies the index whose serials these are."""
        ...

    async def last_serial(self) -> int:
        """Return the newest serial."""
        ...

    async def packages(self) -> dict[str, int]:
        """Return the newest serial of every project, by name."""
        ...

    def since(self, serial: int) -> AsyncIterator[ChangelogEvent]:
        """Yield the events after a serial, in order."""
        ...


FindChangelog = Callable[[], Awaitable[ChangelogSource | None]]


class SyncPlanner:
    """Queues projects that need an update; see `Sync` for the arguments."""

    def __init__(
        self,
        *,
        upstream: PageFetcher,
        changelog: FindChangelog | None,
        scope: MirrorScope,
        rules: str,
        is_own: Callable[[str], bool],
        catalog: Catalog,
        queue: SyncQueue,
        now: Callable[[], float],
        recheck: float,
    ) -> None:
        self._upstream = upstream
        self._find_changelog = changelog
        self._scope = scope
        self._rules = rules
        self._is_own = is_own
        self._catalog = catalog
        self._queue = queue
        self._now = now
        self._recheck = recheck

    async def run(self) -> str:
        """Apply changed rules, then look for changes upstream; return what was read."""
        if self._queue.get_mark(RULES) != self._rules:
            await self._reapply_rules()
        changelog, target = await self._changelog()
        if changelog is not None and await self._follow(changelog):
            return "changelog"
        await self._list(changelog)
        if changelog is not None and target is not None:
            await self._note_read(target, self._now(), changelog)
        return "root list" if self._scope.exact is None else "pages"

    async def _reapply_rules(self) -> None:
        """Filter the stored pages again, and request every page: the rules may allow more now."""
        await self._mark(CHANGELOG, "")
        await reapply.reapply(self._catalog, self._queue, self._scope, self._now())
        await asyncio.wrap_future(self._catalog.expire_all_pages())
        await asyncio.wrap_future(self._queue.add_all(self._now()))
        await self._mark(RULES, self._rules)

    # Changelog

    async def _changelog(self) -> tuple[ChangelogSource | None, int | None]:
        """Return upstream's changelog and its newest serial, or (None, None)."""
        if self._find_changelog is None:
            return None, None
        try:
            changelog = await self._find_changelog()
            return changelog, await changelog.last_serial() if changelog else None
        except DpipError:
            return None, None

    async def _follow(self, changelog: ChangelogSource) -> bool:
        """Queue the changes since the last run; return False if the project list is needed."""
        read = (self._queue.get_mark(CHANGELOG) or "").split(" ", 2)
        if len(read) != 3 or read[2] != changelog.origin:
            return False
        serial, listed_at = int(read[0]), float(read[1])
        if not 0 <= self._now() - listed_at < LIST_INTERVAL:
            return False
        news: dict[str, SyncItem] = {}
        try:
            async for event in changelog.since(serial):
                serial = event.serial
                if self._is_mirrored(event.name):
                    news[event.name] = SyncItem(event.name, serial, listed=not event.is_removal)
        except DpipError:
            return False
        await self._add(news.values())
        await self._note_read(serial, listed_at, changelog)
        return True

    async def _note_read(self, serial: int, listed_at: float, changelog: ChangelogSource) -> None:
        await self._mark(CHANGELOG, f"{serial} {listed_at} {changelog.origin}")
        await self._mark(SERIAL, str(serial))

    # Project list

    async def _list(self, changelog: ChangelogSource | None) -> None:
        listed = SortedProjectList()
        try:
            await listed.load(self._listed())
            if listed.newest is None and changelog is not None:
                # Without serials, every page would have to be requested.
                with contextlib.suppress(DpipError):
                    listed.set_serials(await changelog.packages())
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
