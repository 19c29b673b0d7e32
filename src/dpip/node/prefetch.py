"""Fetches what projects need to be installed offline, and checks whether everything is stored.

`Planner` chooses the files that pip, uv, poetry and pdm would install. With a node it reads the
pages of the index; without one it sees only what the home has, as an offline node does. The node
downloads the files, so that its peers, routes and rules apply as always.
"""

from __future__ import annotations

import json
import time
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.errors import DpipError
from dpip.http.connection_settings import ConnectionSettings
from dpip.http.transport import Request
from dpip.http.urls import without_credentials
from dpip.mirror.catalog.catalog import Catalog
from dpip.mirror.files.content_store import extra_index_folder, ipfs_errors, opened
from dpip.node.access.owner import Owner, readable_url
from dpip.node.tools.project_indexes import index_root
from dpip.node.tools.projects import build_requires, read
from dpip.resolve.fetch import page_parser
from dpip.resolve.fetch.cache import ResolveCache
from dpip.resolve.fetch.cache_directory import default_directory
from dpip.resolve.fetch.fetcher import in_parallel
from dpip.resolve.formats.pyproject import PROJECT_FILE
from dpip.resolve.metadata import core_metadata, records
from dpip.resolve.metadata.sdist import UnbuiltSdistReader
from dpip.resolve.metadata.sources import wheel_metadata
from dpip.resolve.resolver import IndexConfig, Resolver, run_session
from dpip.resolve.search.candidates import Candidates
from dpip.resolve.search.facts import FactRequest, ProjectPage, Requirement, UnavailableFact
from dpip.resolve.search.request import ResolveRequest, UserRequirement
from dpip.resolve.search.result import Solution
from dpip.simple.archive_metadata import read_source

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

    from dpip.http.transport import Response, Transport
    from dpip.ipfs.disk.archives import Archives
    from dpip.node.tools.projects import InstallTask, Needs
    from dpip.resolve.fetch.page_parser import ParsedPage
    from dpip.resolve.formats.read_locks import LockedPackage
    from dpip.resolve.markers.environment import Target
    from dpip.resolve.search.facts import CandidateFile, Dependencies
    from dpip.settings import Settings

MAX_FOLDERS = 2000
"""Number of folders in which a summary looks for projects."""
MAX_PAGES = 300
"""Number of parsed pages that are kept in memory."""
MAX_ERROR = 2**16
"""Maximum size of an error response in bytes."""
MAX_TRANSFERS = 8
ATTEMPTS = 3
"""Number of requests for a file whose transfer breaks off. The node resumes its own download."""
WRITE_TIMEOUT = 30.0
BASE = "http://node.invalid/simple/"


class StoredPackages:
    """The packages in a home, as an offline node offers them: `Facts` for the solver."""

    def __init__(self, catalog: Catalog, archives: Archives) -> None:
        self._catalog = catalog
        self._archives = archives
        self._page = lru_cache(MAX_PAGES)(self._read_page)
        self._projects: dict[str, ProjectPage | UnavailableFact] = {}

    def missing(self, files: Iterable[CandidateFile]) -> list[CandidateFile]:
        """Return the files that are not stored."""
        by_key = {_key(file.url): file for file in files}
        stored = self._catalog.stored_keys(by_key)
        return [file for key, file in by_key.items() if key not in stored]

    def is_listed(self, file: CandidateFile) -> bool:
        """Return whether a stored page lists a file."""
        return bool(self._catalog.listings(_key(file.url)))

    def wait_for_pages(self, files: Iterable[CandidateFile]) -> None:
        """Wait until the catalog lists files: a node sends a page first, and writes it later."""
        deadline = time.monotonic() + WRITE_TIMEOUT
        for file in files:
            while time.monotonic() < deadline and not self.is_listed(file):
                time.sleep(0.05)

    def import_cached(self, files: Collection[CandidateFile]) -> list[str]:
        """Import the files that pip's cache has; return their names."""
        # Imported here, because it loads most of a node.
        from dpip.node.mirroring.installed_archives import import_cached, pip_cache

        cache = pip_cache()
        if cache is None:
            return []
        return list(import_cached(cache, files, self._archives.files, self._catalog))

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
            found = page_parser.group(
                (rows[key] for key in rows if key in stored), name, BASE, BASE
            )
            self._projects[name] = page_parser.project(found) if stored else _not_stored(name)
        return self._projects[name]

    def _read_page(self, name: str) -> ParsedPage | None:
        stored = self._catalog.page(name)
        if stored is None:
            return None
        return page_parser.parse(stored.json, "application/json", name, BASE, BASE)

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

    def direct(self, url: str) -> UnavailableFact:
        """Return that a URL is not available: nodes keep only files of indexes."""
        return UnavailableFact("offline", f"{without_credentials(url)} is not from an index")

    def build_requires(self, file: CandidateFile) -> tuple[UserRequirement, ...]:
        """Return what the build of a stored source archive requires. Raises DpipError."""
        with self._opened(file) as path:
            found = read_source(path, (PROJECT_FILE,)).get(PROJECT_FILE, b"")
        return build_requires(found.decode("utf-8", "replace"), file.filename)

    @contextmanager
    def _opened(self, file: CandidateFile) -> Iterator[Path]:
        record = self._catalog.file(_key(file.url), file.filename)
        sha256 = (record and record.sha256) or ""
        with ipfs_errors():
            whole = self._archives.files.find(sha256, file.filename)
            with (whole or self._archives.open(sha256)).as_file() as path:
                yield path


class StoredWithExtraIndex(StoredPackages):
    """The packages of an extra index, and those of `others` for the names that it does not have."""

    def __init__(self, catalog: Catalog, archives: Archives, others: StoredPackages) -> None:
        super().__init__(catalog, archives)
        self._others = others

    def is_listed(self, file: CandidateFile) -> bool:
        """Return whether a stored page of any of the indexes lists a file."""
        return self._lists(file) or self._others.is_listed(file)

    def missing(self, files: Iterable[CandidateFile]) -> list[CandidateFile]:
        """Return the files that are not stored for the index that lists them."""
        is_own = {file: self._lists(file) for file in files}
        missing = super().missing(file for file in is_own if is_own[file])
        return missing + self._others.missing(file for file in is_own if not is_own[file])

    def import_cached(self, files: Collection[CandidateFile]) -> list[str]:
        """Import the files of upstream that pip's cache has; return their names."""
        return self._others.import_cached([file for file in files if not self._lists(file)])

    def listed(self, name: str) -> ProjectPage | UnavailableFact:
        """Return a project with all files on its stored page."""
        return self._others.listed(name) if self._lacks(name) else super().listed(name)

    def project(self, name: str) -> ProjectPage | UnavailableFact:
        """Return a project with the files that are stored."""
        return self._others.project(name) if self._lacks(name) else super().project(name)

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        read = super().dependencies if self._lists(file) else self._others.dependencies
        return read(file)

    def build_requires(self, file: CandidateFile) -> tuple[UserRequirement, ...]:
        """Return what the build of a stored source archive requires. Raises DpipError."""
        read = super().build_requires if self._lists(file) else self._others.build_requires
        return read(file)

    def _lacks(self, name: str) -> bool:
        return self._page(name) is None

    def _lists(self, file: CandidateFile) -> bool:
        return self._catalog.file(_key(file.url), file.filename) is not None


def _key(url: str) -> str:
    """Return the key of a file in its URL on a node."""
    return url.rsplit("/", 2)[-2]


def _not_stored(name: str) -> UnavailableFact:
    return UnavailableFact("offline", f"{name} is not stored")


@dataclass(slots=True)
class Plan:
    """The files that an install needs, and what is known to be missing."""

    files: dict[str, CandidateFile] = field(default_factory=dict)
    """By file name."""
    problems: list[str] = field(default_factory=list)


class Planner:
    """Chooses files: from the pages of a node through `resolver`, else from what is stored."""

    def __init__(self, stored: StoredPackages, resolver: Resolver | None = None) -> None:
        self._stored = stored
        self._resolver = resolver
        self._solved: dict[Any, Solution | str] = {}

    def plan(self, needs: Needs, target: Target) -> Plan:
        """Return the files for a project, with those of builds if source archives are stored."""
        plan = self.plan_locked(needs.locked, target)
        plan.problems[:0] = needs.problems
        waiting, built = needs.requests, set[str]()
        while True:
            for alternatives in waiting:
                self._add_solution(alternatives, plan)
            sources = [file for file in plan.files.values() if file.kind == "sdist"]
            missing = {*built, *(file.filename for file in self._stored.missing(sources))}
            sources = [file for file in sources if file.filename not in missing]
            if not sources:
                return plan
            built |= {file.filename for file in sources}
            waiting = [self.build(file, target, plan) for file in sources]

    def plan_locked(self, packages: Sequence[LockedPackage], target: Target) -> Plan:
        """Return the files of locked packages."""
        plan = Plan()
        if self._resolver is not None:
            self._resolver.facts.prefetch(package.name for package in packages)
        for package in packages:
            found = self._locked(package, target)
            if isinstance(found, str):
                plan.problems.append(f"{package.name} {package.version}: {found}")
            else:
                plan.files[found.filename] = found
        return plan

    def build(self, file: CandidateFile, target: Target, plan: Plan) -> tuple[ResolveRequest]:
        """Return what the build of a stored source archive requires; errors go into `plan`."""
        try:
            requires = self._stored.build_requires(file)
        except DpipError as error:
            plan.problems.append(error.message)
            requires = ()
        return (ResolveRequest(requires, target),)

    def _locked(self, package: LockedPackage, target: Target) -> CandidateFile | str:
        """Return the file that an installer chooses for a locked package, or why there is none."""
        if package.url:
            return f"{without_credentials(package.url)} is not an index"
        try:
            page = self._listed(package.name)
        except DpipError as error:
            return error.message
        if isinstance(page, UnavailableFact):
            return page.detail
        given = UserRequirement(
            Requirement(package.name, f"=={package.version}"), hashes=package.hashes
        )
        listed = Candidates(ResolveRequest((given,), target), target, page, (given,))
        for number in listed.universe.members(listed.matching(given.requirement)):
            for file in listed.installable(number):
                return file
        where = f"; the lock file names {index}" if (index := index_root(package.index)) else ""
        return f"the index has no such file for Python {target.python}{where}"

    def _listed(self, name: str) -> ProjectPage | UnavailableFact:
        if self._resolver is None:
            return self._stored.listed(name)
        facts = self._resolver.facts
        while (page := facts.project(name)) is None:
            facts.fetch(FactRequest(projects=(name,)))
        return page

    def _add_solution(self, alternatives: Sequence[ResolveRequest], plan: Plan) -> None:
        """Add the files for requirements: for all together, else for each part."""
        found = [self._solve(alternatives[0])]
        if isinstance(found[0], str) and len(alternatives) > 1:
            found = [self._solve(request) for request in alternatives[1:]]
        for solution in found:
            if isinstance(solution, str):
                plan.problems.append(solution)
            else:
                plan.files |= {pin.file.filename: pin.file for pin in solution.pins}

    def _solve(self, request: ResolveRequest) -> Solution | str:
        """Return the solution, or why there is none. Results are cached."""
        # Tasks for the same environment share their target.
        rules = request.formats, request.releases, request.require_hashes
        key = request.requirements, request.constraints, rules, id(request.target)
        if key not in self._solved:
            try:
                if self._resolver is None:
                    found = run_session(request, self._stored, _no_fetch, with_hints=False)
                else:
                    found = self._resolver.solve(request, with_hints=False)
                solved = found if isinstance(found, Solution) else found.explanation.lines[-1]
            except DpipError as error:
                solved = error.message
            self._solved[key] = solved
        return self._solved[key]


def _no_fetch(_needed: FactRequest) -> None:
    raise AssertionError("stored packages are always known")


@contextmanager
def stored_packages(home: Path, extra: Sequence[str] = ()) -> Iterator[StoredPackages]:
    """Open the packages in a home; those of `extra` indexes have priority.

    Raises HomeNotWritable and StoreDamaged.
    """
    with ExitStack() as stack:

        def parts(folder: Path) -> tuple[Catalog, Archives]:
            archives = stack.enter_context(opened(folder))
            return stack.enter_context(closing(Catalog(folder / "catalog.sqlite3"))), archives

        stored = StoredPackages(*parts(home))
        for url in reversed(extra):
            stored = StoredWithExtraIndex(*parts(extra_index_folder(home, url)), stored)
        yield stored


@contextmanager
def node_resolver(
    settings: Settings,
    url: str,
    progress: Callable[[int, int], Any],
    extra: Sequence[str] = (),
    *,
    with_upstream: bool = True,
) -> Iterator[Resolver]:
    """Give a resolver that reads everything through the home's node, and builds nothing."""
    as_owner = url.replace("://", f"://__token__:{Owner(settings.home).token()}@")
    indexes = tuple(f"{as_owner}/extra/{index.encode().hex()}/simple/" for index in extra)
    if with_upstream:
        indexes += (f"{readable_url(settings, url)}/simple/",)
    # Its own cache would hide from the node which pages are needed.
    places = IndexConfig(indexes, refresh=True, connection=ConnectionSettings(), may_build=False)
    directory = Path(default_directory())
    resolver = Resolver(places, ResolveCache(None), directory, time.time(), progress)
    try:
        yield resolver
    finally:
        resolver.close()


def download(
    files: Sequence[CandidateFile], transport: Transport, progress: Callable[[int, int], Any]
) -> dict[str, str]:
    """Let the node download files; return the errors by file name.

    `progress` is called with the total number of bytes and those done.
    """
    total, done = sum(file.size or 0 for file in files), dict.fromkeys(files, 0)

    def fetch(file: CandidateFile) -> str:
        error = ""
        for _ in range(ATTEMPTS):
            done[file] = 0
            try:
                with transport.send(Request(file.url)) as response:
                    if response.status != 200:
                        return _reason(response)
                    for chunk in response.chunks():
                        done[file] += len(chunk)
                        progress(total, sum(done.values()))
            except DpipError as broken:
                error = broken.message
            else:
                return ""
        return error

    errors = in_parallel([partial(fetch, file) for file in files], MAX_TRANSFERS)
    return {file.filename: why for file, why in zip(files, errors, strict=True) if why}


def _reason(response: Response) -> str:
    """Return the message of an error response."""
    try:
        return str(json.loads(response.read(MAX_ERROR))["message"])
    except (ValueError, LookupError, TypeError, DpipError):
        return f"the node responded with status {response.status}"


@dataclass(slots=True)
class PrefetchResult:
    """What `prefetch` did. `problems` has a list for each task."""

    files: list[CandidateFile] = field(default_factory=list)
    """Downloaded, or with `dry_run` still to be downloaded."""
    imported: list[str] = field(default_factory=list)
    """Names of files that pip's cache had."""
    problems: list[list[str]] = field(default_factory=list)


def prefetch(
    tasks: Sequence[InstallTask],
    stored: StoredPackages,
    resolver: Resolver,
    progress: Callable[[int, int], Any],
    *,
    dry_run: bool = False,
) -> PrefetchResult:
    """Fetch the missing files of projects. What fails is reported, and does not stop the rest."""
    planner, fetched, failed = Planner(stored, resolver), PrefetchResult(), dict[str, str]()
    while True:
        plans = [planner.plan(task.needs, task.target) for task in tasks]
        files = {name: file for plan in plans for name, file in plan.files.items()}
        stored.wait_for_pages(files.values())
        missing = stored.missing(file for name, file in files.items() if name not in failed)
        if dry_run:
            fetched.files = missing
        if dry_run or not missing:
            break
        fetched.imported += stored.import_cached(missing)
        missing = stored.missing(missing)
        failed |= download(missing, resolver.transport, progress)
        for file in stored.missing(missing):
            failed.setdefault(file.filename, "the node could not store it")
        fetched.files += [file for file in missing if file.filename not in failed]
    fetched.problems = [
        [*plan.problems, *(f"{name}: {failed[name]}" for name in plan.files if name in failed)]
        for plan in plans
    ]
    return fetched


def locked_indexes(tasks: Sequence[InstallTask]) -> list[str]:
    """Return the indexes that lock files name."""
    urls = {package.index for task in tasks for package in task.needs.locked}
    return sorted({root for url in urls if (root := index_root(url))})


def from_extra_index(
    tasks: Sequence[InstallTask],
    home: Path,
    url: str,
    resolver: Resolver | None = None,
    fetch: Callable[[list[CandidateFile]], dict[str, str]] | None = None,
) -> list[InstallTask]:
    """Look up the packages that are locked to an extra index; return what is left of the tasks.

    `fetch` gets the missing files, and returns errors by file name.
    """
    left = []
    with stored_packages(extra_index_folder(home, url)) as stored:
        planner = Planner(stored, resolver)
        for task in tasks:
            locked = [each for each in task.needs.locked if index_root(each.index) == url]
            plan = planner.plan_locked(locked, task.target)
            stored.wait_for_pages(plan.files.values())
            missing = stored.missing(plan.files.values())
            errors = fetch(missing) if fetch else {file.filename: "not stored" for file in missing}
            plan.problems += [f"{name}: {error}" for name, error in errors.items()]
            builds = [
                planner.build(file, task.target, plan)
                for file in plan.files.values()
                if file.kind == "sdist" and not stored.missing([file])
            ]
            needs = replace(
                task.needs,
                locked=[each for each in task.needs.locked if each not in locked],
                requests=[*task.needs.requests, *builds],
                problems=[*task.needs.problems, *plan.problems],
            )
            left.append(replace(task, needs=needs))
    return left


def check(tasks: Sequence[InstallTask], home: Path) -> list[list[str]]:
    """Return for each project what it lacks to be installed offline."""
    if not (home / "catalog.sqlite3").exists():
        return [["nothing is stored yet"] for _ in tasks]
    for url in locked_indexes(tasks):
        if extra_index_folder(home, url).exists():
            tasks = from_extra_index(tasks, home, url)
    lacks: list[list[str]] = [[] for _ in tasks]
    for extra, group in by_indexes(tasks, lambda url: extra_index_folder(home, url).exists()):
        with stored_packages(home, extra) as stored:
            planner = Planner(stored)
            for position, task in group.items():
                plan = planner.plan(task.needs, task.target)
                missing = stored.missing(plan.files.values())
                lacks[position] += plan.problems
                lacks[position] += [f"{file.filename} is not stored" for file in missing]
    return lacks


def by_indexes(
    tasks: Sequence[InstallTask], is_extra: Callable[[str], bool]
) -> Iterable[tuple[tuple[str, ...], dict[int, InstallTask]]]:
    """Group tasks, with their positions, by the extra indexes that they ask before upstream."""
    groups: dict[tuple[str, ...], dict[int, InstallTask]] = {}
    for position, task in enumerate(tasks):
        groups.setdefault(tuple(filter(is_extra, task.needs.indexes)), {})[position] = task
    return groups.items()


def count_missing(folder: Path, home: Path) -> dict[str, int]:
    """Return for each project below a folder how much it lacks to be installed offline.

    Empty if that cannot be found out: in too many folders, or in a home that cannot be opened.
    """
    try:
        tasks = read([folder], max_folders=MAX_FOLDERS)
        missing = check(tasks, home)
    except DpipError:
        return {}
    return {str(task.project): len(lacks) for task, lacks in zip(tasks, missing, strict=True)}
