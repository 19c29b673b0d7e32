"""`dpip node open`: open the node's web page in a browser, signed in as the owner."""

from __future__ import annotations

import json
import sys
import webbrowser
from typing import TYPE_CHECKING

from dpip import settings
from dpip.cli.arguments import add_home, add_json
from dpip.client import control
from dpip.client.ipc.owner import Owner

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument(
        "--print",
        action="store_true",
        help="Print the link instead; it works once, within a minute",
    )
    add_home(parser)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Start the node if necessary and open its page; without a browser, print the link."""
    loaded = settings.load()
    node = control.ensure_running(loaded)
    link = f"{node.url}/open?{Owner(loaded.home).ticket()}"
    if args.json:
        sys.stdout.write(json.dumps({"url": link}) + "\n")
    elif args.print or not webbrowser.open(link):
        sys.stdout.write(link + "\n")
    return 0
