"""Run a package tool through the node, and tell the user afterwards what has been noted."""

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
from dpip.client.run.failure import command_to_prefetch, failure_reason, missing_offline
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
    fallback: str,
    additions: ToolAdditions,
    launch: Callable[[Sequence[str], NodeSession], int] | None = None,
    *,
    variables: Mapping[str, str] | None = None,
    report: ProxyReport | None = None,
) -> int:
    """Run a command in an environment that uses the node; returns its exit code.

    For `fallback` and errors see `open_node_session`. If the command fails because of the
    node, a line with the reason is printed: pip says "no matching distribution" in any case.
    `launch` runs the command in place of `children.run`. It gets the command and its `NodeSession`,
    whose variables include `variables`. A `report` that is given has afterwards what the node has
    answered.
    """
    parsed = ToolCommand(command, Path.cwd(), os.environ)
    marks = parsed.tool.variables
    arguments, of_options = without_cert_option(command)
    variables, report = {**(variables or {}), **of_options, **marks}, report or ProxyReport()
    start = launch or _run_behind_proxy
    locks_before = _lock_texts(parsed)
    with open_node_session(arguments, fallback, variables, report, additions) as session:
        began = time.time()
        # Without the node, the command runs as it was given, with any `--cert`.
        given = arguments if session else command
        code = start(given, session or NodeSession({**os.environ, **marks}))
    reason = ""
    if code != 0 and code not in _STOPPED and session:
        report.missing = missing_offline(began, parsed)
        reason = mirror_hint(report) or failure_reason(began, says_offline=not report.missing)
        if report.missing_commits:
            from dpip.client.git.redirects import missing_lines  # noqa: PLC0415 - rarely needed

            advice = "`dpip prefetch` or `dpip snapshot create`"
            if program := command_to_prefetch(parsed):
                advice = f"`dpip prefetch -- {program}`, before any `dpip snapshot create`,"
            lines = missing_lines(report, f"run {advice} on a connected machine")
            sys.stderr.writelines(f"dpip: {line}\n" for line in lines)
    if "--locked" in command or "--frozen" in command:
        # The note about followed indexes is a warning about the lock file, and uv has written none.
        # https://docs.astral.sh/uv/concepts/projects/sync/
        report.followed.clear()
        report.is_locked = code == 0
    elif report.followed and locks_before is not None and _lock_texts(parsed) == locks_before:
        report.followed.clear()
    elif not parsed.tool.lock_has_urls and not report.has_snapshots:
        # Such a lock file does name the index of each package, and a snapshot answers for whichever
        # index is asked first.
        report.followed.clear()
    sys.stderr.writelines(f"dpip: {line}\n" for line in report.lines(reason))
    return code


def _run_behind_proxy(argv: Sequence[str], session: NodeSession) -> int:
    return run(argv, session.environ_for_tools())


def _lock_texts(command: CommandLine) -> list[str] | None:
    """Return the contents of all files into which a command may write URLs; None if unknown."""
    paths = lock_files_of(command)
    return None if paths is None else [*map(read_text, paths)]
