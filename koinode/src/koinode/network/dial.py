"""Blocking connections with an address check (protection against DNS rebinding).

For programs that call a node's peers with a blocking HTTP client. A name is resolved once, and
the connection goes to the address that was checked: a second look-up by the client could return a
different one. For aiohttp, use `transport.CheckedResolver`.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from ..errors import ForbiddenAddress
from .address import literal

if TYPE_CHECKING:
    from .transport import Addresses

Dial = Callable[[str, int, float], socket.socket]
LookUp = Callable[[str, int], Sequence[tuple[Any, ...]]]
"""A function that returns the same as `socket.getaddrinfo`."""


def dialer(addresses: Addresses, look_up: LookUp | None = None) -> Dial:
    """Return a function `(host, port, timeout)` that opens a connection; raises OSError."""
    resolve = look_up or system_look_up

    def dial(host: str, port: int, seconds: float) -> socket.socket:
        infos = resolve(host, port)
        try:
            for *_, where in infos:
                address = literal(where[0])
                if address is None:
                    raise ForbiddenAddress(f"{host} is {where[0]!r}, which is not an IP address")
                addresses.check_address(address, host, port)
        except ForbiddenAddress as error:
            raise PermissionError(str(error)) from None
        return _first(infos, host, seconds)

    return dial


def system_look_up(host: str, port: int) -> Sequence[tuple[Any, ...]]:
    """Return the addresses of a name from the system's resolver; raises OSError."""
    return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)


def _first(infos: Sequence[tuple[Any, ...]], host: str, seconds: float) -> socket.socket:
    """Return a connection to the first address that accepts one."""
    failed = OSError(f"{host} has no address")
    for family, kind, proto, _, where in infos:
        sock = socket.socket(family, kind, proto)
        try:
            sock.settimeout(seconds)
            sock.connect(where)
        except OSError as error:
            sock.close()
            failed = error
        else:
            return sock
    raise failed
