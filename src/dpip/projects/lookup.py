"""Lists the tools whose projects or indexes dpip reads, and finds the tool that installs a file."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.projects.pdm import PDM_PROJECTS
from dpip.projects.pip import PIP_PROJECTS
from dpip.projects.pipenv import PIPENV_PROJECTS
from dpip.projects.pixi import PIXI_PROJECTS
from dpip.projects.poetry import POETRY_PROJECTS
from dpip.projects.uv import UV_PROJECTS, is_script
from dpip.tools import tool_of_lock
from dpip.tools.files import (
    PROJECT_FILE,
    read_toml,
    table,
)
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.projects.model import (
        ProjectTool,
    )
    from dpip.tools import Tool


PROJECT_TOOLS: tuple[ProjectTool, ...] = (
    UV_PROJECTS,
    POETRY_PROJECTS,
    PDM_PROJECTS,
    PIP_PROJECTS,
    PIPENV_PROJECTS,
    PIXI_PROJECTS,
)
"""All these tools. If a project has the lock files of several, the first counts."""
BY_NAME = {reader.tool.name: reader for reader in PROJECT_TOOLS}
WITH_PYPROJECT = [reader for reader in PROJECT_TOOLS if reader.tool.project_file == PROJECT_FILE]


def project_tool(path: Path) -> ProjectTool:
    """Return the tool that installs a lock file, a project file, requirements or a script."""
    if (tool := tool_of_lock(path.name)).is_known:
        return BY_NAME[tool.name]
    if path.name == PIPENV_PROJECTS.tool.project_file:
        return PIPENV_PROJECTS
    if path.name != PROJECT_FILE:
        return UV_PROJECTS if is_script(path) else PIP_PROJECTS
    folder, document = path.absolute().parent, read_toml(path)
    for reader in WITH_PYPROJECT:
        if os.path.lexists(folder / reader.tool.lock_name):
            return reader
    configured = [reader for reader in WITH_PYPROJECT if reader.is_configured_in(folder, document)]
    if configured:
        # A table that another tool has left behind must not send private names to PyPI.
        for reader in (*configured, UV_PROJECTS):
            if reader.has_indexes_in(folder, document):
                return reader
        return configured[0]
    is_package = "build-system" in document or path.with_name("setup.py").exists()
    # Only the project's own files decide. Many who install a package with pip have uv too.
    return PIP_PROJECTS if is_package and not _has_files_of_uv(folder) else UV_PROJECTS


def check_tool_is_certain(path: Path) -> None:
    """Raise UsageError if a project has indexes of several tools, and no lock file tells whose."""
    folder, document = path.parent, read_toml(path)
    if any(os.path.lexists(folder / reader.tool.lock_name) for reader in WITH_PYPROJECT):
        return
    readers = [reader for reader in WITH_PYPROJECT if reader.has_indexes_in(folder, document)]
    if len(readers) < 2:
        return
    # If all have the same single index, it does not matter which tool installs the project.
    urls = {index.url for reader in readers for index in reader.indexes(path, os.environ).declared}
    if len(urls) > 1:
        tools = [reader.tool.name for reader in readers]
        raise UsageError(
            f"{path} has indexes for {' and '.join(tools)}, and no lock file shows which count;"
            f" lock it with your tool, as with `{tools[0]} lock`, or remove the other indexes"
        )


def tool_of(path: Path) -> Tool:
    """Return the tool that installs a file, as the `Tool` that describes its programs."""
    return project_tool(path).tool


def names_no_tool(path: Path) -> bool:
    """Return whether a pyproject.toml has no lock file and no settings of uv, poetry or pdm."""
    return tool_of(path) in {PIP_PROJECTS.tool, UV_PROJECTS.tool} and not _has_files_of_uv(
        path.absolute().parent
    )


def _has_files_of_uv(folder: Path) -> bool:
    """Return whether a project, or its workspace, has settings or a lock file of uv."""
    root = workspace_root(folder) or folder
    if "uv" in table(read_toml(root / PROJECT_FILE), "tool"):
        return True
    return any(os.path.lexists(root / name) for name in ("uv.toml", "uv.lock"))
