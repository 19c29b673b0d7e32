"""The releases that lock files and requirements files pin. Paths and URLs are left out."""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip import projects
from dpip.base.errors import UsageError
from dpip.base.http.connection_settings import Identity
from dpip.base.http.credentials import Login
from dpip.base.http.urls import index_root, is_on_web, path_of, split_credentials
from dpip.base.pip.config import connection_settings, install_settings
from dpip.base.pip.indexes import is_public_index
from dpip.base.secrets.url_secrets import bare_url, expand_variables
from dpip.client.node.own_urls import own_urls
from dpip.features.prefetch.reading.indexes import with_indexes
from dpip.features.prefetch.reading.needs import Needs
from dpip.features.watch.answers import LockedRelease
from dpip.projects.files import ProjectFiles
from dpip.projects.indexes import credentials_in_variables
from dpip.projects.lookup import tool_of
from dpip.projects.pip_settings import read_pip_settings
from dpip.resolver.inputs import sources_of
from dpip.simple.names import project_from_filename
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.own_urls import OwnUrls
    from dpip.projects.model import Indexes
    from dpip.projects.project import UserProject
    from dpip.settings import Settings


class WatchedLock(NamedTuple):
    """What a file pins, and the URLs with credentials of its indexes, by their roots."""

    releases: list[LockedRelease]
    logins: dict[str, str]


class _Pin(NamedTuple):
    name: str
    version: str
    hashes: Iterable[str]
    """Each as `sha256:…`."""
    indexes: Sequence[str]
    """As they are written; "" is PyPI."""
    other_places: Sequence[str] = ()
    """Pages of --find-links, and hosts of files."""


def read_locked(path: Path, files: ProjectFiles, settings: Settings) -> WatchedLock:
    """Return what a file pins, for all environments. Raises UsageError."""
    is_for_pip = tool_of(path).reads_pip_settings
    of_pip = install_settings("", os.environ) if is_for_pip else ()
    project = projects.read(path, files, pip=read_pip_settings(of_pip, ProjectFiles(), os.environ))
    needs = with_indexes(Needs(), project)
    pins = list((_of_requirements if project.lock is None else _of_lock)(project, needs.indexes))
    if not pins and project.lock is None:
        raise UsageError(f"{path} pins no release of an index", hint="name its lock file")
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
        )
        releases.append(release)
    logins = credentials_in_variables(path.absolute().parent, os.environ) | dict(needs.credentials)
    written = [*keys, *(x.expanded(os.environ).url for x in project.indexes.declared)]
    if is_for_pip:
        written = [expand_variables(url, os.environ) for url in written]
    for url in written:
        if (root := index_root(url)) and (login := split_credentials(url)[1]) and "${" not in url:
            logins[root] = Login(*login, logins.get(root, Login()).authenticate)
    return WatchedLock(releases, {root: login.url_of(root) for root, login in logins.items()})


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


def _of_lock(project: UserProject, indexes: Indexes) -> Iterator[_Pin]:
    assert project.lock is not None
    # An index with a variable may be any, and the lock's reader cannot name it.
    unnamed = [
        x.url
        for x in indexes.asked
        if indexes.is_for_locked or x.is_default or "$" in x.url or _is_pypi(x.url)
    ]
    linked = _linked_names(project) if indexes.is_for_locked else set()
    for package in (*project.lock.packages, *project.lock.others):
        if not package.version or package.url or package.name in linked:
            continue
        pin = _Pin(package.name, package.version, package.hashes, [package.index])
        if not package.index:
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


def _of_requirements(project: UserProject, indexes: Indexes) -> Iterator[_Pin]:
    linked, pages = _linked_names(project), _link_pages(project, indexes)
    asked, rule = [x.url for x in indexes.asked], indexes.rule
    for inputs, _ in project.requirements:
        if inputs.problems:
            raise UsageError(str(inputs.problems[0]))
        constraints = [x for x in inputs.constraints if _version_in(x.requirement.specifier)]
        for given in inputs.requirements:
            wanted = given.requirement
            sources = sources_of(wanted.name, inputs.sources)
            is_local = inputs.no_index or wanted.name in linked
            if wanted.url or is_local or any(x.url for x in sources):
                continue
            pinning = [given]
            if not _version_in(wanted.specifier):
                pinning = [x for x in constraints if x.requirement.name == wanted.name]
            if not pinning:
                sys.stderr.write(f"note: {wanted.name} is not pinned, so it is not watched\n")
            urls = [x.index for x in sources] or rule.indexes_for(wanted.name, asked)
            for each in pinning:
                version = _version_in(each.requirement.specifier)
                yield _Pin(wanted.name, version, each.hashes, urls, () if sources else pages)


def _version_in(specifier: str) -> str:
    """Return the one version that a specifier pins, or ""."""
    pinned = re.search(r"(?:^|,)\s*===?\s*([^\s,*]+)\s*(?:,|$)", specifier)
    return pinned[1] if pinned else ""


def _is_pypi(url: str) -> bool:
    return not url or bool(index_root(url) and is_public_index(url))


def _link_pages(project: UserProject, indexes: Indexes) -> list[str]:
    flat = (x.url for x in indexes.declared if x.is_flat and not x.is_explicit)
    return [*flat, *filter(is_on_web, project.settings.find_links)]


def _linked_names(project: UserProject) -> set[str | None]:
    """Return the projects that have files in the folders of --find-links. These are paths."""
    names: set[str | None] = set()
    for link in project.settings.find_links:
        with suppress(OSError, ValueError):
            folder = path_of(link) if link.startswith("file:") else Path(link)
            names.update(project_from_filename(file.name) for file in folder.iterdir())
    return names
