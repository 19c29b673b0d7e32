"""Reads which releases a lock file or a requirements file pins, and from which indexes."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from packaging.version import InvalidVersion, Version

from dpip import projects
from dpip.base.errors import UsageError
from dpip.base.http.connection_settings import Identity
from dpip.base.http.urls import filename_in, index_root, is_on_web, path_of
from dpip.base.pip.config import connection_settings, install_settings
from dpip.base.pip.indexes import is_public_index
from dpip.base.secrets.url_secrets import bare_url
from dpip.base.units import short_list, shortened
from dpip.client.node.own_urls import own_urls
from dpip.features.prefetch.reading.indexes import with_indexes
from dpip.features.prefetch.reading.needs import Needs
from dpip.features.watch.answers import LockedRelease, OtherIndex
from dpip.features.watch.limits import oldest_python, uploaded_before
from dpip.features.watch.logins import index_logins
from dpip.projects.declared import annotated_as_indirect, declared_for
from dpip.projects.files import ProjectFiles
from dpip.projects.keys import RELEASE_AGE
from dpip.projects.lookup import tool_of
from dpip.projects.pip_settings import read_pip_settings
from dpip.projects.reader import is_project
from dpip.projects.without_builds import read_everything
from dpip.resolver.inputs import sources_of
from dpip.simple.filenames import release_of
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import UNVERIFIED
from dpip.tools import TOOLS

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.own_urls import OwnUrls
    from dpip.features.watch.logins import IndexLogins
    from dpip.projects.inputs import ProjectInputs
    from dpip.projects.model import Indexes
    from dpip.projects.project import UserProject
    from dpip.settings import Settings


_SUFFIXES = frozenset({"", ".txt", ".in", ".yml", ".yaml"})
"""The suffixes of files that are surely meant to have requirements."""


class WatchedLock(NamedTuple):
    """What a file pins."""

    releases: list[LockedRelease]
    logins: dict[str, str]
    """The URLs with credentials of the file's indexes, by their roots."""
    indirect: set[str]
    """The names of the packages that the project is known to need only through others."""
    omissions: list[str]
    """A phrase for each part of the file that names no release to check."""
    has_unread_lines: bool
    """Whether one of the omissions is an error, which may hide pins."""


class _Pin(NamedTuple):
    name: str
    version: str
    hashes: Iterable[str]
    """Each as `sha256:…`."""
    indexes: Sequence[str]
    """The URLs of its indexes, as they are written; "" is PyPI."""
    other_places: Sequence[str] = ()
    """Pages of --find-links, and hosts of files."""
    is_local: bool = False
    """Whether it comes from a path or a URL."""


class _Contents(NamedTuple):
    """The pins in a file. The other fields are those of `WatchedLock`."""

    pins: list[_Pin]
    indirect: set[str]
    omissions: list[str]
    has_unread_lines: bool


def read_locked(
    path: Path, files: ProjectFiles, settings: Settings, *, is_named: bool
) -> WatchedLock:
    """Return what a file pins, for all environments. Raises UsageError.

    Variables are expanded only if the file `is_named` by the user: a clone could name any secret.
    """
    is_for_pip = tool_of(path).reads_pip_settings
    of_pip = install_settings("", os.environ) if is_for_pip else ()
    project = projects.read(path, files, pip=read_pip_settings(of_pip, ProjectFiles(), os.environ))
    needs = with_indexes(Needs(), project)
    if project.lock is None:
        contents = _read_requirements(project, needs.indexes)
    else:
        contents = _read_lock(project, needs.indexes)
    if any(setting.key == RELEASE_AGE for setting in project.settings.findings):
        contents.omissions.append(f"whether newer releases are old enough for {RELEASE_AGE}")

    own, connection = own_urls(settings), connection_settings() if is_for_pip else None
    urls = {url for pin in contents.pins for url in pin.indexes}
    usual = {url for url in urls if _is_default_index(url, own)}
    # The node's own index has the names of a team's private one.
    private = {url for url in urls if (at := own.find(url)) and at.path.rstrip("/") == "/private"}
    other_urls = urls - usual - private
    logins = index_logins(project, needs, other_urls, settings, is_named=is_named)
    others = {url: _other_index(url, connection, logins) for url in other_urls}
    python = oldest_python(project)
    releases = []
    for pin in contents.pins:
        indexes = {url: others[url] for url in pin.indexes if url in others}
        unknown = [*(url for url, index in indexes.items() if index is None), *pin.other_places]
        sha256s = (digest for digest in pin.hashes if digest.startswith("sha256:"))
        release = LockedRelease(
            pin.name,
            pin.version,
            tuple(digest.removeprefix("sha256:") for digest in sha256s),
            python,
            uploaded_before(project, pin.name),
            indexes=tuple(dict.fromkeys(filter(None, indexes.values()))),
            is_on_default_index=not usual.isdisjoint(pin.indexes),
            searches_all=project.lock is not None or needs.indexes.strategy != "first-index",
            unknown_place=_shown(unknown[0]) if unknown else None,
            is_local=pin.is_local,
        )
        releases.append(release)
    return WatchedLock(
        releases, logins.urls, contents.indirect, contents.omissions, contents.has_unread_lines
    )


def _read_requirements(project: UserProject, indexes: Indexes) -> _Contents:
    """Return the pins of a file that is no lock file. Raises UsageError."""
    path = project.path
    # Unlike `project.requirements`, this keeps the URLs of archives.
    read = read_everything(path, project.files, None, with_archives=True, pip=project.pip)
    parts = [inputs for inputs, _ in read]
    pins = [pin for inputs in parts for pin in _requirement_pins(inputs, project, indexes)]
    errors = [line for inputs in parts for line in inputs.problems if line not in inputs.dynamic]
    if errors and not pins:
        is_usual = path.suffix.lower() in _SUFFIXES or is_project(path)
        raise UsageError(errors[0]) if is_usual else unknown_kind(path)
    pinned = {pin.name for pin in pins}
    required = {given.requirement.name for inputs in parts for given in inputs.requirements}
    constrained = {given.requirement.name for inputs in parts for given in inputs.constraints}
    indirect = constrained - required
    for text in project.files.texts.values():
        indirect |= annotated_as_indirect(text)
    return _Contents(pins, indirect, _omissions(parts, required - pinned), bool(errors))


def _read_lock(project: UserProject, indexes: Indexes) -> _Contents:
    """Return the pins of a lock file. Raises UsageError."""
    assert project.lock is not None
    pins, packages = list(_lock_pins(project, indexes)), project.lock.packages
    if not (pins or project.files.text(project.path).strip()):
        raise UsageError(f"{project.path} is empty", hint="lock the project again")
    omissions = []
    if from_git := sorted({package.name for package in packages if package.repository}):
        omissions.append(f"{short_list(from_git)} (from git)")
    unknown = sorted({package.name for package in packages if not (package.version or package.url)})
    if unknown:
        omissions.append(f"{short_list(unknown)} (no version)")
    direct = {dependency.name for dependency in declared_for(project.path)}
    # A lock file without its project does not tell.
    indirect = {pin.name for pin in pins} - direct if direct else set()
    return _Contents(pins, indirect, omissions, bool(unknown))


def unknown_kind(path: Path) -> UsageError:
    """Return the error for a file that dpip cannot read pins from."""
    names = ", ".join(tool.lock_name for tool in TOOLS if tool.lock_format)
    return UsageError(
        f"{path} is neither a valid requirements file nor a lock file with a name that dpip knows",
        hint=f"dpip knows {names}; export another kind as requirements, and pipe that to `-r -`",
    )


def _is_default_index(url: str, own: OwnUrls) -> bool:
    if not (url and index_root(url)):
        return not url
    return is_public_index(url) or bool((found := own.find(url)) and found.is_default_index)


def _other_index(
    url: str, connection: ConnectionSettings | None, logins: IndexLogins
) -> OtherIndex | None:
    """Return the index at a URL; None if it is a folder, or has a variable outside its login."""
    if not (root := index_root(url)) or "$" in root:
        return None
    is_checked = connection is None or Identity.of(None, connection, root).verify_tls
    key = root if is_checked else root + UNVERIFIED
    return OtherIndex(key, logins.has_login(root), logins.why_not_asked.get(root))


def _shown(url: str) -> str:
    try:
        return bare_url(url)
    except ValueError:
        return "an invalid URL"


def _lock_pins(project: UserProject, indexes: Indexes) -> Iterator[_Pin]:
    assert project.lock is not None
    # An index with a variable may be any, and the lock's reader cannot name it.
    unnamed = [
        index.url
        for index in indexes.asked
        if indexes.is_for_locked or index.is_default or "$" in index.url or _is_pypi(index.url)
    ]
    linked = _linked_releases(project) if indexes.is_for_locked else set()
    for package in (*project.lock.packages, *project.lock.others):
        if not package.version or (package.url and not package.archive):
            continue  # A repository or a folder may be a fork, and is no release.
        pin = _Pin(package.name, package.version, package.hashes, [package.index])
        if package.archive or _is_linked(pin, linked):
            yield pin._replace(indexes=(), is_local=True)
        elif not package.index:
            places = _link_pages(project, indexes) if indexes.is_for_locked else []
            if all(map(_is_pypi, unnamed)):
                urls = (file.url for file in package.files if is_on_web(file.url))
                places += (url for url in urls if not DigestPath.of(url))
            yield pin._replace(indexes=unnamed or [""], other_places=places)
        elif package.index in indexes.link_pages:
            yield pin._replace(indexes=(), other_places=[package.index])
        elif is_on_web(package.index):
            yield pin
        else:
            yield pin._replace(indexes=(), is_local=True)


def _requirement_pins(
    inputs: ProjectInputs, project: UserProject, indexes: Indexes
) -> Iterator[_Pin]:
    """Yield each pin that an install may take. A constraint may be for an indirect dependency."""
    linked, pages = _linked_releases(project), _link_pages(project, indexes)
    asked = [index.url for index in indexes.asked]
    archives = [*inputs.local_wheels, *(source.url for source in inputs.sources)]
    for given in (*inputs.requirements, *inputs.constraints, *inputs.overrides):
        wanted = given.requirement
        sources = sources_of(wanted.name, inputs.sources)
        archives.append(wanted.url)
        is_replaced = wanted.name in inputs.excluded and wanted.name not in inputs.linked
        if wanted.url or is_replaced or any(source.url for source in sources):
            continue
        if version := _version_in(wanted.specifier):
            of_sources = [source.index for source in sources]
            urls = of_sources or indexes.rule.indexes_for(wanted.name, asked)
            pin = _Pin(wanted.name, version, given.hashes, urls, () if sources else pages)
            is_local = inputs.no_index or _is_linked(pin, linked)
            yield pin._replace(indexes=(), is_local=True) if is_local else pin
    for archive in filter(None, archives):
        filename = filename_in(archive) if is_on_web(archive) else Path(archive).name
        if release := release_of(filename):
            yield _Pin(release[0], str(release[1]), (), (), is_local=True)


def _omissions(parts: Sequence[ProjectInputs], without_pin: set[str]) -> list[str]:
    """Return what some requirements have besides pins, each thing once."""
    unpinned = sorted(without_pin - {""})
    lines = [line for inputs in parts for line in (*inputs.problems, *inputs.not_on_index)]
    from_git = (requirement for inputs in parts for requirement in inputs.repositories)
    lines += (f"{requirement.name or 'a line'} is from git" for requirement in from_git)
    omissions = [f"{short_list(unpinned)} (not pinned)"] if unpinned else []
    return [*omissions, *shortened(list(dict.fromkeys(lines)), limit=3)]


def _version_in(specifier: str) -> str | None:
    """Return the one version that a specifier pins, if it does."""
    pinned = re.search(r"(?:^|,)\s*===?\s*([^\s,*]+)\s*(?:,|$)", specifier)
    return pinned[1] if pinned else None


def _is_pypi(url: str) -> bool:
    return not url or bool(index_root(url) and is_public_index(url))


def _link_pages(project: UserProject, indexes: Indexes) -> list[str]:
    flat = (index.url for index in indexes.declared if index.is_flat and not index.is_explicit)
    return [*flat, *filter(is_on_web, project.settings.find_links)]


def _linked_releases(project: UserProject) -> set[tuple[str, Version] | None]:
    """Return the releases that have files in the folders of --find-links."""
    releases: set[tuple[str, Version] | None] = set()
    for link in project.settings.find_links:
        with suppress(OSError, ValueError):
            folder = path_of(link) if link.startswith("file:") else Path(link)
            releases.update(release_of(file.name) for file in folder.iterdir())
    return releases


def _is_linked(pin: _Pin, linked: Collection[tuple[str, Version] | None]) -> bool:
    with suppress(InvalidVersion):
        return (pin.name, Version(pin.version)) in linked
    return False
