"""`dpip ipfs add`: import files."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.cli.output import Progress
from dpip.features.published import ipfs_content, kubo
from dpip.features.published.commands.ipfs.output import action, home_settings, print_value
from dpip.features.servers import pin_commands
from dpip.ipfs.disk import Batch, ContentPin
from dpip.ipfs.unixfs import FileHasher, Profile

if TYPE_CHECKING:
    import argparse

    from dpip.features.published.commands.ipfs.output import Actions

READ = 2**20


def declare(actions: Actions) -> None:
    """Declare the command."""
    parser = action(actions, "add", run, "Add and pin files, and print their CIDs")
    parser.add_argument("files", nargs="+", type=Path, metavar="FILE", help="File to add")
    parser.add_argument("-q", "--quiet", action="store_true", help="Print only CIDs")
    parser.add_argument(
        "-s",
        "--chunker",
        default=Profile().chunker,
        help="size-N, rabin[-MIN-AVG-MAX] or fastcdc-AVG (default: %(default)s)",
    )
    parser.add_argument(
        "-t", "--trickle", action="store_true", help="Use the trickle layout, not the balanced one"
    )


def run(args: argparse.Namespace) -> None:
    """Add the files; print a line for each."""
    for path in args.files:
        if path.is_dir():
            raise UsageError(f"{path} is a directory", hint="name the files in it")
    profile = Profile(args.chunker, trickle=args.trickle)
    total, done = sum(path.stat().st_size for path in args.files), 0
    with (
        ipfs_content.opened(home_settings()) as content,
        Progress("adding", unit="B", quiet=args.quiet) as progress,
    ):
        for path in args.files:
            with path.open("rb") as source, Batch(content.archives.store) as batch:
                hasher = FileHasher(profile, batch.add)
                while piece := source.read(READ):
                    hasher.update(piece)
                    done += len(piece)
                    progress.show(total, done, path.name)
                file = hasher.finish()
            content.archives.pins.add(file.cid)
            pin_commands.share(home_settings().home, [ContentPin(file.cid, "")])
            value = {"Name": path.name, "Hash": str(file.cid), "Size": str(file.tsize)}
            text = str(file.cid) if args.quiet else f"added {file.cid} {path.name}"
            print_value(args, value, text)
    kubo.update_daemon(home_settings(), "added to this node")
