"""Store a page from an index in the catalog."""

from __future__ import annotations

import asyncio
import dataclasses
from typing import TYPE_CHECKING

from dpip.cache.pages.quarantines import last_quarantine, update_quarantine
from dpip.cache.stored_pages import note_login
from dpip.simple.model import keep_yanked
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.records import PageRecord
from dpip.store.catalog.senders import joint_sender
from dpip.store.catalog.tombstones import QUARANTINED, removal_reasons

if TYPE_CHECKING:
    from dpip.simple.client import Fetched
    from dpip.store.catalog.catalog import Catalog


async def store_page(
    catalog: Catalog,
    name: str,
    fetched: Fetched,
    *,
    now: float,
    source: str = DEFAULT_SOURCE,
) -> None:
    """Store a changed page with its tombstones. Raises the errors of the catalog.

    `source` is the name of its source in the routing table, `now` seconds since the epoch.
    """
    assert fetched.project is not None, "an unchanged page is not stored"
    project = dataclasses.replace(fetched.project, name=name)
    before, sender = catalog.page_record(name), fetched.validators.sender
    if before is not None and before.source == source and before.has_serial(project.last_serial):
        # A cache in front of the index may lack a yank that the index or a peer has reported under
        # the same serial. So a yank is undone only by a page with another serial.
        stored = await asyncio.to_thread(catalog.project, name)
        if stored is not None and (with_yanks := keep_yanked(project, stored)) != project:
            project, sender = with_yanks, joint_sender(before.sender, sender)
    record = PageRecord(
        name=name,
        confirmed_at=now,
        etag=fetched.validators.etag,
        last_modified=fetched.validators.last_modified,
        serial=project.last_serial,
        status=project.status,
        source=source,
        origin=fetched.index_url,
        sender=sender,
    )
    if record.status == QUARANTINED or last_quarantine(catalog, record):
        # First, so that it applies even if the page cannot be stored.
        await asyncio.to_thread(update_quarantine, catalog, record, project, fetched)
    # Filters and merges replace the project, and then the response no longer stands for it.
    response = fetched.response if project == fetched.decoded else None
    if response is None and fetched.response is not None:
        await note_login(catalog, fetched.index_url, name, fetched.response)
    reasons = removal_reasons(project, fetched.left_out)
    written = catalog.put_page(record, project, reasons, response, is_closed=fetched.is_closed)
    await asyncio.wrap_future(written)
