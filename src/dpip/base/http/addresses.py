"""IP addresses of clients, and the networks that they are in."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError

if TYPE_CHECKING:
    from collections.abc import Sequence

THIS_MACHINE = ("127.0.0.0/8", "::1/128")


def admitted_networks(private_readers: Sequence[str] | None) -> Sequence[str]:
    """Return the networks that need no token for what is public.

    An owner who has left this machine out of the setting may have a proxy or a tunnel on it.
    """
    return THIS_MACHINE if private_readers is None else private_readers


def is_listed_address(networks: Sequence[str], address: str) -> bool:
    """Return whether an address, or "localhost", is in some networks. Raises UsageError."""
    return is_inside("127.0.0.1" if address == "localhost" else address, parse_networks(networks))


def parse_networks(
    strings: Sequence[str], setting: str = "private_readers"
) -> list[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    """Return the networks of a setting. Raises UsageError."""
    try:
        return [ipaddress.ip_network(text.strip()) for text in strings if text]
    except ValueError as error:
        raise UsageError(f"setting {setting}: {error}") from None


def is_inside(
    address: str, networks: Sequence[ipaddress.IPv4Network | ipaddress.IPv6Network]
) -> bool:
    """Return whether a string is an address in one of the networks."""
    parsed = parse_address(address)
    return parsed is not None and any(parsed in network for network in networks)


def is_loopback(host: str) -> bool:
    """Return whether a host name or an address can only mean this machine."""
    return host == "localhost" or bool((address := parse_address(host)) and address.is_loopback)


def parse_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Return the address in a string, as IPv4 if it is a mapped one; None if there is none."""
    try:
        parsed = ipaddress.ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return getattr(parsed, "ipv4_mapped", None) or parsed
