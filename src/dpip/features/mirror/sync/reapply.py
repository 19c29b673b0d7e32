"""Apply changed rules to the stored pages.

Newly excluded files disappear at once, without upstream. Newly allowed files require a request to
upstream, because the stored pages no longer list them.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.cache.pages.storing import store_page
from dpip.simple.client import Fetched
from dpip.simple.page import Validators
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.records import PageRecord
from dpip.store.catalog.tombstones import Reason

if TYPE_CHECKING:
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.features.mirror.sync.queue import SyncQueue
    from dpip.store.catalog.catalog import Catalog


async def reapply(catalog: Catalog, queue: SyncQueue, scope: MirrorScope, now: float) -> int:
    """Filter all stored pages again; return the number of changed pages. `now` is in seconds."""
    changed, last = 0, ""
    while rows := catalog.page_names(after=last):
        for name, _, source in rows:
            if source == DEFAULT_SOURCE:
                changed += await _project(catalog, queue, scope, name, now)
        last = rows[-1][0]
    return changed


async def _project(
    catalog: Catalog, queue: SyncQueue, scope: MirrorScope, name: str, now: float
) -> bool:
    reason = scope.excludes(name)
    if reason is not None:
        absent = PageRecord(name, now, absent=True)
        buried = catalog.put_absence(absent, reason=Reason.FILTERED, detail=reason)
        await asyncio.wrap_future(buried)
        await asyncio.wrap_future(queue.remove(name))
        return True
    record, page = catalog.page_record(name), catalog.project(name)
    if record is None or page is None:
        return False
    project, left_out = scope.filter_page(page)
    if left_out:
        fetched = Fetched(project, Validators(sender=record.sender), left_out)
        await store_page(catalog, name, fetched, now=now)
    return bool(left_out)
