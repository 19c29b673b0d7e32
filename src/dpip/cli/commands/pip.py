"""pip's commands, such as `dpip install flask`.

The arguments and the exit code are pip's own, also where a feature installs in pip's place
(`run_install` in `command_table.py`). dpip adds two options, `--no-node` and `--use-pip`. A command
that uses an index is run by `client/tool_run.py`.
"""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from dpip.client.environment import run
from dpip.client.pip_commands import INSTALLS, LOCAL, command_name
from dpip.client.target_environment import pip_command, pip_process
from dpip.client.tool_run import run_through_node
from dpip.client.without_node import (
    NO_NODE,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.cli.additions import CommandTable

USE_PIP = "--use-pip"
"""The option with which pip does an install or a download that dpip could do by itself."""


def run_raw(argv: Sequence[str], command_table: CommandTable) -> int:
    """Run pip with these arguments; returns its exit code. Raises NoEnvironment, PipMissing."""
    arguments = [arg for arg in argv if arg not in {NO_NODE, USE_PIP}]
    name = command_name(argv)
    # After another option, the last argument may be its value, as in `install six --log -h`.
    has_other_options = any(arg.startswith("-") for arg in argv[:-1])
    asks_help = argv[-1] in {"-h", "--help"} and not has_other_options
    command = pip_command(name, arguments, os.environ, only_help=asks_help)
    uses_no_index = not name or name in LOCAL or asks_help
    if name == "cache":
        sys.stderr.write(
            "dpip: this is pip's cache; for dpip's, see `dpip status` and `dpip store gc`\n"
        )
    if NO_NODE in argv or uses_no_index:
        return run(*pip_process(command, os.environ))

    def launch(args: Sequence[str], environ: Mapping[str, str]) -> int:
        if name not in INSTALLS:
            return run(*pip_process(args, environ))
        return command_table.run_install(args, environ, use_pip=USE_PIP in argv)

    return run_through_node(command, "pip runs with your own settings", command_table, launch)
