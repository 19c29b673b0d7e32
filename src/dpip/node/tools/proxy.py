"""The proxy through which package tools reach their indexes while dpip runs them.

A tool keeps its own index, so its lock file names that index and not a node. Only the connections
to the hosts of the index end here:

    CONNECT to such a host     TLS ends here, and each request goes to the node, which relays it
                               (`node/endpoints/relay.py`)
    CONNECT to another host    the bytes are copied; TLS stays between the tool and the host
    http://… as the target     the same two ways, without TLS

Where the node answers 421, the request is not for an index, and the host itself gets it.
Connections to hosts use the proxy and the certificates that the user has configured. The proxy
listens on loopback and wants a password, because other users of the machine can reach it, too.

Each connection has a thread that waits in system calls, so that a large file costs little Python.
Responses are not parsed: a client sends nothing before it has the whole response, so data from the
client means that the response is complete.
"""

from __future__ import annotations

import contextlib
import hmac
import http.client
import json
import re
import secrets
import selectors
import socket
import ssl
import threading
from typing import TYPE_CHECKING, Any, NamedTuple, Self
from urllib.parse import urlsplit

from dpip.errors import DpipError
from dpip.http.credentials import basic
from dpip.http.urls import origin
from dpip.node.tools.relay_protocol import INDEX_AUTHORIZATION, PASS_THROUGH, RELAY, RelayContext

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from pathlib import Path

    from dpip.http.connection_settings import ConnectionSettings

Origin = tuple[str, str, int]
USER = "dpip"
MAX_CONNECTIONS = 512
HEAD_TIMEOUT = 10.0
"""Seconds for a client to send its first request, with the password."""
CONNECT_TIMEOUT = 30.0
MAX_HEAD = 2**16
PIECE = 2**18
"""Bytes that are copied at once."""
_END = b"\r\n\r\n"
_CONNECTED = b"HTTP/1.1 200 Connection established\r\n\r\n"
_MISDIRECTED = b"HTTP/1.1 %d" % PASS_THROUGH
_STALE = re.compile(rb"(?i)\r\nx-dpip-stale:")
_PASSWORD = re.compile(rb"(?i)\r\nproxy-authorization:[ \t]*([^\r\n]*)")
_AUTHORIZATION = re.compile(rb"(?i)\r\nauthorization:[ \t]*([ -~]*)")
_FOR_PROXY = re.compile(rb"(?i)\r\nproxy-[a-z-]+:[^\r\n]*")
_GIT = re.compile(rb"(?i)\r\nuser-agent:[ \t]*git/")
"""Some hosts have an index and repositories. git trusts other certificates than package tools."""
_NOT_FOR_NODE = re.compile(rb"(?i)\r\n(?:host|authorization|(?:proxy|dpip)-[a-z-]+):[^\r\n]*")
"""The node has another name and other passwords than the index."""
_FAILURES = (OSError, DpipError, http.client.HTTPException)
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class NodeAccess(NamedTuple):
    """A node, and the token with which it serves private packages."""

    url: str
    token: str
    started: float | None = None
    """When a single install began. Pages that upstream has confirmed since then are current."""


class ProxiedIndexes(NamedTuple):
    """The extra indexes whose pages or files are on one host."""

    urls: list[str]
    for_all_names: list[str]
    """Those that tools may ask for any name."""


class Proxy:
    """A proxy that runs until the end of its `with` block.

    The node answers for `indexes`, which are origins such as "https://index.example", and `extra`;
    `certificate` is a file with a certificate for them and its key. All other hosts are reached
    with `settings`.
    """

    def __init__(
        self,
        node: NodeAccess,
        indexes: Collection[str],
        certificate: Path,
        settings: ConnectionSettings,
        extra: Mapping[Origin, ProxiedIndexes] | None = None,
    ) -> None:
        self.node = node
        self.extra = extra or {}
        self.indexes = frozenset(map(origin, (node.url, *indexes))).union(self.extra)
        self.settings = settings
        self.stale_hosts: set[str] = set()
        """Hosts in whose place the node has sent stored pages."""
        self._certificate = certificate
        self._password = secrets.token_urlsafe(24)
        self._free = threading.BoundedSemaphore(MAX_CONNECTIONS)
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=128)

    @property
    def url(self) -> str:
        """The URL of this proxy, with its password."""
        return f"http://{USER}:{self._password}@127.0.0.1:{self._listener.getsockname()[1]}"

    def __enter__(self) -> Self:
        """Start to accept connections."""
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        """Accept no more connections."""
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)  # ends `accept` in the other thread
        self._listener.close()

    def _accept(self) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self._certificate)
        with contextlib.suppress(OSError):  # the listener is closed
            while self._free.acquire():
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client, context), daemon=True).start()

    def _serve(self, client: socket.socket, context: ssl.SSLContext) -> None:
        try:
            with client, contextlib.suppress(OSError, ValueError):
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._serve_allowed(client, context)
        finally:
            self._free.release()

    def _serve_allowed(self, client: socket.socket, context: ssl.SSLContext) -> None:
        """Serve a client that knows the password."""
        client.settimeout(HEAD_TIMEOUT)
        head = _read_request(client)
        password = _PASSWORD.search(head)
        expected = basic(USER, self._password).encode()
        if password is None or not hmac.compare_digest(password[1].strip(), expected):
            client.sendall(_refusal(407, "the proxy of dpip wants a password"))
            return
        client.settimeout(None)
        method, target, _ = head.split(b" ", 2)
        if method != b"CONNECT":
            _Requests(self, client, None).serve(head)
            return
        place = origin(f"https://{target.decode('ascii')}")
        if place in self.indexes and not _GIT.search(head):
            client.sendall(_CONNECTED)
            with context.wrap_socket(client, server_side=True) as secure:
                _Requests(self, secure, place).serve(_read_request(secure))
            return
        try:
            host = _through_tunnel(self.settings, place)
        except _FAILURES as error:
            client.sendall(_refusal(502, f"cannot connect to {place[1]}: {error}"))
            return
        with host:
            client.sendall(_CONNECTED)
            # A thread for each direction, because both sides may send at the same time.
            threading.Thread(target=_copy, args=(host, client), daemon=True).start()
            _copy(client, host)


class _Requests:
    """The requests of one client, one after the other.

    `place` is the origin that the client is connected to; None if each request names its own.
    """

    def __init__(self, proxy: Proxy, client: socket.socket, place: Origin | None) -> None:
        self._proxy = proxy
        self._client = client
        self._place = place
        self._server: socket.socket | None = None
        self._server_place: Origin | None = None
        """The origin of `_server`; None is the node."""

    def serve(self, request: bytes) -> None:
        """Answer requests until the client or a server ends the connection."""
        try:
            while request and self._answer(request):
                request = _read_request(self._client)
        except _FAILURES as error:
            self._client.sendall(_refusal(502, f"no response: {error}"))
        finally:
            self._close()

    def _answer(self, request: bytes) -> bool:
        """Answer one request; return whether another one may follow."""
        place, request = (self._place, request) if self._place else _split_target(request)
        has_body = not request.startswith((b"GET ", b"HEAD "))
        if place in self._proxy.indexes and not has_body:
            piece = self._ask(None, _for_node(self._proxy, place, request))
            if not piece.startswith(_MISDIRECTED):
                if _STALE.search(piece.partition(_END)[0]):
                    self._proxy.stale_hosts.add(place[1])
                return self._relay(piece)
            self._close()
        piece = self._ask(place, self._for_host(place, request), wait=not has_body)
        return self._relay(piece, has_body=has_body)

    def _ask(self, place: Origin | None, request: bytes, *, wait: bool = True) -> bytes:
        """Send a request, and return the first bytes of the response."""
        if self._server is not None and self._server_place == place and wait:
            # The server may have closed an idle connection.
            with contextlib.suppress(OSError):
                self._server.sendall(request)
                if piece := self._server.recv(PIECE):
                    return piece
        self._close()
        self._server, self._server_place = self._connect(place), place
        self._server.sendall(request)
        return self._server.recv(PIECE) if wait else b""

    def _relay(self, piece: bytes, *, has_body: bool = False) -> bool:
        """Pass on a response that begins with `piece`; return whether a request may follow.

        If the request has a body, pass that on, too, and everything after it.
        """
        assert self._server is not None, "a request was sent"
        client, server = self._client, self._server
        # An error must not add anything to a response that has begun.
        with contextlib.suppress(OSError):
            while piece or has_body:
                client.sendall(piece)
                while server not in _wait(client, server):
                    if not has_body:
                        return True
                    if not (sent := client.recv(PIECE)):
                        return False
                    server.sendall(sent)
                if not (piece := server.recv(PIECE)):
                    return False
        return False

    def _connect(self, place: Origin | None) -> socket.socket:
        if place is None:
            return _open(origin(self._proxy.node.url))
        if place[0] == "https":
            return _through_tunnel(self._proxy.settings, place, secure=True)
        proxy, _ = self._proxy.settings.proxy_for(_url(place))
        return _open(origin(proxy) if proxy else place)

    def _for_host(self, place: Origin, request: bytes) -> bytes:
        """Return a request as its host gets it, or the user's proxy if there is one."""
        head, end, body = request.partition(_END)
        head = _FOR_PROXY.sub(b"", head)
        if place[0] == "http":
            proxy, headers = self._proxy.settings.proxy_for(_url(place))
            if proxy:
                method, path = head.split(b" ", 1)
                head = b"%b %b%b" % (method, _url(place).encode(), path)
            head += "".join(f"\r\n{name}: {value}" for name, value in headers.items()).encode()
        return head + end + body

    def _close(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None


def _read_request(client: socket.socket) -> bytes:
    """Return the next request with its headers, and what has come of its body; empty at the end."""
    data = b""
    while _END not in data:
        piece = client.recv(MAX_HEAD)
        if not piece or len(data) > MAX_HEAD:
            return b""
        data += piece
    return data


def _split_target(request: bytes) -> tuple[Origin, bytes]:
    """Return the origin in a request line, and the request with only the path there."""
    method, target, rest = request.split(b" ", 2)
    url = urlsplit(target.decode("ascii"))
    if url.scheme != "http" or not url.hostname:
        raise ValueError("a proxy is asked with whole http URLs")
    path = url._replace(scheme="", netloc="").geturl() or "/"
    return origin(target.decode("ascii")), b"%b %b %b" % (method, path.encode(), rest)


def _for_node(proxy: Proxy, place: Origin, request: bytes) -> bytes:
    """Return a request for an index, or for the node itself, as the node gets it."""
    node = proxy.node
    method, path = _NOT_FOR_NODE.sub(b"", request.removesuffix(_END)).split(b" ", 1)
    prefix = "" if place == origin(node.url) else f"/upstream/{urlsplit(_url(place)).netloc}"
    added = f"host: {urlsplit(node.url).netloc}\r\nauthorization: Bearer {node.token}"
    if prefix:
        urls, for_all_names = proxy.extra.get(place, ((), ()))
        explicit = tuple(url for url in urls if url not in for_all_names)
        context = RelayContext(place[0], proxy.settings, tuple(urls), explicit, node.started)
        added += f"\r\n{RELAY}: {json.dumps(context)}"
        if credentials := _AUTHORIZATION.search(request):
            added += f"\r\n{INDEX_AUTHORIZATION}: {credentials[1].decode()}"
    return b"%b %b%b\r\n%b%b" % (method, prefix.encode(), path, added.encode(), _END)


def _url(place: Origin) -> str:
    """Return the URL of an origin, without a path."""
    scheme, host, port = place
    name = f"[{host}]" if ":" in host else host
    return f"{scheme}://{name}" + ("" if origin(f"{scheme}://{name}") == place else f":{port}")


def _open(place: Origin) -> socket.socket:
    found = socket.create_connection(place[1:], timeout=CONNECT_TIMEOUT)
    found.settimeout(None)
    found.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return found


def _through_tunnel(
    settings: ConnectionSettings, place: Origin, *, secure: bool = False
) -> socket.socket:
    """Connect to a host, by way of the user's proxy if there is one; `secure` adds TLS."""
    proxy, headers = settings.proxy_for(_url(place))
    if proxy:
        way = http.client.HTTPConnection(*origin(proxy)[1:], timeout=CONNECT_TIMEOUT)
        way.set_tunnel(place[1], place[2], headers)
        way.connect()
        found: socket.socket = way.sock
        found.settimeout(None)
    else:
        found = _open(place)
    if not secure:
        return found
    return settings.tls_context(_url(place)).wrap_socket(found, server_hostname=place[1])


def _wait(*sockets: socket.socket) -> list[Any]:
    """Wait until one of the sockets has data, and return those that have."""
    ready = [each for each in sockets if isinstance(each, ssl.SSLSocket) and each.pending()]
    if ready:
        return ready
    with _Selector() as selector:
        for each in sockets:
            selector.register(each, selectors.EVENT_READ)
        return [key.fileobj for key, _ in selector.select()]


def _copy(source: socket.socket, target: socket.socket) -> None:
    """Copy one direction of a connection until it ends."""
    with contextlib.suppress(OSError):
        while piece := source.recv(PIECE):
            target.sendall(piece)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def _refusal(status: int, reason: str) -> bytes:
    lines = [f"HTTP/1.1 {status} {re.sub('[^ -~]+', ' ', reason)[:300]}"]
    if status == 407:
        lines.append('Proxy-Authenticate: Basic realm="dpip"')
    return "\r\n".join([*lines, "Content-Length: 0", "Connection: close", "", ""]).encode()
