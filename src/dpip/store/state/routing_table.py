"""The routing table of a home, for the running node and for other processes.

`dpip resolve` and `dpip install` read it, so databases are imported only if the home has them.
"""

from __future__ import annotations

import threading
from contextlib import closing
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.home import Home
from dpip.simple.routing import Routes

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from dpip.store.state.state import State


class RoutesUnreadable(DpipError):
    """The routing table cannot be read, so nobody knows which names are private."""

    slug = "routes-unreadable"
    exit_code = 3
    default_hint = "restart the node"


class RoutingTable:
    """The routing table of a running node, in memory. Safe to use from any thread.

    Whoever changes routes, uploads or the team's rules calls `reload`. `use` gets the rows, and
    returns the new routes. Raises the errors of `State`.
    """

    def __init__(self, state: State, use: Callable[[Mapping[str, str]], Routes]) -> None:
        self._state = state
        self._use = use
        self._lock = threading.Lock()
        self._routes = use(state.routing_table())
        self._error = ""

    def __call__(self) -> Routes:
        """Return the current routes. Raises RoutesUnreadable."""
        if self._error:
            self.reload()
        if error := self._error:
            raise RoutesUnreadable(f"the routing table cannot be read: {error}")
        return self._routes

    def reload(self) -> None:
        """Read the table again. Until that succeeds, the old one is not used: it may lack names."""
        with self._lock:
            try:
                self._routes, self._error = self._use(self._state.routing_table()), ""
            except Exception as error:  # noqa: BLE001 - no error may expose private names
                self._error = str(error) or type(error).__name__


def routes_at(home: Path) -> Routes:
    """Return the routes of a home, which may be empty. Raises the errors of `State`."""
    if not Home(home).has_state():
        return Routes()
    from dpip.store.state.state import State  # noqa: PLC0415 - slow, rarely needed

    with closing(State(home)) as state:
        return Routes.from_patterns(state.routing_table())
