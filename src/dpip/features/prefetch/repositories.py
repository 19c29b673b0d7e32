"""Plans git dependencies, so that `planner.py` sees only indexes and archives.

`stored_repositories.py` gets the commit of each one. Its project is then read like a local one,
without running its code. What its build requires is added to the task, and so are its dependencies
unless a lock file lists them already.

Some git dependencies show only while planning, in the metadata of a package or among the
requirements of a build. The plan is then made again with them.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.git import RepositoryUnusable
from dpip.base.git_sources import GitSource, sources_in
from dpip.base.http.urls import index_root
from dpip.client.command.command_files import read_text
from dpip.features.prefetch.build_needs import BUILD_FILES, build_needs
from dpip.features.prefetch.excluded import request_without
from dpip.features.prefetch.planner import PlannedPackage, RecordedCommit
from dpip.resolver import UserRequirement
from dpip.resolver.inputs import (
    PROJECT_FILE,
    DynamicProject,
    ProjectFolder,
    dependencies_of,
    fragment,
    sources_of_project,
)
from dpip.resolver.project_files import ProjectFiles
from dpip.resolver.without_builds import not_fetched

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.features.prefetch.planner import Plan, Planner
    from dpip.features.prefetch.projects import InstallTask
    from dpip.features.prefetch.stored_repositories import StoredRepositories
    from dpip.resolver import ResolveRequest
    from dpip.resolver.search.facts import CandidateFile, Requirement

MAX_REQUIRED = 200
"""Git requirements of one project, with those that its repositories have in turn."""


def plan_with_repositories(
    planner: Planner, repositories: StoredRepositories, task: InstallTask
) -> Plan:
    """Return the plan for a task, with the files of its git dependencies."""
    of_packages, of_builds = (
        _unique(task.needs.repositories),
        _unique(task.needs.build_repositories),
    )
    while True:
        reader = _GitNeeds(repositories, task)
        plan = planner.plan(reader.read(of_packages, of_builds))
        before = len(of_packages) + len(of_builds)
        of_packages = _unique([*of_packages, *plan.repositories])
        of_builds = _unique([*of_builds, *plan.build_repositories, *reader.build_repositories])
        # `_GitNeeds` has reported it if there are too many.
        if len(of_packages) + len(of_builds) == before or before > 2 * MAX_REQUIRED:
            plan.files |= reader.files
            plan.commits += reader.commits
            plan.packages += reader.packages
            return plan


def _unique(requirements: Iterable[Requirement]) -> list[Requirement]:
    return list(dict.fromkeys(requirements))


class _GitNeeds:
    """Replaces the git dependencies of one task by what they need, and collects their `files`."""

    def __init__(self, repositories: StoredRepositories, task: InstallTask) -> None:
        self._repositories = repositories
        self._task = task
        self._needs = replace(
            task.needs,
            locked=[package for package in task.needs.locked if not package.repository],
            requests=list(task.needs.requests),
            problems=list(task.needs.problems),
            doubts=list(task.needs.doubts),
        )
        self._shown = {source.project for source in task.needs.shown_repositories}
        """The dependencies that a command finds by itself (`client/git/named.py`)."""
        self.files: set[CandidateFile] = set()
        self.commits: list[RecordedCommit] = []
        self.packages: list[PlannedPackage] = []
        self.build_repositories: list[Requirement] = []
        """The git requirements of the builds of these repositories."""

    def read(
        self, of_packages: Sequence[Requirement], of_builds: Sequence[Requirement]
    ) -> InstallTask:
        """Return the task without git dependencies. Errors become its problems."""
        needs = self._needs
        for package in self._task.needs.locked:
            if locked := package.repository:
                source = self._with_credentials(GitSource(locked.url, locked.commit))
                self._shown.add(source.project)
                project = self._add_project(package.name, source, locked.subdirectory)
                version = package.version or (project.version if project else "")
                self.packages.append(PlannedPackage(package.name, version, frozenset()))
        if of_builds:
            alone = needs.build_request((), self._task.target)
            wanted = (each for each in of_builds if self._task.target.matches(each.marker))
            needs.requests.insert(0, self._with_dependencies(wanted, [alone]))
        if of_packages:
            # Those of the project are solved together with its other requirements.
            needs.requests.append(self._with_dependencies(of_packages, needs.requests.pop()))
        return replace(self._task, needs=needs)

    def _with_credentials(self, source: GitSource) -> GitSource:
        """Return a locked source with the credentials that uv leaves in pyproject.toml."""
        for named in sources_in(read_text(self._task.project.folder / PROJECT_FILE)):
            if named.plain_url == source.url:
                return source._replace(url=named.url)
        return source

    def _add_project(self, name: str, source: GitSource, subdirectory: str) -> ProjectFolder | None:
        """Add the files of a package, and the requirements of its build; None after an error."""
        needs = self._needs
        try:
            revision = self._repositories.revision(source)
            project = _project_in(self._repositories.tree(revision), subdirectory)
            paths = filter(Path.exists, (project.folder / each for each in BUILD_FILES))
            texts = {path.name: project.files.text(path) for path in paths}
            build = build_needs(texts, name)
            if source.project not in self._shown:
                self.files.add(self._repositories.indirect_record(source))
        except (DpipError, OSError) as error:
            reason = error.message if isinstance(error, DpipError) else error
            needs.problems.append(f"{name}: the git repository {source.plain_url}: {reason}")
            return None
        self.files.update(revision.files)
        if not source.commit:
            self.commits.append(RecordedCommit(source, revision.commit, revision.is_earlier))
        # A command searches these files of each repository that it gets.
        self._shown.update(each.project for each in sources_in(texts.get(PROJECT_FILE, "")))
        self.build_repositories += build.repositories
        # The last request has to remain that of the project.
        needs.requests.insert(0, (needs.build_request(build.requires, self._task.target),))
        needs.doubts += filter(None, [build.doubt])
        return project

    def _with_dependencies(
        self, requirements: Iterable[Requirement], alternatives: Sequence[ResolveRequest]
    ) -> tuple[ResolveRequest, ...]:
        """Follow git requirements; return requests with their dependencies in their place."""
        needs = self._needs
        waiting = _unique(requirements)
        not_from_index = set(needs.excluded)
        added: list[UserRequirement] = []
        for count, wanted in enumerate(waiting):  # grows meanwhile
            if count == MAX_REQUIRED:
                needs.problems.append(f"it has more than {MAX_REQUIRED} git dependencies")
                break
            name, dependencies = self._follow(wanted)
            not_from_index.add(name)
            for given in dependencies:
                required = given.requirement
                if required.name == name:
                    # As in `all = ["lamp[led]"]` among the extras of lamp.
                    required = structs.replace(required, url=wanted.url)
                if required.url.startswith("git+"):
                    waiting += {required}.difference(waiting)
                elif required.url and not index_root(required.url):
                    needs.problems.append(f"{name}: {not_fetched(required.url)}")
                else:
                    added.append(given)
        if any(each.hashes for each in alternatives[0].requirements):
            added = []  # A file with hashes has to list all dependencies itself.
        extended = (
            structs.replace(x, requirements=(*x.requirements, *added)) for x in alternatives
        )
        return tuple(request_without(x, not_from_index - {""}) for x in extended)

    def _follow(self, wanted: Requirement) -> tuple[str, list[UserRequirement]]:
        """Add the project of a requirement; return its name if known, and its dependencies."""
        source = GitSource.of_requirement(wanted.url)
        label = wanted.name or source.name
        subdirectory = fragment(wanted.url).get("subdirectory", "")
        if label in self._needs.excluded:
            return wanted.name, []
        if (project := self._add_project(label, source, subdirectory)) is None:
            return wanted.name, []
        name = wanted.name or project.name or label
        self.packages.append(PlannedPackage(name, project.version, frozenset()))
        try:
            name, by_extra = dependencies_of(project)
            urls = self._urls_in_sources(project)
        except DynamicProject:
            self._needs.doubts.append(f"the dependencies of {label} are known only after a build")
            return wanted.name, []
        except DpipError as error:
            self._needs.problems.append(f"{label}: {error.message}")
            return wanted.name, []
        required = (
            x.requirement for extra in ("", *wanted.extras) for x in by_extra.get(extra, ())
        )
        origin = f"the repository of {label}"
        return wanted.name or name, [
            UserRequirement(structs.replace(each, url=each.url or urls.get(each.name, "")), origin)
            for each in required
            if self._task.target.matches(each.marker)
        ]

    def _urls_in_sources(self, project: ProjectFolder) -> dict[str, str]:
        """Return the URLs that `tool.uv.sources` gives for dependencies, by name."""
        if self._needs.is_for_pip:
            return {}
        sources = sources_of_project(project, {})
        return {each.name: each.url for each in sources if self._task.target.matches(each.marker)}


def _project_in(tree: Path, subdirectory: str) -> ProjectFolder:
    """Return a project that can read no file outside of its checkout. Raises DpipError."""
    # A path may have a null byte, or be a loop of links.
    with suppress(ValueError, RuntimeError):
        folder = (tree / subdirectory).resolve()
        if folder.is_relative_to(tree) and folder.is_dir():
            return ProjectFolder(folder, ProjectFiles(inside=tree), top=tree)
    raise RepositoryUnusable(f"it has no folder {subdirectory!r}")
