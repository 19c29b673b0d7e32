"""Tells users how to move a project to another release of one of its packages."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from dpip.projects.lookup import project_tool
from dpip.simple.names import normalize
from dpip.tools import is_lock
from dpip.tools.files import PROJECT_FILE, array, read_toml, table


def advice_to_upgrade(file: Path, package: str, version: str | None = None) -> str:
    """Return how to replace the release that a lock or requirements file pins.

    If the file's tool has a command for that, the advice ends with this command.
    """
    reader = project_tool(file)
    if not is_lock(file.name):
        return f"pin another release of {package}, and install it"
    if reader.upgrade_command is None or file.name != reader.tool.lock_name:
        return f"lock another release of {package}, and install it"
    # Without dpip, the tool may not know of a block, and may choose the same release again.
    command = f"{reader.upgrade_command} {shlex.quote(package)}"
    if version and _is_lower_bound(file.with_name(PROJECT_FILE), package, version):
        # `add` writes such a bound. Unless there is a newer release, no upgrade can meet it.
        command = f"{reader.tool.name} add {shlex.quote(f'{package}!={version}')}"
    advice = f"run `dpip run -- {command}`"
    return advice if file.parent.resolve() == Path.cwd() else f"in {file.parent}, {advice}"


def _is_lower_bound(project: Path, package: str, version: str) -> bool:
    """Return whether the dependencies in a pyproject.toml allow nothing older than a release."""
    pattern = rf"\s*([\w.-]+)[\s(]*(?:>=|==|~=)\s*{re.escape(version)}\s*(?:[,)][^;]*)?"
    lines = array(table(read_toml(project), "project"), "dependencies")
    matches = (re.fullmatch(pattern, str(line)) for line in lines)
    return any(match and normalize(match[1]) == package for match in matches)
