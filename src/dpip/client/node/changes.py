"""Makes a command's change to `state.db`, the database of a home.

If the node is running, it makes the change, so that it applies at once. Otherwise the command opens
the database itself. Callers need not know which:

    change(home, function, name="lamp")  # runs function(databases, name="lamp") here or in the node

The function's arguments and its result must be JSON values, and the node must know the function by
its name: see `StateChanges` in `node/admin/operations.py`.

Do not check beforehand whether there is anything to do: leave that to the function. On a team with
several servers, this server's copy of the database may be behind the others. `change` allows for
that, even if the function changes nothing (`State.command`).
"""

from __future__ import annotations

import getpass
import os
from contextlib import nullcontext
from typing import TYPE_CHECKING, TypeVar

from dpip.client.node.on_demand import restart_if_outdated
from dpip.client.node.servers import warn_of_missed_servers
from dpip.ipc.admin import CATCH_UP, RELOAD, AdminCommand, ask_if_running
from dpip.store.databases import Databases
from dpip.store.state.roles import Role, role_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

T = TypeVar("T", bound="Mapping[str, object] | Sequence[object] | float | None")
"""A JSON value: an instance of a class would arrive from a node as a dictionary."""


def change(home: Path, function: Callable[..., T], /, **arguments: object) -> T:
    """Make a change and return its result. A node has applied it when this returns.

    Raises the errors of the function, of `Admin` and of `Databases`.
    """
    # A node of an older version may not know this change, or may not enforce it as promised.
    restart_if_outdated(home)
    role = role_of(home)
    result = _make_change(home, role, function, arguments)
    if role is Role.SERVER:  # one of a team's servers, which share their state in PostgreSQL
        warn_of_missed_servers(home)
    return result


def _make_change(
    home: Path, role: Role, function: Callable[..., T], arguments: dict[str, object]
) -> T:
    # Several machines may share a home: one is its primary, and the others are secondaries. The
    # command then writes the change into the home itself, where the nodes of all machines find it.
    is_shared = role in {Role.PRIMARY, Role.SECONDARY}
    command = AdminCommand[T](function.__name__)
    # In a list, because the result itself may be None.
    if not is_shared and (
        by_node := ask_if_running(home, lambda admin: [admin.post(command, **arguments)])
    ):
        return by_node[0]
    with Databases(home) as databases:
        # A secondary has only a copy of the database, so it passes its change on to the others.
        passing_on = databases.state.passing_on() if role is Role.SECONDARY else nullcontext()
        with passing_on:
            result = databases.state.run_command(lambda: function(databases, **arguments))
    # A running node has to be told of a change that it has not made itself.
    if is_shared:
        ask_if_running(home, lambda admin: admin.post(CATCH_UP, with_pages=False))
    else:
        # It may have started while the change was being made.
        ask_if_running(home, lambda admin: admin.post(RELOAD))
    return result


def user_name() -> str:
    """Return who makes a change, for the logs of rule entries and uploads."""
    # On a server, all administrators work as one user, by sudo.
    if caller := os.environ.get("SUDO_USER"):
        return caller
    try:
        return getpass.getuser()
    except (OSError, KeyError):
        return "the owner"
