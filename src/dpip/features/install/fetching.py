"""Finds and downloads the files that pip would choose, in parallel, from the node.

To the node, this client is pip: it has pip's indexes, credentials and User-Agent. So
it gets the pages that pip would get, under the same rules. It makes no second attempt and asks no
keyring. Whatever fails is left to pip, which has its own ways to go on, and its own words.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import unquote, urlsplit

from msgspec.structs import replace

from dpip import __version__
from dpip.base import debug_log
from dpip.base.cache_directory import FILE_NAME
from dpip.base.errors import DpipError
from dpip.base.http.errors import BadAnswer
from dpip.base.http.transport import Request, Transport
from dpip.base.http.urls import FIRST_BYTE, local_path
from dpip.base.system.names import inside
from dpip.base.threads import in_parallel
from dpip.base.units import format_size
from dpip.cli.output import Progress
from dpip.client.proxy.direct import NodeRelay
from dpip.features.install.decision import confirms_pages
from dpip.features.install.option_names import Option
from dpip.features.install.options import FallbackToPip
from dpip.home import Home
from dpip.resolver import IndexConfig, Pin, RelayKind, ResolveCache, Resolver
from dpip.resolver.installing import (
    MAX_TRANSFERS,
    PipSearch,
    hash_of,
    is_standard_page,
    wheel_metadata,
)
from dpip.resolver.search.facts import FactRequest, split_page_key
from dpip.settings import find_home
from dpip.simple.filenames import release_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from dpip.base.http.transport import Response
    from dpip.features.install.environment import ExaminedCommand
    from dpip.features.install.options import PipOptions
    from dpip.resolver.installing import PipChoice, PipRequest
    from dpip.resolver.search.facts import CandidateFile, Dependencies

    Build = Callable[[Sequence[CandidateFile]], Mapping[CandidateFile, Dependencies]]

Result = TypeVar("Result")
PIP_TIMEOUT = "15"
"""pip's default, in seconds."""
WHOLE_UP_TO = 16 * 2**20
"""Bytes. Nearly each wheel whose metadata is read gets installed, so ranges would only add
requests. Those known to be larger are read by ranges, because a version may be dropped."""


def progress(options: PipOptions, label: str, *, is_bytes: bool = False) -> Progress:
    """Return a progress line, which only a terminal shows."""
    is_off = options.verbosity < 0 or options.get(Option.PROGRESS_BAR) == "off"
    return Progress(label, unit="B" if is_bytes else "", quiet=is_off)


class AwaitedPackages:
    """Keeps the first unfinished one of some packages on a progress line. Thread-safe.

    `sizes` has the work for each, in the unit of the line; 0 if it is not known yet.
    """

    def __init__(self, line: Progress, sizes: Mapping[str, int]) -> None:
        self._line = line
        self._sizes = dict(sizes)
        self._done = dict.fromkeys(sizes, 0)
        self._names = list(sizes)
        self._lock = threading.Lock()
        self._show()

    def advance(self, name: str, size: int, done: int, _awaited: str) -> None:
        """Note how far the work on a package has come."""
        with self._lock:
            if name in self._names:
                self._sizes[name], self._done[name] = size, done
                self._show()

    def finish(self, name: str) -> None:
        """Note that the work on a package is done."""
        with self._lock:
            self._names.remove(name)
            self._done[name] = self._sizes[name]
            self._show()

    def _show(self) -> None:
        total, done = sum(self._sizes.values()), sum(self._done.values())
        self._line.show(total, done, next(iter(self._names), ""))


class _PipTransport(Transport):
    """Refuses the pages that pip passes over for their type, and the resolver would read."""

    needs_upload_times = False
    """pip reads them only from JSON, and fails without them."""

    def send(self, request: Request) -> Response:
        response = super().send(request)
        is_page = response.status == 200 and "text/html" in request.headers.get("Accept", "")
        content_type = response.headers.get("content-type", "")
        lacks_times = self.needs_upload_times and "json" not in content_type
        if is_page and (lacks_times or not is_standard_page(content_type)):
            response.close()
            raise BadAnswer("a page has a Content-Type that pip does not read")
        return response


class PipFetcher:
    """The requests of one command. Close it after use. Raises FallbackToPip and DpipError.

    Files go to `folder`, and parsed pages and metadata stay in the home.
    """

    def __init__(self, examined: ExaminedCommand, folder: Path) -> None:
        options, pip, environ = examined.options, examined.pip, examined.command.environ
        self._options = options
        self.chosen_folder = folder / "files-chosen"
        self.on_early_wheel: Callable[[CandidateFile, Path], object] = lambda _file, _path: None
        """Called, in any thread, with each verified wheel that arrives before `choose` returns."""
        self._advance: Callable[[str, int, int, str], None] = lambda *_: None
        indexes, links = options.indexes(pip.default_index), options.values(Option.FIND_LINKS)
        for place in links:
            if "://" not in place.removeprefix("file://") and any(local_path(place).glob("*.htm*")):
                raise FallbackToPip("a folder of --find-links has pages")
        self.sources = ("",) * bool(links) + tuple(indexes)
        routing, agent = examined.command.session.routing, f"pip/{pip.version} dpip/{__version__}"
        assert routing is not None, "without a node, pip does the job"
        # These are for the hosts that the node does not answer for.
        connection = routing.settings.of(agent)._replace(
            client_certificate=options.get(Option.CLIENT_CERT),
            trusted_hosts=tuple(options.values(Option.TRUSTED_HOST)),
        )
        transport = _PipTransport(
            indexes,
            connection,
            timeout=float(options.get(Option.TIMEOUT, PIP_TIMEOUT)),
            attempts=1,
            use_keyring=False,
            user_agent=agent,
            relay=NodeRelay(routing),
        )
        transport.needs_upload_times = bool(options.get(Option.UPLOADED_PRIOR_TO))
        refresh = confirms_pages(options, pip, has_rules=routing.has_rules)
        # Each index is asked by name, see `page_key`.
        config = IndexConfig(
            indexes=(),
            find_links=tuple(links),
            refresh=refresh,
            relay_kind=RelayKind.FILTER,
            sources_digest=routing.node.sources_digest,
            may_build=False,
            whole_up_to=WHOLE_UP_TO,
        )
        home = Home(find_home(environ=environ))
        # A page that is only confirmed shows no type, so those that must be JSON are kept apart.
        filename = f"json-{FILE_NAME}" if transport.needs_upload_times else FILE_NAME
        cache = ResolveCache(home.resolver_cache / filename, warn=lambda _line: None)
        self._resolving = progress(options, "resolving")
        self._counts = (0, 0)
        self._received = Counter[str]()
        self._resolver = Resolver(
            config, cache, folder, time.time(), self._count, transport=transport,
            on_wheel=lambda file, path: self.on_early_wheel(file, path),  # noqa: PLW0108 - set later
        )  # fmt: skip

    def _count(self, requested: int, received: int) -> None:
        self._counts = (requested, received)

    def _show_large_download(self, filename: str, size: int) -> None:
        """Keep the line moving while a wheel of unknown size turns out to be large."""
        self._received[filename] += size
        if self._received[filename] > WHOLE_UP_TO:
            received = format_size(self._received[filename])
            self._resolving.show(*self._counts, f"{received} of {filename}")

    def close(self) -> None:
        """Stop all requests."""
        self._resolver.close()

    def choose(self, request: PipRequest, build: Build) -> list[PipChoice]:
        """Return pip's choices. `build` gives the dependencies of source archives."""
        search = PipSearch(request, self._resolver.facts)
        self._resolver.downloads.on_chunk = self._show_large_download
        with self._resolving:
            while isinstance(result := search.run(), FactRequest):
                if result.metadata and result.metadata[0].kind == "sdist":
                    search.built.update(build(result.metadata))
                else:
                    awaited = [split_page_key(key)[0] for key in result.projects]
                    awaited += [file.filename for file in result.metadata]
                    self._resolving.show(*self._counts, awaited[0])
                    self._resolver.facts.fetch(result)
        for file in (choice.file for choice in result if choice.file):
            debug_log.debug("chose %s from %s", file.filename, file.url)
            if unquote(urlsplit(file.url).path).rpartition("/")[2] != file.filename:
                # pip goes by the URL.
                raise FallbackToPip(f"the URL of {file.filename} has another name")
        return result

    def download_locked(
        self, request: PipRequest, is_prepared: Callable[[CandidateFile], bool] = lambda _: False
    ) -> None:
        """Get the wheels of a lock file, except those that are installed or at hand prepared.

        This goes before `choose`: a lock has no metadata, and its wheels are needed whole anyway.
        """
        wheels = {}
        for name, file in request.locked.items():
            installed = request.installed.get(name)
            release = release_of(file.filename)
            is_installed = installed and release and str(release[1]) == installed.version
            if file.kind == "wheel" and not is_installed and not is_prepared(file):
                wheels[name] = file

        def get(name: str) -> None:
            file = wheels[name]
            path, _ = self._resolver.downloads.get(file.url, file.filename, file.sha256)
            wheel_metadata(path, file.filename)  # It refuses what programs would read differently.
            self.on_early_wheel(file, path)

        self._in_parallel(wheels, get)

    def fetch_each(
        self, choices: Sequence[PipChoice], fetch: Callable[[PipChoice, CandidateFile], Result]
    ) -> dict[str, Result]:
        """Call `fetch` in parallel for the files of choices; return its results by project.

        It gets each file with a SHA-256 that the user allows, and calls `download` or `confirm`.
        """
        by_name = {choice.record.name: choice for choice in choices}
        files = {name: choice.file for name, choice in by_name.items() if choice.file}
        return self._in_parallel(
            files, lambda name: fetch(by_name[name], self._with_hash(by_name[name]))
        )

    def _in_parallel(
        self, files: Mapping[str, CandidateFile], fetch: Callable[[str], Result]
    ) -> dict[str, Result]:
        # The largest first, so that it does not come last and alone.
        names = sorted(files, key=lambda name: files[name].size or 0, reverse=True)
        with progress(self._options, "downloading", is_bytes=True) as line:
            awaited = AwaitedPackages(line, {name: files[name].size or 0 for name in names})
            self._advance = awaited.advance

            def fetch_one(name: str) -> tuple[str, Result]:
                result = fetch(name)
                awaited.finish(name)
                return name, result

            results = dict(in_parallel([partial(fetch_one, x) for x in names], MAX_TRANSFERS))
        return {name: results[name] for name in files}

    def download(self, choice: PipChoice, file: CandidateFile, have: Path | None = None) -> Path:
        """Download and verify a file into `chosen_folder`, unless the folder `have` has it."""
        if have is not None and (present := inside(have, file.filename)).exists():
            if hash_of(present) != file.sha256:
                raise FallbackToPip(f"the folder has another {file.filename}")
            return present
        name = choice.record.name
        pin = Pin(name, choice.record.version, file, (file,), choice.record, file)
        (path,) = self._resolver.download([pin], self.chosen_folder, partial(self._advance, name))
        return path

    def confirm(self, file: CandidateFile) -> bool:
        """Return whether a download would now bring a file with this SHA-256.

        This asks for the first byte. The node treats that like the whole download: it applies its
        rules, notes who has got the file, and fetches and verifies the file if it lacks it. Its
        ETag is the hash. Any other answer, such as that of a host without a node, proves nothing.
        """
        # For these, `download` asks nobody.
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
        """Return a file with its SHA-256, which takes a download if its page has none."""
        assert choice.file is not None
        file = replace(choice.file, url=choice.file.url.partition("#")[0])
        if file.sha256 is None:
            file = self._resolver.downloads.hashed(file, keep=True)
        allowed = [each for given in choice.by_user for each in given.hashes]
        if allowed and f"sha256:{file.sha256}" not in allowed:
            raise FallbackToPip(f"{file.filename} has none of the required hashes")
        return file
