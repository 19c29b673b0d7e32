"""`dpip config`: settings in the home's `config.toml`.

`list` masks passwords, so that its output can be shared; `get` prints them, for scripts.
"""

from __future__ import annotations

import contextlib
import sys
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import AlreadyRunning, DpipError, UsageError
from dpip.base.secrets.url_secrets import MASK, mask_credentials
from dpip.cli import setting_conflicts
from dpip.cli.arguments import add_json
from dpip.cli.output import Table, print_result, print_secret
from dpip.cli.streams import print_summary
from dpip.client.node import changes, control
from dpip.client.settings_file import change, checked_value, plain_value, write_file
from dpip.client.setup import service
from dpip.home import Home
from dpip.ipc.admin import RELOAD_SETTINGS, Admin
from dpip.node.access.public_services import describe_clients, is_reachable
from dpip.store import team_config

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from dpip.cli.additions import CommandTable
    from dpip.ipc.process import RunningNode

_DECIDE_ON_CLIENTS = ("host", "public_url", "allowed_hosts", "trusted_proxies", "public_services")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    listing = actions.add_parser(
        "list", help="List all settings with their source; passwords are masked"
    )
    get = actions.add_parser("get", help="Print the value of a setting, including a password")
    put = actions.add_parser("set", help="Set a setting")
    unset = actions.add_parser("unset", help="Reset a setting to its default")
    for action in (get, put, unset):
        action.add_argument("name", help="A setting, as `dpip config list` shows them")
    put.add_argument("value", nargs="+", help="Such as on, 10GB or 7 days; lists have commas")
    add_json(listing, get)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code."""
    if args.action == "list":
        loaded = settings.load()
        try:
            loaded = team_config.settings_in_force(loaded)
        except DpipError as error:
            # This list is where one looks for a wrong setting.
            sys.stderr.write(f"warning: the team's settings are not shown: {error.message}\n")
        return _list(loaded, as_json=args.json)
    name = args.name.replace("-", "_")
    if args.action == "get":
        settings.check_name(name)
        loaded = settings.load()
        value = plain_value(
            getattr(
                team_config.settings_in_force(loaded) if name in settings.OF_THE_TEAM else loaded,
                name,
            )
        )
        # Scripts need the value as it is.
        print_secret(value, settings.as_text(name, value), as_json=args.json)
        return 0
    # The settings are not loaded, so that an invalid one can be corrected.
    home = settings.find_home()
    text = _joined(name, args.value) if args.action == "set" else None
    command_table: CommandTable = args.command_table
    setting_conflicts.check(home, name, text)
    update(home, name, text, command_table.setting_checks(name))
    print_summary(f"Set {name}" if args.action == "set" else f"Reset {name} to its default")
    if name in _DECIDE_ON_CLIENTS:
        _note_clients(home)
    return 0


def _note_clients(home: Path) -> None:
    """Say which clients a node serves, if other machines can reach it."""
    # Another setting may be invalid. It must be possible to correct them one by one.
    with contextlib.suppress(UsageError):
        if is_reachable(config := settings.load({"home": home})):
            sys.stderr.write(f"note: {describe_clients(config)}\n")


def update(
    home: Path,
    name: str,
    value: str | None,
    checks: Iterable[Callable[[settings.Settings], None]] = (),
) -> None:
    """Change a setting where it is kept, and apply it. The arguments are those of `change`."""
    if name not in settings.OF_THE_TEAM or not team_config.is_server_of_team(home):
        apply(home, name, change(home, name, value, checks))
        return
    parsed = None if value is None else plain_value(checked_value(home, name, value, checks))
    changes.change(home, team_config.set_team_setting, name=name, value=parsed)
    if name == "trusted_nodes":
        sys.stderr.write("warning: restart each server, so that it applies this to its peers\n")


def _joined(name: str, arguments: list[str]) -> str:
    """Return the value in some arguments. Only a number and its unit need no quotes."""
    if len(arguments) > 1:
        settings.check_name(name)
        if not settings.is_quantity(name):
            hint = "separate the items of a list with commas, and quote a string that has spaces"
            raise UsageError(f"setting {name} takes one value, not {len(arguments)}", hint=hint)
    return " ".join(arguments)


def _list(config: settings.Settings, *, as_json: bool) -> int:
    values = {name: _masked(name, plain_value(getattr(config, name))) for name in settings.names()}
    origins = settings.origins(config.home)
    if Home(config.home).cache_mark.exists():
        origins |= dict.fromkeys(settings.OF_THE_TEAM, "database")
    width = max(map(len, values))
    strings = {name: settings.as_text(name, value) for name, value in values.items()}
    lines = [f"{name:<{width}}  {text}  ({origins[name]})" for name, text in strings.items()]
    # What the user has set comes last, next to the prompt.
    names = sorted(values, key=lambda name: origins[name] != "default")
    rows = [(name, strings[name], origins[name]) for name in names]
    table = Table(("setting", "value", "from"), rows, {"default": "dim"})
    print_result(values, *lines, as_json=as_json, table=table)
    return 0


def apply(home: Path, name: str, before: bytes) -> None:
    """Make the running node use a changed setting, by a restart if need be, or say why not.

    If the node does not start with the change, the file is set back to `before`, and the node is
    started as it was. Raises the node's error then, and if it cannot read the settings.
    """
    try:
        if (admin := Admin.find(home)) is None:
            return
        reloaded = admin.post(RELOAD_SETTINGS, name=name)
    except DpipError as error:
        error.message = f"{name} is saved, but the running node does not use it: {error.message}"
        raise
    if reloaded["overrides"]:
        sys.stderr.write(
            f"warning: the running node was started with {reloaded['overrides']}, which overrides"
            " this; stop it, and start it without that\n"
        )
    if not (names := ", ".join(reloaded["need_restart"])):
        return
    try:
        with service.stopped(home) as start_again:
            node = _start_or_take_back(start_again, home, name, before)
    except control.NotRestartable as error:
        sys.stderr.write(f"warning: restart the node to apply {names}: {error.message}\n")
    except AlreadyRunning:
        sys.stderr.write(f"Stopped the node to apply {names}; another command has started it\n")
    else:
        sys.stderr.write(f"Restarted the node at {node.url} to apply the change of {names}\n")


def _start_or_take_back(
    start: Callable[[], RunningNode], home: Path, name: str, before: bytes
) -> RunningNode:
    try:
        return start()
    except AlreadyRunning:
        raise
    except DpipError as error:
        write_file(home, before)
        with contextlib.suppress(DpipError):
            start()
        error.message = f"{name} is unchanged, as the node does not start with it: {error.message}"
        raise


def _masked(name: str, value: Any) -> Any:
    """Mask a secret setting, and show that a URL has credentials: `https://****@host/`."""
    if isinstance(value, list):
        return [_masked(name, each) for each in value]
    if not value or not isinstance(value, str):
        return value
    return MASK if name in settings.SECRETS else mask_credentials(value)
