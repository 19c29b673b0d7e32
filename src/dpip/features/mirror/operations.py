"""The sync of a mirror, with the node's downloader and so its peers."""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import TYPE_CHECKING

from dpip.features.guard.rules import WITHHELD, ListedFile
from dpip.features.mirror import mirror
from dpip.features.mirror.answers import SYNC, WITHHELD_FILES, SyncReport
from dpip.features.mirror.sync.sync import Sync, SyncLimits

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from dpip.features.guard.policy.policy import Guard
    from dpip.features.published.following.layer import FollowedLayer
    from dpip.node.core import NodeCore

REPORT_INTERVAL = 0.2


class NodeSync:
    """The operations of the admin API for `dpip mirror sync`."""

    def __init__(self, core: NodeCore, followed: FollowedLayer, guard: Guard) -> None:
        self._core = core
        self._followed = followed
        self._guard = guard
        self.admin_handlers = [
            WITHHELD_FILES.handled_by(self.withheld_files),
            SYNC.handled_by(self.sync),
        ]

    async def withheld_files(
        self, name: str, files: list[tuple[str, str, str | None]]
    ) -> list[str]:
        """Return the names of those files of upstream that are blocked or in cooldown.

        Each of the `files` has the fields of a `ListedFile`.
        """
        guard, listed = self._guard, [ListedFile(*file) for file in files]
        await self._core.rule_checks.require()
        await guard.policy.wait_for_feeds()
        notices = await asyncio.to_thread(lambda: guard.decide(guard.rules(name), listed))
        return [notice.filename for notice in notices if notice.kind in WITHHELD]

    async def sync(
        self, workers: int, max_wait: float, recheck: float
    ) -> AsyncIterator[SyncReport]:
        """Sync once. Yields the `round` so far; the last report has `done`.

        The command holds the lock of the sync, and has stored the dependencies of the projects.
        """
        traffic = self._core.traffic
        if self._followed.is_active:
            # Otherwise the mirror would lag behind them until the node next looks for heads.
            await self._followed.refresh()
        configured = await asyncio.to_thread(mirror.read, self._core.settings.home)
        work = self._build(configured, SyncLimits(workers, max_wait, recheck))
        files, saved = traffic.total["peer_files"], traffic.saved_by_deltas
        running = asyncio.create_task(work.run())
        try:
            while not running.done():
                notes = work.notes.copy()
                work.notes.clear()
                yield {"round": work.round, "done": False, "notes": notes}
                await asyncio.wait([running], timeout=REPORT_INTERVAL)
        finally:
            running.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await running
        # What clients got from peers meanwhile is counted too.
        work.round.from_peers = min(work.round.files, traffic.total["peer_files"] - files)
        work.round.bytes_saved = max(0, min(work.round.bytes, traffic.saved_by_deltas - saved))
        yield {"round": work.round, "done": True}

    def _build(self, configured: mirror.ConfiguredMirror, limits: SyncLimits) -> Sync:
        core, catalog = self._core, self._core.stored.catalog
        return Sync(
            # The sync applies the rules itself, so it asks for pages that they have not filtered.
            upstream=self._followed.with_pages(core.pages.nearest),
            scope=mirror.scope_of(configured, catalog),
            is_own=lambda name: not core.index.is_private(name),
            catalog=catalog,
            archives=core.stored.contents.files,
            downloader=core.downloader,
            now=time.time,
            limits=limits,
            owner_only=core.stored.owner_files,
            origin=core.index.upstream,
        )
