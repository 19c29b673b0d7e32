"""Accepts the connections to dpip's proxy, checks their password, and decides how to serve each.

A package tool's connection to an index is intercepted, so that dpip can answer from its cache. Any
other CONNECT becomes a plain tunnel. `proxy.py` explains this, and `connections.py` does the work.
"""

from __future__ import annotations

import contextlib
import hmac
import socket
import threading
from typing import TYPE_CHECKING

from dpip.base import debug_log
from dpip.base.http.credentials import basic
from dpip.base.http.urls import origin_of
from dpip.base.system.processes import allow_open_files
from dpip.base.system.sockets import interrupt, is_other_user
from dpip.base.timeouts import Timeouts
from dpip.client.proxy.connections import is_tool, serve_index, serve_plain, serve_tunnel
from dpip.client.proxy.messages import ProxiedRequest, own_response
from dpip.client.proxy.proxy import USER

if TYPE_CHECKING:
    from dpip.client.proxy.proxy import Proxy
    from dpip.ipc.certificates import ProxyCertificates

MAX_CONNECTIONS = 512
ACCEPT_RETRY_DELAY = 0.05
"""Seconds after a connection could not be accepted, as for lack of file descriptors."""
_EXPIRED = "dpip's certificate for this command has expired; restart the command"


class ProxyServer:
    """Serves each connection to a proxy in a thread. Raises OSError for an unusable certificate."""

    def __init__(self, proxy: Proxy, certificates: ProxyCertificates) -> None:
        self._proxy = proxy
        self._certificates = certificates
        certificates.context()  # loaded while the tool starts
        self._free_slots = threading.BoundedSemaphore(MAX_CONNECTIONS)
        """The connections that may still be accepted."""
        self._timeouts = Timeouts.from_environment()
        self._unauthenticated: dict[socket.socket, None] = {}
        """Clients that have not sent the password yet, the oldest first."""

    def run(self) -> None:
        """Accept connections until the proxy is closed."""
        while True:
            self._take_slot()
            if self._proxy.closed.is_set():
                return
            try:
                # Until its thread runs, the client is closed here if anything fails.
                with contextlib.ExitStack() as unserved:
                    client = unserved.enter_context(self._proxy.listener.accept()[0])
                    # The limit on open files is raised only now that the tool runs, because the
                    # tool would otherwise inherit the higher limit.
                    allow_open_files(3 * MAX_CONNECTIONS)
                    self._unauthenticated[client] = None
                    unserved.callback(self._unauthenticated.pop, client, None)
                    threading.Thread(target=self._serve, args=(client,), daemon=True).start()
                    unserved.pop_all()
            except (OSError, RuntimeError) as error:
                if not self._proxy.closed.is_set():
                    debug_log.debug("the proxy cannot accept a connection: %s", error)
                # No descriptor or no thread is left. That may pass, so the proxy goes on.
                self._free_slots.release()
                self._proxy.closed.wait(ACCEPT_RETRY_DELAY)

    def _take_slot(self) -> None:
        """Wait until another connection is allowed.

        If all slots are taken, first disconnect a client that has not sent the password.
        """
        if self._free_slots.acquire(blocking=False):
            return
        # Another user could open connections and send nothing, so the oldest such one is ended.
        # The newest may be a tool whose request is on its way.
        waiting = list(self._unauthenticated)
        if len(waiting) > 1:
            interrupt(waiting[0])
        self._free_slots.acquire()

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
        if not self._admits(client, request):
            challenge = 'Proxy-Authenticate: Basic realm="dpip"'
            client.sendall(own_response(407, "the proxy of dpip wants a password", challenge))
            return
        if request.method != "CONNECT":
            serve_plain(self._proxy, client, request)
            return
        proxy, origin = self._proxy, origin_of(f"https://{request.target}")
        # A company may have its npm registry on the host of its index, so the client matters too.
        is_intercepted = proxy.routing.may_intercept(origin) and is_tool(proxy, client, request)
        if not is_intercepted:
            serve_tunnel(proxy, client, origin, request)
            return
        if origin in proxy.routing.known_origins or not proxy.routing.intercepts_all_hosts:
            context = self._certificates.context()
        else:
            # The command's certificate names only the hosts that were known at its start.
            context = self._certificates.context(origin.host)
        if context is None:
            proxy.routing.report.node_errors.add(_EXPIRED)
            client.sendall(own_response(503, _EXPIRED))
        else:
            serve_index(proxy, client, origin, context)

    def _admits(self, client: socket.socket, request: ProxiedRequest) -> bool:
        expected = basic(USER, self._proxy.password).encode()
        if not hmac.compare_digest(request.header(b"proxy-authorization"), expected):
            return False
        if not self._proxy.checks_user:
            return True
        # pip repeats its setting `proxy` on the command lines of builds, where all users see it.
        return not is_other_user(client.getpeername(), client.getsockname())
