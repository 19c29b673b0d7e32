"""The list of all tools, and how one is found: by a command line, a file or a User-Agent."""

from __future__ import annotations

import os
from fnmatch import fnmatch
from functools import lru_cache
from typing import TYPE_CHECKING

from dpip.tools.files import PROJECT_FILE, read_toml, table
from dpip.tools.hatch import HATCH
from dpip.tools.model import CommandLine, Tool, UserAgent
from dpip.tools.pdm import PDM
from dpip.tools.pex import PEX
from dpip.tools.pip import PIP
from dpip.tools.pip_tools import PIP_COMPILE, PIP_SYNC
from dpip.tools.pipenv import PIPENV
from dpip.tools.pixi import PIXI
from dpip.tools.poetry import POETRY
from dpip.tools.programs import only_installs_hooks, program_at
from dpip.tools.uv import UV
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

TOOLS: tuple[Tool, ...] = (UV, POETRY, PDM, PIP, PIPENV, PIP_COMPILE, PIP_SYNC, PEX, HATCH, PIXI)
"""If a project has the lock files of several, the first counts."""
_UNKNOWN = Tool()
_BY_PROGRAM = {program: tool for tool in TOOLS for program in tool.programs}
_BY_AGENT = {agent: tool for tool in TOOLS for agent in tool.agents}


def package_tool(argv: Sequence[str]) -> Tool:
    """Return the tool that a command line starts. For other programs, `is_known` is false."""
    return _BY_PROGRAM.get(program_at(argv)[0], _UNKNOWN)


def command_line(argv: Sequence[str], folder: Path, environ: Mapping[str, str]) -> CommandLine:
    """Return a command line with its tool. `folder` is its working directory."""
    return CommandLine(argv, folder, environ, package_tool(argv))


def lock_files_of(command: CommandLine) -> list[Path] | None:
    """Return all files into which any command may write URLs; None if that is unknown."""
    if any(
        call.program in _BY_PROGRAM and call.argv != command.call.argv for call in command.calls
    ):
        return None  # It starts another tool, as `uvx poetry lock` does.
    if command.tool.is_known:
        return command.tool.lock_files(command)
    if only_installs_hooks(command.argv):
        return []
    # The command may also change the folder, so only "none" is certain.
    inner = unwrapped(command)
    return [] if inner.tool.is_known and inner.tool.lock_files(inner) == [] else None


def unwrapped(command: CommandLine) -> CommandLine:
    """Return `pip install six` for `timeout 60 pip install six`; any other command as it is."""
    call = command.call
    if command.tool.is_known or not (call.is_certain and call.is_alone):
        return command
    return command_line(call.argv, command.folder, command.environ)


@lru_cache(64)
def user_agent(header: str) -> UserAgent:
    """Return what a User-Agent header says about its client, which may be any program."""
    name, slash, _ = header.partition("/")
    if slash and name in _BY_AGENT:
        return _BY_AGENT[name].user_agent(header)
    return UserAgent(
        _UNKNOWN,
        is_mirror=header.startswith("bandersnatch"),
        appends_blindly=header.startswith("Wget"),
    )


def format_of(filename: str) -> str:
    """Return the format of a lock file by its name, such as "pylock.dev.toml"; "" if it is none."""
    return tool_of_lock(filename).lock_format


def is_lock(filename: str) -> bool:
    """Return whether a name without its folder is that of a lock file which dpip can read."""
    return bool(format_of(filename))


def tool_of_lock(filename: str) -> Tool:
    """Return the tool of a lock file that dpip can read. For other names, `is_known` is false."""
    tools = (tool for tool in TOOLS for each in tool.lock_patterns if fnmatch(filename, each))
    return next(tools, _UNKNOWN)


def tool_of_file(path: Path, *, is_script: bool = False) -> Tool:
    """Return the tool that installs a lock file, a project file, requirements or a script."""
    if (tool := tool_of_lock(path.name)).is_known:
        return tool
    if is_script:
        return UV
    if path.name != PROJECT_FILE:
        tools = (tool for tool in TOOLS if tool.install_command)
        return next((tool for tool in tools if tool.project_file == path.name), PIP)
    document = read_toml(path)
    if path.with_name("pdm.toml").exists():
        return PDM
    for tool in TOOLS:
        if tool.is_configured_in(document):
            return tool
    is_package = "build-system" in document or path.with_name("setup.py").exists()
    # Only the project's own files decide. Many who install a package with pip have uv too.
    return PIP if is_package and not _has_files_of_uv(path.absolute().parent) else UV


def _has_files_of_uv(folder: Path) -> bool:
    """Return whether a project, or its workspace, has settings or a lock file of uv."""
    root = workspace_root(folder) or folder
    if UV.name in table(read_toml(root / PROJECT_FILE), "tool"):
        return True
    return any(os.path.lexists(root / name) for name in ("uv.toml", UV.lock_name))


def tool_of_project(folder: Path) -> Tool:
    """Return the tool that installs the pyproject.toml in a folder."""
    document = read_toml(folder / PROJECT_FILE)
    for tool in (each for each in TOOLS if each is not UV and each.project_file == PROJECT_FILE):
        if tool.is_configured_in(document) or (folder / tool.lock_name).exists():
            return tool
    return tool_of_file(folder / PROJECT_FILE)
