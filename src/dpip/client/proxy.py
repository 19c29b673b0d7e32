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
import os
import re
import socket
import threading
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple, Self
from urllib.parse import unquote, urljoin

from dpip.base.errors import DpipError
from dpip.base.http.credentials import basic
from dpip.base.http.urls import index_root, origin
from dpip.base.system.processes import allow_open_files
from dpip.base.system.sockets import client_commands, interrupt, is_other_user
from dpip.base.timeouts import Timeouts
from dpip.client.certificates import server_context
from dpip.client.ipc.admin import connect
from dpip.client.locked_hashes import LockedHashes
from dpip.client.named_files import NamedFile, NamedFiles
from dpip.client.processes import package_tool
from dpip.client.proxy_messages import ProxiedRequest, own_response
from dpip.client.proxy_report import ProxyReport
from dpip.simple.names import normalize, project_from_filename

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Collection, Mapping
    from pathlib import Path

    from dpip.client.certificates import HostCertificates
    from dpip.client.tool_settings import ToolSettings

Origin = tuple[str, str, int]
USER = "dpip"
MAX_CONNECTIONS = 512
MAX_READ_FROM = 32
"""Indexes of one project that are named in a request to the node."""
MAX_LOCKED = 400
"""Hashes of one project that are named in such a request."""
ACCEPT_PAUSE = 0.05
"""Seconds after a connection could not be accepted, as for lack of file descriptors."""
_TOOL_AGENT = re.compile(rb"(?:pip|uv|poetry|pdm|unearth)/")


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
        self._password = os.urandom(24).hex()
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
        if request.is_from_git:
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

    @cached_property
    def _context(self) -> ssl.SSLContext:
        return server_context(self.certificate)

    def _load_libraries(self) -> None:
        """Do what the first connection would have to wait for. It also meets any error again."""
        with contextlib.suppress(OSError):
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

    def note_use(self, place: Origin, *, has_request: bool) -> None:
        """Notice tools that ask the verifier of macOS or Windows: after the handshake, they leave.

        So does a tool that has opened a spare connection, but it also uses one.
        """
        if has_request:
            self._accepted.add(place)
        elif place in self._abandoned and not self._accepted:
            # For the second time, and no connection to any host has ever been used.
            self.note_rejection(place)
        else:
            self._abandoned.add(place)

    def note_rejection(self, place: Origin) -> None:
        """Note that a tool does not trust the certificate of the proxy for a host."""
        self.report.rejected.add(place[1])
        self.leave_to_tools(place)
