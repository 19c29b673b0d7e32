"""The releases that lock files and requirements files pin. Paths and URLs are left out."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from packaging.version import InvalidVersion, Version

from dpip import projects
from dpip.base.errors import UsageError
from dpip.base.http.urls import is_on_web, without_credentials
from dpip.base.pip.indexes import is_public_index
from dpip.client.node.own_urls import own_urls
from dpip.features.resolve.isolation import configured_indexes
from dpip.features.watch.answers import LockedRelease
from dpip.resolver.inputs import sources_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.projects.files import ProjectFiles
    from dpip.projects.project import UserProject
    from dpip.settings import Settings

    Pin = tuple[str, str, Iterable[str], Sequence[str]]
    """A name, a version, hashes as `sha256:…`, and the places from which it may come."""


def read_releases(path: Path, files: ProjectFiles, settings: Settings) -> list[LockedRelease]:
    """Return what a file pins, for all environments. Raises UsageError."""
    project, own = projects.read(path, files), own_urls(settings)
    pins = list(_of_requirements(project) if project.lock is None else _of_lock(project))
    if not pins and project.lock is None:
        raise UsageError(f"{path} pins no release of an index", hint="name its lock file")
    places = {url for *_, urls in pins for url in urls}
    usual = {x for x in places if is_public_index(x) or ((y := own.find(x)) and y.is_default_index)}
    python = next(iter(project.python.oldest_and_newest), "") if project.python.clauses else ""
    releases = []
    for name, version, hashes, urls in pins:
        try:
            Version(version)
        except InvalidVersion:
            raise UsageError(f"{path}: {name} has the invalid version {version!r}") from None
        digests = tuple(x.removeprefix("sha256:") for x in hashes if x.startswith("sha256:"))
        others = tuple(without_credentials(url) for url in urls if url not in usual)
        releases.append(LockedRelease(name, version, digests, python, others))
    return releases


def _of_lock(project: UserProject) -> Iterator[Pin]:
    assert project.lock is not None
    unnamed = _asked_places(project) if project.indexes.is_for_locked else []
    for package in (*project.lock.packages, *project.lock.others):
        if package.version and not package.url and (not package.index or is_on_web(package.index)):
            places = [package.index] if package.index else unnamed
            yield package.name, package.version, package.hashes, places


def _of_requirements(project: UserProject) -> Iterator[Pin]:
    asked = [*_asked_places(project), *configured_indexes()]
    for inputs, _ in project.requirements:
        if inputs.problems:
            raise UsageError(str(inputs.problems[0]))
        for given in inputs.requirements:
            wanted = given.requirement
            pinned = re.fullmatch(r"===?\s*([^\s,*]+)", wanted.specifier)
            sources = sources_of(wanted.name, inputs.sources)
            if pinned and not (wanted.url or inputs.no_index or any(x.url for x in sources)):
                yield wanted.name, pinned[1], given.hashes, [x.index for x in sources] or asked


def _asked_places(project: UserProject) -> list[str]:
    indexes = (x.url for x in project.indexes.declared if x.url and not x.is_explicit)
    return [*indexes, *project.settings.find_links]
