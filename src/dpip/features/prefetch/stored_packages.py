"""The packages that a home has, read as an index: what `planner.py` plans with.

Each extra index has pages of its own. An index is named by its URL, and the node's own index by
`OWN`. One URL may have pages in several places, see `StoredPackages`. Archives by URL and from
pages of --find-links belong to no index: `StoredUrls` has them.
"""

from __future__ import annotations

import os
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache, cached_property, lru_cache
from typing import TYPE_CHECKING, NamedTuple, Protocol
from urllib.parse import urljoin, urlsplit

from msgspec.structs import replace

from dpip.base.errors import DpipError
from dpip.base.http.pip_config import (
    PipMissing,
    connection_settings,
    pip_index,
    public_index,
    public_index_url,
    user_environment,
)
from dpip.base.http.urls import index_root, location_of, origin
from dpip.base.invitation import Invitation
from dpip.client import control
from dpip.client.command.named_files import as_requested
from dpip.client.command.project_indexes import MAX_INDEXES
from dpip.features.guard.policy.catalogs import Guards
from dpip.features.guard.policy.policy import Guard, GuardPolicy
from dpip.features.guard.rules import NoticeKind
from dpip.features.prefetch.build_needs import BUILD_FILES, BuildNeeds, build_needs
from dpip.home import Home
from dpip.ipc.process import read_record
from dpip.ipfs.errors import InvalidArchive
from dpip.node.deleted_files import kept_files, restorable_files, with_deleted, yanked_entry
from dpip.node.extended_pages import with_uploads
from dpip.resolver.errors import BadMetadata
from dpip.resolver.inputs import IndexRule
from dpip.resolver.search.facts import (
    CandidateFile,
    DirectReference,
    ProjectPage,
    UnavailableFact,
    split_page_key,
)
from dpip.resolver.stored import (
    StoredProjectPage,
    archive_at,
    dependencies_in,
    is_file_of,
    linked_project,
    metadata_without_build,
    static_metadata,
)
from dpip.resolver.without_builds import not_fetched
from dpip.simple.archive_metadata import read_source
from dpip.simple.codecs import render
from dpip.simple.model import Project
from dpip.simple.names import project_from_filename
from dpip.simple.routing import DEFAULT_SOURCE, uploads_of
from dpip.store.archives.content_store import ipfs_errors, opened
from dpip.store.catalog.file_records import BY_URL, OWN_INDEX, OWNER_URLS, UNVERIFIED, FileRecord
from dpip.store.catalog.url_contents import (
    LINKS,
    last_content,
    release_name,
    storable_url,
    stored_links,
)
from dpip.store.databases import Databases
from dpip.store.state.prefetched import prefetched_names
from dpip.store.state.routing_table import routes_at

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.features.prefetch.projects import InstallTask
    from dpip.ipfs.disk import Archives
    from dpip.resolver.search.facts import Dependencies
    from dpip.settings import Settings
    from dpip.simple.model import File
    from dpip.simple.routing import Routes
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.records import PageRecord

MAX_PAGES = 300
"""Number of parsed pages that are kept in memory."""
OWN = "http://node.invalid/simple/"
"""In place of a URL: the node's own index. All stored pages have their links below this host."""
_STORED_FILES = urljoin(OWN, "/files/")
_LOOPBACK = frozenset({"127.0.0.1", "::1", "localhost"})


class SnapshotFiles(Protocol):
    """The snapshots that a home uses."""

    @property
    def has_any(self) -> bool:
        """Whether it uses any."""
        ...

    def files_of(self, name: str) -> Sequence[File]:
        """Return the files that they have of a project."""
        ...

    def offline_page(self, page: Project, catalog: Catalog) -> Project:
        """Return a stored page with the files that an offline node adds to it."""
        ...


class IndexOrder(NamedTuple):
    """The indexes that a tool asks, in order."""

    urls: tuple[str, ...]
    has_other_sources: bool = False
    """Whether the node answers for the names with another source, whichever index is asked."""
    link_pages: tuple[str, ...] = ()
    """The pages of --find-links, whose files are added to those of the index."""
    has_only_links: bool = False
    """Whether no index is asked after all, as with --no-index."""
    rule: IndexRule = IndexRule()

    def searching_all(self, names: Iterable[str]) -> IndexOrder:
        """Return the same order, in which the supplemental indexes are asked for more names."""
        return self._replace(rule=replace(self.rule, search_all=self.rule.search_all.union(names)))


class StoredIndex:
    """What a home has of one index. With a `guard`, what its rules withhold does not count.

    `routes` are those of the node's own index. Given the names of the `prefetched` files, these and
    the pinned ones count even if the index has deleted them. An offline node answers with the files
    of `snapshots` in the place of any index.
    """

    def __init__(
        self,
        index: str,
        catalog: Catalog,
        archives: Archives,
        guard: Guard | None = None,
        routes: Routes | None = None,
        *,
        prefetched: Collection[str] | None = None,
        snapshots: SnapshotFiles | None = None,
    ) -> None:
        self._snapshots = snapshots
        self._prefetched = prefetched
        self._index = index
        self._routes = routes
        self._guard = guard
        self._catalog = catalog
        self._archives = archives
        catalog.check_against(archives.has)
        self._page = lru_cache(MAX_PAGES)(self._read_page)
        self.project = cache(self._read_project)
        """Returns a project with the files that are stored."""

    def has(self, file: CandidateFile) -> bool:
        """Return whether a file is stored."""
        return bool(self._catalog.stored_keys([self._key_of(file)]))

    def why_not(self, file: CandidateFile) -> str:
        """Return why an offline node would not serve a file; "" if it would."""
        return self._why_not(self._key_of(file), file.filename)

    def why_not_named(self, filename: str) -> list[str]:
        """Return `why_not` for each file of this name."""
        name = project_from_filename(filename) or ""
        records = self._catalog.files_named(name, filename, listed=False)
        return [self._why_not(file.key, filename) for file in records]

    def _why_not(self, key: str, filename: str) -> str:
        if reason := self._why_blocked(key, filename):
            return reason
        return "" if self._catalog.stored_keys([key]) else f"{filename} is not stored"

    def _why_blocked(self, key: str, filename: str) -> str:
        notice = self._guard and self._guard.about_file(key, filename)
        return notice.message if notice and notice.kind is NoticeKind.BLOCKED else ""

    def is_offered_by_snapshot(self, file: CandidateFile) -> bool:
        """Return whether a snapshot lists a file that is not blocked. It need not be stored."""
        key = self._key_of(file)
        names = (project_from_filename(file.filename) or "", project_for_hash(key))
        is_listed = any(each.sha256 == key for name in names for each in self.in_snapshots(name))
        return is_listed and not self._why_blocked(key, file.filename)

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

    def listed(self, name: str) -> ProjectPage | UnavailableFact:
        """Return a project with all files on its stored page."""
        page = self._page(name)
        return page.project() if page else _not_stored(name)

    def _read_project(self, name: str) -> ProjectPage | UnavailableFact:
        if (page := self._page(name)) is None:
            return _not_stored(name)
        rows = {_key(row.url): row for row in page.rows()}
        stored = self._catalog.stored_keys(rows)
        notices = self._guard.decisions(name) if self._guard else []
        withheld = {x.filename: x.message for x in notices if x.kind is not NoticeKind.ALLOWED}
        present = [rows[key] for key in rows if key in stored]
        if offered := [row for row in present if row.filename not in withheld]:
            return page.project_with(offered)
        if present:
            return UnavailableFact("offline", withheld[present[-1].filename])
        return _not_stored(name)

    def in_snapshots(self, name: str) -> Sequence[File]:
        """Return the files that the snapshots in use have of a project."""
        return self._snapshots.files_of(name) if self._snapshots else ()

    def _read_page(self, name: str) -> StoredProjectPage | None:
        """Return a page after the node's steps that add files, or None if there is no page."""
        catalog, stored = self._catalog, self._catalog.project(name)
        page = stored or Project(name)
        if self._snapshots:
            page = self._snapshots.offline_page(page, catalog)
        page = with_deleted(page, self._kept_after_deletion(name))
        if self._routes and self._routes.extends(name):
            uploads = catalog.project(uploads_of(name))
            page = with_uploads(page, uploads.files) if uploads else page
        if stored is None and not page.files:
            return None
        return StoredProjectPage(render(page).json, name, OWN, self._index)

    def _kept_after_deletion(self, name: str) -> list[File]:
        if self._prefetched is None:
            return []
        catalog = self._catalog
        source = self._routes.source_of(name) if self._routes else DEFAULT_SOURCE
        deleted = restorable_files(catalog, name, source)
        kept = kept_files(catalog, self._archives, deleted, self._prefetched)
        # Other URLs are those of a followed index, which may be a closed one. The node then puts
        # nothing back.
        return [yanked_entry(catalog, file) for file in kept if file.url.startswith("http")]

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        try:
            return dependencies_in(self._metadata(file), file.filename)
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
            needs = build_needs(texts, file.filename)
            if needs.doubt or is_locked or static_metadata(path, file.filename) is not None:
                return needs
        doubt = f"the dependencies of {file.filename} are known only after a build"
        return needs._replace(doubt=doubt)

    @contextmanager
    def _opened(self, file: CandidateFile) -> Iterator[Path]:
        record = self.record(file)
        sha256 = (record and record.sha256) or file.sha256 or ""
        with ipfs_errors():
            whole = self._archives.files.find(sha256, file.filename)
            with (whole or self._archives.open(sha256)).as_file() as path:
                yield path


class StoredUrls(StoredIndex):
    """The archives that are known by their URL, and the pages of --find-links that list some."""

    def __init__(
        self,
        catalog: Catalog,
        archives: Archives,
        guard: Guard | None,
        snapshots: SnapshotFiles | None,
    ) -> None:
        super().__init__(
            OWNER_URLS, catalog.for_index(OWNER_URLS), archives, guard, snapshots=snapshots
        )
        self._links: dict[str, tuple[File, ...]] = {}
        self._linked_urls: set[str] = set()

    def links_on(self, url: str) -> tuple[File, ...] | None:
        """Return the files on a page of --find-links; None if it is not stored."""
        if url not in self._links:
            indexes = (
                stored_links(self._catalog, as_requested(url), verify_tls=verify_tls)
                for verify_tls in {True, self.needs_certificate(url)}
            )
            index = next(filter(None, indexes), None)
            if index is None or (page := index.project(LINKS)) is None:
                # The node answers with the files of its snapshots, which are on their own pages.
                return () if self._snapshots and self._snapshots.has_any else None
            self._links[url] = tuple(file for file in page.files if index_root(file.url))
            self._linked_urls.update(file.url for file in self._links[url])
        return self._links[url]

    def is_place_of(self, file: CandidateFile) -> bool:
        """Return whether a file is from no index: it has none, or a page that was read has it."""
        return not file.index or file.url in self._linked_urls

    def stored_among(self, files: Iterable[File]) -> Iterator[File]:
        """Yield those files of a page that an offline node would serve."""
        for file in files:
            if not self._why_not(file.sha256 or self._last_hash(file.url), file.filename):
                yield file

    def stored_since(self, files: Iterable[CandidateFile], since: float) -> list[CandidateFile]:
        """Return the files of no index that were stored after a time, with their sizes."""
        own = filter(self.is_place_of, files)
        pairs = ((file, self._catalog.archive(self._key_of(file))) for file in own)
        return [replace(file, size=at.size) for file, at in pairs if at and at.stored_at >= since]

    def direct(self, url: str) -> DirectReference | UnavailableFact:
        """Return the package at a URL, if its archive is stored."""
        file = archive_at(url)
        if why := self.why_not(file):
            return UnavailableFact("offline", why)
        file = replace(file, sha256=self._key_of(file))
        dependencies = self.dependencies(file)
        return (
            dependencies
            if isinstance(dependencies, UnavailableFact)
            else DirectReference(url, file, dependencies)
        )

    def record(self, file: CandidateFile) -> FileRecord | None:
        """Return a stored file under the name that it has in a snapshot."""
        if not self.has(file):
            return None
        sha256, filename = self._key_of(file), release_name(file.url)
        project, url = project_from_filename(filename) or "", storable_url(file.url)
        return FileRecord(
            key=sha256,
            filename=filename,
            project=project,
            url=url,
            sha256=sha256,
            index_url=OWNER_URLS,
        )

    def why_not_named(self, filename: str) -> list[str]:
        """Return `why_not` for each file of this name."""
        name = project_from_filename(filename) or ""
        indexes = map(self._catalog.for_index, BY_URL)
        files = (
            file for each in indexes for file in each.files_named(name, filename, listed=False)
        )
        return [self._why_not(file.sha256 or "", filename) for file in files]

    def _key_of(self, file: CandidateFile) -> str:
        return file.sha256 or self._last_hash(file.url)

    def _last_hash(self, url: str) -> str:
        last = last_content(self._catalog, url, verify_tls=self.needs_certificate(url))
        return last.sha256 if last else self._hash_on_public_page(url) or self._in_snapshot(url)

    def _in_snapshot(self, url: str) -> str:
        """Return the hash of the file that snapshots have for a URL, or ""."""
        filename = release_name(url)
        files = self.in_snapshots(project_from_filename(filename) or "")
        return next((file.sha256 or "" for file in files if file.filename == filename), "")

    def _hash_on_public_page(self, url: str) -> str:
        """Return the hash of a file of the public index. The node takes it from its page."""
        filename = archive_at(url).filename
        name, own = project_from_filename(filename) or "", self._catalog.for_index(OWN_INDEX)
        for file in own.files_named(name, filename, listed=False):
            if file.url == url and urlsplit(url).netloc == public_index().files:
                return file.sha256 or ""
        return ""

    def needs_certificate(self, url: str) -> bool:
        """Return False for HTTPS on a trusted host, whose answers the node keeps apart."""
        return not (url.startswith("https:") and self._connection.is_trusted(url))

    @cached_property
    def _connection(self) -> ConnectionSettings:
        return connection_settings()


class StoredPackages:
    """Opens what a home has of indexes, and finds the page that the relay has for a URL.

    The node's own index answers for all URLs that are not `relayed`. `upstream` are the URLs whose
    pages may be in that index. With `guards`, what their rules withhold does not count.
    """

    def __init__(
        self,
        catalog: Catalog,
        archives: Archives,
        routes: Routes,
        relayed: Collection[str],
        upstream: Collection[str | None],
        *,
        guards: Guards | None = None,
        prefetched: Collection[str] | None = None,
        snapshots: SnapshotFiles | None = None,
    ) -> None:
        self._snapshots = snapshots
        self._prefetched = prefetched
        self._catalog = catalog
        self._archives = archives
        self._guards = guards
        self.routes = routes
        self.relayed = relayed
        self.upstream = upstream
        main, of_urls = (guards.main, guards.of(OWNER_URLS)) if guards else (None, None)
        self.own = StoredIndex(
            OWN, catalog, archives, main, routes, prefetched=prefetched, snapshots=snapshots
        )
        self.urls = StoredUrls(catalog, archives, of_urls, snapshots)
        self._open = {OWN: self.own}

    def _get(self, key: str) -> StoredIndex:
        """Return the pages under one key of the catalog, or those of OWN."""
        if key not in self._open:
            guard = self._guards.of(key) if self._guards else None
            self._open[key] = StoredIndex(
                key,
                self._catalog.for_index(key),
                self._archives,
                guard,
                prefetched=self._prefetched,
                snapshots=self._snapshots,
            )
        return self._open[key]

    def _places(self, url: str) -> list[StoredIndex]:
        """Return where the relay may have stored the pages of a URL."""
        if url == OWN:
            return [self.own]
        places = [self._get(url)]
        if not self.urls.needs_certificate(url):
            places.append(self._get(url + UNVERIFIED))
        # Pages of upstream are there if they came with the node's own credentials.
        return [*places, self.own] if url in self.upstream else places

    def answering(self, url: str, name: str) -> StoredIndex:
        """Return the place with the answer of an index about a project, after a redirect."""
        index = self._newest(url, name)
        record = index.page_record(name)
        if record is None or not record.location:
            return index
        # Some servers send tools on to the public index for the names that they lack.
        page = urljoin(f"{url}{name}/", record.location)
        target = index_root(page.removesuffix("/").rpartition("/")[0])
        return self._newest(target, name) if target else index

    def _newest(self, url: str, name: str) -> StoredIndex:
        """As the relay does in an outage, prefer a page to a refusal, and then the newest."""
        places = self._places(url)
        if self.own in places and self.own.has_other_source(name):
            return self.own
        records = [(record, each) for each in places if (record := each.page_record(name))]
        # The node's own index may still have the page of an earlier upstream.
        records = [pair for pair in records if url == OWN or pair[0].is_from(url)]
        if not records:
            return places[0]
        return max(records, key=lambda pair: (not pair[0].absent, pair[0].confirmed_at))[1]

    def index_at(self, url: str) -> str:
        """Return the index that answers for a URL: that URL without its credentials, or OWN."""
        root = index_root(url)
        return root if root and root in self.relayed else OWN

    def has_answer(self, index: str, name: str) -> bool:
        """Return whether an index's page of a project is stored, or that it has none."""
        place = self.answering(index, name)
        return place.page_record(name) is not None or bool(place.in_snapshots(name))

    def for_file(self, file: CandidateFile) -> StoredIndex:
        """Return the place whose page lists a file."""
        if self.urls.is_place_of(file):
            return self.urls
        if file.url.startswith(_STORED_FILES):
            return self._get(file.index)
        name, own = project_from_filename(file.filename) or "", self.own
        if own.has_other_source(name) and own.record(file):
            # The node has answered in the place of the index that was asked.
            return own
        return self.answering(self.index_at(file.index), name)

    def missing(self, files: Iterable[CandidateFile]) -> list[CandidateFile]:
        """Return the files that are not stored."""
        return [file for file in files if not self.for_file(file).has(file)]

    def why_not_named(self, filename: str) -> str:
        """Return why an offline node would serve no file of this name; "" if it would."""
        places = (place for url in (OWN, *self.relayed) for place in self._places(url))
        reasons = [why for place in places for why in place.why_not_named(filename)]
        reasons += self.urls.why_not_named(filename)
        return min(reasons, default=f"{filename} is not stored")


@dataclass(frozen=True, slots=True)
class OfferedPackages:
    """The packages in a home, as an offline node offers them: `Facts` for the solver.

    A project comes from its source, or else from the indexes that the rule of `order` chooses.
    """

    stored: StoredPackages
    order: IndexOrder
    on_reading: Callable[[Iterable[Dependencies]], None] = lambda _: None
    """Gets the metadata that the solver reads."""

    def asked_for(self, name: str) -> dict[str, StoredIndex]:
        """Return the indexes that a tool asks for a project, with the places of their answers."""
        if self.order.has_other_sources and self.stored.own.has_other_source(name):
            return {OWN: self.stored.own}
        rule = self.order.rule
        places: dict[str, StoredIndex] = {}
        for index in rule.indexes_for(name, self.order.urls):
            if rule.also_asks(index, name) or not any(x.has_page(name) for x in places.values()):
                places[index] = self.stored.answering(index, name)
        return places

    def on_indexes(self, name: str, *, only_stored: bool) -> ProjectPage | UnavailableFact:
        """Return a project with the files on its stored pages, or only with the stored files."""
        facts = {
            index: place.project(name) if only_stored else place.listed(name)
            for index, place in self.asked_for(name).items()
            if place.has_page(name)
        }
        if pages := {index: page for index, page in facts.items() if isinstance(page, ProjectPage)}:
            return self.order.rule.merge(pages)
        return next(iter(facts.values()), _not_stored(name))

    def project(self, key: str) -> ProjectPage | UnavailableFact:
        """Return a project with the files that are stored."""
        name, source = split_page_key(key)
        if source:
            return self.stored.answering(self.stored.index_at(source), name).project(name)
        urls = self.stored.urls
        has_index = not self.order.has_only_links or urls.in_snapshots(name)
        # Here it costs nothing to look at the supplemental indexes too. They are tried last.
        order = self.order.searching_all([name] if self.order.rule.supplemental else [])
        offered = OfferedPackages(self.stored, order)
        listed = offered.on_indexes(name, only_stored=True) if has_index else _not_stored(name)
        linked = (file for url in self.order.link_pages for file in urls.links_on(url) or ())
        stored = urls.stored_among(file for file in linked if is_file_of(file.filename, name))
        page = listed if isinstance(listed, ProjectPage) else None
        return linked_project(name, stored, page) or listed

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        read = self.stored.for_file(file).dependencies(file)
        self.on_reading([] if isinstance(read, UnavailableFact) else [read])
        return read

    def direct(self, url: str) -> DirectReference | UnavailableFact:
        """Return the package at a URL, if it is an archive and stored."""
        if not index_root(url):
            return UnavailableFact("offline", not_fetched(url))
        read = self.stored.urls.direct(url)
        self.on_reading([] if isinstance(read, UnavailableFact) else [read.dependencies])
        return read


@contextmanager
def stored_packages(
    home: Path, relayed: Collection[str], upstream: str | None
) -> Iterator[StoredPackages]:
    """Open what a running node stores. Raises HomeNotWritable and StoreDamaged."""
    with opened(home) as archives, Databases(home) as databases:
        yield StoredPackages(databases.catalog, archives, databases.routes(), relayed, {upstream})


@contextmanager
def offline_packages(
    tasks: Sequence[InstallTask], settings: Settings, snapshots: SnapshotFiles | None
) -> Iterator[StoredPackages]:
    """Open what an offline node would offer to projects: all its indexes, under its rules."""
    home, routes = settings.home, routes_at(settings.home)
    with opened(home) as archives, Databases(home) as databases:
        catalog, policy = databases.catalog, GuardPolicy(settings, databases.state)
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
        yield StoredPackages(
            catalog,
            archives,
            routes,
            extra,
            upstream,
            guards=guards,
            prefetched=prefetched_names(databases.state),
            snapshots=snapshots,
        )


def team_snapshots(settings: Settings) -> list[str]:
    """Return the CIDs of the snapshots that a home uses as a member of a closed team."""
    if not (settings.team and Home(settings.home).has_state()):
        return []
    with Databases(settings.home) as databases:
        return databases.state.team_snapshots()[0]


def _urls_of_upstream(settings: Settings, catalog: Catalog) -> set[str | None]:
    """Return the indexes for which a node answers with the pages of upstream."""
    # As the node does, this ignores the variables of the command.
    mirror = pip_index(settings.url, user_environment(os.environ))
    records = (catalog.page_record(name) for name, *_ in catalog.page_names()[:MAX_PAGES])
    urls = [settings.index_url or mirror, *(record.origin for record in records if record)]
    if settings.team:
        urls.append(Invitation.parse(settings.team).private_url)
    # A mirror stands in for the public index only if dpip has been told so, and not just pip.
    if (
        settings.index_url
        or settings.followed_indexes
        or not mirror
        or control.needs_port(settings.home)
    ):
        with suppress(PipMissing):
            urls.append(public_index_url())
    return {index_root(url) for url in urls if url}


def project_for_hash(sha256: str) -> str:
    """Return the project under which a snapshot lists a file that has the name of another one."""
    return f"sha256-{sha256[:32]}"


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
    urls |= {url for task in tasks for url in task.needs.tool_indexes.urls}
    roots = {root for url in urls if (root := index_root(url)) and is_extra(root)}
    return sorted(roots)[:MAX_INDEXES]
