"""`dpip node`: start and stop the node, back up and restore its home."""

from __future__ import annotations

import argparse
import gc
import os
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import AlreadyRunning, DpipError, HomeNotWritable, NotRunning
from dpip.base.http.urls import without_credentials
from dpip.base.pip.variables import network_variables
from dpip.cache.upstream_index import is_of_one_command, is_upstream
from dpip.cli.arguments import add_json
from dpip.cli.commands.node.logs import print_log
from dpip.cli.output import print_result
from dpip.client.node import control, on_demand, queries
from dpip.client.node.users import excluding_restarts
from dpip.client.setup import network, service, setup
from dpip.home import Home
from dpip.ipc.admin import NODE_UPSTREAM, Admin, NodeUnreachable, ask_if_running
from dpip.ipc.process import RunningNode, is_locked, read_record
from dpip.ipc.starting import locked_home

if TYPE_CHECKING:
    from dpip.cli.additions import CommandTable

_FLAGS = ("home", "host", "port", "index_url", "offline", "name", "first_contact")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    commands = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    run = commands.add_parser("run", help="Run the node in the foreground")
    start = commands.add_parser("start", help="Start the node in the background")
    run.add_argument("--background", action="store_true", help=argparse.SUPPRESS)
    start.add_argument("--for-shell", action="store_true", help=argparse.SUPPRESS)
    restart = commands.add_parser(
        "restart", help="Restart the node, with changed settings and this shell's proxy"
    )
    stop = commands.add_parser("stop", help="Stop the node; kill it if it hangs")
    logs = commands.add_parser("logs", help="Show the end of the node's log")
    logs.add_argument(
        "-n", "--lines", type=int, default=50, metavar="N", help="Number of lines (default: 50)"
    )
    logs.add_argument("-f", "--follow", action="store_true", help="Print new lines until Ctrl-C")
    for command in (run, start):
        _add_settings(command)
    backup = commands.add_parser(
        "backup", help="Write a backup of the data directory to a file; the node may be running"
    )
    backup.add_argument(
        "--packages-only", action="store_true", help="Leave out keys, tokens and settings"
    )
    restore = commands.add_parser("restore", help="Restore a backup into an empty data directory")
    for command in (backup, restore):
        command.add_argument("file", type=Path, metavar="FILE", help="The backup, a tar file")
    add_json(run, start, restart, stop, backup, restore)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code."""
    if args.action == "logs":
        return print_log(settings.find_home(), args.lines, follow=args.follow)
    if args.action == "stop":  # also if the settings are invalid
        with excluding_restarts(home := settings.find_home()):
            return _stop(home, args.json)
    if args.action == "start" and args.for_shell:
        _start_for_shell(settings.find_home())
        return 0
    flags = settings_in(args)
    config = settings.load(flags, for_node=args.action in {"run", "start"})
    if args.action == "run":
        return _run_node(config, flags, args)
    if args.action in {"backup", "restore"}:
        from dpip.cli.commands.node.backup import run_backup, run_restore  # noqa: PLC0415 - slow

        return (run_backup if args.action == "backup" else run_restore)(config.home, args)
    node = _start(config, flags) if args.action == "start" else _restart(config)
    print_result({"url": node.url, "pid": node.pid}, f"ready {node.url}", as_json=args.json)
    if config.https_url and "https" in queries.health(node.url, config.home):
        sys.stderr.write(f"HTTPS is served at {config.https_url}\n")
    elif config.https_url:
        sys.stderr.write("warning: HTTPS is not served\nhint: `dpip status` says why\n")
    return 0


def settings_in(args: argparse.Namespace) -> dict[str, Any]:
    """Return the settings that a command has as options; None for those that were not given."""
    flags = {name: getattr(args, name, None) for name in _FLAGS}
    flags["offline"] = flags["offline"] or None
    return flags


def _add_settings(command: argparse.ArgumentParser) -> None:
    command.add_argument("--host", help="Address to listen on (default: 127.0.0.1)")
    command.add_argument(
        "--port", type=int, help="Port to listen on (default: 4747); 0 picks a free one"
    )
    command.add_argument("--index-url", metavar="URL", help="Upstream index (default: that of pip)")
    command.add_argument(
        "--offline", action="store_true", help="Serve only what is stored; never contact upstream"
    )
    command.add_argument("--name", help="Name of the node, shown to its peers")
    command.add_argument(
        "--peer",
        "--first-contact",
        dest="first_contact",
        action="append",
        metavar="URL|RID@URL",
        help="Peer to connect to at the start; repeatable",
    )


def _run_node(config: settings.Settings, flags: dict[str, Any], args: argparse.Namespace) -> int:
    # Other users may have access to the home, but not to what the node writes.
    before = os.umask(0o077)
    # The imports make many objects and no garbage. `run_node` turns the collector on again.
    gc.disable()
    try:
        # Before the slow imports, because the lock tells other commands to wait for this node.
        with locked_home(config) as is_lock_lost:
            from dpip.node.admin.settings import Launch  # noqa: PLC0415 - slow
            from dpip.node.run import run as run_node  # noqa: PLC0415 - slow

            command_table: CommandTable = args.command_table
            launch = Launch(flags, args.background)
            return run_node(config, launch, command_table.node_builder(), is_lock_lost)
    finally:
        gc.enable()
        os.umask(before)


def _start(config: settings.Settings, flags: dict[str, object]) -> RunningNode:
    record = read_record(config.home)
    if record is not None and record.has_lost_installation():
        # This raises for a node of a terminal or of a service manager.
        control.flags_and_environ_of(config.home, Admin(config.home, record))
        control.stop(config.home)
        record = read_record(config.home)
    if record is not None and record.is_automatic:
        # It has started by itself, so it has no options, and any command may restart it.
        on_demand.stop_if_unused(config.home)
        record = read_record(config.home)
    if record is not None:
        raise AlreadyRunning(f"a node already runs at {record.url} (process {record.pid})")
    return control.start(config, control.as_arguments(flags))


def _start_for_shell(home: Path) -> None:
    """Bring back the node of `dpip setup`, for `client/setup/shell_check.py`. Raises DpipError."""
    if home.is_dir() and not os.access(home, os.R_OK | os.X_OK):
        raise HomeNotWritable(
            f"pip and uv need dpip's node, but its data directory {home} cannot be read",
            hint=f"run `chmod u+rwx {shlex.quote(str(home))}`",
        )
    if not control.has_fixed_port(home):
        # A new home would have another port, and none of the rules.
        if setup.has_lost_team(settings.saved(home), os.environ):
            raise NotRunning(setup.LOST_TEAM, hint=setup.LOST_TEAM_HINT)
        raise NotRunning(
            f"pip and uv are set up for dpip's data directory {home}, which was moved or replaced",
            hint="put it back, or run `dpip setup` again",
        )
    # The node serves all shells, so it has only the saved settings.
    for name in settings.names():
        if name != "home":
            os.environ.pop(settings.ENVIRONMENT_PREFIX + name.upper(), None)
    try:
        config = settings.load(for_node=True)
        # At login, a node of our own would take the home from the service that is starting.
        if not service.start(home):
            on_demand.start_if_missing(config)
        # The commands of a secondary cannot find the node of a service.
        elif not (Home(home).is_secondary or control.wait_for(home, config.timeouts.node_settling)):
            raise control.StartFailed("its service does not answer yet")
    except DpipError as error:
        error.message = f"pip and uv need dpip's node, but {error.message}"
        raise


def _restart(config: settings.Settings) -> RunningNode:
    if outdated := network.outdated_variables(config.home, os.environ):
        sys.stderr.write(f"note: the node no longer uses the saved {', '.join(outdated)}\n")
    network.save(config.home, os.environ)
    node = service.restart(config.home, network_variables(os.environ))
    if not config.index_url and is_of_one_command(config.url):
        upstream = ask_if_running(config.home, lambda admin: admin.get(NODE_UPSTREAM))
        if upstream and not is_upstream(config, node.url, upstream):
            url = without_credentials(upstream["url"])
            sys.stderr.write(
                f"warning: the node keeps its upstream {url}, while pip has another index here; to"
                " change that, run `dpip node stop` and `dpip node start`\n"
            )
    return node


def _stop(home: Path, as_json: bool) -> int:
    if read_record(home) is None:
        Admin.find(home)  # waits for a node that is starting, and fails for one in a container
    try:
        node = control.stop(home)
    except NotRunning:
        if is_locked(home):
            # It could not be asked to stop, so "No node runs" would be false.
            raise NodeUnreachable(f"a node is using {home}, but cannot be reached") from None
        print_result({"stopped": None}, f"No node runs on {home}", as_json=as_json)
    else:
        text = f"Stopped {node.url} (process {node.pid})"
        print_result({"stopped": node.pid}, text, as_json=as_json)
        if control.has_fixed_port(home):
            sys.stderr.write(
                "note: plain pip and uv fail until the node runs again; run `dpip node start`,"
                " or `dpip setup --undo`\n"
            )
    return 0
