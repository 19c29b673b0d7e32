"""The upstream index, filtered by the rules of a mirror.

`mirror.toml` may be created, changed and deleted while a node runs, so each request checks it.
Stored pages record the rules that were applied, and are requested again when these change.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cache.protocols import is_filtering
from dpip.features.mirror.mirror import LiveScope
from dpip.features.mirror.rules.filtered_source import (
    FilteredPages,
    has_rules,
    validators_under_rules,
)
from dpip.features.mirror.sync.queue import SyncQueue
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from dpip.cache.protocols import PageFetcher
    from dpip.simple.client import Fetched
    from dpip.simple.model import ProjectEntry
    from dpip.simple.page import Validators
    from dpip.store.catalog.catalog import Catalog

log = logging.getLogger(__name__)


class MirroredPages:
    """A PageFetcher: `upstream`, filtered if the home has rules."""

    def __init__(self, upstream: PageFetcher, home: Path, catalog: Catalog) -> None:
        self._upstream = upstream
        self._rules_file = Home(home).mirror_config
        self._filtered = FilteredPages(upstream, LiveScope(home, SyncQueue(catalog)), catalog)

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page. Raises UsageError for invalid rules."""
        source = self._source()
        if source is self._upstream and known is not None:
            # The stored page may have been filtered by rules that no longer exist.
            known = validators_under_rules(known, "")
        return await source.fetch(name, known)

    async def filter_page(self, name: str, page: Fetched) -> Fetched:
        """Apply the rules to a page from another source, such as a peer."""
        source = self._source()
        return await source.filter_page(name, page) if is_filtering(source) else page

    def is_current(self, etag: str | None) -> bool:
        """Return whether a page was stored with the current rules, or without rules."""
        try:
            source = self._source()
            if is_filtering(source):
                return source.is_current(etag)
        except DpipError as error:
            # With invalid rules, stored pages are served unchanged.
            log.warning("rules of the mirror: %s", error.message)
            return True
        return not has_rules(etag)

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the root list."""
        return self._source().projects()

    def _source(self) -> PageFetcher:
        if not self._rules_file.is_file():
            return self._upstream
        return self._filtered
