"""Find the projects that a sync must update: because of changed rules, or of changes upstream.

Those of upstream show in the serials of its project list. A mirror of projects that are all named
needs no list. It asks for each page whether it has changed, as does a mirror of an index whose list
has no serials.

The list expands patterns, and is otherwise only a hint: a project that is named or mirrored is
asked for even if the list lacks it. A serial that several projects share, as on Pulp, counts as
none, and so does that of a single project. Each page is also asked for now and then, whatever its
serial says.
"""

from __future__ import annotations

import asyncio
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import islice, starmap
from typing import TYPE_CHECKING

from dpip.cache.pages.storing import store_page
from dpip.features.mirror import leaving
from dpip.features.mirror.mirrored_pages import expire_pages_of_other_rules, stored_projects
from dpip.features.mirror.sync.due import SyncItem, compare
from dpip.features.mirror.sync.queue import CHUNK, SERIAL, SyncQueue
from dpip.simple.client import Fetched
from dpip.simple.model import ProjectEntry
from dpip.simple.page import Validators
from dpip.store.catalog.records import PageRecord
from dpip.store.catalog.tombstones import Reason

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable, Iterator

    from dpip.cache.protocols import PageFetcher
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.store.catalog.catalog import Catalog

RULES = "rules"
"""Key of the fingerprint of the applied rules in the catalog."""
UPSTREAM = "upstream"
"""Key of the URL of the index whose serials the queue has."""
_FORGET_USELESS_SERIALS = """
UPDATE listed SET serial=NULL WHERE (SELECT count(*) FROM listed)=1
  OR serial IN (SELECT serial FROM listed GROUP BY serial HAVING count(*)>1)
"""


async def apply_changed_upstream(catalog: Catalog, url: str, now: float) -> None:
    """Make every project due if the mirror has got another upstream, whose serials are its own."""
    if catalog.get_mark(UPSTREAM) != url:
        await asyncio.wrap_future(SyncQueue(catalog).forget_serials(now))
        await asyncio.wrap_future(catalog.set_mark(UPSTREAM, url))


async def apply_changed_rules(catalog: Catalog, scope: MirrorScope, now: float) -> None:
    """Filter the stored pages again, unless these rules have done so. `now` is in seconds.

    Newly excluded files disappear at once, without upstream. Newly allowed ones are not on the
    stored pages, so every project becomes due.
    """
    for name in list(leaving.expired_pages(catalog, scope.config.keep, time.time())):
        await _filter_again(catalog, scope, name, now)
    if catalog.get_mark(RULES) == scope.fingerprint:
        return
    for entry in stored_projects(catalog):
        await _filter_again(catalog, scope, entry.name, now)
        await asyncio.sleep(0)  # An unchanged page waits for nothing, and requests need their turn.
    await asyncio.wrap_future(expire_pages_of_other_rules(catalog, scope))
    await asyncio.wrap_future(SyncQueue(catalog).add_all(now))
    await asyncio.wrap_future(catalog.set_mark(RULES, scope.fingerprint))


async def _filter_again(catalog: Catalog, scope: MirrorScope, name: str, now: float) -> None:
    if reason := scope.excludes(name):
        absent = PageRecord(name, now, absent=True)
        buried = catalog.put_absence(absent, reason=Reason.FILTERED, detail=reason)
        await asyncio.wrap_future(buried)
        await asyncio.wrap_future(SyncQueue(catalog).remove(name))
        return
    record, page = catalog.page_record(name), await asyncio.to_thread(catalog.project, name)
    if record is None or page is None:
        return
    staying = await asyncio.to_thread(leaving.on_page, catalog, scope, page, time.time())
    project, left_out = await asyncio.to_thread(scope.filter_page, page, staying)
    if left_out:
        fetched = Fetched(project, Validators(sender=record.sender), left_out, stale=True)
        await store_page(catalog, name, fetched, now=now)


async def selectable_projects(
    upstream: PageFetcher, scope: MirrorScope
) -> AsyncIterator[ProjectEntry]:
    """Yield upstream's project list, or the named projects if the rules select no others."""
    if scope.needs_list:
        async for entry in upstream.projects():
            yield entry
    else:
        for name in scope.names:
            yield ProjectEntry(name)


async def queue_new_names(catalog: Catalog, names: Iterable[str], now: float) -> None:
    """Make those of some projects due that the mirror does not follow yet."""
    queue = SyncQueue(catalog)
    new = await asyncio.to_thread(lambda: [SyncItem(name) for name in names if not queue.has(name)])
    await asyncio.wrap_future(queue.add(new, now))


async def queue_changes(
    catalog: Catalog,
    projects: AsyncIterator[ProjectEntry],
    is_mirrored: Callable[[str], bool],
    *,
    now: float,
    recheck: float,
) -> bool:
    """Make the projects due that a list shows to have changed; return whether any is mirrored.

    For `recheck` see `SyncLimits`.
    """
    queue = SyncQueue(catalog)
    loop = asyncio.get_running_loop()
    # PyPI lists 800,000 projects, and the node must answer meanwhile. With a single thread, the
    # steps stay in order even if the sync is cancelled, so the database is closed last.
    thread = ThreadPoolExecutor(1, "project-list")
    listed = await loop.run_in_executor(thread, _ListedProjects)
    try:
        entries, has_entries = [], False
        async for entry in projects:
            if is_mirrored(entry.key):
                has_entries = True
                entries.append(entry)
            if len(entries) == CHUNK:
                await loop.run_in_executor(thread, listed.add, entries)
                entries = []
        await loop.run_in_executor(thread, listed.add, entries)
        newest = await loop.run_in_executor(thread, listed.newest_serial)

        due = compare(queue.all(), listed.in_order(), recheck_before=now - recheck, now=now)
        while batch := await loop.run_in_executor(thread, lambda: list(islice(due, CHUNK))):
            await asyncio.wrap_future(queue.add(batch, now))
    finally:
        thread.submit(listed.close)
        thread.shutdown(wait=False)
    if newest is not None:
        await asyncio.wrap_future(catalog.set_mark(SERIAL, str(newest)))
    return has_entries


class _ListedProjects:
    """Upstream's list, which comes in any order, and may be too long to be sorted in memory."""

    def __init__(self) -> None:
        # An empty name opens a temporary database on disk, which is deleted when it is closed.
        self._database = sqlite3.connect("", check_same_thread=False)
        self._database.execute("CREATE TABLE listed (name TEXT PRIMARY KEY, serial INTEGER)")

    def add(self, entries: list[ProjectEntry]) -> None:
        rows = [(entry.key, entry.last_serial) for entry in entries]
        self._database.executemany("REPLACE INTO listed VALUES (?,?)", rows)

    def newest_serial(self) -> int | None:
        newest: int | None = self._database.execute("SELECT max(serial) FROM listed").fetchone()[0]
        return newest

    def in_order(self) -> Iterator[ProjectEntry]:
        self._database.execute(_FORGET_USELESS_SERIALS)
        rows = self._database.execute("SELECT * FROM listed ORDER BY name")
        yield from starmap(ProjectEntry, rows)

    def close(self) -> None:
        self._database.close()
