"""`dpip pin`: protect files from garbage collection."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import TYPE_CHECKING

from dpip import settings
from dpip.cli.arguments import add_home, add_json
from dpip.cli.output import print_result
from dpip.client import installed_archives
from dpip.client.installed_archives import matching_archives
from dpip.errors import UsageError
from dpip.ipfs.cid import CID
from dpip.ipfs.disk.pins import Pins
from dpip.ipfs.errors import InvalidCid
from dpip.store.content_store import opened

if TYPE_CHECKING:
    import argparse
    from pathlib import Path

    from dpip.client.installed_archives import InstalledArchives
    from dpip.ipfs.disk.archives import Archives
    from dpip.settings import Settings

DEFAULT_NAME = "mine"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    what = "Package such as flask or flask==3.1.3 (its stored files), file name, SHA-256 or CID"
    add = actions.add_parser(
        "add", help="Pin files, or IPFS content with everything that it links to"
    )
    add.add_argument("what", nargs="*", help=what)
    add.add_argument(
        "--installed",
        action="store_true",
        help="Pin the files of all packages that are installed in the environment",
    )
    remove = actions.add_parser("rm", help="Remove pins")
    remove.add_argument("what", nargs="+", help=what)
    remove.add_argument("--all-names", action="store_true", help="Remove the pins of all names")
    listing = actions.add_parser("list", help="List pins")
    for action in (add, remove):
        action.add_argument(
            "--name", default=DEFAULT_NAME, help="Name of the pin (default: %(default)s)"
        )
    add_home(add, remove, listing)
    add_json(add, remove, listing)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code."""
    loaded, found = settings.load(), None
    home = loaded.home
    with opened(home) as archives:
        pins = Pins(archives.store)
        if args.action == "list":
            rows = [{"cid": str(pin.cid), "name": pin.name} for pin in pins]
            print_result(rows, *(f"{row['cid']}  {row['name']}" for row in rows), as_json=args.json)
            return 0
        roots = [root for what in args.what for root in _roots(home, archives, what)]
        if args.action == "add":
            if args.installed:
                found = _installed(loaded, archives)
                roots += found.roots
            elif not roots:
                raise UsageError(
                    "nothing to pin", hint="give a package, a file name or a CID, or --installed"
                )
            for root in roots:
                pins.add(root, args.name)
            gone = len(roots)
        else:
            name = None if args.all_names else args.name
            gone = sum(pins.remove(root, name) for root in roots)
    word = "pinned" if args.action == "add" else "unpinned"
    answer = {word: [str(root) for root in roots]}
    if found is not None:
        answer |= {"taken": found.taken, "missing": found.missing}
    print_result(answer, f"{word} {gone}", as_json=args.json)
    return 0 if gone else 1


def _roots(home: Path, archives: Archives, what: str) -> list[CID]:
    if len(what) == 64 and all(letter in "0123456789abcdef" for letter in what):
        archive = archives.add(what) if archives.files.find(what) else archives.find(what)
    else:
        archive = archives.named(what)
    if archive is not None:
        return [archive.root]
    with suppress(InvalidCid):
        return [CID.parse(what.removeprefix("/ipfs/"))]

    if roots := matching_archives(home, archives, what):
        return roots
    raise UsageError(f"{what!r} is neither a CID nor a stored file or package")


def _installed(loaded: Settings, archives: Archives) -> InstalledArchives:
    """Find the archives of all installed packages, in the store or in pip's cache."""
    wanted, cache = installed_archives.installed(), installed_archives.pip_cache()
    installed_archives.learn_pages(loaded, (name for name, _ in wanted))
    found = installed_archives.archives_of(loaded.home, archives, wanted, cache)
    for filename in found.taken:
        sys.stderr.write(f"imported from pip's cache: {filename}\n")
    for release in found.missing:
        sys.stderr.write(f"warning: not stored: {release}\n")
    return found
