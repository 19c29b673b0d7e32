"""Run a package tool through the node, and tell the user afterwards what its proxy has seen."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.client.command_files import LOCK_OF_TOOL, ToolCommand
from dpip.client.environment import run
from dpip.client.failure import failure_reason, missing_offline
from dpip.client.processes import package_tool
from dpip.client.proxy_report import ProxyReport
from dpip.client.tool_environment import environment_through_node
from dpip.client.tool_settings import (
    without_cert_option,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from dpip.client.tool_additions import ToolAdditions

_STOPPED = frozenset({129, 130, 143})
"""Exit codes after SIGHUP, SIGINT and SIGTERM: nobody waits for the reason of such a failure."""


def run_through_node(
    command: Sequence[str],
    fallback: str,
    additions: ToolAdditions,
    launch: Callable[[Sequence[str], Mapping[str, str]], int] | None = None,
) -> int:
    """Run a command in an environment that uses the node; returns its exit code.

    For `fallback` and errors see `environment_through_node`. If the command fails because of the
    node, a line with the reason is printed: pip says "no matching distribution" in any case.
    `launch` runs the command with its variables, in place of `environment.run`.
    """
    program = Path(command[0]).stem
    # pipenv asks through pip, but writes a lock file, which must not get the node's own links. The
    # node looks for this mark in the User-Agent (`node/relay/host_links.py`).
    marks = {"PIP_USER_AGENT_USER_DATA": "pipenv"} if program == "pipenv" else {}
    arguments = command
    variables: dict[str, str] = {}
    if _is_pip(command) and program != "uv":
        # With `--cert company.pem`, pip would trust only that file, and so not the proxy. As a
        # variable, the file can be replaced by one that has both. `uv pip` reads no PIP_CERT.
        # https://pip.pypa.io/en/latest/topics/https-certificates/
        arguments, variables = without_cert_option(command)
    report = ProxyReport()
    start = launch or run
    lock_before = _own_lock(command)
    with environment_through_node(arguments, fallback, variables, report, additions) as environ:
        began = time.time()
        if environ:
            code = start(arguments, {**environ, **marks})
        else:
            # Without the node, the command runs as it was given, with any `--cert`.
            code = start(command, {**os.environ, **marks})
    reason = ""
    if code != 0 and code not in _STOPPED and environ:
        report.missing = missing_offline(began)
        reason = failure_reason(began, says_offline=not report.missing)
        if report.missing_commits:
            from dpip.client.git.redirects import missing_lines  # noqa: PLC0415 - rarely needed

            sys.stderr.writelines(f"dpip: {line}\n" for line in missing_lines(report))
    if "--locked" in command or "--frozen" in command:
        # The note about followed indexes is a warning about the lock file, and uv has written none.
        # https://docs.astral.sh/uv/concepts/projects/sync/
        report.followed.clear()
        report.is_locked = code == 0
    elif report.followed and lock_before and _own_lock(command) == lock_before:
        report.followed.clear()
    elif package_tool(command) == "poetry" and not report.has_snapshots:
        # poetry.lock has no URLs of files. It does name the index of each package, and a snapshot
        # answers for whichever index is asked first.
        report.followed.clear()
    elif _only_installs(command) or (code != 0 and _locks_only_on_success(command)):
        report.followed.clear()
    sys.stderr.writelines(f"dpip: {line}\n" for line in report.lines(reason))
    return code


def _own_lock(command: Sequence[str]) -> str:
    """Return the text of the lock that a command of poetry, pdm or pipenv may write, or ""."""
    tool = ToolCommand(command, Path.cwd(), os.environ)
    name = LOCK_OF_TOOL.get(tool.tool or "")
    # pdm can be told to write another file.
    if name is None or tool.values("-L", "--lockfile") or os.environ.get("PDM_LOCKFILE"):
        return ""
    return tool.project_text(name)


def _is_pip(command: Sequence[str]) -> bool:
    """Return whether a command looks like `pip …`, `python -m pip …` or `uv pip …`."""
    return any(Path(arg).stem in {"pip", "pip3"} for arg in command[:3])


def _only_installs(command: Sequence[str]) -> bool:
    """Return whether a command is known to write down no URLs of files."""
    if package_tool(command) == "pdm" and "sync" in command:
        return True
    is_pip = _is_pip(command) or package_tool(command) == "pip"
    has_report = any(arg.startswith("--report") for arg in command)
    return is_pip and not has_report and not {"install", "sync", "download"}.isdisjoint(command)


def _locks_only_on_success(command: Sequence[str]) -> bool:
    """Return whether a command is `uv add` or `uv lock`, which change nothing if they fail.

    `uv sync` and `uv run` are not among them: they may write the lock file, and fail afterwards.
    """
    is_uv = Path(command[0]).stem == "uv"
    return is_uv and "run" not in command and not {"add", "lock"}.isdisjoint(command)
