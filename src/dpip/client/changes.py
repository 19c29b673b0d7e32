"""Changes of `state.db` by commands. The node makes them if it is running, else the command.

Each is a function of the databases and of arguments that JSON can carry, and returns such a value.
The node must know it by its name: see `StateChanges` in `node/admin/operations.py`.
"""

from __future__ import annotations

import getpass
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.client.control import restart_if_outdated
from dpip.client.ipc.admin import Admin
from dpip.home import Home
from dpip.simple.routing import (
    DEFAULT_SOURCE,
    PRIVATE,
    Routes,
    is_of_team,
    normalize_route,
    uploads_of,
)
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


def change(home: Path, function: Callable[..., Any], /, **arguments: object) -> Any:
    """Make a change and return its result. A node has applied it when this returns.

    Raises the errors of the function, of `Admin` and of `Databases`.
    """
    # Older code may not know this change, or may not enforce it as this code promises.
    restart_if_outdated(home)
    # In a home that machines share, the nodes of the others have to find the change there.
    is_shared = Home(home).has_guests()
    if not is_shared and (admin := Admin.find(home)) is not None:
        return admin.post(function.__name__, **arguments)
    with (
        Databases(home) as databases,
        databases.state.passing_on() if databases.home.is_guest else nullcontext(),
    ):
        result = databases.state.even_if_full(lambda: function(databases, **arguments))
    if (admin := Admin.find(home)) is not None:
        if is_shared:
            admin.post("catch_up", with_pages=False)
        else:
            admin.post("reload")  # it has started meanwhile
    return result


def user_name() -> str:
    """Return who makes a change, for the logs of rulings and uploads."""
    try:
        return getpass.getuser()
    except (OSError, KeyError):
        return "the owner"


def set_route(databases: Databases, pattern: str, source: str, user: str = "") -> bool:
    """Set the source of a project name or `prefix*`; return whether it had another before.

    Raises UsageError, also if the route would have no effect.
    """
    pattern, source = normalize_route(pattern, source)
    state = databases.state
    if is_of_team(pattern, Routes.from_patterns(state.team_routes())):
        raise UsageError(
            f"{pattern} comes from the team, so a route here would have no effect",
            hint="change it on the team's node",
        )
    if state.routing_table().get(pattern) == source:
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
            f"this home has no route for {pattern}", hint="see `dpip rules route list`"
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
