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

This module has what the connections share, and is all that a tool has to wait for. While the tool
starts, `process.py` loads the rest with its TLS and HTTP libraries: `server.py` admits
connections and chooses their way, and `connections.py` serves them.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import threading
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urljoin

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root, origin
from dpip.client.command.locked_hashes import LockedHashes
from dpip.client.command.named_files import NamedFile, NamedFiles
from dpip.client.proxy.report import ProxyReport
from dpip.ipc.admin import connect
from dpip.simple.names import normalize, project_from_filename

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from dpip.client.command.tool_settings import ToolSettings
    from dpip.tools import NamedIndex

Origin = tuple[str, str, int]
USER = "dpip"
MAX_READ_FROM = 32
"""Indexes of one project that are named in a request to the node."""
MAX_LOCKED = 400
"""Hashes of one project that are named in such a request."""


class NodeAccess(NamedTuple):
    """A node, and the token with which it serves private packages."""

    url: str
    token: str
    started: float | None = None
    """When a single install began. Pages that upstream has confirmed since then are current."""
    connect: Callable[[], socket.socket | None] | None = None
    """Replaces connecting to `url`, see `NodeLink.connect`."""
    is_own_command: bool = False
    """Whether the only client is dpip itself, see `own_commands.py`."""
    is_offline: bool = False
    replaced_origins: frozenset[Origin] = frozenset()
    """The origins of PyPI, if the node answers for them from another index."""
    sources_digest: str = ""
    """Identifies who may answer in the place of an index, see `Index.sources_digest`."""

    def is_at(self, place: Origin) -> bool:
        """Return whether an origin is the node. One on all addresses is also on loopback."""
        scheme, host, port = origin(self.url)
        aliases = {"127.0.0.1", "localhost"} if host in {"127.0.0.1", "0.0.0.0"} else set()
        return any(place == (scheme, name, port) for name in {host, *aliases})


class Proxy:
    """A port, which hosts belong to the node, and what tools have done so far. Thread-safe.

    Connections wait at the port until the proxy runs, see `process.py`.

    The node answers for `indexes`, which are origins such as "https://index.example", and `extra`.
    Unless `exempt` is None, package tools reach all other hosts through it too, but those of these
    URLs. `has_rules` says that tools must not reach these hosts without the node. With
    `expects_tools`, a client counts as a package tool if there is no way to tell. The node is told
    the hashes of `named_files`, which the command names by their URL, and those in `locked`.
    """

    def __init__(
        self,
        node: NodeAccess,
        indexes: Collection[str],
        settings: ToolSettings,
        extra: Iterable[NamedIndex] = (),
        *,
        report: ProxyReport | None = None,
        has_rules: bool = False,
        exempt: Collection[str] | None = None,
        expects_tools: bool = True,
        may_run_long: bool = False,
        named_files: NamedFiles | None = None,
        locked: LockedHashes | None = None,
    ) -> None:
        self.node = node
        self.may_run_long = may_run_long
        """Whether the command may outlast a certificate, as a notebook server does."""
        self.checks_user = False
        """For a password that other users may see: on Linux, they are refused all the same."""
        self.expects_any_url = False
        """Whether the command may require archives by URLs that are not in `named_files`."""
        self.extra: dict[Origin, dict[str, bool]] = {}
        """By the hosts of their pages and files: extra indexes, and if they are for all names."""
        self.add_extra(extra, {*map(origin, indexes)})
        self.known_places = {*map(origin, indexes), *self.extra}
        self.indexes = {origin(node.url), *self.known_places}
        self.named_files = named_files or NamedFiles()
        self.locked = locked or LockedHashes()
        self._read_from: dict[str, frozenset[str]] = {}
        """By project, the indexes from which tools have got its page."""
        self._noting = threading.Lock()
        self.settings = settings
        self.report = report or ProxyReport()
        self.has_rules = self.report.has_rules = has_rules
        self.takes_all_hosts = exempt is not None
        self.expects_tools = expects_tools
        self._accepted: set[Origin] = set()
        """Hosts for which a tool has sent a request over TLS, and so trusts the certificate."""
        self._abandoned: set[Origin] = set()
        """Hosts for which a tool has ended a TLS connection without a request."""
        self._left_to_tools: set[Origin] = {*map(origin, exempt or ())}
        """Hosts that get tunnels: the exempt ones, and those of `leave_to_tools`."""
        self.closed = threading.Event()
        self.password = os.urandom(24).hex()
        self.url = ""
        """Where tools find the proxy, with its password. Empty before `listen`."""

    def listen(self) -> None:
        """Open the port, unless it is open. dpip's own requests need none (`direct.py`)."""
        if not self.url:
            self.listener = socket.create_server(("127.0.0.1", 0), backlog=128)
            self.url = f"http://{USER}:{self.password}@127.0.0.1:{self.listener.getsockname()[1]}"

    def add_extra(self, extra: Iterable[NamedIndex], upstream: Collection[Origin]) -> None:
        """Add indexes. Files that they link to on the hosts of `upstream` belong to upstream."""
        for index in extra:
            files = {origin(index.file_origin or index.url)}.difference(upstream)
            for place in {origin(index.url), *files}:
                # A new dictionary, because other threads may be reading the old one.
                known = self.extra.get(place, {})
                for_all_names = index.for_all_names or known.get(index.url, False)
                self.extra[place] = known | {index.url: for_all_names}

    def indexes_for_all_names(self) -> tuple[str, ...]:
        """Return the URLs of the extra indexes that tools ask for every project."""
        # A copy, because another thread may add a host.
        urls = {url for known in self.extra.copy().values() for url in known if known[url]}
        return tuple(sorted(urls))[:MAX_READ_FROM]

    def close(self) -> None:
        """Refuse further connections, and those that are waiting."""
        self.closed.set()
        if not self.url:
            return
        with contextlib.suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)  # ends `accept` in another thread
        self.listener.close()

    def leave_to_tools(self, place: Origin) -> bool:
        """Make the next connections to a host tunnels; return whether that is allowed."""
        if self.has_rules or self.node.is_offline or place in self.node.replaced_origins:
            # A blocked release would pass through a tunnel, or a stranger's package from PyPI in
            # place of the company's. The command fails, and dpip says why.
            self.report.refused.add(place[1])
            return False
        self.indexes.discard(place)
        self._left_to_tools.add(place)
        return True

    def guards(self, place: Origin) -> bool:
        """Return whether package tools reach a host through the node."""
        return place in self.indexes or (self.takes_all_hosts and place not in self._left_to_tools)

    def note_page(self, url: str) -> str:
        """Note that a tool may now request the files on the page at `url`; return its project."""
        # From https://host/simple/flask/ to https://host/simple. A script may name an index that
        # dpip has not found.
        parent, _, name = url.partition("?")[0].removesuffix("/").rpartition("/")
        project, index = normalize(unquote(name)), index_root(parent)
        with self._noting:
            known = self._read_from.get(project, frozenset())
            if index and len(known) < MAX_READ_FROM:
                self._read_from[project] = known | {index}
        return project

    def note_redirect(self, url: str, location: str) -> None:
        """Note where a page of `--find-links` has moved, as when it lacks its final slash."""
        with self._noting:
            if url in self.named_files.link_pages:
                self.named_files.add_link_pages([urljoin(url, location)])

    def expected(self, url: str) -> tuple[tuple[str, ...], NamedFile]:
        """Return who says which file a URL has: the indexes in `read_from`, and the command."""
        filename = unquote(url.partition("?")[0].rpartition("/")[2])
        project = project_from_filename(filename.removesuffix(".metadata"))
        # A tool that has the URL from no page has it from a requirement, as in a tox.ini.
        is_unlisted = (
            self.expects_any_url
            and filename.endswith(ARCHIVE_SUFFIXES)
            and not (
                project in self._read_from
                or self.named_files.link_pages
                or origin(url) in self.indexes
            )
        )
        named = self.named_files.get(url) or NamedFile("", is_direct=is_unlisted)
        if project is None or named.is_direct:
            # If the command requires this very URL, a page cannot speak for it.
            return (), named
        return tuple(self._read_from.get(project, ())), named

    def locked_for(self, url: str, sha256: str) -> list[str]:
        """Return the locked hashes for a page. For a file, that is at most its own `sha256`."""
        last = unquote(url.partition("?")[0].removesuffix("/").rpartition("/")[2])
        if project := project_from_filename(last):
            return [sha256] if sha256 and sha256 in self.locked.of(project) else []
        if release := re.search("/pypi/([^/]+)/[^/]+/json$", url):
            # poetry looks for the files of PyPI in its JSON API.
            last = release[1]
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
