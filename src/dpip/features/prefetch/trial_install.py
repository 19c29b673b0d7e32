"""Asks a project's own tool what an install needs: `dpip prefetch --build`.

The tool installs a copy of the project twice, each time into a new environment with an empty cache.
In the first run the node keeps what the tool fetches. In the second the tool's proxy is a port on
which nobody listens. The node connects as the tool would, so for this command all other machines
are down, as on a train, while other commands go on using the same node.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError, NotRunning, UsageError
from dpip.base.http.pip_config import environment_python
from dpip.base.safe_path import with_safe_path
from dpip.base.system.places import PYTHON
from dpip.base.system.programs import find_program
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.tool_environment import environment_through_node
from dpip.features.prefetch.conda import is_environment_file
from dpip.features.prefetch.project_pythons import ENVIRONMENT
from dpip.features.prefetch.project_tools import install_commands, working_directory
from dpip.features.prefetch.projects import is_readable
from dpip.resolver.inputs import ProjectFolder
from dpip.resolver.project_files import ProjectFiles, repository_of
from dpip.tools import package_tool

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from dpip.client.run.tool_additions import ToolAdditions
    from dpip.features.prefetch.projects import InstallTask

MAX_COPY = 2 * 2**30
"""Bytes of a repository that are copied, without the objects of git."""
MAX_REASON = 300
_NOT_COPIED = frozenset({"node_modules", "__pycache__", ".tox", ".nox", ".pdm-python"})
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy")
_ERROR = re.compile(r"(?i)^\W*(?:\w*error\b|failed\b|unable\b)|\[\w+Error\]")


class Trial(msgspec.Struct, frozen=True):
    """How a trial has ended."""

    command: str = ""
    """The command that has succeeded with the network, if any."""
    failure: str = ""
    """Empty if it has also succeeded without."""
    files: tuple[str, ...] = ()
    """The names of the archives that it has fetched then."""


def try_install(task: InstallTask, python: Path | None, additions: ToolAdditions) -> Trial:
    """Install a project with and without the network. This runs its code, in a copy."""
    if python is None:
        return Trial(failure=f"Python {task.python} is not installed")
    if is_environment_file(task.project.path):
        return Trial(failure="--build does not run conda; use `dpip prefetch -- COMMAND`")
    failure = ""
    try:
        for command in install_commands(task.project.path, task.needs.extras):
            shown, online = " ".join(command), ProxyReport()
            if error := _install(task, command, python, {}, online, additions=additions):
                failure = f"`{shown}` fails even with the network: {error}"
                continue
            offline = ProxyReport()
            with _without_network() as variables:
                error = _install(task, command, python, variables, offline, additions=additions)
            # Hosts on this machine are never reached through a proxy, so they have answered again.
            outside = offline.passed_through | offline.unseen
            if not (error or outside):
                return Trial(shown, files=tuple(sorted(offline.archives)))
            if hosts := sorted(outside | online.passed_through | online.unseen):
                error = f"the node does not keep what comes from {', '.join(hosts)}"
            return Trial(shown, f"`{shown}` fails without the network: {error}")
    except DpipError as error:
        failure = error.message
    except OSError as error:
        failure = f"cannot install a copy: {str(error)[:MAX_REASON]}"
    return Trial(failure=failure)


@contextlib.contextmanager
def _without_network() -> Iterator[dict[str, str]]:
    """Yield the variables with which every connection is refused."""
    with socket.socket() as closed:
        # Bound, so that no other program gets the port.
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        yield {
            **dict.fromkeys((*_PROXIES, "PIP_PROXY"), url),
            **dict.fromkeys(("NO_PROXY", "no_proxy"), ""),
            **dict.fromkeys(("PIP_RETRIES", "UV_HTTP_RETRIES"), "0"),
            # ssh would ignore the proxy.
            "GIT_ALLOW_PROTOCOL": "file",
        }


def _install(
    task: InstallTask,
    command: Sequence[str],
    python: Path,
    variables: Mapping[str, str],
    report: ProxyReport,
    *,
    additions: ToolAdditions,
) -> str:
    """Run a command in a new copy of a project; return its error, or "" if it succeeds."""
    tool, *arguments = command
    is_module = package_tool(command).runs_as_module
    program = str(environment_python({})) if is_module else find_program(tool)
    if program is None:
        raise UsageError(f"{tool} is not on PATH")
    with tempfile.TemporaryDirectory(prefix="dpip-build-", ignore_cleanup_errors=True) as name:
        work = Path(name).resolve()
        folder, environment = _copy(task, work / "copy"), work / "environment"
        create = (str(python), "-I", "-m", "venv", "--without-pip", str(environment))
        if error := _run(create, work, os.environ):
            raise UsageError(f"cannot create an environment with {python}: {error}")
        inner = str(environment.joinpath(*PYTHON))
        own = [program, *(("-m", tool, "--python", inner) if is_module else ()), *arguments]
        variables = {**_isolating(environment, work / "cache"), **variables}
        otherwise = "the project is not installed"
        with (
            contextlib.chdir(folder),
            environment_through_node(own, otherwise, variables, report, additions) as environ,
        ):
            if environ is None:
                raise NotRunning(f"{tool} cannot use the node")
            return _run(with_safe_path(*own) if is_module else own, folder, environ)


def _isolating(environment: Path, cache: Path) -> dict[str, str]:
    """Return the variables with which tools install into an environment, with an empty cache."""
    tools = ("PIP", "UV", "POETRY", "PDM", "PIPENV")
    return {
        **{f"{tool}_CACHE_DIR": str(cache / tool.lower()) for tool in tools},
        **dict.fromkeys(("VIRTUAL_ENV", "UV_PROJECT_ENVIRONMENT"), str(environment)),
        **dict.fromkeys(("UV_PYTHON", "PDM_PYTHON"), str(environment.joinpath(*PYTHON))),
        "CONDA_DEFAULT_ENV": "",
        "PDM_CHECK_UPDATE": "0",
        "PDM_LOG_DIR": str(cache),
        "PIPENV_IGNORE_VIRTUALENVS": "0",
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        # Nothing is imported from this environment.
        "PIP_COMPILE": "0",
        "UV_COMPILE_BYTECODE": "0",
        # The copy of a worktree still belongs to the user's repository.
        "GIT_OPTIONAL_LOCKS": "0",
        "NO_COLOR": "1",
    }


def _run(command: Sequence[str | Path], folder: Path, environ: Mapping[str, str]) -> str:
    """Run a command; return the line that says why it has failed, or ""."""
    with tempfile.TemporaryFile() as log:
        code = subprocess.call(
            command, cwd=folder, env=environ, stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
        if code == 0:
            return ""
        log.seek(max(0, log.tell() - 2**16))
        lines = [line.strip() for line in log.read().decode("utf-8", "replace").splitlines()]
    lines = [line for line in lines if line] or [f"exit code {code}"]
    return next(filter(_ERROR.search, reversed(lines)), lines[-1])[:MAX_REASON]


def _copy(task: InstallTask, target: Path) -> Path:
    """Copy the repository of a project; return the folder in which to install.

    Paths may lead to other folders of the repository, and versions may come from its tags.
    """
    folder = working_directory(task.project.path).resolve()
    around = [ProjectFolder(folder, ProjectFiles()).root.folder, *task.needs.built]
    top = Path(os.path.commonpath([repository_of(folder, folder), *map(Path.resolve, around)]))
    if Path.home().resolve().is_relative_to(top):
        raise UsageError(f"the project would have to be copied with all of {top}")
    size = 0

    def ignored(parent: str, names: list[str]) -> set[str]:
        paths = (Path(parent, name) for name in names)
        return {
            path.name
            for path in paths
            if path.name in _NOT_COPIED
            or path == target.parent
            or os.path.isfile(path / ENVIRONMENT)  # noqa: PTH113 - this raises nothing
            or not (path.is_symlink() or _can_be_copied(path))
        }

    def copy_file(source: str, copy: str) -> None:
        nonlocal size
        if Path(source).is_relative_to(top / ".git" / "objects"):
            # git never changes them.
            with contextlib.suppress(OSError):
                os.link(source, copy)
                return
        else:
            size += Path(source).stat().st_size
        if size > MAX_COPY:
            raise UsageError(f"{top} is too large to be copied")
        shutil.copy2(source, copy)

    copied = target / top.name
    shutil.copytree(top, copied, symlinks=True, ignore=ignored, copy_function=copy_file)
    return copied / folder.relative_to(top)


def _can_be_copied(path: Path) -> bool:
    return is_readable(path) and (path.is_dir() or path.is_file())
