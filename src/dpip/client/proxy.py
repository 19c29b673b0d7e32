"""The proxy through which package tools reach their indexes while dpip runs them.

A tool keeps its own index, so its lock file names that index and not a node. Only its connections
to the hosts of the index end here:

    CONNECT to such a host     TLS ends here, and each request goes to the node, which relays it
                               (`node/relay/relay.py`)
    CONNECT to another host    the bytes are copied; TLS stays between the tool and the host
    http://… as the target     the same two ways, without TLS

In a home with rules, package tools take the first way to every host: a script may name an index
that dpip has not found. So they do with a page of `--find-links`, whose files may be anywhere.
Other programs, such as git, npm or curl, always take the second way, also to the host of an index:
they have their own ideas of whom to trust, and want the host's own answer. A package tool is known
by its User-Agent or by its process.

Where the node answers 421, the request is not for an index, and the host itself gets it.
Connections to hosts use the proxy and the certificates that the user has configured. The proxy
listens on loopback and wants a password, because other users of the machine can reach it, too.

A tool may have TLS settings that dpip has not found. If it does not trust the proxy, or the proxy
does not trust the host, the tool's next connections to that host are tunnels, so that it decides
for itself. In a home with rules they are not: nothing could be guarded in there.

This module admits connections and chooses their way, and `proxy_connections.py` serves them. That
one needs TLS and HTTP libraries, which are loaded while the tool starts and not before.
"""

from __future__ import annotations

import contextlib
import hmac
import secrets
import socket
import threading
from functools import cached_property
from typing import TYPE_CHECKING, Self

from dpip.base.http.credentials import basic
from dpip.base.http.urls import origin
from dpip.base.system.processes import allow_open_files
from dpip.base.system.sockets import interrupt, is_other_user
from dpip.base.timeouts import Timeouts
from dpip.client.certificates import server_context
from dpip.client.proxy_messages import ProxiedRequest, own_response
from dpip.client.proxy_state import NodeAccess, Origin, OtherHosts, ProxiedIndexes, ProxyState

if TYPE_CHECKING:
    import ssl
    from collections.abc import Collection, Mapping
    from pathlib import Path

    from dpip.client.locked_hashes import LockedHashes
    from dpip.client.named_files import NamedFiles
    from dpip.client.proxy_report import ProxyReport
    from dpip.client.tool_settings import ToolSettings

USER = "dpip"
MAX_CONNECTIONS = 512
ACCEPT_PAUSE = 0.05
"""Seconds after a connection could not be accepted, as for lack of file descriptors."""


class Proxy(ProxyState):
    """A proxy that runs until the end of its `with` block.

    The node answers for `indexes`, which are origins such as "https://index.example", and `extra`;
    `certificate` is a file with a certificate for them and its key. `has_rules` says that tools
    must not reach these hosts without the node. `checks_user` is for a password that other users
    may see: on Linux, they are refused all the same. With `expects_tools`, a client counts as a
    package tool if there is no way to tell. The node is told the hashes of `named_files`, and
    those in `locked`.
    """

    def __init__(
        self,
        node: NodeAccess,
        indexes: Collection[str],
        certificate: Path,
        settings: ToolSettings,
        extra: Mapping[Origin, ProxiedIndexes] | None = None,
        *,
        report: ProxyReport | None = None,
        has_rules: bool = False,
        other_hosts: OtherHosts | None = None,
        checks_user: bool = False,
        expects_tools: bool = True,
        named_files: NamedFiles | None = None,
        locked: LockedHashes | None = None,
    ) -> None:
        super().__init__(
            node, indexes, settings, extra, report=report, has_rules=has_rules,
            other_hosts=other_hosts, expects_tools=expects_tools, named_files=named_files,
            locked=locked,
        )  # fmt: skip
        self.certificate = certificate
        self._checks_user = checks_user
        self._password = secrets.token_urlsafe(24)
        self._free_slots = threading.BoundedSemaphore(MAX_CONNECTIONS)
        """The connections that may still be accepted."""
        self._timeouts = Timeouts.from_environment()
        self._unauthenticated: dict[socket.socket, None] = {}
        """Clients that have not sent the password yet, the oldest first."""
        self._closed = threading.Event()
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=128)
        self.url = f"http://{USER}:{self._password}@127.0.0.1:{self._listener.getsockname()[1]}"

    def __enter__(self) -> Self:
        """Start to accept connections."""
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        """Accept no more connections."""
        self._closed.set()
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)  # ends `accept` in the other thread
        self._listener.close()

    def release_port(self) -> None:
        """Leave the port to a forked process, in which this proxy runs."""
        self._listener.close()

    @cached_property
    def _context(self) -> ssl.SSLContext:
        return server_context(self.certificate)

    def _load_libraries(self) -> None:
        """Do what the first connection would have to wait for. An error is left for it to meet."""
        with contextlib.suppress(OSError):
            import h11  # noqa: F401, PLC0415

            import dpip.client.proxy_connections  # noqa: F401, PLC0415

            _ = self._context

    def _accept(self) -> None:
        self._load_libraries()
        while self._take_slot() and not self._closed.is_set():
            try:
                # Until its thread runs, the client is closed here if anything fails.
                with contextlib.ExitStack() as unserved:
                    client = unserved.enter_context(self._listener.accept()[0])
                    # Not earlier: the tool would inherit the limit.
                    allow_open_files(3 * MAX_CONNECTIONS)
                    self._unauthenticated[client] = None
                    unserved.callback(self._unauthenticated.pop, client, None)
                    threading.Thread(target=self._serve, args=(client,), daemon=True).start()
                    unserved.pop_all()
            except (OSError, RuntimeError):
                # No descriptor or no thread is left. That may pass, so the proxy goes on.
                self._free_slots.release()
                self._closed.wait(ACCEPT_PAUSE)

    def _take_slot(self) -> bool:
        """Wait for room for a connection. Clients without the password cannot keep it."""
        if self._free_slots.acquire(blocking=False):
            return True
        # Another user could open connections and send nothing, so the oldest such one is ended.
        # The newest may be a tool whose request is on its way.
        waiting = list(self._unauthenticated)
        if len(waiting) > 1:
            interrupt(waiting[0])
        return self._free_slots.acquire()

    def _serve(self, client: socket.socket) -> None:
        try:
            with client, contextlib.suppress(OSError, ValueError):
                try:
                    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    request = ProxiedRequest.read(client, self._timeouts.proxy_request)
                finally:
                    del self._unauthenticated[client]
                if request:
                    self._serve_first(client, request)
        finally:
            self._free_slots.release()

    def _serve_first(self, client: socket.socket, request: ProxiedRequest) -> None:
        """Serve a connection in the way that its first request calls for."""
        from dpip.client import proxy_connections  # noqa: PLC0415

        if not self._admits(client, request):
            challenge = 'Proxy-Authenticate: Basic realm="dpip"'
            client.sendall(own_response(407, "the proxy of dpip wants a password", challenge))
            return
        if request.method != "CONNECT":
            proxy_connections.serve_plain(self, client, request)
            return
        place = origin(f"https://{request.target}")
        if context := self._context_for(client, place, request):
            proxy_connections.serve_index(self, client, place, context)
        else:
            proxy_connections.serve_tunnel(self, client, place, request)

    def _admits(self, client: socket.socket, request: ProxiedRequest) -> bool:
        expected = basic(USER, self._password).encode()
        if not hmac.compare_digest(request.header(b"proxy-authorization"), expected):
            return False
        if not self._checks_user:
            return True
        # pip repeats its setting `proxy` on the command lines of builds, where all users see it.
        return not is_other_user(client.getpeername(), client.getsockname())

    def _context_for(
        self, client: socket.socket, place: Origin, request: ProxiedRequest
    ) -> ssl.SSLContext | None:
        """Return the context with which TLS for a host ends here; None for a tunnel."""
        # A company may have its npm registry on the host of its index, so both must hold.
        if not (self.guards(place) and self.is_tool(client, request)):
            return None
        if self._other_hosts and place not in self.indexes:
            # The command's certificate names only the hosts that were known at its start.
            return self._other_hosts.certificates.context(place[1])
        return self._context
