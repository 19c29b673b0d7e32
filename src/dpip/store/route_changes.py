"""Changes of routes by commands. A running node makes them; see `client/node/changes.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.simple.routing import (
    DEFAULT_SOURCE,
    PRIVATE,
    Routes,
    is_of_team,
    normalize_route,
    uploads_of,
)

if TYPE_CHECKING:
    from dpip.store.databases import Databases


def set_route(databases: Databases, pattern: str, source: str, user: str = "") -> bool:
    """Set the source of a project name or `prefix*`; return whether it had another before.

    Raises UsageError, also if the route would have no effect.
    """
    pattern, source = normalize_route(pattern, source)
    state = databases.state
    if is_of_team(pattern, Routes.from_patterns(state.team_routes())):
        raise UsageError(
            f"{pattern} comes from the team, so a route here would have no effect",
            hint="change it on the team server",
        )
    # Not the routes in force: on a member, some of those only follow from other routes.
    if state.own_routing_table().get(pattern) == source:
        return False
    if source != PRIVATE:
        _check_not_uploaded(databases, pattern)
    state.set_route(pattern, source, user)
    return True


def remove_route(databases: Databases, pattern: str, user: str = "") -> None:
    """Remove a route. Raises UsageError, also if that would have no effect."""
    pattern, _ = normalize_route(pattern, DEFAULT_SOURCE)
    _check_not_uploaded(databases, pattern)
    if pattern not in databases.state.routes():
        raise UsageError(
            f"this node has no route for {pattern}", hint="see `dpip rules route list`"
        )
    databases.state.remove_route(pattern, user)


def _check_not_uploaded(databases: Databases, name: str) -> None:
    """Raise UsageError if a name has uploads: only `extend` and `give-back` deal with those."""
    state = databases.state
    hint = f"to have only upstream's files again, run `dpip private give-back {name}`"
    if name in state.uploaded_names():
        raise UsageError(f"{name} is private because of its uploads, not of a route", hint=hint)
    if uploads_of(name) in state.routes():
        raise UsageError(f"{name} comes from upstream, with uploads beside its files", hint=hint)
