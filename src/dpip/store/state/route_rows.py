"""How a route is stored, inside a transaction of the caller."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, uploads_of
from dpip.store.state import owner_log
from dpip.store.state.owner_log import Step
from dpip.store.state.sql import upsert_into

if TYPE_CHECKING:
    from dpip.store.state.sql import SqlConnection

SET_ROUTE = upsert_into("routes", "pattern", "source")


def write_route(database: SqlConnection, pattern: str, source: str, user: str) -> None:
    """Do what `State.set_route` says."""
    if source == PRIVATE:
        page = uploads_of(pattern)
        if database.execute("DELETE FROM routes WHERE pattern=?", (page,)).rowcount:
            statement = "UPDATE uploads SET project=? WHERE project=?"
            database.execute(statement, (pattern, page))
    database.execute(SET_ROUTE, (pattern, source))
    step = Step.UNROUTE if source == DEFAULT_SOURCE else Step.ROUTE
    # The URL of an index may hold a token, and the log outlives the route.
    shown = "another index" if "://" in source else source
    owner_log.add(database, step, pattern, user, f"routed to {shown}")
