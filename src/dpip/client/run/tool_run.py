"""Runs a package tool through the node, dpip's caching server, and prints dpip's notes afterwards.

`dpip run` and pip's commands, such as `dpip install`, call `run_through_node`. The notes say where
the result may differ from a run without dpip (`proxy/report.py`), and why a command has failed.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.system.children import run
from dpip.client.command.command_files import ToolCommand, read_text
from dpip.client.proxy.blocked_pypi import mirror_hint
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.failure import (
    command_to_prefetch,
    failure_reason,
    ignored_trust_hint,
    offline_message,
)
from dpip.client.run.node_session import NodeSession
from dpip.client.run.tool_environment import open_node_session
from dpip.tools import CommandLine, lock_files_of
from dpip.tools.pip import without_cert_option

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
    may_skip_node: bool = False,
) -> int:
    """Run a command in an environment that uses the node; returns its exit code.

    If the command fails because of the node, a line with the reason is printed: pip says "no
    matching distribution" in any case. For errors see `open_node_session`.

    Args:
        command: The program and its arguments.
        fallback: The end of the warning that is printed if the command runs without a node.
        additions: What features add to the run.
        launch: Runs the command in place of `children.run`, and returns its exit code.
        variables: Additional environment variables for a command that uses the node.
        report: Receives the notes about the node's answers, for a caller that needs them.
        may_skip_node: Whether `launch` can do without a node that would be deleted afterwards.
    """
    parsed = ToolCommand(command, Path.cwd(), os.environ)
    tool_variables = parsed.tool.variables  # The tool gets these with and without the node.
    # With `--cert`, pip would not trust the proxy. So the option becomes a variable.
    arguments, cert_variables = without_cert_option(command)
    variables = {**(variables or {}), **cert_variables, **tool_variables}
    report = report or ProxyReport()
    start = launch or _run_behind_proxy
    locks_before = _lock_texts(parsed)
    with open_node_session(
        arguments, fallback_message, variables, report, additions, may_skip_node=may_skip_node
    ) as session:
        began = time.time()
        if session:
            code = start(arguments, session)
        else:
            # Without the node, the command runs as it was given, with any `--cert`.
            code = start(command, NodeSession({**os.environ, **tool_variables}))
    reason = ""
    if code != 0 and code not in _STOPPED and session and session.routing:
        report.offline_message = offline_message(began, parsed)
        reason = mirror_hint(report) or failure_reason(
            began, should_mention_offline=not report.offline_message
        )
        if (reason or report.refused_hosts) and (hint := ignored_trust_hint(parsed)):
            reason = f"{reason}; {hint}" if reason else hint
        if report.missing_commits:
            _print_missing_commits(parsed, report)
    # `report.followed_projects` has the projects with files from a snapshot or another published
    # index, for which the node makes up URLs. It leads to a warning that a lock file may now work
    # only through dpip. The warning is dropped in the three cases where that cannot have happened.
    if any(x.is_certain and x.is_alone and x.has("locked", "frozen") for x in parsed.calls):
        # With these options uv writes no lock file.
        # https://docs.astral.sh/uv/concepts/projects/sync/
        report.followed_projects.clear()
        report.is_locked = code == 0
    elif (
        report.followed_projects
        and locks_before is not None
        and _lock_texts(parsed) == locks_before
    ):
        # No lock file has changed.
        report.followed_projects.clear()
    elif not parsed.tool.lock_has_urls and not report.has_snapshots:
        # The tool's lock file has no URLs of files. With snapshots the warning stays: the lock file
        # names each package's index, and a snapshot answers for any index, so that may be wrong.
        report.followed_projects.clear()
    sys.stderr.writelines(f"dpip: {line}\n" for line in report.lines(reason))
    return code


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


def _lock_texts(command: CommandLine) -> list[str] | None:
    """Return the contents of all files into which a command may write URLs; None if unknown."""
    paths = lock_files_of(command)
    return None if paths is None else [*map(read_text, paths)]
