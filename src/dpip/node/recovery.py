"""`dpip node recover`: make a new `state.db` from what is left after it was lost or damaged.

Left are the readable rows of the damaged file, the pages of uploaded and routed projects in the
catalog, and the news of peers. None of them is complete, so this is never done unasked.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.base.system.databases import rename_damaged, salvage
from dpip.client.ipc.process import home_lock
from dpip.home import Home, disk_errors
from dpip.simple.routing import DEFAULT_SOURCE, TEAM
from dpip.store.databases import Databases
from dpip.store.state import TABLES, State, StateLost

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path


@dataclass(frozen=True, slots=True)
class Recovered:
    """What the new `state.db` has: numbers of uploaded files, tokens, routes and rulings."""

    uploads: int
    tokens: int
    routes: int
    rulings: int


def recover(home: Path, steps: Iterable[Callable[[Databases], None]]) -> Recovered | None:
    """Replace a lost or damaged `state.db`; return None, and change nothing, if it is intact.

    `steps` restore what features keep in it. The damaged file is renamed.
    Raises AlreadyRunning, HomeNotWritable and DiskFull.
    """
    paths = Home(home)
    with home_lock(home), disk_errors(home):
        if _is_intact(home):
            return None
        paths.recovery_mark.touch()
        damaged = rename_damaged(paths.state)
        with Databases(home, recovering=True) as databases:
            state = databases.state
            if damaged.exists():
                with state.connection() as connection:
                    salvage(damaged, connection, TABLES)
            _recover_routes(databases)
            for step in steps:
                step(databases)
            tables = ("uploads", "tokens", "routes", "rulings")
            counts = [state.read(f"SELECT count(*) FROM {table}")[0][0] for table in tables]
        paths.recovery_mark.unlink()
    return Recovered(*counts)


def _is_intact(home: Path) -> bool:
    try:
        with closing(State(home)) as state:
            return state.read("PRAGMA integrity_check(1)") == [("ok",)]
    except StateLost:
        return False


def _recover_routes(databases: Databases) -> None:
    """Route each project to the source of its stored page."""
    catalog, routes = databases.catalog, databases.routes()
    query = "SELECT name, source FROM projects WHERE source NOT IN (?,?)"
    sources = dict(catalog.read(query, DEFAULT_SOURCE, TEAM))
    for name, source in sources.items():
        if routes.source_of(name) == DEFAULT_SOURCE:
            databases.state.set_route(name, source)
