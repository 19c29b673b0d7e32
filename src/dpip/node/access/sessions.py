"""Recognising the owner in a request, and the sessions of `dpip node open` and `team open`."""

from __future__ import annotations

import asyncio
import hmac
import os
import re
from itertools import islice
from typing import TYPE_CHECKING

from starlette.responses import PlainTextResponse, Response

from dpip.base.handlers.requests import PUBLIC_URL, base_path, header
from dpip.base.http.node_proof import PROOF, proof
from dpip.base.system.sockets import is_other_user
from dpip.ipc.owner import SESSION_TIME, member_in
from dpip.ipc.process import this_process
from dpip.node.access.access_control import is_proxied
from dpip.simple.upload import token_from_header

if TYPE_CHECKING:
    from collections.abc import Iterator

    from starlette.requests import Request

    from dpip.ipc.owner import Owner

MAX_SESSIONS = 4
"""Cookies of a request that are checked, each by a signature. A browser sends more than one only
if the node has set them for different paths."""


async def answer_proof(owner: Owner, request: Request) -> Response:
    """`GET /proof?NONCE`: prove to a command that this is its node (`base/http/node_proof.py`)."""
    nonce, pid = request["query_string"].decode("latin-1"), os.getpid()
    signature = proof(owner.token(), nonce, pid, request["client"] or (), request["server"] or ())
    return Response(None, 204, {PROOF: f"{pid} {signature}"})


async def open_page(owner: Owner, request: Request) -> Response:
    """`GET /open?TICKET`: start a session and redirect to the node's web page."""
    ticket = request["query_string"].decode("latin-1")
    # Another user may see the link in the browser's command line, and open it first. But for a
    # member, another user on this machine is the reverse proxy.
    client, server = request.get("client"), request.get("server")
    if member_in(ticket):
        is_ours = True
    elif client is None or server is None or is_proxied(request):
        # The socket is unknown, and so is its user. Behind a trusted proxy, `client` is a claim.
        is_ours = False
    else:
        is_ours = not await asyncio.to_thread(is_other_user, client, server)
    cookie = await asyncio.to_thread(owner.redeem, ticket) if is_ours else None
    headers = {"cache-control": "no-store", "referrer-policy": "no-referrer"}
    if cookie is None:
        command = "dpip team open" if member_in(ticket) else "dpip node open"
        text = f"This link has expired or was already used. Run `{command}` again.\n"
        return PlainTextResponse(text, 403, headers)
    name, path = _cookie_name(owner, request), base_path(request) or "/"
    value = f"{name}={cookie}; Path={path}; HttpOnly; SameSite=Strict; Max-Age={SESSION_TIME:.0f}"
    if request.get("scheme") == "https" or request.get(PUBLIC_URL, "").startswith("https:"):
        value += "; Secure"
    return Response(None, 303, headers | {"set-cookie": value, "location": "/"})


def _cookie_name(owner: Owner, request: Request) -> str:
    server = request.get("server") or ("", 0)
    return owner.cookie_name(server[1])


def has_owner_session(owner: Owner, request: Request) -> bool:
    """Return whether a request has the cookie of an owner's session that has not expired."""
    return "" in map(member_in, _sessions(owner, request))


async def drop_session_of_other_user(owner: Owner, request: Request) -> None:
    """Take the owner's cookie from another account. Browsers send it to all ports of a host."""
    client, server = request.get("client"), request.get("server")
    if not (client and server and has_owner_session(owner, request)):
        return
    if await asyncio.to_thread(is_other_user, client, server):
        request.scope["headers"] = [each for each in request["headers"] if each[0] != b"cookie"]


def member_of_session(owner: Owner, request: Request) -> str | None:
    """Return the hash of the token with which a member's session was started, if there is one."""
    return next(filter(None, map(member_in, _sessions(owner, request))), None)


def _sessions(owner: Owner, request: Request) -> Iterator[str]:
    """Yield the valid sessions among the first `MAX_SESSIONS` cookies with the node's name."""
    cookies = b";".join(value for key, value in request["headers"] if key == b"cookie")
    if not cookies:
        return
    name = re.escape(_cookie_name(owner, request))
    matches = re.finditer(rf";\s*{name}=([^;\s]*)", ";" + cookies.decode("latin-1"))
    for match in islice(matches, MAX_SESSIONS):
        if owner.is_session(match[1]):
            yield match[1]


def is_owner(owner: Owner, request: Request) -> bool:
    """Return whether a request has the owner's token or session."""
    return has_token(owner, request) or has_owner_session(owner, request)


def has_token(owner: Owner, request: Request) -> bool:
    """Return whether a request has the owner's token. A browser's cookie reaches all ports."""
    secret = token_from_header(header(request, b"authorization") or "")
    return secret is not None and owner.is_token(secret)


def is_admin(owner: Owner, request: Request) -> bool:
    """Return whether a request has the admin token for this process."""
    expected = f"Bearer {owner.admin_token(*this_process())}"
    return hmac.compare_digest(
        (header(request, b"authorization") or "").encode(), expected.encode()
    )
