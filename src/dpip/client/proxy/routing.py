"""The routing of one command: which of its requests go to the node, and what the node is told.

Tools such as pip and uv send their requests to a proxy (`proxy.py`). dpip's own installer and
resolver need no proxy, and send theirs straight to the node (`direct.py`). Both modules consult the
command's `Routing`.

The node answers for the hosts of the command's indexes. If the user has rules, such as blocks or
private names, or is offline, it answers for all hosts, because a script may name an index that dpip
has not found.

The node's *upstream* is its main index, and an *extra index* is any other index of the command. A
*page* is the list of a project's files on an index. An *origin* is a scheme, a host and a port.

A tool's request for a file says neither where the tool has found the URL, nor which hash it
expects. So the `Routing` also keeps these facts, and `node_requests.py` sends them along:

1. pip asks for https://index.example/simple/lamp/. `may_intercept` says that the node answers for
   that origin, and `note_page` remembers that the page of lamp came from this index.
2. pip asks for lamp-1.0.tar.gz. `expected` returns that index, in whose page the node can look up
   the file's hash. If the command has a lock file, `locked_hashes_for` adds the hashes from there.
"""

from __future__ import annotations

import re
import threading
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urljoin, urlsplit

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.errors import DpipError
from dpip.base.http.own_urls import SETUP_PREFIX, OwnUrls, is_of_any_setup
from dpip.base.http.urls import index_root, origin_of
from dpip.client.command.locked_hashes import LockedHashes
from dpip.client.command.named_files import NamedFile, NamedFiles
from dpip.client.proxy.report import ProxyReport
from dpip.simple.names import normalize, project_from_filename

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Collection, Iterable

    from dpip.base.http.urls import Origin
    from dpip.client.command.tool_settings import ToolSettings
    from dpip.projects.model import NamedIndex

MAX_INDEXES_PER_REQUEST = 32
"""The most indexes that a request to the node names for one project."""
MAX_LOCKED = 400
"""The most hashes that a request to the node names for one project."""


class NodeAccess(NamedTuple):
    """How one command reaches the node, with the token that lets it read private packages."""

    url: str
    token: str
    connect: Callable[[], socket.socket | None]
    """Opens a connection on which the node has proved its identity, see `NodeLink.connect`."""
    started: float | None = None
    """The start time of a `pip install`, a `pip download` or one of dpip's own commands.

    The node does not revalidate a page that it has validated since then. None for other commands.
    """
    command_id: str = ""
    """The command's identifier in the header `COMMAND_ID`. The proxy may be another process."""
    is_own_command: bool = False
    """Whether the only client is dpip itself, see `own_commands.py`."""
    is_offline: bool = False
    replaced_origins: frozenset[Origin] = frozenset()
    """The origins of PyPI, if the node answers for them from another index."""
    sources_digest: str = ""
    """A hash of the sources that the node may use in place of an index, such as a team's server. It
    is part of the cache key for unverified metadata and for built wheels.
    """
    writes_pylock: bool = False
    """Whether the command writes a lock file with the URLs of files, as `pip lock` does."""
    host_names: tuple[str, ...] = ()
    """Further names by which tools may know the node."""
    public_index: str | None = None
    """The URL of PyPI's pages, if the node's own index answers for them."""

    def is_at(self, origin: Origin) -> bool:
        """Return whether an origin is the node's."""
        return OwnUrls(self.url, host_names=self.host_names).is_node(origin.url)

    def is_from_setup(self, url: str) -> bool:
        """Return whether a URL was written by `dpip setup`, and this node should answer for it.

        The URL may belong to the node of another data directory. That node normally answers,
        because it may have rules that this one lacks. But it may also be online, so this node
        answers in its place when offline, as when a snapshot is tried in an empty data directory.
        """
        own = OwnUrls(self.url).find(url)
        if own is not None:
            return own.is_from_setup
        return self.is_offline and is_of_any_setup(url)

    def without_setup(self, origin: Origin, path: str) -> tuple[Origin, str]:
        """Return what a tool would have requested if `dpip setup` had not changed its settings.

        An environment variable could override that change, but would also override other settings,
        such as the index in a virtual environment's pip.conf. So each request is rewritten instead.
        """
        if not (path.startswith(SETUP_PREFIX) and self.is_from_setup(origin.url + path)):
            return origin, path
        own = OwnUrls(origin.url).find(origin.url + path)
        if own and own.page and self.public_index:
            return origin_of(self.public_index), urlsplit(self.public_index).path + own.page
        return origin_of(self.url), path


class Routing:
    """Decides which hosts a command reaches through the node. Thread-safe.

    It also remembers which pages the command has read, because the node has to know which index
    vouches for a file.

    Args:
        origin_urls: The origins of the node's own indexes, and of the files that the command names,
            such as "https://index.example".
        settings: The proxy and certificates with which each tool would connect without dpip.
        extra: The command's other indexes for which the node answers.
        report: Collects what the user is told after the command.
        has_rules: Whether tools must never reach these hosts without the node.
        exempt_urls: With None, only known origins go to the node. With a collection, even an empty
            one, all origins go to the node except those of these URLs.
        expects_any_url: Whether the command may have requirements by URL that dpip has not found.
        named_files: The files that the command names by their URL, with their hashes.
        locked: The hashes in the command's lock files.
    """

    def __init__(
        self,
        node: NodeAccess,
        origin_urls: Collection[str],
        settings: ToolSettings,
        extra: Iterable[NamedIndex] = (),
        *,
        report: ProxyReport | None = None,
        has_rules: bool = False,
        exempt_urls: Collection[str] | None = None,
        expects_any_url: bool = False,
        named_files: NamedFiles | None = None,
        locked: LockedHashes | None = None,
    ) -> None:
        self.node = node
        self.settings = settings
        self.report = report or ProxyReport()
        self.has_rules = has_rules
        self.report.has_rules = has_rules
        self.intercepts_all_hosts = exempt_urls is not None
        self.expects_any_url = expects_any_url
        self.named_files = named_files or NamedFiles()
        self.locked = locked or LockedHashes()
        self.extra: dict[Origin, dict[str, bool]] = {}
        """The extra indexes that have pages or files on each origin: {origin: {index URL: bool}}.
        The bool is True if tools ask the index for every project, and not only for chosen ones."""
        given_origins = {origin_of(url) for url in origin_urls}
        self.add_extra(extra, given_origins)
        # `may_intercept` reads only `known_origins`, and `_left_to_tools` for any other origin.
        self.index_origins = {*given_origins, *self.extra}
        """The origins of the indexes that are known at the start of the command."""
        self.known_origins = {origin_of(node.url), *self.index_origins}
        """The node's origin and `index_origins`, less any that `stop_intercepting` has removed."""
        self._left_to_tools: set[Origin] = {origin_of(url) for url in exempt_urls or ()}
        """The origins that tools reach directly, from `exempt_urls` and `stop_intercepting`."""
        self._page_indexes_by_project: dict[str, frozenset[str]] = {}
        """The indexes from which tools have got a project's page, by project."""
        self._lock = threading.Lock()

    def add_extra(self, extra: Iterable[NamedIndex], upstream: Collection[Origin]) -> None:
        """Add extra indexes, each under its own origin and under the origin of its files.

        `upstream` are the origins of the node's upstream. A file there belongs to upstream, even if
        an extra index links to it.
        """
        for index in extra:
            file_origins = {origin_of(index.file_origin or index.url)}.difference(upstream)
            for origin in {origin_of(index.url), *file_origins}:
                # A new dictionary, because other threads may be reading the old one.
                indexes = self.extra.get(origin, {})
                for_all_names = index.for_all_names or indexes.get(index.url, False)
                self.extra[origin] = indexes | {index.url: for_all_names}

    def set_locked(self, locked: LockedHashes) -> None:
        """Replace the locked hashes, for a command that has read another lock file."""
        self.locked = locked

    def indexes_for_all_names(self) -> tuple[str, ...]:
        """Return the URLs of the extra indexes that tools ask for every project."""
        # A copy, because another thread may add a host.
        by_origin = self.extra.copy()
        urls: set[str] = set()
        for indexes in by_origin.values():
            urls.update(url for url, for_all_names in indexes.items() if for_all_names)
        return tuple(sorted(urls))[:MAX_INDEXES_PER_REQUEST]

    def stop_intercepting(self, origin: Origin) -> bool:
        """Let tools connect to an origin themselves from now on; return False if not allowed."""
        if self.has_rules or self.node.is_offline or origin in self.node.replaced_origins:
            # Through a tunnel, a tool could get a blocked release, download packages in offline
            # mode, or reach the real PyPI in place of the company's index. So the request fails.
            self.report.refused_hosts.add(origin.host)
            return False
        self.known_origins.discard(origin)
        self._left_to_tools.add(origin)
        return True

    def may_intercept(self, origin: Origin) -> bool:
        """Return whether package tools reach a host through the node."""
        if origin in self.known_origins:
            return True
        return self.intercepts_all_hosts and origin not in self._left_to_tools

    def note_page(self, url: str) -> str:
        """Note that a tool may now request the files on the page at `url`; return its project."""
        # The index is the parent of the page: https://host/simple for https://host/simple/flask/.
        # It is not looked up among the known indexes, because a script may name any other.
        parent, _, name = url.partition("?")[0].removesuffix("/").rpartition("/")
        project, index = normalize(unquote(name)), index_root(parent)
        with self._lock:
            indexes = self._page_indexes_by_project.get(project, frozenset())
            if index and len(indexes) < MAX_INDEXES_PER_REQUEST:
                self._page_indexes_by_project[project] = indexes | {index}
        return project

    def note_redirect(self, url: str, location: str) -> None:
        """Note where a page of `--find-links` has moved, as when it lacks its final slash."""
        with self._lock:
            if url in self.named_files.link_pages:
                self.named_files.add_link_pages([urljoin(url, location)])

    def expected(self, url: str) -> tuple[tuple[str, ...], NamedFile]:
        """Return where the node can find the expected hash of the file at `url`.

        The first result is the indexes from which tools have read the page of the file's project.
        The second is what the command itself says about the URL: its hash, and whether it is
        *direct*, which means that a requirement names it, as in `lamp @ URL`.
        """
        filename = unquote(url.partition("?")[0].rpartition("/")[2])
        project = project_from_filename(filename.removesuffix(".metadata"))
        is_undeclared_direct_url = False
        if self.expects_any_url and filename.endswith(ARCHIVE_SUFFIXES):
            may_be_from_page = (
                project in self._page_indexes_by_project
                or self.named_files.link_pages
                or origin_of(url) in self.known_origins
            )
            # If the tool cannot have the URL from a page, it is from a requirement that dpip has
            # not found, as in a tox.ini.
            is_undeclared_direct_url = not may_be_from_page
        named_file = self.named_files.get(url) or NamedFile("", is_direct=is_undeclared_direct_url)
        if project is None or named_file.is_direct:
            # If the command requires this very URL, no index page says what it must contain.
            return (), named_file
        return tuple(self._page_indexes_by_project.get(project, ())), named_file

    def locked_hashes_for(self, url: str, sha256: str) -> list[str]:
        """Return the hashes from lock files to send to the node with a request for `url`.

        For a page, these are the locked hashes of its project. For a file, it is only `sha256`,
        and only if a lock file has that hash.
        """
        name = unquote(url.partition("?")[0].removesuffix("/").rpartition("/")[2])
        if project := project_from_filename(name):
            return [sha256] if sha256 and sha256 in self.locked.of(project) else []
        if release := re.search("/pypi/([^/]+)/[^/]+/json$", url):
            # poetry looks for the files of PyPI in its JSON API.
            name = release[1]
        return sorted(self.locked.of(normalize(name)))[:MAX_LOCKED]

    def connect_to_node(self) -> socket.socket | None:
        """Return a connection on which the node has proved its identity.

        Returns None if the node has ended, and the command may reach its indexes directly instead.
        Otherwise a lost node raises DpipError, whose message is also added to the report.
        """
        try:
            return self.node.connect()
        except DpipError as error:
            parts = [part for part in (error.message, error.hint) if part]
            self.report.node_errors.add("; ".join(parts))
            raise
