"""--find-links: files from directories, single archives and flat HTML pages."""

from __future__ import annotations

import threading
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.errors import UsageError
from dpip.base.http.errors import HttpFailure, NotOffline
from dpip.base.http.transport import Request
from dpip.base.http.urls import filename_in, local_path, without_credentials
from dpip.base.pip.indexes import is_at_public_index
from dpip.resolver.fetch import page_parser
from dpip.resolver.fetch.downloads import archive_at
from dpip.resolver.fetch.page_parser import FileRow
from dpip.simple.answers import names_archive
from dpip.simple.filenames import release_of

if TYPE_CHECKING:
    from dpip.base.http.transport import Transport
    from dpip.resolver.config import IndexConfig
    from dpip.resolver.fetch.page_parser import ParsedPage
    from dpip.resolver.search.facts import CandidateFile
    from dpip.simple.model import DroppedFile


class FindLinks:
    """Files from --find-links. Each location is read once per run, on first use."""

    def __init__(self, config: IndexConfig, transport: Transport) -> None:
        self._config = config
        self._transport = transport
        self._lock = threading.Lock()
        self._rows: list[FileRow] | None = None
        self._dropped: list[DroppedFile] = []
        self._place_of: dict[str, str] = {}

    def add_to(self, page: ParsedPage | None, name: str) -> ParsedPage | None:
        """Return `page` with the files for `name` added, or None if there are no files at all.

        A file with the same name as one of the index comes after that. It may be another build,
        and pip may take either, so a lock file needs both hashes.
        """
        local = [row for row in self._all() if is_file_of(row.filename, name)]
        dropped = list(page_parser.of_project(self._dropped, name))
        if not (local or dropped):
            return page
        if page is None:
            return page_parser.group(local, name, "", "", dropped)
        listed = list(page_parser.rows(page))
        absolute = [page_parser.absolute(row, page.base) for row in listed]
        known = {row.url for row in absolute}
        added = [row for row in local if row.url not in known]
        dropped += page.dropped
        return page_parser.group(absolute + added, name, page.base, page.index, dropped)

    def place_of(self, url: str) -> str:
        """Return the last value of --find-links that has listed the file with a URL, or ""."""
        return self._place_of.get(url, "")

    def _all(self) -> list[FileRow]:
        with self._lock:
            if self._rows is None:
                places = self._config.find_links
                listed = [(row, place) for place in places for row in self._read(place)]
                self._rows = [
                    msgspec.structs.replace(row, is_from_find_links=True) for row, _ in listed
                ]
                self._place_of = {row.url: place for row, place in listed}
            return self._rows

    def _read(self, place: str) -> list[FileRow]:
        if place.startswith(("http://", "https://")):
            return self._read_page(place)
        path = local_path(place)
        if not (path.is_dir() or path.is_file()):
            raise UsageError(f"--find-links {place}: no such file or directory")
        rows = []
        for file in sorted(filter(Path.is_file, path.iterdir())) if path.is_dir() else [path]:
            if file.suffix in {".html", ".htm"}:
                rows += self._from_html(file.read_bytes(), file.as_uri())
            else:
                rows.append(FileRow(file.name, file.as_uri()))
        return rows

    def _read_page(self, url: str) -> list[FileRow]:
        if filename_in(url).endswith(ARCHIVE_SUFFIXES):
            file = archive_at(url)
            return [FileRow(file.filename, file.url, file.sha256, other_hashes=file.other_hashes)]
        if self._config.offline and not self._transport.only_cached:
            raise NotOffline(f"{without_credentials(url)} is not in the cache, and dpip is offline")
        guard = None if self._config.offline else self._config.login_guard
        if guard and (error := guard.missing_login(url, self._transport.credentials)):
            raise error
        accepted = {"Accept": "text/html", "Accept-Encoding": "gzip"}
        if self._config.refresh:
            accepted["Cache-Control"] = "max-age=0"
        with self._transport.send(Request(url, accepted)) as response:
            if response.status != 200:
                raise HttpFailure(response.url, response.status)
            body = response.read(page_parser.MAX_PAGE)
        # A form to sign in has no files, and those of PyPI may be a stranger's.
        may_hide_files = not names_archive(body) or is_at_public_index(response.url)
        if guard and may_hide_files and not self._transport.credentials.login_for(url):
            guard.require_links(url, self._transport)
        return self._from_html(body, without_credentials(response.url))

    def _from_html(self, body: bytes, url: str) -> list[FileRow]:
        listed = page_parser.read_rows(body, url, is_json=False)
        # Such a page is for any number of projects, so a version alone says nothing.
        self._dropped += [file for file in listed.dropped if file.filename]
        return [page_parser.absolute(row, listed.base) for row in listed.rows]


def is_on_disk(file: CandidateFile) -> bool:
    """Return whether a listed file is on this machine."""
    return file.url.startswith("file:") and local_path(file.url).is_file()


def is_file_of(filename: str, name: str) -> bool:
    """Return whether a file is a wheel or a source archive of a normalized project name."""
    return release_of(filename, name) is not None
