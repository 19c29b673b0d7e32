"""What people do at the team server from their own machine.

dpip team open                  its web page, signed in
dpip team token                 a short-lived token for uploads
dpip private yank               there, unless the package was uploaded to this very node
"""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import aclosing
from typing import TYPE_CHECKING
from urllib.parse import quote

import msgspec

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.http.invitation import Invitation, is_server_url
from dpip.base.pip.config import connection_settings
from dpip.base.system.session import has_browser
from dpip.base.times import moment
from dpip.cli.arguments import add_json
from dpip.cli.output import print_result, print_secret
from dpip.cli.text import printable
from dpip.client.node import changes
from dpip.client.node.servers import on_the_server
from dpip.features.identity.client.sign_in import upload_token
from dpip.features.identity.json_client import JsonClient
from dpip.features.identity.protocol import (
    TOKEN_PREFIX,
    SignInUnavailable,
    connection_for,
    is_from_sign_in,
)
from dpip.features.private import yanks
from dpip.features.private.packages import NoSuchFile, YankRefused
from dpip.features.private.yanks import YankRequest, YankResult
from dpip.features.team.browser import open_secret_link
from dpip.features.team.client import TeamClient, TeamError, TeamUnreachable, require_online
from dpip.features.team.protocol import AskKey, AskTicket, TicketAnswer

if TYPE_CHECKING:
    import argparse

    from dpip.features.team.protocol import Answer, Query
    from dpip.settings import Settings

TOKEN_VARIABLE = "DPIP_UPLOAD_TOKEN"


def add_arguments_for(command: str, parser: argparse.ArgumentParser) -> None:
    """Declare the options of one of this module's commands."""
    add = parser.add_argument
    parser.set_defaults(command=command)
    if command == "open":
        text = "Print the link instead; it works once, within a minute"
        add("--print", action="store_true", help=text)
    if command == "yank":
        text = "A release with all its files, or a single file"
        add("subject", metavar="NAME==VERSION|FILE", help=text)
        text = f"Upload token for the team server (default: ${TOKEN_VARIABLE}, or your sign-in)"
        add("--token", help=text)
        add("--url", help="URL of the server, on a machine that has not joined its team")
        either = parser.add_mutually_exclusive_group().add_argument
        either("--reason", default="", help="Reason, shown when the file is installed all the same")
        either("--undo", action="store_true", help="Let installers choose it again")
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises the errors of the team and of signing in."""
    commands = {"open": _open, "token": _token, "yank": _yank}
    commands[args.command](args, settings.load())
    return 0


def _open(args: argparse.Namespace, loaded: Settings) -> None:
    invitation = _invitation(loaded, "on the server itself, use `dpip node open`")
    answer = asyncio.run(_ask(invitation, loaded, AskTicket()))
    if not isinstance(answer, TicketAnswer):
        raise TeamError(f"the team server {invitation.url} has sent no link")
    link = f"{invitation.url}/open?{quote(answer.ticket)}"
    if args.json or args.print or not (has_browser() and open_secret_link(link)):
        print_secret({"url": link}, link, as_json=args.json)


def _token(args: argparse.Namespace, loaded: Settings) -> None:
    invitation = _invitation(loaded, "on the server itself, use `dpip private token add`")
    if not is_from_sign_in(invitation):
        raise UsageError(
            "this machine has joined with an invitation, which allows no uploads",
            hint="ask for an upload token, which `dpip private token add NAME` prints on the"
            " server; if your team has single sign-on, you can instead `dpip join` its https URL",
        )
    require_online(loaded, invitation.url)
    issued = upload_token(loaded.home, invitation)
    print_result(msgspec.to_builtins(issued), issued.token, as_json=args.json)
    rights = f"upload {', '.join(issued.projects)}" if issued.projects else "only read"
    sys.stderr.write(printable(f"This token may {rights}, until {moment(issued.expires)}") + "\n")


def _yank(args: argparse.Namespace, loaded: Settings) -> None:
    request = YankRequest(args.subject, None if args.undo else args.reason)
    result = None if args.url or args.token else _yank_here(request, loaded)
    result = result or _yank_at_server(request, args, loaded)
    is_undone = request.reason is None
    if args.json:
        print_result(msgspec.to_builtins(result), as_json=True)
    elif result.changed:
        names = printable(", ".join(result.changed))
        sys.stderr.write(f"{'Unyanked' if is_undone else 'Yanked'} {names}\n")
    else:
        state = "not yanked" if is_undone else "already yanked"
        sys.stderr.write(f"Nothing has changed: {request.subject} is {state}\n")
    if result.not_yanked and not is_undone:
        release, names = printable(result.release), printable(", ".join(result.not_yanked))
        sys.stderr.write(
            f"warning: installers can still choose {release}, from {names}\n"
            f"hint: to yank the whole release, run `dpip private yank {release}`\n"
        )


def _yank_here(request: YankRequest, loaded: Settings) -> YankResult | None:
    """Yank an upload of this node. Returns None if it has no such upload, but a team."""
    fields = msgspec.structs.asdict(request)
    try:
        result = changes.change(loaded.home, yanks.yank_uploads, **fields, user=changes.user_name())
    except DpipError as error:
        # An error from the running node has the slug, but not the class.
        if loaded.team and error.slug == NoSuchFile.slug:
            return None
        raise
    return msgspec.convert(result, YankResult)


def _yank_at_server(request: YankRequest, args: argparse.Namespace, loaded: Settings) -> YankResult:
    token = args.token or os.environ.get(TOKEN_VARIABLE)
    needs_token = f"give a token that may upload the project, with --token or {TOKEN_VARIABLE}"
    if args.url:
        url = args.url.rstrip("/").removesuffix("/legacy")
        if not is_server_url(url):
            raise UsageError("--url needs the server's URL, such as https://packages.example")
        if not token:
            raise UsageError("--url needs a token", hint=needs_token)
        require_online(loaded, url)
    else:
        invitation = _invitation(loaded, "or name the server with --url")
        url = invitation.url
        if not (token or is_from_sign_in(invitation)):
            hint = f"{needs_token}. Or, {on_the_server(loaded)}"
            raise YankRefused("an invitation does not allow yanking", hint=hint)
        # In another network, the address may lead to a stranger, who must not get the token.
        asyncio.run(_ask(invitation, loaded, AskKey()))
        token = token or upload_token(loaded.home, invitation).token
    if token.startswith(TOKEN_PREFIX) and not url.startswith("https://"):
        raise UsageError("a token from a sign-in needs the server's https URL")
    client = JsonClient(url, token, connection_for(token, connection_settings()))
    try:
        response = client.post(url + yanks.PATH, request)
        is_missing = response.error_code == NoSuchFile.slug
        return response.decode(YankResult, refused=NoSuchFile if is_missing else YankRefused)
    except SignInUnavailable as error:
        raise TeamUnreachable(error.message) from None


def _invitation(loaded: Settings, alternative: str) -> Invitation:
    if not loaded.team:
        hint = f"run `dpip join` first; {alternative}"
        raise UsageError("this machine is not a member of a team", hint=hint)
    return Invitation.parse(loaded.team)


async def _ask(invitation: Invitation, loaded: Settings, query: Query) -> Answer:
    async with aclosing(TeamClient(invitation, loaded)) as client:
        return await client.ask(query)
