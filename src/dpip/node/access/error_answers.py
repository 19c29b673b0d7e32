"""The response for an error: its status, its reason, and URLs for nobody but the owner.

An error names the URL that has failed, and that of an index may hold a token. Any route can end in
such an error, so handlers raise their errors, and the monitor turns them into responses here.
"""

from __future__ import annotations

import math
import re
from html import escape
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import base_path, header
from dpip.base.handlers.responses import NOT_CACHED, ErrorResponse
from dpip.base.http.addresses import is_loopback
from dpip.base.http.errors import OWN_ERROR
from dpip.base.secrets.url_secrets import hide_urls
from dpip.cache.outages import HostLost
from dpip.ipc.relay_protocol import DO_NOT_RETRY, RELAY
from dpip.node.access.access_control import is_proxied
from dpip.node.index.private_index import NoPrivateFiles
from dpip.simple.repository import (
    CredentialsRequired,
    ProjectNotFound,
    UpstreamUnavailable,
    status_of,
)
from dpip.simple.server import agent_of

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.node.interfaces.explainer import Explainer

MAX_RETRY_AFTER = 60
"""The most seconds that a client is told to wait."""
_NOT_IN_HEADER = re.compile(r"[^ -~]")
_OF_BROWSER = "text/html,application/xhtml+xml"
"""How the header Accept begins when a person opens a link. No package tool sends that."""
_PAGE = """<!DOCTYPE html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>dpip</title>
<h1>{message}</h1>
<p>{hint}</p>
<p><a href="{root}/">Go to this node's page</a></p>
</html>
"""


class PoetryCredentialsRequired(DpipError):
    """poetry has sent no valid token. It gets HTTP 409, because it would ignore a 401."""

    slug = "poetry-login-required"  # Scripts rely on this name.
    http_status = 409
    default_hint = "run `dpip join`, or put a token for this host into ~/.netrc"


class _FinalOutage(UpstreamUnavailable):
    """An outage that will not end while a tool retries."""

    http_status = DO_NOT_RETRY


def error_response(
    error: DpipError,
    *,
    for_owner: bool,
    public_hosts: Container[str] = (),
    request: Request | None = None,
) -> ErrorResponse:
    """Return an error as JSON, or as text if its own headers say so. No cache may keep it.

    `public_hosts` are the names of the hosts that everybody may be told. If `request` is from a
    person with a browser, the error is a page.
    """
    message, hint = error.message, error.hint
    if not (for_owner or error.has_public_urls):
        message, hint = hide_urls(message, public_hosts), hide_urls(hint, public_hosts)
    headers = {"content-type": "application/json", **NOT_CACHED, **error.headers}
    headers[OWN_ERROR] = error.slug
    if isinstance(error, CredentialsRequired):
        headers["www-authenticate"] = 'Basic realm="dpip"'
    if error.retry_after is not None:
        headers["retry-after"] = str(min(max(1, math.ceil(error.retry_after)), MAX_RETRY_AFTER))
    if request is not None and (header(request, b"accept") or "").startswith(_OF_BROWSER):
        headers["content-type"] = "text/html; charset=utf-8"
        headers["content-security-policy"] = "default-src 'none'; frame-ancestors 'none'"
        texts = {"message": message, "hint": hint, "root": base_path(request)}
        page = _PAGE.format_map({name: escape(text) for name, text in texts.items()})
        body = page.encode(errors="replace")
    elif headers["content-type"].startswith("text/plain"):
        body = (f"{message} ({error.slug})\n" + (f"hint: {hint}\n" if hint else "")).encode()
    else:
        body = msgspec.json.encode({"error": error.slug, "message": message, "hint": hint})
    status = status_of(error)
    if request is not None and _would_hide_team_server(error, request):
        # pip skips such a page as it does one with an error, but warns of the unknown type.
        # https://github.com/pypa/pip/blob/main/src/pip/_internal/index/collector.py
        status = 200
        headers["content-type"] = f"none, because {_NOT_IN_HEADER.sub('?', message)}"
    response = ErrorResponse(error, body, status, reason=message)
    response.headers.update(headers)
    return response


def _would_hide_team_server(error: DpipError, request: Request) -> bool:
    """Return whether plain pip would say "no matching distribution" for a team server's fault."""
    if not (isinstance(error, UpstreamUnavailable) and error.is_of_team_server):
        return False
    # Behind a proxy, its command gives the reason.
    is_plain = header(request, RELAY.encode()) is None
    return is_plain and request["path"].endswith("/") and agent_of(request).hides_page_errors


async def explaining_outages(
    explainers: Sequence[Explainer], handler: Handler, request: Request
) -> Response:
    """Await a handler, and let features add to its error for an outage."""
    try:
        return await handler(request)
    except UpstreamUnavailable as error:
        explained = error
        for explainer in explainers:
            explained = explainer.explain_outage(explained)
        raise explained from None


def stopping_tool(error: DpipError, request: Request) -> DpipError:
    """Return the error that the client of a request gets in place of `error`."""
    agent = agent_of(request)
    # poetry takes 401, 403 and 404 to mean that a source does not have a project, and goes on to
    # the next one, where a stranger may own the name. It sends its credentials without being asked
    # for them, so it has no use for a 401.
    goes_on = agent.ignores_login_errors and request.method == "GET"
    if goes_on and isinstance(error, CredentialsRequired):
        return PoetryCredentialsRequired(error.message)
    # Before the first release of a project, `uv publish` accepts no other refusal than a 404.
    if agent.publishes and isinstance(error, NoPrivateFiles):
        return ProjectNotFound(error.message)
    # pip and pdm go on to their next index after any error, and only their retries delay that.
    # Clients on other machines keep theirs too: a load balancer may have a server that is well.
    if agent.stops_at_page_errors and _is_from_this_machine(request):
        if isinstance(error, HostLost):
            return _FinalOutage(f"not available offline: {error.message}", hint=error.hint)
        if isinstance(error, UpstreamUnavailable) and error.is_untrusted:
            return _FinalOutage(error.message, hint=error.hint)
    return error


def _is_from_this_machine(request: Request) -> bool:
    client = request.get("client")
    return client is not None and is_loopback(client[0]) and not is_proxied(request)
