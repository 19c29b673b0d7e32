"""Tells users how to move a project to another release of one of its packages."""

from __future__ import annotations

import re
import shlex
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.projects.lookup import project_tool
from dpip.tools import is_lock

if TYPE_CHECKING:
    from dpip.projects.declared import Declared

_LOWER_BOUND = r"(?:^|,)[\s(]*(?:>=|={1,3}|~=?|\^)?\s*(\d[\w.!+]*?)(?:\.\*)?[\s)]*(?=,|$)"
"""A clause that admits nothing older than its version. poetry also has `^`, `~` and no operator."""
_ADD_OPTIONS = {
    "uv": (("--group",), ("--optional",)),
    "poetry": (("--group",), ("--optional",)),
    "pdm": (("--dev", "--group"), ("--group",)),
}
"""The options of each tool's `add` before the name of a group, and before that of an extra."""


def advice_to_upgrade(file: Path, package: str, version: str | None = None) -> str:
    """Return how to replace the release that a lock or requirements file pins.

    If the file's tool has a command for that, the advice ends with this command.
    """
    # Each command that starts a tool imports this module, and hardly any needs advice.
    from dpip.projects.declared import declared_for  # noqa: PLC0415

    reader = project_tool(file)
    if not is_lock(file.name):
        return f"pin another release of {package}, and install it"
    if reader.upgrade_command is None or file.name != reader.tool.lock_name:
        return f"lock another release of {package}, and install it"
    # Without dpip, the tool may not know of a block, and may choose the same release again.
    advice = f"run `dpip run -- {reader.upgrade_command} {shlex.quote(package)}`"
    declared = [dependency for dependency in declared_for(file) if dependency.name == package]
    # `add` writes such a bound. Unless there is a newer release, no upgrade can meet it.
    if version and any(_allows_nothing_older(dependency, version) for dependency in declared):
        tool = reader.tool
        if len(declared) == 1 and declared[0].is_plain and tool.name in _ADD_OPTIONS:
            advice = f"run `dpip run -- {_add_command(tool.name, declared[0], version)}`"
        else:
            advice = f"allow another release of {package} in {tool.project_file}, then {advice}"
    return advice if file.parent.resolve() == Path.cwd() else f"in {file.parent}, {advice}"


def _allows_nothing_older(dependency: Declared, version: str) -> bool:
    from packaging.version import InvalidVersion, Version  # noqa: PLC0415 - slow, rarely needed

    with suppress(InvalidVersion):
        locked = Version(Version(version).public)
        bounds = re.findall(_LOWER_BOUND, dependency.specifier)
        return any(Version(bound) >= locked for bound in bounds)
    return False


def _add_command(tool: str, dependency: Declared, version: str) -> str:
    """Return the command that replaces a requirement by one for any other version."""
    for_group, for_extra = _ADD_OPTIONS[tool]
    words = [tool, "add"]
    if dependency.member:
        words += ["--package", dependency.member]
    if dependency.group:
        words += [*for_group, dependency.group]
    if dependency.extra:
        words += [*for_extra, dependency.extra]
    return shlex.join([*words, f"{dependency.name}{dependency.extras}!={version}"])
