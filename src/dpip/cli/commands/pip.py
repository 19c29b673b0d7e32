"""pip's commands, such as `dpip install flask`.

The arguments and the exit code are pip's own, also where a feature installs in pip's place
(`run_install` in `command_table.py`). dpip adds two options, `--no-node` and `--use-pip`. A command
that uses an index is run by `client/run/tool_run.py`.
"""

from __future__ import annotations

import os
import sys
from contextlib import nullcontext
from functools import partial
from typing import TYPE_CHECKING

from dpip.base import debug_log
from dpip.base.errors import UsageError
from dpip.base.system.children import run
from dpip.cli.as_root import in_own_directories
from dpip.cli.verbosity import start_debug_log, verbosity_in
from dpip.client.command.pip_commands import INSTALLS, LOCAL, command_name
from dpip.client.environments.target_environment import pip_command, pip_process
from dpip.client.run.node_session import NodeNeeded, NodeUse
from dpip.client.run.temporary_home import without_new_home
from dpip.client.run.tool_run import run_through_node
from dpip.client.run.without_node import NO_NODE
from dpip.tools.calls import pip_call

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.cli.additions import CommandTable
    from dpip.client.run.node_session import NodeSession

USE_PIP = "--use-pip"
"""The option with which pip does an install or a download that dpip could do by itself."""
_WITHOUT_NODE = "pip runs with your own settings"
_HELP = """\
usage: dpip {name} [--use-pip] [--no-node] [pip's options] REQUIREMENT...

Gives the result of `pip {name}`, through the node. dpip takes a fast path
without pip if it is certain what pip would do, and runs pip otherwise.

options of dpip:
  --use-pip   Always use pip; DPIP_USE_PIP=1 does the same
  --no-node   Run plain pip, without the node, its cache, rules and settings
  -v          Also say whether pip is used, and why
  -vv         Write a debug log, with requests, chosen files and caches

example:
  dpip {name} -r requirements.txt

All options of pip work too. This is pip's help:
"""


def run_raw(argv: Sequence[str], command_table: CommandTable) -> int:
    """Run pip with these arguments; returns its exit code. Raises NoEnvironment, PipMissing."""
    arguments = [arg for arg in argv if arg not in {NO_NODE, USE_PIP}]
    name, call = command_name(arguments), pip_call(arguments)
    start_debug_log(verbosity_in(argv))
    if "--no-build" in argv:
        raise UsageError(
            "only `dpip resolve` has --no-build; pip would take it for --no-build-isolation, and"
            " run the code of packages",
            hint="to install only wheels from an index, use --only-binary :all:",
        )
    asks_help = [option.name for option in call.options] == ["help"]
    command = pip_command(name, arguments, os.environ, only_help=asks_help or name == "help")
    if asks_help and name in {"install", "download"}:
        sys.stdout.write(_HELP.format(name=name))
        sys.stdout.flush()
    elif name in {"install", "uninstall"} and command_table.repair_install(command, os.environ):
        # The environment may have got its pip back.
        command = pip_command(name, arguments, os.environ)
    only_lists = name == "list" and not call.has("outdated", "uptodate")
    uses_no_index = not name or name in LOCAL or only_lists or asks_help
    if name == "cache":
        sys.stderr.write(
            "dpip: this is pip's cache; for dpip's, see `dpip status` and `dpip store gc`\n"
        )
    if NO_NODE in argv or uses_no_index:
        return run(*pip_process(command, os.environ))

    def launch(args: Sequence[str], session: NodeSession) -> int:
        if name not in INSTALLS:
            return run(*pip_process(args, session.environ_for_tools()))
        return command_table.run_install(args, session, use_pip=USE_PIP in argv)

    wants_no_cache = name == "install" and call.has("no-cache-dir")
    home_for_no_cache = without_new_home() if wants_no_cache else nullcontext()
    meanwhile = command_table.prepare_install if name in INSTALLS else None
    run_pip = partial(
        run_through_node, command, _WITHOUT_NODE, command_table, launch, meanwhile=meanwhile
    )
    with in_own_directories(command_table), home_for_no_cache:
        try:
            return run_pip(
                node_use=NodeUse.IF_WORTH_IT if name in INSTALLS else NodeUse.IF_POSSIBLE
            )
        except NodeNeeded as reason:
            debug_log.debug("starting again with a node: %s", reason)
            return run_pip(node_use=NodeUse.REQUIRED)
