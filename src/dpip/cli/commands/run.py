"""`dpip run -- COMMAND`: run a package tool in an environment that uses the node."""

from __future__ import annotations

import os
import re
import sys
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.system.children import run
from dpip.cli.as_root import in_own_directories
from dpip.cli.verbosity import start_debug_log, verbosity_in
from dpip.client.environments.target_environment import users_path
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.tool_run import run_through_node
from dpip.client.run.without_node import NO_NODE
from dpip.tools import command_line
from dpip.tools.uv_bytecode import compile_request

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.cli.additions import CommandTable
    from dpip.client.run.node_session import NodeSession

_OPTION = re.compile(f"{NO_NODE}|--verbose|-v+")
HELP = """\
usage: dpip run [--no-node] [-vv] [--] COMMAND [ARGS]

Run uv, pdm or another tool with dpip's cache

The tool keeps its index, so lock files do not change. Pages and files come from the node.

options:
  --no-node  Run the command with your own settings, without the node
  -vv        Write a debug log, with each request of the command

examples:
  dpip run -- uv sync
  dpip run -- pip-compile requirements.in
"""


def run_raw(argv: Sequence[str], command_table: CommandTable) -> int:
    """Run a command; returns its exit code. Raises CommandNotFound."""
    if argv[:1] in (["-h"], ["--help"]):
        sys.stdout.write(HELP)
        return 0
    options = list(takewhile(_OPTION.fullmatch, argv))
    start_debug_log(verbosity_in(options))
    arguments = list(argv[len(options) :])
    arguments = arguments[1:] if arguments[:1] == ["--"] else arguments
    if not arguments or arguments[0].startswith("-"):
        raise UsageError("no command given", hint="use it as in `dpip run -- uv sync`")
    os.environ["PATH"] = users_path(os.environ.get("PATH", os.defpath))
    if NO_NODE in options:
        return run(arguments, os.environ)
    fallback = f"{arguments[0]} runs with its own settings"
    with in_own_directories(command_table):
        report, launch = ProxyReport(), partial(_launch, command_table)
        report.is_verbose = verbosity_in(options) > 0
        return run_through_node(arguments, fallback, command_table, launch, report=report)


def _launch(command_table: CommandTable, argv: Sequence[str], session: NodeSession) -> int:
    environ = session.environ_for_tools()
    if request := compile_request(command_line(argv, Path.cwd(), environ)):
        return command_table.run_uv_and_compile(argv, request, environ)
    return run(argv, environ)
