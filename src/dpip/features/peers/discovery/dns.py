"""Find the nodes of a cluster by a DNS name, or by the URL of one of them."""

from __future__ import annotations

import asyncio
import logging
import socket
from typing import TYPE_CHECKING

from dpip.features.peers.peer import PeerLocation
from dpip.settings import cluster_address

if TYPE_CHECKING:
    from dpip.features.peers.discovery.addresses import PeerAddresses

log = logging.getLogger(__name__)


class DnsDiscovery:
    """A `Discovery` for the setting `cluster`. It adds what it finds to the allowed `addresses`."""

    def __init__(self, cluster: str, default_port: int, addresses: PeerAddresses) -> None:
        self._host, port = cluster_address(cluster)
        self._port = port or default_port
        self._addresses = addresses

    def locations(self) -> list[PeerLocation]:
        """Return the addresses of the last lookup that worked."""
        return [
            PeerLocation.at(address, self._port) for address in self._addresses.named if self._port
        ]

    async def search(self) -> None:
        """Look the name up. If it has both kinds of addresses, those of IPv4 count."""
        loop = asyncio.get_running_loop()
        try:
            address_infos = await loop.getaddrinfo(self._host, 0, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            log.warning("setting cluster: cannot resolve %s: %s", self._host, error)
            return
        ipv4 = [entry for entry in address_infos if entry[0] == socket.AF_INET]
        self._addresses.named = {str(entry[4][0]) for entry in ipv4 or address_infos}

    async def aclose(self) -> None:
        """Do nothing: nothing is open."""
