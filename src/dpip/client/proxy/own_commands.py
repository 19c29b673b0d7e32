"""Lets dpip's own commands reach indexes through the node.

`dpip resolve`, `dpip pack`, `dpip prefetch` and the Python API ask each index at its own URL, and
their HTTP client sends these requests to the node (`direct.py`). So lock files name no node, and
the node connects as the command would have: with its proxy, its certificates and its credentials.

These commands send every request to the node, whatever its host. For a tool such as pip, usually
only the requests for its indexes go there.

The node's *upstream* is its main index, and an *extra index* is any other index of a command. A
*route* is a rule that ties a project name to one source, such as the team's server or the private
packages that were uploaded to the node.
"""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

from dpip.base.http.invitation import Invitation
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import index_root, origin_of, without_credentials
from dpip.cache.upstream_index import is_upstream
from dpip.client.command.locked_hashes import LockedHashes
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.node import queries
from dpip.client.node.own_urls import own_urls
from dpip.client.proxy.blocked_pypi import mirror_hint
from dpip.client.proxy.direct import NodeRelay
from dpip.client.proxy.environment import with_file_hosts
from dpip.client.proxy.routing import NodeAccess, Routing
from dpip.ipc.admin import NODE_UPSTREAM
from dpip.ipc.relay_protocol import plan_headers
from dpip.projects.model import NamedIndex
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, uploads_of
from dpip.store.state.routing_table import routes_at

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.urls import Origin
    from dpip.client.command.locked_hashes import ProjectHashes
    from dpip.client.node.link import NodeLink
    from dpip.ipc.answers import ProxyPlan
    from dpip.resolver.search.facts import CandidateFile
    from dpip.settings import Settings


class HomeNode:
    """What a command knows about its home's running node. Raises the errors of `NodeLink`.

    The `link` must not go on without a node: it would mix the node's answers with the hosts'.
    """

    def __init__(self, settings: Settings, link: NodeLink) -> None:
        self.settings = settings
        self.link = link
        self.url = self.link.node.url
        self.urls = own_urls(settings)._replace(node=self.url)
        self.index_url = f"{self.url}/simple/"
        """The node's own index."""
        self.routes = routes_at(settings.home)
        self._upstream = link.admin.get(NODE_UPSTREAM)
        self.upstream_url = self._upstream["url"]
        """The node's upstream, with its credentials; empty if the node has found none."""
        self.sources_digest = self._upstream["sources_digest"]
        """A hash of the sources that the node may use in place of an index.

        A team's server is one. The hash is part of the cache key for unverified metadata and for
        built wheels, so that these are not reused after the sources have changed.
        """

    def upstream_is_default_index(self) -> bool:
        """Return whether the node's upstream is the index to use when no index is specified."""
        return is_upstream(self.settings, self.url, self._upstream)

    def served_index_urls(self) -> set[str | None]:
        """Return the indexes that the node answers for, such as upstream, as `index_root`."""
        with self.link.announcing_waits():
            urls = self.link.ask(lambda node: queries.indexes(self.settings.home, node.url))["urls"]
        return set(map(index_root, urls))

    def index_of(self, name: str, file: CandidateFile) -> str:
        """Return the index that a listed file is from.

        If a name has a route, the node answers from the route's source, whichever index is asked.
        A lock file must not name the index that was asked: there, a stranger may own the name.
        """
        if self.urls.is_node(file.url):
            return self.index_url
        source = self.routes.source_of(name)
        if self.routes.extends(name):
            # The project comes from upstream, but also has private uploads, such as extra wheels. A
            # lock file names one index for each package, so name the team's, which has both.
            source = self.routes.source_of(uploads_of(name))
        if source == TEAM:
            if not self.settings.team:
                # The team's invitation is lost, so the node serves only what it has stored.
                return self.index_url
            team = Invitation.parse(self.settings.team)
            if index_root(file.index) == index_root(team.private_url):
                return team.private_url
            return team.index_url
        if source in {DEFAULT_SOURCE, PRIVATE}:
            return file.index
        # Any other source is the URL of an index.
        return without_credentials(source)


class OwnRelay(NodeRelay):
    """Sends all requests of one of dpip's own commands to the node.

    `indexes` are the command's index URLs, and `connection` has its proxy and certificates.
    """

    def __init__(
        self,
        node: HomeNode,
        connection: ConnectionSettings,
        indexes: Iterable[str],
        *,
        offline: bool = False,
    ) -> None:
        access = NodeAccess(
            url=node.url,
            token=node.link.token,
            started=time.time(),
            command_id=str(os.getpid()),
            connect=node.link.connect,
            is_own_command=True,
        )
        # `exempt_urls=()` sends all hosts to the node, and `has_rules=True` forbids falling back to
        # a direct connection. Both are set even without rules, so that no rule can be missed.
        super().__init__(
            Routing(access, (), ToolSettings(connection), has_rules=True, exempt_urls=())
        )
        self._node = node
        self.connection = connection
        self.named_files = self._routing.named_files
        """Tells the node which URLs are requirements, and the values of `--find-links`."""
        self._upstream_hosts: set[Origin] = set()
        self.add_indexes(indexes, offline=offline)

    def add_indexes(self, urls: Iterable[str], *, offline: bool) -> None:
        """Add extra indexes. The node trusts only declared indexes to describe their files."""
        roots = set(map(index_root, urls)) - {index_root(self._node.upstream_url)}
        indexes = [NamedIndex(root) for root in roots if root]
        # Ask the node on which hosts the indexes keep their files. Skip this when offline, because
        # the node may contact its upstream to find out.
        if not offline:
            plan = self._ask_for_plan(index.url for index in indexes)
            self._upstream_hosts = set(map(origin_of, plan["origins"]))
            indexes = with_file_hosts(indexes, plan["file_origins"])
        self._routing.add_extra(indexes, self._upstream_hosts)

    def set_locked(self, hashes: ProjectHashes, links: Iterable[str]) -> None:
        """Tell the node which hashes the command allows. `links` are its `--find-links`."""
        sources = [*links, *(url for urls in self._routing.extra.values() for url in urls)]
        # A hash from a private source may be that of a company's file. The node must not ask its
        # peers for such a hash.
        are_public = all(map(PublicHosts(self._node.settings.public_hosts).lists, sources))
        self._routing.set_locked(LockedHashes(lambda: hashes, are_public=are_public))

    def add_file_hosts(self, files: Iterable[CandidateFile]) -> None:
        """Tell the node where indexes have these files, as the lock file of a tool would."""
        # One file for each index and host is enough.
        samples = {(file.index, origin_of(file.url)): file.url for file in files}
        indexes = (
            NamedIndex(root, file_origin=url)
            for (index, host), url in samples.items()
            if (root := index_root(index)) and host not in self._upstream_hosts
        )
        self._routing.add_extra(indexes, self._upstream_hosts)

    def warnings(self, *, offline: bool) -> list[str]:
        """Return a line for each way in which the node's pages were not those of the indexes."""
        return self._routing.report.warnings_of_own_command(offline=offline)

    def mirror_hint(self) -> str:
        """Return the advice for a failed command that could not reach PyPI; may be empty."""
        return mirror_hint(self._routing.report)

    def wait_for_pages(self) -> None:
        """Wait until the node has stored all pages. It sends a page first, and stores it later."""
        # The node finishes its pending writes before it returns a plan. The plan is not needed.
        self._ask_for_plan(())

    def _ask_for_plan(self, indexes: Iterable[str]) -> ProxyPlan:
        """Ask the node for its *plan*: the origins of upstream, and of the files of `indexes`."""
        home, headers = self._node.settings.home, plan_headers(indexes)
        return self._node.link.ask(lambda node: queries.proxy_plan(home, node.url, headers))
