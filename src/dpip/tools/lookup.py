"""The list of all tools, and how one is found: by a command line, a file or a User-Agent."""

from __future__ import annotations

from fnmatch import fnmatch
from functools import lru_cache
from typing import TYPE_CHECKING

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
