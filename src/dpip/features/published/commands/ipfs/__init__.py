"""`dpip ipfs`: IPFS content of the home, and the keys of its published indexes.

Works with or without a running node.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.features.published.commands.ipfs import add, cars, keys, show
from dpip.store.archives.content_store import with_file_errors

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(required=True, metavar="COMMAND")
    for part in (add, show, cars, keys):
        part.declare(actions)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises DpipError."""
    with with_file_errors():
        args.act(args)
    return 0
