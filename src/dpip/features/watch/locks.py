"""The releases that lock files and requirements files pin. Paths and URLs are left out."""

from __future__ import annotations

import os
import re
import sys
from itertools import islice
from typing import TYPE_CHECKING

from dpip import projects
from dpip.base.errors import UsageError
from dpip.base.http.urls import index_root, is_on_web, without_credentials
from dpip.base.pip.indexes import is_public_index
from dpip.client.node.own_urls import own_urls
from dpip.features.resolve.isolation import configured_indexes
from dpip.features.watch.answers import LockedRelease
from dpip.projects.uv import asked_indexes, settings_of_uv_pip
from dpip.resolver.inputs import sources_of
from dpip.store.catalog.digest_paths import DigestPath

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
    shown = {url: _shown(url) for url in places}
    valid = list(filter(index_root, places))
    usual = {url for url in valid if (found := own.find(url)) and found.is_default_index}
    usual.update(filter(is_public_index, valid))
    python = next(iter(project.python.oldest_and_newest), "") if project.python.clauses else ""
    releases = []
    for name, version, hashes, urls in pins:
        digests = tuple(x.removeprefix("sha256:") for x in hashes if x.startswith("sha256:"))
        others = tuple(dict.fromkeys(shown[url] for url in urls if url not in usual))
        releases.append(LockedRelease(name, version, digests, python, others))
    return releases


def _shown(url: str) -> str:
    try:
        return without_credentials(url)
    except ValueError:
        return "an invalid URL"


def _of_lock(project: UserProject) -> Iterator[Pin]:
    assert project.lock is not None
    indexes = project.indexes
    # An index with a variable may be any, and the lock's reader cannot name it.
    unnamed = [x.url for x in indexes.declared if x.url and (x.is_default or "$" in x.url)]
    unnamed += _asked_places(project) if indexes.is_for_locked else []
    for package in (*project.lock.packages, *project.lock.others):
        if package.version and not package.url and (not package.index or is_on_web(package.index)):
            hosts = (x.url for x in package.files if is_on_web(x.url) and not DigestPath.of(x.url))
            places = [package.index] if package.index else [*unnamed, *islice(hosts, 1)]
            yield package.name, package.version, package.hashes, places


def _of_requirements(project: UserProject) -> Iterator[Pin]:
    asked = [*_asked_places(project), *configured_indexes()]
    asked += (x.url for x in asked_indexes(settings_of_uv_pip(project.path.parent, os.environ)))
    for inputs, _ in project.requirements:
        if inputs.problems:
            raise UsageError(str(inputs.problems[0]))
        for given in inputs.requirements:
            wanted = given.requirement
            sources = sources_of(wanted.name, inputs.sources)
            if wanted.url or inputs.no_index or any(x.url for x in sources):
                continue
            if pinned := re.search(r"(?:^|,)\s*===?\s*([^\s,*]+)\s*(?:,|$)", wanted.specifier):
                yield wanted.name, pinned[1], given.hashes, [x.index for x in sources] or asked
            else:
                sys.stderr.write(f"note: {wanted.name} is not pinned, so it is not watched\n")


def _asked_places(project: UserProject) -> list[str]:
    indexes = (x.url for x in project.indexes.declared if x.url and not x.is_explicit)
    return [*indexes, *project.settings.find_links]
