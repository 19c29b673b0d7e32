"""Lets the node follow a laptop from one network to another.

A node gets its proxy and its certificates from variables. It outlives the shell that has started
it, so these are kept in three places: in its process, in the script with which new shells start it,
and in its service. `dpip node restart` replaces all three by the variables of its caller.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from dpip.base.config_lines import add_line, added_lines
from dpip.base.errors import DpipError
from dpip.base.http.pip_config import connection_settings, network_variables, user_environment
from dpip.client import control
from dpip.client.setup import service, shell_files
from dpip.client.setup.setup import read, write
from dpip.client.setup.shell_check import exported_in, with_network_variables
from dpip.home import Home
from dpip.ipc.admin import NODE_UPSTREAM

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from dpip.ipc.admin import Admin
    from dpip.ipc.process import RunningNode


def restart_in_callers_network(home: Path, admin: Admin) -> RunningNode:
    """Restart a node with its options, and with the network variables of this process."""
    if service.runs(home, admin) and _has_other_network(admin):
        # The variables are in the file of the service.
        service.install(home, os.environ)
        if (node := control.wait_for(home)) is None:
            raise control.StartFailed("the service does not answer")
        if node.pid != admin.node.pid:
            return node
    return service.stop_for_restart(home, admin, network=network_variables(os.environ))()


def _has_other_network(admin: Admin) -> bool:
    try:
        theirs = admin.get(NODE_UPSTREAM)["connection"]
    except DpipError:
        return False  # A node that hangs needs its restart most of all.
    ours = connection_settings(user_environment(os.environ))
    # JSON has turned the node's tuples into lists.
    return [list(each) if isinstance(each, tuple) else each for each in ours] != list(theirs)


def outdated_variables(home: Path, environ: Mapping[str, str]) -> list[str]:
    """Return the network variables that new shells give the node, but that have changed."""
    if (script := _script_of(home, environ)) is None:
        return []
    saved = network_variables(exported_in(added_lines(read(script))))
    current = network_variables(environ)
    return sorted(name for name, value in saved.items() if current.get(name) != value)


def save_for_new_shells(home: Path, environ: Mapping[str, str]) -> None:
    """Make new shells start the node with the network variables in `environ`."""
    if (script := _script_of(home, environ)) is None:
        return
    text = read(script)
    lines = added_lines(text)
    if (updated := with_network_variables(lines, network_variables(environ))) != lines:
        write(script, add_line(text, *updated), private=True)


def _script_of(home: Path, environ: Mapping[str, str]) -> Path | None:
    """Return the script with which the user's shells start the node of a home, if there is one."""
    script = shell_files.script_path("user", environ).with_name(shell_files.CHECK_NAME)
    is_set_up = Home(home).setup_record.is_file()
    return script if is_set_up and str(Home(home.absolute()).shared.root) in read(script) else None
