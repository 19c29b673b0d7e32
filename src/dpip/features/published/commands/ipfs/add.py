"""`dpip ipfs add`: import files and directories."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.cli.output import Progress
from dpip.features.published import ipfs_content, kubo
from dpip.features.published.commands.ipfs.output import action, boolean, home_settings, print_value
from dpip.ipfs.unixfs import Importer, profile, size_to_add

if TYPE_CHECKING:
    import argparse

    from dpip.features.published.commands.ipfs.output import Actions
    from dpip.ipfs import Blockstore
    from dpip.ipfs.unixfs import AddedEntry, Profile


def declare(actions: Actions) -> None:
    """Declare the command."""
    parser = action(actions, "add", run, "Add files and directories, and print their CIDs")
    parser.add_argument(
        "paths", nargs="+", metavar="PATH", help="File, directory, or - for standard input"
    )
    parser.add_argument(
        "-r", "--recursive", action="store_true", help="Add directories recursively"
    )
    parser.add_argument("-Q", "--quieter", action="store_true", help="Print only the last CID")
    parser.add_argument("-q", "--quiet", action="store_true", help="Print only CIDs")
    parser.add_argument(
        "-n", "--only-hash", action="store_true", help="Print the CIDs without storing anything"
    )
    parser.add_argument(
        "-w", "--wrap-with-directory", action="store_true", help="Put the files into a directory"
    )
    parser.add_argument("-H", "--hidden", action="store_true", help="Include hidden files")
    parser.add_argument(
        "--profile", default="unixfs-v1-2025", help="unixfs-v1-2025 (default) or unixfs-v0-2015"
    )
    parser.add_argument("--cid-version", type=int, choices=(0, 1), help="Default: from the profile")
    parser.add_argument(
        "-s", "--chunker", help="size-N, rabin[-MIN-AVG-MAX], buzhash or fastcdc-AVG"
    )
    parser.add_argument(
        "--raw-leaves",
        type=boolean,
        nargs="?",
        const=True,
        metavar="=BOOL",
        help="Store file data in raw blocks",
    )
    parser.add_argument(
        "-t", "--trickle", action="store_true", help="Use the trickle layout, not the balanced one"
    )
    parser.add_argument(
        "--max-file-links", type=int, metavar="N", help="Maximum number of links in a block"
    )
    parser.add_argument(
        "--pin",
        type=boolean,
        nargs="?",
        const=True,
        default=True,
        metavar="=BOOL",
        help="Pin what is added (default: true)",
    )
    parser.add_argument("--pin-name", default="", metavar="NAME", help="Name of the pin")


def run(args: argparse.Namespace) -> int:
    """Add the paths; print a line for each file and directory."""
    chosen = profile(
        args.profile,
        cid_version=args.cid_version,
        chunker=args.chunker,
        raw_leaves=args.raw_leaves,
        max_links=args.max_file_links,
        trickle=args.trickle,
    )
    if args.only_hash:
        _add(args, None, chosen)
        return 0
    with ipfs_content.opened(home_settings()) as store:
        for root in _add(args, store, chosen):
            if args.pin:
                store.pins.add(root.link.cid, args.pin_name)
    if args.pin:
        kubo.update_daemon(home_settings(), "added to this home")
    return 0


def _add(args: argparse.Namespace, store: Blockstore | None, chosen: Profile) -> list[AddedEntry]:
    """Add the paths and return their roots, or that of the directory around them."""
    roots: list[AddedEntry] = []
    with Progress("adding", unit="B", quiet=args.quiet or args.quieter) as progress:
        total = _total_size(args)
        importer = Importer(
            store, chosen, hidden=args.hidden, progress=partial(progress.show, total)
        )
        for text in args.paths:
            parts = _parts(importer, text)
            roots.append(parts[-1])
            for part in parts:
                _print(args, part, last=False)
    if args.wrap_with_directory:
        roots = [importer.wrap(roots)]
        _print(args, roots[0], last=False)
    _print(args, roots[-1], last=True)
    return roots


def _total_size(args: argparse.Namespace) -> int:
    """Return the bytes to read, or 0 if that is unknown. Raises UsageError and OSError."""
    total = 0
    for text in args.paths:
        if text != "-":
            if Path(text).is_dir() and not args.recursive:
                raise UsageError(f"{text} is a directory", hint="use -r")
            total += size_to_add(Path(text), hidden=args.hidden)
    return 0 if "-" in args.paths else total


def _parts(importer: Importer, text: str) -> list[AddedEntry]:
    if text == "-":
        added = importer.add_stream(sys.stdin.buffer)
        importer.flush()
        return [added]
    path = Path(text)
    return list(importer.add(path, path.resolve().name))


def _print(args: argparse.Namespace, part: AddedEntry, *, last: bool) -> None:
    if args.quieter is not last and not args.json:
        return
    if args.json and last:
        return
    cid = str(part.link.cid)
    value = {"Name": part.path, "Hash": cid, "Size": str(part.link.tsize)}
    text = cid if args.quiet or args.quieter else f"added {cid} {part.path or cid}"
    print_value(args, value, text)
