"""`dpip store pin`, `unpin` and `pins`: what garbage collection must keep."""

from __future__ import annotations

import json
import re
import shlex
import sys
from contextlib import suppress
from itertools import chain, islice
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.packages.hashes import is_sha256
from dpip.base.units import counted
from dpip.cli.arguments import add_json
from dpip.cli.output import Progress, Table, print_result
from dpip.cli.streams import print_summary, terminal_of
from dpip.client.environments.installed_archives import (
    archives_of,
    matching_archives,
)
from dpip.ipfs import CID
from dpip.ipfs.disk import PARTIAL, PIN, ContentPin, Pins
from dpip.ipfs.errors import InvalidCid
from dpip.simple.filenames import release_of
from dpip.store.archives.content_store import opened
from dpip.store.archives.pin_names import is_foreign_pin, is_reserved
from dpip.store.catalog.deletions import vouch_for
from dpip.store.databases import Databases
from dpip.store.kept_pages import KeptPages
from dpip.store.state.prefetched import stored_hashes

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator

    from dpip.cli.additions import CommandTable, TeamPinCommands
    from dpip.client.environments.installed_archives import InstalledArchives
    from dpip.ipfs.disk import Archives
    from dpip.settings import Settings

DEFAULT_NAME = "mine"
MAX_TABLE = 2000
"""More pins are printed as plain lines on a terminal too: a table needs all rows in memory."""


def add_arguments_for(command: str, parser: argparse.ArgumentParser) -> None:
    """Declare the options of one of this module's commands."""
    add = parser.add_argument
    parser.set_defaults(action=command)
    what = (
        "Package such as flask or flask==3.1.3 (its stored files), file name, SHA-256, CID or"
        " /ipns/NAME, the last two optionally with @GATEWAY-URL"
    )
    if command == "pin":
        add("what", nargs="*", help=f"{what}; IPFS content is fetched with all that it links to")
        text = "Pin the files of all packages that are installed in the environment"
        add("--installed", action="store_true", help=text)
    elif command == "unpin":
        add("what", nargs="+", help=what)
        add("--all-names", action="store_true", help="Remove the pins of all names")
    if command != "pins":
        add("--name", default=DEFAULT_NAME, help="Name of the pin (default: %(default)s)")
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code."""
    command_table: CommandTable = args.command_table
    _check_name(args)
    loaded = settings.load()
    installed = None
    with opened(loaded.home) as archives:
        if args.action == "pins":
            _list(archives, as_json=args.json)
            return 0
        pins, team_pins = Pins(archives.store), command_table.team_pins()
        is_add = args.action == "pin"
        if is_add:
            team_pins.take_from_bucket(loaded, archives, args.what)
        roots = [
            root
            for what in args.what
            for root in _roots(loaded, archives, what, command_table, fetch=is_add)
        ]
        if is_add:
            if args.installed:
                installed = _installed(loaded, archives, command_table)
                roots += installed.roots
            elif not roots:
                raise UsageError(
                    "nothing to pin", hint="give a package, a file name or a CID, or --installed"
                )
            _vouch_for_single_files(loaded, args.what)
            # First, so that a command which fails leaves no pin on this server alone.
            team_pins.share(loaded.home, [ContentPin(root, args.name) for root in roots])
            for root in roots:
                pins.add(root, args.name)
            _keep_pages(loaded, archives, roots)
            changed = list(dict.fromkeys(roots))
        else:
            # A file may have been pinned under any of its CIDs.
            for archive in filter(None, map(archives.published_as, list(roots))):
                roots += archives.cids(archive)
            name = None if args.all_names else args.name
            changed = _unpin(loaded, pins, team_pins, roots, name)
            if not changed and not args.json:
                _name_other_pins(pins, roots)
        noun = "file" if all(map(archives.published_as, roots)) else "CID"
    word = "pinned" if is_add else "unpinned"
    result = f"{word} {counted(len(changed), noun)}" if changed else f"nothing was {word}"
    for notify in command_table.after_store_change():
        notify(loaded, f"{result} on this node")
    answer = {word: [str(root) for root in changed]}
    if installed is not None:
        answer |= {"taken": installed.from_pip_cache, "missing": installed.missing}
    print_result(answer, result[0].upper() + result[1:], as_json=args.json)
    return 0 if changed else 1


def _check_name(args: argparse.Namespace) -> None:
    is_refused = is_reserved if args.action == "pin" else _is_automatic
    if args.action != "pins" and is_refused(args.name):
        raise UsageError(
            f"dpip itself manages the pins named {args.name!r}", hint="use another name"
        )
    # `dpip store pins` prints one line for each pin.
    if args.action == "pin" and re.search(r"[\x00-\x1f]", args.name):
        raise UsageError(f"{args.name!r} has a control character", hint="use another name")


def _unpin(
    loaded: Settings, pins: Pins, team_pins: TeamPinCommands, roots: list[CID], name: str | None
) -> list[CID]:
    """Remove the pins of a name, or with None all of the user's; return the roots that had one."""

    def is_meant(pin_name: str) -> bool:
        return _is_users(pin_name) if name is None else pin_name == name

    of_team = (pin for pin in team_pins.holding(loaded.home) if is_meant(pin.name))
    ended = team_pins.withdraw(loaded.home, [pin for pin in of_team if pin.cid in roots])
    unpinned = {pin.cid for pin in ended}
    for root in roots:
        for each in pins.names_of(root):
            if is_meant(each) and pins.remove(root, each):
                unpinned.add(root)
    return [root for root in dict.fromkeys(roots) if root in unpinned]


def _is_users(name: str) -> bool:
    # The pins of a followed index or a snapshot end with `dpip index remove` and the like.
    return name != PIN and not is_foreign_pin(name)


def _is_automatic(name: str) -> bool:
    """Return whether a pin only marks a stored file. Without it, any `gc` would delete that."""
    return name == PIN or name.startswith(PARTIAL)


def _keep_pages(loaded: Settings, archives: Archives, roots: list[CID]) -> None:
    """Save what pinned files need to install, so that it survives the loss of `cache.db`."""
    if filenames := [each.filename for each in map(archives.published_as, roots) if each]:
        with Databases(loaded.home) as databases:
            KeptPages(databases.state, databases.catalog).save(archives.pinned_names(), filenames)


def _vouch_for_single_files(loaded: Settings, arguments: list[str]) -> None:
    """Let files that are named one by one return to their page (`node/index/deleted_files.py`)."""
    if arguments := [arg for arg in arguments if is_sha256(arg) or release_of(arg)]:
        with Databases(loaded.home) as databases:
            for arg in arguments:
                hashes = {arg} if is_sha256(arg) else stored_hashes(databases.catalog, [arg])
                # Of two files with one name, one is forged.
                if len(hashes) == 1:
                    vouch_for(databases.catalog, hashes.pop())


def _name_other_pins(pins: Pins, roots: list[CID]) -> None:
    if names := sorted({name for root in roots for name in pins.names_of(root) if _is_users(name)}):
        sys.stderr.write(f"hint: pinned as {', '.join(map(shlex.quote, names))}; add --name NAME\n")


def _list(archives: Archives, *, as_json: bool) -> None:
    """Print the pins while they are read, because each stored file has one."""
    rest = _pin_rows(archives)
    first = list(islice(rest, MAX_TABLE + 1))
    pins = chain(first, rest)
    if as_json:
        sys.stdout.write("[")
        for number, (cid, name, file) in enumerate(pins):
            entry = json.dumps({"cid": cid, "name": name, "filename": file or None})
            sys.stdout.write(f", {entry}" if number else entry)
        sys.stdout.write("]\n")
    elif terminal_of(sys.stdout) and len(first) <= MAX_TABLE:
        # A terminal has no room for both a file's name and its CID.
        rows = sorted((file or cid, name) for cid, name, file in pins)
        print_result(None, as_json=False, table=Table(("file or CID", "pin"), rows))
    else:
        for row in pins:
            sys.stdout.write("  ".join(row).rstrip() + "\n")
    if not first:
        print_summary("No pins")


def _pin_rows(archives: Archives) -> Iterator[tuple[str, str, str]]:
    """Yield the CID and the name of each pin, and the name of its file or ""."""
    for pin in archives.pins:
        archive = archives.published_as(pin.cid)
        yield str(pin.cid), pin.name, archive.filename if archive else ""


def _roots(
    loaded: Settings, archives: Archives, what: str, command_table: CommandTable, *, fetch: bool
) -> list[CID]:
    """Return the roots that an argument names; with `fetch`, all that is below them is stored."""
    if is_sha256(what):
        archive = archives.add(what) if archives.files.find(what) else archives.find(what)
    else:
        archive = archives.named(what)
    if archive is not None:
        archives.claims.add([archive.filename])
        if archives.find(archive.sha256) is not None:
            return [archive.root]
    if _is_address(what):
        return [command_table.root_at_address(loaded, archives, what, fetch=fetch)]
    if roots := matching_archives(loaded.home, archives, what):
        return roots
    hint = "to store a package, download it with `dpip download`" if fetch else None
    raise UsageError(f"{what!r} is neither a CID nor a stored file or package", hint=hint)


def _is_address(what: str) -> bool:
    """Return whether an argument is an IPFS address. A bare domain would be a package."""
    with suppress(InvalidCid):
        return bool(CID.parse(re.split("[@/]", what)[0]))
    return what.startswith(("/ipfs/", "/ipns/", "ipfs://", "ipns://", "http://", "https://"))


def _installed(
    loaded: Settings, archives: Archives, command_table: CommandTable
) -> InstalledArchives:
    """Find the archives of all installed packages, in the store or in pip's cache."""
    with Progress("finding the installed packages"):
        installed = archives_of(loaded, archives, command_table.filtered_upstream)
    for filename in installed.from_pip_cache:
        sys.stderr.write(f"Imported from pip's cache: {filename}\n")
    for release in installed.missing:
        sys.stderr.write(f"warning: not stored: {release}\n")
    return installed
