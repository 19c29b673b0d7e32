"""`dpip invite`, on a team server."""

from __future__ import annotations

import socket
import sys
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.http.addresses import is_loopback
from dpip.base.http.invitation import Invitation, is_server_url
from dpip.cli.arguments import add_json
from dpip.cli.output import print_secret
from dpip.client.node import on_demand, queries
from dpip.client.node.servers import note_on_member, warn_that_members_ignore_mirror_rules
from dpip.features.private.commands import add_token, period
from dpip.features.team.answers import TEAM_KEY
from dpip.features.team.status import VARIABLE
from dpip.ipc.admin import NODE_SETTINGS

if TYPE_CHECKING:
    import argparse

    from dpip.settings import Settings


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of the command."""
    add = parser.add_argument
    add("name", nargs="?", default="team", help="Who is invited, such as alice or ci")
    text = "End the invitation after this time, such as 12h, 30d or 8w"
    add("--expires", type=period, metavar="DURATION", help=text)
    add("--url", help="URL at which members reach this node (default: from its settings)")
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Print an invitation; returns the exit code. Raises NotRunning and UsageError."""
    loaded = settings.load()
    on_demand.prepare_to_serve(loaded)
    admin = queries.admin(loaded.home)
    # A service may have DPIP_PUBLIC_URL, which the administrator's shell lacks.
    public_url = loaded.public_url or admin.get(NODE_SETTINGS)["public_url"]
    url = (args.url or public_url or own_url(loaded, admin.node.url)).rstrip("/")
    key = admin.get(TEAM_KEY)
    if not is_server_url(url):
        hint = "use --url with one such as https://packages.example"
        raise UsageError("the URL of this node is not valid", hint=hint)
    token = add_token(loaded.home, args.name, [], args.expires)
    notes = [
        f"Run `dpip join` with this secret line on each machine, or set {VARIABLE} to it.",
        f"To revoke it: dpip private token remove {token['id']}",
    ]
    if is_loopback(urlsplit(url).hostname or ""):
        notes.append("warning: only this machine reaches the node: see the setting host, or --url")
    elif url.startswith("http:"):
        notes.append("warning: without HTTPS, the network can read the token and private packages")
    sys.stderr.writelines(f"{note}\n" for note in notes)
    note_on_member(loaded)
    warn_that_members_ignore_mirror_rules(loaded.home)
    text = Invitation(url, key, token["secret"]).text
    answer = {"invitation": text, "id": token["id"], "expires": token["expires"]}
    print_secret(answer, text, as_json=args.json)
    return 0


def own_url(loaded: Settings, listening: str) -> str:
    """Return the URL at which other machines most likely reach a node."""
    if loaded.public_url:
        return loaded.public_url
    is_everywhere = loaded.host in {"0.0.0.0", "::"}
    host = socket.gethostname().partition(".")[0] if is_everywhere else loaded.host
    named = loaded._replace(host=next(iter(loaded.allowed_hosts), host))
    if loaded.tls_files:
        return named.https_url
    return named._replace(port=urlsplit(listening).port or 80).url
