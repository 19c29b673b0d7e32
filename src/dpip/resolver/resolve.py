"""The resolver: fetches facts from indexes, and runs the solver on them.

The search does no I/O: it runs until it lacks a fact, and says which. `run_session` is the loop
that fetches these and lets it go on. `Resolver` owns the parts that do the fetching:

    facts (`fetcher.py`) ─┬─ indexes ────── project pages
                          ├─ metadata ───── dependencies of listed files ─┐
                          └─ direct_urls ── folders, URLs, repositories ──┴─ sdist_reader

The last may have to build a source archive to learn its dependencies. A build has requirements of
its own, so a resolve can contain further resolves, see `BuildRequirements`.

Each part is created on first use, and the slow ones are imported only then: most resolves meet no
direct reference, and build nothing.
"""

from __future__ import annotations

from functools import cached_property
from time import monotonic
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.base.errors import DpipError
from dpip.base.http.transport import Transport
from dpip.base.timeouts import Timeouts
from dpip.resolver import download_pins
from dpip.resolver.errors import BuildFailed
from dpip.resolver.fetch.downloads import Downloads
from dpip.resolver.fetch.find_links import FindLinks, is_on_disk
from dpip.resolver.fetch.project_pages import ProjectPages, ProxyKind, SharedPages
from dpip.resolver.fetcher import FactFetcher
from dpip.resolver.markers.environment import current_target
from dpip.resolver.metadata import records
from dpip.resolver.metadata.sources import MetadataReader
from dpip.resolver.missing_hashes import with_hashes
from dpip.resolver.search.report import CONCLUSION
from dpip.resolver.search.request import ResolveRequest, UserRequirement
from dpip.resolver.search.requirement_chain import with_requirement_chain
from dpip.resolver.search.result import Impossible, Solution
from dpip.resolver.search.session import run_search
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.resolver.fetch.cache import ResolveCache
    from dpip.resolver.metadata.direct_url import DirectUrlReader
    from dpip.resolver.metadata.isolated_build import BuildOptions, BuildProcesses
    from dpip.resolver.metadata.sdist import SdistReader
    from dpip.resolver.search.facts import FactRequest, Facts, PackageSource
    from dpip.resolver.search.report import Explanation
    from dpip.resolver.search.result import Pin
    from dpip.simple.routing import Routes


class IndexConfig(msgspec.Struct, frozen=True):
    """Indexes in order of priority, and how to reach them. URLs may contain credentials."""

    indexes: tuple[str, ...]
    find_links: tuple[str, ...] = ()
    offline: bool = False
    refresh: bool = False
    """Check all pages with the index, also those that caches in between have."""
    connection: ConnectionSettings | None = None
    """Connection settings; None: those of the environment."""
    proxy: ProxyKind = ProxyKind.PLAIN
    """What the proxy in `connection` does."""
    routes: Routes | None = None
    """Projects that are routed elsewhere are never requested from the indexes."""
    may_build: bool = True
    """Whether code of source archives may run to find out their dependencies."""
    builds: BuildOptions | None = None
    no_sources: tuple[str, ...] = ()
    """Names, or ":all:", for which the sources in directories and repositories are ignored."""
    logins: tuple[str, ...] = ()
    """URLs with the credentials for their hosts, besides those in `indexes`."""
    commits: tuple[tuple[str, str], ...] = ()
    """URLs of repositories, each with the commit to read in place of its revision."""
    whole_up_to: int = 0
    """Wheels up to this many bytes that have no metadata file are read whole, and kept."""


class Resolver:
    """Resolves requests, and fetches or builds the wheels of their pins. Close it after use.

    `now` is used as the current time for the whole run, in seconds since the epoch. `progress` is
    called with the numbers of facts requested and received. Parts are created when
    they are first needed, so that the first request is sent early. `transport` replaces the one
    that `config` describes.
    """

    def __init__(
        self,
        config: IndexConfig,
        cache: ResolveCache,
        directory: Path,
        now: float,
        progress: Callable[[int, int], Any] = lambda _requested, _received: None,
        *,
        transport: Transport | None = None,
    ) -> None:
        self.config = config
        self.cache = cache
        self.now = now
        self._directory = directory
        self._built: dict[str, Path] = {}
        self.transport = transport or Transport(
            (*config.indexes, *config.logins),
            config.connection,
            # Offline, a proxy that caches may still be asked, but only for what it has already.
            only_cached=config.offline and config.proxy is not ProxyKind.PLAIN,
        )
        self._progress = progress

    def solve(
        self,
        request: ResolveRequest,
        facts: FactFetcher | None = None,
        *,
        with_hints: bool = True,
        on_conflict: Callable[[Explanation], object] = lambda _first: None,
    ) -> Solution | Impossible:
        """Return the solution, or the explanation why there is none.

        Raises DpipError if an index fails. `facts` are those of this run by default.
        `on_conflict` gets the first conflict at once; hints may take seconds more.
        """
        facts = facts or self.facts
        try:
            outcome = run_session(
                request, facts, facts.fetch, with_hints=with_hints, on_conflict=on_conflict
            )
        except DpipError as error:
            raise with_requirement_chain(error, request, facts.records()) from error.__cause__
        if self.config.find_links and isinstance(outcome, Solution):
            # A folder lists no hashes, but its files are cheap to hash. Other files without one
            # take a download, which is left to callers that need it.
            return with_hashes(outcome, self.downloads, is_on_disk)
        return outcome

    def download(
        self,
        pins: Sequence[Pin],
        directory: Path,
        progress: Callable[[int, int, str], Any] = lambda _total, _done, _name: None,
    ) -> list[Path]:
        """Download and verify the files of pins; return their paths in `directory`, in order.

        Pins without a file are skipped. `progress` is called with the total number of bytes, those
        done, and the package. Raises DpipError; see `download_pins.py`.
        """
        return download_pins.download(pins, directory, self.downloads, progress)

    def wheel(self, pin: Pin, build_requirements: BuildRequirements | None = None) -> Path:
        """Return a pin's wheel, downloaded or built. Raises DpipError.

        `build_requirements` is given if the wheel is itself needed for a build.
        """
        file = pin.file
        if not pin.has_file:
            # A folder or a repository has no hash to cache its wheel by. It is built in each run,
            # but only once.
            if pin.url not in self._built:
                reader = (build_requirements or self).direct_urls
                self._built[pin.url] = reader.wheel(pin.url, self._directory / "built")
            return self._built[pin.url]
        path, _ = self.downloads.get(file.url, file.filename, file.sha256)
        if file.kind == "wheel":
            return path
        built = sorted((path.parent / "built").glob("*.whl"))
        # dpip on another Python may have built one.
        built = [wheel for wheel in built if current_target().rank(wheel.name) is not None]
        # Options such as --config-settings may give another wheel than that of a plain build.
        if built and not self.config.builds:
            return built[0]
        return self._build(path, file.filename, build_requirements or self._build_requirements)

    def _build(self, path: Path, filename: str, build_requirements: BuildRequirements) -> Path:
        """Build the wheel of a source archive, and move it into the cache when it is complete."""
        from dpip.resolver.metadata.sdist import unpack  # noqa: PLC0415 - rarely needed

        # `wheel` never looks into the second folder, so later plain runs do not get such a wheel.
        target = path.parent / ("built-otherwise" if self.config.builds else "built")
        target.mkdir(parents=True, exist_ok=True)
        with self.processes.temporary_directory("dpip-sdist-", target) as directory:
            tree = unpack(path, directory / "tree", filename)
            wheel = build_requirements.sdist_reader().wheel(tree, directory / "out", filename)
            return wheel.replace(target / wheel.name)

    def close(self) -> None:
        """Stop, and close the cache."""
        self.stop()
        self.cache.close()

    def stop(self) -> None:
        """Stop requests and builds, and close connections."""
        # `cached_property` keeps a part there. One that was never used is not created to be closed.
        if "facts" in self.__dict__:
            self.facts.close()
        if "processes" in self.__dict__:
            self.processes.stop()
        self.transport.close()

    # -- parts, created on first use

    @cached_property
    def facts(self) -> FactFetcher:
        """Fetches the pages and metadata that the solver needs."""
        return FactFetcher(self.indexes, self, progress=self._progress)

    @cached_property
    def indexes(self) -> ProjectPages:
        """Reads project pages."""
        return ProjectPages(
            self.config.indexes,
            self.transport,
            self.cache,
            now=self.now,
            find_links=self._find_links(),
            offline=self.config.offline,
            refresh=self.config.refresh,
            routes=self.config.routes,
            proxy=self.config.proxy,
        )

    def _find_links(self) -> FindLinks | None:
        if not self.config.find_links:
            return None
        return FindLinks(self.config.find_links, self.transport)

    @cached_property
    def metadata(self) -> MetadataReader:
        """Reads the dependencies of listed files."""
        return self.metadata_reader(lambda: self.sdist_reader)

    def metadata_reader(self, sdist_reader: Callable[[], SdistReader]) -> MetadataReader:
        """Return a reader that uses `sdist_reader` for source archives."""
        return MetadataReader(
            self.transport,
            self.cache,
            self.downloads,
            sdist_reader,
            offline=self.config.offline,
            keep_builds=not self.config.builds,
            whole_up_to=self.config.whole_up_to,
        )

    @cached_property
    def direct_urls(self) -> DirectUrlReader:
        """Reads direct references."""
        return self.direct_url_reader(self.metadata, self.sdist_reader)

    def direct_url_reader(self, metadata: MetadataReader, sdists: SdistReader) -> DirectUrlReader:
        """Return a reader of direct references that uses these readers."""
        from dpip.resolver.metadata.direct_url import DirectUrlReader  # noqa: PLC0415

        offline, no_sources = self.config.offline, self.config.no_sources
        return DirectUrlReader(
            self.downloads, metadata, sdists,
            offline=offline, no_sources=no_sources, commits=self.config.commits,
        )  # fmt: skip

    @cached_property
    def downloads(self) -> Downloads:
        """Downloads whole files."""
        return Downloads(self._directory / "files", self.transport, offline=self.config.offline)

    @cached_property
    def sdist_reader(self) -> SdistReader:
        """Reads and builds source archives."""
        if not self.config.may_build:
            from dpip.resolver.metadata.sdist import UnbuiltSdistReader  # noqa: PLC0415

            return UnbuiltSdistReader()
        return self._build_requirements.sdist_reader()

    @cached_property
    def _build_requirements(self) -> BuildRequirements:
        return BuildRequirements(self, SharedPages(self.indexes))

    @cached_property
    def processes(self) -> BuildProcesses:
        """The running builds."""
        from dpip.resolver.metadata.isolated_build import BuildProcesses  # noqa: PLC0415

        # Since Python 3.12, several threads may get here, and `stop` must reach all their builds.
        first: BuildProcesses = self.__dict__.setdefault("processes", BuildProcesses())
        return first


BUILD_ORIGIN = "[build-system] requires"
MAX_REASON = 300
"""Maximum length of the reason in an error message."""


class BuildRequirements:
    """Provides build requirements. `chain` names the projects whose builds are in progress.

    A build runs in a worker thread of a resolve. Its requirements (PEP 518) are resolved with
    separate facts and threads, because two runs that share them could wait for each other. A
    project that is being built cannot be a build requirement from source of itself, even
    indirectly; this ends cycles.
    """

    def __init__(self, resolver: Resolver, pages: SharedPages, chain: tuple[str, ...] = ()) -> None:
        self._resolver = resolver
        self._pages = pages
        self._chain = chain

    def sdist_reader(self) -> SdistReader:
        """Return a reader of source archives whose builds use these build requirements."""
        from dpip.resolver.metadata.isolated_build import IsolatedBuilder  # noqa: PLC0415
        from dpip.resolver.metadata.sdist import SdistReader  # noqa: PLC0415 - rarely needed

        return SdistReader(
            IsolatedBuilder(self.provide, self._resolver.processes, self._resolver.config.builds)
        )

    def provide(
        self, requires: Sequence[str], where: str, sources: Sequence[PackageSource] = ()
    ) -> list[Path]:
        """Return the wheels to install for the build of `where`. Raises BuildFailed."""
        name = _project_of(where)
        if name in self._chain:
            chain = " > ".join((*self._chain, name))
            raise BuildFailed(f"{where} requires itself to build ({chain})")
        # A build requirement may have only a source archive too. Its build sees the longer chain.
        inner = BuildRequirements(self._resolver, self._pages, (*self._chain, name))
        facts = inner.facts()
        try:
            request = _build_request(requires, self._resolver.config.builds, sources)
            solution = self._resolver.solve(request, facts, with_hints=False)
        finally:
            facts.close()
        if not isinstance(solution, Solution):
            reason = _reason(solution.explanation.lines[-1])
            raise BuildFailed(f"{where}: its build requirements cannot be met: {reason}")
        return [self._resolver.wheel(pin, inner) for pin in solution.pins]

    def facts(self) -> FactFetcher:
        """Return facts for one resolve. Only the pages are shared."""
        return FactFetcher(self._pages, self)

    @property
    def direct_urls(self) -> DirectUrlReader:
        """A reader of direct references whose builds use these build requirements."""
        return self._resolver.direct_url_reader(self.metadata, self.sdist_reader())

    @property
    def metadata(self) -> MetadataReader:
        """A reader of listed files whose builds use these build requirements."""
        return self._resolver.metadata_reader(self.sdist_reader)


def _project_of(where: str) -> str:
    """Return the project name in a source archive's file name; a path is returned as it is."""
    stem, dash, _ = where.rpartition("-")
    return normalize(stem) if dash and "/" not in where else where


def _reason(line: str) -> str:
    """Return the reason in the last sentence of an explanation, without its standard phrases.

    "You require" and "your requirements" would be wrong here: these are the requirements of a
    build. Of "Because you require x ([build-system] requires), but no index has a project x, your
    requirements cannot be satisfied.", what is left is "no index has a project x".
    """
    _, _, rest = line.partition(f"({BUILD_ORIGIN})")
    reason = (rest or line).removesuffix(f", {CONCLUSION}.")
    return reason.removeprefix(",").strip().removeprefix("and ").removeprefix("but ")[:MAX_REASON]


def _build_request(
    requires: Sequence[str], options: BuildOptions | None, sources: Sequence[PackageSource]
) -> ResolveRequest:
    given = tuple(
        UserRequirement(records.parse_requirement(line, BUILD_ORIGIN), BUILD_ORIGIN)
        for line in requires
    )
    constraints = options.constraints if options else ()
    # The build runs on this Python and this machine, whatever the outer resolve is for.
    return ResolveRequest(given, current_target(), constraints, sources=tuple(sources))


def run_session(
    request: ResolveRequest,
    facts: Facts,
    fetch: Callable[..., None],
    *,
    with_hints: bool = True,
    on_conflict: Callable[[Explanation], object] = lambda _first: None,
) -> Solution | Impossible:
    """Run the search, and fetch the facts that it needs, until there is a result.

    `fetch` is called with a FactRequest; for hints, also with the most seconds that it may take.
    """
    start = monotonic()
    outcome = run_search(request, facts, fetch)
    if isinstance(outcome, Solution) or not with_hints:
        return outcome
    from dpip.resolver.search import diagnosis  # noqa: PLC0415 - rarely needed

    on_conflict(outcome.explanation)
    # A hint is found by solving again with a changed request, which takes about as long as the
    # search did. So hints get as much time as that has taken, within two limits.
    timeouts, now = Timeouts.from_environment(), monotonic()
    end = now + min(max(timeouts.hints, now - start), timeouts.longest_hints)

    def fetch_for_hints(needed: FactRequest) -> None:
        nonlocal end
        try:
            fetch(needed, max(0.0, end - monotonic()))
        except DpipError:
            end = 0.0  # The explanation matters more than an index that fails now.

    def is_late() -> bool:
        return monotonic() >= end

    first = outcome.explanation
    return Impossible(diagnosis.explain(request, first, facts, fetch_for_hints, is_late))
