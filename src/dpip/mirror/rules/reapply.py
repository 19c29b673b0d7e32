"""Apply changed rules to the stored pages.

Newly excluded files disappear at once, without upstream. Newly allowed files require a request to
upstream, because the stored pages no longer list them.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.mirror.catalog.catalog import PageRecord
from dpip.mirror.catalog.tombstones import Reason
from dpip.mirror.pages.storing import store_page
from dpip.simple.client.upstream import Fetched, Validators
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from dpip.mirror.catalog.catalog import Catalog
    from dpip.mirror.rules.scope import MirrorScope
    from dpip.mirror.sync.queue import SyncQueue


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
    from dpip.mirror.rules.read_metadata import known_exclusions

    reason = scope.excludes(name)
    if reason is not None:
        absent = PageRecord(name, now, absent=True)
        buried = catalog.put_page_record(absent, reason=Reason.FILTERED, detail=reason)
        await asyncio.wrap_future(buried)
        await asyncio.wrap_future(queue.remove(name))
        return True
    page = catalog.project(name)
    if page is None:
        return False
    project, left_out = scope.filter_page(page, known_exclusions(catalog, scope, page))
    if left_out:
        fetched = Fetched(project, Validators(), left_out)
        await store_page(catalog, name, fetched, now=now)
    return bool(left_out)
