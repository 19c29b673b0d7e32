"""Access control: every request passes here before any handler sees it.

A node listens on loopback, where web pages, proxies and other users of the machine can reach it,
too. Three checks, in this order:

1. Host. A web page can point a name of its own at this machine (DNS rebinding); the browser then
   takes the node's answers for that page's own. So a request has to name this node as its host.
2. Origin. Browsers say which web site a request comes from. Another site than the node's own may
   read what is public, and change nothing.
3. Caller. Private packages are for readers: clients with an address in `private_readers`, a token
   or a session. Other clients on this machine may be other accounts: they get what is public, and
   are asked for a token for the rest. For strangers, private packages do not exist.
   Handlers ask `Readers` about it. Credentials that are not valid are refused (`policy.py`).

Nothing here grants the right to change anything: uploads need a token, and settings, routes and
mirrors are changed by whoever may write the home's files.
"""

from __future__ import annotations

from functools import lru_cache, partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import CROSS_SITE, PUBLIC_URL, base_path, header
from dpip.base.http.addresses import admitted_networks, is_inside, parse_address, parse_networks
from dpip.simple.upload import token_from_header

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.settings import Settings

_SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
_PROXIED = (b"forwarded", b"x-forwarded-", b"x-real-ip", b"via")
"""Prefixes of headers that proxies add."""
_LINKS = frozenset({b"location", b"content-location"})
_MAX_ADDRESSES = 10_000
OWNERS_ACCOUNT = "dpip.owners_account"
"""Key in a request's scope: it comes from a tool of the owner that was set up without a token."""


class HostNotAllowed(DpipError):
    """The request names a host that is not this node (HTTP 421)."""

    slug = "host-not-allowed"
    http_status = 421
    default_hint = "list the names of this node in the setting allowed_hosts"
    hostname = ""


class CrossSiteRequest(DpipError):
    """Another web site tried to change or start something (HTTP 403)."""

    slug = "cross-site-request"
    http_status = 403


class AccessControl:
    """Checks host and origin of every request, then hands it to the handler of its path."""

    def __init__(self, settings: Settings) -> None:
        self._proxies = parse_networks(settings.trusted_proxies, "trusted_proxies")
        public = urlsplit(settings.public_url)
        self._public_url = settings.public_url.rstrip("/")
        self._public_origin = public.netloc.lower()
        named = {settings.host, public.hostname or "", *settings.allowed_hosts}
        self._hosts = {"localhost", *(name.strip("[]").lower() for name in named if name)}

    async def answer(self, handler: Handler, request: Request) -> Response:
        """Have a request answered. Raises HostNotAllowed and CrossSiteRequest."""
        if self._proxies:
            self._name_client(request)
        host = header(request, b"host")
        if host is not None and not self._is_ours(host, request):
            error = HostNotAllowed(f"this node is not {host[:200]!r}")
            error.hostname = _hostname(host[:200])
            raise error
        cross_site = self._is_cross_site(request, host or "")
        if cross_site and request.method not in _SAFE_METHODS:
            raise CrossSiteRequest("another web site may not change anything here")
        request.scope[CROSS_SITE] = cross_site
        if not (self._public_url and self._is_at_public_url(request, host or "")):
            return await handler(request)
        request.scope[PUBLIC_URL] = self._public_url
        return _redirecting_below(base_path(request), await handler(request))

    def _is_at_public_url(self, request: Request, host: str) -> bool:
        # A proxy that is not told otherwise names the node's own address as the host.
        return host.lower() == self._public_origin or is_proxied(request)

    def _name_client(self, request: Request) -> None:
        """Put the client in the place of trusted proxies, for records. It is no reader by that."""
        client, forwarded = request.get("client"), header(request, b"x-forwarded-for") or ""
        # Each proxy appends its client; what comes before that is the client's own claim.
        for text in reversed(forwarded.split(",")):
            # Azure's Application Gateway adds the port, as in 192.0.2.7:4711 or [2001:db8::7]:4711.
            address = parse_address(text.strip()) or parse_address(_hostname(text.strip()))
            if address is None or client is None or not is_inside(client[0], self._proxies):
                break
            client = request.scope["client"] = (str(address), 0)

    def _is_ours(self, host: str, request: Request) -> bool:
        name = _hostname(host)
        if name in self._hosts:
            return True
        # No URL names a zone, so "%" is part of a name: browsers send http://127.0.0.1*.example/
        # as 127.0.0.1%2A.example.
        literal = None if "%" in name else parse_address(name)
        if literal is not None and literal.is_loopback:
            # To browsers, http://[::ffff:127.0.0.1]/ is not this machine. They would not tell the
            # node that another web site has sent the request.
            return literal.version == 6 or ":" not in name
        # Clients on the network may call this node by any IP address or short name: behind a port
        # mapping or in a container it cannot know its own. A web site can own neither.
        server = parse_address((request.get("server") or ("",))[0])
        over_network = server is not None and not server.is_loopback
        return over_network and (literal is not None or (name.isascii() and "." not in name))

    def _is_cross_site(self, request: Request, host: str) -> bool:
        # "same-site" is another site too: to a browser, all ports of this machine are one site.
        if (header(request, b"sec-fetch-site") or "none") not in {"none", "same-origin"}:
            return True
        origin = header(request, b"origin")
        if origin is None:
            return False
        return origin.partition("://")[2].lower() not in {host.lower(), self._public_origin} - {""}


class Readers:
    """Decides who may read private packages: clients in `networks`, and those with a credential.

    `grants` returns whether a token is valid; `has_session` whether a request has the cookie of a
    valid session. `networks` is the setting `private_readers`.
    """

    def __init__(
        self,
        networks: Sequence[str] | None,
        grants: Callable[[str], bool],
        has_session: Callable[[Request], bool] = lambda _: False,
    ) -> None:
        """Raises UsageError for an invalid network."""
        self._is_reader = _contains(networks or ())
        self._is_admitted = _contains(admitted_networks(networks))
        self._grants = grants
        self._has_session = has_session

    def is_allowed(self, request: Request) -> bool:
        """Return whether a request comes from a reader."""
        return self.is_allowed_by_address(request) or self.is_allowed_by_credential(request)

    def is_allowed_by_address(self, request: Request) -> bool:
        """Return whether a request comes directly, without a proxy, from an allowed network."""
        return _comes_from(request, self._is_reader) or OWNERS_ACCOUNT in request.scope

    def is_local(self, request: Request) -> bool:
        """Return whether a request comes directly from where public packages need no token."""
        return _comes_from(request, self._is_admitted)

    def is_stranger(self, request: Request) -> bool:
        """Return whether a request may use only the services that the owner has opened."""
        return not (self.is_local(request) or self.is_allowed(request))

    def is_allowed_by_credential(self, request: Request) -> bool:
        """Return whether a request has a valid token or session."""
        if request.get(CROSS_SITE):
            return False
        return self.has_valid_token(request) or self._has_session(request)

    def has_valid_token(self, request: Request) -> bool:
        """Return whether the credentials of a request are a valid token, wherever it comes from."""
        secret = token_from_header(header(request, b"authorization") or "")
        return secret is not None and self._grants(secret)


def _contains(networks: Sequence[str]) -> Callable[[str], bool]:
    return lru_cache(_MAX_ADDRESSES)(partial(is_inside, networks=parse_networks(networks)))


def _comes_from(request: Request, contains: Callable[[str], bool]) -> bool:
    client = request.get("client")
    if client is None or request.get(CROSS_SITE):
        return False
    return contains(client[0]) and not is_proxied(request)


def is_proxied(request: Request) -> bool:
    """Return whether a proxy forwarded the request: its client address is then the proxy's."""
    # Without settings of its own nginx adds nothing, but asks in HTTP/1.0, which no installer does.
    is_old = request.get("http_version") == "1.0"
    return is_old or any(name.startswith(_PROXIED) for name, _ in request["headers"])


def _redirecting_below(path: str, response: Response) -> Response:
    """Put the path that a reverse proxy has removed in front of the targets of redirects."""
    for position, (name, value) in enumerate(response.raw_headers):
        if name in _LINKS and value.startswith(b"/") and not value.startswith(b"//"):
            response.raw_headers[position] = name, path.encode() + value
    return response


def _hostname(host: str) -> str:
    """Return the name in a Host header, without port and brackets."""
    if host.startswith("["):
        return host[1:].partition("]")[0].lower()
    return host.partition(":")[0].lower()
