"""Chooses the files that pip, uv, poetry and pdm would install.

With a node, `Planner` reads the pages of the index; without one it sees only what the home has, as
an offline node does. So `dpip prefetch` and its `--check` choose by the same code.

A locked package needs only its page, from which one file is chosen for each version of the system
(`platforms.py`), or its URL. `tool_indexes.py` says which indexes are asked. Requirements
without a lock file are resolved. If a chosen file is a source archive, the install will build it,
and the requirements of that build are resolved in turn. They are written inside the archive, so a
plan is complete only once its source archives are stored; `fetch.py` plans again after each
download.

Nothing here raises for a single package, because the others are still worth fetching. A *problem*
is what the install is known to lack. A *doubt* is a reason why the tool may need more than the plan
has, and makes the answer "unknown" rather than "ready". So where a function returns a result or a
`str`, the text says why there is no result.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import filterfalse, islice
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace
from packaging.specifiers import InvalidSpecifier, SpecifierSet

from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root, without_credentials
from dpip.features.prefetch import platforms
from dpip.features.prefetch.build_needs import BuildNeeds
from dpip.features.prefetch.excluded import declared_release, request_without
from dpip.features.prefetch.node_client import FIRST_INDEX, in_one_line
from dpip.features.prefetch.stored_packages import (
    OWN,
    IndexOrder,
    OfferedPackages,
    StoredPackages,
    project_for_hash,
)
from dpip.resolver import ResolveRequest, Solution
from dpip.resolver.inputs import FormatControl, fragment
from dpip.resolver.markers.environment import matches_anywhere
from dpip.resolver.search.facts import (
    CandidateFile,
    DirectReference,
    ProjectPage,
    UnavailableFact,
)
from dpip.resolver.stored import archive_at, has_match, linked_project, locked_files, solve_stored
from dpip.resolver.without_builds import LockedPackage, not_fetched
from dpip.simple.filenames import release_of
from dpip.simple.model import File
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.base.git_sources import GitSource
    from dpip.features.prefetch.node_client import PrefetchClient
    from dpip.features.prefetch.projects import InstallTask, Needs
    from dpip.resolver import Impossible, Pin, Resolver
    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import Dependencies, Requirement

MAX_LINES = 1000
"""Number of requirements that are solved one by one if they have no solution together."""


class PlannedPackage(NamedTuple):
    """A release that gets installed, and the files of it that the machines of a task choose."""

    name: str
    version: str
    """Empty if a lock file has only the URL of an archive, or if only a build can tell it."""
    files: frozenset[CandidateFile]
    """Empty for one from git."""
    subdirectory: str = ""
    """The folder of the project in an archive by URL; empty for the root."""


class RecordedCommit(NamedTuple):
    """The commit of a branch or a tag. `is_earlier`: it is from a record, and not from the host."""

    source: GitSource
    commit: str
    is_earlier: bool


@dataclass(slots=True)
class Plan:
    """The files that an install needs, what is known to be missing, and why there may be more."""

    files: set[CandidateFile] = field(default_factory=set)
    problems: list[str] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)
    packages: list[PlannedPackage] = field(default_factory=list)
    """What ends up in the environment. The other files are for builds, or for newer systems."""
    alternatives: dict[str, set[tuple[str, str]]] = field(default_factory=dict)
    """If extras or groups exclude each other: by their names, which `packages` go together."""
    repositories: list[Requirement] = field(default_factory=list)
    """The git requirements in the metadata of the project's packages, for `repositories.py`."""
    build_repositories: list[Requirement] = field(default_factory=list)
    """The same for builds."""
    commits: list[RecordedCommit] = field(default_factory=list)


class Planner:
    """Chooses files: from the pages of a node if there is one, else from what is stored."""

    def __init__(self, stored: StoredPackages, node: PrefetchClient | None = None) -> None:
        self._stored = stored
        self._node = node
        self._solved: dict[Any, Solution | str] = {}
        self._asked_for_links: set[str] = set()
        self._required_from_git: set[str] = set()
        """The names that any metadata which was read requires from a git repository."""

    def plan(self, task: InstallTask) -> Plan:
        """Return the files for a project, with those of builds if source archives are stored."""
        needs, plan = task.needs, Plan(problems=[*task.needs.problems], doubts=[*task.needs.doubts])
        plan.doubts += filter(None, map(self._read_links, needs.link_pages))
        for package in (each for each in needs.locked if each.is_archive):
            plan.files.add(file := self._archive_at(package.url, package.hashes))
            inside = package.subdirectory or fragment(package.url).get("subdirectory", "")
            plan.packages.append(
                PlannedPackage(package.name, package.version, frozenset([file]), inside)
            )
        for package, page in self._pages([x for x in needs.locked if not x.is_archive], task):
            if why := self._add_locked(package, page, task, plan):
                plan.problems.append(f"{package.name} {package.version}".strip() + f": {why}")
        for name, packages in needs.locked_alternatives.items():
            plan.alternatives[name] = {(each.name, each.version) for each in packages}
        waiting = list(needs.requests)
        # Downloads are never built, although their names look like those of source archives.
        built, locked = set(map(self._archive_at, needs.downloads)), set(plan.files)
        plan.files |= built
        # The command that has added a source archive has also fetched what its build needs.
        built |= self._add_additions(task, plan)
        indexes = self._indexes(needs, solved=True)
        # The names that the tool will look up on its indexes.
        names = set[str]()
        # The first round solves the requirements of the project. Each later one solves those for
        # building the source archives that the round before has chosen.
        while True:
            for alternatives in waiting:
                pins = self._add_solution(alternatives, indexes, task, plan)
                # A package with a source is looked for there alone.
                names |= {pin.name for pin in pins if not (pin.written or pin.url)}
                # The last request is that of the project; those before it are for builds.
                is_last = needs.requests[-1:] == [alternatives]
                found = plan.repositories if is_last else plan.build_repositories
                found += _git_requirements(pins, task.target)
                if needs.universal is not None and is_last:
                    # One reason is enough to make the answer "unknown".
                    plan.doubts += islice(_differs_elsewhere(alternatives[0], pins, needs), 1)
            sources = {file for file in plan.files - built if file.kind == "sdist"}
            # What an archive needs for its build cannot be read before it is stored.
            sources.difference_update(self._stored.missing(sources))
            if not sources:
                plan.doubts += self._unanswered(sorted(names), indexes)
                plan.doubts += (
                    f"{each.name} is in a subdirectory of its archive, whose build requirements"
                    " dpip does not read; `dpip prefetch -- COMMAND` gets them"
                    for each in plan.packages
                    if each.subdirectory
                )
                return plan
            built |= sources
            waiting = [
                self._build(file, task, plan, is_locked=file in locked)
                for file in by_filename(sources)
            ]

    def _add_additions(self, task: InstallTask, plan: Plan) -> set[CandidateFile]:
        """Add the files that a command has fetched, and return them."""
        added = task.needs.added
        # Only an index can send a file again.
        lost = self._stored.missing(file for file in added if not file.index)
        plan.problems += (
            f"{file.filename} is no longer stored; run `dpip prefetch --forget`, and then"
            " `dpip prefetch -- COMMAND` again"
            for file in lost
        )
        files = set(added).difference(lost).union(*(self._wheels_like(x, task) for x in added))
        plan.files |= files
        # The name of such an archive is like `main.zip`, so only this lets a block apply to it.
        for file in by_filename(files):
            if release := declared_release(file):
                plan.packages.append(PlannedPackage(*release, frozenset([file])))
        return files

    def _wheels_like(self, file: CandidateFile, task: InstallTask) -> set[CandidateFile]:
        """Return the wheels that the machines of a task choose in the place of an added one."""
        release = release_of(file.filename)
        is_for_platform = file.kind == "wheel" and not file.filename.endswith("-any.whl")
        if not (release and file.index and is_for_platform):
            return set()
        package = LockedPackage(release[0], str(release[1]))
        page = self._page(package, self._indexes(task.needs, file.index), task)
        chosen = _chosen_files(package, page, task) if isinstance(page, ProjectPage) else ()
        return {x for x in chosen if x.kind == "wheel" and x.filename != file.filename}

    def _add_locked(
        self, package: LockedPackage, page: ProjectPage | str, task: InstallTask, plan: Plan
    ) -> str:
        """Add the files that the tool may ask for; return why some are missing, or ""."""
        choices = _page_of_lock(package) or page
        if isinstance(choices, str):
            return choices
        wanted = _chosen_files(package, choices, task)
        lacking = self._add_offered(wanted, package, page, task, plan)
        if wanted and not lacking:
            return ""
        if isinstance(page, str):
            return page
        if lacking and self._node is None:
            return f"{lacking[0].filename} is not stored"
        why = self._why_no_file(package, task.target)
        own = locked_files(package, choices, task.target, _formats(task))
        if own and own[0] not in lacking:
            # Those machines could not install it with a network either.
            plan.doubts += (f"other machines ask for {file.filename}: {why}" for file in lacking)
            return ""
        return why

    def _add_offered(
        self,
        wanted: Iterable[CandidateFile],
        package: LockedPackage,
        page: ProjectPage | str,
        task: InstallTask,
        plan: Plan,
    ) -> list[CandidateFile]:
        """Add files of a locked package as the node offers them; return those that it does not."""
        newest = platforms.with_version(task.target)
        listed = (
            () if isinstance(page, str) else locked_files(package, page, newest, _formats(task))
        )
        by_name = {file.filename: file for file in reversed(listed)}
        offered, lacking = set[CandidateFile](), []
        for file in by_filename(wanted):
            if file.filename in by_name:
                offered.add(by_name[file.filename])
            elif self._stored.own.in_snapshots(project_for_hash(file.sha256 or "")):
                offered.add(file)
            else:
                lacking.append(file)
        plan.files |= offered
        plan.packages.append(PlannedPackage(package.name, package.version, frozenset(offered)))
        return lacking

    def _why_no_file(self, package: LockedPackage, target: Target) -> str:
        """Return why the page of a locked package has no file that an installer would choose."""
        # The node's page lacks what rules withhold, so the index may well have the file.
        if self._node and (why := self._node.why_withheld(package.name)):
            return f"no such file is offered for Python {target.python}; {why}"
        where = f"; the lock file names {index}" if (index := index_root(package.index)) else ""
        return f"the index has no such file for Python {target.python}{where}"

    def _read_links(self, url: str) -> str:
        """Read a page of --find-links; return a doubt if it is not stored."""
        if self._node is not None and url not in self._asked_for_links:
            self._asked_for_links.add(url)
            self._node.store_link_page(url)
        if self._stored.urls.links_on(url) is None:
            return f"--find-links {without_credentials(url)} is not stored"
        return ""

    def _archive_at(self, url: str, hashes: Sequence[str] = ()) -> CandidateFile:
        """Return the file at a URL, for which a lock file may allow some `hashes`."""
        file = archive_at(url)
        if len(hashes) == 1 and not file.sha256:
            file = replace(file, sha256=hashes[0].removeprefix("sha256:"))
        if self._node is not None:
            self._node.proxy.named_files.add_direct(file.url, file.sha256 or "")
        return file

    def other_wheels(self, task: InstallTask) -> Iterator[CandidateFile]:
        """Yield a wheel of each release that is locked for other environments only.

        It is the first upload, whose metadata poetry gets (`simple/server/legacy_json.py`).
        """
        for package, page in self._pages(task.needs.others, task):
            if not isinstance(page, str) and package.version in page.versions:
                files = page.files[page.versions.index(package.version)]
                if wheels := [file for file in files if file.kind == "wheel"]:
                    yield min(wheels, key=lambda file: file.upload_time or 0)

    def _indexes(self, needs: Needs, locked_to: str = "", *, solved: bool = False) -> IndexOrder:
        """Return the indexes to ask.

        `locked_to` is the index that a lock file names for a package, which is then the only one.
        `solved` is for requirements that are resolved, which include those of builds.
        """
        stored = self._stored
        of_tool = needs.tool_indexes
        links = tuple(needs.link_pages)
        if of_tool.urls and (solved or of_tool.is_for_locked):
            answering = {url: stored.index_at(url) for url in of_tool.urls}
            urls = tuple(dict.fromkeys(answering.values()))
            return IndexOrder(urls, link_pages=links, rule=of_tool.rule.with_urls(answering))
        if index_root(locked_to):
            return IndexOrder((stored.index_at(locked_to),))
        named = (*needs.indexes, *(needs.build_indexes if solved else ()))
        last = stored.index_at(needs.default_index)
        # The others have no pages of their own in the store, as without `cache_extra_indexes`.
        relayed = [url for url in named if url in stored.relayed]
        if last == OWN:
            # It stands for upstream, which must not be asked before the other indexes as well.
            last = next((url for url in relayed if url in stored.upstream), OWN)
        first = dict.fromkeys(url for url in relayed if url != last)
        has_other_sources = needs.is_for_pip and last != OWN
        return IndexOrder(
            urls=(*first, last),
            has_other_sources=has_other_sources,
            link_pages=links,
            has_only_links=needs.has_only_links,
            rule=FIRST_INDEX if of_tool.urls else of_tool.rule,
        )

    def _unanswered(self, names: Sequence[str], indexes: IndexOrder) -> Iterator[str]:
        """Yield a doubt for each index of which an answer that a tool may ask for is not stored.

        uv fails if an index does not answer, even if that could only have said "not found".
        """
        if indexes.has_only_links:
            return
        # For a routed name, the node answers without asking the tool's indexes.
        names = [name for name in names if self._stored.routes.source_of(name) == DEFAULT_SOURCE]
        if self._node is not None:
            self._node.proxy.wait_for_pages()
        # pip gets some names from another source whichever index it asks, so the index need not
        # have answered for them.
        if indexes.has_other_sources:
            names = list(filterfalse(self._stored.own.has_other_source, names))
        offered = OfferedPackages(self._stored, indexes)
        for index in indexes.urls:
            # Under this strategy, any extra index may be the first: `uv pip` has an order of its
            # own. The last one is often public, and need not learn the names that another has.
            may_be_first = indexes.rule.strategy == "first-index" and index != indexes.urls[-1]
            asked = [name for name in names if may_be_first or index in offered.asked_for(name)]
            yield from self._ask(index, asked)

    def _ask(self, index: str, names: Sequence[str]) -> Iterator[str]:
        """Let the node store the answers of an index; yield a doubt if any is still lacking."""
        lacks_answer = partial(filterfalse, partial(self._stored.has_answer, index))
        names = list(lacks_answer(names))
        if self._node is not None and names:
            # The pages are not needed here, but the node stores them as they pass. All requests are
            # started first, and then waited for.
            self._node.resolver((index,)).facts.prefetch(names)
            for name in names:
                self._node.page(name, (index,))
            self._node.proxy.wait_for_pages()
        if lacking := ", ".join(lacks_answer(names)):
            shown = "the index" if index == OWN else index
            yield f"the answer of {shown} about {lacking} is not stored"

    def _pages(
        self, packages: Sequence[LockedPackage], task: InstallTask
    ) -> Iterator[tuple[LockedPackage, ProjectPage | str]]:
        """Yield locked packages with their pages, or why there is none."""
        needs = task.needs
        linked = {each: self._linked_page(each, needs) for each in packages if not each.url}
        indexes = {each: self._indexes(needs, each.index) for each in linked if not linked[each]}
        if self._node is not None:
            for package, each in indexes.items():
                self._node.resolver(each.urls, rule=each.rule).facts.prefetch([package.name])
        for package in packages:
            if package.url:
                yield package, not_fetched(package.url)
                continue
            page = linked[package] or self._page(package, indexes[package], task)
            yield package, page.detail if isinstance(page, UnavailableFact) else page

    def _page(
        self, package: LockedPackage, indexes: IndexOrder, task: InstallTask
    ) -> ProjectPage | UnavailableFact:
        """Return the page on which a tool looks for a locked package."""
        name = package.name
        if self._node is not None:
            page = self._node.page(name, indexes.urls, indexes.rule)
        else:
            page = OfferedPackages(self._stored, indexes).on_indexes(name, only_stored=False)
        has_more = indexes.rule.supplemental and name not in indexes.rule.search_all
        if has_more and not (isinstance(page, ProjectPage) and _chosen_files(package, page, task)):
            return self._page(package, indexes.searching_all([name]), task)
        return page

    def _linked_page(self, package: LockedPackage, needs: Needs) -> ProjectPage | None:
        """Return the files of a package, if its lock file has it from a page of --find-links."""
        for url in needs.link_pages:
            if index_root(url) == index_root(package.index):
                return linked_project(package.name, self._stored.urls.links_on(url) or ())
        return None

    def _build(
        self, file: CandidateFile, task: InstallTask, plan: Plan, *, is_locked: bool
    ) -> tuple[ResolveRequest]:
        """Return what the build of a stored source archive requires; errors go into `plan`."""
        try:
            build_needs = self._stored.for_file(file).build_needs(file, is_locked=is_locked)
        except DpipError as error:
            plan.problems.append(error.message)
            build_needs = BuildNeeds(())
        plan.doubts += filter(None, [build_needs.doubt])
        plan.build_repositories += build_needs.repositories
        return (task.needs.build_request(build_needs.requires, task.target),)

    def _add_solution(
        self,
        alternatives: Sequence[ResolveRequest],
        indexes: IndexOrder,
        task: InstallTask,
        plan: Plan,
    ) -> list[Pin]:
        """Add the files for requirements: for all together, else for each part."""
        whole, *parts = alternatives
        # Extras such as `cpu` and `gpu` may exclude each other, but each can be installed.
        requests = parts if parts and isinstance(self._solve(whole, indexes), str) else [whole]
        solutions: list[Solution | str] = []
        is_own = task.needs.is_resolved and alternatives is task.needs.requests[-1]
        part_names = iter(task.needs.part_names if requests is parts else ())
        for request in requests:
            part_name = next(part_names, "")
            newer = list(self._on_newer_systems(request, indexes)) if task.all_versions else []
            solutions += newer
            # "linux" does not promise a certain glibc. The coverage says which one is needed.
            if (
                task.names_version
                or not newer
                or isinstance(self._solve(request, indexes), Solution)
            ):
                solutions += self._solutions(request, indexes)
            # The last one is for the oldest system, and so it installs on all of them.
            if is_own and not isinstance(last := solutions[-1], str):
                plan.packages += (_package_of(pin, task) for pin in last.pins)
                if part_name:
                    plan.alternatives[part_name] = {(pin.name, pin.version) for pin in last.pins}
        pins = [pin for each in solutions if not isinstance(each, str) for pin in each.pins]
        plan.files.update(*(_package_of(pin, task).files for pin in pins))
        reasons = (each for each in solutions if isinstance(each, str))
        plan.problems[:] = dict.fromkeys([*plan.problems, *reasons])
        return pins

    def _on_newer_systems(self, request: ResolveRequest, indexes: IndexOrder) -> Iterator[Solution]:
        """Yield the solutions on newer versions of the system, which may have newer releases."""
        own_version = platforms.system_of(request.target).version
        target: Target | None = platforms.with_version(request.target)
        while target is not None and platforms.system_of(target).version > own_version:
            solution = self._solve(replace(request, target=target), indexes)
            if isinstance(solution, str):
                return
            yield solution
            target = platforms.just_too_old((pin.file for pin in solution.pins), target)

    def _solutions(self, request: ResolveRequest, indexes: IndexOrder) -> list[Solution | str]:
        """Return the solution; else why some lines have none, and the solutions of the others."""
        whole = self._solve(request, indexes)
        if not isinstance(whole, str) or not 1 < len(request.requirements) <= MAX_LINES:
            return [whole]
        # One line does not have the hashes of its dependencies, which are on other lines.
        alone = [
            self._solve(replace(request, requirements=(each,), require_hashes=False), indexes)
            for each in request.requirements
        ]
        failed = [each for each in alone if isinstance(each, str)]
        good = [
            requirement
            for requirement, solution in zip(request.requirements, alone, strict=True)
            if not isinstance(solution, str)
        ]
        # Together, the good lines may need other versions than each does alone, and those are the
        # ones that the install takes once the bad lines are corrected.
        together = self._solve(replace(request, requirements=tuple(good)), indexes)
        solutions: list[Solution | str] = (
            alone if isinstance(together, str) else [*failed, together]
        )
        # A line that fails alone has a reason that names what is missing. If none does, the lines
        # contradict each other, and only the reason of the whole says so.
        return solutions if failed else [*solutions, whole]

    def _solve_through(
        self, node: PrefetchClient, request: ResolveRequest, indexes: IndexOrder
    ) -> Solution | Impossible:
        """Solve with the pages that the node sends. Raises DpipError."""
        named = tuple(self._stored.index_at(source.index) for source in request.sources)
        sources = tuple(
            replace(source, index=node.url_of(index)) if source.index else source
            for source, index in zip(request.sources, named, strict=True)
        )
        given = (*request.requirements, *request.constraints, *request.overrides)
        for url in (*(each.requirement.url for each in given), *(each.url for each in sources)):
            node.proxy.named_files.add_direct(url)
        urls = () if indexes.has_only_links else indexes.urls
        while True:
            resolver = node.resolver(urls, named, indexes.link_pages, indexes.rule)
            try:
                result = resolver.solve(replace(request, sources=sources), with_hints=False)
            finally:
                archives = (resolver.facts.direct(each.requirement.url) for each in given)
                read = (x.dependencies for x in archives if isinstance(x, DirectReference))
                self._note_git_requirements([*resolver.facts.records(), *read])
            # A supplemental index is often PyPI. Like the tool, dpip tells it only those names for
            # which the other indexes cannot meet a requirement.
            unmet = set(_unmet_names(request, resolver)) if indexes.rule.supplemental else set()
            if unmet <= indexes.rule.search_all:
                return result
            indexes = indexes.searching_all(unmet)

    def _note_git_requirements(self, records: Iterable[Dependencies]) -> None:
        wanted = (each for record in records for each in record.requires)
        self._required_from_git.update(x.name for x in wanted if x.url.startswith("git+"))

    def _solve(self, request: ResolveRequest, indexes: IndexOrder) -> Solution | str:
        """Return the solution without what its packages require from git, or why there is none."""
        # The resolver rejects a release with such a requirement, or would clone the repository.
        # Each solution may reach metadata that has more of them.
        left_out: set[str] = set()
        solved = self._solve_as_given(request, indexes)
        while self._required_from_git - left_out:
            left_out = set(self._required_from_git)
            solved = self._solve_as_given(request_without(request, left_out), indexes)
        if not left_out:
            return solved
        # A name may have been from a release that was not chosen, or from another project.
        pins = () if isinstance(solved, str) else solved.pins
        needed = {each.name for each in _git_requirements(pins, request.target)}
        return self._solve_as_given(request_without(request, needed), indexes)

    def _solve_as_given(self, request: ResolveRequest, indexes: IndexOrder) -> Solution | str:
        """Return the solution, or why there is none. Results are cached."""
        key = repr(request), indexes
        if key not in self._solved:
            try:
                if self._node is None:
                    result = solve_stored(
                        request, OfferedPackages(self._stored, indexes, self._note_git_requirements)
                    )
                else:
                    result = self._solve_through(self._node, request, indexes)
                solved = result if isinstance(result, Solution) else _conclusion(result)
            except DpipError as error:
                solved = in_one_line(error)
            if isinstance(solved, str) and self._node and (why := self._node.why_withheld(solved)):
                solved = f"{solved.removesuffix('.')}; {why}"
            self._solved[key] = solved
        return self._solved[key]


def _package_of(pin: Pin, task: InstallTask) -> PlannedPackage:
    files = {pin.file}
    if task.all_versions:
        files |= platforms.wheels_for_all_versions(pin.files, platforms.with_version(task.target))
    inside = fragment(pin.url).get("subdirectory", "")
    return PlannedPackage(pin.name, pin.version, frozenset(files), inside)


def _git_requirements(pins: Iterable[Pin], target: Target) -> Iterator[Requirement]:
    """Yield what pins require from git repositories in an environment."""
    for pin in pins:
        for wanted in (each for each in pin.record.requires if each.url.startswith("git+")):
            if any(target.matches(wanted.marker, extra) for extra in ("", *pin.extras)):
                yield replace(wanted, marker="")


def _conclusion(result: Impossible) -> str:
    """Return the conclusion of an explanation, and the index that has hidden versions, if any."""
    # The option is not one of this command, which obeys uv's setting.
    hints = (x.replace("--index-strategy ", "UV_INDEX_STRATEGY=") for x in result.explanation.hints)
    return " ".join([result.explanation.lines[-1], *hints])


def _unmet_names(request: ResolveRequest, resolver: Resolver) -> Iterator[str]:
    """Yield the projects on which a resolver has seen a requirement that their page cannot meet."""
    wanted = [each.requirement for each in (*request.requirements, *request.constraints)]
    wanted += [each for record in resolver.facts.records() for each in record.requires]
    for each in wanted:
        page = resolver.facts.project(each.name)
        if isinstance(page, ProjectPage) and not has_match(each, page, request.target):
            yield each.name


def _formats(task: InstallTask) -> FormatControl:
    settings = task.needs.tool_settings
    return FormatControl(frozenset(settings.no_binary), frozenset(settings.only_binary))


def _page_of_lock(package: LockedPackage) -> ProjectPage | None:
    """Return the files of a lock that has their URLs. Its tool then reads no page."""
    if package.url or not all(file.url for file in package.files):
        return None
    files = (File(each.filename, each.url, {"sha256": each.sha256}) for each in package.files)
    return linked_project(package.name, files)


def _chosen_files(
    package: LockedPackage, page: ProjectPage, task: InstallTask
) -> set[CandidateFile]:
    """Return the files of a locked package that the machines of a task choose on a page."""
    chosen = set(locked_files(package, page, task.target, _formats(task))[:1])
    if task.all_versions and (chosen or not task.names_version):
        newest = platforms.with_version(task.target)
        files = locked_files(package, page, newest, _formats(task))
        chosen |= platforms.wheels_for_all_versions(files, newest)
    return chosen


def _differs_elsewhere(request: ResolveRequest, pins: Sequence[Pin], needs: Needs) -> Iterator[str]:
    """Yield why a tool that locks for all environments needs more than the pins for this one."""
    reason = (
        "there is no lock file. pip needs none, but uv, poetry or pdm would first make one for all"
        " platforms and Pythons, and lack what only those need, such as {}: lock the project, and"
        " run this again"
    )
    wanted = [(each.requirement, "") for each in request.requirements]
    for pin in pins:
        wanted += [(each, extra) for each in pin.record.requires for extra in ("", *pin.extras)]
    for each, extra in wanted:
        # Such as `colorama; os_name == "nt"` on Linux: `uv sync` makes a lock file first, and needs
        # the metadata of colorama for that.
        if matches_anywhere(each.marker, extra) and not request.target.matches(each.marker, extra):
            yield reason.format(each.name)
    with suppress(InvalidSpecifier):
        allowed = SpecifierSet(needs.universal or f">={request.target.python}")
        # The lock file must also hold for the oldest Python of the project, which a pin for this
        # one may not support. `3.N.99` stands for the last release of a version.
        versions = list(allowed.filter(f"3.{number}.99" for number in range(30)))[:1]
        for pin in pins:
            if not all(each in SpecifierSet(pin.record.requires_python) for each in versions):
                yield reason.format(f"an older {pin.name}")


def by_filename(files: Iterable[CandidateFile]) -> list[CandidateFile]:
    """Return files in the order of their names."""
    return sorted(files, key=lambda file: file.filename)
