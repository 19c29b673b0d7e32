"""The databases of a home: the one way in which the node and commands open them."""

from __future__ import annotations

from contextlib import ExitStack, closing
from functools import cached_property
from typing import TYPE_CHECKING

from dpip.home import Home
from dpip.simple.routing import Routes
from dpip.store.catalog.catalog import Catalog
from dpip.store.state import State

if TYPE_CHECKING:
    from pathlib import Path


class Databases(ExitStack[None]):
    """The two databases of a home. Close it after use, or use it as a context manager.

    `state` is opened first, so a home whose state is lost is refused before anything else is read.
    The catalog is opened at its first use. Raises the errors of `State`.
    """

    def __init__(self, home: Path) -> None:
        super().__init__()
        self.home = Home(home)
        self.state = self.enter_context(closing(State(home)))

    @cached_property
    def catalog(self) -> Catalog:
        """The catalog in `cache.db`."""
        return self.enter_context(closing(Catalog(self.home.catalog)))

    def routes(self) -> Routes:
        """Read the routing table."""
        return Routes.from_patterns(self.state.routing_table())
