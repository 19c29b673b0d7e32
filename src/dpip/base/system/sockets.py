"""Who is at the other end of a TCP connection: which network, or which user of this machine."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from .files import user_id
from .processes import HAS_PROC, started_with

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))


class ClientSocket(NamedTuple):
    """The ID of the user who has opened a socket, and its inode."""

    user: int
    inode: int


def client_socket(client: Sequence[Any], server: Sequence[Any]) -> ClientSocket | None:
    """Return the client's end of a connection; None for other machines and systems."""
    # The tables have a row for each socket, with its own address in column 1, the remote address
    # in 2, the user in 7 and the inode in 9.
    for table in _TABLES if HAS_PROC else ():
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


def is_other_user(client: Sequence[Any], server: Sequence[Any]) -> bool:
    """Return whether a connection comes from a user other than this one and root; needs /proc."""
    entry = client_socket(client, server)
    # A socket that was closed after its request has no inode, and is listed as root's.
    return entry is not None and (entry.inode == 0 or entry.user not in {0, user_id()})


def is_own_user(client: Sequence[Any], server: Sequence[Any]) -> bool:
    """Return whether a connection is known to come from this user or root; needs /proc."""
    entry = client_socket(client, server)
    return entry is not None and entry.inode != 0 and entry.user in {0, user_id()}


def can_tell_users() -> bool:
    """Return whether this system says whose socket a connection is. Some sandboxes do not."""
    try:
        with (
            socket.create_server(("127.0.0.1", 0)) as server,
            socket.create_connection(server.getsockname(), timeout=1) as client,
        ):
            entry = client_socket(client.getsockname(), server.getsockname())
    except OSError:
        return False
    return entry is not None and entry.inode != 0 and entry.user == user_id()


def client_commands(client: Sequence[Any], server: Sequence[Any], mark: str) -> Iterator[list[str]]:
    """Yield the command lines of the processes that have the client's end of a connection.

    With /proc, those count that have `mark` in their environment; else the descendants of this one.
    """
    if not HAS_PROC:
        yield from _commands_by_psutil((*client[:2], *server[:2]))
    elif entry := client_socket(client, server):
        for process in started_with(mark):
            with contextlib.suppress(OSError):
                if any(_is_socket(link, entry.inode) for link in (process / "fd").iterdir()):
                    yield os.fsdecode((process / "cmdline").read_bytes()).split("\0")


def _commands_by_psutil(ends: tuple[Any, ...]) -> Iterator[list[str]]:
    import psutil

    def fits(connection: Any) -> bool:
        return (*connection.laddr, *connection.raddr) == ends

    children = psutil.Process().children(recursive=True)
    # Windows has one table for all processes. On a Mac, only root may read that.
    table = psutil.net_connections("tcp4") if os.name == "nt" else None
    for child in children:
        with contextlib.suppress(OSError, psutil.Error):
            if table is None:
                has_it = any(map(fits, child.net_connections("tcp4")))
            else:
                has_it = any(fits(each) and each.pid == child.pid for each in table)
            if has_it:
                yield child.cmdline()


def send_together(connection: socket.socket, data: bytes) -> None:
    """Send data in few packets. Otherwise each 16 KB record of TLS would wake the receiver."""
    if sys.platform == "linux" and len(data) > 2**14:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        connection.sendall(data)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
    else:
        connection.sendall(data)


def interrupt(connection: socket.socket) -> None:
    """End a connection, and wake the thread that waits for it."""
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
    if os.name == "nt":
        connection.close()  # there, the thread would wait on until the other side closes


def _is_socket(link: Path, inode: int) -> bool:
    try:
        return str(link.readlink()) == f"socket:[{inode}]"
    except OSError:
        return False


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


def client_network(address: str) -> bytes:
    """Return the network of a client: with IPv6, it has 2**64 addresses."""
    with contextlib.suppress(OSError, ValueError):
        packed = socket.inet_pton(socket.AF_INET6, address.partition("%")[0])
        return packed[:8] if any(packed[:8]) else packed
    return address.encode()
