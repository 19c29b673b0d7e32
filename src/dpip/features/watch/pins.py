"""Reads the pins of a lock file or a requirements file, each with its possible sources.

A *pin* names one exact release. It is *linked* if a folder of --find-links has a file of it.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from packaging.version import InvalidVersion, Version

from dpip.base.errors import UsageError
from dpip.base.http.urls import filename_in, index_root, is_on_web, path_of
from dpip.base.pip.indexes import is_public_index
from dpip.base.units import short_list, shortened
from dpip.projects.declared import annotated_as_indirect, declared_for
from dpip.projects.reader import is_project
from dpip.projects.without_builds import read_everything
from dpip.resolver.inputs import sources_of
from dpip.simple.filenames import release_of
from dpip.store.catalog.digest_paths import DigestPath
from dpip.tools import TOOLS

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from dpip.projects.inputs import ProjectInputs
    from dpip.projects.model import Indexes
    from dpip.projects.project import UserProject


_SUFFIXES = frozenset({"", ".txt", ".in", ".yml", ".yaml"})
"""The suffixes of files that are surely meant to have requirements."""
_EXACT_VERSION = re.compile(r"(?:^|,)\s*===?\s*([^\s,*]+)\s*(?:,|$)")
"""The clause of a specifier that pins one version, such as `==1.0`, but not `==1.*`."""


class FilePin(NamedTuple):
    """A release as a file pins it."""

    name: str
    version: str
    hashes: Iterable[str] = ()
    """The allowed hashes, each as `sha256:…`."""
    indexes: Sequence[str] = ()
    """The URLs of its indexes, as they are written; "" is PyPI."""
    other_places: Sequence[str] = ()
    """Further sources, which are no indexes: pages of --find-links, and hosts of files."""
    is_local: bool = False
    """Whether the release comes from a path or a URL, and so from no index."""


class FileContents(NamedTuple):
    """The pins in a file, and what it has besides."""

    pins: list[FilePin]
    indirect: set[str]
    """The names of the packages that the project is known to need only through others."""
    omissions: list[str]
    """A phrase for each part of the file that names no release to check."""
    has_unread_lines: bool
    """Whether one of the omissions is an error, which may hide pins."""


def read_pins(project: UserProject, indexes: Indexes) -> FileContents:
    """Return the pins of a project's file, for all environments. Raises UsageError."""
    if project.lock is None:
        return _read_requirements(project, indexes)
    return _read_lock(project, indexes)


def unknown_kind(path: Path) -> UsageError:
    """Return the error for a file that dpip cannot read pins from."""
    names = ", ".join(tool.lock_name for tool in TOOLS if tool.lock_format)
    return UsageError(
        f"{path} is neither a valid requirements file nor a lock file with a name that dpip knows",
        hint=f"dpip knows {names}; export another kind as requirements, and pipe that to `-r -`",
    )


def _read_lock(project: UserProject, indexes: Indexes) -> FileContents:
    """Return the pins of a lock file. Raises UsageError."""
    assert project.lock is not None
    pins = list(_lock_pins(project, indexes))
    if not (pins or project.files.text(project.path).strip()):
        raise UsageError(f"{project.path} is empty", hint="lock the project again")
    packages = project.lock.packages
    from_git = {package.name for package in packages if package.repository}
    without_version = {package.name for package in packages if not (package.version or package.url)}
    omissions = []
    if from_git:
        omissions.append(f"{short_list(sorted(from_git))} (from git)")
    if without_version:
        omissions.append(f"{short_list(sorted(without_version))} (no version)")
    direct = {dependency.name for dependency in declared_for(project.path)}
    indirect: set[str] = set()
    if direct:  # Without the requirements of its project, no package is known to be indirect.
        indirect = {pin.name for pin in pins} - direct
    return FileContents(pins, indirect, omissions, has_unread_lines=bool(without_version))


def _lock_pins(project: UserProject, indexes: Indexes) -> Iterator[FilePin]:
    """Yield a pin for each release in a lock file."""
    assert project.lock is not None
    default_indexes = _default_indexes(indexes)
    # `is_for_locked`: the tool searches all its sources for a locked package, as pdm does.
    linked = _linked_releases(project) if indexes.is_for_locked else set()
    link_pages = _link_pages(project, indexes) if indexes.is_for_locked else []
    for package in (*project.lock.packages, *project.lock.others):
        if not package.version or (package.url and not package.archive):
            continue  # A repository or a folder may be a fork, and is no release.
        pin = FilePin(package.name, package.version, package.hashes)
        if package.archive or _is_linked(pin, linked):
            yield pin._replace(is_local=True)
        elif not package.index:
            other_places = list(link_pages)
            if all(map(_is_pypi, default_indexes)):
                # A file whose URL is not like those of PyPI shows that there is another source.
                urls = (file.url for file in package.files if is_on_web(file.url))
                other_places += (url for url in urls if not DigestPath.of(url))
            yield pin._replace(indexes=default_indexes, other_places=other_places)
        elif package.index in indexes.link_pages:
            yield pin._replace(other_places=[package.index])
        elif is_on_web(package.index):
            yield pin._replace(indexes=[package.index])
        else:
            yield pin._replace(is_local=True)


def _default_indexes(indexes: Indexes) -> list[str]:
    """Return the URLs of the indexes that a package may come from if its lock file names none."""
    urls = []
    for index in indexes.asked:
        # A package of Pipfile.lock has no `index` if its source is a variable, so this may be it.
        has_variable = "$" in index.url
        if indexes.is_for_locked or index.is_default or has_variable or _is_pypi(index.url):
            urls.append(index.url)
    return urls or [""]  # "" is PyPI.


def _is_pypi(url: str) -> bool:
    return not url or bool(index_root(url) and is_public_index(url))


def _read_requirements(project: UserProject, indexes: Indexes) -> FileContents:
    """Return the pins of a file that is no lock file. Raises UsageError."""
    path = project.path
    # Unlike `project.requirements`, this keeps the URLs of archives.
    everything = read_everything(path, project.files, None, with_archives=True, pip=project.pip)
    # The project as a whole, and then each of its extras and groups.
    parts = [inputs for inputs, _ in everything]
    pins, errors = [], []
    required, constrained = set[str](), set[str]()
    for inputs in parts:
        pins += [*_requirement_pins(inputs, project, indexes), *_archive_pins(inputs)]
        errors += [problem for problem in inputs.problems if problem not in inputs.dynamic]
        required.update(given.requirement.name for given in inputs.requirements)
        constrained.update(given.requirement.name for given in inputs.constraints)
    if errors and not pins:
        if path.suffix.lower() in _SUFFIXES or is_project(path):
            raise UsageError(errors[0])
        raise unknown_kind(path)
    indirect = constrained - required
    for text in project.files.texts.values():
        indirect |= annotated_as_indirect(text)
    # "" is the name of a requirement that is only a path or a URL.
    unpinned = required - {pin.name for pin in pins} - {""}
    return FileContents(pins, indirect, _omissions(parts, unpinned), has_unread_lines=bool(errors))


def _requirement_pins(
    inputs: ProjectInputs, project: UserProject, indexes: Indexes
) -> Iterator[FilePin]:
    """Yield each exact version that an install may take, also from constraints and overrides."""
    linked, link_pages = _linked_releases(project), _link_pages(project, indexes)
    asked_urls = [index.url for index in indexes.asked]
    for given in (*inputs.requirements, *inputs.constraints, *inputs.overrides):
        wanted = given.requirement
        sources = sources_of(wanted.name, inputs.sources)
        has_url = wanted.url or any(source.url for source in sources)
        # `excluded` has the names that are taken from no index, such as those of local projects.
        # It also has those with a wheel in --find-links (`linked`), whose pins do count.
        is_excluded = wanted.name in inputs.excluded and wanted.name not in inputs.linked
        exact = _EXACT_VERSION.search(wanted.specifier)
        if has_url or is_excluded or exact is None:
            continue
        pin = FilePin(wanted.name, exact[1], given.hashes)
        if sources:
            pin = pin._replace(indexes=[source.index for source in sources])
        else:
            urls = indexes.rule.indexes_for(wanted.name, asked_urls)
            pin = pin._replace(indexes=urls, other_places=link_pages)
        if inputs.no_index or _is_linked(pin, linked):
            pin = pin._replace(indexes=(), is_local=True)
        yield pin


def _archive_pins(inputs: ProjectInputs) -> Iterator[FilePin]:
    """Yield the release of each archive that is required by its path or its URL."""
    requirements = (*inputs.requirements, *inputs.constraints, *inputs.overrides)
    locations = [
        *inputs.local_wheels,
        *(source.url for source in inputs.sources),
        *(given.requirement.url for given in requirements),
    ]
    for location in filter(None, locations):
        filename = filename_in(location) if is_on_web(location) else Path(location).name
        if release := release_of(filename):
            name, version = release
            yield FilePin(name, str(version), is_local=True)


def _omissions(parts: Sequence[ProjectInputs], unpinned: set[str]) -> list[str]:
    """Return a phrase for each thing that some requirements have besides pins."""
    phrases = [phrase for inputs in parts for phrase in (*inputs.problems, *inputs.not_on_index)]
    for inputs in parts:
        phrases += (f"{wanted.name or 'a line'} is from git" for wanted in inputs.repositories)
    omissions = [f"{short_list(sorted(unpinned))} (not pinned)"] if unpinned else []
    return [*omissions, *shortened(list(dict.fromkeys(phrases)), limit=3)]


def _link_pages(project: UserProject, indexes: Indexes) -> list[str]:
    """Return the URLs of the pages of --find-links, and of the indexes that are such pages."""
    flat = (index.url for index in indexes.declared if index.is_flat and not index.is_explicit)
    return [*flat, *filter(is_on_web, project.settings.find_links)]


def _linked_releases(project: UserProject) -> set[tuple[str, Version]]:
    """Return the releases that have files in the folders of --find-links."""
    releases: set[tuple[str, Version]] = set()
    for link in project.settings.find_links:
        with suppress(OSError, ValueError):
            folder = path_of(link) if link.startswith("file:") else Path(link)
            for file in folder.iterdir():
                if release := release_of(file.name):
                    releases.add(release)
    return releases


def _is_linked(pin: FilePin, linked: Collection[tuple[str, Version]]) -> bool:
    """Return whether a pin is among the releases of `_linked_releases`."""
    with suppress(InvalidVersion):
        return (pin.name, Version(pin.version)) in linked
    return False
