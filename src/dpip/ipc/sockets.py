"""Who is at the other end of a TCP connection within this machine. Only Linux tells."""

from __future__ import annotations

import sys
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))


class ClientSocket(NamedTuple):
    """The ID of the user who has opened a socket, and its inode."""

    user: int
    inode: int


def client_socket(client: Sequence[Any], server: Sequence[Any]) -> ClientSocket | None:
    """Return the client's end of a connection; None for other machines and systems."""
    # The tables have a row for each socket, with its own address in column 1, the remote address
    # in 2, the user in 7 and the inode in 9.
    for table in _TABLES:
        try:
            wide = table.name == "tcp6"
            wanted = [_format_address(end[0], end[1], wide=wide) for end in (client, server)]
            rows = table.read_text().splitlines()
        except (OSError, ValueError):
            continue
        for row in rows:
            fields = row.split()
            if fields[1:3] == wanted:
                return ClientSocket(int(fields[7]), int(fields[9]))
    return None


def _format_address(host: str, port: int, *, wide: bool) -> str:
    """Format an address as in the tables: hexadecimal, in 32-bit words of native byte order.

    The IPv6 table (`wide`) has IPv4 connections of IPv6 sockets too. Raises ValueError for an IPv6
    address in the IPv4 table.
    """
    address = ip_address(host.partition("%")[0])
    if isinstance(address, IPv6Address):
        address = address.ipv4_mapped or address
    if wide and address.version == 4:
        address = IPv6Address(f"::ffff:{address}")
    if not wide and address.version == 6:
        raise ValueError(host)
    packed = address.packed
    words = (packed[at : at + 4] for at in range(0, len(packed), 4))
    return "".join(f"{int.from_bytes(word, sys.byteorder):08X}" for word in words) + f":{port:04X}"
