"""Fetches the page of a file that was served by its hash alone.

An install from a lock file does not wait for pages. But the node needs them later: to resolve
during an outage, to offer the file to peers, and to learn that it is deleted or in quarantine. Only
a young file waits for its page (`node/index/young_files.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.handlers.requests import client_address
from dpip.base.http.urls import origin_of
from dpip.cache.files.sources import ORIGIN
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.repository import ProjectNotFound
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from dpip.node.index.pages import Pages
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.node.relay.connections import ToolConnections
    from dpip.node.relay.files.listings import ToolListings
    from dpip.node.relay.files.model import FileQuery
    from dpip.node.relay.pages import PageAddress, RelayedPages
    from dpip.node.relay.tool_request import ToolRequest
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord


@dataclass(frozen=True, slots=True, kw_only=True)
class LatePages:
    """Schedules the background requests for such pages with `cache/pages/writes.py`."""

    catalog: Catalog
    rules: ReleaseRules
    own_pages: Pages
    relayed_pages: RelayedPages
    listings: ToolListings
    connections: ToolConnections
    max_age: float
    """Seconds after which the page of an extra index may be too old to show a quarantine."""

    async def confirm_if_young(self, request: ToolRequest, query: FileQuery) -> None:
        """Fetch the page of a file now, if it is a recent upload, or has left its page as one."""
        name, filename, young = query.project, query.filename, self.own_pages.young
        if not name or query.only_stored or query.is_offline:
            return
        if query.is_replaced or query.is_synthetic_url:
            return  # The node's own index answers, and its host must not be asked.
        if not query.kind.has_proxy:
            if query.is_at_default_host:
                await self.own_pages.confirm_if_young(name, filename)
            return
        for index_url in (OWN_INDEX, *self.catalog.indexes(name)):
            if young.has_vanished(name, filename, index_url):
                freshness = Freshness.RELOADED
            elif not query.has_read_page and await young.is_young(name, filename, index_url):
                freshness = Freshness.CONFIRMED
            else:
                continue
            # Its host may be down while the index is not, as PyPI has two.
            await self.listings.fetch_pages(request, freshness)
            return

    def fetch_as_tool(self, request: ToolRequest, query: FileQuery) -> None:
        """Have the page of a file fetched after the install, unless a stored one lists it."""

        async def fetch() -> None:
            listing = await self.listings.on_stored_page(request, query)
            if listing is None or self._is_due_for_recheck(listing.file):
                for address in await self.listings.addresses(request):
                    with contextlib.suppress(ProjectNotFound):
                        await self.relayed_pages.look_up(request, address)
                await self.listings.note_unlisted(request, query)
            await self._join_with_page(query.project)

        if not self.connections.is_down(request):
            self.own_pages.writes.fetch_later((origin_of(request.url), query.project), fetch)

    def fetch_as_node(self, query: FileQuery) -> None:
        """Have upstream's page fetched later with the node's credentials, for a plain tool."""
        name = query.project

        async def fetch() -> None:
            if not await asyncio.to_thread(
                self.catalog.files_named, name, query.filename, listed=False
            ):
                await self.own_pages.get(PageRequest(name, Freshness.CONFIRMED))
            await self._join_with_page(name)

        self.own_pages.writes.fetch_later((OWN_INDEX, name), fetch)

    async def check_for_deletion(
        self, request: ToolRequest, query: FileQuery, file: FileRecord, *, was_stored: bool
    ) -> None:
        """Have the command warned before it ends if the index has deleted a file that it got."""
        # Only the host's bytes are passed on while they arrive. Any other file is stored by now.
        stored = self.catalog.archive(file.key)
        is_from_host = not was_stored and (stored is None or stored.origin == ORIGIN)
        # What the host has just sent would have installed without dpip too, and needs no warning.
        if is_from_host or self.connections.is_down(request):
            return
        pages = await self.listings.addresses(request)
        lists = partial(self.relayed_pages.lists, request, if_current=True)
        if pages and not any(map(lists, pages)):
            self.own_pages.writes.fetch_now(
                partial(self._warn_if_deleted, request, query, file, pages)
            )

    async def _warn_if_deleted(
        self, request: ToolRequest, query: FileQuery, file: FileRecord, pages: list[PageAddress]
    ) -> None:
        for address in pages:
            with contextlib.suppress(ProjectNotFound):
                if (await self.relayed_pages.look_up(request, address)).is_stale:
                    return
            await self.own_pages.writes.finish(query.project)
            if self.relayed_pages.lists(request, address, if_current=False):
                return
        await self.listings.note_unlisted(request, query)
        self.rules.warn_after_serving(file, client_address(request.http))

    def _is_due_for_recheck(self, file: FileRecord) -> bool:
        # The guard rechecks upstream's pages. Those of other indexes may need a tool's credentials.
        confirmed_at = self.catalog.for_index(file.index_url).confirmed_at(file.project)
        return file.index_url != OWN_INDEX and confirmed_at < time.time() - self.max_age

    async def _join_with_page(self, name: str) -> None:
        """Record which files on upstream's page of a project were stored before that page."""
        await self.own_pages.writes.finish(name)
        written = await asyncio.to_thread(self.catalog.add_rows_for_stored, name)
        await asyncio.wrap_future(written)
