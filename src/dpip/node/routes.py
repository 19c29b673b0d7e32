"""The routing table of a home, for the running node and for other processes.

`dpip resolve` and `dpip install` read it, so databases are imported only if the home has them.
"""

from __future__ import annotations

import sqlite3
import threading
import time
from contextlib import closing
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.home import Home
from dpip.simple.routing import DEFAULT_SOURCE, Routes

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from dpip.mirror.catalog.catalog import Catalog
    from dpip.settings import Settings


LOOK_INTERVAL = 0.02
"""Minimum seconds between checks of the table."""
MAX_TIME_SHARE = 0.05
"""Maximum share of time for reading a table that changes constantly."""
MAX_AGE = 2.0
"""Seconds for which the old table is used if the database cannot be read."""


class RoutesUnreadable(DpipError):
    """The routing table cannot be read, so nobody knows which names are private."""

    slug = "routes-unreadable"
    exit_code = 3
    default_hint = "run `dpip node status`; restarting the node repairs a damaged catalog"


class RoutingTable:
    """The routing table of a running node. Safe to use from any thread.

    `dpip route` changes the catalog from another process, and a name that has become private must
    not be requested from upstream any more, whatever background tasks do. So each use of the table
    checks whether the database has changed, on a connection that stays open, because a busy node
    may run out of file descriptors. A damaged catalog is replaced by the first process that opens
    it, also under a running node; the table is then read from the new file.

    `use` gets changed rows, and returns the new routes.
    """

    def __init__(self, catalog: Catalog, use: Callable[[Mapping[str, str]], Routes]) -> None:
        self._catalog = catalog
        self._connection, self._file = catalog.connect(), _inode(catalog.path)
        self._use = use
        self._lock = threading.Lock()
        self._routes = Routes()
        self._rows: dict[str, str] = {}
        self._version = -1
        self._wanted, self._read = 1, 0
        self._read_at = self._next_look = 0.0
        self._error = ""

    def __call__(self) -> Routes:
        """Return the current routes. Raises RoutesUnreadable."""
        self.refresh()
        if self._error:
            raise RoutesUnreadable(f"the routing table cannot be read: {self._error}")
        return self._routes

    def refresh(self) -> None:
        """Read the table if it may have changed. Errors are raised when the routes are used."""
        if time.monotonic() >= self._next_look:
            with self._lock:
                self._look()

    def changed(self) -> None:
        """Read everything again at the next use: this process has new private names."""
        self._wanted += 1
        self._next_look = 0.0

    def close(self) -> None:
        """Close the connection."""
        with self._lock:
            self._connection.close()

    def _look(self) -> None:
        began = time.monotonic()
        if began < self._next_look:
            return
        # Processor time, because a pause of this process must not delay the next check.
        wanted, used = self._wanted, time.thread_time()
        try:
            self._follow(unconditionally=wanted != self._read)
        except Exception as error:  # noqa: BLE001 - no error may expose private names
            # The old table may be used for a moment, unless a name is known to be missing from it.
            if wanted != self._read or began - self._read_at > MAX_AGE:
                self._error = str(error) or type(error).__name__
        else:
            self._read, self._read_at, self._error = wanted, began, ""
        now = time.monotonic()
        if wanted == self._wanted:
            self._next_look = now + max(LOOK_INTERVAL, (time.thread_time() - used) / MAX_TIME_SHARE)

    def _follow(self, *, unconditionally: bool) -> None:
        file = _inode(self._catalog.path)
        try:
            if file not in {None, self._file}:
                connection = self._catalog.connect()
                self._connection.close()
                self._connection, self._file, self._version = connection, file, -1
            ((version,),) = self._connection.execute("PRAGMA data_version").fetchall()
            if version == self._version and not unconditionally:
                return
            rows = dict(self._connection.execute("SELECT pattern, source FROM routes").fetchall())
        except sqlite3.Error as error:
            from dpip.mirror.catalog.database import from_sqlite

            raise from_sqlite(error, self._catalog.path) from None
        if rows != self._rows or unconditionally:
            self._routes = self._use(rows)
        self._rows, self._version = rows, version


def _inode(path: Path) -> int | None:
    try:
        return path.stat().st_ino
    except OSError:
        return None


def routes_at(home: Path) -> Routes:
    """Return the routes of a home, which may be empty. Raises HomeNotWritable."""
    path = Home(home).catalog
    if not path.is_file() and not Home(home).private.is_file():
        return Routes()
    from dpip.mirror.catalog.catalog import Catalog

    with closing(Catalog(path)) as catalog:
        return routes_of(home, catalog)


def has_rules(home: Path) -> bool:
    """Return whether a home has routes, private packages or a mirror's rules.

    Package tools must not bypass the node then. Raises HomeNotWritable.
    """
    return Home(home).mirror_config.is_file() or routes_at(home).sources != {DEFAULT_SOURCE}


def is_guarded(settings: Settings) -> bool:
    """Return whether a home has a cooldown, OSV feeds or blocks, which only a node applies."""
    if not (settings.cooldown or settings.osv_feeds or Home(settings.home).rulings.exists()):
        return False
    from dpip.guard.policy import GuardPolicy

    with closing(GuardPolicy(settings)) as policy:
        return policy.has_rules


def routes_of(home: Path, catalog: Catalog) -> Routes:
    """Return all routes: configured ones, uploaded packages, and private packages of peers."""
    from dpip.mirror.pages.private import PrivatePackages
    from dpip.mirror.pages.uploads import add_private_routes

    with closing(PrivatePackages(Home(home).private)) as private:
        table = add_private_routes(catalog.routes(), private.projects())
    if (path := Home(home).peer_database).is_file():
        from dpip.peers.access import PeerPrivateNames, add_peer_routes
        from dpip.peers.state import PeerDatabase

        with closing(PeerDatabase(path)) as ledger:
            table = add_peer_routes(table, PeerPrivateNames(ledger).names)
    return Routes.from_patterns(table)
