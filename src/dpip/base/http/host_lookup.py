"""DNS cache: each host is looked up once, however many connections are opened.

Name servers drop queries that come in bursts, and the system retries only after five seconds.
"""

from __future__ import annotations

import socket
import threading
import time
from typing import Any

Address = tuple[socket.AddressFamily, str, int]
"""Family, numeric address, and the scope of a link-local IPv6 address."""
LIFETIME = 60.0
"""Seconds for which an answer is used."""
FALLBACK_TIMEOUT = 3.0
"""Connection timeout in seconds if the host has another address to try."""


class _Answer:
    """The result of a lookup: `until` is its expiry time, `error` why it failed."""

    def __init__(self) -> None:
        self.is_there = threading.Event()
        self.until = float("inf")
        self.addresses: list[Address] = []
        self.error: BaseException | None = None


class HostLookup:
    """Addresses of hosts, for urllib3 and aiohttp. Safe to share between threads."""

    def __init__(self) -> None:
        self._answers: dict[str, _Answer] = {}
        self._lock = threading.Lock()
        self._dead: set[Address] = set()

    def addresses(self, host: str) -> list[Address]:
        """Return all addresses of a host, working ones first. Raises OSError.

        Concurrent callers share one lookup.
        """
        with self._lock:
            answer = self._answers.get(host)
            is_due = answer is None or answer.until < time.monotonic()
            if answer is None or is_due:
                answer = self._answers[host] = _Answer()
        if is_due:
            try:
                # RFC 6761, which not every system follows. IPFS gateways redirect to such names.
                name = "localhost" if host.lower().endswith(".localhost") else host
                address_infos = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
                answer.addresses = [
                    (each[0], str(each[4][0]), _scope(each[4])) for each in address_infos
                ]
                answer.until = time.monotonic() + LIFETIME
            except BaseException as error:  # noqa: BLE001 - raised below, for all who wait
                answer.error, answer.until = error, 0.0
            answer.is_there.set()
        answer.is_there.wait()
        if answer.error is not None:
            raise answer.error
        return sorted(answer.addresses, key=self._dead.__contains__)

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
                    raise
            else:
                return connection
        raise OSError(f"{host} has no address")

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[dict[str, Any]]:
        """Return a host's addresses as aiohttp's connectors want them."""
        import asyncio  # noqa: PLC0415 - slow

        return [
            {
                "hostname": host,
                "host": f"{number}%{scope}" if scope else number,
                "port": port,
                "family": kind,
                "proto": socket.IPPROTO_TCP,
                "flags": socket.AI_NUMERICHOST,
            }
            for kind, number, scope in await asyncio.to_thread(self.addresses, host)
            if family in {0, kind}
        ]


def _scope(place: tuple[Any, ...]) -> int:
    return int(place[3]) if len(place) > 3 else 0
