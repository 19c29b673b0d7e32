"""The databases of a home: the one way in which the node and commands open them."""

from __future__ import annotations

from contextlib import ExitStack, closing
from functools import cached_property
from typing import TYPE_CHECKING, Self

from dpip.home import Home
from dpip.simple.routing import Routes
from dpip.store.catalog.catalog import Catalog
from dpip.store.state import State

if TYPE_CHECKING:
    from pathlib import Path


class Databases:
    """The two databases of a home. Close it after use, or use it as a context manager.

    `state` is opened first, so a home whose state is lost is refused before anything else is read.
    The catalog is opened at its first use. Raises the errors of `State`.
    """

    def __init__(self, home: Path) -> None:
        self.home = Home(home)
        self._opened = ExitStack()
        self.state = self._opened.enter_context(closing(State(home)))

    def __enter__(self) -> Self:
        """Return the databases."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the databases."""
        self.close()

    @cached_property
    def catalog(self) -> Catalog:
        """The catalog in `cache.db`."""
        return self._opened.enter_context(closing(Catalog(self.home.catalog)))

    def routes(self) -> Routes:
        """Read the routing table."""
        return Routes.from_patterns(self.state.routing_table())

    def close(self) -> None:
        """Commit and close everything."""
        self._opened.close()
