"""The shell script with which the maker of a snapshot can try its file before carrying it."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.secrets.url_secrets import hide_secrets
from dpip.cli.text import printable
from dpip.features.prefetch.platforms import platform_of
from dpip.features.prefetch.reading.pythons import shown_path
from dpip.features.snapshots.arguments import is_file
from dpip.features.snapshots.updates import read_update
from dpip.projects.conda import is_environment_file
from dpip.projects.files import repository_of
from dpip.projects.lookup import tool_of
from dpip.projects.without_builds import working_directory
from dpip.tools.pip import PIP
from dpip.tools.uv import UV

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator, Sequence

    from dpip.features.prefetch.reading.needs import LocalProject
    from dpip.features.prefetch.report import TaskResult
    from dpip.tools import Tool


def how_to_try_file(installs: Sequence[TaskResult], args: argparse.Namespace) -> Iterator[str]:
    """Yield the lines that install the first project from nothing but the written file."""
    readable = [install.task for install in installs if install.has_known_dependencies]
    # Leave out the tasks that are no project: downloads of Python, and recorded commands.
    tasks = [task for task in readable if not (task.downloads or task.project.is_additions)]
    if not (tasks and args.output and args.output.is_file()):
        return
    task, project = tasks[0], tasks[0].project
    if is_environment_file(project.path):
        return  # Only conda installs from this file.
    tool = tool_of(project.path)
    lines = [*_setup_lines(tool), *_import_lines(args)]
    if (folder := _folder_in_copy(project)) != Path():
        lines.append(f"cd {shlex.quote(str(folder))}")
    lines.append(_install_line(project, tool))

    python = "Python" if tool is UV else "a new, active environment of Python"
    yield (
        "To try the file before you carry it, run this in a copy of the project, with"
        f" {python} {task.python} on {platform_of(task.target)}:"
    )
    yield "  ("
    yield from (f"    {printable(line)}" for line in lines)
    yield "  )"


def _setup_lines(tool: Tool) -> Iterator[str]:
    """Yield the lines that give dpip and a tool empty folders, and remove these in the end."""
    yield 'set -e; trial="$(mktemp -d)"'
    yield 'export DPIP_HOME="$trial/dpip" DPIP_OFFLINE=1 DPIP_PORT=0'
    variables = f'{tool.name.upper()}_CACHE_DIR="$trial/cache"'
    if tool is UV:
        # uv ignores the active environment, and a copy of the project may have a filled `.venv`.
        variables += ' UV_PROJECT_ENVIRONMENT="$trial/venv"'
    yield f"export {variables}"
    yield """trap 'dpip node stop; rm -rf "$trial"' EXIT"""


def _import_lines(args: argparse.Namespace) -> Iterator[str]:
    """Yield the lines that import the written file, after the earlier snapshot of `--since`."""
    use = "dpip snapshot use"
    if args.include_private:
        use += " --include-private"
    if args.since:
        # A CID names no file, and an update needs earlier ones. The user has to fill those in.
        if not is_file(args.since) or read_update(Path(args.since)):
            yield f"{use} EARLIER.car  # the whole snapshot, and each update since"
        if is_file(args.since):
            yield f"{use} {shlex.quote(str(Path(args.since).absolute()))}"
    yield f"{use} {shlex.quote(str(args.output.absolute()))}"


def _folder_in_copy(project: LocalProject) -> Path:
    """Return the folder in which a project is installed, as a path inside a copy of it."""
    folder = shown_path(working_directory(project.path).resolve())
    if folder.is_absolute():
        # An absolute path would lead out of the copy.
        return folder.relative_to(repository_of(folder, folder))
    return folder


def _install_line(project: LocalProject, tool: Tool) -> str:
    """Return the line that installs a project through dpip."""
    if project.requirement:
        command: tuple[str, ...] = ("pip", "install", hide_secrets(project.requirement))
    else:
        command = project.install_commands()[-1]  # The last one is the plainest.
    if tool is PIP:
        # `dpip install` replaces `pip install`, because the new environment may have no pip.
        return shlex.join(("dpip", *command[1:]))
    if tool is UV and project.path.name == tool.lock_name:
        # Otherwise uv would update an outdated lock file, and hide that it fails without a network.
        command = (*command, "--locked")
    return shlex.join(("dpip", "run", "--", *command))
