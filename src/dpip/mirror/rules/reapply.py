"""Apply changed rules to the stored pages.

Newly excluded files disappear at once, without upstream. Newly allowed files require a request to
upstream, because the stored pages no longer list them.
"""

from __future__ import annotations

import asyncio
import dataclasses
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.mirror.catalog.catalog import PageRecord
from dpip.mirror.catalog.tombstones import Reason
from dpip.mirror.pages.store_page import render_and_store
from dpip.simple import json_codec
from dpip.simple.client.upstream import Fetched, Validators
from dpip.simple.render import file_key, render
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from dpip.mirror.catalog.catalog import Catalog
    from dpip.mirror.rules.filters import MirrorScope
    from dpip.mirror.sync.queue import SyncQueue
    from dpip.simple.model import File, Project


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
    page = stored_project(catalog, name)
    if page is None:
        return False
    project, left_out = scope.filter_page(page, known_exclusions(catalog, scope, page))
    if left_out:
        fetched = Fetched(project, Validators(), left_out)
        await render_and_store(catalog, render, name, fetched, source=DEFAULT_SOURCE, now=now)
    return bool(left_out)


def stored_project(catalog: Catalog, name: str) -> Project | None:
    """Return a stored page with upstream's file URLs, as far as the catalog has them."""
    page = catalog.page(name)
    if page is None:
        return None
    project = json_codec.decode_project(page.json)
    urls = {(file.key, file.filename): file.url for file in catalog.files(name)}

    def restored(file: File) -> File:
        key = file.url.split("/")[-2] if "/files/" in file.url else file_key(file)
        return structs.replace(file, url=urls.get((key, file.filename), file.url))

    return dataclasses.replace(project, name=name, files=tuple(map(restored, project.files)))
