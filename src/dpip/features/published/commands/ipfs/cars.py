"""`dpip ipfs car`: import and export CAR files."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base import output
from dpip.features.published import ipfs_content, kubo, reading
from dpip.features.published.commands.ipfs.output import (
    action,
    boolean,
    group,
    home_settings,
    print_value,
    resolve_path,
)
from dpip.ipfs import car, unixfs

if TYPE_CHECKING:
    import argparse
    from typing import BinaryIO

    from dpip.features.published.commands.ipfs.output import Actions
    from dpip.features.published.ipfs_content import Content
    from dpip.ipfs import CID


def declare(actions: Actions) -> None:
    """Declare the commands."""
    cars = group(actions, "car", "Import and export CAR files")
    parser = action(cars, "import", import_, "Import CAR files")
    parser.add_argument(
        "files", nargs="+", metavar="FILE", help="CAR file, or - for standard input"
    )
    parser.add_argument(
        "--pin-roots",
        type=boolean,
        nargs="?",
        const=True,
        default=True,
        metavar="=BOOL",
        help="Pin the roots (default: true)",
    )
    parser = action(cars, "export", export, "Export IPFS content with everything that it links to")
    parser.add_argument("path", metavar="PATH", help="<cid>[/…], /ipfs/… or /ipns/…")
    parser.add_argument(
        "-o", "--output", type=Path, metavar="FILE", help="Default: standard output"
    )


def import_(args: argparse.Namespace) -> int:
    """Store the blocks of CAR files, and pin the roots that the files contain."""
    with ipfs_content.opened(home_settings()) as store:
        for name in args.files:
            if name == "-":
                roots, count = _read(store, sys.stdin.buffer)
            else:
                with Path(name).open("rb") as file:
                    roots, count = _read(store, file)
            _pin(args, store, roots)
            text = "\n".join(map(str, roots))
            print_value(args, {"Roots": [str(root) for root in roots], "Blocks": count}, text)
    kubo.update_daemon(home_settings(), "imported into this home")
    return 0


def _read(store: Content, source: BinaryIO) -> tuple[tuple[CID, ...], int]:
    reader = car.read(source)
    count = 0
    batch = []
    for block in reader:
        batch.append(block)
        count += 1
        if len(batch) == 256:
            store.put(batch)
            batch = []
    store.put(batch)
    return reader.roots, count


def _pin(args: argparse.Namespace, store: Content, roots: tuple[CID, ...]) -> None:
    for root in roots:
        if args.pin_roots and store.has(root):
            store.pins.add(root)


def export(args: argparse.Namespace) -> int:
    """Write a CAR file."""
    if args.output is not None:
        output.check(args.output)
    with reading.opened(home_settings(), args.path) as store:
        root = resolve_path(store, args.path)
        pieces = car.write([root], unixfs.walk(store, root))
        if args.output is None:
            sys.stdout.buffer.writelines(pieces)
        else:
            with output.OutputFile(args.output) as file:
                file.writelines(pieces)
    return 0
