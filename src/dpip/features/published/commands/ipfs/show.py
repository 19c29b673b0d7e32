"""`dpip ipfs cat` and `ls`: read the content store."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from dpip.features.published.commands.ipfs import inside
from dpip.features.published.commands.ipfs.output import (
    action,
    home_settings,
    print_value,
    resolve_path,
)
from dpip.features.published.following import reading
from dpip.ipfs import recipes, unixfs
from dpip.ipfs.unixfs import Kind

if TYPE_CHECKING:
    import argparse

    from dpip.features.published.commands.ipfs.output import Actions


def declare(actions: Actions) -> None:
    """Declare the commands."""
    for name, act, summary in (
        ("cat", cat, "Write a file to standard output"),
        ("ls", ls, "List a directory, or the chunks of a file"),
    ):
        action(actions, name, act, summary).add_argument(
            "path",
            metavar="PATH",
            help="<cid>[/…], /ipfs/… or /ipns/…; a slash after a wheel or sdist leads into it",
        )


def cat(args: argparse.Namespace) -> None:
    """Write a file to standard output."""
    with reading.opened(home_settings(), args.path) as store:
        place = inside.find(store, args.path)
        # Without a slash, the name of a stored archive stands for the archive itself.
        if place and "/" in args.path:
            pieces = recipes.read_file(store, *place)
        else:
            pieces = store.read_file(place[0] if place else resolve_path(store, args.path))
        sys.stdout.buffer.writelines(pieces)


def ls(args: argparse.Namespace) -> None:
    """List a directory: CID, size of everything below, name. Chunks of a file have no name."""
    with reading.opened(home_settings(), args.path) as store:
        if place := inside.find(store, args.path):
            inside.ls(args, store, place)
            return
        entry = unixfs.load(store, resolve_path(store, args.path))
        pieces = entry.links if entry.kind is Kind.FILE else ()
        for link in pieces or unixfs.entries(store, entry):
            value = {"Name": link.name, "Hash": str(link.cid), "Size": link.tsize}
            print_value(args, value, f"{link.cid} {link.tsize} {link.name}")
