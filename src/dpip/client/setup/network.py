"""Lets the node (dpip's caching server) follow a laptop from one network to another.

The node gets its proxy and its certificates from *network variables*, such as HTTPS_PROXY and
SSL_CERT_FILE. It outlives the shell that has started it, so their values are kept in three places:
in the node's process, in the script with which new shells start the node (`shell_check.py`), and in
the file of its service (`service.py`). All three are out of date when the user leaves the office,
say. `dpip node restart` replaces them by the values in the shell from which it is run.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from dpip.base.config_lines import add_line, added_lines
from dpip.base.errors import DpipError
from dpip.base.pip.config import connection_settings
from dpip.base.pip.variables import network_variables, user_environment
from dpip.client.node import control
from dpip.client.setup import service, shell_files
from dpip.client.setup.setup import read, write
from dpip.client.setup.shell_check import exported_in, starts_node_of, with_network_variables
from dpip.home import Home
from dpip.ipc.admin import NODE_UPSTREAM

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from dpip.ipc.admin import Admin
    from dpip.ipc.process import RunningNode


def restart_in_callers_network(home: Path, admin: Admin) -> RunningNode:
    """Restart a node with its options, and with the network variables of this process."""
    if service.runs(home, admin) and _has_other_connection_settings(admin):
        # A service has its variables in its file. Writing that file anew restarts the node.
        service.install(home, os.environ)
        if (node := control.wait_for(home)) is None:
            raise control.StartFailed("the service does not answer")
        if node.pid != admin.node.pid:
            return node
        # The file was up to date, so the old node is still running.
    start_again = service.stop_for_restart(home, admin, network=network_variables(os.environ))
    return start_again()


def _has_other_connection_settings(admin: Admin) -> bool:
    """Return whether the node has other proxies or certificates than this process would give it."""
    try:
        node_values = admin.get(NODE_UPSTREAM)["connection"]
    except DpipError:
        return False  # The node may hang, and this error must not prevent its restart.
    connection = connection_settings(user_environment(os.environ) | network_variables(os.environ))
    # JSON has turned the node's tuples into lists.
    own_values = [list(value) if isinstance(value, tuple) else value for value in connection]
    return own_values != list(node_values)


def outdated_variables(home: Path, environ: Mapping[str, str]) -> list[str]:
    """Return the names of network variables saved for new shells that differ from `environ`."""
    if (script := _check_script_path(home, environ)) is None:
        return []
    saved = network_variables(exported_in(added_lines(read(script))))
    current = network_variables(environ)
    return sorted(name for name, value in saved.items() if current.get(name) != value)


def save_for_new_shells(home: Path, environ: Mapping[str, str]) -> None:
    """Make new shells start the node with the network variables in `environ`."""
    if (script := _check_script_path(home, environ)) is None:
        return
    text = read(script)
    lines = added_lines(text)
    updated = with_network_variables(lines, network_variables(environ))
    if updated != lines:
        write(script, add_line(text, *updated), private=True)


def _check_script_path(home: Path, environ: Mapping[str, str]) -> Path | None:
    """Return the script with which the user's shells start the node of a home, if there is one."""
    script = shell_files.script_path("user", environ).with_name(shell_files.CHECK_NAME)
    if not Home(home).setup_record.is_file():
        return None
    # A user has only one such script, and it may start the node of another home (data directory).
    return script if starts_node_of(added_lines(read(script)), Home(home.absolute())) else None
