"""Fetches what projects need to be installed offline; `readiness.py` says if that is enough.

`Planner` chooses the files that pip, uv, poetry and pdm would install. With a node it reads the
pages of the index; without one it sees only what the home has, as an offline node does. The node
downloads the files, so that its peers, routes and rules apply as always. It is asked as the tools
will ask it (`own_proxy.py`), so it stores each page where they will look for it.
"""

from __future__ import annotations

import json
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import filterfalse, islice
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from msgspec.structs import replace
from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.version import Version

from dpip.base.cache_directory import default_directory
from dpip.base.errors import DpipError
from dpip.base.http.pip_config import connection_settings
from dpip.base.http.transport import Request
from dpip.base.http.urls import index_root, split_credentials
from dpip.base.threads import in_parallel
from dpip.client.own_proxy import HomeNode, own_proxy
from dpip.features.prefetch.build_needs import BuildNeeds
from dpip.features.prefetch.stored_packages import (
    OWN,
    IndexOrder,
    StoredPackages,
    extra_indexes_of,
    stored_packages,
)
from dpip.resolver import (
    IndexConfig,
    ResolveCache,
    Resolver,
    ResolveRequest,
    Solution,
    UserRequirement,
)
from dpip.resolver.formats.requirements_txt import Inputs
from dpip.resolver.inputs import FormatControl, to_request
from dpip.resolver.markers.environment import matches_anywhere
from dpip.resolver.search.facts import (
    CandidateFile,
    FactRequest,
    ProjectPage,
    Requirement,
    UnavailableFact,
)
from dpip.resolver.stored import locked_file, solve_stored
from dpip.resolver.without_builds import LockedPackage
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from dpip.base.http.transport import Response
    from dpip.client.own_proxy import OwnProxy
    from dpip.features.prefetch.projects import InstallTask, Needs
    from dpip.resolver import Impossible, Pin
    from dpip.resolver.markers.environment import Target
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord

    ShowProgress = Callable[[int, int], Any]
    ShowDownloads = Callable[[int, int, str], Any]

MAX_LINES = 1000
"""Number of requirements that are solved one by one if they have no solution together."""
MAX_ERROR = 2**16
"""Maximum size of an error response in bytes."""
MAX_TRANSFERS = 8
ATTEMPTS = 3
"""Number of requests for a file whose transfer breaks off. The node resumes its own download."""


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

    def _indexes(self, needs: Needs, locked_to: str = "", *, solved: bool = False) -> IndexOrder:
        """Return the indexes to ask."""
        stored = self._stored
        if index_root(locked_to):
            return IndexOrder((stored.index_at(locked_to),))
        named = (*needs.indexes, *(needs.build_indexes if solved else ()))
        last = stored.index_at(needs.default_index)
        relayed = [url for url in named if url in stored.relayed]
        if last == OWN:
            # It stands for upstream, which must not be asked before the other indexes as well.
            last = next(filter(stored.indexes.is_upstream, relayed), OWN)
        first = dict.fromkeys(url for url in relayed if url != last)
        return IndexOrder((*first, last), has_other_sources=needs.is_for_pip and last != OWN)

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

    def _unanswered(self, names: Sequence[str], indexes: IndexOrder) -> Iterator[str]:
        """Yield a doubt for each index of which an answer that a tool may ask for is not stored.

        uv fails if an index does not answer, even if that could only have said "not found".
        """
        # For a routed name, the node answers without asking the tool's indexes.
        names = [name for name in names if self._stored.routes.source_of(name) == DEFAULT_SOURCE]
        if self._node is not None:
            self._node.wait_for_pages()
        if indexes.has_other_sources:
            names = list(filterfalse(self._stored.indexes.own.has_other_source, names))
        *extra, last = indexes.urls
        # The tools differ in the order of the extra indexes, so any of them may be the first.
        for index in extra:
            yield from self._ask(index, names)
        # The last one is often public, and need not learn the names that another index has.
        for index in extra:
            names = [name for name in names if not self._stored.has_page(index, name)]
        yield from self._ask(last, names)

    def _ask(self, index: str, names: Sequence[str]) -> Iterator[str]:
        """Let the node store the answers of an index; yield a doubt if any is still lacking."""
        lacks_answer = partial(filterfalse, partial(self._stored.has_answer, index))
        names = list(lacks_answer(names))
        if self._node is not None and names:
            self._node.resolver((index,)).facts.prefetch(names)
            for name in names:
                self._node.page(name, (index,))
            self._node.wait_for_pages()
        if lacking := ", ".join(lacks_answer(names)):
            shown = "the index" if index == OWN else index
            yield f"the answer of {shown} about {lacking} is not stored"

    def _pages(
        self, packages: Sequence[LockedPackage], needs: Needs
    ) -> Iterator[tuple[LockedPackage, ProjectPage | str]]:
        """Yield locked packages with their pages, or why there is none."""
        indexes = {each: self._indexes(needs, each.index) for each in packages if not each.url}
        if self._node is not None:
            for package, each in indexes.items():
                self._node.resolver(each.urls).facts.prefetch([package.name])
        for package in packages:
            if package.url:
                page: ProjectPage | UnavailableFact = self._stored.direct(package.url)
            elif self._node is not None:
                page = self._node.page(package.name, indexes[package].urls)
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
        self, alternatives: Sequence[ResolveRequest], indexes: IndexOrder, plan: Plan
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

    def _by_line(self, request: ResolveRequest, indexes: IndexOrder) -> list[Solution | str]:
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

    def _solve_through(
        self, node: PrefetchClient, request: ResolveRequest, indexes: IndexOrder
    ) -> Solution | Impossible:
        """Solve with the pages that the node sends. Raises DpipError."""
        named = tuple(self._stored.index_at(source.index) for source in request.sources)
        sources = tuple(
            replace(source, index=node.url_of(index)) if source.index else source
            for source, index in zip(request.sources, named, strict=True)
        )
        resolver = node.resolver(indexes.urls, sources=named)
        return resolver.solve(replace(request, sources=sources), with_hints=False)

    def _solve(self, request: ResolveRequest, indexes: IndexOrder) -> Solution | str:
        """Return the solution, or why there is none. Results are cached."""
        # Tasks for the same environment share their target.
        key = repr(replace(request, target=None)), indexes, id(request.target)
        if key not in self._solved:
            try:
                if self._node is None:
                    stored = self._stored.only(indexes)
                    found = solve_stored(request, stored)
                else:
                    found = self._solve_through(self._node, request, indexes)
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
        if matches_anywhere(each.marker, extra) and not request.target.matches(each.marker, extra):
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
    file = locked_file(package, page, target, formats)
    if file is not None:
        return file
    where = f"; the lock file names {index}" if (index := index_root(package.index)) else ""
    return f"the index has no such file for Python {target.python}{where}"


def _explained(error: DpipError) -> str:
    """Return an error in one line."""
    return " ".join(error.message.split())


def _by_name(files: Iterable[CandidateFile]) -> list[CandidateFile]:
    return sorted(files, key=lambda file: file.filename)


class PrefetchClient:
    """Requests through the home's node. Indexes are named as in `stored_packages.py`.

    `logins` are user names and passwords by index. `reading` and `loading` show progress: they get
    the total and the finished part, of requests and of bytes.
    """

    def __init__(
        self,
        node: HomeNode,
        proxy: OwnProxy,
        logins: Mapping[str, tuple[str, str]],
        reading: ShowProgress,
        loading: ShowDownloads,
    ) -> None:
        self._node = node
        self._proxy = proxy
        self._logins = logins
        self._reading = reading
        self._loading = loading
        self._resolvers: dict[tuple[tuple[str, ...], ...], Resolver] = {}

    def close(self) -> None:
        """Close all connections."""
        for resolver in self._resolvers.values():
            resolver.close()

    def url_of(self, index: str) -> str:
        """Return the URL at which an index is asked."""
        return self._node.index_url if index == OWN else index

    def _with_login(self, index: str) -> str:
        if index not in self._logins:
            return self.url_of(index)
        user, password = (quote(part, safe="") for part in self._logins[index])
        return index.replace("://", f"://{user}:{password}@", 1)

    def resolver(self, indexes: tuple[str, ...], sources: tuple[str, ...] = ()) -> Resolver:
        """Return a resolver that reads indexes through the node, and builds nothing.

        It has the logins of these and of `sources` only: it sends a login to all of its host.
        """
        if (indexes, sources) not in self._resolvers:
            config = IndexConfig(
                tuple(map(self._with_login, indexes)),
                logins=tuple(map(self._with_login, sources)),
                refresh=True,
                connection=self._proxy.connection,
                may_build=False,
            )
            # A cache of its own would hide from the node which pages are needed.
            self._resolvers[indexes, sources] = Resolver(
                config, ResolveCache(None), Path(default_directory()), time.time(), self._reading
            )
        return self._resolvers[indexes, sources]

    def wait_for_pages(self) -> None:
        """Wait until the catalog has the pages that were read."""
        self._proxy.wait_for_pages()

    def page(self, name: str, indexes: tuple[str, ...]) -> ProjectPage | UnavailableFact:
        """Return a project from the first index that has it."""
        facts = self.resolver(indexes).facts
        try:
            while (page := facts.project(name)) is None:
                facts.fetch(FactRequest(projects=(name,)))
        except DpipError as error:
            return UnavailableFact("broken", _explained(error))
        return page

    def store_metadata(self, wheels: Collection[CandidateFile]) -> None:
        """Let the node store the metadata of wheels, as far as it can. It keeps what is read."""
        self._proxy.add_file_hosts(wheels)
        readers = {file: self.resolver((file.index,)).metadata for file in wheels}

        def read(file: CandidateFile) -> None:
            # Installs do not need these wheels.
            with suppress(DpipError):
                readers[file].read(file)

        in_parallel([partial(read, file) for file in wheels], MAX_TRANSFERS)

    def download(self, files: Sequence[CandidateFile]) -> dict[CandidateFile, str]:
        """Let the node download files; return the errors."""
        total, done = sum(file.size or 0 for file in files), dict.fromkeys(files, 0)
        self._proxy.add_file_hosts(files)
        transports = {file: self.resolver((file.index,)).transport for file in files}

        def fetch(file: CandidateFile) -> str:
            error = ""
            for _ in range(ATTEMPTS):
                done[file] = 0
                try:
                    with transports[file].send(Request(file.url)) as response:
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
        return f"{response.url} responded with status {response.status}"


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
    settings: Settings,
    reading: ShowProgress,
    loading: ShowDownloads,
    *,
    dry_run: bool = False,
    keep: Callable[[Sequence[Plan]], None] = lambda _: None,
) -> PrefetchResult:
    """Fetch the missing files of projects. What fails is reported, and does not stop the rest.

    Without `cache_extra_indexes`, everything is looked up on upstream. `keep` gets the plan of each
    task before its files are downloaded. For `reading` and `loading`, see `PrefetchClient`.
    """
    node = HomeNode(settings)
    upstream, known = index_root(node.upstream_url), node.answers_for()

    def is_relayed(url: str) -> bool:
        # For the others that it knows, such as the public index, the node's own index stands in.
        return url == upstream or (settings.cache_extra_indexes and url not in known)

    relayed = extra_indexes_of(tasks, is_relayed)
    logins = {url: login for task in tasks for url, login in task.needs.logins.items()}
    if upstream and (login := split_credentials(node.upstream_url)[1]):
        logins.setdefault(upstream, login)
    result, failed = PrefetchResult(), dict[CandidateFile, str]()
    with (
        own_proxy(node, connection_settings(), relayed) as proxy,
        closing(PrefetchClient(node, proxy, logins, reading, loading)) as client,
        stored_packages(settings.home, relayed, upstream) as stored,
    ):
        planner = Planner(stored, client)
        # What a build needs is known only when its source archive is here.
        while True:
            plans = [planner.plan(task) for task in tasks]
            files = {file.url: file for plan in plans for file in plan.files if file not in failed}
            if not dry_run:
                keep(plans)
            missing = stored.missing(_by_name(files.values()))
            if dry_run or not missing:
                break
            own = stored.indexes.own
            result.imported += own.import_cached([x for x in missing if stored.for_file(x) is own])
            missing = stored.missing(missing)
            errors = client.download(missing)
            failed |= dict.fromkeys(stored.missing(missing), "the node could not store it") | errors
            result.files += [file for file in missing if file not in failed]
        result.needed = [
            record for file in files.values() if (record := stored.for_file(file).record(file))
        ]
        if dry_run:
            result.files = missing
        else:
            # `uv add` and `poetry add` resolve for all environments.
            client.store_metadata(
                {file for task in tasks for file in planner.other_wheels(task.needs)}
            )
    result.plans = plans
    for plan in plans:
        lacking = _by_name(plan.files & failed.keys())
        result.problems.append(plan.problems + [f"{f.filename}: {failed[f]}" for f in lacking])
        result.doubts.append(plan.doubts)
    return result
