"""Render a page from an index, and store it in the catalog."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from typing import TYPE_CHECKING

from dpip.mirror.catalog.catalog import PageRecord, to_records
from dpip.mirror.catalog.file_records import prepare_page
from dpip.mirror.catalog.tombstones import QUARANTINED, removal_reasons
from dpip.simple.json_codec import decode_project
from dpip.simple.model import keep_yanked

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Future

    from dpip.mirror.catalog.catalog import Catalog, FileRecord
    from dpip.simple.client.upstream import Fetched
    from dpip.simple.model import Project
    from dpip.simple.repository import StoredPage

log = logging.getLogger(__name__)
QUICK = 1000
"""Files of a page that is rendered in the event loop, in 2 ms; larger ones in a thread."""
WRITE_DELAY = 0.2
"""Seconds without further pages until new ones are written: installers ask for many in a row."""


async def render_and_store(
    catalog: Catalog,
    render: Callable[[Project], StoredPage],
    name: str,
    fetched: Fetched,
    *,
    source: str,
    now: float,
    on_rendered: Callable[[str], None] = lambda _: None,
    on_files: Callable[[list[FileRecord]], None] | None = None,
    wait: bool = True,
) -> StoredPage:
    """Render a changed page, and store it with its files and tombstones.

    `source` is the name of its source in the routing table, `now` seconds since the epoch.
    `on_rendered` is called with the ETag, and `on_files` with the files, before the catalog is
    changed. With `wait=False`, a public page is returned before it is committed, unless many others
    are waiting, and a full disk is no error.
    """
    assert fetched.project is not None, "an unchanged page is not rendered"
    project = prepare_page(dataclasses.replace(fetched.project, name=name), catalog)
    before = catalog.page_record(name)
    if before is not None and before.source == source and before.has_serial(project.last_serial):
        project = await asyncio.to_thread(_keep_stored_yanks, project, catalog)
    is_small = len(project.files) <= QUICK
    page = render(project) if is_small else await asyncio.to_thread(render, project)
    on_rendered(page.etag)
    record = PageRecord(
        name=name,
        confirmed_at=now,
        etag=fetched.validators.etag,
        last_modified=fetched.validators.last_modified,
        serial=project.last_serial,
        status=project.status,
        source=source,
    )
    reasons = removal_reasons(project, fetched.left_out)
    listed = dataclasses.replace(project, files=()) if project.status == QUARANTINED else project
    if on_files is not None:
        on_files(list(to_records(listed)))
    # Files of private pages must be known as private before anybody can download them, also after
    # the node was killed.
    is_urgent = wait or on_files is not None
    # The gateway finds quarantined files by their tombstones.
    delay = 0 if is_urgent or project.status == QUARANTINED else WRITE_DELAY
    stored = catalog.put_page(record, page, listed, reasons, delay=delay)
    if wait:
        await asyncio.wrap_future(stored)
        return page
    stored.add_done_callback(lambda done: log_failure(name, done))
    if is_urgent or catalog.is_behind:
        await asyncio.wait([asyncio.wrap_future(stored)])
    return page


def log_failure(name: str, stored: Future[None]) -> None:
    """Log why the state of a project could not be stored."""
    if (error := stored.exception()) is not None:
        log.warning("cannot store the page of %s: %s", name, error)


def _keep_stored_yanks(project: Project, catalog: Catalog) -> Project:
    """Return the page with the yanks of the stored one, which may be news from a peer."""
    stored = catalog.page(project.name)
    return project if stored is None else keep_yanked(project, decode_project(stored.json))
