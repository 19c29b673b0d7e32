"""The addresses at which peers may be, if they are not found through KOI-net. Pure."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.settings import Settings

METADATA_SERVICES = {"169.254.169.254", "100.100.100.200", "fd00:ec2::254", "fd20:ce::254"}
"""Where cloud providers hand out credentials."""


class PeerAddresses:
    """The IP addresses that a node exchanges bytes with, in both directions.

    These are `peer_networks`; on a LAN the private networks of its interfaces; in a cluster all
    private networks, and the addresses of the cluster's name. Without `lan` and `cluster` there are
    none.
    """

    def __init__(self) -> None:
        self.configure(None)

    def configure(self, settings: Settings | None) -> None:
        """Apply settings, and forget what discovery has added."""
        self.is_lan = bool(settings and settings.lan)
        self.is_cluster = bool(settings and settings.cluster)
        networks = settings.peer_networks if settings and (self.is_lan or self.is_cluster) else ()
        self._networks = [ipaddress.ip_network(text, strict=False) for text in networks]
        self.interfaces: list[ipaddress.IPv4Interface] = []
        self.named: set[str] = set()

    def is_allowed(self, text: str) -> bool:
        """Return whether a string is the IP address of a possible peer."""
        try:
            address = ipaddress.ip_address(text)
        except ValueError:
            return False
        if (
            "%" in text
            or getattr(address, "ipv4_mapped", None)
            or str(address) in METADATA_SERVICES
        ):
            return False
        if text in self.named or any(address in network for network in self._networks):
            return True
        if address.is_loopback:
            return any(ipaddress.ip_address(one).is_loopback for one in self.named)
        if address.is_global or address.is_unspecified or address.is_multicast:
            return False
        is_on_link = any(address in one.network for one in self.interfaces)
        return is_on_link or (self.is_cluster and not address.is_link_local)
