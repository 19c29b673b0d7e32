"""Finds the file that pins a bad release for a command, to tell the user how to replace it."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from dpip.base.files.text import text_of
from dpip.client.command.lock_files import LockText, packages_in
from dpip.ipc.admin import ANOTHER_VERSION
from dpip.projects.upgrades import advice_to_upgrade
from dpip.tools import TOOLS
from dpip.tools.files import nearest

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.tools import CommandLine


def hint_for_project(command: CommandLine, package: str, hint: str) -> str:
    """Return the node's hint about a package, or a better one if the command's project locks it.

    The node knows no project, so where another release would help, its hint has `ANOTHER_VERSION`.
    """
    locked = _lock_with(command, package) if ANOTHER_VERSION in hint else None
    if locked is None:
        return hint
    lock, version = locked
    advice = advice_to_upgrade(lock, package, version)
    if advice.command == shlex.join(command.argv):
        # That advice has just failed.
        return f"change the project's requirements, so that they allow another release of {package}"
    return advice.text


def _lock_with(command: CommandLine, package: str) -> tuple[Path, str | None] | None:
    """Return the lock file of a command's project that has a package, and the version there."""
    if not command.uses_project:
        return None
    for tool in [command.tool] if command.tool.is_known else TOOLS:
        has_locks = tool.project_file and tool.lock_format
        if has_locks and (lock := nearest(tool.lock_name, command.project)):
            for entry in packages_in(LockText(lock.name, text_of(lock))):
                if entry.name == package:
                    return lock, entry.version
    return None
