"""Runs a package tool through the node, and prints dpip's notes afterwards.

`dpip run` and pip's commands, such as `dpip install`, call `run_through_node`. The notes say where
the result may differ from a run without dpip (`proxy/report.py`), and why a command has failed.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.files.text import text_of
from dpip.base.system.children import run
from dpip.client.command.command_files import ToolCommand
from dpip.client.proxy.blocked_pypi import mirror_hint
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.failure import (
    command_to_prefetch,
    failure_reason,
    ignored_trust_hint,
    offline_message,
)
from dpip.client.run.node_session import NodeSession, NodeUse
from dpip.client.run.tool_environment import open_node_session
from dpip.tools import TOOLS, CommandLine, lock_files_of
from dpip.tools.pip import without_cert_option
from dpip.tools.poetry import POETRY

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from dpip.client.run.tool_additions import ToolAdditions

_STOPPED = frozenset({129, 130, 143})
"""Exit codes after SIGHUP, SIGINT and SIGTERM: nobody waits for the reason of such a failure."""


def run_through_node(
    command: Sequence[str],
    fallback_message: str,
    additions: ToolAdditions,
    launch: Callable[[Sequence[str], NodeSession], int] | None = None,
    *,
    variables: Mapping[str, str] | None = None,
    report: ProxyReport | None = None,
    node_use: NodeUse = NodeUse.IF_POSSIBLE,
    meanwhile: Callable[[Sequence[str], Mapping[str, str]], None] | None = None,
) -> int:
    """Run a command in an environment that uses the node; returns its exit code.

    If the command fails because of the node, a line with the reason is printed: pip says "no
    matching distribution" in any case. For errors see `open_node_session`.

    Args:
        fallback_message: The end of the warning that is printed if the command runs without a node.
        launch: Runs the command in place of `children.run`, and returns its exit code.
        variables: Additional environment variables for a command that uses the node.
        report: Receives the notes about the node's answers, for a caller that needs them.
        node_use: How much `launch` depends on the node.
        meanwhile: Gets the command and its variables if a node has to start, while it does.
    """
    parsed = ToolCommand(command, Path.cwd(), os.environ)
    for tool in TOOLS:
        for path in tool.foreign_files(parsed):
            raise UsageError(
                f"{tool.name} would obey {path}, which another user has put into a folder that all"
                " can write",
                hint=f"move the project out of {path.parent}, or have that file removed",
            )
    tool_variables = parsed.tool.variables  # The tool gets these with and without the node.
    # With `--cert`, pip would not trust the proxy. So the option becomes a variable.
    arguments, cert_variables = without_cert_option(command)
    variables = {**(variables or {}), **cert_variables, **tool_variables}
    report = report or ProxyReport()
    start = launch or _run_behind_proxy
    locks_before = _lock_texts(parsed)
    with open_node_session(
        arguments,
        fallback_message,
        variables,
        report,
        additions,
        node_use=node_use,
        meanwhile=meanwhile,
    ) as session:
        began = time.time()
        if session and not session.routing and any(x.has("isolated") for x in parsed.calls):
            # pip then ignores the variable, and there is no proxy that would obey it.
            code = start(command, session)
        elif session:
            code = start(arguments, session)
        else:
            # Without the node, the command runs as it was given, with any `--cert`.
            code = start(command, NodeSession({**os.environ, **tool_variables}))
    reason = ""
    if code != 0 and code not in _STOPPED and session and session.routing:
        report.offline_message = offline_message(began, parsed)
        reason = mirror_hint(report) or failure_reason(
            began, parsed, should_mention_offline=not report.offline_message
        )
        if (reason or report.refused_hosts) and (hint := ignored_trust_hint(parsed)):
            reason = f"{reason}; {hint}" if reason else hint
        if report.missing_commits:
            _print_missing_commits(parsed, report)
    report.is_locked = code == 0 and (
        _only_follows_lock(parsed) or _has_installed_lock(parsed, locks_before)
    )
    report.is_verbose |= parsed.call.has("verbose")
    # These projects have files from a snapshot or another published index, for which the node makes
    # up URLs. They lead to a warning that a lock file may now work only through dpip.
    if report.followed_projects and not _may_have_written_urls(parsed, locks_before, report):
        report.followed_projects.clear()
    sys.stderr.writelines(f"dpip: {line}\n" for line in report.lines(reason))
    return code


def _only_follows_lock(command: CommandLine) -> bool:
    """Return whether a command chooses no versions, and so writes no lock file either.

    https://docs.astral.sh/uv/concepts/projects/sync/
    """
    calls = command.calls_of(*TOOLS)
    # `uv run --frozen` still resolves what `--with` names, and may start another package tool.
    if len(calls) != 1 or calls[0].has("with", "with-editable", "with-requirements"):
        return False
    return calls[0].is_certain and calls[0].is_alone and calls[0].has("locked", "frozen")


def _has_installed_lock(command: CommandLine, locks_before: dict[Path, str] | None) -> bool:
    """Return whether a command such as `uv sync` has installed a lock file that is unchanged."""
    calls = command.calls_of(*TOOLS)
    if len(calls) != 1 or _is_upgrade(command) or not locks_before:
        return False
    is_install = command.tool.project_file and calls[0].subcommand in {"sync", "install"}
    return bool(is_install and any(locks_before.values())) and _lock_texts(command) == locks_before


def _is_upgrade(command: CommandLine) -> bool:
    """Return whether a command asks for newer releases than those in its lock file."""
    return any(
        call.subcommand == "upgrade" or call.has("upgrade", "upgrade-package", "upgrade-group")
        for call in command.calls_of(*TOOLS)
    )


def _may_have_written_urls(
    command: CommandLine, locks_before: dict[Path, str] | None, report: ProxyReport
) -> bool:
    if _only_follows_lock(command):
        return False
    if locks_before is not None and _lock_texts(command) == locks_before:
        return False
    # A lock file without the URLs of files still names each package's index. A snapshot answers for
    # any index, so that may be wrong.
    # poetry.lock has no URLs of files.
    return command.tool is not POETRY or report.has_snapshots


def _print_missing_commits(command: ToolCommand, report: ProxyReport) -> None:
    """Tell the user which git dependencies the node lacks, and how to store them."""
    from dpip.client.git.redirects import missing_dependency_messages  # noqa: PLC0415 - rarely needed

    advice = "`dpip prefetch` or `dpip snapshot create`"
    if command_line := command_to_prefetch(command):
        advice = f"`dpip prefetch -- {command_line}`, before any `dpip snapshot create`,"
    lines = missing_dependency_messages(report, f"run {advice} on a connected machine")
    sys.stderr.writelines(f"dpip: {line}\n" for line in lines)


def _run_behind_proxy(argv: Sequence[str], session: NodeSession) -> int:
    return run(argv, session.environ_for_tools())


def _lock_texts(command: CommandLine) -> dict[Path, str] | None:
    """Return the contents of all files into which a command may write URLs; None if unknown."""
    paths = lock_files_of(command)
    return None if paths is None else {path: text_of(path) for path in paths}
