"""Takes back what `dpip setup` has changed, as its record lists it (`record.py`)."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
from pathlib import Path
from urllib.parse import urlsplit

from dpip import settings
from dpip.base.errors import (
    DpipError,
    UsageError,
)
from dpip.base.files.config_lines import restore
from dpip.base.http.own_urls import SETUP_PREFIX
from dpip.client.command import uv_caches
from dpip.client.node import control, on_demand
from dpip.client.settings_file import change
from dpip.client.setup import service, setup, shell_files
from dpip.client.setup.record import SetupRecord
from dpip.client.setup.setup import read, write
from dpip.home import Home
from dpip.ipc.admin import Admin


class UndoIncomplete(DpipError):
    """A configuration file still leads to the node, in a line that dpip cannot take back."""

    slug = "undo-incomplete"
    default_hint = "delete or correct that line, and run the command again"


def undo(home: Path, record: SetupRecord, names: list[str]) -> None:
    """Restore files. With the last one, also take back the service and the settings of the home.

    Raises UndoIncomplete. The node then keeps its port, so that the tools go on working.
    """
    with record.saved():
        remaining = [line for name in names for line in _restore(record, name)]
        if remaining:
            raise UndoIncomplete(f"the node's address is still in {'; '.join(remaining)}")
        if "user" not in record.files.values():
            record.is_for_team = record.needs_token = record.can_tell_users = False
        if record.files:
            return  # The other scope still uses the node.
        _restore_home(home, record)
    _stop_or_restart_node(home, record)


def _restore_home(home: Path, record: SetupRecord) -> None:
    if record.has_installed_service:
        service.uninstall(home)
    uv_caches.forget_caches(home)
    for folder in reversed(record.created):
        with contextlib.suppress(OSError):
            Path(folder).rmdir()
    configured = settings.from_file(Home(home).config)
    for name, (before, value) in record.settings.items():
        if name == "port" and before is None and on_demand.is_known_to_others(home):
            continue  # Invitations, followers or a reverse proxy name the port that it has now.
        # The user may have changed the setting since.
        if configured.get(name) == value:
            change(home, name, None if before is None else str(before))
    record.created, record.settings, record.node, record.port = [], {}, "", 0


def _stop_or_restart_node(home: Path, record: SetupRecord) -> None:
    if Admin.find(home) is None:
        return
    is_still_needed = service.is_installed(home) or on_demand.serves_others(home)
    if record.has_started_node and not is_still_needed:
        # As before the setup, the next install starts one.
        control.stop(home)
        return
    # The node would go on with the index that was just taken back.
    with contextlib.suppress(control.NotRestartable):
        service.restart(home)


def _restore(record: SetupRecord, name: str) -> list[str]:
    """Take back the changes of a file, and delete it if `dpip setup` has written all of it.

    Returns the lines that still lead to the node, as in "pip.conf, line 3". The file then stays in
    the record.
    """
    path, remaining = Path(name), []
    if path.is_file():
        text = record.original_text(path)
        remaining = [f"{path}, line {number}" for number in _lines_with_node(text, record.node)]
        if text.strip() or name not in record.created:
            write(path, text)
        else:
            path.unlink()
    if path.name == shell_files.CHECK_NAME:
        path.with_name(shell_files.LAST_SHELL_NAME).unlink(missing_ok=True)
    if not remaining:
        record.forget(name)
    return remaining


def _lines_with_node(text: str, node_url: str) -> list[int]:
    """Return the numbers of the lines that lead to a node; without its URL, to any on loopback."""
    address = r"(127\.0\.0\.1|localhost|\[::1\]):\d+"
    if node_url:
        # Only the port counts: the user may have given the host another name, such as localhost.
        address = f":{urlsplit(node_url).port}"
    return [
        number
        for number, line in enumerate(text.splitlines(), 1)
        if re.search(f"{address}{SETUP_PREFIX}/", line) and not line.lstrip().startswith(("#", ";"))
    ]


def add_unrecorded_files(home: Path, record: SetupRecord, scope: str) -> None:
    """Find dpip's changes in the files themselves, if the record knows of none in a scope.

    The user may have deleted the data directory, and the record with it, before `--undo`. Raises
    UsageError if there is nothing else to undo, and the changes are those of another one.
    """
    if scope in record.files.values() or (record.files and _other_home(home, scope)):
        return
    refuse_other_home(home, scope)
    for path in setup.files_of_scope(scope, os.environ):
        text = read(path)
        if text != restore(text) or _lines_with_node(text, node_url=""):
            record.files[str(path)] = scope
            if path.name in {shell_files.SCRIPT_NAME, shell_files.CHECK_NAME}:
                record.created.append(str(path))


def refuse_other_home(home: Path, scope: str) -> None:
    """Raise UsageError if the tools of a scope are set up for another data directory."""
    # Each of the two would take the other's lines for the user's.
    if other := _other_home(home, scope):
        raise UsageError(
            f"the tools are set up for the data directory {other}, and not for {home}",
            hint=f"to undo that, run `dpip setup --undo --home {shlex.quote(str(other))}`",
        )


def _other_home(home: Path, scope: str) -> Path | None:
    """Return the data directory for which the tools are set up, unless that is this one."""
    found = setup.home_of_shells(scope, os.environ)
    if found is None or found.resolve() == Home(home).shared.root.resolve():
        return None
    return found if scope in SetupRecord.of(found).files.values() else None
