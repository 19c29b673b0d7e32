"""The requests of `dpip prefetch` to the node, dpip's local server: for pages and files.

The node downloads the files, so that its peers, routes and rules apply as always. It is asked as
the tools will ask it (`client/proxy/own_commands.py`), so it stores each page where they will look
for it.
"""

from __future__ import annotations

import json
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import FILE_NAME, default_directory
from dpip.base.http.pauses import Patience
from dpip.base.http.transport import Request, get
from dpip.base.http.urls import split_credentials, without_credentials
from dpip.base.threads.workers import in_parallel
from dpip.cli.output import Progress
from dpip.client.run.failure import withheld_reason
from dpip.features.prefetch.concerns import in_one_line
from dpip.features.prefetch.stored.index import NODE_INDEX
from dpip.home import Home
from dpip.projects.sources import TreeReader
from dpip.resolver import IndexConfig, RelayKind, ResolveCache, Resolver
from dpip.resolver.errors import LoginNeeded
from dpip.resolver.inputs import IndexRule
from dpip.resolver.search.facts import (
    CandidateFile,
    FactRequest,
    ProjectPage,
    UnavailableFact,
)
from dpip.resolver.stored import archive_at
from dpip.settings import MAX_PAGE_SIZE

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from dpip.base.http.credentials import Login
    from dpip.base.http.transport import Response
    from dpip.client.proxy.own_commands import HomeNode, OwnRelay
    from dpip.features.prefetch.stored.packages import StoredPackages
    from dpip.ipc.answers import ReportedError
    from dpip.resolver import LoginGuard

MAX_ERROR = 2**16
"""Maximum size of an error response in bytes."""
FIRST_INDEX = IndexRule()
"""The default rule: a project comes from the first index that has it."""
MAX_TRANSFERS = 8
"""Number of downloads at a time."""
ATTEMPTS = 3
"""Number of requests for a file whose transfer breaks off. The node resumes its own download."""


class _PageCache(ResolveCache):
    """The resolver's cache, so that an unchanged page is not sent and parsed again.

    Metadata is kept only in memory. If it came from the cache on disk, it would not be requested,
    and the node, which stores only what is requested, might never get it.
    """

    def __init__(self, path: Path) -> None:
        super().__init__(path, warn=lambda _line: None)
        self._records: dict[str, bytes] = {}

    def metadata(self, key: str) -> bytes | None:
        """Return a dependency record that this command has read."""
        return self._records.get(key)

    def put_metadata(self, key: str, record: bytes) -> None:
        """Keep a dependency record in memory."""
        self._records[key] = record


class PrefetchClient:
    """Sends the requests of a prefetch through the home's node.

    An index is named by its URL or `NODE_INDEX`, and `credentials` maps these names to logins.
    Progress is shown unless `quiet` is set.
    """

    def __init__(
        self,
        node: HomeNode,
        relay: OwnRelay,
        credentials: Mapping[str, Login],
        login_guard: LoginGuard,
        stored: StoredPackages,
        *,
        quiet: bool,
    ) -> None:
        self.node = node
        self.relay = relay
        self._credentials = credentials
        self._stored = stored
        self._resolve_progress = Progress("resolving", quiet=quiet, in_logs=True)
        self._download_progress = Progress("downloading", unit="B", quiet=quiet, in_logs=True)
        self._patience = Patience()
        self.login_guard = login_guard
        self._resolvers: dict[tuple[object, ...], Resolver] = {}
        self._urls_with_credentials: dict[str, str] = {}
        """Maps the URL of an archive in a plan to the URL as the user has written it."""

    def close(self) -> None:
        """Close all connections, and remove the progress line."""
        for resolver in self._resolvers.values():
            resolver.close()
        self._download_progress.close()
        self._resolve_progress.close()

    def url_of(self, index: str) -> str:
        """Return the URL at which an index is asked."""
        return self.node.index_url if index == NODE_INDEX else index

    def resolver(
        self,
        indexes: tuple[str, ...],
        sources: tuple[str, ...] = (),
        links: tuple[str, ...] = (),
        rule: IndexRule = FIRST_INDEX,
    ) -> Resolver:
        """Return a resolver that reads indexes through the node, and builds nothing.

        The resolver gets the credentials of `indexes` and `sources` only, because it sends them to
        the whole host. `sources` are the indexes of single packages, and `links` are pages of
        --find-links.
        """
        key = indexes, sources, links, rule
        if key not in self._resolvers:
            config = IndexConfig(
                tuple(map(self.url_of, indexes)),
                find_links=links,
                credentials=tuple(
                    login.url_of(index)
                    for index in (*indexes, *sources)
                    if (login := self._credentials.get(index))
                ),
                login_guard=self.login_guard,
                # Every page must be requested, so that the node stores it.
                refresh=True,
                connection=self.relay.connection,
                relay=self.relay,
                relay_kind=RelayKind.FILTER,
                stored_metadata=lambda wheel: self._stored.for_file(wheel).stored_metadata(wheel),
                may_build=False,
                # Allow no local folder, since any wheel could require one. The project's own
                # folders have been read before the resolver runs.
                project_folders=(),
                read_tree=TreeReader(),
                uses_listed_dependencies=True,
                rule=rule.with_urls({index: self.url_of(index) for index in indexes}),
                # For hints: prefetch has no option --index-strategy, but obeys uv's variable.
                best_match_setting="UV_INDEX_STRATEGY=unsafe-best-match",
            )
            cache = _PageCache(Home(self.node.settings.home).resolver_cache / FILE_NAME)
            folder = Path(default_directory())
            resolver = Resolver(config, cache, folder, time.time(), self._resolve_progress.show)
            resolver.transport.patience = self._patience
            self._resolvers[key] = resolver
        return self._resolvers[key]

    def add_archive(self, file: CandidateFile, written: str) -> None:
        """Tell the node that a file is a requirement. Its `written` URL may have credentials."""
        self.relay.named_files.add_direct(file.url, file.sha256 or "")
        if split_credentials(written)[1]:
            self._urls_with_credentials[file.url] = written.partition("#")[0]

    def store_link_page(self, url: str) -> None:
        """Let the node store a page of --find-links, if it can."""
        self.relay.named_files.add_link_pages([url])
        if archive_at(url).filename.endswith(ARCHIVE_SUFFIXES):
            return  # The URL is that of an archive, which is downloaded if it is needed.
        transport = self.resolver((NODE_INDEX,)).transport
        if self.login_guard.missing_login(url, transport.credentials):
            return  # The resolver stops for that, and says why.
        with suppress(DpipError):
            # The answer is not needed here. The request makes the node store the page.
            get(transport, url, {"Accept": "text/html"}, MAX_PAGE_SIZE)
        self.relay.wait_for_pages()

    def page(
        self,
        name: str,
        indexes: tuple[str, ...],
        rule: IndexRule = FIRST_INDEX,
        pinned: Collection[str] = (),
    ) -> ProjectPage | UnavailableFact:
        """Return a project from the indexes that a rule chooses; see `IndexView.page`."""
        try:
            return _fetch_page(self.resolver(indexes, rule=rule), name, pinned)
        except DpipError as error:
            return UnavailableFact("broken", in_one_line(error))

    def why_withheld(self, projects: Sequence[str]) -> str | None:
        """Return why the node withholds files of any of the projects; None if it does not."""
        with suppress(DpipError):
            # The reason is looked up in the stored pages, so wait until the node has stored them.
            self.relay.wait_for_pages()
            return withheld_reason(self.node.settings.home, projects) or None
        return None

    def store_metadata(self, wheels: Collection[CandidateFile]) -> None:
        """Let the node store the metadata of wheels, by requesting it. Failures are ignored."""
        self.relay.add_file_hosts(wheels)
        readers = {
            file: self.resolver((file.index or NODE_INDEX,)).readers.metadata for file in wheels
        }

        def read(file: CandidateFile) -> None:
            # Installs do not need these wheels.
            with suppress(DpipError):
                readers[file].read(file)

        in_parallel([partial(read, file) for file in wheels], MAX_TRANSFERS)

    def download(self, files: Sequence[CandidateFile]) -> dict[CandidateFile, str]:
        """Let the node download files; return the error message for each file that has failed."""
        total = sum(file.size or 0 for file in files)
        received = dict.fromkeys(files, 0)
        self.relay.add_file_hosts(files)
        transports = {file: self.resolver((file.index or NODE_INDEX,)).transport for file in files}

        def download_or_error(file: CandidateFile) -> str | None:
            url = self._urls_with_credentials.get(file.url, file.url)
            last_error = None
            for _ in range(ATTEMPTS):
                received[file] = 0
                try:
                    with transports[file].send(Request(url)) as response:
                        if response.status != 200:
                            # A refusal, as for a blocked file, would only be repeated.
                            return _error_message(response)
                        # The bytes are only counted: it is the node that stores the file.
                        for chunk in response.chunks():
                            received[file] += len(chunk)
                            done = sum(received.values())
                            self._download_progress.show(total, done, file.filename)
                        return None
                except DpipError as error:
                    last_error = error.message
            return last_error

        errors = in_parallel([partial(download_or_error, file) for file in files], MAX_TRANSFERS)
        return {file: error for file, error in zip(files, errors, strict=True) if error}


def _fetch_page(
    resolver: Resolver, name: str, pinned: Collection[str]
) -> ProjectPage | UnavailableFact:
    """Return the page of a project. If an index needs a login, only `pinned` hashes count."""
    try:
        # `facts.project` sends no request, and returns None until the page has been fetched.
        while (page := resolver.facts.project(name)) is None:
            resolver.facts.fetch(FactRequest(projects=(name,)))
    except LoginNeeded:
        if not pinned:
            raise
        with resolver.with_pinned((name, digest) for digest in pinned) as for_pins:
            return for_pins.indexes.project(name)
    return page


def _error_message(response: Response) -> str:
    """Return the message of an error response."""
    try:
        reported: ReportedError = json.loads(response.read(MAX_ERROR))
        return str(reported["message"])
    except (ValueError, LookupError, TypeError, DpipError):
        return f"{without_credentials(response.url)} responded with status {response.status}"
