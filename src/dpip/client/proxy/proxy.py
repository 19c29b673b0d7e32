"""The proxy through which package tools reach their indexes while dpip runs them.

A tool keeps its own index URL, so its lock file names that index and not the node. The proxy
handles a connection in one of two ways:

    intercepted    For a CONNECT to the host of an index. The proxy ends TLS itself, and sends each
                   request to the node (`node/relay/relay.py`).
    tunnelled      For a CONNECT to another host. The bytes are copied, and TLS stays between the
                   tool and the host.

Plain HTTP requests are divided in the same way, without TLS.

Only package tools are intercepted, which are recognized by their User-Agent or by their process.
Other programs, such as git, npm or curl, are always tunnelled, even to the host of an index: they
have their own CA certificates, and want the host's own answer.

If the user has *rules*, such as blocked releases, package tools are intercepted for every host: a
script may name an index that dpip has not found. The same holds in offline mode, and with a
`--find-links` page, whose files may be anywhere.

Where the node answers 421, the request is not for an index, and the host itself gets it.
Connections to hosts use the proxy and the certificates that the user has configured. The proxy
listens on loopback and wants a password, because other users of the machine can reach it, too.

A tool may have TLS settings that dpip has not found. If it does not trust the proxy, or the proxy
does not trust the host, the tool's next connections to that host are tunnels, so that it decides
for itself. With rules they are refused instead, because no rule can be enforced in a tunnel.

`routing.py` decides which hosts belong to the node. This module has the port and the password,
which are all that a tool has to wait for. While the tool starts, `process.py` loads the rest with
its TLS and HTTP libraries: `server.py` admits connections, and `connections.py` serves them.
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.base.http.urls import Origin
    from dpip.client.proxy.routing import Routing

USER = "dpip"


class Proxy:
    """A port on loopback with a password. Connections wait there until `process.py` serves them.

    `expects_tools` says whether a client counts as a package tool if there is no way to tell.
    `checks_user` refuses other users even with the password, which pip may show them on a command
    line. That works only on Linux.
    """

    def __init__(
        self, routing: Routing, *, expects_tools: bool = True, checks_user: bool = False
    ) -> None:
        self.routing = routing
        self.expects_tools = expects_tools
        self.checks_user = checks_user
        self.password = os.urandom(24).hex()
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=128)
        self.url = f"http://{USER}:{self.password}@127.0.0.1:{self.listener.getsockname()[1]}"
        """Where tools find the proxy, with its password."""
        self.closed = threading.Event()
        self._accepted: set[Origin] = set()
        """Hosts for which a tool has sent a request over TLS, and so trusts the certificate."""
        self._abandoned: set[Origin] = set()
        """Hosts for which a tool has ended a TLS connection without a request."""

    def close(self) -> None:
        """Refuse further connections, and those that are waiting."""
        self.closed.set()
        with contextlib.suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)  # ends `accept` in another thread
        self.listener.close()

    def note_use(self, origin: Origin, *, has_request: bool) -> None:
        """Note whether a TLS connection was used, to detect a tool that rejects the certificate.

        A tool that verifies certificates through macOS or Windows completes the handshake, and then
        leaves without a request. A tool that has opened a spare connection does so too, but then
        it sends a request on a second connection.
        """
        if has_request:
            self._accepted.add(origin)
        elif origin in self._abandoned and not self._accepted:
            # For the second time, and no connection to any host has ever been used.
            self.note_rejection(origin)
        else:
            self._abandoned.add(origin)

    def note_rejection(self, origin: Origin) -> None:
        """Note that a tool does not trust the certificate of the proxy for a host."""
        self.routing.report.hosts_with_rejected_certificate.add(origin.host)
        self.routing.stop_intercepting(origin)
