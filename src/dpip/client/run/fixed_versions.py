"""Finds the projects for which a command would not have taken a newer release anyway.

During an outage the node offers only stored releases, and dpip warns if the index has a newer one.
For these projects, the command's result is the same as with the index, so no warning is due.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.files.text import text_of
from dpip.client.command.lock_files import LockText, packages_in
from dpip.projects.pins import pinned_projects
from dpip.tools import named_packages

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from dpip.client.command.command_files import ToolCommand


def fixed_projects(command: ToolCommand, locks_to_keep: Mapping[Path, str]) -> set[str]:
    """Return the projects that a finished command has pinned, or has left as they were locked.

    `locks_to_keep` has the texts of its lock files from before it ran, unless it was an upgrade.
    """
    # A script with inline metadata has dependencies of its own, also in the folder of a project.
    ignores_project = command.call.has("no-project") or bool(command.script_metadata())
    is_of_project = command.tool.uses_project(command) and not ignores_project
    fixed = pinned_projects(
        named_packages(command.argv).requirements,
        command.files.requirements,
        command.project_text("pyproject.toml") if is_of_project else "",
    )
    if is_of_project and command.tool.keeps_locked_versions(command):
        for path, before in locks_to_keep.items():
            if path.name == command.tool.lock_name:
                fixed |= _unchanged_projects(path, before)
    return fixed


def _unchanged_projects(lock: Path, before: str) -> set[str]:
    """Return the projects that have the same versions in a lock file as in its earlier text."""
    old, new = (
        {(package.name, package.version) for package in packages_in(LockText(lock.name, text))}
        for text in (before, text_of(lock))
    )
    return {name for name, _ in new} - {name for name, _ in old ^ new}
