"""Tells users how to move a project to another release of one of its packages."""

from __future__ import annotations

import shlex
from pathlib import Path

from dpip.projects.lookup import project_tool
from dpip.tools import is_lock


def advice_to_upgrade(file: Path, package: str) -> str:
    """Return how to replace the release that a lock or requirements file pins.

    If the file's tool has a command for that, the advice ends with this command.
    """
    reader = project_tool(file)
    if not is_lock(file.name):
        return f"pin another release of {package}, and install it"
    if reader.upgrade_command is None or file.name != reader.tool.lock_name:
        return f"lock another release of {package}, and install it"
    # Without dpip, the tool may not know of a block, and may choose the same release again.
    advice = f"run `dpip run -- {reader.upgrade_command} {shlex.quote(package)}`"
    return advice if file.parent.resolve() == Path.cwd() else f"in {file.parent}, {advice}"
