"""Lets the node follow a laptop from one network to another.

The node gets its proxy and its certificates from *network variables*, such as HTTPS_PROXY and
SSL_CERT_FILE. It outlives the shell that has started it, so their values are kept for all that may
start it again: new shells (`shell_check.py`), its service (`service.py`), and installs
(`record.py`). They are out of date when the user leaves the office, say. `dpip node restart`
replaces them by the values in the shell from which it is run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.files.config_lines import add_line, added_lines
from dpip.base.pip.variables import network_variables
from dpip.client.setup import service, shell_files
from dpip.client.setup.record import SetupRecord
from dpip.client.setup.setup import read, write
from dpip.client.setup.shell_check import exported_in, starts_node_of, with_network_variables
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path


def save(home: Path, environ: Mapping[str, str]) -> None:
    """Make each later start of the node use the network variables in `environ`."""
    save_for_new_shells(home, environ)
    service.save_network(home, environ)
    if (record := SetupRecord.of(home)).files:
        with record.saved():
            record.keep_network_of(environ)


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
    script = shell_files.check_path("user", environ)
    if not Home(home).setup_record.is_file():
        return None
    # A user has only one such script, and it may start the node of another home (data directory).
    return script if starts_node_of(added_lines(read(script)), Home(home.absolute())) else None
