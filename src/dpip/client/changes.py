"""Changes of `state.db` by commands. The node makes them if it is running, else the command.

Each is a function of the databases and of arguments that JSON can carry, and returns such a value.
The node must know it by its name: see `StateChanges` in `node/admin/operations.py`.

Leave it to the function to find that there is nothing to do. On a team with several servers, that
answer too must hold on all of them, and `change` waits until it does (`State.command`).
"""

from __future__ import annotations

import getpass
import os
from contextlib import nullcontext
from typing import TYPE_CHECKING, TypeVar

from dpip.client.control import restart_if_outdated
from dpip.client.servers import warn_of_missed_servers
from dpip.ipc.admin import CATCH_UP, RELOAD, Admin, AdminCommand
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
    # Older code may not know this change, or may not enforce it as this code promises.
    restart_if_outdated(home)
    role = role_of(home)
    result = _make(home, role, function, arguments)
    if role is Role.SERVER:
        warn_of_missed_servers(home)
    return result


def _make(home: Path, role: Role, function: Callable[..., T], arguments: dict[str, object]) -> T:
    # In a home that machines share, the nodes of the others have to find the change there.
    is_shared = role in {Role.PRIMARY, Role.SECONDARY}
    if not is_shared and (admin := Admin.find(home)) is not None:
        return admin.post(AdminCommand[T](function.__name__), **arguments)
    with (
        Databases(home) as databases,
        databases.state.passing_on() if role is Role.SECONDARY else nullcontext(),
    ):
        result = databases.state.run_command(lambda: function(databases, **arguments))
    if (admin := Admin.find(home)) is not None:
        if is_shared:
            admin.post(CATCH_UP, with_pages=False)
        else:
            admin.post(RELOAD)  # it has started meanwhile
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
