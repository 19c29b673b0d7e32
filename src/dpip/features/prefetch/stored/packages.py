"""All stored indexes of a home, and which of them answers for a URL or a file.

The home is dpip's data folder, and the node is its local server. The node fills its own index from
its upstream, such as PyPI or a mirror. The node's relay passes on the requests for other indexes,
which are then "relayed", and stores their pages apart. A task is a project on one Python and
platform.

The pages of one URL may be stored under several keys of the catalog: the URL itself, the URL
without verified TLS, and the node's own index.
"""

from __future__ import annotations

import os
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING
from urllib.parse import urljoin

from dpip.base.errors import UsageError
from dpip.base.http.addresses import is_loopback
from dpip.base.http.urls import index_root, origin_of
from dpip.base.pip.indexes import is_public_index, pip_index, public_index_url
from dpip.base.pip.program import PipMissing
from dpip.base.pip.variables import user_environment
from dpip.client.command.project_indexes import MAX_INDEXES
from dpip.client.node import control
from dpip.client.node.options import index_url_and_offline
from dpip.client.node.own_urls import own_urls
from dpip.features.guard.policy.catalogs import GuardsByIndex
from dpip.features.guard.policy.policy import Guard, GuardPolicy
from dpip.features.prefetch.stored.index import NODE_INDEX, StoredIndex, StoredUrls
from dpip.home import Home
from dpip.simple.names import project_from_filename
from dpip.store.archives.content_store import opened
from dpip.store.catalog.file_records import OWNER_URLS, UNVERIFIED
from dpip.store.databases import Databases
from dpip.store.state.prefetched import prefetched_names
from dpip.store.state.routing_table import routes_at

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.features.prefetch.stored.index import SnapshotFiles
    from dpip.ipfs.disk import Archives
    from dpip.resolver.search.facts import (
        CandidateFile,
    )
    from dpip.settings import Settings
    from dpip.simple.routing import Routes
    from dpip.store.catalog.catalog import Catalog

_STORED_FILES = urljoin(NODE_INDEX, "/files/")
_SAMPLED_PAGES = 300
"""How many stored pages are asked for the index that they have come from."""


class StoredPackages:
    """Opens the stored indexes of a home, and chooses among them as the relay does.

    `relayed` is the result of `relayed_indexes`. `upstream` are the URLs whose pages may be in the
    node's own index. What the rules of `guards` withhold does not count.
    """

    def __init__(
        self,
        catalog: Catalog,
        archives: Archives,
        routes: Routes,
        relayed: Collection[str],
        upstream: Collection[str | None],
        *,
        guards: GuardsByIndex,
        prefetched: Collection[str] | None = None,
        snapshots: SnapshotFiles | None = None,
        connection: ConnectionSettings | None = None,
    ) -> None:
        self._snapshots = snapshots.for_other_hosts if snapshots else None
        self._prefetched = prefetched
        self._catalog = catalog
        self._archives = archives
        self.guards = guards
        self.routes = routes
        self.relayed = relayed
        self.upstream = upstream
        self.own = StoredIndex(
            NODE_INDEX,
            catalog,
            archives,
            guards.main,
            routes,
            prefetched=prefetched,
            snapshots=snapshots,
            connection=connection,
        )
        self.urls = StoredUrls(
            catalog, archives, guards.of(OWNER_URLS), self._snapshots, connection
        )
        self._indexes_by_key = {NODE_INDEX: self.own}

    def _index_with_key(self, key: str) -> StoredIndex:
        """Return the pages under one key of the catalog, or those of NODE_INDEX."""
        if key not in self._indexes_by_key:
            self._indexes_by_key[key] = StoredIndex(
                key,
                self._catalog.for_index(key),
                self._archives,
                self.guards.of(key),
                prefetched=self._prefetched,
                snapshots=self._snapshots,
                connection=self.own.connection,
            )
        return self._indexes_by_key[key]

    def _indexes_for_url(self, url: str) -> list[StoredIndex]:
        """Return the stored indexes in which the relay may have put the pages of a URL."""
        if url == NODE_INDEX:
            return [self.own]
        indexes = [self._index_with_key(url)]
        if not self.urls.needs_certificate(url):
            indexes.append(self._index_with_key(url + UNVERIFIED))
        # Pages of upstream are in the node's own index if they came with the node's credentials.
        return [*indexes, self.own] if url in self.upstream else indexes

    def answering(self, url: str, name: str) -> StoredIndex:
        """Return the stored index with a URL's answer about a project, following a redirect."""
        index = self._with_best_answer(url, name)
        record = index.page_record(name)
        if record is None or not record.location:
            return index
        # Some servers send tools on to the public index for the names that they lack.
        page = urljoin(f"{url}{name}/", record.location)
        target = index_root(page.removesuffix("/").rpartition("/")[0])
        return self._with_best_answer(target, name) if target else index

    def _with_best_answer(self, url: str, name: str) -> StoredIndex:
        """Return the stored index that the relay would use for a project in an outage.

        It prefers a page to a "not found", and then the newest answer.
        """
        indexes = self._indexes_for_url(url)
        if self.own in indexes and self.own.has_other_source(name):
            return self.own
        ranks: dict[StoredIndex, tuple[bool, float]] = {}
        for index in indexes:
            record = index.page_record(name)
            # The node's own index may still have the page of an earlier upstream.
            if record and (url == NODE_INDEX or record.is_from(url)):
                has_project = not record.absent
                ranks[index] = (has_project, record.confirmed_at)
        return max(ranks, key=ranks.__getitem__, default=indexes[0])

    def index_at(self, url: str) -> str:
        """Return the index that answers for a URL: itself without credentials, or the node's."""
        root = index_root(url)
        return root if root and root in self.relayed else NODE_INDEX

    def unanswered(self, index: str, names: Iterable[str]) -> list[str]:
        """Return the projects for which no answer of an index is stored, not even "not found"."""
        unanswered = []
        for name in names:
            stored_index = self.answering(index, name)
            if stored_index.page_record(name) is None and not stored_index.in_snapshots(name):
                unanswered.append(name)
        return unanswered

    def for_file(self, file: CandidateFile) -> StoredIndex:
        """Return the stored index whose page lists a file."""
        if self.urls.is_responsible_for(file):
            return self.urls
        if file.url.startswith(_STORED_FILES):
            # The file was read from a stored page, so its `index` is already a key of the catalog.
            return self._index_with_key(file.index)
        name = project_from_filename(file.filename) or ""
        if self.own.has_other_source(name) and self.own.record(file):
            # The node has answered in the place of the index that was asked.
            return self.own
        return self.answering(self.index_at(file.index), name)

    def missing(self, files: Iterable[CandidateFile]) -> list[CandidateFile]:
        """Return the files that are not stored."""
        return [file for file in files if not self.for_file(file).has(file)]


@contextmanager
def stored_packages(
    settings: Settings,
    relayed: Collection[str],
    upstream: str | None,
    connection: ConnectionSettings | None = None,
) -> Iterator[StoredPackages]:
    """Open what a running node stores. Raises HomeNotWritable and StoreDamaged."""
    with opened(settings.home) as archives, Databases(settings.home) as databases:
        routes = databases.routes()
        guards = _guards(settings, databases, routes)
        yield StoredPackages(
            databases.catalog,
            archives,
            routes,
            relayed,
            {upstream},
            guards=guards,
            connection=connection,
        )


def _guards(settings: Settings, databases: Databases, routes: Routes) -> GuardsByIndex:
    policy = GuardPolicy(settings, databases.state)
    return GuardsByIndex(
        Guard(policy, databases.catalog, routes.source_of, lambda: settings.index_url or "")
    )


@contextmanager
def offline_packages(
    tasks: Sequence[InstallTask],
    settings: Settings,
    snapshots: SnapshotFiles | None,
    connection: ConnectionSettings | None = None,
) -> Iterator[StoredPackages]:
    """Open what an offline node would offer to projects: all its indexes, under its rules."""
    home, routes = settings.home, routes_at(settings.home)
    with opened(home) as archives, Databases(home) as databases:
        catalog = databases.catalog
        known = {key.removesuffix(UNVERIFIED) for key in catalog.indexes()}
        if settings.index_url and not is_public_index(settings.index_url):
            # With a mirror as `index_url`, the node's own index answers for PyPI. So pages of PyPI
            # that were stored before the setting was made do not count.
            known = {url for url in known if not is_public_index(url)}
        upstream = _urls_of_upstream(settings, catalog)
        configured = _configured_indexes(tasks)

        def is_own(url: str) -> bool:
            # A local URL that no task configures is taken for the node's: a lock file may name the
            # node under a port that it had earlier.
            was_node = is_loopback(origin_of(url).host) and url not in configured
            return url not in known and (url in upstream or was_node)

        yield StoredPackages(
            catalog,
            archives,
            routes,
            relayed_indexes(tasks, settings, upstream, is_own),
            upstream,
            guards=_guards(settings, databases, routes),
            prefetched=prefetched_names(databases.state),
            snapshots=snapshots,
            connection=connection,
        )


def _configured_indexes(tasks: Sequence[InstallTask]) -> set[str | None]:
    """Return the indexes, besides the default one, that tasks without a lock file ask."""
    return {
        index_root(index.url)
        for task in tasks
        if task.needs.requirements
        for index in task.needs.indexes.asked
        if not index.is_default
    }


def team_snapshots(settings: Settings) -> list[str]:
    """Return the CIDs of the snapshots that a home uses as a member of a closed team."""
    if not (settings.team and Home(settings.home).has_state()):
        return []
    with Databases(settings.home) as databases:
        return databases.state.team_snapshots()[0]


def _urls_of_upstream(settings: Settings, catalog: Catalog) -> set[str | None]:
    """Return the indexes for which a node answers with the pages of upstream."""
    # The index in pip's settings, as the node sees it: without this command's own variables.
    mirror = pip_index(settings.url, user_environment(os.environ))
    records = (catalog.page_record(name) for name, *_ in catalog.page_names()[:_SAMPLED_PAGES])
    urls = [settings.index_url or mirror, *(record.origin for record in records if record)]
    # The node also answers for PyPI, unless a mirror is named only in pip's settings: dpip's own
    # name no index, and `dpip setup`, which fixes the port, has not run.
    if (
        settings.index_url
        or settings.followed_indexes
        or not mirror
        or control.has_fixed_port(settings.home)
    ):
        with suppress(PipMissing):
            urls.append(public_index_url())
    return {index_root(url) for url in urls if url}


def relayed_indexes(
    tasks: Sequence[InstallTask],
    settings: Settings,
    upstream: Collection[str | None],
    is_own: Callable[[str], bool],
) -> list[str]:
    """Return the indexes of projects, except those for which the node's own index answers.

    `is_own` tells for which URLs the node's index answers. It must not answer for any other,
    because a stranger may have registered their names on upstream. So this raises UsageError for an
    index that cannot be relayed.
    """
    roots = (index_root(url) for task in tasks for url in task.index_urls() - {NODE_INDEX})
    find_node_url = own_urls(settings).find
    others = (url for url in roots if url and (url in upstream or not find_node_url(url)))
    relayed = sorted({url for url in others if not is_own(url)})
    if not settings.cache_extra_indexes and not _is_offline(settings):
        direct = [url for url in relayed if url not in upstream and not is_public_index(url)]
        if direct:
            raise UsageError(
                f"the packages of {direct[0]} cannot be kept, because `cache_extra_indexes` is off",
                hint="run `dpip config unset cache_extra_indexes`",
            )
        relayed = [url for url in relayed if url in upstream]
    if len(relayed) > MAX_INDEXES:
        raise UsageError(
            f"the projects name more than {MAX_INDEXES} extra indexes",
            hint="name fewer projects at a time",
        )
    return relayed


def _is_offline(settings: Settings) -> bool:
    _, is_offline = index_url_and_offline(settings)
    return is_offline
