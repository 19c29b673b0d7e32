"""`dpip ipfs car`: import and export CAR files."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.files import output
from dpip.features.published import confidential, ipfs_content, kubo, tree
from dpip.features.published.commands.ipfs.output import (
    action,
    group,
    home_settings,
    last_segment,
    print_value,
    resolve_path,
)
from dpip.features.published.following import reading
from dpip.features.servers import pin_commands
from dpip.ipfs import CID, RAW, car, inline, unixfs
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
    """Store the blocks of CAR files, and pin their roots. Together they must be complete."""
    with ipfs_content.opened(home_settings()) as store:
        roots_of_files = []
        for path in args.files:
            with path.open("rb") as file:
                reader = car.read(file)
                store.put(reader)
            roots_of_files.append(reader.roots)
        for roots in roots_of_files:
            for root in roots:
                # Before it is complete: what is stored of it must not be served to strangers.
                with contextlib.suppress(NotFound):
                    confidential.accept(home_settings(), store, root)
        for roots in roots_of_files:
            for root in roots:
                _require_complete(store, root)
                store.archives.pins.add(root)
                pin_commands.share(home_settings().home, [ContentPin(root, "")])
            print_value(args, {"Roots": [*map(str, roots)]}, "\n".join(map(str, roots)))
    kubo.update_daemon(home_settings(), "imported into this node")


def _require_complete(store: Blockstore, root: CID) -> None:
    """Raise IpfsError unless all is stored that a pin of `root` has to keep."""
    stack, seen = [root], set()
    while stack:
        cid = stack.pop()
        if cid in seen:
            continue
        seen.add(cid)
        if inline(cid) is None and not store.has(cid):
            raise NotFound(f"{root} is not pinned, because it is incomplete: {cid} is missing")
        if cid.codec != RAW:
            try:
                stack += unixfs.children(cid, unixfs.get(store, cid))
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
        with contextlib.suppress(InvalidBlock):  # It is no UnixFS, and so no index.
            tree.require_importable(tree.count_files(store, root))
        pieces = car.write([root], unixfs.walk(store, root))
        if args.output is None:
            sys.stdout.buffer.writelines(pieces)
        else:
            with output.OutputFile(args.output, private=exits.sharing.is_restricted()) as file:
                file.writelines(pieces)
