"""`dpip rules route`: the index that a project comes from.

A running node has applied a change when the command returns.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.pip.indexes import is_public_index
from dpip.cli.arguments import add_json
from dpip.cli.output import Table, print_result
from dpip.cli.streams import print_summary
from dpip.client.node import changes
from dpip.client.node.servers import note_on_member
from dpip.simple.routing import PRIVATE, TEAM, Routes, shown_routes
from dpip.store.databases import Databases
from dpip.store.route_changes import remove_route, set_route

if TYPE_CHECKING:
    import argparse
    from pathlib import Path


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    listing = actions.add_parser("list", help="List the routes")
    add_json(listing)
    put = actions.add_parser(
        "set", help="Set the source of a project, or of all projects with a prefix"
    )
    remove = actions.add_parser("remove", help="Remove a route; uploaded projects stay private")
    for action in (put, remove):
        action.add_argument("pattern", help="Project name, or a prefix such as 'acme-*'")
    put.add_argument("source", help="upstream, private, or the URL of an index")


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises UsageError."""
    loaded = settings.load()
    home, user = loaded.home, changes.user_name()
    if args.action == "set":
        if changes.change(home, set_route, pattern=args.pattern, source=args.source, user=user):
            print_summary(f"Routed {args.pattern} to {args.source}")
        else:
            sys.stderr.write(
                f"Nothing has changed: {args.pattern} is already routed to {args.source}\n"
            )
        if args.source != PRIVATE:
            _warn_of_uploads(home, args.pattern)
        # A member gets the records about malware from its team server.
        if (loaded.osv_feeds or loaded.team) and is_public_index(args.source):
            sys.stderr.write(
                "warning: malware feeds do not block a project that is routed to a URL, even to"
                " that of PyPI\n"
                "hint: to keep that protection, use `upstream` as the source\n"
            )
    elif args.action == "remove":
        changes.change(home, remove_route, pattern=args.pattern, user=user)
        print_summary(f"Removed the route of {args.pattern}")
        _warn_of_uploads(home, args.pattern)
    else:
        with Databases(home) as databases:
            state = databases.state
            routes = state.routes() | dict.fromkeys(state.uploaded_names(), PRIVATE)
            routes |= dict.fromkeys(state.overridden(), TEAM)
        shown = shown_routes(routes)
        table = Table(("projects", "source"), list(shown.items()))
        print_result(shown, *table.lines(), as_json=args.json, table=table)
        if not shown:
            print_summary("No routes: all projects come from upstream")
    if args.action != "list":
        note_on_member(loaded)
    return 0


def _warn_of_uploads(home: Path, pattern: str) -> None:
    """Name the projects below a prefix on which its route has no effect."""
    covered = Routes.from_patterns({pattern: PRIVATE})
    with Databases(home) as databases:
        names = [n for n in databases.state.uploaded_names() if covered.source_of(n) == PRIVATE]
    if names:
        sys.stderr.write(
            f"warning: these stay private because of their uploads: {', '.join(names)}\n"
            "hint: see `dpip private give-back --help`\n"
        )
