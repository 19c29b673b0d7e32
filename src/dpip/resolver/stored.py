"""Resolves from pages and archives that the caller has stored. Part of the resolver's interface.

The search reads only `Facts` (`search/facts.py`), and does not care where they are from. A caller
that has pages and archives of its own implements `Facts` with the readers here, and learns what an
installer would choose among them. No request is sent, and no code of a package runs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.fetch import page_parser
from dpip.resolver.fetch.downloads import archive_at
from dpip.resolver.fetch.find_links import is_file_of
from dpip.resolver.metadata.local_archives import wheel_metadata
from dpip.resolver.metadata.records import from_text as dependencies_in
from dpip.resolver.metadata.sdist import released_metadata, static_metadata
from dpip.resolver.names import version
from dpip.resolver.search.candidates import Candidates
from dpip.resolver.search.facts import ProjectPage, Requirement
from dpip.resolver.search.pip_rules import NEWEST_PIP, OLDEST_PIP, PipRules
from dpip.resolver.search.request import ResolveRequest, UserRequirement
from dpip.resolver.search.session import run_search

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from dpip.resolver.fetch.page_parser import FileRow
    from dpip.resolver.formats.lock_parser import LockedPackage
    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import (
        CandidateFile,
        FactRequest,
        Facts,
    )
    from dpip.resolver.search.request import FormatControl
    from dpip.resolver.search.result import Impossible, Solution
    from dpip.simple.model import File

__all__ = [
    "NEWEST_PIP",
    "OLDEST_PIP",
    "PipRules",
    "StoredProjectPage",
    "archive_at",
    "dependencies_in",
    "is_file_of",
    "linked_project",
    "locked_files",
    "locked_request",
    "matching_versions",
    "metadata_without_build",
    "solve_stored",
    "static_metadata",
]


def solve_stored(request: ResolveRequest, facts: Facts) -> Solution | Impossible:
    """Return the solution, or the explanation why there is none, without hints.

    Nothing is fetched: `facts` must answer every question, if only with an `UnavailableFact`.
    Raises DpipError.
    """
    return run_search(request, facts, _no_fetch)


def _no_fetch(_needed: FactRequest) -> None:
    raise AssertionError("stored packages are always known")


def locked_files(
    package: LockedPackage, page: ProjectPage, target: Target, formats: FormatControl
) -> tuple[CandidateFile, ...]:
    """Return the files of a locked package that fit a target. An installer chooses the first.

    The package is from an index, and `page` is that of its project there.
    """
    request = locked_request(package, target, formats)
    pinned = request.requirements[0].requirement
    listed = Candidates(page.name, request, target, page, request.requirements)
    # Several versions may match: `==2.0` also admits the local version `2.0+cpu`.
    for number in listed.universe.members(listed.matching(pinned)):
        if files := listed.installable(number):
            return files
    return ()


def locked_request(
    package: LockedPackage, target: Target, formats: FormatControl
) -> ResolveRequest:
    """Return the request for just one locked package of an index, with its version and hashes."""
    pinned = Requirement(package.name, f"=={package.version}")
    return ResolveRequest(
        (UserRequirement(pinned, hashes=package.hashes),), target, formats=formats
    )


def matching_versions(wanted: Requirement, page: ProjectPage, target: Target) -> Iterator[str]:
    """Yield the versions on a page that have a file which meets a requirement, the newest first."""
    given = (UserRequirement(wanted),)
    listed = Candidates(page.name, ResolveRequest(given, target), target, page, given)
    for number in listed.universe.members(listed.matching(wanted)):
        if listed.installable(number):
            yield page.versions[len(listed.universe) - number]


class StoredProjectPage:
    """A project page in JSON (PEP 691). Raises BadAnswer.

    `json` is uncompressed, and `name` normalized. Relative links start at `url`. `index` is the
    base URL that its files name as the index that lists them.
    """

    def __init__(self, json: bytes, name: str, url: str, index: str) -> None:
        self._page = page_parser.parse(json, "application/json", name, url, index)

    def rows(self) -> Iterator[FileRow]:
        """Yield the files, with their links as they are written."""
        return page_parser.rows(self._page)

    def project(self) -> ProjectPage:
        """Return the project with all its files."""
        return page_parser.project(self._page)

    def project_with(self, rows: Iterable[FileRow]) -> ProjectPage:
        """Return the project with only some of its `rows`, and the versions that these have."""
        page = self._page
        return page_parser.project(page_parser.group(rows, page.name, page.base, page.index))


def linked_project(
    name: str, linked: Iterable[File], listed: ProjectPage | None = None
) -> ProjectPage | None:
    """Return a project with its files among those of --find-links; None if it has no file at all.

    `name` is normalized, and `linked` has the files of all projects. `listed` is the project's page
    on the index, if any. Its files win over linked ones with the same name.
    """
    rows = [page_parser.row_of(file) for file in linked if is_file_of(file.filename, name)]
    if not rows:
        return listed
    by_version: dict[str, dict[str, CandidateFile]] = {}
    for page in filter(None, (page_parser.project(page_parser.group(rows, name, "", "")), listed)):
        for number, files in zip(page.versions, page.files, strict=True):
            by_version.setdefault(number, {}).update({file.filename: file for file in files})
    versions = tuple(sorted(by_version, key=version, reverse=True))
    merged = [tuple(by_version[each].values()) for each in versions]
    if listed is None:
        return ProjectPage(name, versions, merged)
    return ProjectPage(
        name, versions, merged, listed.index_ranks, is_index_by_index=listed.is_index_by_index
    )


def metadata_without_build(path: Path, file: CandidateFile) -> bytes:
    """Return the METADATA of a wheel or a source archive at `path`. Raises BadMetadata.

    Unless a source archive has `static_metadata`, a build may find other dependencies.
    """
    if file.kind == "wheel":
        return wheel_metadata(path, file.filename)
    return released_metadata(path, file.filename)
