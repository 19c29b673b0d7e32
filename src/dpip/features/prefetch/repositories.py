"""Plans and fetches git dependencies, so that `planner.py` sees only indexes and archives.

A pinned commit is stored as one archive (`client/git/archives.py`). Its project is then read like a
local one, without running its code. What its build requires is added to the task, and so are its
dependencies unless a lock file lists them already.
"""

from __future__ import annotations

import tempfile
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.git import RepositoryUnusable
from dpip.base.git_sources import PUBLIC_FORGES, GitSource, sources_in
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import index_root
from dpip.client.command.command_files import read_text
from dpip.client.git.archives import add_archive, check_out, create_repository, make_archive
from dpip.client.git.from_node import MAX_ARCHIVES, NodeRepositories
from dpip.features.prefetch.build_needs import BUILD_FILES, build_needs
from dpip.features.prefetch.excluded import request_without
from dpip.resolver import UserRequirement
from dpip.resolver.inputs import (
    PROJECT_FILE,
    DynamicProject,
    ProjectFolder,
    dependencies_of,
    sources_of_project,
)
from dpip.resolver.project_files import ProjectFiles
from dpip.resolver.search.facts import CandidateFile
from dpip.resolver.without_builds import not_fetched
from dpip.store.archives.content_store import opened
from dpip.store.archives.repositories import archives_of_commit
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from dpip.client.node_link import NodeLink
    from dpip.features.prefetch.planner import Plan, Planner
    from dpip.features.prefetch.projects import InstallTask
    from dpip.features.prefetch.stored_packages import SnapshotFiles
    from dpip.resolver.search.facts import Requirement
    from dpip.settings import Settings

MAX_REQUIRED = 200
"""Git requirements of one project, with those that its repositories have in turn."""


class Repositories(ExitStack):
    """Temporary checkouts of stored commits.

    With a `link` to the node, it fetches missing ones. Without one, it looks where the node would:
    among the archives of the home, and then among the files of its `snapshots`.
    """

    def __init__(
        self,
        settings: Settings,
        link: NodeLink | None = None,
        snapshots: SnapshotFiles | None = None,
    ) -> None:
        super().__init__()
        self._settings = settings
        self._snapshots = snapshots
        self._node = NodeRepositories(settings.home, link) if link else None
        self._checkouts: dict[str, tuple[CandidateFile, Path] | str] = {}

    def plan(self, planner: Planner, task: InstallTask) -> Plan:
        """Return the plan for a task, with the archives of its git dependencies."""
        reader = _GitNeeds(self, task)
        plan = planner.plan(reader.read())
        plan.files |= reader.archives
        return plan

    def checkout(self, source: GitSource) -> tuple[CandidateFile, Path]:
        """Return the archive of a commit, and a folder with its files. Raises DpipError."""
        if not source.location:
            raise RepositoryUnusable("dpip fetches only plain https, http, ssh and git URLs")
        if not source.commit:
            raise RepositoryUnusable(
                "it is not pinned to a commit by the full id of 40 digits; write that id after the"
                " URL, as in URL@COMMIT, or lock the project"
            )
        if source.project not in self._checkouts:
            try:
                node = self._node
                file, repository = self._fetched(source, node) if node else self._stored(source)
                tree = self._new_folder() / "tree"
                check_out(repository, source.commit, tree)
                self._checkouts[source.project] = file, tree
            except DpipError as error:
                self._checkouts[source.project] = error.message
        if isinstance(result := self._checkouts[source.project], str):
            raise RepositoryUnusable(result)
        return result

    def _stored(self, source: GitSource) -> tuple[CandidateFile, Path]:
        """Return the first valid archive of a commit in the home, and a repository made from it."""
        listed = self._snapshots.files_of(source.project) if self._snapshots else ()
        with Databases(self._settings.home) as databases:
            catalog = databases.catalog
            files = archives_of_commit(catalog, source.project)
            files += [
                (x.filename, x.sha256) for x in listed if x.sha256 and catalog.archive(x.sha256)
            ]
        problem: DpipError = RepositoryUnusable(f"its commit {source.commit} is not stored")
        for filename, sha256 in list(dict.fromkeys(files))[:MAX_ARCHIVES]:
            try:
                return _candidate(filename, sha256), self._unpacked(sha256, source.commit)
            except DpipError as error:
                problem = error
        raise problem

    def _fetched(self, source: GitSource, node: NodeRepositories) -> tuple[CandidateFile, Path]:
        """Return the same from the node, which is given the commit if it lacks it."""
        with node.temporary_folder() as folder:
            archive = folder / "archive.zip"
            try:
                stored = node.find_valid(source)
            except RepositoryUnusable:
                if self._settings.offline:
                    raise
                hosts = PublicHosts((*PUBLIC_FORGES, *self._settings.public_hosts))
                is_public = make_archive(
                    source,
                    archive,
                    may_be_public=hosts.lists(source.url),
                    max_bytes=self._settings.max_file_size,
                )
                stored = node.store(source, archive, is_public=is_public)
            else:
                # It may be only on the team's server, even if it has been unpacked before.
                with archive.open("wb") as file:
                    node.download(stored, file)
        return _candidate(stored.filename, stored.sha256), node.unpacked([stored])

    def _new_folder(self) -> Path:
        temporary = tempfile.TemporaryDirectory(prefix="dpip-git-", ignore_cleanup_errors=True)
        return Path(self.enter_context(temporary)).resolve()

    def _unpacked(self, sha256: str, commit: str) -> Path:
        create_repository(repository := self._new_folder() / "repository.git")
        with (
            opened(self._settings.home) as archives,
            (archives.files.find(sha256) or archives.open(sha256)).open() as archive,
        ):
            add_archive(repository, archive, commit)
        return repository


def _candidate(filename: str, sha256: str) -> CandidateFile:
    """Return a stored archive as a file of a plan. It is found by its hash, not by this URL."""
    return CandidateFile(filename, f"http://node.invalid/{filename}", "sdist", sha256)


class _GitNeeds:
    """Replaces the git dependencies of one task by what they need, and collects `archives`."""

    def __init__(self, repositories: Repositories, task: InstallTask) -> None:
        self._repositories = repositories
        self._task = task
        self._needs = replace(
            task.needs,
            locked=[package for package in task.needs.locked if not package.repository],
            requests=list(task.needs.requests),
            problems=list(task.needs.problems),
            doubts=list(task.needs.doubts),
        )
        self.archives: set[CandidateFile] = set()

    def read(self) -> InstallTask:
        """Return the task without git dependencies. Errors become its problems."""
        for package in self._task.needs.locked:
            if locked := package.repository:
                source = self._with_credentials(GitSource(locked.url, locked.commit))
                self._add_project(package.name, source, locked.subdirectory)
        if self._needs.repositories:
            self._add_requirements()
        return replace(self._task, needs=self._needs)

    def _with_credentials(self, source: GitSource) -> GitSource:
        """Return a locked source with the credentials that uv leaves in pyproject.toml."""
        for named in sources_in(read_text(self._task.project.folder / PROJECT_FILE)):
            if named.plain_url == source.url:
                return source._replace(url=named.url)
        return source

    def _add_project(self, name: str, source: GitSource, subdirectory: str) -> ProjectFolder | None:
        """Add the archive of a package, and the requirements of its build; None after an error."""
        needs = self._needs
        try:
            archive, tree = self._repositories.checkout(source)
            project = _project_in(tree, subdirectory)
            paths = filter(Path.exists, (project.folder / each for each in BUILD_FILES))
            build = build_needs({path.name: project.files.text(path) for path in paths}, name)
        except (DpipError, OSError) as error:
            reason = error.message if isinstance(error, DpipError) else error
            needs.problems.append(f"{name}: the git repository {source.plain_url}: {reason}")
            return None
        self.archives.add(archive)
        # The last request has to remain that of the project.
        needs.requests.insert(0, (needs.build_request(build.requires, self._task.target),))
        needs.doubts += filter(None, [build.doubt])
        return project

    def _add_requirements(self) -> None:
        """Follow the git requirements of a project without a lock file."""
        needs = self._needs
        waiting = list(dict.fromkeys(needs.repositories))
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
        alternatives = needs.requests.pop()
        if any(each.hashes for each in alternatives[0].requirements):
            added = []  # A file with hashes has to list all dependencies itself.
        extended = (
            structs.replace(x, requirements=(*x.requirements, *added)) for x in alternatives
        )
        needs.requests.append(tuple(request_without(x, not_from_index - {""}) for x in extended))

    def _follow(self, wanted: Requirement) -> tuple[str, list[UserRequirement]]:
        """Add the project of a requirement; return its name if known, and its dependencies."""
        source = GitSource.of_requirement(wanted.url)
        label = wanted.name or source.name
        subdirectory = dict(parse_qsl(wanted.url.partition("#")[2])).get("subdirectory", "")
        if label in self._needs.excluded:
            return wanted.name, []
        if (project := self._add_project(label, source, subdirectory)) is None:
            return wanted.name, []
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
