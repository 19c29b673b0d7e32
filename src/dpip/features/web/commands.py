"""`dpip node open`: open the node's web page in a browser, signed in as the owner."""

from __future__ import annotations

import webbrowser
from contextlib import closing
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip import settings
from dpip.cli.arguments import add_json
from dpip.cli.output import print_secret
from dpip.client.node import on_demand
from dpip.features.servers.team_sessions import owner_of
from dpip.features.team.invite import own_url
from dpip.home import Home
from dpip.ipc.owner import Owner
from dpip.store.state.state import State

if TYPE_CHECKING:
    import argparse
    from pathlib import Path

    from dpip.settings import Settings


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument(
        "--print",
        action="store_true",
        help="Print the link instead; it works once, within a minute",
    )
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Start the node if necessary and open its page; without a browser, print the link."""
    loaded = settings.load()
    node = on_demand.ensure_running(loaded)
    local, shown = addresses(loaded, node.url)
    path = f"/open?{_ticket(loaded.home)}"
    if args.json or args.print or not webbrowser.open(local + path):
        print_secret({"url": shown + path}, shown + path, as_json=args.json)
    return 0


def _ticket(home: Path) -> str:
    if not Home(home).cache_mark.exists():
        return Owner(home).ticket()  # The page must also open if `state.db` is damaged.
    with closing(State(home)) as state:
        return owner_of(home, state).ticket()


def addresses(loaded: Settings, listening: str) -> tuple[str, str]:
    """Return the node's URL for a browser on this machine, and for one that may be elsewhere."""
    parts = urlsplit(listening)
    loopback = {"0.0.0.0": "127.0.0.1", "::": "[::1]"}.get(parts.hostname or "")
    if loopback is None:
        return listening, listening
    # The address that stands for all interfaces is none that a browser can open.
    local = f"{parts.scheme}://{loopback}:{parts.port}"
    has_name = loaded.public_url or loaded.allowed_hosts
    return local, own_url(loaded, listening).rstrip("/") if has_name else local
