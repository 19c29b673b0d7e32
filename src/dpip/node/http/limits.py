"""Limits of the HTTP server: sizes, timeouts, number of connections."""

from __future__ import annotations

from dataclasses import dataclass

from dpip.base.system.processes import allow_open_files

FILES_PER_CONNECTION = 2
"""File descriptors of a connection: its socket, and the file being sent."""
RESERVED_FILES = 256
"""File descriptors for databases, archives and outgoing connections."""


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits for a client, in bytes and seconds."""

    line: int = 2**13
    """The request line."""
    headers: int = 64
    """Number of headers of a request."""
    head: int = 2**15
    """The request line and all headers together. Pipelined requests that wait share this limit.
    One header may take most of it: that of a command's proxy has all of its NO_PROXY."""
    head_time: float = 20.0
    """From connecting to the end of the first request's headers."""
    body_time: float = 60.0
    """Between two parts of a body that the application waits for."""
    idle_time: float = 75.0
    """From a response to the end of the next request's headers."""
    write_time: float = 60.0
    """For reading each part of a response."""
    connections: int = 4096
    """Of all clients; fewer if the process may not open as many files."""


def raise_file_limit(connections: int) -> int:
    """Raise the soft limit of open files for this number of connections.

    Returns the number of connections that the hard limit allows.
    """
    needed = connections * FILES_PER_CONNECTION + RESERVED_FILES
    if (allowed := allow_open_files(needed)) == needed:
        return connections
    return max(1, (allowed - min(RESERVED_FILES, allowed // 2)) // FILES_PER_CONNECTION)
