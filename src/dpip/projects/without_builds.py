"""Reads what a project needs from indexes, for commands that never run its code.

What lies in the project is not asked of an index: a local folder or wheel is replaced by its
dependencies, and its name is excluded. No URL is opened: an archive on the web stays among the
requirements if the caller wants it, and git repositories are listed apart. Variables may be
secrets, so they are not expanded.

Such commands also find here `read_lock` and its types, for the lock files of other tools.
"""

from __future__ import annotations

__lazy_modules__ = [
    "dpip.resolver.metadata.isolated_build",
    "dpip.resolver.metadata.local_archives",
]

import os
import re
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace
from packaging.specifiers import SpecifierSet

from dpip.base.errors import DpipError, UsageError
from dpip.base.files import toml
from dpip.base.http.urls import path_of
from dpip.base.secrets.url_secrets import without_password
from dpip.projects.files import ProjectFiles, repository_of
from dpip.projects.pip_settings import with_pip_settings
from dpip.projects.reader import (
    PROJECT_FILES,
    ProjectReader,
    dependencies_of,
    folder_of,
    is_project,
)
from dpip.projects.setuptools_files import DynamicProject
from dpip.projects.uv import is_script
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.formats import pyproject, requirements_txt
from dpip.resolver.formats.lock_parser import LockedPackage, LockedRepository
from dpip.resolver.formats.read_locks import Lock
from dpip.resolver.formats.read_locks import read as read_lock
from dpip.resolver.locations import file_url, is_web_url
from dpip.resolver.markers import algebra, wheel_tags
from dpip.resolver.metadata import records
from dpip.resolver.metadata.isolated_build import BuildSystem
from dpip.resolver.metadata.local_archives import wheel_metadata
from dpip.resolver.search.facts import PackageSource
from dpip.resolver.search.request import UserRequirement
from dpip.resolver.search.sources import sources_of
from dpip.simple.archive_metadata import read_source
from dpip.simple.filenames import release_of
from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from dpip.projects.inputs import ProjectInputs
    from dpip.resolver.formats.lock_parts import Parts
    from dpip.resolver.markers.environment import Target

__all__ = [
    "Lock",
    "LockedPackage",
    "LockedRepository",
    "archive_build_requires",
    "build_requires",
    "not_fetched",
    "read_everything",
    "read_lock",
    "working_directory",
]

MAX_PARTS = 200
"""If a project has more extras and groups than this, they are not also read one by one."""
MAX_WHEELS = 10_000
"""The most files that are looked at in a folder of --find-links."""
HOOK_REQUIRES = {
    "hatchling": ("editables",),
    "mesonpy": ("ninja", "patchelf; sys_platform == 'linux'"),
    "scikit_build_core": ("cmake", "ninja"),
    "setuptools": ("wheel",),
}
"""What the hooks of build backends may require, besides `[build-system] requires`."""


def read_everything(
    path: Path,
    files: ProjectFiles,
    target: Target | None,
    *,
    with_archives: bool = False,
    pip: ProjectInputs | None = None,
    chosen: Parts | None = None,
) -> list[tuple[ProjectInputs, list[Path]]]:
    """Return what a file requires of indexes, and the local projects that an install builds.

    The first element has all extras and groups of a project. If there are any, the second has none
    of them, and one for each follows, because they may exclude each other. Errors of single lines
    are in `ProjectInputs.problems`; others raise UsageError.

    Args:
        path: A requirements file, a script, or a project file such as pyproject.toml.
        target: The Python and the platform to install for; None for all environments.
        with_archives: Whether requirements on the URLs of archives are kept, and those on git
            repositories are put into `ProjectInputs.repositories`.
        pip: The result of `read_pip_settings`, if it is pip that installs the file.
        chosen: The extras and groups of a project, if the only element is to have just these.
    """
    parts: list[tuple[list[str], list[str]]] = [([], [])]
    if chosen is not None:
        parts = [(sorted(chosen.extras), sorted(chosen.groups))]
    elif is_project(path):
        project = ProjectFolder(path.parent, files)
        _, by_extra = dependencies_of(project)
        extras = [extra for extra in by_extra if extra]
        groups = pyproject.group_names(project.document)
        if extras or groups:
            parts.insert(0, (extras, groups))
        parts += [([extra], []) for extra in extras]
        parts += [([], [group]) for group in groups]
        parts = parts if len(parts) <= MAX_PARTS else parts[:2]
    directory = working_directory(path)
    for_uv_pip = not (is_project(path) or is_script(path))
    results = []
    for extras, groups in parts:
        reader = ProjectReader(files, directory, {}, keep_going=True, for_uv_pip=for_uv_pip)
        if is_project(path):
            reader.add_project(str(path), extras, may_build=False)
        elif is_script(path):
            reader.add_script(str(path))
        else:
            reader.add_requirements_file(str(path))
        for group in groups:
            reader.add_group(str(path.with_name(pyproject.PROJECT_FILE)), group)
        inputs = reader.finish()
        if pip is not None:
            inputs = reader.inputs = with_pip_settings(inputs, pip)
        local = _LocalPackages(reader, directory, target, with_archives=with_archives)
        results.append((inputs, local.replace()))
    return results


def working_directory(path: Path) -> Path:
    """Return the absolute folder from which a file is installed.

    That is usually its own, or the one above requirements/. But the paths in a requirements file
    start at the working directory, so they show which is meant: `.[docs]` in docs/requirements.txt
    is the project above.
    """
    usual = own = path.absolute().parent
    if own.name.lower() == "requirements":
        usual = own.parent
    if path.suffix.lower() not in {".txt", ".in"} or _has_valid_paths(path, usual):
        return usual
    real = usual.resolve()
    top = repository_of(real, real.parent)
    for folder in (own, *real.parents):
        if folder.resolve().is_relative_to(top) and _has_valid_paths(path, folder):
            return folder
    return usual


def _has_valid_paths(path: Path, directory: Path) -> bool:
    """Return whether all local requirements of a file can be installed from a folder."""
    text_of = ProjectFiles().includes()
    reader = requirements_txt.RequirementsReader(text_of, str(directory), {}, keep_going=True)
    try:
        urls = [given.requirement.url for given in reader.read(str(path)).requirements]
        for url in urls:
            if folder := folder_of(url):
                if not _has_project(folder):
                    return False
            elif url.startswith("file:") and not path_of(url).is_file():
                return False
    except (UsageError, OSError, ValueError):
        return False
    return True


def _has_project(folder: Path) -> bool:
    return any(os.path.lexists(folder / name) for name in PROJECT_FILES)


def not_fetched(url: str, *, is_git: bool = False) -> str:
    """Return why a package at a URL that is no archive on the web is left out."""
    if is_git or url.startswith("git+"):
        return f"{without_password(url)} is a git repository, and not from an index"
    return f"{without_password(url)} is not from an index"


def build_requires(text: str, where: str) -> tuple[UserRequirement, ...]:
    """Return what building a project requires, as far as its pyproject.toml tells.

    Raises BadMetadata and InvalidRequirement.
    """
    try:
        system = BuildSystem.of(toml.parse(text), where)
    except ValueError as error:
        raise UsageError(f"{where} is not valid TOML: {error}") from None
    backend = re.split(r"[.:]", system.backend)[0]
    lines = (*system.requires, *HOOK_REQUIRES.get(backend, ()))
    parsed = (
        requirements_txt.parse_requirement(line, working_directory=".", origin=where)
        for line in lines
    )
    return tuple(given for given in parsed if not given.requirement.url)


def archive_build_requires(path: Path, filename: str) -> tuple[UserRequirement, ...]:
    """Return what building the source archive at `path` requires. Raises DpipError."""
    content = read_source(path, (pyproject.PROJECT_FILE,)).get(pyproject.PROJECT_FILE, b"")
    return build_requires(content.decode("utf-8", "replace"), filename)


def _without_unknown_index(source: PackageSource) -> PackageSource:
    if "${" in source.index.rpartition("@")[2]:
        return replace(source, index="", problem="the URL of its index has a variable")
    return source


class _LocalPackages:
    """Takes the requirements that are not for an index out of what a reader has found."""

    def __init__(
        self, reader: ProjectReader, directory: Path, target: Target | None, *, with_archives: bool
    ) -> None:
        self.with_archives = with_archives
        self.reader, self.inputs, self.target = reader, reader.inputs, target
        self.seen: set[tuple[str, tuple[str, ...]]] = set()
        self.folders: dict[Path, None] = {}
        self.urls: dict[str, str] = {}
        """The URLs of the local projects, wheels and repositories found so far, by name."""
        # As in pip, a folder is looked for beside the file first. The reader has done that.
        named = map(Path, self.inputs.find_links)
        places = [path if path.is_dir() else directory / path for path in named]
        self.wheels = [
            wheel for place in places for wheel in islice(place.glob("*.whl"), MAX_WHEELS)
        ]

    def replace(self) -> list[Path]:
        """Leave only the requirements for indexes, and return the folders of local projects."""
        inputs = self.inputs
        inputs.sources = list(map(_without_unknown_index, inputs.sources))
        for_resolver = []
        # To follow a local package adds its dependencies to this list.
        for given in inputs.requirements:
            wanted = given.requirement
            if not self._applies(wanted.marker):
                if wanted.url:
                    inputs.for_other_targets.append(wanted)
                else:
                    for_resolver.append(given)
                continue
            source = self._source_of(given)
            if source is None and (source := self._linked_wheel(given)) is not None:
                inputs.linked.append(wanted.name)
            if source is None:
                for_resolver.append(given)
            elif source.problem:
                inputs.not_on_index.append(f"{source.origin}: {wanted.name}: {source.problem}")
            elif self._is_for_resolver(source.url):
                for_resolver.append(given)
            else:
                self._take_out(given, source)
        inputs.requirements = for_resolver
        self._remove_other_urls()
        return list(self.folders)

    def _remove_other_urls(self) -> None:
        """Remove the sources, overrides and constraints whose URLs the resolver must not open."""
        inputs = self.inputs
        left_out = [
            source
            for source in inputs.sources
            if source.problem or not self._is_for_resolver(source.url)
        ]
        direct = [source.name for source in left_out if self._applies(source.marker)]
        inputs.excluded = sorted({*inputs.excluded, *direct} - {""})
        inputs.sources = [source for source in inputs.sources if source not in left_out]
        for listed in (inputs.overrides, inputs.constraints):
            for given in list(listed):
                if self._is_for_resolver(given.requirement.url):
                    continue
                listed.remove(given)
                limit = given.requirement
                if self._applies(limit.marker) and limit.name not in inputs.excluded:
                    inputs.limits_by_url.append(limit)

    def _is_for_resolver(self, url: str) -> bool:
        """Return whether a package is on an index (it has no URL), or in a wanted archive."""
        return not url or (self.with_archives and is_web_url(url))

    def _applies(self, marker: str) -> bool:
        return self.target is None or self.target.matches(marker)

    def _take_out(self, given: UserRequirement, source: PackageSource) -> None:
        """Keep the name of a package from the indexes, and put its dependencies in its place."""
        wanted, inputs = given.requirement, self.inputs
        inputs.excluded.append(wanted.name)
        if self.target is None and source.marker:
            # The other environments would need the index, where it may be a stranger's.
            inputs.not_on_index.append(
                f"{source.origin}: {wanted.name} is left out for all environments, although it is"
                f" from elsewhere only if {source.marker}"
            )
        if (source.url, wanted.extras) in self.seen:
            return
        self.seen.add((source.url, wanted.extras))
        try:
            self._follow(source.url, source.written or source.url, given)
        except DpipError as error:
            inputs.problems.append(error.message)
            if isinstance(error, DynamicProject):
                inputs.dynamic.append(error.message)

    def _source_of(self, given: UserRequirement) -> PackageSource | None:
        """Return the source that a requirement or a setting names for a package, if any."""
        name, inputs = given.requirement.name, self.inputs
        for entry in (*inputs.overrides, *inputs.constraints):
            limit = entry.requirement
            if limit.url and limit.name == name and self._applies(limit.marker):
                return PackageSource(
                    name, str(entry.origin), limit.url, written=entry.written, marker=limit.marker
                )
        if given.requirement.url:
            return PackageSource(
                name, str(given.origin), given.requirement.url, written=given.written
            )
        for source in sources_of(name, inputs.sources):
            if self._applies(source.marker):
                return source
        if name in self.urls:
            return PackageSource(name, str(given.origin), self.urls[name])
        return None

    def _follow(self, url: str, written: str, given: UserRequirement) -> None:
        if folder := folder_of(url):
            if not _has_project(folder):
                raise UsageError(f"{given.origin}: {written} has no pyproject.toml or setup.py")
            self.folders[folder] = None
            self._remember(self.reader.add_dependencies(folder, given.requirement.extras), url)
        elif url.startswith("file:") and wheel_name(path_of(url).name) and path_of(url).is_file():
            self._add_wheel(path_of(url), given)
        elif self.with_archives and url.startswith("git+"):
            self.inputs.repositories.append(replace(given.requirement, url=url))
            self._remember(given.requirement.name, url)
        else:
            self.inputs.not_on_index.append(not_fetched(written, is_git=url.startswith("git+")))

    def _remember(self, name: str | None, url: str) -> None:
        """Let a name stand for a package at a URL, also where its extras were asked for earlier."""
        if not name or name in self.urls:
            return
        self.urls[name] = url
        named = [given for given in self.inputs.requirements if given.requirement.name == name]
        self.inputs.requirements += [given for given in named if given.requirement.extras]

    def _linked_wheel(self, given: UserRequirement) -> PackageSource | None:
        """Return the newest fitting wheel in --find-links, for the platforms that have any."""
        wanted = given.requirement
        fitting = [
            (release[1], wheel)
            for wheel in self.wheels
            if (release := release_of(wheel.name, wanted.name))
            and SpecifierSet(wanted.specifier).contains(release[1], prereleases=True)
            and (self.target is None or self.target.rank(wheel.name) is not None)
        ]
        if not fitting:
            return None
        names = filter(None, (wheel_name(wheel.name) for _, wheel in fitting))
        marker = algebra.text(algebra.any_of(map(wheel_tags.platforms, names)))
        return PackageSource(
            wanted.name, str(given.origin), file_url(max(fitting)[1]), marker=marker
        )

    def _add_wheel(self, path: Path, given: UserRequirement) -> None:
        record = records.from_text(wheel_metadata(path, path.name), path.name)
        self.inputs.excluded.append(record.name)
        self.inputs.local_wheels.append(str(path))
        # Another requirement on a name in --find-links may want another of its wheels.
        if record.name not in self.inputs.linked:
            self._remember(record.name, file_url(path))
        for dependency in record.requires:
            meanings = {
                algebra.given_extra(algebra.from_text(dependency.marker), extra)
                for extra in ("", *given.requirement.extras)
            }
            self.inputs.requirements += [
                UserRequirement(replace(dependency, marker=marker), given.origin)
                for marker in sorted(map(algebra.text, filter(algebra.is_possible, meanings)))
            ]
