"""The databases of a home: the one way in which the node and commands open them."""

from __future__ import annotations

import logging
from contextlib import ExitStack, closing
from functools import cached_property
from typing import TYPE_CHECKING

from dpip.base.errors import DiskFull, HomeNotWritable
from dpip.home import Home
from dpip.simple.routing import Routes
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.writer import NotStorable
from dpip.store.kept_pages import restore_kept_pages
from dpip.store.sqlite import DatabaseDamaged
from dpip.store.state.quarantine_table import Quarantines
from dpip.store.state.state import State

if TYPE_CHECKING:
    from pathlib import Path

log = logging.getLogger(__name__)


class Databases(ExitStack[None]):
    """The two databases of a home. Close it after use, or use it as a context manager.

    `state` is opened first, so a home whose state is lost is refused before anything else is read.
    The catalog is opened at its first use. Raises the errors of `State`.
    """

    def __init__(self, home: Path, *, for_node: bool = False) -> None:
        super().__init__()
        self.home = Home(home)
        self.state = self.enter_context(closing(State(home, for_node=for_node)))

    @cached_property
    def catalog(self) -> Catalog:
        """The catalog in `cache.db`. A new one gets the pages of pinned and prefetched files."""
        catalog = self.enter_context(closing(Catalog(self.home.catalog, self.quarantines)))
        try:
            restore_kept_pages(self.state, catalog)
        except (DiskFull, HomeNotWritable, DatabaseDamaged, NotStorable) as error:
            # `dpip store gc` has to work on a full disk. The next process tries again.
            log.warning(
                "cannot restore the pages of pinned and prefetched files: %s", error.message
            )
        return catalog

    @cached_property
    def quarantines(self) -> Quarantines:
        """The projects that indexes have put in quarantine."""
        quarantines = Quarantines(self.state)
        self.callback(quarantines.flush)
        return quarantines

    def routes(self) -> Routes:
        """Read the routing table."""
        return Routes.from_patterns(self.state.routing_table())
