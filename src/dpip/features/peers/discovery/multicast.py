"""Find other nodes on the local network by multicast DNS.

zeroconf and ifaddr are imported only with the setting `lan`.
"""

from __future__ import annotations

import asyncio
import ipaddress
import sys
from typing import TYPE_CHECKING, Any

from packaging.version import Version

from dpip.base.errors import UsageError
from dpip.features.peers.peer import PeerLocation
from dpip.features.peers.table import MAX_PEERS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.peers.discovery.addresses import PeerAddresses
    from dpip.features.peers.peer import LocalNode
    from dpip.features.peers.table import PeerTable
    from dpip.settings import Settings

OLDEST_ZEROCONF = "0.150"
"""Anybody on the network can fill the memory of an older one."""
SERVICE = "_dpip._tcp.local."
RESOLVE_TIMEOUT = 3.0
MAX_ADDRESSES = 8
ANSWER_DELAY = 1.3
"""Seconds within which nodes answer a query."""


def check_zeroconf(settings: Settings) -> None:
    """Raise UsageError if `lan` is on without a safe zeroconf, which Intel Macs lack by default."""
    if not settings.lan:
        return
    from importlib import metadata  # noqa: PLC0415 - slow, rarely needed

    try:
        is_usable = Version(metadata.version("zeroconf")) >= Version(OLDEST_ZEROCONF)
    except metadata.PackageNotFoundError:
        is_usable = False
    if not is_usable:
        install = f'{sys.executable} -m pip install "zeroconf>={OLDEST_ZEROCONF}"'
        raise UsageError(
            f"the setting lan needs the package zeroconf, version {OLDEST_ZEROCONF} or later",
            hint=f"run `{install}` and `dpip node stop`, or use the setting cluster",
        )


def local_interfaces() -> list[ipaddress.IPv4Interface]:
    """Return the IPv4 addresses of this machine with their networks, without loopback."""
    import ifaddr  # noqa: PLC0415 - slow, rarely needed

    interfaces = (
        ipaddress.IPv4Interface((ip.ip, ip.network_prefix))
        for adapter in ifaddr.get_adapters()
        for ip in adapter.ips
        if isinstance(ip.ip, str)
    )
    return sorted({one for one in interfaces if not one.is_loopback})


class MulticastDiscovery:
    """A `Discovery` for the setting `lan`. It allows the `addresses` of the local networks."""

    def __init__(self, local: LocalNode, addresses: PeerAddresses, table: PeerTable) -> None:
        self._local = local
        self._addresses = addresses
        self._table = table
        self._service: _Service | None = None

    def locations(self) -> list[PeerLocation]:
        """Return what is announced now."""
        announced = self._service.announced if self._service else ()
        return [
            PeerLocation.at(*one)
            for one in announced
            if one[1] and self._addresses.is_allowed(one[0])
        ]

    async def search(self) -> None:
        """Start again if the machine is in another network now."""
        addresses = self._addresses
        if (interfaces := local_interfaces()) == addresses.interfaces:
            return
        await self.aclose()
        self._table.forget_addresses()
        addresses.interfaces = interfaces
        if own := [str(one.ip) for one in interfaces if addresses.is_allowed(str(one.ip))]:
            self._service = _Service(own, self._local, self._table)
            await asyncio.sleep(ANSWER_DELAY)

    async def aclose(self) -> None:
        """Withdraw the announcement."""
        service, self._service = self._service, None
        if service is not None:
            await service.aclose()


class _Service:
    """Announces this node at `addresses`, and adds those that others announce to `table`.

    The announcement has a random ID, addresses and a port: no name of a user or of a machine.
    With port 0 there is none.
    """

    def __init__(self, addresses: Sequence[str], local: LocalNode, table: PeerTable) -> None:
        from zeroconf import DNSQuestionType  # noqa: PLC0415 - slow, rarely needed
        from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf  # noqa: PLC0415

        self._table = table
        self._services: dict[str, list[tuple[str, int]]] = {}
        self._zeroconf = AsyncZeroconf(interfaces=list(addresses))
        self._own = AsyncServiceInfo(
            SERVICE,
            f"{local.id}.{SERVICE}",
            local.port,
            server=f"dpip-{local.id}.local.",
            parsed_addresses=list(addresses),
        )
        # A unicast response would reach only one of the programs that share the port of mDNS.
        self._browser = AsyncServiceBrowser(
            self._zeroconf.zeroconf, SERVICE, [self._changed], question_type=DNSQuestionType.QM
        )
        self._tasks = {asyncio.create_task(self._announce())} if local.port else set()

    @property
    def announced(self) -> set[tuple[str, int]]:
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
        elif name != self._own.name and len(self._services) + len(self._tasks) < 2 * MAX_PEERS:
            task = asyncio.create_task(self._resolve(name))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _resolve(self, name: str) -> None:
        from zeroconf import Error  # noqa: PLC0415 - slow, rarely needed
        from zeroconf.asyncio import AsyncServiceInfo  # noqa: PLC0415 - slow, rarely needed

        try:
            info = AsyncServiceInfo(SERVICE, name)
            await info.async_request(self._zeroconf.zeroconf, 1000 * RESOLVE_TIMEOUT)
        except Error:
            return
        addresses = info.parsed_addresses()[:MAX_ADDRESSES]
        self._services[name] = [(address, info.port or 0) for address in addresses]
        for address, port in self._services[name]:
            self._table.add_address(address, port)
