"""Run sync rounds against a fake index, and return pages and tombstones."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from tests.cache.homes import Mirror

from dpip.features.mirror.rules.config import parse_config
from dpip.features.mirror.rules.scope import MirrorScope, fingerprint
from dpip.features.mirror.sync.queue import SyncQueue
from dpip.features.mirror.sync.sync import Sync, SyncLimits, SyncRound

ALL: dict[str, Any] = {}


class Follower:
    """Syncs a mirror with a fake index."""

    serials = True

    def __init__(self, mirror: Mirror) -> None:
        self.mirror = mirror
        self.worklist = SyncQueue(mirror.catalog)

    def sync(
        self,
        table: dict[str, Any] = ALL,
        *,
        closure: dict[str, frozenset[str]] | None = None,
        own: Callable[[str], bool] = lambda _: True,
        patience: float = 0.0,
        **limits: Any,
    ) -> SyncRound:
        m = self.mirror

        async def run() -> SyncRound:
            rules = fingerprint(table, (), closure or {})
            scope = MirrorScope(parse_config(table), closure or {}, rules)
            work = Sync(
                upstream=m.index,
                scope=scope,
                is_own=own,
                catalog=m.catalog,
                archives=m.archives,
                downloader=m.downloader,
                now=m.clock,
                limits=SyncLimits(max_wait=patience, **limits),
            )
            try:
                return await work.run()
            finally:
                await m.downloader.close()

        return asyncio.run(run())

    def listed(self, project: str) -> list[str]:
        return sorted(file.filename for file in self.mirror.catalog.files(project))

    def gone(self, project: str) -> dict[str, str]:
        return {t.filename: t.reason.value for t in self.mirror.catalog.tombstones(project)}

    def release(self, project: str, version: str, serial: int | None = None, **more: Any) -> None:
        index = self.mirror.index
        filename = f"{project}-{version}-py3-none-any.whl"
        index.add(project, filename, f"{project} {version}".encode() * 99, **more)
        index.pages[project] = replace(index.pages[project], last_serial=serial)

    def change(self, project: str, **changes: Any) -> None:
        pages = self.mirror.index.pages
        pages[project] = replace(pages[project], **changes)
