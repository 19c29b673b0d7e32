"""`dpip private`: private packages and the tokens for uploading them.

    dpip private token add ci --project acme-tool     prints the secret, once
    dpip private token list | remove NAME|ID
    dpip private list | log [PROJECT]
    dpip private import URL
    dpip private delete FILE|PROJECT|PATTERN [--version RANGE] [--older-than 90d] [--dry-run]
    dpip private extend [--undo] PROJECT | give-back PROJECT

A running node has applied a change when the command returns.
"""

from __future__ import annotations

import argparse
import sys
from contextlib import contextmanager
from dataclasses import asdict
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.units import format_size
from dpip.cli.arguments import add_json, duration, whole_project
from dpip.cli.output import Table, print_result
from dpip.cli.streams import print_summary
from dpip.cli.text import printable
from dpip.client.node import changes
from dpip.client.node.link import NodeLink
from dpip.client.node.servers import note_on_member, on_the_server
from dpip.features.private import changes as private_changes
from dpip.features.private.answers import TEAM_PACKAGES, TOKEN_USES, NewToken, TeamPackages
from dpip.features.private.commands import delete
from dpip.features.private.packages import NoSuchFile, NoSuchToken, PrivatePackages, file_row
from dpip.ipc.admin import Admin
from dpip.simple.names import normalize
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


MAX_PERIOD = timedelta(days=36525)
_TIME = "%Y-%m-%dT%H:%M:%SZ"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    _tokens(actions.add_parser("token", help="Manage tokens for uploading and reading"))
    listing = actions.add_parser("list", help="List private packages")
    log = actions.add_parser("log", help="Show who changed files, routes, tokens and trust rules")
    log.add_argument("project", nargs="?", type=whole_project, help="Show only this project")
    add_json(listing, log)
    _import(actions.add_parser("import", help="Copy packages from another index"))
    _delete(actions.add_parser("delete", help="Delete files by name, pattern, version or age"))
    extend = actions.add_parser(
        "extend", help="Let uploads of a public project stand beside upstream's files"
    )
    text = "Make the project private or public again, as it was before"
    extend.add_argument("--undo", action="store_true", help=text)
    give_back = actions.add_parser("give-back", help="Let a name come from upstream alone again")
    give_back.add_argument("--delete", action="store_true", help="Delete its uploaded files")
    for action in (extend, give_back):
        action.add_argument("project", help="Name of the project; upstream will be asked for it")


def _delete(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    text = "A file, NAME==VERSION, a project, or a pattern such as 'acme-*' or '*.dev*'"
    add("patterns", nargs="+", metavar="NAME", help=text)
    text = "Only these versions, such as '<2' or '*.dev*'; if repeated, all must match"
    add("--version", action="append", metavar="RANGE", help=text)
    text = "Only releases that were uploaded longer ago than this, such as 90d"
    add("--older-than", type=_age, metavar="DURATION", help=text)
    text = "Of the matching releases of each project, keep the last N and the one installers choose"
    add("--keep", type=int, metavar="N", help=text)
    add("--dry-run", action="store_true", help="List what would be deleted, and change nothing")
    add_json(parser)


def _import(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("source", metavar="URL", help="Index, as for pip's --index-url")
    add(
        "--project",
        action="append",
        default=[],
        metavar="NAME",
        help="Import only this project, or a prefix such as 'acme-*'; repeatable",
    )
    add(
        "--if-public",
        choices=("skip", "extend", "take"),
        default="skip",
        help="If upstream has a project too: skip it (default), put its files beside upstream's,"
        " or take its name",
    )
    add("--dry-run", action="store_true", help="List what would be imported, and change nothing")
    add_json(parser)


def _tokens(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="token_action", required=True, metavar="COMMAND")
    add = actions.add_parser("add", help="Create a token and print it")
    add.add_argument("name", help="Name of the token, such as ci, or alice/laptop for a person's")
    rights = add.add_mutually_exclusive_group()
    rights.add_argument(
        "--project",
        action="append",
        metavar="NAME",
        help="Upload only this project, or a prefix such as 'acme-*'; repeatable",
    )
    rights.add_argument(
        "--read-only", dest="project", action="store_const", const=[], help="Allow no uploads"
    )
    listing = actions.add_parser(
        "list", help="List tokens and their last use, without their secrets"
    )
    add.add_argument(
        "--expires",
        type=period,
        metavar="DURATION",
        help="Expire after this time, such as 12h, 30d or 8w",
    )
    add_json(add, listing)
    remove = actions.add_parser("remove", help="Revoke a token")
    remove.add_argument("token", metavar="NAME|ID", help="Name or ID of the token")


def period(text: str) -> timedelta:
    """Read how long a token is valid. The type of an argument."""
    if not 1 <= (length := duration(text)) <= MAX_PERIOD.total_seconds():
        raise argparse.ArgumentTypeError(f"{text!r} is not between a second and 100 years")
    return timedelta(seconds=length)


def _age(text: str) -> timedelta:
    """Read `--older-than`. Whoever means months by `6m` would lose nearly all releases."""
    if text.strip().endswith("m"):
        raise argparse.ArgumentTypeError(
            f"{text!r} is ambiguous: write months as days, such as 180d, or minutes as in 6min"
        )
    return period(text)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises NoSuchToken and NoSuchFile."""
    loaded = settings.load()
    with pointing_to_server(loaded):
        exit_code = _run_action(loaded, args)
    # The list has the team's packages too.
    if args.action != "list":
        note_on_member(loaded)
    return exit_code


@contextmanager
def pointing_to_server(loaded: settings.Settings) -> Iterator[None]:
    """On a member, say where to run a command that finds no such file or token.

    The command is not refused at once, because a member may have uploads and tokens of its own.
    """
    try:
        yield
    except DpipError as error:
        # An error from the running node has the slug, but not the class.
        if loaded.team and error.as_dict()["error"] in {NoSuchFile.slug, NoSuchToken.slug}:
            error.hint = f"this machine is a member; {on_the_server(loaded)}"
        raise


def _run_action(loaded: settings.Settings, args: argparse.Namespace) -> int:
    if args.action == "import":
        from dpip.features.private.commands import import_packages  # noqa: PLC0415 - slow

        return import_packages.run(loaded, args)
    if args.action == "extend":
        from dpip.features.private.commands import extend  # noqa: PLC0415 - slow

        return extend.run(loaded, args)
    home, user = loaded.home, changes.user_name()
    action = f"token {args.token_action}" if args.action == "token" else args.action
    if show := {"list": _list, "token list": _list_tokens, "log": _log}.get(action):
        with Databases(home) as databases:
            show(PrivatePackages(databases.state), args)
    elif action == "token add":
        _add_token(home, args)
    elif action == "token remove":
        changes.change(home, private_changes.remove_token, name_or_id=args.token, user=user)
        print_summary(f"Revoked the token {args.token}")
    elif action == "delete":
        return delete.run(loaded, args)
    else:
        give_back = private_changes.give_back_project
        changes.change(home, give_back, project=args.project, user=user, delete=args.delete)
        print_summary(f"Gave {args.project} back: it comes from upstream alone")
    return 0


def add_token(
    home: Path, name: str, projects: list[str] | None, lasts: timedelta | None
) -> NewToken:
    """Create a token that may upload some projects, or all of them for None."""
    now = datetime.now(UTC)
    return changes.change(
        home,
        private_changes.add_token,
        name=name,
        projects=projects,
        now=f"{now:{_TIME}}",
        expires=None if lasts is None else f"{now + lasts:{_TIME}}",
        user=changes.user_name(),
    )


def _add_token(home: Path, args: argparse.Namespace) -> None:
    token = add_token(home, args.name, args.project, args.expires)
    print_result(token, token["secret"], as_json=args.json)
    if not args.json:
        usage = "use it as the password of the user __token__; it is shown only once"
        sys.stderr.write(f"token {token['id']}: {usage}\n")


def _expiry(time: str) -> str:
    return f"{time} (expired)" if datetime.fromisoformat(time) <= datetime.now(UTC) else time


def _list_tokens(private: PrivatePackages, args: argparse.Namespace) -> None:
    tokens = private.tokens()
    last_uses: dict[str, str] = {}
    unused = "never"
    try:
        # A node knows of uses that it has not saved yet.
        admin = Admin.find(settings.find_home())
        uses = admin.get(TOKEN_USES) if admin else private.token_uses.read()
        last_uses = {key: f"{datetime.fromtimestamp(at, UTC):{_TIME}}" for key, at in uses.items()}
    except DpipError as error:
        sys.stderr.write(f"warning: the last uses are not known: {error.message}\n")
        unused = "unknown"
    lines = [
        f"{token.id}  {token.name}  {_scope(token.projects)}"
        + (f"  until {_expiry(token.expires)}" if token.expires else "")
        + f"  last used {last_uses.get(token.id, unused)}"
        for token in tokens
    ]
    rows = [
        (
            token.id,
            token.name,
            _scope(token.projects),
            _expiry(token.expires) if token.expires else "never",
            last_uses.get(token.id, unused)[:16].replace("T", " "),
        )
        for token in tokens
    ]
    table = Table(("ID", "name", "may upload", "expires", "last used (UTC)"), rows)
    facts = [asdict(token) | {"last_used": last_uses.get(token.id)} for token in tokens]
    print_result(facts, *lines, as_json=args.json, table=table)
    if not tokens:
        print_summary("No tokens")


def _list(private: PrivatePackages, args: argparse.Namespace) -> None:
    uploaders = private.uploaders()
    rows = [
        file_row(name, file, uploaders.get(file.filename, ""))
        for name in private.projects()
        for page in [private.project(name)]
        if page is not None
        for file in page.files
    ]
    of_team = _packages_of_team()
    rows += of_team["files"]
    lines = [
        f"{row['filename']}  {row['size']}  {row['sha256']}  by {row['uploader'] or 'unknown'}"
        + _mark(row["yanked"])
        for row in rows
    ]
    cells = [
        (
            row["filename"] + _mark(row["yanked"]).replace("  ", "\n  ", 1),
            format_size(row["size"] or 0),
            (row["uploaded"] or "")[:10],
            row["uploader"],
        )
        for row in rows
    ]
    table = Table(("file", "size", "uploaded", "by"), cells)
    print_result(rows, *lines, as_json=args.json, table=table)
    if names := printable(", ".join(of_team["unavailable"])):
        sys.stderr.write(f"warning: the team also has {names}, but its node sends no files now\n")
    elif not rows:
        print_summary("No private packages")


def _packages_of_team() -> TeamPackages:
    """Return the node's answer about the team's packages; an empty one if this is no member."""
    loaded = settings.load()
    if not loaded.team:
        return {"files": [], "unavailable": []}
    return NodeLink(loaded).admin.get(TEAM_PACKAGES)


def _log(private: PrivatePackages, args: argparse.Namespace) -> None:
    entries = private.log(args.project and normalize(args.project))
    lines = [
        printable(f"{each.at[:19]}Z  {each.action}  {each.filename}  by {each.user or 'unknown'}")
        + (f": {printable(each.reason)}" if each.reason else "")
        for each in entries
    ]
    cells = [
        (
            each.at[:16].replace("T", " "),
            each.action,
            printable(each.filename) + (f"\n  {printable(each.reason)}" if each.reason else ""),
            printable(each.user or "unknown"),
        )
        for each in entries
    ]
    table = Table(("time (UTC)", "action", "subject", "by"), cells)
    print_result(list(map(asdict, entries)), *lines, as_json=args.json, table=table)
    if not entries:
        print_summary("Nothing was uploaded")


def _scope(projects: tuple[str, ...] | None) -> str:
    return "every project" if projects is None else ", ".join(projects) or "read-only"


def _mark(yanked: object) -> str:
    return "" if yanked is None else f"  yanked: {printable(str(yanked)) or 'no reason given'}"
