"""Plans git dependencies, so that the solver sees only indexes and archives.

`stored/repositories.py` gets the commit of each one. Its project is then read like a local one,
without running its code. Its build is added to the plan, and its dependencies take its place in a
request, unless a lock file lists them already.

A task is one project on one Python and platform, and its plan has the files that it needs. An error
becomes a concern of the plan (`concerns.py`). To "follow" a requirement is to check out its
repository and read it. See docs/design.md#git-dependencies.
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
from dpip.features.prefetch.planning.requirements import all_requirements, git_requirements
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
"""Most git requirements of one project, with those that its repositories have in turn."""
_TOO_MANY = Plan(concerns=(missing(f"it has more than {MAX_REQUIRED} git dependencies"),))


class _Checkout(NamedTuple):
    """The plan for a project in a repository. After an error, `project` is None."""

    plan: Plan
    project: ProjectFolder | None = None
    commit: str | None = None


class _GitPackage(NamedTuple):
    """What a requirement on a git repository has led to."""

    plan: Plan
    name: str
    """The name of the package. As in a `Requirement`, it is empty if it is not known."""
    dependencies: tuple[Requirement, ...] = ()
    sources: tuple[PackageSource, ...] = ()
    """The sources that the repository's project names for its dependencies, if they are obeyed."""


class RequestWithGit(NamedTuple):
    """A request after its git requirements were followed, and the plan for these."""

    plan: Plan
    request: ResolveRequest
    """The request with the git packages' dependencies. Solve `for_solver()`, and never this."""
    followed: dict[str, str]
    """The URL of each package that was followed to its repository."""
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
        for requirement in self.wanted(pins):
            name = requirement.name
            is_covered = name in self.followed and not requirement.extras
            if name in urls and not is_covered:
                yield Requirement(name, extras=requirement.extras, url=urls[name])
        yield from (
            requirement
            for requirement in git_requirements(pins, self.request)
            if requirement.name not in self.limits
        )


class GitDependencies:
    """The git dependencies of one task. Each is read once."""

    def __init__(self, repositories: StoredRepositories, task: InstallTask) -> None:
        self._repositories = repositories
        self._task = task
        self._checkouts: dict[tuple[GitSource, str], _Checkout] = {}
        self._visible_repositories = {source.project for source in task.needs.shown_repositories}
        """The repositories that a later install finds in its own files (`client/git/named.py`).

        Each other one needs an indirect record, which tells the install about it.
        """
        self.for_other_targets: list[Requirement] = []
        """The requirements of the repositories read so far whose marker excludes the target."""

    def plan_locked(self, package: LockedPackage, locked: LockedRepository) -> Plan:
        """Return the plan for a package of a lock file."""
        source = self._with_credentials(GitSource(locked.url, locked.commit))
        self._visible_repositories.add(source.project)
        plan, project, _ = self._checkout(package.name, source, locked.subdirectory)
        version = package.version
        if project and not version:
            version = project.version
        return replace(plan, packages=(PlannedPackage(package.name, version, frozenset()),))

    def follow(self, install: InstallRequest) -> RequestWithGit:
        """Return the plan for git requirements, and a request that has their dependencies too."""
        request = install.request
        waiting = list(dict.fromkeys(install.repositories))
        plan = Plan()
        urls: dict[str, str] = {}
        added: list[UserRequirement] = []
        sources = list(request.sources)
        withheld: set[str] = set()
        for wanted in waiting:  # The list grows during the loop.
            if len(waiting) > MAX_REQUIRED:
                plan += _TOO_MANY
                break
            package = self._follow(wanted)
            plan += package.plan
            if package.name:
                urls.setdefault(package.name, wanted.url)
            for dependency in package.dependencies:
                if dependency.url.startswith("git+"):
                    if dependency not in waiting:
                        waiting.append(dependency)
                    continue
                # The sources of the user's own project come first.
                named = sources_of(dependency.name, (*request.sources, *package.sources))[:1]
                if reason := self._why_not_followed(dependency, named):
                    plan = plan.with_concerns([unsolved(f"{package.name}: {reason}")])
                    withheld.add(dependency.name)
                    continue
                added.append(UserRequirement(dependency, f"the repository of {package.name}"))
                sources += [source for source in named if source.index and source not in sources]
        # A request with hashes names all dependencies itself.
        if not lists_everything(request):
            request = structs.replace(request, requirements=(*request.requirements, *added))
        # Keep the names whose source dpip cannot follow from the solver, whoever requires them. It
        # would ask an index, where they may belong to a stranger.
        request = request_without(structs.replace(request, sources=tuple(sources)), withheld)
        # Reversed, so that the first limit on a name wins.
        limits = {limit.name: limit.url for limit in reversed(install.limits_by_url)}
        return RequestWithGit(plan, request, urls, limits)

    def _why_not_followed(
        self, wanted: Requirement, sources: Sequence[PackageSource]
    ) -> str | None:
        """Return why dpip cannot get a repository's dependency from its source; None if it can."""
        if wanted.url:
            return None if index_root(wanted.url) else not_fetched(wanted.url)
        for source in sources:
            if source.problem:
                return f"dpip cannot follow the source of {wanted.name}: {source.problem}"
            if not source.index:
                continue
            # The node learns a command's indexes before any repository is read, so a repository
            # cannot add one.
            if index_root(source.index) not in index_roots(self._task.index_urls()):
                return (
                    f"it takes {wanted.name} from the index {without_credentials(source.index)},"
                    " which your project does not name; lock the project with its own tool"
                )
        return None

    def _follow(self, wanted: Requirement) -> _GitPackage:
        """Check out the repository of a requirement, and read what its project requires."""
        source = GitSource.of_requirement(wanted.url)
        label = wanted.name or source.name
        if label in self._task.excluded:
            return _GitPackage(Plan(), wanted.name)
        subdirectory = fragment(wanted.url).get("subdirectory", "")
        plan, project, commit = self._checkout(label, source, subdirectory)
        if project is None or commit is None:
            return _GitPackage(plan, wanted.name)
        package = PlannedPackage(wanted.name or project.name or label, project.version, frozenset())
        plan = replace(plan, packages=(package,))
        try:
            return _GitPackage(plan, *self._dependencies(project, wanted))
        except DynamicProject:
            reason = f"the dependencies of {label} are known only after a build"
            concern = unbuilt(reason, label, commit)
        except DpipError as error:
            concern = unsolved(f"{label}: {error.message}")
        return _GitPackage(plan.with_concerns([concern]), wanted.name)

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
            sources = tuple(source for source in with_extras if target.matches(source.marker))
        tool = tool_of(self._task.project.path)
        if tool.project_file and tool is not UV:
            # poetry, pdm and pipenv ask only the indexes of the user's own project.
            sources = tuple(source for source in sources if source.url)
        urls = {source.name: source.url for source in sources}
        # A project may require itself, as in `all = ["lamp[led]"]` among the extras of lamp.
        urls[name] = wanted.url
        dependencies = []
        for extra in ("", *wanted.extras):
            for line in by_extra.get(extra, ()):
                requirement = line.requirement
                if target.matches(requirement.marker):
                    url = requirement.url or urls.get(requirement.name, "")
                    dependencies.append(structs.replace(requirement, url=url))
                else:
                    self.for_other_targets.append(requirement)
        return name, tuple(dependencies), sources

    def _with_credentials(self, source: GitSource) -> GitSource:
        """Return a locked source with the credentials that uv leaves in pyproject.toml."""
        for named in sources_in(text_of(self._task.project.folder / PROJECT_FILE)):
            if named.plain_url == source.url:
                return source._replace(url=named.url)
        return source

    def _checkout(self, name: str, source: GitSource, subdirectory: str) -> _Checkout:
        """Return a project in a repository, which is read only once. Errors become concerns."""
        key = source, subdirectory
        if key in self._checkouts:
            return self._checkouts[key]
        # `follow` limits only one request. Builds have their own, and could go on without end.
        if len(self._checkouts) >= MAX_REQUIRED + len(self._task.needs.lock.packages):
            return _Checkout(_TOO_MANY)
        try:
            self._checkouts[key] = self._read_checkout(name, source, subdirectory)
        except (DpipError, OSError) as error:
            concern = missing(f"{name}: the git repository {source.plain_url}: {error}")
            self._checkouts[key] = _Checkout(Plan(concerns=(concern,)))
        return self._checkouts[key]

    def _read_checkout(self, name: str, source: GitSource, subdirectory: str) -> _Checkout:
        """Plan the files of a repository, and the build of its project."""
        revision = self._repositories.revision(source)
        project = project_in(self._repositories.tree(revision), subdirectory)
        texts = build_files(project.folder, project.files)
        build = build_needs(texts, name)
        plan = Plan(other_files=revision.files, builds=(build,))
        if source.project not in self._visible_repositories:
            plan += Plan(other_files=(self._repositories.indirect_record(source),))
        if not source.commit:
            plan += Plan(commits=(RecordedCommit(source, revision.commit, revision.is_earlier),))
        if build.doubt:
            plan = plan.with_concerns([unbuilt(build.doubt, name, revision.commit)])
        # An install also reads this pyproject.toml, so the repositories in it need no record.
        required = sources_in(texts.get(PROJECT_FILE, ""))
        self._visible_repositories.update(other.project for other in required)
        return _Checkout(plan, project, revision.commit)


def project_in(tree: Path, subdirectory: str = "") -> ProjectFolder:
    """Return a project that can read no file outside of its checkout. Raises DpipError."""
    folder = subdirectory_in(tree, subdirectory)
    if os.path.isdir(folder):  # noqa: PTH112 - this raises nothing for a loop of links
        return ProjectFolder(folder.resolve(), ProjectFiles(inside=tree), top=tree)
    raise RepositoryUnusable(f"it has no folder {subdirectory!r}")
