"""`dpip rules allow`: exempt a release from the cooldown for a while."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.cli.arguments import add_json
from dpip.features.guard.commands.block import WHY_HELP, rule
from dpip.features.guard.rules import Action

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add = parser.add_argument
    add("subject", metavar="NAME==VERSION", help="The release")
    text = "How long the exception lasts, such as 12h (default: 3d); 0 ends it"
    add("--for", dest="duration", metavar="DURATION", default="3d", help=text)
    add("--why", metavar="TEXT", required=True, help=WHY_HELP)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Make the exception; returns the exit code. Raises UsageError."""
    return rule(Action.ALLOW, [args.subject], args)
