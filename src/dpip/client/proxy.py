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

Each connection has a thread that waits in system calls, so that a large file costs little Python.
Bodies of responses are not parsed: a client sends nothing before it has the whole response, so data
from the client means that the response is complete.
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
from urllib.parse import unquote, urljoin, urlsplit

from dpip.base.errors import DpipError
from dpip.base.http.credentials import basic
from dpip.base.http.urls import ONLY_CACHED, REDIRECTS, index_root, origin
from dpip.base.system.processes import allow_open_files
from dpip.base.system.sockets import client_commands, interrupt, is_other_user
from dpip.base.timeouts import Timeouts
from dpip.client.certificates import server_context
from dpip.client.ipc.admin import connect
from dpip.client.ipc.relay_protocol import (
    FOLLOWED_PROJECT,
    INDEX_AUTHORIZATION,
    LOCKED_HASHES,
    OLDER_PAGE,
    PASS_THROUGH,
    RELAY,
    ROUTED,
    WITHHELD_RELEASES,
    RelayContext,
)
from dpip.client.locked_hashes import LockedHashes
from dpip.client.named_files import NamedFile, NamedFiles
from dpip.client.processes import package_tool
from dpip.client.proxy_messages import CONNECTED, ProxiedRequest, ResponseStart, own_response
from dpip.client.proxy_report import OWN_NODE, ProxyReport
from dpip.simple.names import normalize, project_from_filename

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping
    from pathlib import Path

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.client.certificates import HostCertificates
    from dpip.client.tool_settings import ToolSettings

Origin = tuple[str, str, int]
USER = "dpip"
MAX_CONNECTIONS = 512
MAX_READ_FROM = 32
"""Indexes of one project that are named in a request to the node."""
MAX_LOCKED = 400
"""Hashes of one project that are named in such a request."""
HASHES_IN_HEADER = 100
"""The node refuses a much longer header."""
CONNECT_TIMEOUT = 30.0
ACCEPT_PAUSE = 0.05
"""Seconds after a connection could not be accepted, as for lack of file descriptors."""
PIECE = 2**18
"""Bytes that are copied at once."""
_FAILURES = (OSError, DpipError, http.client.HTTPException)
_ARCHIVES = (".whl", ".zip", ".tar.gz", ".tgz", ".tar.bz2")
_TOOL_AGENT = re.compile(rb"(?:pip|uv|poetry|pdm|unearth)/")
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class NodeAccess(NamedTuple):
    """A node, and the token with which it serves private packages."""

    url: str
    token: str
    started: float | None = None
    """When a single install began. Pages that upstream has confirmed since then are current."""
    connect: Callable[[], socket.socket | None] | None = None
    """Replaces connecting to `url`, see `NodeLink.connect`."""
    is_own_command: bool = False
    """Whether the only client is dpip itself, see `own_proxy.py`."""


class OtherHosts(NamedTuple):
    """Has package tools reach all hosts through the node, but those that are `exempt`."""

    certificates: HostCertificates
    exempt: Collection[Origin] = ()


class ProxiedIndexes(NamedTuple):
    """The extra indexes whose pages or files are on one host."""

    urls: list[str]
    for_all_names: list[str]
    """Those that tools may ask for any name."""


class Proxy:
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
        self.node = node
        self.certificate = certificate
        self.extra = extra or {}
        self.indexes = {*map(origin, (node.url, *indexes)), *self.extra}
        self.named_files = named_files or NamedFiles()
        self.locked = locked or LockedHashes()
        self._read_from: dict[str, frozenset[str]] = {}
        """By project, the indexes from which tools have got its page."""
        self._noting = threading.Lock()
        self.settings = settings
        self.report = report or ProxyReport()
        self._has_rules = self.report.has_rules = has_rules
        self._other_hosts = other_hosts
        self._checks_user = checks_user
        self._expects_tools = expects_tools
        self._context = server_context(certificate)
        self._password = secrets.token_urlsafe(24)
        self._free_slots = threading.BoundedSemaphore(MAX_CONNECTIONS)
        """The connections that may still be accepted."""
        self._timeouts = Timeouts.from_environment()
        self._unauthenticated: dict[socket.socket, None] = {}
        """Clients that have not sent the password yet, the oldest first."""
        self._accepted: set[Origin] = set()
        """Hosts for which a tool has sent a request over TLS, and so trusts the certificate."""
        self._abandoned: set[Origin] = set()
        """Hosts for which a tool has ended a TLS connection without a request."""
        self._left_to_tools: set[Origin] = set()
        """Hosts that get tunnels from now on, see `leave_to_tools`."""
        self._closed = threading.Event()
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=128)
        self.url = f"http://{USER}:{self._password}@127.0.0.1:{self._listener.getsockname()[1]}"
        """The URL of this proxy, with its password."""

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

    def leave_to_tools(self, place: Origin) -> bool:
        """Make the next connections to a host tunnels; return whether that is allowed."""
        if self._has_rules:
            # A blocked release would pass through a tunnel. The command fails, and dpip says why.
            self.report.refused.add(place[1])
            return False
        self.indexes.discard(place)
        self._left_to_tools.add(place)
        return True

    def guards(self, place: Origin) -> bool:
        """Return whether package tools reach a host through the node."""
        if place in self.indexes:
            return True
        others = self._other_hosts
        return others is not None and place not in {*others.exempt, *self._left_to_tools}

    def is_tool(self, client: socket.socket, request: ProxiedRequest) -> bool:
        """Return whether a request comes from a Python package tool."""
        agent = request.header(b"user-agent")
        if self.node.is_own_command or _TOOL_AGENT.match(agent):
            return True
        if _is_git(request):
            # Not by its process: poetry has a git client of its own.
            return False
        # Python's HTTP clients send no User-Agent with a CONNECT.
        if commands := list(client_commands(client.getpeername(), client.getsockname(), self.url)):
            return any(map(package_tool, commands))
        # The process cannot be found, as on a system without a list of processes. A client that has
        # named itself, such as curl, is still known to be no package tool.
        return self._expects_tools and not agent

    def note_page(self, url: str) -> None:
        """Note that a tool has got the page at `url`, and may now request the files on it."""
        # From https://host/simple/flask/ to https://host/simple. A script may name an index that
        # dpip has not found.
        parent, _, name = url.partition("?")[0].removesuffix("/").rpartition("/")
        project, index = normalize(unquote(name)), index_root(parent)
        with self._noting:
            known = self._read_from.get(project, frozenset())
            if index and len(known) < MAX_READ_FROM:
                self._read_from[project] = known | {index}

    def note_redirect(self, url: str, location: str) -> None:
        """Note where a page of `--find-links` has moved, as when it lacks its final slash."""
        with self._noting:
            if url in self.named_files.link_pages:
                self.named_files.add_link_pages([urljoin(url, location)])

    def expected(self, url: str) -> tuple[tuple[str, ...], NamedFile]:
        """Return who says which file a URL has: the indexes in `read_from`, and the command."""
        named = self.named_files.get(url) or NamedFile("", is_direct=False)
        filename = unquote(url.partition("?")[0].rpartition("/")[2]).removesuffix(".metadata")
        project = project_from_filename(filename)
        if project is None or named.is_direct:
            # If the command requires this very URL, a page cannot speak for it.
            return (), named
        return tuple(self._read_from.get(project, ())), named

    def locked_for(self, url: str, sha256: str) -> list[str]:
        """Return the locked hashes for a page. For a file, that is at most its own `sha256`."""
        last = unquote(url.partition("?")[0].removesuffix("/").rpartition("/")[2])
        if project := project_from_filename(last):
            return [sha256] if sha256 and sha256 in self.locked.of(project) else []
        return sorted(self.locked.of(normalize(last)))[:MAX_LOCKED]

    def connect_to_node(self) -> socket.socket | None:
        """Return a connection that has proved to lead to the node; None to go on without it."""
        node = self.node
        try:
            return node.connect() if node.connect else connect(node.url, node.token)
        except DpipError as error:
            self.report.node_errors.add("; ".join(filter(None, (error.message, error.hint))))
            raise

    def _accept(self) -> None:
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
        if not self._admits(client, request):
            challenge = 'Proxy-Authenticate: Basic realm="dpip"'
            client.sendall(own_response(407, "the proxy of dpip wants a password", challenge))
            return
        if request.method != "CONNECT":
            # Plain HTTP, as in `GET http://host/simple/flask/`. Each request may name another host.
            _Requests(self, client, None).serve(request)
            return
        place = origin(f"https://{request.target}")
        if context := self._context_for(client, place, request):
            self._serve_index(client, place, context)
        else:
            self._serve_tunnel(client, place, request)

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

    def _serve_index(self, client: socket.socket, place: Origin, context: ssl.SSLContext) -> None:
        """Answer in place of a host, with a certificate of the proxy's own."""
        client.sendall(CONNECTED)
        with context.wrap_socket(client, True, do_handshake_on_connect=False) as secure:
            try:
                secure.do_handshake()
            except ssl.SSLError as error:
                # The tool itself has ended the handshake, as with TLSV1_ALERT_UNKNOWN_CA. It has
                # certificates of its own, as poetry has with `certificates.NAME.cert`.
                if "ALERT" in str(error.reason):
                    self._note_rejection(place)
                raise
            request = None
            try:
                request = ProxiedRequest.read(secure)
            finally:
                self._note_use(place, has_request=request is not None)
            _Requests(self, secure, place).serve(request)

    def _note_use(self, place: Origin, *, has_request: bool) -> None:
        """Notice tools that ask the verifier of macOS or Windows: after the handshake, they leave.

        So does a tool that has opened a spare connection, but it also uses one.
        """
        if has_request:
            self._accepted.add(place)
        elif place in self._abandoned and not self._accepted:
            # For the second time, and no connection to any host has ever been used.
            self._note_rejection(place)
        else:
            self._abandoned.add(place)

    def _note_rejection(self, place: Origin) -> None:
        self.report.rejected.add(place[1])
        self.leave_to_tools(place)

    def _serve_tunnel(self, client: socket.socket, place: Origin, request: ProxiedRequest) -> None:
        try:
            host = _through_tunnel(self.settings.common, place)
        except _FAILURES as error:
            client.sendall(own_response(502, f"cannot connect to {place[1]}: {error}"))
            return
        with host:
            (self.report.repositories if _is_git(request) else self.report.unseen).add(place[1])
            client.sendall(CONNECTED)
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
        # With a `place`, TLS has ended here, which it does only for package tools.
        self._is_tool = True if place else None
        """None until it matters, because it takes a search of all processes."""
        self._server: socket.socket | None = None
        self._server_host: tuple[Origin, ConnectionSettings] | None = None
        """Where `_server` leads, and how; None is the node."""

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
        if self._place:
            place, path = self._place, request.target
        else:
            place, path = _split(request.target)
        # pip and uv can have different proxies and certificates, even within one command.
        settings = proxy.settings.of(request.header(b"user-agent").decode("latin-1"))

        is_for_node = self._is_for_node(place, request)
        # The node only reads. An upload, as by `uv publish`, goes to the host itself.
        if is_for_node and request.only_reads:
            response = self._ask(None, _for_node(proxy, place, path, request, settings))
            if not (response.status or response.data):
                # The node was killed before it could answer. Connecting again starts a new one.
                response = self._ask(None, _for_node(proxy, place, path, request, settings))
            if response.status != PASS_THROUGH:
                self._note_answer_of_node(place, path, request, response)
                return self._relay(request, response.data)
            # The rest of the node's response is not read, so the connection cannot be used again.
            self._close()

        if proxy.node.is_own_command and request.header(b"cache-control") == ONLY_CACHED.encode():
            # With --offline, no host may be asked.
            self._client.sendall(own_response(504, "not stored"))
            return False
        sent = _for_host(place, path, request, settings)
        try:
            response = self._ask((place, settings), sent, only_reads=request.only_reads)
        except ssl.SSLCertVerificationError:
            # The tool may trust the host by a setting that dpip has not found. A redirect to the
            # same URL makes it connect again, and this time it gets a tunnel.
            if not proxy.leave_to_tools(place):
                raise
            self._client.sendall(
                own_response(307, "connect again", f"Location: {_url(place)}{path}")
            )
            return False
        # Only content is worth telling the user about: nobody expects a 404 to be cached.
        if request.method == "GET" and response.status in {200, 206}:
            if _is_git(request):
                proxy.report.repositories.add(place[1])
            elif is_for_node:
                proxy.report.passed_through.add(place[1])
            else:
                proxy.report.unseen.add(place[1])
        return self._relay(request, response.data)

    def _note_answer_of_node(
        self, place: Origin, path: str, request: ProxiedRequest, response: ResponseStart
    ) -> None:
        """Note which archives and indexes the command uses, and what the user must be told."""
        proxy = self._proxy
        host = OWN_NODE if place == origin(proxy.node.url) else place[1]
        _note(proxy.report, host, response)
        name = unquote(path.partition("?")[0].rpartition("/")[2])
        if (request.method, response.status) == ("GET", 200) and name.endswith(_ARCHIVES):
            proxy.report.archives.add(name)
        elif not name and response.status in {200, 304}:
            # The path ends with a slash, as that of a project's page does.
            proxy.note_page(_url(place) + path)
        elif response.status in REDIRECTS:
            location = response.headers.get(b"location", b"").decode("latin-1")
            proxy.note_redirect(_url(place) + path, location)

    def _is_for_node(self, place: Origin, request: ProxiedRequest) -> bool:
        proxy = self._proxy
        if place == origin(proxy.node.url):
            # Any program that names the node gets its answer, with private packages.
            return True
        if not proxy.guards(place):
            return False
        if self._is_tool is None:
            self._is_tool = proxy.is_tool(self._client, request)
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
                if (response := ResponseStart.read(self._receive)).data:
                    return response
        self._close()

        if host and host[0] != origin(self._proxy.node.url):
            self._server = _connect(*host)
        else:
            # Also if the tool names the node as its host: whoever listens on that port must
            # prove to be the node.
            self._server = self._proxy.connect_to_node()
        if self._server is None:
            if host:
                raise ConnectionRefusedError("the node does not run")
            # The command goes on without a node, as if the node had left the request to the host.
            return ResponseStart(PASS_THROUGH, {}, b"")
        self._server_host = host

        try:
            self._server.sendall(request)
            if only_reads:
                return ResponseStart.read(self._receive)
        except ConnectionError:
            # After an empty response of the node, `_answer` asks once more.
            if host:
                raise
        return ResponseStart(0, {}, b"")

    def _receive(self) -> bytes:
        assert self._server is not None, "a request was sent"
        return self._server.recv(PIECE)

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
                if server in _wait(client, server):
                    # During an upload the proxy must not wait for the server, which waits for
                    # the rest of the body. With TLS 1.3, it sends session tickets meanwhile.
                    received = server.recv(PIECE) if request.is_complete else _available(server)
                    if received == b"":
                        return False
                    client.sendall(received or b"")
                elif request.is_complete:
                    # The client sends its next request, or leaves. So it has the whole response.
                    return True
                elif sent := client.recv(PIECE):
                    # More of an upload. Its end must be found, or the next request would reach
                    # this server too, with the password of the proxy.
                    request.note_body(sent)
                    server.sendall(sent)
                else:
                    return False
        return False

    def _close(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None


def _is_git(request: ProxiedRequest) -> bool:
    return request.header(b"user-agent").startswith(b"git/")


def _split(target: str) -> tuple[Origin, str]:
    """Return the origin and the path of a request's target."""
    url = urlsplit(target)
    if url.scheme != "http" or not url.hostname:
        raise ValueError("a proxy is asked with whole http URLs")
    return origin(target), url._replace(scheme="", netloc="").geturl() or "/"


def _note(report: ProxyReport, host: str, response: ResponseStart) -> None:
    """Add what the node says in a response."""
    if b"x-dpip-stale" in response.headers:
        report.stale.add(host)
    notes = {
        WITHHELD_RELEASES: report.withheld,
        ROUTED: report.routed,
        OLDER_PAGE: report.older_pages,
        FOLLOWED_PROJECT: report.followed,
    }
    for name, noted in notes.items():
        values = response.headers.get(name.encode(), b"").decode("latin-1")
        noted.update(map(unquote, values.split()))


def _for_node(
    proxy: Proxy, place: Origin, path: str, request: ProxiedRequest, settings: ConnectionSettings
) -> bytes:
    """Return a request for an index, or for the node itself, as the node gets it."""
    node = proxy.node
    # The node has another name and other passwords than the index.
    added = {"host": urlsplit(node.url).netloc, "authorization": f"Bearer {node.token}"}
    locked: list[str] = []
    if place != origin(node.url):
        # As in /upstream/index.example/simple/flask/. What the node needs to ask that host as the
        # tool would have done travels in headers.
        read_from, named = proxy.expected(_url(place) + path)
        locked = proxy.locked_for(path, named.sha256)
        path = f"/upstream/{urlsplit(_url(place)).netloc}{path}"
        urls, for_all_names = proxy.extra.get(place, ((), ()))
        explicit = tuple(url for url in urls if url not in for_all_names)
        context = RelayContext(
            place[0],
            settings,
            tuple(urls),
            explicit,
            node.started,
            proxy.settings.timeout,
            read_from,
            node.is_own_command,
            named.sha256,
            named.is_direct,
            proxy.named_files.link_pages,
            proxy.locked.are_public,
        )
        added[RELAY] = json.dumps(context)
        if login := request.header(b"authorization"):
            added[INDEX_AUTHORIZATION] = login.decode("latin-1")
    headers = _encoded(added)
    for start in range(0, len(locked), HASHES_IN_HEADER):
        headers += _encoded({LOCKED_HASHES: " ".join(locked[start : start + HASHES_IN_HEADER])})
    # Headers that begin with "dpip-" are instructions to the node, which no client may give.
    return request.encode(
        path,
        lambda name: name in {b"host", b"authorization"} or name.startswith((b"proxy-", b"dpip-")),
        headers,
    )


def _for_host(
    place: Origin, path: str, request: ProxiedRequest, settings: ConnectionSettings
) -> bytes:
    """Return a request as its host gets it, or the user's proxy if there is one."""
    # Only over plain HTTP does the user's proxy read the request, and need the whole URL and its
    # own password in it. For HTTPS, `_through_tunnel` has dealt with that proxy.
    proxy, added = settings.proxy_for(_url(place)) if place[0] == "http" else ("", {})
    target = _url(place) + path if proxy else path
    return request.encode(target, lambda name: name.startswith(b"proxy-"), _encoded(added))


def _encoded(headers: Mapping[str, str]) -> list[tuple[bytes, bytes]]:
    return [(name.encode(), value.encode("latin-1")) for name, value in headers.items()]


def _connect(place: Origin, settings: ConnectionSettings) -> socket.socket:
    if place[0] == "https":
        return _through_tunnel(settings, place, secure=True)
    proxy, _ = settings.proxy_for(_url(place))
    return _open(origin(proxy) if proxy else place)


def _url(place: Origin) -> str:
    """Return the URL of an origin, without a path."""
    scheme, host, port = place
    name = f"[{host}]" if ":" in host else host  # an IPv6 address
    without_port = f"{scheme}://{name}"
    has_default_port = origin(without_port) == place
    return without_port if has_default_port else f"{without_port}:{port}"


def _open(place: Origin) -> socket.socket:
    found = socket.create_connection(place[1:], timeout=CONNECT_TIMEOUT)
    # Once connected, the tool decides how long to wait, as it would without the proxy.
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
        try:
            way.connect()
        except _FAILURES:
            way.close()
            raise
        found: socket.socket = way.sock
        found.settimeout(None)
    else:
        found = _open(place)
    if not secure:
        return found
    return settings.tls_context(_url(place)).wrap_socket(found, server_hostname=place[1])


def _wait(*sockets: socket.socket) -> list[Any]:
    """Wait until one of the sockets has data, and return those that have."""
    # TLS may have decrypted more than was read, which the system knows nothing of.
    ready = [each for each in sockets if isinstance(each, ssl.SSLSocket) and each.pending()]
    if ready:
        return ready
    with _Selector() as selector:
        for each in sockets:
            selector.register(each, selectors.EVENT_READ)
        return [key.fileobj for key, _ in selector.select()]


def _available(server: socket.socket) -> bytes | None:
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
