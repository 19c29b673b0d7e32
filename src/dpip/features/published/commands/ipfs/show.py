"""`dpip ipfs cat` and `ls`: read the content store."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from dpip.features.published import ipfs_content
from dpip.features.published.commands.ipfs import inside
from dpip.features.published.commands.ipfs.output import (
    action,
    home_settings,
    last_segment,
    print_value,
    resolve_path,
)
from dpip.features.published.exits import HomeExits
from dpip.features.published.following import reading
from dpip.ipfs import recipes, unixfs
from dpip.ipfs.unixfs import Kind
from dpip.store.databases import Databases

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
    if inside.is_by_name(args.path):
        _cat_stored(args.path)
        return
    with reading.opened_to_carry(home_settings(), args.path) as (store, exits):
        if place := inside.find(store, args.path):
            pieces = recipes.read_file(store, *place)
        else:
            cid = resolve_path(store, args.path)
            exits.require_unblocked_below(store, cid, last_segment(args.path))
            pieces = store.read_file(cid)
        sys.stdout.buffer.writelines(pieces)


def _cat_stored(path: str) -> None:
    """Write a stored archive, or a file in it. The owner has named it, so it may be private."""
    settings = home_settings()
    with ipfs_content.opened(settings) as store, Databases(settings.home) as databases:
        root, member = inside.by_name(store.archives, path)
        # Without a slash, the name stands for the archive itself.
        if "/" in path:
            pieces = recipes.read_file(store, root, member)
        else:
            HomeExits(settings, databases, store.archives).require_unblocked_below(
                store, root, path
            )
            pieces = unixfs.read(store, root)
        sys.stdout.buffer.writelines(pieces)


def ls(args: argparse.Namespace) -> None:
    """List a directory: CID, size of everything below, name. Chunks of a file have no name."""
    if inside.is_by_name(args.path):
        with ipfs_content.opened(home_settings()) as stored:
            inside.ls(args, stored, inside.by_name(stored.archives, args.path))
        return
    with reading.opened(home_settings(), args.path) as store:
        if place := inside.find(store, args.path):
            inside.ls(args, store, place)
            return
        entry = unixfs.load(store, resolve_path(store, args.path))
        pieces = entry.links if entry.kind is Kind.FILE else ()
        for link in pieces or unixfs.entries(store, entry):
            value = {"Name": link.name, "Hash": str(link.cid), "Size": link.tsize}
            print_value(args, value, f"{link.cid} {link.tsize} {link.name}")
