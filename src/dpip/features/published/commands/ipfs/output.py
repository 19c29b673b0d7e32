"""Arguments and output that the commands of `dpip ipfs` share."""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from dpip import settings
from dpip.cli.arguments import add_json
from dpip.features.published.following import reading
from dpip.home import prepare

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable

    from dpip.ipfs import CID, Blockstore

    Actions = argparse._SubParsersAction[argparse.ArgumentParser]  # noqa: SLF001 - has no other name


def action(
    actions: Actions, name: str, act: Callable[[argparse.Namespace], None], summary: str
) -> argparse.ArgumentParser:
    """Declare a command with `--json`, and return its parser."""
    parser = actions.add_parser(name, help=summary)
    parser.set_defaults(act=act)
    add_json(parser)
    return parser


def group(actions: Actions, name: str, summary: str) -> Actions:
    """Declare a group of commands, such as `key`."""
    parser = actions.add_parser(name, help=summary)
    return parser.add_subparsers(required=True, metavar="COMMAND")


def home_settings() -> settings.Settings:
    """Return the settings, and create the home if necessary."""
    loaded = settings.load()
    prepare(loaded.home)
    return loaded


def print_value(args: argparse.Namespace, value: Any, text: str) -> None:
    """Print a value as JSON or as text."""
    sys.stdout.write(format_value(args, value, text) + "\n")


def format_value(args: argparse.Namespace, value: Any, text: str) -> str:
    """Return the value as JSON with `--json`, else the text."""
    return json.dumps(value) if args.json else text


def last_segment(path: str) -> str:
    """Return the name of what an IPFS address leads to."""
    return unquote(reading.split_gateways(path)[0].rpartition("/")[2])


def resolve_path(store: Blockstore, path: str) -> CID:
    """Resolve `<cid>`, `/ipfs/<cid>/…`, `/ipns/<name>/…` or another IPFS address to a CID."""
    return reading.resolve(home_settings(), store, path)
