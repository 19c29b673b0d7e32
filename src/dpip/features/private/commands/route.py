"""`dpip rules route`: the index that a project comes from.

A running node has applied a change when the command returns.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.http.urls import without_credentials
from dpip.cli.arguments import add_home, add_json
from dpip.cli.output import Table, print_result
from dpip.cli.streams import print_summary
from dpip.client import changes
from dpip.features.private.packages import PrivatePackages
from dpip.simple.routing import PRIVATE, TEAM
from dpip.store.databases import Databases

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
    remove = actions.add_parser(
        "remove", help="Remove a route: its projects come from upstream again"
    )
    for action in (put, remove):
        action.add_argument("pattern", help="Project name, or a prefix such as 'acme-*'")
    put.add_argument("source", help="upstream, private, or the URL of an index")
    add_home(*actions.choices.values())


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises UsageError."""
    home = settings.load().home
    if args.action == "set":
        changes.change(home, changes.set_route, pattern=args.pattern, source=args.source)
        print_summary(f"Routed {args.pattern} to {without_credentials(args.source)}")
    elif args.action == "remove":
        changes.change(home, changes.remove_route, pattern=args.pattern)
        print_summary(f"Removed the route of {args.pattern}")
    else:
        with Databases(home) as databases:
            routes = databases.state.routes() | dict.fromkeys(
                PrivatePackages(databases.state).projects(), PRIVATE
            )
            routes |= dict.fromkeys(databases.state.overridden(), TEAM)
        shown = {pattern: without_credentials(routes[pattern]) for pattern in sorted(routes)}
        table = Table(("projects", "source"), list(shown.items()))
        print_result(shown, *table.lines(), as_json=args.json, table=table)
        if not shown:
            print_summary("No routes: all projects come from upstream")
    return 0
