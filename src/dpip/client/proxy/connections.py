"""Serves a client's connection to dpip's proxy, after `server.py` has admitted it.

The proxy stands between a package tool and its indexes. It sends requests for an index to the node,
and all others to their hosts. There are three kinds of connections:

- `serve_index`: a CONNECT to an index. The proxy terminates TLS itself, and reads the requests.
- `serve_tunnel`: any other CONNECT. The proxy only copies bytes.
- `serve_plain`: plain HTTP requests, each with a whole URL.

The node may decline a request with the status `PASS_THROUGH`, and the host then gets it. Below, a
*server* is whichever of the two gets a request. The *user's proxy* is the one that the tool would
have used without dpip, such as a company's.

Each connection has a thread with blocking sockets, so copying a large file takes little CPU time.
Bodies of responses are not parsed: a client sends nothing before it has the whole response, so data
from the client means that the response is complete.
"""

from __future__ import annotations

import contextlib
import http.client
import selectors
import socket
import ssl
import threading
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip.base import debug_log
from dpip.base.errors import DpipError
from dpip.base.http.urls import origin_of
from dpip.base.system.sockets import client_commands, send_together
from dpip.client.proxy.messages import CONNECTED, ProxiedRequest, ResponseStart, own_response
from dpip.client.proxy.node_requests import (
    NodeExchange,
    describe_source,
    is_successful_download,
    note_status,
    record_host_response,
    record_node_response,
    request_for_node,
)
from dpip.ipc.relay_protocol import PASS_THROUGH
from dpip.tools import package_tool, user_agent

if TYPE_CHECKING:
    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.urls import Origin
    from dpip.client.proxy.proxy import Proxy

CONNECT_TIMEOUT = 30.0
PIECE = 2**18
"""Bytes that are copied at once."""
_LAST_ANSWER_SECONDS = 60
"""How long a tunnel stays open after its client has stopped sending."""
_FAILURES = (OSError, DpipError)
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


def is_tool(proxy: Proxy, client: socket.socket, request: ProxiedRequest) -> bool:
    """Return whether a request comes from a Python package tool."""
    agent = request.header(b"user-agent")
    if user_agent(agent.decode("latin-1")).tool.is_known:
        return True
    if request.is_from_git:
        # Do not look at the client's process: poetry's built-in git client runs inside poetry, but
        # its requests are not for an index.
        return False
    # Python's HTTP clients send no User-Agent with a CONNECT, so look at the client's process.
    if commands := list(client_commands(client.getpeername(), client.getsockname(), proxy.url)):
        return any(package_tool(command).is_known for command in commands)
    # The process cannot be found, as on a system without a list of processes. A client that has
    # named itself, such as curl, is still known to be no package tool.
    return proxy.expects_tools and not agent


def serve_plain(proxy: Proxy, client: socket.socket, request: ProxiedRequest) -> None:
    """Answer plain HTTP, as in `GET http://host/simple/flask/`. Each request names its host."""
    _ClientConnection(proxy, client, None).serve(request)


def serve_index(
    proxy: Proxy, client: socket.socket, origin: Origin, context: ssl.SSLContext
) -> None:
    """Answer in place of a host, with a certificate of the proxy's own."""
    client.sendall(CONNECTED)
    with context.wrap_socket(client, server_side=True, do_handshake_on_connect=False) as secure:
        try:
            secure.do_handshake()
        except ssl.SSLError as error:
            # The tool itself has aborted the handshake, as with TLSV1_ALERT_UNKNOWN_CA. It has
            # certificates of its own, as poetry has with `certificates.NAME.cert`.
            if "ALERT" in str(error.reason):
                proxy.note_rejection(origin)
            raise
        request = None
        try:
            request = ProxiedRequest.read(secure)
        finally:
            # A connection without any request may also mean that the certificate was rejected.
            proxy.note_use(origin, has_request=request is not None)
        _ClientConnection(proxy, secure, origin).serve(request)


def serve_tunnel(
    proxy: Proxy, client: socket.socket, origin: Origin, request: ProxiedRequest
) -> None:
    """Copy the bytes between a client and a host, in both directions."""
    try:
        route = _describe_route(proxy.routing.settings.common, origin)
        with debug_log.TimedRequest("CONNECT", origin.url, route) as logged:
            host = _through_tunnel(proxy.routing.settings.common, origin)
            logged.status = "connected"
            logged.note = "a tunnel, whose requests dpip does not see"
    except _FAILURES as error:
        client.sendall(own_response(502, f"cannot connect to {origin.host}: {error}"))
        return
    with host:
        if request.is_from_git:
            proxy.routing.report.git_hosts.add(origin.host)
        else:
            proxy.routing.report.hosts_bypassing_node.add(origin.host)
        client.sendall(CONNECTED)
        # A thread for each direction, because both sides may send at the same time.
        answering = threading.Thread(target=_copy, args=(host, client), daemon=True)
        answering.start()
        _copy(client, host)
        # A client may close its own direction, and then wait for the answer.
        answering.join(_LAST_ANSWER_SECONDS)


class _ClientConnection:
    """The requests of one client, one after the other.

    `origin` is the origin that the client is connected to; None if each request names its own.
    """

    def __init__(self, proxy: Proxy, client: socket.socket, origin: Origin | None) -> None:
        self._proxy = proxy
        self._client = client
        self._origin = origin
        # With an `origin`, the proxy has terminated TLS, which it does only for package tools.
        self._is_tool = True if origin else None
        """Whether the client is a package tool; None until first needed, as the check is slow."""
        self._server: socket.socket | None = None
        self._server_host: tuple[Origin, ConnectionSettings] | None = None
        """The host that `_server` is connected to, with the settings used; None for the node."""

    def serve(self, request: ProxiedRequest | None) -> None:
        """Answer requests until the client or a server ends the connection."""
        try:
            while request and self._answer(request):
                request = ProxiedRequest.read(self._client)
        except _FAILURES as error:
            self._client.sendall(own_response(502, f"no response: {error}"))
        finally:
            self._close()

    def _answer(self, request: ProxiedRequest) -> bool:
        """Answer one request; return whether another one may follow."""
        proxy = self._proxy
        if self._origin:
            origin, path = self._origin, request.target
        else:
            origin, path = _split_target(request.target)
        # pip and uv can have different proxies and certificates, even within one command.
        agent = request.header(b"user-agent").decode("latin-1")
        settings = proxy.routing.settings.of(agent)

        is_for_node = self._is_for_node(origin, request)
        # Only requests that read go to the node. An upload, as by `uv publish`, goes to the host.
        if is_for_node and request.only_reads:
            response = self._ask_node(request, origin, path, settings)
            if response.status != PASS_THROUGH:
                exchange = NodeExchange(request.method, agent, response.status, response.headers)
                record_node_response(proxy.routing, origin, path, exchange)
                data = response.data
                if proxy.routing.node.without_setup(origin, path)[0] != origin:
                    # Plain pip would find this page in its cache, with links that bypass the node.
                    data = data.replace(b"\r\n", b"\r\ncache-control: no-store\r\n", 1)
                return self._relay(request, data)
            note_status(proxy.routing, origin, path, response.status)
            # The rest of the node's response is not read, so the connection cannot be used again.
            self._close()

        url = origin.url + path
        outgoing = _host_request(origin, path, request, settings)
        try:
            route = _describe_route(settings, origin)
            with debug_log.TimedRequest(request.method, url, route) as logged:
                response = self._ask((origin, settings), outgoing, only_reads=request.only_reads)
                # The response to an upload is passed on without being read.
                logged.status = response.status if request.only_reads else "passed on"
        except ssl.SSLCertVerificationError:
            # The tool may trust the host by a setting that dpip has not found. A redirect to the
            # same URL makes it connect again, and this time it gets a tunnel.
            if not proxy.routing.stop_intercepting(origin):
                raise
            self._client.sendall(own_response(307, "connect again", f"Location: {url}"))
            return False
        if response.status:
            note_status(proxy.routing, origin, path, response.status)
        if is_successful_download(request.method, response.status):
            if request.is_from_git:
                proxy.routing.report.git_hosts.add(origin.host)
            else:
                record_host_response(proxy.routing, origin, was_for_node=is_for_node)
        return self._relay(request, response.data)

    def _ask_node(
        self, request: ProxiedRequest, origin: Origin, path: str, settings: ConnectionSettings
    ) -> ResponseStart:
        """Send a request to the node and log it; return the beginning of the response."""
        proxy, url = self._proxy, origin.url + path
        with debug_log.TimedRequest(request.method, url, debug_log.THROUGH_NODE) as logged:
            response = self._ask(None, _node_request(proxy, origin, path, request, settings))
            if not (response.status or response.data):
                # The node was killed before it could answer. Connecting again starts a new one.
                response = self._ask(None, _node_request(proxy, origin, path, request, settings))
            logged.status = response.status
            logged.note = describe_source(response.status, response.headers)
        return response

    def _is_for_node(self, origin: Origin, request: ProxiedRequest) -> bool:
        proxy = self._proxy
        if proxy.routing.node.is_at(origin):
            # A request for the node's own address always goes to the node, even if the client is no
            # package tool. The response may include private packages.
            return True
        if not proxy.routing.may_intercept(origin):
            return False
        if self._is_tool is None:
            self._is_tool = is_tool(proxy, self._client, request)
        return self._is_tool

    def _ask(
        self,
        host: tuple[Origin, ConnectionSettings] | None,
        request: bytes,
        *,
        only_reads: bool = True,
    ) -> ResponseStart:
        """Send a request to a host, or with None to the node.

        If it `only_reads`, wait for the beginning of the response. Otherwise the result is empty:
        the client may still have to send the body of an upload, which `_relay` passes on.
        """
        # The server may have closed an idle connection. So it is used again only for a request
        # that can be repeated on a new one.
        if self._server is not None and self._server_host == host and only_reads:
            with contextlib.suppress(OSError):
                self._server.sendall(request)
                if (response := ResponseStart.read(self._server, PIECE)).data:
                    return response
        self._close()

        self._server = self._open_connection(host)
        if self._server is None:
            if host:
                # Only a connection to the node can be None. So this host is the node's own address,
                # and there is no other server to fall back to.
                raise ConnectionRefusedError("the node does not run")
            # The command goes on without a node, as if the node had left the request to the host.
            return ResponseStart(PASS_THROUGH, {}, b"")
        self._server_host = host

        try:
            self._server.sendall(request)
            if only_reads:
                return ResponseStart.read(self._server, PIECE)
        except ConnectionError:
            # For the node, the error becomes an empty response, and `_ask_node` asks once more.
            if host:
                raise
        return ResponseStart(0, {}, b"")

    def _open_connection(
        self, host: tuple[Origin, ConnectionSettings] | None
    ) -> socket.socket | None:
        """Connect to a host, or with None to the node. Returns None if the node is gone."""
        routing = self._proxy.routing
        if host is None:
            return routing.connect_to_node()
        origin, settings = host
        if routing.node.is_at(origin):
            # The tool names the node as its host. Whoever listens on that port must still prove to
            # be the node.
            return routing.connect_to_node()
        return _connect(origin, settings)

    def _relay(self, request: ProxiedRequest, piece: bytes) -> bool:
        """Pass on the rest of a request, and the response that begins with `piece`.

        Returns whether another request may follow.
        """
        assert self._server is not None, "a request was sent"
        client, server = self._client, self._server
        # An error must not add anything to a response that has begun.
        with contextlib.suppress(OSError):
            if not piece and request.only_reads:
                # The server has closed the connection without a response, so the proxy does too.
                return False
            client.sendall(piece)
            while True:
                if server in _wait_readable(client, server):
                    # The socket may be readable only for a session ticket of TLS 1.3. During an
                    # upload, `recv` would then block forever, because the server is waiting for the
                    # rest of the body.
                    received = server.recv(PIECE) if request.is_complete else _receive_now(server)
                    if received == b"":
                        return False
                    send_together(client, received or b"")
                elif request.is_complete:
                    # The client is readable: it sends its next request, or leaves. So it has the
                    # whole response.
                    return True
                elif sent := client.recv(PIECE):
                    # More of an upload's body. Track where it ends. Otherwise the client's next
                    # request would be copied to this server too, with its Proxy-Authorization.
                    request.note_body(sent)
                    server.sendall(sent)
                else:
                    return False  # The client has left in the middle of its upload.
        return False

    def _close(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None


def _split_target(target: str) -> tuple[Origin, str]:
    """Return the origin and the path of a request's target."""
    url = urlsplit(target)
    if url.scheme != "http" or not url.hostname:
        raise ValueError("a proxy is asked with whole http URLs")
    # It is cut, and not put together again, which would change a path that begins with "//".
    path = target.partition("//")[2].removeprefix(url.netloc)
    return origin_of(target), path if path.startswith("/") else f"/{path}"


def _node_request(
    proxy: Proxy,
    origin: Origin,
    path: str,
    request: ProxiedRequest,
    settings: ConnectionSettings,
) -> bytes:
    """Return a request for an index, or for the node itself, as the node gets it."""
    credentials = request.header(b"authorization").decode("latin-1")
    path, headers = request_for_node(proxy.routing, origin, path, credentials, settings)
    # Headers that begin with "dpip-" are instructions to the node, which no client may give.
    return request.encode(
        path,
        lambda name: name in {b"host", b"authorization"} or name.startswith((b"proxy-", b"dpip-")),
        headers,
    )


def _host_request(
    origin: Origin, path: str, request: ProxiedRequest, settings: ConnectionSettings
) -> bytes:
    """Return a request as its host gets it, or the user's proxy if there is one."""
    # Only over plain HTTP does the user's proxy read the request, and need the whole URL and its
    # own password in it. For HTTPS, `_through_tunnel` has dealt with that proxy.
    proxy, added = settings.proxy_for(origin.url) if origin.scheme == "http" else ("", {})
    target = origin.url + path if proxy else path
    return request.encode(target, lambda name: name.startswith(b"proxy-"), added.items())


def _describe_route(settings: ConnectionSettings, origin: Origin) -> str:
    """Return how a host is reached, for the debug log."""
    # Finding the user's proxy may need a query to the system, so skip it if nothing is logged.
    if not debug_log.is_on():
        return ""
    return debug_log.route_by(settings.proxy_for(origin.url)[0])


def _connect(origin: Origin, settings: ConnectionSettings) -> socket.socket:
    if origin.scheme == "https":
        tunnel = _through_tunnel(settings, origin)
        return settings.tls_context(origin.url).wrap_socket(tunnel, server_hostname=origin.host)
    proxy, _ = settings.proxy_for(origin.url)
    return _open_socket(origin_of(proxy) if proxy else origin)


def _open_socket(origin: Origin) -> socket.socket:
    sock = socket.create_connection((origin.host, origin.port), timeout=CONNECT_TIMEOUT)
    # Once connected, the tool decides how long to wait, as it would without the proxy.
    sock.settimeout(None)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return sock


def _through_tunnel(settings: ConnectionSettings, origin: Origin) -> socket.socket:
    """Connect to a host, by way of the user's proxy if there is one. Raises OSError."""
    proxy, headers = settings.proxy_for(origin.url)
    if not proxy:
        return _open_socket(origin)
    user_proxy = origin_of(proxy)
    tunnel = http.client.HTTPConnection(user_proxy.host, user_proxy.port, timeout=CONNECT_TIMEOUT)
    tunnel.set_tunnel(origin.host, origin.port, headers)
    try:
        tunnel.connect()
    except (OSError, http.client.HTTPException) as error:
        tunnel.close()
        raise OSError(str(error)) from None
    sock: socket.socket = tunnel.sock
    sock.settimeout(None)
    return sock


def _wait_readable(*sockets: socket.socket) -> list[Any]:
    """Wait until one of the sockets has data, and return those that have."""
    # TLS may have decrypted more than was read, which the system knows nothing of.
    ready = [sock for sock in sockets if isinstance(sock, ssl.SSLSocket) and sock.pending()]
    if ready:
        return ready
    with _Selector() as selector:
        for sock in sockets:
            selector.register(sock, selectors.EVENT_READ)
        return [key.fileobj for key, _ in selector.select()]


def _receive_now(server: socket.socket) -> bytes | None:
    """Receive without waiting; None if TLS has only had a message of its own, such as a ticket."""
    server.setblocking(False)
    try:
        return server.recv(PIECE)
    except (ssl.SSLWantReadError, BlockingIOError):
        return None
    finally:
        server.setblocking(True)


def _copy(source: socket.socket, target: socket.socket) -> None:
    """Copy one direction of a connection until it ends."""
    with contextlib.suppress(OSError):
        while piece := source.recv(PIECE):
            target.sendall(piece)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)
