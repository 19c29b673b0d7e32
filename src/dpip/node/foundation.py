"""The first parts of a node, to which no feature adds: its stores, and what is private."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

from dpip.base.http.urls import index_root
from dpip.base.pip.indexes import public_index
from dpip.base.pip.program import PipMissing
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.cache.files.traffic import Traffic
from dpip.simple.routing import DEFAULT_SOURCE, Routes
from dpip.store.state.routing_table import RoutingTable
from dpip.store.stores import save_index_url

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.base.pip.indexes import PublicIndex
    from dpip.settings import Settings
    from dpip.store.stores import Stores

TRAFFIC_MARK = "traffic"
"""The key under which the catalog keeps the counters of `Traffic` between runs of the node."""


class PublicIndexLookup:
    """Asks pip where PyPI is. That may start a process, so it is done once, and when needed."""

    def __init__(self) -> None:
        self.result: PublicIndex | None = None
        """None before `load`, and if there is no pip."""
        self._asking_pip = asyncio.Lock()

    async def load(self) -> None:
        """Set `result`, unless it is known."""
        if self.result is None:
            # uv begins with fifty requests at once, and each would start a pip of its own.
            async with self._asking_pip:
                with contextlib.suppress(PipMissing):
                    self.result = self.result or await asyncio.to_thread(public_index)

    def is_root(self, url: str) -> bool:
        """Return whether a URL is known to be that of PyPI's index."""
        return self.result is not None and url == index_root(self.result.url)


class Foundation:
    """The stores of a home, its routing table, its private files and its traffic counters.

    This is step 1 of `compose.build`. Raises the errors of `State`.
    """

    def __init__(self, settings: Settings, stored: Stores) -> None:
        save_index_url(settings, stored.catalog)
        self.settings = settings
        self.stored = stored
        self.public_index = PublicIndexLookup()
        self.private_files = PrivateFiles(
            stored,
            stored.contents,
            self.is_private,
            stored.owner_files,
            is_public_index=self.public_index.is_root,
        )
        self.routes = RoutingTable(stored.state, self._apply_routes)
        """Call it for the current routes from project names to their sources."""
        # A secondary counts from zero. Its catalog is a copy of the primary's, so a team would
        # otherwise count the primary's savings once more for each secondary.
        counted = None if stored.home.is_secondary else stored.catalog.get_mark(TRAFFIC_MARK)
        self.traffic = Traffic.decode(counted or "")

    def is_private(self, name: str) -> bool:
        """Return whether a normalized name is private or routed to another index."""
        return self.routes().source_of(name) != DEFAULT_SOURCE

    def _apply_routes(self, rows: Mapping[str, str]) -> Routes:
        """Parse the routes of `state.db`, and tell `private_files` before they take effect."""
        routes = Routes.from_patterns(rows)
        self.private_files.add_routes(routes)
        return routes
