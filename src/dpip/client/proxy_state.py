"""What all connections of a proxy share. `proxy.py` says what the proxy is for."""

from __future__ import annotations

import re
import threading
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urljoin

from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root, origin
from dpip.base.system.sockets import client_commands
from dpip.client.ipc.admin import connect
from dpip.client.locked_hashes import LockedHashes
from dpip.client.named_files import NamedFile, NamedFiles
from dpip.client.processes import package_tool
from dpip.client.proxy_report import ProxyReport
from dpip.simple.names import normalize, project_from_filename

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Collection, Mapping

    from dpip.client.certificates import HostCertificates
    from dpip.client.proxy_messages import ProxiedRequest
    from dpip.client.tool_settings import ToolSettings

Origin = tuple[str, str, int]
MAX_READ_FROM = 32
"""Indexes of one project that are named in a request to the node."""
MAX_LOCKED = 400
"""Hashes of one project that are named in such a request."""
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


class ProxyState:
    """Which hosts and clients belong to the node, and what tools have done so far. Thread-safe.

    For the arguments see `Proxy`.
    """

    url: str
    """The URL of the proxy, with its password."""

    def __init__(
        self,
        node: NodeAccess,
        indexes: Collection[str],
        settings: ToolSettings,
        extra: Mapping[Origin, ProxiedIndexes] | None,
        *,
        report: ProxyReport | None,
        has_rules: bool,
        other_hosts: OtherHosts | None,
        expects_tools: bool,
        named_files: NamedFiles | None,
        locked: LockedHashes | None,
    ) -> None:
        self.node = node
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
        self._expects_tools = expects_tools
        self._accepted: set[Origin] = set()
        """Hosts for which a tool has sent a request over TLS, and so trusts the certificate."""
        self._abandoned: set[Origin] = set()
        """Hosts for which a tool has ended a TLS connection without a request."""
        self._left_to_tools: set[Origin] = set()
        """Hosts that get tunnels from now on, see `leave_to_tools`."""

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
