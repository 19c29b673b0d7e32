"""The packages that a home has, read as an index: what `planner.py` plans with.

Each extra index has pages of its own. An index is named by its URL, and the node's own index by
`OWN`. One URL may have pages in several places, see `StoredIndexes`.
"""

from __future__ import annotations

import os
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urljoin

from dpip.base.errors import DpipError
from dpip.base.http.pip_config import (
    PipMissing,
    connection_settings,
    pip_index,
    public_index,
    user_environment,
)
from dpip.base.http.urls import index_root, location_of, origin, without_credentials
from dpip.client import control
from dpip.client.installed_archives import import_cached, pip_cache
from dpip.client.ipc.process import read_record
from dpip.client.project_indexes import MAX_INDEXES
from dpip.features.guard.catalogs import Guards
from dpip.features.guard.policy import Guard, GuardPolicy
from dpip.features.guard.rules import NoticeKind
from dpip.features.prefetch.build_needs import BUILD_FILES, BuildNeeds, build_needs
from dpip.ipfs.errors import InvalidArchive
from dpip.resolver.errors import BadMetadata
from dpip.resolver.search.facts import (
    CandidateFile,
    ProjectPage,
    UnavailableFact,
    split_page_key,
)
from dpip.resolver.stored import (
    StoredProjectPage,
    dependencies_in,
    metadata_without_build,
    static_metadata,
)
from dpip.simple.archive_metadata import read_source
from dpip.simple.names import project_from_filename
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import UNVERIFIED
from dpip.store.content_store import ipfs_errors, opened
from dpip.store.databases import Databases
from dpip.store.routing_table import routes_at

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.features.prefetch.projects import InstallTask
    from dpip.ipfs.disk import Archives
    from dpip.resolver.search.facts import Dependencies
    from dpip.settings import Settings
    from dpip.simple.routing import Routes
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.catalog.records import PageRecord

MAX_PAGES = 300
"""Number of parsed pages that are kept in memory."""
OWN = "http://node.invalid/simple/"
"""In place of a URL: the node's own index. All stored pages have their links below this host."""
_STORED_FILES = urljoin(OWN, "/files/")
_LOOPBACK = frozenset({"127.0.0.1", "::1", "localhost"})


class IndexOrder(NamedTuple):
    """The indexes that a tool asks, in order."""

    urls: tuple[str, ...]
    has_other_sources: bool = False
    """Whether the node answers for the names with another source, whichever index is asked."""


_ONLY_OWN = IndexOrder((OWN,))


class StoredIndex:
    """What a home has of one index. With a `guard`, what its rules withhold does not count."""

    def __init__(
        self, index: str, catalog: Catalog, archives: Archives, guard: Guard | None = None
    ) -> None:
        self._index = index
        self._guard = guard
        self._catalog = catalog
        self._archives = archives
        catalog.check_against(archives.has)
        self._page = lru_cache(MAX_PAGES)(self._read_page)
        self._projects: dict[str, ProjectPage | UnavailableFact] = {}

    def has(self, file: CandidateFile) -> bool:
        """Return whether a file is stored."""
        return bool(self._catalog.stored_keys([self._key_of(file)]))

    def why_not(self, file: CandidateFile) -> str:
        """Return why an offline node would not serve a file; "" if it would."""
        return self._why_not(self._key_of(file), file.filename)

    def why_not_named(self, filename: str) -> list[str]:
        """Return `why_not` for each file of this name."""
        name = project_from_filename(filename) or ""
        found = self._catalog.files_named(name, filename, listed=False)
        return [self._why_not(file.key, filename) for file in found]

    def _why_not(self, key: str, filename: str) -> str:
        notice = self._guard and self._guard.about_file(key, filename)
        if notice and notice.kind is NoticeKind.BLOCKED:
            return notice.message
        return "" if self._catalog.stored_keys([key]) else f"{filename} is not stored"

    def record(self, file: CandidateFile) -> FileRecord | None:
        """Return what the catalog knows of a file."""
        return self._catalog.file(self._key_of(file), file.filename)

    def _key_of(self, file: CandidateFile) -> str:
        """Return the key of a file from a stored page, or from the page that the node relayed."""
        if file.sha256:
            return file.sha256
        name, url = project_from_filename(file.filename) or "", location_of(file.url)
        listed = self._catalog.files_named(name, file.filename, listed=False)
        for each in listed:
            # The link is that of the index, or one that the node has made.
            if location_of(each.url) == url or f"/files/{each.key}/" in url:
                return each.key
        return ""

    def page_record(self, name: str) -> PageRecord | None:
        """Return the last answer of this index about a project."""
        return self._catalog.page_record(name)

    def has_page(self, name: str) -> bool:
        """Return whether the page of a project is stored."""
        return self._page(name) is not None

    def has_other_source(self, name: str) -> bool:
        """Return whether a stored project is private, routed, or from a followed index."""
        record = self._catalog.page_record(name)
        if record is not None and record.source != DEFAULT_SOURCE:
            return True
        return any(url.startswith("ipfs://") for url in self._catalog.file_urls(name).values())

    def import_cached(self, files: Collection[CandidateFile]) -> list[str]:
        """Import the files that pip's cache has; return their names."""
        folder = pip_cache()
        if folder is None:
            return []
        return list(import_cached(folder, files, self._archives.files, self._catalog))

    def listed(self, name: str) -> ProjectPage | UnavailableFact:
        """Return a project with all files on its stored page."""
        page = self._page(name)
        return page.project() if page else _not_stored(name)

    def project(self, name: str) -> ProjectPage | UnavailableFact:
        """Return a project with the files that are stored."""
        if name not in self._projects:
            page = self._page(name)
            rows = {_key(row.url): row for row in page.rows()} if page else {}
            stored = self._catalog.stored_keys(rows)
            notices = self._guard.decisions(name) if self._guard and page else []
            withheld = {x.filename: x.message for x in notices if x.kind is not NoticeKind.ALLOWED}
            present = [rows[key] for key in rows if key in stored]
            offered = [row for row in present if row.filename not in withheld]
            if page and offered:
                self._projects[name] = page.project_with(offered)
            elif present:
                self._projects[name] = UnavailableFact("offline", withheld[present[-1].filename])
            else:
                self._projects[name] = _not_stored(name)
        return self._projects[name]

    def _read_page(self, name: str) -> StoredProjectPage | None:
        stored = self._catalog.page(name)
        if stored is None:
            return None
        return StoredProjectPage(stored.json, name, OWN, self._index)

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        try:
            return dependencies_in(self._metadata(file), file)
        except DpipError as error:
            return UnavailableFact("broken", error.message)

    def _metadata(self, file: CandidateFile) -> bytes:
        stored = self._catalog.metadata(self._key_of(file)) if file.kind == "wheel" else None
        if stored is not None:
            return stored
        with self._opened(file) as path:
            return metadata_without_build(path, file)

    def build_needs(self, file: CandidateFile, *, is_locked: bool) -> BuildNeeds:
        """Return what the build of a stored source archive needs. Raises DpipError."""
        with self._opened(file) as path:
            try:
                read = read_source(path, BUILD_FILES)
            except InvalidArchive as error:
                raise BadMetadata(f"{file.filename}: not a source distribution: {error}") from None
            texts = {name: data.decode("utf-8", "replace") for name, data in read.items()}
            found = build_needs(texts, file.filename)
            if found.doubt or is_locked or static_metadata(path, file.filename) is not None:
                return found
        doubt = f"the dependencies of {file.filename} are known only after a build"
        return found._replace(doubt=doubt)

    @contextmanager
    def _opened(self, file: CandidateFile) -> Iterator[Path]:
        record = self.record(file)
        sha256 = (record and record.sha256) or ""
        with ipfs_errors():
            whole = self._archives.files.find(sha256, file.filename)
            with (whole or self._archives.open(sha256)).as_file() as path:
                yield path


class StoredIndexes:
    """Opens what a home has of indexes, and finds the page that the relay has for a URL.

    `upstream` are the URLs whose pages may be in the node's own index. With `guards`, what their
    rules withhold does not count.
    """

    def __init__(
        self,
        catalog: Catalog,
        archives: Archives,
        upstream: Collection[str | None],
        guards: Guards | None = None,
    ) -> None:
        self._catalog = catalog
        self._archives = archives
        self._upstream = upstream
        self._guards = guards
        self.own = StoredIndex(OWN, catalog, archives, guards.main if guards else None)
        self._open = {OWN: self.own}

    def get(self, key: str) -> StoredIndex:
        """Return the pages under one key of the catalog, or those of OWN."""
        if key not in self._open:
            guard = self._guards.of(key) if self._guards else None
            self._open[key] = StoredIndex(key, self._catalog.for_index(key), self._archives, guard)
        return self._open[key]

    def places(self, url: str) -> list[StoredIndex]:
        """Return where the relay may have stored the pages of a URL."""
        if url == OWN:
            return [self.own]
        found = [self.get(url)]
        if url.startswith("https:") and self._connection.is_trusted(url):
            found.append(self.get(url + UNVERIFIED))
        # Pages of upstream are there if they came with the node's own login.
        return [*found, self.own] if self.is_upstream(url) else found

    def is_upstream(self, url: str) -> bool:
        """Return whether the node's own index may have the pages of a URL."""
        return url in self._upstream

    @cached_property
    def _connection(self) -> ConnectionSettings:
        return connection_settings()

    def answering(self, url: str, name: str) -> StoredIndex:
        """Return the place with the answer of an index about a project, after a redirect."""
        found = self._newest(url, name)
        record = found.page_record(name)
        if record is None or not record.location:
            return found
        # Some servers send tools on to the public index for the names that they lack.
        page = urljoin(f"{url}{name}/", record.location)
        target = index_root(page.removesuffix("/").rpartition("/")[0])
        return self._newest(target, name) if target else found

    def _newest(self, url: str, name: str) -> StoredIndex:
        """As the relay does in an outage, prefer a page to a refusal, and then the newest."""
        places = self.places(url)
        if self.own in places and self.own.has_other_source(name):
            return self.own
        records = [(record, each) for each in places if (record := each.page_record(name))]
        # The node's own index may still have the page of an earlier upstream.
        records = [pair for pair in records if url == OWN or pair[0].is_from(url)]
        if not records:
            return places[0]
        return max(records, key=lambda pair: (not pair[0].absent, pair[0].confirmed_at))[1]


@dataclass(frozen=True, slots=True)
class StoredPackages:
    """The packages in a home, as an offline node offers them: `Facts` for the solver.

    A project comes from its source, or else from the first index in `order` that has it. The node's
    own index answers for all URLs that are not `relayed`.
    """

    indexes: StoredIndexes
    relayed: frozenset[str]
    routes: Routes
    order: IndexOrder = _ONLY_OWN

    def only(self, order: IndexOrder) -> StoredPackages:
        """Return the packages of some indexes."""
        return StoredPackages(self.indexes, self.relayed, self.routes, order)

    def index_at(self, url: str) -> str:
        """Return the index that answers for a URL: that URL without its login, or OWN."""
        root = index_root(url)
        return root if root in self.relayed else OWN

    def has_answer(self, index: str, name: str) -> bool:
        """Return whether an index's page of a project is stored, or that it has none."""
        return self.indexes.answering(index, name).page_record(name) is not None

    def has_page(self, index: str, name: str) -> bool:
        """Return whether an index's page of a project is stored."""
        return self.indexes.answering(index, name).has_page(name)

    def for_file(self, file: CandidateFile) -> StoredIndex:
        """Return the place whose page lists a file."""
        if file.url.startswith(_STORED_FILES):
            return self.indexes.get(file.index)
        name, own = project_from_filename(file.filename) or "", self.indexes.own
        if own.has_other_source(name) and own.record(file):
            # The node has answered in the place of the index that was asked.
            return own
        return self.indexes.answering(self.index_at(file.index), name)

    def for_project(self, name: str) -> StoredIndex:
        """Return the first index that has a project, else the last one."""
        if self.order.has_other_sources and self.indexes.own.has_other_source(name):
            return self.indexes.own
        *first, last = (self.indexes.answering(index, name) for index in self.order.urls)
        return next((index for index in first if index.has_page(name)), last)

    def missing(self, files: Iterable[CandidateFile]) -> list[CandidateFile]:
        """Return the files that are not stored."""
        return [file for file in files if not self.for_file(file).has(file)]

    def why_not_named(self, filename: str) -> str:
        """Return why an offline node would serve no file of this name; "" if it would."""
        places = (place for url in (OWN, *self.relayed) for place in self.indexes.places(url))
        reasons = [why for place in places for why in place.why_not_named(filename)]
        return min(reasons, default=f"{filename} is not stored")

    def project(self, key: str) -> ProjectPage | UnavailableFact:
        """Return a project with the files that are stored."""
        name, source = split_page_key(key)
        if source:
            return self.indexes.answering(self.index_at(source), name).project(name)
        return self.for_project(name).project(name)

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        return self.for_file(file).dependencies(file)

    def direct(self, url: str) -> UnavailableFact:
        """Return that a URL is not available: nodes keep only files of indexes."""
        return UnavailableFact("offline", f"{without_credentials(url)} is not from an index")


@contextmanager
def stored_packages(
    home: Path, relayed: Iterable[str], upstream: str | None
) -> Iterator[StoredPackages]:
    """Open what a running node stores. Raises HomeNotWritable and StoreDamaged."""
    with opened(home) as archives, Databases(home) as databases:
        indexes = StoredIndexes(databases.catalog, archives, {upstream})
        yield StoredPackages(indexes, frozenset(relayed), routes_at(home))


@contextmanager
def offline_packages(tasks: Sequence[InstallTask], settings: Settings) -> Iterator[StoredPackages]:
    """Open what an offline node would offer to projects: all its indexes, under its rules."""
    home, routes = settings.home, routes_at(settings.home)
    with (
        opened(home) as archives,
        Databases(home) as databases,
        closing(GuardPolicy(settings, databases.state)) as policy,
    ):
        catalog = databases.catalog
        known = {key.removesuffix(UNVERIFIED) for key in catalog.indexes()}
        upstream = _urls_of_upstream(settings, catalog)
        record = read_record(home)
        ports = {settings.port, origin(record.url)[2] if record else None}
        named = {url for task in tasks for url in task.needs.extra_index_urls}

        def is_node(url: str) -> bool:
            # A lock file may be from a time when the node had another port.
            _, host, port = origin(url)
            return host in _LOOPBACK and (port in ports or url not in named)

        extra = extra_indexes_of(
            tasks, lambda url: url in known or not (url in upstream or is_node(url))
        )
        guards = Guards(Guard(policy, catalog, routes.source_of, lambda: settings.index_url or ""))
        indexes = StoredIndexes(catalog, archives, upstream, guards)
        yield StoredPackages(indexes, frozenset(extra), routes)


def _urls_of_upstream(settings: Settings, catalog: Catalog) -> set[str | None]:
    """Return the indexes for which a node answers with the pages of upstream."""
    # As the node does, this ignores the variables of the command.
    mirror = pip_index(settings.url, user_environment(os.environ))
    records = (catalog.page_record(name) for name, *_ in catalog.page_names()[:MAX_PAGES])
    urls = [settings.index_url or mirror, *(record.origin for record in records if record)]
    # A mirror stands in for the public index only if dpip has been told so, and not just pip.
    if (
        settings.index_url
        or settings.followed_indexes
        or not mirror
        or control.needs_port(settings.home)
    ):
        with suppress(PipMissing):
            urls.append(public_index().url)
    return {index_root(url) for url in urls if url}


def _key(url: str) -> str:
    """Return the key of a file in its URL on a node."""
    return url.rsplit("/", 2)[-2]


def _not_stored(name: str) -> UnavailableFact:
    return UnavailableFact("offline", f"{name} is not stored")


def extra_indexes_of(tasks: Sequence[InstallTask], is_extra: Callable[[str], bool]) -> list[str]:
    """Return the extra indexes among all that projects name."""
    urls = {url for task in tasks for url in (*task.needs.indexes, *task.needs.source_indexes)}
    urls |= {url for task in tasks for url in (*task.needs.build_indexes, task.needs.default_index)}
    urls |= {each.index for task in tasks for each in (*task.needs.locked, *task.needs.others)}
    return sorted({root for url in urls if (root := index_root(url)) and is_extra(root)})[
        :MAX_INDEXES
    ]
