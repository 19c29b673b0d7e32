"""`dpip run -- COMMAND`: run a package tool in an environment that uses the node."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.cli.as_root import in_own_directories
from dpip.client.environments.target_environment import users_path
from dpip.client.proxy.environment import run
from dpip.client.run.tool_run import run_through_node
from dpip.client.run.without_node import NO_NODE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.cli.additions import CommandTable


HELP = """\
usage: dpip run [--no-node] [--] COMMAND [ARGS]

Run uv, pdm or another tool through the node

The tool keeps its index, so lock files do not change. Pages and files come from the node.

options:
  --no-node  Run the command with your own settings, without the node

examples:
  dpip run -- uv sync
  dpip run -- pip-compile requirements.in
"""


def run_raw(argv: Sequence[str], command_table: CommandTable) -> int:
    """Run a command; returns its exit code. Raises CommandNotFound."""
    if argv[:1] in (["-h"], ["--help"]):
        sys.stdout.write(HELP)
        return 0
    without_node = argv[:1] == [NO_NODE]
    arguments = list(argv[1:] if without_node else argv)
    arguments = arguments[1:] if arguments[:1] == ["--"] else arguments
    if not arguments or arguments[0].startswith("-"):
        raise UsageError("no command given", hint="use it as in `dpip run -- uv sync`")
    os.environ["PATH"] = users_path(os.environ.get("PATH", os.defpath))
    if without_node:
        return run(arguments, os.environ)
    fallback = f"{arguments[0]} runs with its own settings"
    with in_own_directories(command_table):
        return run_through_node(arguments, fallback, command_table)
