"""`dpip private`: private packages and the tokens for uploading them.

    dpip private token add ci --project acme-tool     prints the secret, once
    dpip private token list | rm ID
    dpip private list
    dpip private yank FILE --reason "…" | unyank FILE | delete FILE

A running node applies changes within two seconds.
"""

from __future__ import annotations

import json
import re
import sys
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.cli.arguments import add_home, add_json
from dpip.home import Home, prepare

if TYPE_CHECKING:
    import argparse

    from dpip.mirror.pages.private import PrivatePackages

_TIME = "%Y-%m-%dT%H:%M:%SZ"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    _tokens(actions.add_parser("token", help="Manage upload tokens"))
    listing = actions.add_parser("list", help="List private packages")
    add_json(listing)
    yank = actions.add_parser("yank", help="Yank a file: installers skip it unless pinned")
    yank.add_argument(
        "--reason", default="", help="Reason, shown when the file is installed all the same"
    )
    unyank = actions.add_parser("unyank", help="Undo a yank")
    delete = actions.add_parser("delete", help="Delete a file permanently")
    for action in (yank, unyank, delete):
        action.add_argument("filename", metavar="FILE")
    add_home(*actions.choices.values())


def _tokens(parser: argparse.ArgumentParser) -> None:
    actions = parser.add_subparsers(dest="token_action", required=True, metavar="COMMAND")
    add = actions.add_parser("add", help="Create a token and print it")
    add.add_argument("name", help="Name of the token, such as ci")
    add.add_argument(
        "--project", action="append", metavar="NAME", help="Allow only this project; repeatable"
    )
    listing = actions.add_parser("list", help="List tokens, without their secrets")
    add.add_argument(
        "--expires",
        type=period,
        metavar="PERIOD",
        help="Expire after this time, such as 12h, 30d or 8w",
    )
    add_json(add, listing)
    actions.add_parser("rm", help="Revoke a token").add_argument("id")
    add_home(*actions.choices.values())


def period(text: str) -> timedelta:
    """Parse `12h`, `30d` or `8w`. Raises ValueError."""
    found = re.fullmatch("([1-9][0-9]{0,3})([hdw])", text)
    if found is None:
        raise ValueError(text)
    return int(found[1]) * timedelta(hours={"h": 1, "d": 24, "w": 168}[found[2]])


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises NoSuchToken and NoSuchFile."""
    from dpip.mirror.pages.private import PrivatePackages

    home = settings.load().home
    prepare(home)
    private = PrivatePackages(Home(home).private)
    try:
        if args.action == "token":
            _token(private, args)
        elif args.action == "list":
            _list(private, as_json=args.json)
        elif args.action == "delete":
            private.delete(args.filename)
        else:
            private.yank(args.filename, args.reason if args.action == "yank" else None)
    finally:
        private.close()
    return 0


def _token(private: PrivatePackages, args: argparse.Namespace) -> None:
    if args.token_action == "rm":
        private.drop_token(args.id)
        return
    if args.token_action == "list":
        rows = [_row(token) for token in private.tokens()]
        lines = [
            f"{row['id']}  {row['name']}  {_scope(row['projects'])}"
            + (f"  until {row['expires']}" if row["expires"] else "")
            for row in rows
        ]
        _print(rows, lines, as_json=args.json)
        return
    now = datetime.now(UTC)
    expires = None if args.expires is None else f"{now + args.expires:{_TIME}}"
    token, secret = private.add_token(args.name, args.project, f"{now:{_TIME}}", expires)
    _print({**_row(token), "secret": secret}, [secret], as_json=args.json)
    if not args.json:
        sys.stderr.write(f"token {token.id}: user name __token__, this password; shown only once\n")


def _list(private: PrivatePackages, *, as_json: bool) -> None:
    rows = [
        {"project": name, "filename": file.filename, "size": file.size, "sha256": file.sha256,
         "uploaded": file.upload_time, "yanked": file.yanked}
        for name in private.projects()
        for page in [private.project(name)]
        if page is not None
        for file in page.files
    ]  # fmt: skip
    lines = [
        f"{row['filename']}  {row['size']}  {row['sha256']}{_mark(row['yanked'])}" for row in rows
    ]
    _print(rows, lines, as_json=as_json)


def _row(token: Any) -> dict[str, Any]:
    return {
        "id": token.id,
        "name": token.name,
        "projects": token.projects,
        "created": token.created,
        "expires": token.expires,
    }


def _scope(projects: tuple[str, ...] | None) -> str:
    return "every project" if projects is None else ", ".join(projects)


def _mark(yanked: object) -> str:
    return "" if yanked is None else f"  yanked: {yanked or 'no reason given'}"


def _print(value: object, lines: list[str], *, as_json: bool) -> None:
    text = json.dumps(value) + "\n" if as_json else "".join(f"{line}\n" for line in lines)
    sys.stdout.write(text)
