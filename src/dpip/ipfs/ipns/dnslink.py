"""DNSLink: domain names for content (https://dnslink.dev/).

The TXT record `dnslink=/ipns/k51…` or `dnslink=/ipfs/bafy…` at `_dnslink.example.org` is the target
of `/ipns/example.org`. Unlike an IPNS record, it is not signed.
"""

from __future__ import annotations

import re
import threading
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from ..errors import InvalidArgument, InvalidPath, Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dns.resolver import Resolver

TIMEOUT = 5.0
MAX_LOOKUPS = 3
"""Concurrent lookups. Any client of a gateway can start one, and each blocks a thread."""
MAX_CACHED = 1000
MAX_CHAIN = 8
_DOMAIN = re.compile(r"(?=.{1,244}$)([a-z0-9][a-z0-9-]{0,62}\.)+[a-z][a-z0-9-]{0,62}")
_RECORD = re.compile(rb"dnslink=(/ip[fn]s/[0-9A-Za-z][!-~]*)")


@dataclass(frozen=True, slots=True)
class DnsLink:
    """A content path, and the seconds for which it may be cached."""

    value: str
    ttl: int


def is_domain(name: str) -> bool:
    """Return whether a name, in either case, is a domain name with at least two labels."""
    return _DOMAIN.fullmatch(name.lower()) is not None


class DnsLinks:
    """Reads DNSLink records from `servers` (ADDRESS or ADDRESS:PORT), or the system's."""

    def __init__(self, servers: Sequence[str] = ()) -> None:
        self._servers = servers
        self._resolver: Resolver | None = None
        self._slots = threading.Semaphore(MAX_LOOKUPS)

    def check_servers(self) -> None:
        """Raise InvalidArgument if one of the servers is not an address. None of them is asked."""
        if self._servers:
            _new_resolver(self._servers)

    def resolve(self, domain: str) -> DnsLink:
        """Return the CID or key that a domain points to, following links to other domains.

        `domain` is given without the prefix `_dnslink.`. Raises InvalidPath if there is no record,
        and Unavailable if DNS does not answer.
        """
        if not self._slots.acquire(blocking=False):
            raise Unavailable(f"cannot look up {domain}: too many DNS lookups are running")
        try:
            link = self._lookup(domain)
            for _ in range(MAX_CHAIN):
                name, slash, rest = link.value.removeprefix("/ipns/").partition("/")
                if not is_domain(name):
                    return link
                target = self._lookup(name)
                link = DnsLink(target.value + slash + rest, min(link.ttl, target.ttl))
        finally:
            self._slots.release()
        raise InvalidPath(f"{domain} starts a chain of more than {MAX_CHAIN} DNSLink records")

    def _lookup(self, domain: str) -> DnsLink:
        from dns.exception import DNSException  # noqa: PLC0415 - slow, rarely needed
        from dns.resolver import NXDOMAIN, NoAnswer  # noqa: PLC0415 - slow, rarely needed

        missing = InvalidPath(f"{domain} has no DNSLink record")
        try:
            self._resolver = self._resolver or _new_resolver(self._servers)
            answer = self._resolver.resolve(f"_dnslink.{domain}.", "TXT", lifetime=TIMEOUT)
        except (NXDOMAIN, NoAnswer):
            raise missing from None
        except DNSException:
            raise Unavailable(f"cannot look up _dnslink.{domain}: DNS does not answer") from None
        matches = (_RECORD.fullmatch(b"".join(record.strings).strip()) for record in answer)
        values = sorted(match[1].decode().rstrip("/") for match in matches if match)
        if not values:
            raise missing
        return DnsLink(values[0], max(0, round(answer.expiration - time.time())))


def _new_resolver(servers: Sequence[str]) -> Resolver:
    from dns.inet import is_address  # noqa: PLC0415 - slow, rarely needed
    from dns.nameserver import Do53Nameserver  # noqa: PLC0415 - slow, rarely needed
    from dns.resolver import LRUCache, Resolver  # noqa: PLC0415 - slow, rarely needed

    def parse(server: str) -> Do53Nameserver:
        if is_address(server):
            return Do53Nameserver(server)
        parts = urlsplit(f"//{server}")
        if not parts.hostname or not is_address(parts.hostname):
            raise ValueError(f"{server!r} is not an IP address")
        return Do53Nameserver(parts.hostname, parts.port or 53)

    resolver = Resolver(configure=not servers)
    resolver.cache = LRUCache(MAX_CACHED)
    if servers:
        try:
            resolver.nameservers = [parse(server) for server in servers]
        except ValueError as error:
            raise InvalidArgument(f"invalid DNS server: {error}") from None
    return resolver
