"""Fetches what projects need to be installed offline; `readiness.py` says if that is enough.

`Planner` chooses the files that pip, uv, poetry and pdm would install. With a node it reads the
pages of the index; without one it sees only what the home has, as an offline node does. The node
downloads the files, so that its peers, routes and rules apply as always.

Each extra index has a store of its own. An index is named by its URL, upstream by `UPSTREAM`; a
file tells its index by the path at which the node serves that index.
"""

from __future__ import annotations

import json
import os
import re
import time
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import lru_cache, partial
from itertools import filterfalse, islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.version import Version

from dpip.cache_directory import default_directory
from dpip.client import control
from dpip.client.build_needs import BUILD_FILES, BuildNeeds, build_needs
from dpip.client.installed_archives import import_cached, pip_cache
from dpip.client.project_indexes import MAX_INDEXES
from dpip.errors import DpipError
from dpip.guard.catalogs import Guards
from dpip.guard.policy import Guard, GuardPolicy
from dpip.guard.routing_table import routes_at
from dpip.guard.rules import NoticeKind
from dpip.http.connection_settings import ConnectionSettings
from dpip.http.credentials import basic
from dpip.http.errors import HttpFailure
from dpip.http.pip_config import PipMissing, pip_index, public_index, user_environment
from dpip.http.transport import Request, Transport
from dpip.http.urls import index_root, origin, without_credentials
from dpip.ipc.owner import Owner
from dpip.ipc.process import read_record
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION, OTHER_SOURCES, extra_path
from dpip.ipfs.errors import InvalidArchive
from dpip.resolution.errors import BadMetadata
from dpip.resolution.fetch import page_parser
from dpip.resolution.fetch.cache import ResolveCache
from dpip.resolution.fetcher import in_parallel
from dpip.resolution.formats.read_locks import LockedPackage
from dpip.resolution.formats.requirements_txt import Inputs
from dpip.resolution.markers import algebra
from dpip.resolution.metadata import core_metadata, records
from dpip.resolution.metadata.local_archives import wheel_metadata
from dpip.resolution.metadata.sdist import UnbuiltSdistReader, static_metadata
from dpip.resolution.project.reader import to_request
from dpip.resolution.resolver import IndexConfig, Resolver, run_session
from dpip.resolution.search.candidates import Candidates
from dpip.resolution.search.facts import (
    CandidateFile,
    FactRequest,
    ProjectPage,
    Requirement,
    UnavailableFact,
    split_page_key,
)
from dpip.resolution.search.request import FormatControl, ResolveRequest, UserRequirement
from dpip.resolution.search.result import Solution
from dpip.simple.archive_metadata import read_source
from dpip.simple.filenames import project_from_filename
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.content_store import ipfs_errors, opened
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

    from dpip.client.projects import InstallTask, Needs
    from dpip.http.transport import Response
    from dpip.ipfs.disk.archives import Archives
    from dpip.resolution.fetch.page_parser import ParsedPage
    from dpip.resolution.markers.environment import Target
    from dpip.resolution.search.facts import Dependencies, PackageSource
    from dpip.resolution.search.result import Pin
    from dpip.settings import Settings
    from dpip.simple.routing import Routes
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

    ShowProgress = Callable[[int, int], Any]

MAX_PAGES = 300
"""Number of parsed pages that are kept in memory."""
MAX_LINES = 1000
"""Number of requirements that are solved one by one if they have no solution together."""
MAX_ERROR = 2**16
"""Maximum size of an error response in bytes."""
MAX_TRANSFERS = 8
ATTEMPTS = 3
"""Number of requests for a file whose transfer breaks off. The node resumes its own download."""
UPSTREAM = ""
_LOOPBACK = frozenset({"127.0.0.1", "::1", "localhost"})
_EXTRA_PATH = re.compile(r"/extra/([0-9a-f]+)/simple")


def _path_of(index: str) -> str:
    """Return the path at which a node serves an index."""
    if index == OTHER_SOURCES:
        return f"{OTHER_SOURCES}/simple/"
    return "/simple/" if index == UPSTREAM else f"{extra_path(index)}/simple/"


def _index_in(text: str) -> str:
    """Return the index whose path on a node is in a text."""
    found = _EXTRA_PATH.search(text)
    return bytes.fromhex(found[1]).decode() if found else UPSTREAM


class StoredIndex:
    """What a home has of one index. With a `guard`, what its rules withhold does not count."""

    def __init__(
        self, index: str, catalog: Catalog, archives: Archives, guard: Guard | None = None
    ) -> None:
        self._guard = guard
        self._base = f"http://node.invalid{_path_of(index)}"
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
        return self.indexes[_index_in(file.index)]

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
        return (self.indexes[_index_in(source)] if source else self.for_project(name)).project(name)

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        return self.for_file(file).dependencies(file)

    def direct(self, url: str) -> UnavailableFact:
        """Return that a URL is not available: nodes keep only files of indexes."""
        return UnavailableFact("offline", f"{without_credentials(url)} is not from an index")


@contextmanager
def _stored_packages(home: Path, extra: Iterable[str]) -> Iterator[StoredPackages]:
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

        extra = _extra_indexes(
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


@dataclass(slots=True)
class Plan:
    """The files that an install needs, what is known to be missing, and why there may be more."""

    files: set[CandidateFile] = field(default_factory=set)
    problems: list[str] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)


class Planner:
    """Chooses files: from the pages of a node if there is one, else from what is stored."""

    def __init__(self, stored: StoredPackages, node: PrefetchClient | None = None) -> None:
        self._stored = stored
        self._node = node
        self._solved: dict[Any, Solution | str] = {}

    def plan(self, task: InstallTask) -> Plan:
        """Return the files for a project, with those of builds if source archives are stored."""
        needs, plan = task.needs, Plan(problems=[*task.needs.problems], doubts=[*task.needs.doubts])
        settings = needs.uv_settings
        formats = FormatControl(frozenset(settings.no_binary), frozenset(settings.only_binary))
        for package, page in self._pages(needs.locked, needs):
            found = page if isinstance(page, str) else _choose(package, page, task.target, formats)
            if isinstance(found, str):
                plan.problems.append(f"{package.name} {package.version}".strip() + f": {found}")
            else:
                plan.files.add(found)
        waiting = [*self._newer_than_linked(task, formats), *needs.requests]
        built, locked = set[CandidateFile](), set(plan.files)
        indexes, names = self._indexes(needs, solved=True), {each.name for each, _ in needs.linked}
        while True:
            for alternatives in waiting:
                pins = self._add_solution(alternatives, indexes, plan)
                # A package with a source is looked for there alone.
                names |= {pin.name for pin in pins if not pin.written}
                plan.doubts += needs.beyond_linked(_required_by(pins, task.target))
                # The last request is that of the project; those before it are for builds.
                if needs.universal is not None and needs.requests[-1:] == [alternatives]:
                    plan.doubts += islice(_differs_elsewhere(alternatives[0], pins, needs), 1)
            sources = {file for file in plan.files - built if file.kind == "sdist"}
            sources.difference_update(self._stored.missing(sources))
            if not sources:
                plan.doubts += self._unanswered(sorted(names), indexes)
                return plan
            built |= sources
            waiting = [
                self._build(file, task, plan, is_locked=file in locked)
                for file in _by_name(sources)
            ]

    def other_wheels(self, needs: Needs) -> Iterator[CandidateFile]:
        """Yield a wheel of each release that is locked for other environments only.

        It is the first upload, whose metadata poetry gets (`simple/server/legacy_json.py`).
        """
        for package, page in self._pages(needs.others, needs):
            if not isinstance(page, str) and package.version in page.versions:
                files = page.files[page.versions.index(package.version)]
                if wheels := [file for file in files if file.kind == "wheel"]:
                    yield min(wheels, key=lambda file: file.upload_time or 0)

    def _indexes(
        self, needs: Needs, locked_to: str = "", *, solved: bool = False
    ) -> tuple[str, ...]:
        """Return the indexes to ask, in order. Any that has no store stands for upstream."""
        known = self._stored.indexes
        if root := index_root(locked_to):
            return (root if root in known else UPSTREAM,)
        named = (*needs.indexes, *(needs.build_indexes if solved else ()))
        last = needs.default_index if needs.default_index in known else UPSTREAM
        order = (*dict.fromkeys(url for url in named if url in known and url != last), last)
        return (*order, OTHER_SOURCES) if needs.is_for_pip and last != UPSTREAM else order

    def _newer_than_linked(
        self, task: InstallTask, formats: FormatControl
    ) -> Iterator[tuple[ResolveRequest, ...]]:
        """Yield a request for each release on an index that tools prefer to one in --find-links."""
        linked = task.needs.linked
        pages = self._pages([LockedPackage(each.name, found) for each, found in linked], task.needs)
        for (wanted, version), (_, page) in zip(linked, pages, strict=True):
            if isinstance(page, str):
                continue
            newer = (each for each in page.versions if Version(each) > Version(version))
            for release in SpecifierSet(wanted.specifier).filter(newer):
                file = _choose(LockedPackage(wanted.name, release), page, task.target, formats)
                if not isinstance(file, str) and file.yanked is None:
                    given = UserRequirement(replace(wanted, specifier=f"=={release}"))
                    others = [each.name for each, _ in linked if each.name != wanted.name]
                    yield (to_request(Inputs([given], excluded=others), task.target),)
                    break

    def _unanswered(self, names: Sequence[str], indexes: tuple[str, ...]) -> Iterator[str]:
        """Yield a doubt for each index of which an answer that a tool may ask for is not stored.

        uv fails if an index does not answer, even if that could only have said "not found".
        """
        # For a routed name, the node answers without asking the tool's indexes.
        names = [name for name in names if self._stored.routes.source_of(name) == DEFAULT_SOURCE]
        if OTHER_SOURCES in indexes:
            names = list(filterfalse(self._stored.indexes[UPSTREAM].has_other_source, names))
        *extra, last = (index for index in indexes if index != OTHER_SOURCES)
        # The tools differ in the order of the extra indexes, so any of them may be the first.
        for index in extra:
            yield from self._ask(index, names)
        # The last one is often public, and need not learn the names that another index has.
        stores = [self._stored.indexes[index] for index in extra]
        yield from self._ask(last, [x for x in names if not any(s.has_page(x) for s in stores)])

    def _ask(self, index: str, names: Sequence[str]) -> Iterator[str]:
        """Let the node store the answers of an index; yield a doubt if any is still lacking."""
        lacks_answer = partial(filterfalse, self._stored.indexes[index].has_answer)
        if self._node is not None:
            names = list(lacks_answer(names))
            self._node.resolver((index,)).facts.prefetch(names)
            for name in names:
                self._node.page(name, (index,))
        if lacking := ", ".join(lacks_answer(names)):
            yield f"the answer of {index or 'the index'} about {lacking} is not stored"

    def _pages(
        self, packages: Sequence[LockedPackage], needs: Needs
    ) -> Iterator[tuple[LockedPackage, ProjectPage | str]]:
        """Yield locked packages with their pages, or why there is none."""
        indexes = {each: self._indexes(needs, each.index) for each in packages if not each.url}
        if self._node is not None:
            for package, each in indexes.items():
                self._node.resolver(each).facts.prefetch([package.name])
        for package in packages:
            if package.url:
                page: ProjectPage | UnavailableFact = self._stored.direct(package.url)
            elif self._node is not None:
                page = self._node.page(package.name, indexes[package])
            else:
                index = self._stored.only(indexes[package]).for_project(package.name)
                page = index.listed(package.name)
            yield package, page.detail if isinstance(page, UnavailableFact) else page

    def _build(
        self, file: CandidateFile, task: InstallTask, plan: Plan, *, is_locked: bool
    ) -> tuple[ResolveRequest]:
        """Return what the build of a stored source archive requires; errors go into `plan`."""
        try:
            found = self._stored.for_file(file).build_needs(file, is_locked=is_locked)
        except DpipError as error:
            plan.problems.append(error.message)
            found = BuildNeeds(())
        plan.doubts += filter(None, [found.doubt])
        return (task.needs.build_request(found.requires, task.target),)

    def _add_solution(
        self, alternatives: Sequence[ResolveRequest], indexes: tuple[str, ...], plan: Plan
    ) -> list[Pin]:
        """Add the files for requirements: for all together, else for each part.

        A part without a solution is solved line by line, so that the other lines are fetched.
        """
        found = [(alternatives[0], self._solve(alternatives[0], indexes))]
        if isinstance(found[0][1], str) and len(alternatives) > 1:
            found = [(request, self._solve(request, indexes)) for request in alternatives[1:]]
        solutions = []
        for request, solution in found:
            lines = self._by_line(request, indexes) if isinstance(solution, str) else []
            # Their reasons name what is missing; without any, the lines contradict each other.
            solutions += lines if any(isinstance(x, str) for x in lines) else [*lines, solution]
        pins = [pin for each in solutions if not isinstance(each, str) for pin in each.pins]
        plan.files |= {pin.file for pin in pins}
        reasons = (each for each in solutions if isinstance(each, str))
        plan.problems[:] = dict.fromkeys([*plan.problems, *reasons])
        return pins

    def _by_line(self, request: ResolveRequest, indexes: tuple[str, ...]) -> list[Solution | str]:
        """Return why some requirements have no solution, and the solutions of the others."""
        if not 1 < len(request.requirements) <= MAX_LINES:
            return []
        alone = [
            self._solve(replace(request, requirements=(each,), require_hashes=False), indexes)
            for each in request.requirements
        ]
        failed = [each for each in alone if isinstance(each, str)]
        good = [
            x for x, y in zip(request.requirements, alone, strict=True) if not isinstance(y, str)
        ]
        together = self._solve(replace(request, requirements=tuple(good)), indexes)
        return alone if isinstance(together, str) else [*failed, together]

    def _through_node(self, source: PackageSource) -> PackageSource:
        """Return a source with the URL at which the node serves its index."""
        root = index_root(source.index) or UPSTREAM
        path = _path_of(root if root in self._stored.indexes else UPSTREAM)
        return replace(source, index=self._node.url + path if self._node else path)

    def _solve(self, request: ResolveRequest, indexes: tuple[str, ...]) -> Solution | str:
        """Return the solution, or why there is none. Results are cached."""
        # Tasks for the same environment share their target.
        key = repr(replace(request, target=None)), indexes, id(request.target)
        request = replace(request, sources=tuple(map(self._through_node, request.sources)))
        if key not in self._solved:
            try:
                if self._node is None:
                    stored = self._stored.only(indexes)
                    found = run_session(request, stored, _no_fetch, with_hints=False)
                else:
                    found = self._node.resolver(indexes).solve(request, with_hints=False)
                solved = found if isinstance(found, Solution) else found.explanation.lines[-1]
            except DpipError as error:
                solved = _explained(error)
            self._solved[key] = solved
        return self._solved[key]


def _required_by(pins: Iterable[Pin], target: Target) -> Iterator[Requirement]:
    for pin in pins:
        for each in pin.record.requires:
            if any(target.matches(each.marker, extra) for extra in ("", *pin.extras)):
                yield each


def _differs_elsewhere(request: ResolveRequest, pins: Sequence[Pin], needs: Needs) -> Iterator[str]:
    """Yield why a tool that locks for all environments needs more than the pins for this one."""
    reason = "there is no lock file, and other platforms or Pythons need"
    wanted = [(each.requirement, "") for each in request.requirements]
    for pin in pins:
        wanted += [(each, extra) for each in pin.record.requires for extra in ("", *pin.extras)]
    for each, extra in wanted:
        marker = algebra.given_extra(algebra.from_text(each.marker), extra)
        if algebra.is_possible(marker) and not request.target.matches(each.marker, extra):
            yield f"{reason} {each.name}"
    with suppress(InvalidSpecifier):
        allowed = SpecifierSet(needs.universal or f">={request.target.python}")
        # `3.N.99` stands for the last release of a version.
        versions = list(allowed.filter(f"3.{number}.99" for number in range(30)))[:1]
        for pin in pins:
            if not all(each in SpecifierSet(pin.record.requires_python) for each in versions):
                yield f"{reason} an older {pin.name}"


def _choose(
    package: LockedPackage, page: ProjectPage, target: Target, formats: FormatControl
) -> CandidateFile | str:
    """Return the file that an installer chooses for a locked package, or why there is none."""
    given = UserRequirement(
        Requirement(package.name, f"=={package.version}"), hashes=package.hashes
    )
    listed = Candidates(ResolveRequest((given,), target, formats=formats), target, page, (given,))
    for number in listed.universe.members(listed.matching(given.requirement)):
        for file in listed.installable(number):
            return file
    where = f"; the lock file names {index}" if (index := index_root(package.index)) else ""
    return f"the index has no such file for Python {target.python}{where}"


def _explained(error: DpipError) -> str:
    """Return an error in one line, with an extra index in place of its path on the node."""
    if isinstance(error, HttpFailure) and (index := _index_in(str(error.context["url"]))):
        return f"{index} does not answer, or needs credentials in .netrc"
    return " ".join(error.message.split())


def _by_name(files: Iterable[CandidateFile]) -> list[CandidateFile]:
    return sorted(files, key=lambda file: file.filename)


def _no_fetch(_needed: FactRequest) -> None:
    raise AssertionError("stored packages are always known")


class PrefetchClient:
    """Requests to the home's node, as its owner.

    `reading` and `loading` show progress: they get the total and the finished part, of requests and
    of bytes.
    """

    def __init__(
        self, home: Path, url: str, reading: ShowProgress, loading: Callable[[int, int, str], Any]
    ) -> None:
        self.home = home
        self.url = url
        self._as_owner = url.replace("://", f"://__token__:{Owner(home).token()}@")
        self._reading = reading
        self._loading = loading
        self._transport = Transport([self._as_owner], ConnectionSettings())
        self._resolvers: dict[tuple[str, ...], Resolver] = {}

    def close(self) -> None:
        """Close all connections."""
        for resolver in self._resolvers.values():
            resolver.close()
        self._transport.close()

    def resolver(self, indexes: tuple[str, ...]) -> Resolver:
        """Return a resolver that reads indexes through the node, and builds nothing."""
        if indexes not in self._resolvers:
            urls = tuple(self._as_owner + _path_of(index) for index in indexes)
            config = IndexConfig(
                urls, refresh=True, connection=ConnectionSettings(), may_build=False
            )
            # A cache of its own would hide from the node which pages are needed.
            self._resolvers[indexes] = Resolver(
                config, ResolveCache(None), Path(default_directory()), time.time(), self._reading
            )
        return self._resolvers[indexes]

    def page(self, name: str, indexes: tuple[str, ...]) -> ProjectPage | UnavailableFact:
        """Return a project from the first index that has it."""
        facts = self.resolver(indexes).facts
        try:
            while (page := facts.project(name)) is None:
                facts.fetch(FactRequest(projects=(name,)))
        except DpipError as error:
            return UnavailableFact("broken", _explained(error))
        return page

    def log_in(self, index: str, login: tuple[str, str]) -> None:
        """Give the node a user name and a password for an extra index."""
        url = self.url + _path_of(index).replace("/simple/", "/login")
        self._try(Request(url, {INDEX_AUTHORIZATION: basic(*login)}))

    def store_metadata(self, wheels: Iterable[CandidateFile]) -> None:
        """Let the node store the metadata of wheels, as far as it can."""
        requests = (Request(f"{file.url}.metadata") for file in wheels)
        in_parallel([partial(self._try, request) for request in requests], MAX_TRANSFERS)

    def _try(self, request: Request) -> None:
        """Send a request for its effect. If that is missing, a later step reports it."""
        with suppress(DpipError), self._transport.send(request) as response:
            response.read(MAX_ERROR)

    def download(self, files: Sequence[CandidateFile]) -> dict[CandidateFile, str]:
        """Let the node download files; return the errors."""
        total, done = sum(file.size or 0 for file in files), dict.fromkeys(files, 0)

        def fetch(file: CandidateFile) -> str:
            error = ""
            for _ in range(ATTEMPTS):
                done[file] = 0
                try:
                    with self._transport.send(Request(file.url)) as response:
                        if response.status != 200:
                            return _reason(response)
                        for chunk in response.chunks():
                            done[file] += len(chunk)
                            self._loading(total, sum(done.values()), file.filename)
                except DpipError as broken:
                    error = broken.message
                else:
                    return ""
            return error

        errors = in_parallel([partial(fetch, file) for file in files], MAX_TRANSFERS)
        return {file: why for file, why in zip(files, errors, strict=True) if why}


def _reason(response: Response) -> str:
    """Return the message of an error response."""
    try:
        return str(json.loads(response.read(MAX_ERROR))["message"])
    except (ValueError, LookupError, TypeError, DpipError):
        return f"the node responded with status {response.status}"


@dataclass(slots=True)
class PrefetchResult:
    """What `prefetch` did. `plans`, `problems` and `doubts` have an item for each task."""

    files: list[CandidateFile] = field(default_factory=list)
    """Downloaded, or with `dry_run` still to be downloaded."""
    imported: list[str] = field(default_factory=list)
    """Names of files that pip's cache had."""
    needed: list[FileRecord] = field(default_factory=list)
    """All files that the projects need, except those that could not be downloaded."""
    plans: list[Plan] = field(default_factory=list)
    problems: list[list[str]] = field(default_factory=list)
    doubts: list[list[str]] = field(default_factory=list)


def prefetch(
    tasks: Sequence[InstallTask],
    node: PrefetchClient,
    *,
    with_extra: bool,
    dry_run: bool = False,
    keep: Callable[[Sequence[Plan]], None] = lambda _: None,
) -> PrefetchResult:
    """Fetch the missing files of projects. What fails is reported, and does not stop the rest.

    Without `with_extra`, everything is looked up on upstream. `keep` gets the plan of each task
    before its files are downloaded.
    """
    upstream = [*control.indexes(node.home, node.url)["urls"], f"{node.url}/simple/"]
    extra = _extra_indexes(tasks, lambda url: with_extra and url not in map(index_root, upstream))
    logins = {url: login for task in tasks for url, login in task.needs.logins.items()}
    for url in logins.keys() & extra:
        node.log_in(url, logins[url])
    result, failed = PrefetchResult(), dict[CandidateFile, str]()
    with _stored_packages(node.home, extra) as stored:
        planner = Planner(stored, node)
        # What a build needs is known only when its source archive is here.
        while True:
            plans = [planner.plan(task) for task in tasks]
            files = {file.url: file for plan in plans for file in plan.files if file not in failed}
            if not dry_run:
                keep(plans)
            missing = stored.missing(_by_name(files.values()))
            if dry_run or not missing:
                break
            of_upstream = [file for file in missing if _index_in(file.index) == UPSTREAM]
            result.imported += stored.indexes[UPSTREAM].import_cached(of_upstream)
            missing = stored.missing(missing)
            errors = node.download(missing)
            failed |= dict.fromkeys(stored.missing(missing), "the node could not store it") | errors
            result.files += [file for file in missing if file not in failed]
        result.needed = [
            record for file in files.values() if (record := stored.for_file(file).record(file))
        ]
        if dry_run:
            result.files = missing
        else:
            # `uv add` and `poetry add` resolve for all environments.
            node.store_metadata(
                {file for task in tasks for file in planner.other_wheels(task.needs)}
            )
    result.plans = plans
    for plan in plans:
        lacking = _by_name(plan.files & failed.keys())
        result.problems.append(plan.problems + [f"{f.filename}: {failed[f]}" for f in lacking])
        result.doubts.append(plan.doubts)
    return result


def _extra_indexes(tasks: Sequence[InstallTask], is_extra: Callable[[str], bool]) -> list[str]:
    """Return the extra indexes among all that projects name."""
    urls = {url for task in tasks for url in (*task.needs.indexes, *task.needs.source_indexes)}
    urls |= {url for task in tasks for url in (*task.needs.build_indexes, task.needs.default_index)}
    urls |= {each.index for task in tasks for each in (*task.needs.locked, *task.needs.others)}
    return sorted({root for url in urls if (root := index_root(url)) and is_extra(root)})[
        :MAX_INDEXES
    ]
