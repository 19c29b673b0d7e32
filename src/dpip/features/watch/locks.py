"""Finds a project's lock files, and reads which releases those and requirements files pin."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from packaging.version import InvalidVersion, Version

from dpip import projects
from dpip.base.errors import UsageError
from dpip.base.files.text import text_of
from dpip.base.files.upwards import upwards
from dpip.base.http.connection_settings import Identity
from dpip.base.http.credentials import Login
from dpip.base.http.urls import filename_in, index_root, is_on_web, path_of, split_credentials
from dpip.base.pip.config import connection_settings, install_settings
from dpip.base.pip.indexes import is_public_index
from dpip.base.secrets.url_secrets import bare_url, expand_variables
from dpip.base.units import short_list, shortened
from dpip.client.node.own_urls import own_urls
from dpip.features.prefetch.reading.indexes import with_indexes
from dpip.features.prefetch.reading.needs import Needs
from dpip.features.prefetch.reading.search import find
from dpip.features.watch.answers import LockedRelease
from dpip.projects.files import ProjectFiles
from dpip.projects.indexes import credentials_in_variables
from dpip.projects.lookup import tool_of
from dpip.projects.pip_settings import read_pip_settings
from dpip.projects.without_builds import read_everything
from dpip.resolver.inputs import sources_of
from dpip.simple.filenames import release_of
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import UNVERIFIED
from dpip.tools import TOOLS, is_lock
from dpip.tools.files import PROJECT_FILE

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.own_urls import OwnUrls
    from dpip.projects.inputs import ProjectInputs
    from dpip.projects.model import Indexes
    from dpip.projects.project import UserProject
    from dpip.settings import Settings


_REQUIREMENTS = "requirements.txt"


class WatchedLock(NamedTuple):
    """What a file pins, and the URLs with credentials of its indexes, by their roots."""

    releases: list[LockedRelease]
    logins: dict[str, str]
    omissions: list[str]
    """A phrase for each part of the file that names no release to check."""
    has_unread_lines: bool
    """Whether one of those is an error, which may hide pins."""


class _Pin(NamedTuple):
    name: str
    version: str
    hashes: Iterable[str]
    """Each as `sha256:…`."""
    indexes: Sequence[str]
    """As they are written; "" is PyPI."""
    other_places: Sequence[str] = ()
    """Pages of --find-links, and hosts of files."""
    is_local: bool = False
    """Whether it comes from a path or a URL."""


def nearest_locks(folder: Path) -> list[Path]:
    """Return the lock files of the project in or above a folder, else its requirements files.

    Raises UsageError if it has neither.
    """
    names = (*(tool.lock_name for tool in TOOLS if tool.lock_format), PROJECT_FILE, _REQUIREMENTS)
    if marker := next(filter(os.path.isfile, upwards(folder, *names)), None):
        files = [Path(os.path.relpath(marker.with_name(name), folder)) for name in names]
        # For a member of a workspace, this finds the lock file at the root.
        paths = [project.path for project in find(filter(os.path.isfile, files)).projects]
        locks = [path for path in paths if is_lock(path.name)]
        if locks:
            return locks
        if plain := [path for path in paths if path.name == _REQUIREMENTS]:
            beside = sorted(plain[0].parent.glob("requirements[-_]*.txt"))
            return plain + [path for path in beside if "==" in text_of(path)]
    raise UsageError(
        f"found no lock file and no {_REQUIREMENTS} for {marker.parent if marker else folder}",
        hint="lock the project, or name a file with -r; `pip freeze` writes one for an environment",
    )


def read_locked(path: Path, files: ProjectFiles, settings: Settings) -> WatchedLock:
    """Return what a file pins, for all environments. Raises UsageError."""
    is_for_pip = tool_of(path).reads_pip_settings
    of_pip = install_settings("", os.environ) if is_for_pip else ()
    project = projects.read(path, files, pip=read_pip_settings(of_pip, ProjectFiles(), os.environ))
    needs = with_indexes(Needs(), project)
    omissions: list[str] = []
    errors: list[str] = []
    pins: list[_Pin] = []
    if project.lock is None:
        # Unlike `project.requirements`, this keeps the URLs of archives.
        read = read_everything(path, files, None, with_archives=True, pip=project.pip)
        parts = [inputs for inputs, _ in read]
        for inputs in parts:
            pins += _requirement_pins(inputs, project, needs.indexes)
            errors += (line for line in inputs.problems if line not in inputs.dynamic)
        if not pins:
            message = errors[0] if errors else f"{path} pins no release"
            raise UsageError(message, hint="" if errors else "lock it, and name the lock file")
        omissions = _omissions(parts, {pin.name for pin in pins})
    else:
        pins = list(_lock_pins(project, needs.indexes))
        if from_git := sorted({row.name for row in project.lock.packages if row.repository}):
            omissions = [f"{short_list(from_git)} (from git)"]
        if unknown := sorted(
            {row.name for row in project.lock.packages if not (row.version or row.url)}
        ):
            errors = [f"{short_list(unknown)} (no version)"]
            omissions += errors
    if not (pins or files.text(path).strip()):
        raise UsageError(f"{path} is empty", hint="lock the project again")

    own, connection = own_urls(settings), connection_settings() if is_for_pip else None
    urls = {url for pin in pins for url in pin.indexes}
    usual = {url for url in urls if _is_default_index(url, own)}
    # The node's own index has the names of a team's private one.
    private = {url for url in urls if (at := own.find(url)) and at.path.rstrip("/") == "/private"}
    keys = {url: _key(url, connection) for url in urls - usual - private}
    python = next(iter(project.python.oldest_and_newest), "") if project.python.clauses else ""
    releases = []
    for pin in pins:
        others = [url for url in pin.indexes if url in keys]
        unknown = [*(url for url in others if not keys[url]), *pin.other_places]
        release = LockedRelease(
            pin.name,
            pin.version,
            tuple(x.removeprefix("sha256:") for x in pin.hashes if x.startswith("sha256:")),
            python,
            indexes=tuple(dict.fromkeys(filter(None, map(keys.get, others)))),
            is_on_default_index=not usual.isdisjoint(pin.indexes),
            searches_all=project.lock is not None or needs.indexes.strategy != "first-index",
            unknown_place=_shown(unknown[0]) if unknown else "",
            is_local=pin.is_local,
        )
        releases.append(release)
    logins = credentials_in_variables(path.absolute().parent, os.environ) | dict(needs.credentials)
    written = [*keys, *(x.expanded(os.environ).url for x in project.indexes.declared)]
    if is_for_pip:
        written = [expand_variables(url, os.environ) for url in written]
    for url in written:
        if (root := index_root(url)) and (login := split_credentials(url)[1]) and "${" not in url:
            logins[root] = Login(*login, logins.get(root, Login()).authenticate)
    login_urls = {root: login.url_of(root) for root, login in logins.items()}
    return WatchedLock(releases, login_urls, omissions, has_unread_lines=bool(errors))


def _is_default_index(url: str, own: OwnUrls) -> bool:
    if not (url and index_root(url)):
        return not url
    return is_public_index(url) or bool((found := own.find(url)) and found.is_default_index)


def _key(url: str, connection: ConnectionSettings | None) -> str:
    """Return the key of an index in the catalog; "" if it is a folder, or has a variable."""
    if not (root := index_root(url)) or "$" in root:
        return ""
    is_checked = connection is None or Identity.of(None, connection, root).verify_tls
    return root if is_checked else root + UNVERIFIED


def _shown(url: str) -> str:
    try:
        return bare_url(url)
    except ValueError:
        return "an invalid URL"


def _lock_pins(project: UserProject, indexes: Indexes) -> Iterator[_Pin]:
    assert project.lock is not None
    # An index with a variable may be any, and the lock's reader cannot name it.
    unnamed = [
        x.url
        for x in indexes.asked
        if indexes.is_for_locked or x.is_default or "$" in x.url or _is_pypi(x.url)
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
                places += (
                    x.url for x in package.files if is_on_web(x.url) and not DigestPath.of(x.url)
                )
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
            urls = [x.index for x in sources] or indexes.rule.indexes_for(wanted.name, asked)
            pin = _Pin(wanted.name, version, given.hashes, urls, () if sources else pages)
            is_local = inputs.no_index or _is_linked(pin, linked)
            yield pin._replace(indexes=(), is_local=True) if is_local else pin
    for archive in filter(None, archives):
        filename = filename_in(archive) if is_on_web(archive) else Path(archive).name
        if release := release_of(filename):
            yield _Pin(release[0], str(release[1]), (), (), is_local=True)


def _omissions(parts: Sequence[ProjectInputs], pinned: Collection[str]) -> list[str]:
    """Return what some requirements have besides pins, each thing once."""
    required = {given.requirement.name for inputs in parts for given in inputs.requirements}
    unpinned = sorted(required.difference(pinned, [""]))
    lines = [line for inputs in parts for line in (*inputs.problems, *inputs.not_on_index)]
    lines += (f"{x.name or 'a line'} is from git" for inputs in parts for x in inputs.repositories)
    omissions = [f"{short_list(unpinned)} (not pinned)"] if unpinned else []
    return [*omissions, *shortened(list(dict.fromkeys(lines)), limit=3)]


def _version_in(specifier: str) -> str:
    """Return the one version that a specifier pins, or ""."""
    pinned = re.search(r"(?:^|,)\s*===?\s*([^\s,*]+)\s*(?:,|$)", specifier)
    return pinned[1] if pinned else ""


def _is_pypi(url: str) -> bool:
    return not url or bool(index_root(url) and is_public_index(url))


def _link_pages(project: UserProject, indexes: Indexes) -> list[str]:
    flat = (x.url for x in indexes.declared if x.is_flat and not x.is_explicit)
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
