"""The reader of projects: requirements files, pyproject.toml, setuptools' files and scripts.

Whatever is read is added to one `ProjectInputs`. `dpip resolve` and `dpip pack` leave local folders
to the resolver, which may build them. Commands that never run a project's code (`dpip prefetch`,
mirrors) use `without_builds.py`, which puts the dependencies of such folders in their place.

A project contributes three things, at different times:

* Its *settings*, such as indexes and constraints, apply as soon as it is first named (`_use`).
  They are those of the root of its workspace, and apply once for all members.
* Its *sources* say where packages come from, and may hold for one extra or group only. So they wait
  for `finish`, when all of `--extra` and `--group` are known.
* Its *requirements* wait with them, because a source replaces the URL in a requirement.

docs/reference/project-files.md says which files and keys are obeyed.
"""

from __future__ import annotations

import os
import re
from pathlib import Path, PurePath
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.http.urls import is_on_web, path_of
from dpip.base.secrets.url_secrets import bare_url
from dpip.projects.inputs import ProjectInputs
from dpip.projects.settings import OuterSettings, apply_settings
from dpip.projects.setuptools_files import read_setuptools
from dpip.projects.sources import sources_of_project
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.formats import pyproject, requirements_txt
from dpip.resolver.formats.pyproject import PROJECT_FILE, local_source, located
from dpip.resolver.formats.requirements_txt import RequirementsReader
from dpip.resolver.formats.toml_document import BadProject, TomlDocument, script_metadata
from dpip.resolver.locations import file_url, project_folder
from dpip.resolver.names import normalize
from dpip.resolver.places import RequirementPlace
from dpip.resolver.search.facts import PackageSource, Requirement
from dpip.resolver.search.request import (
    ALL,
    FormatControl,
    ReleaseControl,
    ResolveRequest,
    UserRequirement,
)
from dpip.resolver.search.sources import for_extras, sources_of
from dpip.tools import is_lock
from dpip.tools.pipenv import PIPENV

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from dpip.projects.files import ProjectFiles
    from dpip.resolver.markers.environment import Target

SETUPTOOLS_FILES = ("setup.py", "setup.cfg")
PROJECT_FILES = (PROJECT_FILE, *SETUPTOOLS_FILES)


def is_project(path: str | Path) -> bool:
    """Return whether a file describes a project, by its name."""
    return PurePath(path).name in PROJECT_FILES


class ProjectReader:
    """Adds requirements and files to `inputs`. Call `finish` at the end.

    The methods raise UsageError with file and line. With `keep_going`, errors in lines of
    requirements files go to `inputs.problems` instead. Relative paths in those files start at
    `directory`. uv's settings are read as by `uv pip compile`, or else (`for_uv_pip=False`) as by
    `uv sync`. Those outside of projects count only with `outer`.
    """

    def __init__(
        self,
        files: ProjectFiles,
        directory: Path,
        environ: Mapping[str, str],
        *,
        keep_going: bool = False,
        for_uv_pip: bool = True,
        outer: OuterSettings | None = None,
    ) -> None:
        self.inputs = ProjectInputs()
        self.files = files
        self._directory = directory.absolute()
        self._environ = environ
        self._keep_going = keep_going
        self._for_uv_pip = for_uv_pip
        self._outer = outer
        self._projects: dict[tuple[Path, str], _UsedParts] = {}
        """The projects in use, by folder and script name. Each script is a project of its own."""
        self._configured: list[tuple[Path, str]] = []
        """The roots of workspaces, and the scripts, whose settings have been applied."""

    @property
    def roots(self) -> list[Path]:
        """The pyproject.toml of each project whose settings apply."""
        return [folder / PROJECT_FILE for folder, script in self._configured if not script]

    def add_requirement(
        self, text: str, *, editable: bool = False, origin: str = "the command line"
    ) -> None:
        """Add a requirement that is in no file. The settings of a project's folder apply."""
        given = requirements_txt.parse_requirement(
            text, origin=origin, working_directory=str(self._directory), editable=editable
        )
        self.inputs.requirements.append(given)
        if folder := folder_of(given.requirement.url):
            self._use(ProjectFolder(folder, self.files)).extras.update(given.requirement.extras)

    def add_requirements_file(self, location: str, *, constraints: bool = False) -> None:
        """Add a file in pip's format. If it requires the project here, its settings apply.

        `location` is a path or a URL. A lock file is refused. `constraints` is for a file of `-c`.
        """
        name = PurePath(location).name
        # Read as requirements, these would fail with an error about the syntax of some line.
        if is_lock(name) or name == PIPENV.project_file:
            raise UsageError(
                f"dpip cannot take requirements from {location}",
                hint="export them with the tool that wrote the file",
            )
        before = len(self.inputs.requirements)
        text_of, directory = self.files.includes(), str(self._directory)
        RequirementsReader(
            text_of, directory, self._environ, self.inputs, os.path.exists, self._keep_going
        ).read(location, constraints=constraints)
        for given in self.inputs.requirements[before:]:
            folder = folder_of(given.requirement.url)
            if folder is None:
                continue
            # With `-e .` the file stands for the project that the user works on. A folder such as
            # `../library` is only a dependency, and must not choose the indexes of this resolve.
            project = ProjectFolder(folder, self.files)
            if project.root.folder == ProjectFolder(self._directory, self.files).root.folder:
                self._use(project).extras.update(given.requirement.extras)

    def add_project(
        self, path: str, extras: Collection[str] | None = (), *, may_build: bool = True
    ) -> None:
        """Add the dependencies of a project, given by its pyproject.toml, setup.cfg or setup.py.

        `extras` of None means all. With `may_build`, the resolver may build the project if
        pyproject.toml does not list its dependencies.
        """
        self._check_readable(path)
        project = ProjectFolder(Path(path).parent, self.files)
        used = self._use(project)
        if may_build and not _is_static(project):
            # Only its build backend knows the dependencies. So the folder becomes a requirement,
            # without a name as yet, and is itself left out of the output.
            all_extras = extras is None
            if extras is None:
                # The build may show more.
                extras = project.document.get(dict, "project", "optional-dependencies")
            wanted = Requirement(
                "", "", tuple(sorted(map(normalize, extras))), url=file_url(project.folder)
            )
            given = UserRequirement(
                wanted, RequirementPlace(path), only_dependencies=True, all_extras=all_extras
            )
            self.inputs.requirements.append(given)
            used.extras.update(wanted.extras)
            return
        name, parts = dependencies_of(project)
        has_only_members = project.member_folders and project.document.find("project") is None
        if may_build and has_only_members:
            # For `uv lock` and `uv sync`, such a root stands for all its members.
            for member in project.members.values():
                given = UserRequirement(Requirement(member.name), RequirementPlace(path))
                used.requirements.append(given)
        known = [extra for extra in parts if extra]  # "" has the plain dependencies.
        extras = known if extras is None else [*map(normalize, extras)]
        if unknown := set(extras).difference(known):
            hint = f"its extras: {', '.join(known) or 'none'}"
            raise BadProject(f"{path} has no extra {min(unknown)!r}", hint=hint)
        # An extra may include others, as `all = ["app[web]"]` does. Their sources apply too.
        requirements, included = pyproject.with_extras(parts, extras, name)
        used.extras |= included
        used.requirements += requirements
        self._limit_python(path, project.document.get(str, "project", "requires-python"))

    def add_group(self, path: str, name: str) -> None:
        """Add a dependency group of a pyproject.toml."""
        self._check_readable(path)
        project = ProjectFolder(Path(path).parent, self.files)
        requirements, included = pyproject.group(project.document, name)
        used = self._use(project)
        used.groups |= included
        used.requirements += requirements

    def add_script(self, path: str, *, needs_metadata: bool = True) -> None:
        """Add the requirements in the inline metadata of a script."""
        text, path = self.files.text(path), bare_url(path)
        # A block that is not closed must be an error, or its requirements would be lost.
        has_metadata = re.search(r"(?m)^# /// script\s*$(?!\s# ///\s*$)", text)
        if needs_metadata or has_metadata:
            document = script_metadata(text, path)
        else:
            document = TomlDocument("", path)
        used = self._use(ProjectFolder(Path(path).parent, self.files, script=document))
        used.requirements += pyproject.listed(document, "dependencies")
        self._limit_python(path, document.get(str, "requires-python"))

    def _check_readable(self, path: str) -> None:
        """Raise UsageError for a missing file, which `ProjectFolder` takes for an empty one."""
        if is_on_web(path):
            raise UsageError(f"cannot read {path}: a project must be on this machine")
        if path.startswith("file:"):
            raise UsageError(f"cannot read {path}: name a project by its path, not by a URL")
        self.files.text(path)

    def _limit_python(self, path: str, requires_python: str) -> None:
        if requires_python:
            self.inputs.requires_python[path] = requires_python

    def _use(self, project: ProjectFolder) -> _UsedParts:
        """Return what is used of a project. Its settings apply from now on."""
        script = project.document.name if project.is_script else ""
        if (project.root.folder, script) not in self._configured:
            self._configured.append((project.root.folder, script))
            self._apply_settings(project)
        return self._projects.setdefault((project.folder, script), _UsedParts(project))

    def _apply_settings(self, project: ProjectFolder) -> None:
        """Add the settings of a project's workspace to `inputs`."""
        inputs = self.inputs
        lists = inputs.constraints, inputs.overrides, inputs.build_constraints
        lengths_before = list(map(len, lists))
        apply_settings(
            project, inputs, self._environ, for_uv_pip=self._for_uv_pip, outer=self._outer
        )
        # The constraints and overrides that this has added may have relative paths. These start at
        # the root, whose file has them, and not at the member that was named.
        for listed, start in zip(lists, lengths_before, strict=True):
            listed[start:] = (self._located(given, project.root, ()) for given in listed[start:])

    def finish(self) -> ProjectInputs:
        """Return all that was read, with the sources for the extras and groups that are used."""
        inputs = self.inputs
        if self._outer is not None and not self._configured:
            without_project = TomlDocument("", "the command line")
            self._apply_settings(ProjectFolder(self._directory, self.files, script=without_project))
        for used in self._projects.values():
            project = used.project
            project_sources = sources_of_project(project, self._environ, used.groups)
            sources = self._unless_ignored(for_extras(project_sources, used.extras))
            names = {given.requirement.name for given in used.requirements}
            if project.name in names and not sources_of(project.name, sources):
                # A group that names the project itself does not mean a package of an index.
                own = PackageSource(project.name, project.document.origin(("project", "name")))
                own = replace(own, only_dependencies=project.is_virtual)
                sources.append(local_source(own, project.folder, "."))
            inputs.sources += sources
            inputs.requirements += (
                self._located(given, project, sources) for given in used.requirements
            )
        self._projects.clear()
        if self._for_uv_pip:
            self._warn_of_overridden_sources()
        return inputs

    def _warn_of_overridden_sources(self) -> None:
        """Warn where dpip keeps a source. uv would look for a private name on the other indexes."""
        for override in self.inputs.overrides:
            name = override.requirement.name
            if not override.requirement.url and sources_of(name, self.inputs.sources):
                self.inputs.warnings.append(
                    f"{override.origin}: {name} still comes from its source; for `uv pip compile`,"
                    " this override cancels the source"
                )

    def add_dependencies(self, folder: Path, extras: Collection[str]) -> str | None:
        """Add the dependencies of a project that is required, with their sources. No build runs.

        Returns the normalized name of the project; None if only a build can tell it.
        """
        project, inputs = ProjectFolder(folder, self.files), self.inputs
        # No index may be asked for a local project. Its name is excluded before the next step,
        # which fails if the dependencies need a build; and again after it, because setup.cfg or
        # setup.py may be the only file that has the name.
        inputs.excluded.append(project.name)
        name, parts = dependencies_of(project)
        inputs.excluded.append(name)
        requirements, included = pyproject.with_extras(parts, extras, name)
        own = self._unless_ignored(for_extras(sources_of_project(project, self._environ), included))
        # The sources of a required folder apply to its own requirements only.
        sources: list[PackageSource] = []
        for given in requirements:
            sources += sources_of(given.requirement.name, own)
        inputs.sources += (source for source in sources if source not in inputs.sources)
        inputs.requirements += (self._located(given, project, sources) for given in requirements)
        return name or None

    def _located(
        self, given: UserRequirement, project: ProjectFolder, sources: Iterable[PackageSource]
    ) -> UserRequirement:
        """Return a requirement of a project with its real URL, or with none beside a source."""
        wanted = given.requirement
        if not wanted.url:
            return given
        # A source comes before the URL in a requirement. But one with a marker leaves environments
        # in which the URL is still needed.
        if any(not source.marker for source in sources_of(wanted.name, sources)):
            return replace(given, requirement=replace(wanted, url=""))
        # The URL may be a relative path, or have variables such as `${PROJECT_ROOT}`.
        real = located(
            PackageSource(wanted.name, "", url=wanted.url), project.folder, self._environ
        )
        return replace(given, requirement=replace(wanted, url=real.url), written=real.written)

    def _unless_ignored(self, sources: Iterable[PackageSource]) -> list[PackageSource]:
        """Return the sources that --no-sources and uv's `no-sources-package` leave."""
        ignored = self.inputs.no_sources
        if ALL in ignored:
            return []
        return [source for source in sources if source.name not in ignored]


class _UsedParts:
    """The parts of a project that were asked for."""

    def __init__(self, project: ProjectFolder) -> None:
        self.project = project
        self.extras: set[str] = set()
        self.groups: set[str] = set()
        self.requirements: list[UserRequirement] = []


def _is_static(project: ProjectFolder) -> bool:
    """Return whether pyproject.toml has all dependencies. It may have only groups or settings."""
    find = project.document.find
    is_package = find("project") or find("build-system") or find("tool", "poetry")
    has_setup = any((project.folder / name).exists() for name in SETUPTOOLS_FILES)
    # The root of a workspace, or a file with only `[dependency-groups]`, has nothing to build.
    has_nothing_to_build = not (is_package or has_setup)
    return pyproject.is_static(project.document) or has_nothing_to_build


def dependencies_of(project: ProjectFolder) -> tuple[str, dict[str, list[UserRequirement]]]:
    """Return a project's name, and its requirements by extra, without a build.

    Raises DynamicProject, and UsageError for an invalid file.
    """
    if _is_static(project):
        return project.name, pyproject.dependencies(project.document)
    return read_setuptools(project)


def folder_of(url: str) -> Path | None:
    """Return the folder at a URL, or None if it is something else. Raises UnsafePath."""
    if not url.startswith("file:"):
        return None
    path = project_folder(path_of(url), url)
    return path if os.path.isdir(path) else None  # noqa: PTH112 - this raises nothing


def to_request(inputs: ProjectInputs, target: Target) -> ResolveRequest:
    """Return the request for one environment."""
    request = ResolveRequest(
        tuple(inputs.requirements),
        target,
        constraints=tuple(inputs.constraints),
        overrides=tuple(inputs.overrides),
        sources=tuple(inputs.sources),
        resolution=inputs.resolution,
        releases=ReleaseControl(frozenset(inputs.all_releases), frozenset(inputs.only_final)),
        exclude_newer=inputs.exclude_newer,
        exclude_newer_packages=inputs.exclude_newer_packages,
        formats=FormatControl(frozenset(inputs.no_binary), frozenset(inputs.only_binary)),
        prefer_binary=inputs.prefer_binary,
        ignore_requires_python=inputs.ignore_requires_python,
        require_hashes=inputs.require_hashes,
    )
    return request_without(request, inputs.excluded)


def request_without(request: ResolveRequest, names: Collection[str]) -> ResolveRequest:
    """Return a request whose solution lacks some packages, whoever requires them."""

    def kept(listed: Iterable[UserRequirement]) -> tuple[UserRequirement, ...]:
        return tuple(given for given in listed if given.requirement.name not in names)

    # An override replaces all requirements on its project, and this marker is never true.
    never = (Requirement(name, marker="python_version < '0'") for name in sorted(set(names)))
    exclusions = (UserRequirement(requirement, "--exclude") for requirement in never)
    return replace(
        request,
        requirements=kept(request.requirements),
        constraints=kept(request.constraints),
        overrides=(*kept(request.overrides), *exclusions),
    )
