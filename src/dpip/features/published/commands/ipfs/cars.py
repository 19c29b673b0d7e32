"""`dpip ipfs car`: import and export CAR files."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.files import output
from dpip.cli import team_pins
from dpip.features.published import confidential, ipfs_content, kubo
from dpip.features.published.commands.ipfs.output import (
    action,
    group,
    home_settings,
    last_segment,
    print_value,
    resolve_path,
)
from dpip.features.published.following import reading
from dpip.ipfs import CID, RAW, car, unixfs
from dpip.ipfs.disk import ContentPin
from dpip.ipfs.errors import InvalidBlock, LimitExceeded, NotFound

if TYPE_CHECKING:
    import argparse

    from dpip.features.published.commands.ipfs.output import Actions
    from dpip.ipfs import Blockstore


def declare(actions: Actions) -> None:
    """Declare the commands."""
    cars = group(actions, "car", "Import and export CAR files")
    parser = action(cars, "import", import_, "Import CAR files")
    parser.add_argument("files", nargs="+", type=Path, metavar="FILE", help="CAR file")
    parser = action(cars, "export", export, "Export IPFS content with everything that it links to")
    parser.add_argument("path", metavar="PATH", help="<cid>[/…], /ipfs/… or /ipns/…")
    parser.add_argument(
        "-o", "--output", type=Path, metavar="FILE", help="Default: standard output"
    )


def import_(args: argparse.Namespace) -> None:
    """Store the blocks of CAR files, and pin the roots that the files contain."""
    with ipfs_content.opened(home_settings()) as store:
        for path in args.files:
            with path.open("rb") as file:
                reader = car.read(file)
                store.put(reader)
            for root in filter(store.has, reader.roots):
                _require_known_links(store, root)
                with contextlib.suppress(NotFound):  # A CAR file may have only a part of a DAG.
                    confidential.accept(home_settings(), store, root)
                store.archives.pins.add(root)
                team_pins.share(home_settings().home, [ContentPin(root, "")])
            roots = [str(root) for root in reader.roots]
            print_value(args, {"Roots": roots}, "\n".join(roots))
    kubo.update_daemon(home_settings(), "imported into this node")


def _require_known_links(store: Blockstore, root: CID) -> None:
    """Raise InvalidBlock unless `dpip store gc` can tell what a pin of `root` has to keep."""
    stack, seen = [root], set()
    while stack:
        cid = stack.pop()
        if cid.codec != RAW and cid not in seen and store.has(cid):
            seen.add(cid)
            try:
                stack += unixfs.children(cid, store.get(cid))
            except (InvalidBlock, LimitExceeded) as error:
                raise InvalidBlock(f"cannot pin {root}: {error}") from None


def export(args: argparse.Namespace) -> None:
    """Write a CAR file."""
    if args.output is not None:
        output.check_replaceable(
            args.output, "a CAR file", lambda: ipfs_content.is_car(args.output)
        )
    with reading.opened_to_carry(home_settings(), args.path) as (store, exits):
        root = resolve_path(store, args.path)
        exits.require_unblocked_below(store, root, last_segment(args.path))
        pieces = car.write([root], unixfs.walk(store, root))
        if args.output is None:
            sys.stdout.buffer.writelines(pieces)
        else:
            with output.OutputFile(args.output, private=exits.sharing.is_restricted()) as file:
                file.writelines(pieces)
