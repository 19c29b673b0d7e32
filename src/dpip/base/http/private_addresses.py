"""Protection against request forgery (SSRF): which requests may go to a private address.

An index controls the URLs of its files and redirects. If a public index linked to
`http://127.0.0.1:8500/secrets`, the node would serve that response. So an index at a public address
may link only to public addresses. An index in a private network may link to any host. The check
uses the IP address of the connection, because a host name can point anywhere.

Each request decides anew whether its index is private. A hotel's portal gives every name a private
address for a while, and a company's name server may do so for PyPI.
"""

from __future__ import annotations

import ipaddress
from functools import lru_cache
from typing import TYPE_CHECKING

from dpip.base.http.errors import PrivateAddress

if TYPE_CHECKING:
    from dpip.base.http.host_lookup import HostLookup

_WITH_IPV4 = (ipaddress.IPv6Network("::ffff:0:0/96"), ipaddress.IPv6Network("64:ff9b::/96"))
"""IPv6 networks whose last 32 bits are the IPv4 address of the real destination."""


class AddressGuard:
    """Keeps one request for `url` from private addresses, unless `index_host` is at one now."""

    def __init__(self, url: str, index_host: str, hosts: HostLookup) -> None:
        self._url = url
        self._index_host = index_host
        self._hosts = hosts
        self._is_index_private: bool | None = None
        """None until the index was looked up, which only a private address makes necessary."""
        self.refused: str | None = None
        """An address that `admits` has refused."""

    def admits(self, address: str) -> bool:
        """Return whether an address may be used, by what is known of the index so far."""
        if self._is_index_private or is_public(address):
            return True
        self.refused = address
        return False

    async def is_index_private(self) -> bool:
        """Return whether the index is at a private address. If the lookup fails, it is not."""
        if self._is_index_private is None:
            hosts = [self._index_host]
            if is_public(self._index_host) is None:
                try:
                    addresses = await self._hosts.current_addresses(self._index_host)
                except OSError:
                    addresses = []
                hosts = [number for _, number, _ in addresses]
            self._is_index_private = any(not is_public(host) for host in hosts)
        return self._is_index_private

    def error_for(self, address: str) -> PrivateAddress:
        """Return the error for a private address."""
        return PrivateAddress(
            f"{self._url} leads to {address}, a private address, but the index is at a public one"
        )


@lru_cache(256)
def is_public(host: str) -> bool | None:
    """Return whether an IP address is one of the public internet; None for a name."""
    try:
        # Without the brackets and the zone of an IPv6 address, as in [fe80::1%eth0].
        address = ipaddress.ip_address(host.strip("[]").partition("%")[0])
    except ValueError:
        # These names always mean this machine (RFC 6761). Any other may point anywhere.
        if host == "localhost" or host.endswith(".localhost"):
            return False
        return None
    if any(address in network for network in _WITH_IPV4):
        # For example, 64:ff9b::10.0.0.1 looks public, but a NAT64 gateway sends it to 10.0.0.1.
        address = ipaddress.IPv4Address(int(address) & 0xFFFFFFFF)
    return address.is_global
