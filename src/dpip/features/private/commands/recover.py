"""`dpip node recover`: replace a lost or damaged state.db with what is left of it.

Use this if you have no backup. It keeps the readable rows of the damaged file, lists the uploaded
files again, and restores the routes of the projects whose pages are stored. Other routes, blocks
and tokens may be missing afterwards.
"""

from __future__ import annotations

import sys
from dataclasses import asdict
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.units import counted
from dpip.cli.arguments import add_json
from dpip.cli.output import Progress, print_result
from dpip.client.node.changes import user_name
from dpip.features.private.recovery import recover
from dpip.store.state.restores import RESUME_HINT, WAITING

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Recover the state of the home; returns the exit code."""
    with Progress("recovering", unit="B") as progress:
        recovered = recover(settings.load().home, user_name(), progress.show)
    if recovered is None:
        print_result({"recovered": None}, "Nothing to recover", as_json=args.json)
        return 0
    text = (
        f"Recovered {counted(recovered.uploads, 'upload')}, {counted(recovered.tokens, 'token')},"
        f" {counted(recovered.routes, 'route')} and {counted(recovered.rulings, 'rule')}"
    )
    print_result({"recovered": asdict(recovered)}, text, as_json=args.json)
    for loss in recovered.lost_uploads:
        sys.stderr.write(f"warning: {loss}\n")
    sys.stderr.write(
        "warning: routes, blocks and tokens may be missing. A private name that has neither a"
        " route nor an upload is fetched from upstream\nhint: before you start the node, check"
        " `dpip rules route list`, `dpip rules` and `dpip private token list`\n"
    )
    if recovered.team_waits:
        sys.stderr.write(f"warning: {WAITING}\nhint: {RESUME_HINT}\n")
    return 0
