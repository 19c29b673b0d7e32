"""Checks the user's hashes against an index that lists none, and against archives at URLs.

With `--hash` or a lock file, only files with one of these hashes are candidates. If a page gives no
SHA-256, the file has to be downloaded and hashed first. That happens before the search sees the
page, so no file is ever read, let alone built, before it is known to be the locked one.
"""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.http.urls import is_on_web, path_of
from dpip.base.threads.workers import in_parallel
from dpip.resolver.errors import HashMismatch
from dpip.resolver.fetch.downloads import MAX_TRANSFERS, archive_at
from dpip.resolver.locations import same_place
from dpip.resolver.missing_hashes import hashed_if_offered
from dpip.resolver.search.candidates import Candidates
from dpip.resolver.search.facts import FactRequest, ProjectPage, is_pin, split_page_key
from dpip.simple.names import project_from_filename

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.resolver.fetch.downloads import Downloads
    from dpip.resolver.fetcher import FactFetcher
    from dpip.resolver.search.facts import (
        CandidateFile,
        Dependencies,
        DirectReference,
        Requirement,
        UnavailableFact,
    )
    from dpip.resolver.search.request import ResolveRequest, UserRequirement


class HashedFacts:
    """The `Facts` of a fetcher, but a page counts as missing until its locked files are hashed."""

    def __init__(self, request: ResolveRequest, facts: FactFetcher, downloads: Downloads) -> None:
        self._request = request
        self._facts = facts
        self._downloads = downloads
        self._locked = _locked_releases(request)
        self._ready: dict[str, ProjectPage] = {}

    def project(self, name: str) -> ProjectPage | UnavailableFact | None:
        """Return the page of a project or of a `page_key`, if it is ready."""
        if name in self._ready:
            return self._ready[name]
        page = self._facts.project(name)
        if isinstance(page, ProjectPage) and page.name in self._locked:
            if _unhashed_files(page, self._locked[page.name], self._request):
                return None
            self._ready[name] = page
        return page

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact | None:
        """Return the dependencies of a listed file."""
        return self._facts.dependencies(file)

    def direct(self, url: str) -> DirectReference | UnavailableFact | None:
        """Return the package that a direct reference points to."""
        return self._facts.direct(url)

    def fetch(self, request: FactRequest, timeout: float | None = None) -> None:
        """Fetch facts as `FactFetcher.fetch` does, and hash the files of the pages among them."""
        if request.direct and any(each.hashes for each in _given(self._request)):
            in_parallel([partial(self._check_archive, x) for x in request.direct], MAX_TRANSFERS)
        self._facts.fetch(request, timeout)
        pages = {}
        for key in request.projects:
            if split_page_key(key)[0] in self._locked and self.project(key) is None:
                page = self._facts.project(key)
                if isinstance(page, ProjectPage):
                    pages[key] = page
        calls = [
            partial(with_locked_hashes, page, self._request, self._downloads)
            for page in pages.values()
        ]
        self._ready.update(zip(pages, in_parallel(calls, MAX_TRANSFERS), strict=True))

    def _check_archive(self, wanted: Requirement) -> None:
        """Raise HashMismatch if a URL has a source archive that is not the locked one."""
        url = wanted.url
        is_file = url.startswith("file:") and os.path.isfile(path_of(url))  # noqa: PTH113 - never raises
        if not (is_file or is_on_web(url)):
            return
        file = archive_at(url)
        allowed = _hashes_for_url(wanted, file.filename, self._request)
        if allowed and file.kind == "sdist":
            # The run keeps this download, so these are the bytes that are built.
            _, digest = self._downloads.verified(replace(file, url=url))
            if f"sha256:{digest}" not in allowed:
                raise HashMismatch(f"{file.url}: sha256 is {digest}, which is no required hash")


def _given(request: ResolveRequest) -> tuple[UserRequirement, ...]:
    return *request.requirements, *request.constraints, *request.overrides


def _hashes_for_url(wanted: Requirement, filename: str, request: ResolveRequest) -> set[str]:
    """Return the hashes that a request has for a URL, or for the name of the package there."""
    given = _given(request)
    at_url = [x for x in given if x.requirement.url and same_place(x.requirement.url, wanted.url)]
    names = {wanted.name, *(each.requirement.name for each in at_url)}
    names = names - {""} or {project_from_filename(filename) or ""}
    by_name = [
        each
        for each in given
        if each.requirement.name in names
        and not each.requirement.url
        and request.target.matches(each.requirement.marker)
        and not (request.universal and each.requirement.marker)
    ]
    return {digest for each in (*at_url, *by_name) for digest in each.hashes}


def with_locked_hashes(
    page: ProjectPage, request: ResolveRequest, downloads: Downloads
) -> ProjectPage:
    """Return a page on which the files that a request may take have a SHA-256. Raises DpipError.

    Only releases that the request pins with hashes are looked at. Their files are downloaded if the
    page gives no SHA-256.
    """
    locked = _locked_releases(request).get(page.name, [])
    allowed = {sha256 for each in locked for sha256 in each.sha256_hashes}
    hashed: dict[CandidateFile, CandidateFile] = {}
    has_match = False
    for file in _unhashed_files(page, locked, request):
        # Source archives come after the wheels, and an installer needs none if a wheel will do.
        if file.kind == "sdist" and has_match and not request.all_files:
            continue
        hashed[file] = hashed_if_offered(file, downloads, keep=not has_match) or file
        has_match |= hashed[file].sha256 in allowed
    if not hashed:
        return page
    files = [tuple(hashed.get(file, file) for file in release) for release in page.files]
    return replace(page, files=files)


def _locked_releases(request: ResolveRequest) -> dict[str, list[UserRequirement]]:
    """Return the requirements with hashes by project. Like pip, this wants them to be pins."""
    locked: dict[str, list[UserRequirement]] = {}
    for each in _given(request):
        if each.sha256_hashes and is_pin(each.requirement):
            locked.setdefault(each.requirement.name, []).append(each)
    return locked


def _unhashed_files(
    page: ProjectPage, locked: Sequence[UserRequirement], request: ResolveRequest
) -> list[CandidateFile]:
    """Return the files of locked releases that are usable, but lack a SHA-256; the best first."""
    without_hashes = tuple(replace(each, hashes=()) for each in locked)
    request = replace(request, require_hashes=False)
    candidates = Candidates(page.name, request, request.target, page, without_hashes)
    versions = 0
    for each in locked:
        if request.universal or request.target.matches(each.requirement.marker):
            versions |= candidates.matching(each.requirement)
    files: list[CandidateFile] = []
    for number in candidates.universe.members(versions):
        files += candidates.installable(number)
        if request.all_files or request.universal:
            files += candidates.files_for_others(number)
    return [file for file in files if file.sha256 is None]
