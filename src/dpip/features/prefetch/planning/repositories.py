"""Plans git dependencies, so that the solver sees only indexes and archives.

`stored/repositories.py` gets the commit of each one. Its project is then read like a local one,
without running its code. Its build is added to the plan, and its dependencies take its place in a
request, unless a lock file lists them already.

See docs/design.md#git-dependencies.
"""

from __future__ import annotations

import os
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.files.text import text_of
from dpip.base.git.program import RepositoryUnusable
from dpip.base.git.sources import GitSource, sources_in
from dpip.base.http.urls import index_root, without_credentials
from dpip.base.system.names import subdirectory_in
from dpip.features.prefetch.concerns import missing, unbuilt, unsolved
from dpip.features.prefetch.planning.plan import Plan, PlannedPackage, RecordedCommit
from dpip.features.prefetch.planning.required import all_requirements, git_requirements
from dpip.features.prefetch.planning.solver import lists_everything
from dpip.features.prefetch.reading.needs import Installer
from dpip.projects.build_needs import build_files, build_needs
from dpip.projects.files import ProjectFiles
from dpip.projects.lookup import tool_of
from dpip.projects.model import index_roots
from dpip.projects.reader import dependencies_of, request_without
from dpip.projects.setuptools_files import DynamicProject
from dpip.projects.sources import sources_of_project
from dpip.projects.without_builds import not_fetched
from dpip.projects.workspace import ProjectFolder
from dpip.resolver import UserRequirement
from dpip.resolver.inputs import PROJECT_FILE, for_extras, fragment, sources_of
from dpip.resolver.search.facts import Requirement
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from dpip.features.prefetch.reading.needs import InstallRequest, InstallTask
    from dpip.features.prefetch.stored.repositories import StoredRepositories
    from dpip.projects.without_builds import LockedPackage, LockedRepository
    from dpip.resolver import Pin, ResolveRequest
    from dpip.resolver.search.facts import PackageSource

MAX_REQUIRED = 200
"""Git requirements of one project, with those that its repositories have in turn."""
_TOO_MANY = Plan(concerns=(missing(f"it has more than {MAX_REQUIRED} git dependencies"),))


class _Checkout(NamedTuple):
    """A project in a repository. After an error, there is only a plan with that concern."""

    plan: Plan
    project: ProjectFolder | None = None
    commit: str = ""


class _Followed(NamedTuple):
    """A requirement on a repository, with the name of its package if that is known."""

    plan: Plan
    name: str
    dependencies: tuple[Requirement, ...] = ()
    sources: tuple[PackageSource, ...] = ()
    """Those that its project names for them, if the tool obeys these."""


class FromGit(NamedTuple):
    """A request after its git requirements were followed."""

    plan: Plan
    request: ResolveRequest
    """With their dependencies. It may still ask for their own names, which no index must hear."""
    followed: dict[str, str]
    """The URL of each of their packages."""
    limits: dict[str, str]
    """The URLs in overrides and constraints, which count only once their package is required."""

    def for_solver(self) -> ResolveRequest:
        """Return the request without the names that have a URL."""
        return request_without(self.request, self.limits | self.followed)

    def wanted(self, pins: Sequence[Pin]) -> list[Requirement]:
        """Return all requirements of a solution, also those that the solver has not seen."""
        return list(all_requirements(structs.replace(self.request, constraints=()), pins))

    def by_url(self, pins: Sequence[Pin]) -> Iterator[Requirement]:
        """Yield what a solution needs from a URL: further packages, or extras of followed ones."""
        urls = self.limits | self.followed
        for each in self.wanted(pins):
            if each.name in urls and (each.extras or each.name not in self.followed):
                yield Requirement(each.name, extras=each.extras, url=urls[each.name])
        yield from (x for x in git_requirements(pins, self.request) if x.name not in self.limits)


class GitDependencies:
    """The git dependencies of one task. Each is read once."""

    def __init__(self, repositories: StoredRepositories, task: InstallTask) -> None:
        self._repositories = repositories
        self._task = task
        self._checkouts: dict[tuple[GitSource, str], _Checkout] = {}
        self._shown = {source.project for source in task.needs.shown_repositories}
        """The dependencies that a command finds by itself (`client/git/named.py`)."""
        self.for_other_targets: list[Requirement] = []
        """The dependencies of the repositories so far whose marker does not apply."""

    def plan_locked(self, package: LockedPackage, locked: LockedRepository) -> Plan:
        """Return the plan for a package of a lock file."""
        source = self._with_credentials(GitSource(locked.url, locked.commit))
        self._shown.add(source.project)
        plan, project, _ = self._checkout(package.name, source, locked.subdirectory)
        version = package.version
        if project and not version:
            version = project.version
        return replace(plan, packages=(PlannedPackage(package.name, version, frozenset()),))

    def follow(self, selection: InstallRequest) -> FromGit:
        """Return the plan for git requirements, and a request that has their dependencies too."""
        request, waiting = selection.request, list(dict.fromkeys(selection.repositories))
        plan, urls, added = Plan(), dict[str, str](), []
        sources, withheld = list(request.sources), set[str]()
        for wanted in waiting:  # grows meanwhile
            if len(waiting) > MAX_REQUIRED:
                plan += _TOO_MANY
                break
            followed = self._follow(wanted)
            plan += followed.plan
            if followed.name:
                urls.setdefault(followed.name, wanted.url)
            for each in followed.dependencies:
                if each.url.startswith("git+"):
                    if each not in waiting:
                        waiting.append(each)
                    continue
                # The sources of the user's own project come first.
                named = sources_of(each.name, (*request.sources, *followed.sources))[:1]
                if why := self._why_not_followed(each, named):
                    plan = plan.with_concerns([unsolved(f"{followed.name}: {why}")])
                    withheld.add(each.name)
                else:
                    added.append(UserRequirement(each, f"the repository of {followed.name}"))
                    sources += (x for x in named if x.index and x not in sources)
        if not lists_everything(request):
            request = structs.replace(request, requirements=(*request.requirements, *added))
        # Another package may require such a name too, and an index may have a stranger's.
        request = request_without(structs.replace(request, sources=tuple(sources)), withheld)
        # The first limit on a name counts.
        limits = {each.name: each.url for each in reversed(selection.limits_by_url)}
        return FromGit(plan, request, urls, limits)

    def _why_not_followed(self, wanted: Requirement, sources: Sequence[PackageSource]) -> str:
        """Return why dpip cannot get a repository's dependency from its place; "" if it can."""
        if wanted.url:
            return "" if index_root(wanted.url) else not_fetched(wanted.url)
        for source in sources:
            if source.problem:
                return f"dpip cannot follow the source of {wanted.name}: {source.problem}"
            # The node is told of a command's indexes before any repository is read.
            if source.index and index_root(source.index) not in index_roots(
                self._task.index_urls()
            ):
                return (
                    f"it takes {wanted.name} from the index {without_credentials(source.index)},"
                    " which your project does not name; lock the project with its own tool"
                )
        return ""

    def _follow(self, wanted: Requirement) -> _Followed:
        source = GitSource.of_requirement(wanted.url)
        label = wanted.name or source.name
        if label in self._task.excluded:
            return _Followed(Plan(), wanted.name)
        subdirectory = fragment(wanted.url).get("subdirectory", "")
        plan, project, commit = self._checkout(label, source, subdirectory)
        if project is None:
            return _Followed(plan, wanted.name)
        package = PlannedPackage(wanted.name or project.name or label, project.version, frozenset())
        plan = replace(plan, packages=(package,))
        try:
            return _Followed(plan, *self._dependencies(project, wanted))
        except DynamicProject:
            reason = f"the dependencies of {label} are known only after a build"
            concern = unbuilt(reason, label, commit)
        except DpipError as error:
            concern = unsolved(f"{label}: {error.message}")
        return _Followed(plan.with_concerns([concern]), wanted.name)

    def _dependencies(
        self, project: ProjectFolder, wanted: Requirement
    ) -> tuple[str, tuple[Requirement, ...], tuple[PackageSource, ...]]:
        """Return the name of a project, what it requires, and from where. Raises DpipError."""
        target = self._task.target
        name, by_extra = dependencies_of(project)
        name = wanted.name or name
        sources: tuple[PackageSource, ...] = ()
        if self._task.needs.installer is not Installer.PIP_INSTALL:
            with_extras = for_extras(sources_of_project(project, {}), wanted.extras)
            sources = tuple(each for each in with_extras if target.matches(each.marker))
        tool = tool_of(self._task.project.path)
        if tool.project_file and tool is not UV:
            # poetry, pdm and pipenv ask only the indexes of the user's own project.
            sources = tuple(each for each in sources if each.url)
        urls = {each.name: each.url for each in sources}
        # As in `all = ["lamp[led]"]` among the extras of lamp.
        urls[name] = wanted.url
        found = []
        for extra in ("", *wanted.extras):
            for given in by_extra.get(extra, ()):
                each = given.requirement
                if target.matches(each.marker):
                    found.append(structs.replace(each, url=each.url or urls.get(each.name, "")))
                else:
                    self.for_other_targets.append(each)
        return name, tuple(found), sources

    def _with_credentials(self, source: GitSource) -> GitSource:
        """Return a locked source with the credentials that uv leaves in pyproject.toml."""
        for named in sources_in(text_of(self._task.project.folder / PROJECT_FILE)):
            if named.plain_url == source.url:
                return source._replace(url=named.url)
        return source

    def _checkout(self, name: str, source: GitSource, subdirectory: str) -> _Checkout:
        key = source, subdirectory
        if key in self._checkouts:
            return self._checkouts[key]
        # Each build has a request of its own, and may require a further repository.
        if len(self._checkouts) >= MAX_REQUIRED + len(self._task.needs.lock.packages):
            return _Checkout(_TOO_MANY)
        try:
            self._checkouts[key] = self._read(name, source, subdirectory)
        except (DpipError, OSError) as error:
            concern = missing(f"{name}: the git repository {source.plain_url}: {error}")
            self._checkouts[key] = _Checkout(Plan(concerns=(concern,)))
        return self._checkouts[key]

    def _read(self, name: str, source: GitSource, subdirectory: str) -> _Checkout:
        """Plan the files of a repository, and the build of its project."""
        revision = self._repositories.revision(source)
        project = project_in(self._repositories.tree(revision), subdirectory)
        texts = build_files(project.folder, project.files)
        build = build_needs(texts, name)
        plan = Plan(other_files=revision.files, builds=(build,))
        if source.project not in self._shown:
            plan += Plan(other_files=(self._repositories.indirect_record(source),))
        if not source.commit:
            plan += Plan(commits=(RecordedCommit(source, revision.commit, revision.is_earlier),))
        if build.doubt:
            plan = plan.with_concerns([unbuilt(build.doubt, name, revision.commit)])
        # A command searches these files of each repository that it gets.
        self._shown.update(each.project for each in sources_in(texts.get(PROJECT_FILE, "")))
        return _Checkout(plan, project, revision.commit)


def project_in(tree: Path, subdirectory: str = "") -> ProjectFolder:
    """Return a project that can read no file outside of its checkout. Raises DpipError."""
    folder = subdirectory_in(tree, subdirectory)
    if os.path.isdir(folder):  # noqa: PTH112 - this raises nothing for a loop of links
        return ProjectFolder(folder.resolve(), ProjectFiles(inside=tree), top=tree)
    raise RepositoryUnusable(f"it has no folder {subdirectory!r}")
