"""The reader of projects: requirements files, pyproject.toml, setuptools' files and scripts.

Whatever is read is added to one `Inputs`. `dpip resolve` and `dpip pack` leave local folders to the
resolver, which may build them. Commands that never run a project's code (`dpip prefetch`, mirrors)
use `resolver/without_builds.py`, which puts the dependencies of such folders in their place.
"""

from __future__ import annotations

import os
from pathlib import Path, PurePath
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.http.urls import path_of
from dpip.resolver.formats import pyproject, requirements_txt
from dpip.resolver.formats.lock_summary import is_lock
from dpip.resolver.formats.pyproject import PROJECT_FILE
from dpip.resolver.formats.requirements_txt import Inputs
from dpip.resolver.formats.toml_document import BadProject, script_metadata
from dpip.resolver.locations import file_url, fragment
from dpip.resolver.names import normalize
from dpip.resolver.project.settings import apply_settings
from dpip.resolver.project.setuptools_files import DynamicProject, read_setuptools
from dpip.resolver.project.sources import local_source, located, sources_of_project
from dpip.resolver.project.workspace import ProjectFolder
from dpip.resolver.search.facts import PackageSource, Requirement
from dpip.resolver.search.request import (
    ALL,
    FormatControl,
    ReleaseControl,
    ResolveRequest,
    UserRequirement,
)
from dpip.resolver.search.sources import for_extras, sources_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from dpip.resolver.markers.environment import Target
    from dpip.resolver.project.files import ProjectFiles

PROJECT_FILES = (PROJECT_FILE, "setup.py", "setup.cfg")


def is_project(path: str | Path) -> bool:
    """Return whether a file describes a project, by its name."""
    return PurePath(path).name in PROJECT_FILES


def is_script(path: str | Path) -> bool:
    """Return whether a file is a script, by its name."""
    return PurePath(path).suffix in {".py", ".pyw"} and not is_project(path)


class ProjectReader:
    """Adds requirements and files to `inputs`. Call `finish` at the end.

    Relative paths in requirements files start at `directory`. `environ` has the values of
    variables. The methods raise UsageError with file and line; with `keep_going`, those of lines
    in requirements files are added to `inputs.problems` instead, and the other lines are read.
    """

    def __init__(
        self,
        files: ProjectFiles,
        directory: Path,
        environ: Mapping[str, str],
        *,
        keep_going: bool = False,
    ) -> None:
        self.inputs = Inputs()
        self.files = files
        self._directory = directory.absolute()
        self._environ = environ
        self._keep_going = keep_going
        self._projects: dict[tuple[Path, str], _Used] = {}
        self._configured: set[tuple[Path, str]] = set()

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
        """Add a file in pip's format. If it requires the project here, its settings apply."""
        if is_lock(name := PurePath(location).name) or name == "Pipfile":
            raise UsageError(
                f"dpip cannot take requirements from {location}",
                hint="export them with the tool that wrote the file",
            )
        before = len(self.inputs.requirements)
        requirements_txt.read(
            location,
            self.files.includes(),
            working_directory=str(self._directory),
            environ=self._environ,
            constraints=constraints,
            into=self.inputs,
            is_there=os.path.exists,
            keep_going=self._keep_going,
        )
        for given in self.inputs.requirements[before:]:
            if folder := folder_of(given.requirement.url):
                project = ProjectFolder(folder, self.files)
                if project.root.folder == ProjectFolder(self._directory, self.files).root.folder:
                    self._use(project).extras.update(given.requirement.extras)

    def add_project(
        self, path: str, extras: Collection[str] | None = (), *, may_build: bool = True
    ) -> None:
        """Add the dependencies of a project, given by one of its files. `extras` of None: all.

        If pyproject.toml does not list them, then with `may_build` the resolver finds them out.
        """
        self.files.text(path)
        project = ProjectFolder(Path(path).parent, self.files)
        used = self._use(project)
        if may_build and not _is_static(project):
            extras = _listed_extras(project, path) if extras is None else extras
            wanted = Requirement(
                "", "", tuple(sorted(map(normalize, extras))), url=file_url(project.folder)
            )
            given = UserRequirement(wanted, f"{path}, dependencies", only_dependencies=True)
            self.inputs.requirements.append(given)
            used.extras.update(wanted.extras)
            return
        name, parts = dependencies_of(project)
        known = [extra for extra in parts if extra]
        extras = known if extras is None else [*map(normalize, extras)]
        if unknown := set(extras).difference(known):
            hint = f"its extras: {', '.join(known) or 'none'}"
            raise BadProject(f"{path} has no extra {min(unknown)!r}", hint=hint)
        found, included = pyproject.with_extras(parts, extras, name)
        used.extras |= included
        used.requirements += found
        self._limit_python(path, project.document.get(str, "project", "requires-python"))

    def add_group(self, path: str, name: str) -> None:
        """Add a dependency group of a pyproject.toml."""
        self.files.text(path)
        project = ProjectFolder(Path(path).parent, self.files)
        found, included = pyproject.group(project.document, name)
        used = self._use(project)
        used.groups |= included
        used.requirements += found

    def add_script(self, path: str) -> None:
        """Add the requirements in the inline metadata of a script."""
        document = script_metadata(self.files.text(path), path)
        used = self._use(ProjectFolder(Path(path).parent, self.files, script=document))
        used.requirements += pyproject.listed(document, "dependencies")
        self._limit_python(path, document.get(str, "requires-python"))

    def _limit_python(self, path: str, requires_python: str) -> None:
        if requires_python:
            self.inputs.requires_python[path] = requires_python

    def _use(self, project: ProjectFolder) -> _Used:
        """Return what is used of a project. Its settings apply from now on."""
        script = project.document.name if project.is_script else ""
        if (project.root.folder, script) not in self._configured:
            self._configured.add((project.root.folder, script))
            inputs = self.inputs
            lists = inputs.constraints, inputs.overrides, inputs.build_constraints
            lengths = list(map(len, lists))
            apply_settings(project, inputs, self._environ)
            for listed, start in zip(lists, lengths, strict=True):
                listed[start:] = (self._located(each, project.root, ()) for each in listed[start:])
        return self._projects.setdefault((project.folder, script), _Used(project))

    def finish(self) -> Inputs:
        """Return all that was read, with the sources for the extras and groups that are used."""
        inputs = self.inputs
        for used in self._projects.values():
            project = used.project
            found = sources_of_project(project, self._environ, used.groups)
            sources = self._followed(for_extras(found, used.extras))
            names = {each.requirement.name for each in used.requirements}
            if project.name in names and not sources_of(project.name, sources):
                # A group that names the project itself does not mean a package of an index.
                own = PackageSource(project.name, project.document.origin(("project", "name")))
                own = replace(own, only_dependencies=project.is_virtual)
                sources.append(local_source(own, project.folder, "."))
            inputs.sources += sources
            inputs.requirements += (
                self._located(each, project, sources) for each in used.requirements
            )
        self._projects.clear()
        return inputs

    def add_dependencies(self, folder: Path, extras: Collection[str]) -> None:
        """Add the dependencies of a project that is required, with their sources. No build runs."""
        project, inputs = ProjectFolder(folder, self.files), self.inputs
        inputs.excluded.append(project.name)
        name, parts = dependencies_of(project)
        inputs.excluded.append(name)
        found, included = pyproject.with_extras(parts, extras, name)
        own = self._followed(for_extras(sources_of_project(project, self._environ), included))
        sources = [source for each in found for source in sources_of(each.requirement.name, own)]
        inputs.sources += (each for each in sources if each not in inputs.sources)
        inputs.requirements += (self._located(each, project, sources) for each in found)

    def _located(
        self, given: UserRequirement, project: ProjectFolder, sources: Iterable[PackageSource]
    ) -> UserRequirement:
        """Return a requirement of a project with its real URL, or with none beside a source."""
        wanted = given.requirement
        if not wanted.url:
            return given
        if any(not each.marker for each in sources_of(wanted.name, sources)):
            return replace(given, requirement=replace(wanted, url=""))
        real = located(
            PackageSource(wanted.name, "", url=wanted.url), project.folder, self._environ
        )
        return replace(given, requirement=replace(wanted, url=real.url), written=real.written)

    def _followed(self, sources: Iterable[PackageSource]) -> list[PackageSource]:
        ignored = self.inputs.no_sources
        return [] if ALL in ignored else [each for each in sources if each.name not in ignored]


class _Used:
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
    has_setup = any((project.folder / name).exists() for name in PROJECT_FILES[1:])
    return pyproject.is_static(project.document) or not (is_package or has_setup)


def _listed_extras(project: ProjectFolder, path: str) -> list[str]:
    """Return the extras of a project whose dependencies need a build. Raises DynamicProject."""
    document = project.document
    is_dynamic = "optional-dependencies" in document.get(list, "project", "dynamic")
    if is_dynamic or document.find("project") is None:
        raise DynamicProject(f"{path} does not list its extras", hint="name them with --extra")
    return list(document.get(dict, "project", "optional-dependencies"))


def dependencies_of(project: ProjectFolder) -> tuple[str, dict[str, list[UserRequirement]]]:
    """Return a project's name, and its requirements by extra, without a build.

    Raises DynamicProject, and UsageError for an invalid file.
    """
    if _is_static(project):
        return project.name, pyproject.dependencies(project.document)
    return read_setuptools(project)


def folder_of(url: str) -> Path | None:
    """Return the folder at a URL, or None if it is something else."""
    if not url.startswith("file:"):
        return None
    path = path_of(url) / fragment(url).get("subdirectory", "")
    return path if os.path.isdir(path) else None  # noqa: PTH112 - this raises nothing


def to_request(inputs: Inputs, target: Target) -> ResolveRequest:
    """Return the request for one environment."""

    def kept(given: Iterable[UserRequirement]) -> tuple[UserRequirement, ...]:
        return tuple(each for each in given if each.requirement.name not in inputs.excluded)

    # An override that never applies removes a dependency.
    removed = (
        UserRequirement(Requirement(name, marker="python_version < '0'"), "--exclude")
        for name in dict.fromkeys(inputs.excluded)
    )
    return ResolveRequest(
        kept(inputs.requirements),
        target,
        constraints=kept(inputs.constraints),
        overrides=(*kept(inputs.overrides), *removed),
        sources=tuple(inputs.sources),
        resolution=inputs.resolution,
        releases=ReleaseControl(frozenset(inputs.all_releases), frozenset(inputs.only_final)),
        exclude_newer=inputs.exclude_newer,
        exclude_newer_packages=inputs.exclude_newer_packages,
        formats=FormatControl(frozenset(inputs.no_binary), frozenset(inputs.only_binary)),
        prefer_binary=inputs.prefer_binary,
        require_hashes=inputs.require_hashes,
    )
