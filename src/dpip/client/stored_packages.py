"""The packages that a home has, read as an index: what `prefetch.py` plans with.

Each extra index has pages of its own. An index is named by its URL, upstream by `UPSTREAM`; a file
tells its index by the path at which the node serves that index.
"""

from __future__ import annotations

import os
import re
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING

from dpip.client import control
from dpip.client.build_needs import BUILD_FILES, BuildNeeds, build_needs
from dpip.client.installed_archives import import_cached, pip_cache
from dpip.client.project_indexes import MAX_INDEXES
from dpip.errors import DpipError
from dpip.guard.catalogs import Guards
from dpip.guard.policy import Guard, GuardPolicy
from dpip.guard.routing_table import routes_at
from dpip.guard.rules import NoticeKind
from dpip.http.pip_config import PipMissing, pip_index, public_index, user_environment
from dpip.http.urls import index_root, origin, without_credentials
from dpip.ipc.process import read_record
from dpip.ipc.relay_protocol import OTHER_SOURCES, extra_path
from dpip.ipfs.errors import InvalidArchive
from dpip.resolution.errors import BadMetadata
from dpip.resolution.fetch import page_parser
from dpip.resolution.metadata import core_metadata, records
from dpip.resolution.metadata.local_archives import wheel_metadata
from dpip.resolution.metadata.sdist import UnbuiltSdistReader, static_metadata
from dpip.resolution.search.facts import (
    CandidateFile,
    ProjectPage,
    UnavailableFact,
    split_page_key,
)
from dpip.simple.archive_metadata import read_source
from dpip.simple.filenames import project_from_filename
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.content_store import ipfs_errors, opened
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.client.projects import InstallTask
    from dpip.ipfs.disk.archives import Archives
    from dpip.resolution.fetch.page_parser import ParsedPage
    from dpip.resolution.search.facts import Dependencies
    from dpip.settings import Settings
    from dpip.simple.routing import Routes
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

MAX_PAGES = 300
"""Number of parsed pages that are kept in memory."""
UPSTREAM = ""
_LOOPBACK = frozenset({"127.0.0.1", "::1", "localhost"})
_EXTRA_PATH = re.compile(r"/extra/([0-9a-f]+)/simple")


def path_on_node(index: str) -> str:
    """Return the path at which a node serves an index."""
    if index == OTHER_SOURCES:
        return f"{OTHER_SOURCES}/simple/"
    return "/simple/" if index == UPSTREAM else f"{extra_path(index)}/simple/"


def index_named_in(text: str) -> str:
    """Return the index whose path on a node is in a text."""
    found = _EXTRA_PATH.search(text)
    return bytes.fromhex(found[1]).decode() if found else UPSTREAM


class StoredIndex:
    """What a home has of one index. With a `guard`, what its rules withhold does not count."""

    def __init__(
        self, index: str, catalog: Catalog, archives: Archives, guard: Guard | None = None
    ) -> None:
        self._guard = guard
        self._base = f"http://node.invalid{path_on_node(index)}"
        self._catalog = catalog
        self._archives = archives
        catalog.check_against(archives.has)
        self._page = lru_cache(MAX_PAGES)(self._read_page)
        self._projects: dict[str, ProjectPage | UnavailableFact] = {}

    def has(self, file: CandidateFile) -> bool:
        """Return whether a file is stored."""
        return bool(self._catalog.stored_keys([_key(file.url)]))

    def why_not(self, file: CandidateFile) -> str:
        """Return why an offline node would not serve a file; "" if it would."""
        return self._why_not(_key(file.url), file.filename)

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
        return self._catalog.file(_key(file.url), file.filename)

    def has_page(self, name: str) -> bool:
        """Return whether the page of a project is stored."""
        return self._page(name) is not None

    def has_other_source(self, name: str) -> bool:
        """Return whether a stored project is private, routed, or from a followed index."""
        record = self._catalog.page_record(name)
        if record is not None and record.source != DEFAULT_SOURCE:
            return True
        return any(url.startswith("ipfs://") for url in self._catalog.file_urls(name).values())

    def has_answer(self, name: str) -> bool:
        """Return whether the page of a project is stored, or that the index has none."""
        return self._catalog.page_record(name) is not None

    def import_cached(self, files: Collection[CandidateFile]) -> list[str]:
        """Import the files that pip's cache has; return their names."""
        folder = pip_cache()
        if folder is None:
            return []
        return list(import_cached(folder, files, self._archives.files, self._catalog))

    def listed(self, name: str) -> ProjectPage | UnavailableFact:
        """Return a project with all files on its stored page."""
        page = self._page(name)
        return page_parser.project(page) if page else _not_stored(name)

    def project(self, name: str) -> ProjectPage | UnavailableFact:
        """Return a project with the files that are stored."""
        if name not in self._projects:
            page = self._page(name)
            rows = {_key(row.url): row for row in page_parser.rows(page)} if page else {}
            stored = self._catalog.stored_keys(rows)
            notices = self._guard.decisions(name) if self._guard and page else []
            withheld = {x.filename: x.message for x in notices if x.kind is not NoticeKind.ALLOWED}
            present = [rows[key] for key in rows if key in stored]
            if offered := [row for row in present if row.filename not in withheld]:
                found = page_parser.group(offered, name, self._base, self._base)
                self._projects[name] = page_parser.project(found)
            elif present:
                self._projects[name] = UnavailableFact("offline", withheld[present[-1].filename])
            else:
                self._projects[name] = _not_stored(name)
        return self._projects[name]

    def _read_page(self, name: str) -> ParsedPage | None:
        stored = self._catalog.page(name)
        if stored is None:
            return None
        return page_parser.parse(stored.json, "application/json", name, self._base, self._base)

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        try:
            return records.from_metadata(
                core_metadata.parse(self._metadata(file), file.filename), file.filename
            )
        except DpipError as error:
            return UnavailableFact("broken", error.message)

    def _metadata(self, file: CandidateFile) -> bytes:
        stored = self._catalog.metadata(_key(file.url)) if file.kind == "wheel" else None
        if stored is not None:
            return stored
        with self._opened(file) as path:
            if file.kind == "wheel":
                return wheel_metadata(path, file.filename)
            return UnbuiltSdistReader().metadata(path, file.filename)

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


@dataclass(frozen=True, slots=True)
class StoredPackages:
    """The packages in a home, as an offline node offers them: `Facts` for the solver.

    A project comes from its source, or else from the first index in `order` that has it.
    """

    indexes: dict[str, StoredIndex]
    routes: Routes
    order: tuple[str, ...] = (UPSTREAM,)

    def only(self, indexes: Iterable[str]) -> StoredPackages:
        """Return the packages of some indexes, in this order."""
        return StoredPackages(self.indexes, self.routes, tuple(indexes))

    def for_file(self, file: CandidateFile) -> StoredIndex:
        """Return the index that lists a file."""
        return self.indexes[index_named_in(file.index)]

    def for_project(self, name: str) -> StoredIndex:
        """Return the first index that has a project, else the last one."""
        if OTHER_SOURCES in self.order and self.indexes[UPSTREAM].has_other_source(name):
            return self.indexes[UPSTREAM]
        *first, last = (self.indexes[index] for index in self.order if index != OTHER_SOURCES)
        return next((index for index in first if index.has_page(name)), last)

    def missing(self, files: Iterable[CandidateFile]) -> list[CandidateFile]:
        """Return the files that are not stored."""
        return [file for file in files if not self.for_file(file).has(file)]

    def why_not_named(self, filename: str) -> str:
        """Return why an offline node would serve no file of this name; "" if it would."""
        reasons = [why for index in self.indexes.values() for why in index.why_not_named(filename)]
        return min(reasons, default=f"{filename} is not stored")

    def project(self, key: str) -> ProjectPage | UnavailableFact:
        """Return a project with the files that are stored."""
        name, source = split_page_key(key)
        index = self.indexes[index_named_in(source)] if source else self.for_project(name)
        return index.project(name)

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        return self.for_file(file).dependencies(file)

    def direct(self, url: str) -> UnavailableFact:
        """Return that a URL is not available: nodes keep only files of indexes."""
        return UnavailableFact("offline", f"{without_credentials(url)} is not from an index")


@contextmanager
def stored_packages(home: Path, extra: Iterable[str]) -> Iterator[StoredPackages]:
    """Open the stores of upstream and extra indexes. Raises HomeNotWritable and StoreDamaged."""
    with opened(home) as archives, Databases(home) as databases:
        catalog = databases.catalog
        views = {UPSTREAM: catalog} | {url: catalog.for_index(url) for url in extra}
        indexes = {url: StoredIndex(url, view, archives) for url, view in views.items()}
        yield StoredPackages(indexes, routes_at(home))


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
        known, upstream = catalog.indexes(), _urls_of_upstream(settings, catalog)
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
        indexes = {UPSTREAM: StoredIndex(UPSTREAM, catalog, archives, guards.main)}
        for url in extra:
            indexes[url] = StoredIndex(url, catalog.for_index(url), archives, guards.of(url))
        yield StoredPackages(indexes, routes)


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
