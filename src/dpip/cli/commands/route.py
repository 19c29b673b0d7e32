"""`dpip route`: the index that a project comes from.

A running node applies changes from its next request on.
"""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING

from dpip import settings
from dpip.cli.arguments import add_home, add_json
from dpip.home import Home

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    listing = actions.add_parser("list", help="List the routes")
    add_json(listing)
    put = actions.add_parser(
        "set", help="Set the source of a project, or of all projects with a prefix"
    )
    remove = actions.add_parser("rm", help="Remove a route: its projects come from upstream again")
    for action in (put, remove):
        action.add_argument("pattern", help="Project name, or a prefix such as 'acme-*'")
    put.add_argument("source", help="upstream, private, or the URL of an index")
    add_home(*actions.choices.values())


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises UsageError."""
    from contextlib import closing

    from dpip.http.urls import without_credentials
    from dpip.mirror.catalog.catalog import Catalog
    from dpip.mirror.pages.private import PrivatePackages
    from dpip.mirror.pages.routes import remove_route, set_route
    from dpip.mirror.pages.sources import normalize_route

    home = settings.load().home
    with (
        closing(Catalog(Home(home).catalog)) as catalog,
        closing(PrivatePackages(Home(home).private)) as private,
    ):
        if args.action == "set":
            set_route(catalog, private, *normalize_route(args.pattern, args.source))
        elif args.action == "rm":
            remove_route(catalog, private, normalize_route(args.pattern, "upstream")[0])
        else:
            table = {k: without_credentials(v) for k, v in catalog.routes().items()}
            lines = [f"{pattern}  {source}\n" for pattern, source in table.items()]
            sys.stdout.write(json.dumps(table) + "\n" if args.json else "".join(lines))
    return 0
