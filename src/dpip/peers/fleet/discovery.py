"""Find other nodes: by multicast DNS on a LAN, by a DNS name in a cluster."""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import socket
from typing import TYPE_CHECKING, Any

from dpip.peers.fleet.members import MAX_MEMBERS

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

log = logging.getLogger(__name__)
SERVICE = "_dpip._tcp.local."
RESOLVE_TIMEOUT = 3.0
MAX_ADDRESSES = 8


def local_interfaces() -> list[ipaddress.IPv4Interface]:
    """Return the IPv4 addresses of this machine with their networks, without loopback."""
    import ifaddr

    found = (
        ipaddress.IPv4Interface((ip.ip, ip.network_prefix))
        for adapter in ifaddr.get_adapters()
        for ip in adapter.ips
        if isinstance(ip.ip, str)
    )
    return sorted({one for one in found if not one.is_loopback})


async def resolve(host: str) -> set[str]:
    """Return all addresses of a name, those of IPv4 if it has both; none if the lookup fails."""
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, 0, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        log.warning("setting cluster: cannot resolve %s: %s", host, error)
        return set()
    ipv4 = [entry for entry in found if entry[0] == socket.AF_INET]
    return {str(entry[4][0]) for entry in ipv4 or found}


class MulticastDiscovery:
    """Announces this node at `addresses`, and calls `on_found` for the announcements of others.

    The announcement has a random ID, addresses and a port: no name of a user or of a machine.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        own_id: str,
        port: int,
        on_found: Callable[[str, int], None],
    ) -> None:
        from zeroconf import DNSQuestionType
        from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

        self._on_found = on_found
        self._services: dict[str, list[tuple[str, int]]] = {}
        self._zeroconf = AsyncZeroconf(interfaces=list(addresses))
        self._own = AsyncServiceInfo(
            SERVICE,
            f"{own_id}.{SERVICE}",
            port,
            server=f"dpip-{own_id}.local.",
            parsed_addresses=list(addresses),
        )
        # A unicast response would reach only one of the programs that share the port of mDNS.
        self._browser = AsyncServiceBrowser(
            self._zeroconf.zeroconf, SERVICE, [self._changed], question_type=DNSQuestionType.QM
        )
        self._tasks = {asyncio.create_task(self._announce())}

    @property
    def found(self) -> set[tuple[str, int]]:
        """The addresses and ports that are announced now."""
        return {one for service in self._services.values() for one in service}

    async def aclose(self) -> None:
        """Withdraw the announcement."""
        await self._browser.async_cancel()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._zeroconf.async_close()

    async def _announce(self) -> None:
        # The name is random, so probing for a conflict would only cost time.
        await (await self._zeroconf.async_register_service(self._own, cooperating_responders=True))

    def _changed(self, name: str, state_change: Any, **_: object) -> None:
        if state_change.name == "Removed":
            self._services.pop(name, None)
        elif name != self._own.name and len(self._services) + len(self._tasks) < 2 * MAX_MEMBERS:
            task = asyncio.create_task(self._resolve(name))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _resolve(self, name: str) -> None:
        from zeroconf import Error
        from zeroconf.asyncio import AsyncServiceInfo

        try:
            info = AsyncServiceInfo(SERVICE, name)
            await info.async_request(self._zeroconf.zeroconf, 1000 * RESOLVE_TIMEOUT)
        except Error:
            return
        addresses = info.parsed_addresses()[:MAX_ADDRESSES]
        self._services[name] = [(address, info.port or 0) for address in addresses]
        for address, port in self._services[name]:
            self._on_found(address, port)
