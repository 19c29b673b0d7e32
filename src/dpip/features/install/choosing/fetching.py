"""Resolves an install as pip would, and downloads the chosen files in parallel.

`fast_path.py` makes one `PipFetcher` for a command, and calls it in this order:

1. `download_locked` downloads the wheels that a lock file names.
2. `choose` runs the resolver, and fetches the index pages and metadata that it asks for.
3. `fetch_each` gets the chosen files, with `download`, or `node_would_serve` if they are cached.

Steps 1 and 2 may download whole wheels before it is known that they will be chosen. Each such
*early wheel* is passed to `on_early_wheel`, so that an install can begin to unpack it at once.

Requests go through the node. They have pip's indexes, credentials and User-Agent, so the node
applies the same rules and returns the same pages as it would for pip.
If the command has skipped the node (`client/run/temporary_home.py`), they go to the indexes.

The fetcher asks no keyring. After any failure pip runs the command instead, with its own retries,
prompts and error messages.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import unquote, urlsplit

from msgspec.structs import replace

from dpip import __version__
from dpip.base import debug_log
from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import FILE_NAME
from dpip.base.files.digest import hash_of
from dpip.base.http.errors import BadAnswer
from dpip.base.http.transport import Request, Transport
from dpip.base.http.urls import FIRST_BYTE, local_path
from dpip.base.system.names import inside
from dpip.base.threads.workers import in_parallel
from dpip.base.units import format_size
from dpip.cli.output import Progress
from dpip.client.command.login_guard import login_guard
from dpip.client.proxy.direct import NodeRelay
from dpip.client.run.node_session import NodeNeeded
from dpip.client.run.temporary_home import is_temporary
from dpip.features.install.pip_command.decision import must_revalidate_pages
from dpip.features.install.pip_command.option_names import Option
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.home import Home
from dpip.resolver import IndexConfig, Pin, RelayKind, ResolveCache, Resolver
from dpip.resolver.installing import (
    MAX_TRANSFERS,
    PipSearch,
    is_standard_page,
    metadata_of_download,
)
from dpip.resolver.search.facts import FactRequest, split_page_key
from dpip.settings import find_home
from dpip.settings import load as load_settings
from dpip.simple.filenames import release_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from pathlib import Path

    from dpip.base.http.transport import Response
    from dpip.features.install.pip_command.environment import ExaminedCommand
    from dpip.features.install.pip_command.options import PipOptions
    from dpip.resolver.installing import PipChoice, PipRequest
    from dpip.resolver.search.facts import CandidateFile, Dependencies

    Build = Callable[[Sequence[CandidateFile]], Mapping[CandidateFile, Dependencies]]

Result = TypeVar("Result")
PIP_TIMEOUT = "15"
"""pip's default, in seconds."""
MAX_RETRIES = 2
"""Few, because pip takes over after the last one, and tries as often as the user has told it."""
MAX_FULL_DOWNLOAD_SIZE = 16 * 2**20
"""If an index has no metadata file for a wheel, a wheel of up to this many bytes is downloaded
whole: it will probably be installed anyway. The metadata of a larger wheel is read with range
requests, because the resolver may still reject that version."""


def progress(options: PipOptions, label: str, *, is_bytes: bool = False) -> Progress:
    """Return a progress line, which only a terminal shows."""
    is_off = options.verbosity < 0 or options.get(Option.PROGRESS_BAR) == "off"
    return Progress(label, unit="B" if is_bytes else "", quiet=is_off)


class CombinedProgress:
    """Shows the total progress of several packages, and the first unfinished one. Thread-safe.

    `sizes` has the amount of work for each package, in the unit of the progress line, such as
    bytes. It is 0 if it is not known yet.
    """

    def __init__(self, line: Progress, sizes: Mapping[str, int]) -> None:
        self._line = line
        self._sizes = dict(sizes)
        self._done = dict.fromkeys(sizes, 0)
        self._total_size, self._total_done = sum(sizes.values()), 0
        self._unfinished = dict.fromkeys(sizes)
        self._lock = threading.Lock()
        self._show()

    def advance(self, name: str, size: int, done: int, _awaited: str) -> None:
        """Record that `done` of a package's `size` units are complete.

        `_awaited` is ignored. It is there to match the progress callback of `Resolver.download`.
        """
        with self._lock:
            if name in self._unfinished:
                self._update(name, size, done)

    def finish(self, name: str) -> None:
        """Note that the work on a package is done."""
        with self._lock:
            del self._unfinished[name]
            self._update(name, self._sizes[name], self._sizes[name])

    def _update(self, name: str, size: int, done: int) -> None:
        self._total_size += size - self._sizes[name]
        self._total_done += done - self._done[name]
        self._sizes[name], self._done[name] = size, done
        self._show()

    def _show(self) -> None:
        self._line.show(self._total_size, self._total_done, next(iter(self._unfinished), ""))


class _PipTransport(Transport):
    """An HTTP client that refuses index pages with a Content-Type that pip does not accept.

    dpip's resolver would read such a page, and could then choose a file that pip never sees.
    """

    needs_upload_times = False
    """True with `--uploaded-prior-to`. pip reads upload times only from JSON pages, and fails
    without them."""

    def send(self, request: Request) -> Response:
        response = super().send(request)
        is_page = response.status == 200 and "text/html" in request.headers.get("Accept", "")
        content_type = response.headers.get("content-type", "")
        lacks_times = self.needs_upload_times and "json" not in content_type
        if is_page and (lacks_times or not is_standard_page(content_type)):
            response.close()
            raise BadAnswer("a page has a Content-Type that pip does not read")
        return response


def _pip_transport(examined: ExaminedCommand, indexes: Sequence[str]) -> _PipTransport:
    """Return an HTTP client with pip's settings, which asks the command's node, if it has one."""
    options, session = examined.options, examined.command.session
    assert session.connections is not None, "`commands.py` has left such a command to pip"
    agent = f"pip/{examined.pip.version} dpip/{__version__}"
    # pip's TLS options apply to the hosts that are contacted directly, not through the node.
    connection = session.connections.of(agent)._replace(
        client_certificate=options.get(Option.CLIENT_CERT),
        trusted_hosts=tuple(options.values(Option.TRUSTED_HOST)),
    )
    # A node repeats a failed request by itself.
    retries = 0 if session.routing else min(int(options.get(Option.RETRIES, "5")), MAX_RETRIES)
    transport = _PipTransport(
        indexes,
        connection,
        timeout=float(options.get(Option.TIMEOUT, PIP_TIMEOUT)),
        attempts=1 + retries,
        use_keyring=False,
        user_agent=agent,
        relay=NodeRelay(session.routing) if session.routing else None,
    )
    transport.needs_upload_times = bool(options.get(Option.UPLOADED_PRIOR_TO))
    return transport


class PipFetcher:
    """Makes all HTTP requests of one command. Close it after use.

    Downloads go to `folder`. Parsed pages and metadata are cached in dpip's home folder, for later
    commands. The methods raise FallbackToPip and DpipError.
    """

    def __init__(self, examined: ExaminedCommand, folder: Path) -> None:
        options, pip, environ = examined.options, examined.pip, examined.command.environ
        self._options = options
        self.chosen_folder = folder / "files-chosen"
        """The folder into which `download` puts files."""
        self.on_early_wheel: Callable[[CandidateFile, Path], object] = lambda _file, _path: None
        """Called, in any thread, with each verified wheel that arrives before `choose` returns."""
        self._on_download_progress: Callable[[str, int, int, str], None] = lambda *_: None
        """`_in_parallel` sets this to `CombinedProgress.advance` of its progress line."""
        indexes = options.indexes(pip.default_index)
        find_links = options.values(Option.FIND_LINKS)
        for location in find_links:
            is_local = "://" not in location.removeprefix("file://")
            # pip would also follow the links in the HTML files of such a folder.
            if is_local and any(local_path(location).glob("*.htm*")):
                raise FallbackToPip("a folder of --find-links has pages")
        self.sources = ("", *indexes) if find_links else tuple(indexes)
        """The URLs of the indexes in pip's order. An empty string stands for all `--find-links`."""
        routing = examined.command.session.routing
        self._has_node = routing is not None
        transport = _pip_transport(examined, indexes)
        refresh = must_revalidate_pages(options, pip, has_rules=bool(routing and routing.has_rules))
        home, guard = Home(find_home(environ=environ)), None
        if list(indexes) != [pip.default_index]:
            guard = login_guard(
                load_settings(),
                cache_directory=home.resolver_cache,
                node_url=routing.node.url if routing else None,
            )
        # No default indexes are needed: the search names the index in each request for a page.
        config = IndexConfig(
            indexes=(),
            find_links=tuple(find_links),
            refresh=refresh,
            relay_kind=RelayKind.FILTER if routing else RelayKind.NONE,
            sources_digest=routing.node.sources_digest if routing else "",
            may_build=False,
            whole_up_to=MAX_FULL_DOWNLOAD_SIZE,
            login_guard=guard,
        )
        # --uploaded-prior-to needs JSON pages. An HTML page cached by another command would be
        # revalidated with a 304, which has no Content-Type for `_PipTransport` to reject. So
        # commands with that option use a separate cache file.
        filename = f"json-{FILE_NAME}" if transport.needs_upload_times else FILE_NAME
        cache_file = None if is_temporary(environ) else home.resolver_cache / filename
        cache = ResolveCache(cache_file, warn=lambda _line: None)
        self._resolve_progress = progress(options, "resolving")
        self._request_counts = (0, 0)
        """How many pages and metadata files the resolver has asked for, and how many it has."""
        self._received_bytes = Counter[str]()
        self._resolver = Resolver(
            config,
            cache,
            folder,
            time.time(),
            self._note_request_counts,
            transport=transport,
            on_wheel=self._report_early_wheel,
        )

    def _report_early_wheel(self, file: CandidateFile, path: Path) -> object:
        """Call the current `on_early_wheel`, which is set only after the resolver is created."""
        return self.on_early_wheel(file, path)

    def _note_request_counts(self, requested: int, received: int) -> None:
        self._request_counts = (requested, received)

    def _show_large_download(self, filename: str, size: int) -> None:
        """Count `size` more bytes of a file fetched while resolving; show its total once large."""
        self._received_bytes[filename] += size
        if self._received_bytes[filename] > MAX_FULL_DOWNLOAD_SIZE:
            received = format_size(self._received_bytes[filename])
            self._resolve_progress.show(*self._request_counts, f"{received} of {filename}")

    def close(self) -> None:
        """Stop all requests."""
        self._resolver.close()

    def close_cache(self) -> None:
        """Close the cache ahead of `close`: that waits for the disk, so other work can go on."""
        self._resolver.cache.close()

    def choose(self, request: PipRequest, build: Build) -> list[PipChoice]:
        """Return the release and file that pip would choose for each project.

        `build` is called with source archives, and returns their dependencies.
        """
        search = PipSearch(request, self._resolver.facts)
        self._resolver.downloads.on_chunk = self._show_large_download
        with self._resolve_progress, self._watching_for_quarantine():
            # The search does no I/O. It returns a FactRequest whenever it lacks pages or metadata,
            # and is run again when they are there.
            while isinstance(result := self._search_on(search), FactRequest):
                if result.metadata and result.metadata[0].kind == "sdist":
                    # The search asks for source archives in a request of their own.
                    search.built.update(build(result.metadata))
                else:
                    awaited = [name for name, _index in map(split_page_key, result.projects)]
                    awaited += [file.filename for file in result.metadata]
                    self._resolve_progress.show(*self._request_counts, awaited[0])
                    self._resolver.facts.fetch(result)
        for file in (choice.file for choice in result if choice.file):
            debug_log.debug("chose %s from %s", file.filename, file.url)
            name_in_url = unquote(urlsplit(file.url).path).rpartition("/")[2]
            if name_in_url != file.filename:
                # pip takes the name, version and tags from the URL, not from the page's file name.
                raise FallbackToPip(f"the URL of {file.filename} has another name")
        return result

    def _search_on(self, search: PipSearch) -> list[PipChoice] | FactRequest:
        """Continue a search. Raises NodeNeeded before anything of a quarantine can be used."""
        with self._watching_for_quarantine():
            result = search.run()
        if not (isinstance(result, FactRequest) and result.projects):
            # pip may have a login that dpip lacks. After LoginNeeded, it does the job itself.
            self._resolver.indexes.require_proofs()
        return result

    @contextmanager
    def _watching_for_quarantine(self) -> Iterator[None]:
        try:
            yield
        finally:
            # This also replaces an error, after which pip would take over without a node.
            if self._resolver.indexes.has_seen_quarantine and not self._has_node:
                raise NodeNeeded("an index has put a project in quarantine")

    def download_locked(
        self, request: PipRequest, is_prepared: Callable[[CandidateFile], bool] = lambda _: False
    ) -> None:
        """Download the wheels of a lock file, unless they are installed or unpacked in the cache.

        Call this before `choose`: a lock file has no metadata, so the resolver reads it from the
        wheels, which are needed whole anyway. `is_prepared` tells whether the cache has a wheel.
        """
        wheels = {}
        for name, file in request.locked.items():
            installed = request.installed.get(name)
            release = release_of(file.filename)  # (name, version)
            is_installed = installed and release and str(release[1]) == installed.version
            if file.kind == "wheel" and not is_installed and not is_prepared(file):
                wheels[name] = file

        def download_wheel(name: str) -> None:
            file = wheels[name]
            path = self._resolver.downloads.path_of(file)
            # This raises for an ambiguous zip archive, which installers would read differently.
            metadata_of_download(path, file, self._resolver.downloads)
            self.on_early_wheel(file, path)

        self._in_parallel(wheels, download_wheel)

    def fetch_each(
        self, choices: Sequence[PipChoice], fetch: Callable[[PipChoice, CandidateFile], Result]
    ) -> dict[str, Result]:
        """Call `fetch` in parallel for the files of choices; return its results by project.

        Each file is passed with its SHA-256, which has been checked against the user's `--hash`
        options. `fetch` is expected to call `download` or `node_would_serve`.
        """
        by_name = {choice.metadata.name: choice for choice in choices}
        files = {name: choice.file for name, choice in by_name.items() if choice.file}
        return self._in_parallel(
            files, lambda name: fetch(by_name[name], self._with_hash(by_name[name]))
        )

    def _in_parallel(
        self, files: Mapping[str, CandidateFile], fetch: Callable[[str], Result]
    ) -> dict[str, Result]:
        """Call `fetch` with each project name in `files`, and show the progress of downloads."""
        # The largest file starts first, so that the install does not end up waiting for it alone.
        names = sorted(files, key=lambda name: files[name].size or 0, reverse=True)
        with progress(self._options, "downloading", is_bytes=True) as line:
            awaited = CombinedProgress(line, {name: files[name].size or 0 for name in names})
            self._on_download_progress = awaited.advance

            def fetch_one(name: str) -> tuple[str, Result]:
                result = fetch(name)
                awaited.finish(name)
                return name, result

            tasks = [partial(fetch_one, name) for name in names]
            results = dict(in_parallel(tasks, MAX_TRANSFERS))
        return {name: results[name] for name in files}

    def download(self, choice: PipChoice, file: CandidateFile, dest: Path | None = None) -> Path:
        """Download a file into `chosen_folder`, verify its hash, and return its path.

        `dest` is the folder of `pip download --dest`. If the file is there already, that path is
        returned instead. Without `dest`, an early wheel stays where it is.
        """
        if dest is not None:
            existing = inside(dest, file.filename)
            if existing.exists():
                if hash_of(existing) != file.sha256:
                    raise FallbackToPip(f"the folder has another {file.filename}")
                return existing
        name = choice.metadata.name
        pin = Pin(
            name=name,
            version=choice.metadata.version,
            file=file,
            files=(file,),
            record=choice.metadata,
            read_from=file,
        )
        on_progress = partial(self._on_download_progress, name)
        folder = self.chosen_folder
        if dest is None and (early := self._resolver.downloads.cached(file.sha256, file.filename)):
            folder = early.parent
        (path,) = self._resolver.download([pin], folder, on_progress)
        return path

    def node_would_serve(self, file: CandidateFile) -> bool:
        """Return whether the node would serve a file now, with the expected SHA-256.

        An install asks this before it uses a cached wheel in place of a download, so that a file
        that has been blocked since is not installed.

        Only the first byte is requested. The node treats that like a whole download: it applies its
        rules, records the download, and fetches and verifies the file if it lacks it. Its ETag is
        the hash. Any other answer, such as one that does not come from a node, proves nothing.
        """
        # Return False for a local or already downloaded file, so that the caller uses `download`.
        # That makes no request for such a file, and so is cheaper than this check.
        is_fetched = self._resolver.downloads.cached(file.sha256, file.filename)
        if file.url.startswith("file:") or is_fetched:
            return False
        etag = f'"{file.sha256}"'
        # With If-Range, the node sends no byte that it has not verified.
        headers = {"Accept-Encoding": "identity", "Range": FIRST_BYTE, "If-Range": etag}
        request = Request(file.url, headers)
        with suppress(DpipError), self._resolver.transport.send(request) as response:
            is_same = response.status == 206 and response.headers.get("etag") == etag
            return is_same and len(response.read(1)) == 1
        return False

    def _with_hash(self, choice: PipChoice) -> CandidateFile:
        """Return the chosen file with its SHA-256, and check that against `--hash` options.

        If the index gives no SHA-256, the file is downloaded to compute it.
        """
        assert choice.file is not None
        file = replace(choice.file, url=choice.file.url.partition("#")[0])
        if file.sha256 is None:
            file = self._resolver.downloads.hashed(file, keep=True)
        allowed = [digest for requirement in choice.by_user for digest in requirement.hashes]
        if allowed and f"sha256:{file.sha256}" not in allowed:
            raise FallbackToPip(f"{file.filename} has none of the required hashes")
        return file
