"""Ports for servers that cannot be told to choose one, and for addresses without a server."""

from __future__ import annotations

import socket


def free_port() -> int:
    """Return a port of loopback on which nobody listens, and which no other test gets meanwhile."""
    return reserve("127.0.0.1", 0)


def reserve(host: str, port: int) -> int:
    """Leave a free port in TIME_WAIT, and return it; 0 chooses one. Raises OSError.

    For about a minute the system gives it to nobody who asks for any port, while a server that
    names it can bind it (with SO_REUSEADDR, as servers do).
    """
    with (
        socket.create_server((host, port)) as listener,
        socket.create_connection(listener.getsockname()),
    ):
        listener.accept()[0].close()
        return int(listener.getsockname()[1])
