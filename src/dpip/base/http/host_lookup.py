"""DNS cache: each host is looked up once, however many connections are opened.

Name servers drop queries that come in bursts, and the system retries only after five seconds.
An answer is dropped early if the network may have changed (`network_changes.py`).
"""

from __future__ import annotations

import socket
import threading
import time
from concurrent.futures import Future
from typing import Any

from dpip.base.http import network_changes

Address = tuple[socket.AddressFamily, str, int]
"""Family, numeric address, and the scope of a link-local IPv6 address."""
LIFETIME = 60.0
"""Seconds for which an answer is used."""
FALLBACK_TIMEOUT = 3.0
"""Connection timeout in seconds if the host has another address to try."""


class _Lookup:
    """One question to the name server, which is asked in a thread of its own.

    A name server that does not answer would otherwise hold the threads that read stored packages.
    """

    def __init__(self, host: str) -> None:
        self.result: Future[list[Address]] = Future()
        # One caller that gives up must not cancel it for the others.
        self.result.set_running_or_notify_cancel()
        self.began = network_changes.moment()
        self.until = float("inf")
        """When the result expires."""
        threading.Thread(target=self._ask, args=(host,), daemon=True).start()

    def _ask(self, host: str) -> None:
        # RFC 6761, which not every system follows. IPFS gateways redirect to such names.
        name = "localhost" if host.lower().endswith(".localhost") else host
        try:
            infos = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
        except BaseException as error:  # noqa: BLE001 - raised for all who wait
            self.until = -1.0
            self.result.set_exception(error)
        else:
            self.until = time.monotonic() + LIFETIME
            self.result.set_result([(info[0], str(info[4][0]), _scope(info[4])) for info in infos])


class HostLookup:
    """Addresses of hosts, for urllib3 and aiohttp. Safe to share between threads.

    Concurrent callers share one lookup.
    """

    def __init__(self) -> None:
        self._lookups: dict[str, _Lookup] = {}
        self._lock = threading.Lock()
        self._dead: set[Address] = set()

    def addresses(self, host: str) -> list[Address]:
        """Return all addresses of a host, working ones first. Raises OSError."""
        return sorted(self._lookup(host).result.result(), key=self._dead.__contains__)

    async def current_addresses(self, host: str) -> list[Address]:
        """Return the addresses of a host by a new lookup. Raises OSError."""
        return await _result_of(self._lookup(host, is_due=True))

    def knows(self, host: str) -> bool:
        """Return whether the addresses of a host would be those of an earlier lookup."""
        lookup = self._valid_lookup(host)
        return lookup is not None and lookup.result.done()

    def _valid_lookup(self, host: str) -> _Lookup | None:
        lookup = self._lookups.get(host)
        if lookup is None or lookup.until < time.monotonic():
            return None
        return lookup if network_changes.is_current(host, lookup.began) else None

    def _lookup(self, host: str, *, is_due: bool = False) -> _Lookup:
        with self._lock:
            lookup = self._valid_lookup(host)
            if lookup is None or (is_due and lookup.result.done()):
                lookup = self._lookups[host] = _Lookup(host)
            return lookup

    def connect(self, host: str, port: int, timeout: float) -> socket.socket:
        """Return a socket connected to a host and port, skipping addresses that are dead."""
        addresses = self.addresses(host)
        for address in addresses:
            family, number, scope = address
            connection = socket.socket(family, socket.SOCK_STREAM)
            is_last = address == addresses[-1]
            try:
                connection.settimeout(timeout if is_last else min(timeout, FALLBACK_TIMEOUT))
                connection.connect((number, port, 0, scope)[: 4 if scope else 2])
                connection.settimeout(timeout)
            except BaseException as error:
                connection.close()
                self._dead.add(address)
                if is_last or not isinstance(error, OSError):
                    network_changes.forget(host)
                    raise
            else:
                return connection
        raise OSError(f"{host} has no address")

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[dict[str, Any]]:
        """Return a host's addresses as aiohttp's connectors want them."""
        return [
            {
                "hostname": host,
                "host": f"{number}%{scope}" if scope else number,
                "port": port,
                "family": kind,
                "proto": socket.IPPROTO_TCP,
                "flags": socket.AI_NUMERICHOST,
            }
            for kind, number, scope in await _result_of(self._lookup(host))
            if family in {0, kind}
        ]


async def _result_of(lookup: _Lookup) -> list[Address]:
    import asyncio  # noqa: PLC0415 - slow

    if lookup.result.done():
        return lookup.result.result()
    return await asyncio.wrap_future(lookup.result)


def _scope(place: tuple[Any, ...]) -> int:
    return int(place[3]) if len(place) > 3 else 0
