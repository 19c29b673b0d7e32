"""Access control: every request passes here before any application sees it.

A node listens on loopback, where web pages, proxies and other users of the machine can reach it,
too. Three checks, in this order:

1. Host. A web page can point a name of its own at this machine (DNS rebinding); the browser then
   takes the node's answers for that page's own. So a request has to name this node as its host.
2. Origin. Browsers say which web site a request comes from. Another site than the node's own may
   read what is public, and change nothing.
3. Caller. Private packages are for readers: clients with an address in `private_readers`, a token
   or the owner's session. For all others such packages do not exist.
   Applications ask `Readers` about it. A login that is not valid is refused (`policy.py`).

Hosts of the subdomain gateway, `<cid>.ipfs.localhost`, run anybody's scripts. Their requests reach
only the content that the host names, and always count as those of another site.

Nothing here grants the right to change anything: uploads need a token, and settings, routes and
mirrors are changed by whoever may write the home's files.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.errors import DpipError
from dpip.http.addresses import is_inside, parse_address, parse_networks
from dpip.ipfs.gateway.subdomains import Subdomain
from dpip.simple.server.asgi import PUBLIC_URL, base_path, header, send_error
from dpip.simple.server.upload import token_from_header

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from dpip.node.http.mounts import Application
    from dpip.settings import Settings
    from dpip.simple.server.asgi import Message, Receive, Scope, Send

CROSS_SITE = "dpip.cross_site"
"""Key in a request's scope: whether the request comes from another web site."""
_SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
_PROXIED = (b"forwarded", b"x-forwarded-", b"x-real-ip", b"via")
"""Prefixes of headers that proxies add."""
_LINKS = frozenset({b"location", b"content-location"})
_MAX_ADDRESSES = 10_000


class HostNotAllowed(DpipError):
    """The request names a host that is not this node (HTTP 421)."""

    slug = "host-not-allowed"
    default_hint = "list the names of this node in the setting allowed_hosts"


class CrossSiteRequest(DpipError):
    """Another web site tried to change or start something (HTTP 403)."""

    slug = "cross-site-request"


class AccessControl:
    """Checks host and origin of every request, then hands it to `application`."""

    def __init__(self, application: Application, settings: Settings) -> None:
        self._application = application
        self._proxies = parse_networks(settings.trusted_proxies, "trusted_proxies")
        public = urlsplit(settings.public_url)
        self._public_url = settings.public_url.rstrip("/")
        self._public_origin = public.netloc.lower()
        named = {settings.host, public.hostname or "", *settings.allowed_hosts}
        named = {name for name in named if Subdomain.parse(name) is None}
        self._hosts = {"localhost", *(name.strip("[]").lower() for name in named if name)}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request, or refuse it."""
        if self._proxies:
            self._name_client(scope)
        host = header(scope, b"host")
        if host is not None and not self._is_ours(host, scope):
            await self._other_host(host, scope, receive, send)
            return
        cross_site = self._is_cross_site(scope, host or "")
        if cross_site and scope["method"] not in _SAFE_METHODS:
            refused = CrossSiteRequest("another web site may not change anything here")
            await send_error(send, refused, status=403)
            return
        scope[CROSS_SITE] = cross_site
        if self._public_url and self._is_at_public_url(scope, host or ""):
            scope[PUBLIC_URL] = self._public_url
            send = _redirecting_below(base_path(scope), send)
        await self._application(scope, receive, send)

    def _is_at_public_url(self, scope: Scope, host: str) -> bool:
        # A proxy that is not told otherwise names the node's own address as the host.
        return host.lower() == self._public_origin or _is_proxied(scope)

    def _name_client(self, scope: Scope) -> None:
        """Put the client in the place of trusted proxies, for records. It is no reader by that."""
        client, forwarded = scope.get("client"), header(scope, b"x-forwarded-for") or ""
        # Each proxy appends its client; what comes before that is the client's own claim.
        for text in reversed(forwarded.split(",")):
            address = parse_address(text.strip())
            if address is None or client is None or not is_inside(client[0], self._proxies):
                break
            client = scope["client"] = (str(address), 0)

    async def _other_host(self, host: str, scope: Scope, receive: Receive, send: Send) -> None:
        subdomain = Subdomain.parse(host)
        if subdomain is None:
            await send_error(send, HostNotAllowed(f"this node is not {host[:200]!r}"), status=421)
            return
        scope["path"] = subdomain.prefix + scope["path"]
        scope["raw_path"] = subdomain.prefix.encode() + scope["raw_path"]
        scope[CROSS_SITE] = True
        await self._application(scope, receive, send)

    def _is_ours(self, host: str, scope: Scope) -> bool:
        name = _hostname(host)
        if name in self._hosts:
            return True
        # No URL names a zone, so "%" is part of a name: browsers send http://127.0.0.1*.example/
        # as 127.0.0.1%2A.example.
        literal = None if "%" in name else parse_address(name)
        if literal is not None and literal.is_loopback:
            return True
        # Clients on the network may call this node by any IP address or short name: behind a port
        # mapping or in a container it cannot know its own. A web site can own neither.
        server = parse_address((scope.get("server") or ("",))[0])
        over_network = server is not None and not server.is_loopback
        return over_network and (literal is not None or (name.isascii() and "." not in name))

    def _is_cross_site(self, scope: Scope, host: str) -> bool:
        # "same-site" is another site too: to a browser, all ports of this machine are one site.
        if (header(scope, b"sec-fetch-site") or "none") not in {"none", "same-origin"}:
            return True
        origin = header(scope, b"origin")
        if origin is None:
            return False
        return origin.partition("://")[2].lower() not in {host.lower(), self._public_origin} - {""}


class Readers:
    """Decides who may read private packages: clients in `networks`, and those with a credential.

    `grants` returns whether a token is valid; `has_session` whether a request has the cookie of the
    owner's session.
    """

    def __init__(
        self,
        networks: Sequence[str],
        grants: Callable[[str], bool],
        has_session: Callable[[Scope], bool] = lambda _: False,
    ) -> None:
        """Raises UsageError for an invalid network."""
        self._networks = parse_networks(networks)
        self._grants = grants
        self._has_session = has_session
        self._addresses: dict[str, bool] = {}

    def is_allowed(self, scope: Scope) -> bool:
        """Return whether a request comes from a reader."""
        return self.is_allowed_by_address(scope) or self.is_allowed_by_credential(scope)

    def is_allowed_by_address(self, scope: Scope) -> bool:
        """Return whether a request comes directly, without a proxy, from an allowed network."""
        if scope.get(CROSS_SITE):
            return False
        client = scope.get("client")
        return client is None or (self._is_near(client[0]) and not _is_proxied(scope))

    def is_allowed_by_credential(self, scope: Scope) -> bool:
        """Return whether a request has a valid token or session."""
        if scope.get(CROSS_SITE):
            return False
        return self.has_valid_token(scope) or self._has_session(scope)

    def has_valid_token(self, scope: Scope) -> bool:
        """Return whether the login of a request is a valid token, wherever it comes from."""
        secret = token_from_header(header(scope, b"authorization") or "")
        return secret is not None and self._grants(secret)

    def _is_near(self, address: str) -> bool:
        found = self._addresses.get(address)
        if found is None:
            if len(self._addresses) >= _MAX_ADDRESSES:
                self._addresses.clear()
            found = self._addresses[address] = is_inside(address, self._networks)
        return found


def _is_proxied(scope: Scope) -> bool:
    """Return whether a proxy forwarded the request: its client address is then the proxy's."""
    # Without settings of its own nginx adds nothing, but asks in HTTP/1.0, which no installer does.
    is_old = scope.get("http_version") == "1.0"
    return is_old or any(name.startswith(_PROXIED) for name, _ in scope["headers"])


def _redirecting_below(path: str, send: Send) -> Send:
    """Put the path that a reverse proxy has removed in front of the targets of redirects."""

    def moved(name: bytes, value: bytes) -> bytes:
        is_own = name in _LINKS and value.startswith(b"/") and not value.startswith(b"//")
        return path.encode() + value if is_own else value

    async def sending(message: Message) -> None:
        if "headers" in message:
            headers = [(name, moved(name, value)) for name, value in message["headers"]]
            message = {**message, "headers": headers}
        await send(message)

    return sending if path else send


def _hostname(host: str) -> str:
    """Return the name in a Host header, without port and brackets."""
    if host.startswith("["):
        return host[1:].partition("]")[0].lower()
    return host.partition(":")[0].lower()
