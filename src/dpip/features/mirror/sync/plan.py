"""Find the projects that a sync must update: because of changed rules, or of changes upstream.

Those of upstream show in the serials of its project list. A mirror of projects that are all named
needs no list. It asks for each page whether it has changed, as does a mirror of an index whose list
has no serials.
"""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import closing
from itertools import islice, starmap
from typing import TYPE_CHECKING

from dpip.cache.pages.storing import store_page
from dpip.features.mirror.mirrored_pages import stored_projects
from dpip.features.mirror.sync.due import compare
from dpip.features.mirror.sync.queue import CHUNK, SERIAL, SyncQueue
from dpip.simple.client import Fetched
from dpip.simple.model import ProjectEntry
from dpip.simple.page import Validators
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.records import PageRecord
from dpip.store.catalog.tombstones import Reason

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from dpip.cache.protocols import PageFetcher
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.store.catalog.catalog import Catalog

RULES = "rules"
"""Key of the fingerprint of the applied rules in the catalog."""


async def apply_changed_rules(catalog: Catalog, scope: MirrorScope, now: float) -> None:
    """Filter the stored pages again, unless these rules have done so. `now` is in seconds.

    Newly excluded files disappear at once, without upstream. Newly allowed ones are not on the
    stored pages, so every project becomes due.
    """
    if catalog.get_mark(RULES) == scope.fingerprint:
        return
    for entry in stored_projects(catalog):
        await _filter_again(catalog, scope, entry.name, now)
    await asyncio.wrap_future(catalog.expire_all_pages())
    await asyncio.wrap_future(SyncQueue(catalog).add_all(now))
    await asyncio.wrap_future(catalog.set_mark(RULES, scope.fingerprint))


async def _filter_again(catalog: Catalog, scope: MirrorScope, name: str, now: float) -> None:
    if reason := scope.excludes(name):
        absent = PageRecord(name, now, absent=True)
        buried = catalog.put_absence(absent, reason=Reason.FILTERED, detail=reason)
        await asyncio.wrap_future(buried)
        await asyncio.wrap_future(SyncQueue(catalog).remove(name))
        return
    record, page = catalog.page_record(name), catalog.project(name)
    if record is None or page is None:
        return
    project, left_out = scope.filter_page(page)
    if left_out:
        fetched = Fetched(project, Validators(sender=record.sender), left_out, stale=True)
        await store_page(catalog, name, fetched, now=now)


async def mirrored_projects(
    upstream: PageFetcher, scope: MirrorScope, is_own: Callable[[str], bool]
) -> AsyncIterator[ProjectEntry]:
    """Yield the mirrored part of the project list, or the configured names without it."""
    if scope.exact is not None:
        for name in scope.exact:
            if is_own(name) and scope.excludes(name) is None:
                yield ProjectEntry(name)
        return
    async for entry in upstream.projects():
        if is_own(entry.key) and scope.excludes(entry.key) is None:
            yield entry


async def queue_changes(
    catalog: Catalog, projects: AsyncIterator[ProjectEntry], *, now: float, recheck: float
) -> None:
    """Make the projects due that a list shows to have changed. For `recheck` see `SyncLimits`."""
    queue = SyncQueue(catalog)
    # Indexes send the list in any order, and it may be too long to be sorted in memory. An empty
    # name opens a temporary database on disk, which is deleted when it is closed.
    with closing(sqlite3.connect("")) as listed:
        listed.execute("CREATE TABLE listed (name TEXT PRIMARY KEY, serial INTEGER)")
        async for entry in projects:
            listed.execute("REPLACE INTO listed VALUES (?,?)", (entry.key, entry.last_serial))
        count, newest = listed.execute("SELECT count(*), max(serial) FROM listed").fetchone()
        if not count and queue.counts()["followed"]:
            raise UpstreamInvalid("upstream's project list has no project of this mirror")

        in_order = starmap(ProjectEntry, listed.execute("SELECT * FROM listed ORDER BY name"))
        due = compare(queue.all(), in_order, recheck_before=now - recheck)
        while batch := list(islice(due, CHUNK)):
            await asyncio.wrap_future(queue.add(batch, now))
    if newest is not None:
        await asyncio.wrap_future(catalog.set_mark(SERIAL, str(newest)))
