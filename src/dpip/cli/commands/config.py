"""`dpip config`: settings in the home's `config.toml`.

`list` masks passwords, so that its output can be shared; `get` prints them, for scripts.
"""

from __future__ import annotations

import dataclasses
import json
import re
import sys
from typing import TYPE_CHECKING, Any

from dpip import settings, toml_files
from dpip.cli.arguments import add_home, add_json
from dpip.errors import HomeNotWritable, UsageError
from dpip.home import Home, prepare
from dpip.output import OutputFile

if TYPE_CHECKING:
    import argparse
    from pathlib import Path

MASK = "****"
_URL_CREDENTIALS = re.compile(r"//([^/?#]*)@")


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
        action.add_argument("name")
    put.add_argument("value", help="Sizes may have a unit: 500MB, 10GB; lists have commas")
    add_home(*actions.choices.values())
    add_json(listing, get)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code."""
    if args.action == "list":
        return _list(settings.load(), as_json=args.json)
    name = args.name.replace("-", "_")
    if args.action == "get":
        settings.check_name(name)
        value = _plain(getattr(settings.load(), name))
        sys.stdout.write((json.dumps(value) if args.json else _shown(value)) + "\n")
        return 0
    # The settings are not loaded, so that an invalid one can be corrected.
    change(settings.find_home(), name, args.value if args.action == "set" else None)
    return 0


def _list(config: settings.Settings, *, as_json: bool) -> int:
    values = {
        name: _masked(name, _plain(value)) for name, value in dataclasses.asdict(config).items()
    }
    if as_json:
        sys.stdout.write(json.dumps(values) + "\n")
        return 0
    origins = settings.origins(config.home)
    width = max(map(len, values))
    for name, value in values.items():
        sys.stdout.write(f"{name:<{width}}  {_shown(value)}  ({origins[name]})\n")
    return 0


def change(home: Path, name: str, value: str | None) -> None:
    """Set a setting in the file, or remove it if `value` is None. Comments are kept."""
    if name == "home":
        raise UsageError(
            "home cannot be set in its own configuration file", hint="use DPIP_HOME or --home"
        )
    path = Home(home).config
    document = toml_files.read(path)
    if value is not None:
        document[name] = _plain(settings.coerce(name, value))
    elif name in document:
        del document[name]
    else:
        settings.check_name(name)
    data = toml_files.encode(document)
    prepare(home)
    try:
        with OutputFile(path, private=True) as file:
            file.write(data)
    except OSError as error:
        raise HomeNotWritable(f"cannot write {path}: {error.strerror or error}") from None


def _plain(value: Any) -> Any:
    """Convert a value to a type that JSON and TOML write alike."""
    if isinstance(value, tuple):
        return list(value)
    return value if value is None or isinstance(value, bool | int | float | str) else str(value)


def _masked(name: str, value: Any) -> Any:
    """Mask passwords as pip does: `https://user:****@host/`."""
    if isinstance(value, list):
        return [_masked(name, each) for each in value]
    if not value or not isinstance(value, str):
        return value
    return MASK if name in settings.SECRETS else _URL_CREDENTIALS.sub(_masked_credentials, value)


def _masked_credentials(found: re.Match[str]) -> str:
    user, colon, _ = found[1].partition(":")
    return f"//{user}:{MASK}@" if colon else f"//{MASK}@"


def _shown(value: Any) -> str:
    if value is None:
        return "not set"
    return ",".join(map(str, value)) if isinstance(value, list) else str(value)
