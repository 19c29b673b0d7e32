"""`dpip rules` and `dpip rules list`: the rules that apply in a home."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dpip import settings
from dpip.base.secrets.url_secrets import show_in_full
from dpip.base.times import moment
from dpip.cli.arguments import add_json
from dpip.cli.output import print_result
from dpip.features.guard.policy.policy import GuardPolicy, describe
from dpip.features.guard.policy.quarantines import describe_quarantine, quarantine_as_json
from dpip.features.guard.policy.summary import RuleSummary
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    actions = parser.add_subparsers(dest="action", metavar="COMMAND")
    listing = actions.add_parser("list", help="List blocks, exceptions and other rules (default)")
    for each in (parser, listing):
        each.add_argument("--log", action="store_true", help="Also list the rules that have ended")
    add_json(parser, listing)


def run(args: argparse.Namespace) -> int:
    """Print the rules; returns the exit code."""
    loaded = settings.load()
    with Databases(loaded.home) as opened:
        policy = GuardPolicy(loaded, opened.state)
        summary = RuleSummary.of(policy, opened.state.routing_table())
        entries = policy.log.entries() if args.log else [*summary.blocks, *summary.exceptions]
    if args.log:
        lines = [f"{moment(each.at)}  {describe(each)}" for each in entries]
        lines = lines or ["No blocks or exceptions."]
    else:
        lines = summary.lines()
    lines += map(describe_quarantine, policy.quarantines.in_force)
    answer = [*msgspec.to_builtins(entries), *map(quarantine_as_json, policy.quarantines.in_force)]
    for entry in entries:
        show_in_full(entry.why)
    print_result(answer, *lines, as_json=args.json, is_prose=True)
    return 0
