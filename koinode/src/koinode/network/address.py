"""Address policy: which peer URLs a node may call. Does no I/O.

A peer chooses the `base_url` in its own profile, so calling any URL would give strangers access
to this node's internal network (SSRF). A node that listens on loopback only may call loopback and
private addresses; a node that is reachable from outside may not, unless its operator lists them.
Link-local addresses, which include cloud metadata services, have to be listed in every case. The
first contact is always allowed.

A base URL has only a plain path, to which the node appends that of an endpoint. So a peer cannot
make it request anything but an endpoint of KOI-net.
"""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass, replace
from urllib.parse import urlsplit

from ..errors import ForbiddenAddress

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network
MAX_URL_LENGTH = 2000
_NAME = re.compile(r"[a-z0-9._-]+")
_PATH = re.compile(r"[A-Za-z0-9/._~:@+=,-]*")
"""Without `;`, `%` and `\\`, after which some servers would ignore the path of the endpoint."""
_EMBEDDING = (ipaddress.IPv6Network("64:ff9b::/96"), ipaddress.IPv6Network("::/96"))
"""NAT64 (RFC 6052) and IPv4-compatible addresses: the last 32 bits are an IPv4 address."""


@dataclass(frozen=True, slots=True)
class AddressPolicy:
    """The rules for one node. `local`: it is not reachable from outside this machine or network."""

    local: bool
    allowed: tuple[Network, ...] = ()
    named: frozenset[tuple[str, int]] = frozenset()

    @classmethod
    def for_node(
        cls, base_url: str | None, *, allowed: tuple[str, ...] = (), named: tuple[str, ...] = ()
    ) -> AddressPolicy:
        """Return the rules for a node with this base URL (None: it has no server)."""
        networks = tuple(ipaddress.ip_network(text, strict=False) for text in allowed)
        endpoints = frozenset(endpoint(url) for url in named)
        return cls(base_url is None or _is_loopback_url(base_url), networks, endpoints)

    def naming(self, url: str) -> AddressPolicy:
        """Return these rules with one more allowed endpoint."""
        return replace(self, named=self.named | {endpoint(url)})

    def check_url(self, url: str) -> None:
        """Raise ForbiddenAddress if the URL is malformed, or contains a forbidden IP address."""
        host, port = endpoint(url)
        address = literal(host)
        if address is not None:
            self.check_address(address, host, port)

    def check_address(self, address: Address, host: str, port: int) -> None:
        """Raise ForbiddenAddress if `host` resolved to a forbidden address."""
        if (host, port) in self.named:
            return
        effective = embedded_ipv4(address)
        if any(one in network for one in (address, effective) for network in self.allowed):
            return
        if _is_never_called(effective):
            raise ForbiddenAddress(f"{host} is {address}, which is a forbidden address")
        if _is_inside(effective) and not self.local:
            raise ForbiddenAddress(f"{host} is {address}, inside this node's own network")


def endpoint(url: str) -> tuple[str, int]:
    """Return host and port of a peer's URL; raise ForbiddenAddress if the URL is invalid."""
    try:
        parts = urlsplit(url)
        port = parts.port or (443 if parts.scheme == "https" else 80)
    except ValueError:
        raise ForbiddenAddress(f"not a URL: {url[:100]!r}") from None
    # Even an empty query or fragment would swallow the path that is appended to the URL.
    odd = parts.username or parts.password or "?" in url or "#" in url
    odd = odd or not _PATH.fullmatch(parts.path)
    if parts.scheme not in {"http", "https"} or not parts.hostname or odd:
        raise ForbiddenAddress(f"not the base URL of a node: {url[:100]!r}")
    if len(url) > MAX_URL_LENGTH or any(character.isspace() for character in url):
        raise ForbiddenAddress("not the base URL of a node")
    # HTTP clients normalise host names differently, and may read such a name as an IP address.
    if literal(parts.hostname) is None and not _NAME.fullmatch(parts.hostname):
        raise ForbiddenAddress(f"invalid host name: {parts.hostname[:100]!r}")
    return parts.hostname, port


def literal(host: str) -> Address | None:
    """Return the IP address that a host name consists of, or None."""
    try:
        return ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return None


def embedded_ipv4(address: Address) -> Address:
    """Return the IPv4 address embedded in an IPv6 address, or else the address itself."""
    if isinstance(address, ipaddress.IPv4Address):
        return address
    teredo = address.teredo
    embedded = address.ipv4_mapped or address.sixtofour or (teredo[1] if teredo else None)
    if embedded is None and any(address in network for network in _EMBEDDING):
        embedded = ipaddress.IPv4Address(int(address) & 0xFFFFFFFF)
    return embedded if embedded is not None and int(address) > 1 else address


def _is_never_called(address: Address) -> bool:
    reserved = address.version == 4 and address.is_reserved
    return address.is_link_local or address.is_multicast or address.is_unspecified or reserved


def _is_inside(address: Address) -> bool:
    """Return whether an address is not public: of this machine or a private network."""
    site = isinstance(address, ipaddress.IPv6Address) and address.is_site_local
    return address.is_loopback or address.is_private or site or not address.is_global


def _is_loopback_url(url: str) -> bool:
    try:
        host, _ = endpoint(url)
    except ForbiddenAddress:
        return False
    return is_loopback(host)


def is_loopback(host: str) -> bool:
    """Return whether a host name or an IP address can only mean this machine."""
    address = literal(host)
    if isinstance(address, ipaddress.IPv6Address):
        address = address.ipv4_mapped or address
    return host == "localhost" or (address is not None and address.is_loopback)
