"""The resolver: fetches facts from indexes, and runs the solver on them.

The search does no I/O: it runs until it lacks a fact, and says which. `run_search` is the loop
that fetches these and lets it go on. `Resolver` owns the parts that do the fetching:

    facts (`fetcher.py`) ─┬─ indexes ──────────── project pages
                          └─ readers ─┬─ metadata ───── dependencies of listed files ─┐
                                      └─ direct_urls ── folders, URLs, repositories ──┴─ sdists

The last may have to build a source archive to learn its dependencies. A build has requirements of
its own, so a resolve can contain further resolves, see `DependencyReaders`.

The last two are imported on first use: most resolves meet no direct reference, and build nothing.
"""

from __future__ import annotations

from contextlib import contextmanager
from functools import cached_property
from time import monotonic
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from dpip.base import debug_log
from dpip.base.errors import DpipError
from dpip.base.http.errors import HttpFailure
from dpip.base.http.transport import Transport
from dpip.base.http.urls import is_on_web
from dpip.base.timeouts import Timeouts
from dpip.resolver import download_pins
from dpip.resolver.config import BuildOptions, IndexConfig, RelayKind
from dpip.resolver.errors import BuildFailed
from dpip.resolver.fetch.downloads import DEAD_LINK, Downloads
from dpip.resolver.fetch.find_links import is_on_disk
from dpip.resolver.fetch.project_pages import ProjectPages
from dpip.resolver.fetcher import FactFetcher
from dpip.resolver.locations import fragment, project_folder
from dpip.resolver.locked_hashes import HashedFacts, with_locked_hashes
from dpip.resolver.markers.environment import current_target
from dpip.resolver.metadata import records
from dpip.resolver.metadata.cache_keys import CacheKeys
from dpip.resolver.metadata.sources import MetadataReader
from dpip.resolver.missing_hashes import with_hashes
from dpip.resolver.search.facts import DirectReference, ProjectPage
from dpip.resolver.search.request import ResolveRequest, UserRequirement
from dpip.resolver.search.requirement_chain import with_requirement_chain
from dpip.resolver.search.result import Impossible, Solution
from dpip.resolver.search.session import run_search
from dpip.resolver.search.sources import sources_of
from dpip.simple.names import project_from_filename

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.base.git.sources import GitSource
    from dpip.resolver.fetch.cache import ResolveCache
    from dpip.resolver.metadata.direct_url import DirectUrlReader
    from dpip.resolver.metadata.isolated_build import BuildProcesses
    from dpip.resolver.metadata.sdist import SdistReader
    from dpip.resolver.search.facts import (
        CandidateFile,
        FactRequest,
        Facts,
        PackageSource,
    )
    from dpip.resolver.search.report import Explanation
    from dpip.resolver.search.result import Pin


class Resolver:
    """Resolves requests, and fetches or builds the wheels of their pins. Close it after use.

    Args:
        config: The indexes, and how to reach them.
        cache: Keeps pages and metadata between runs.
        directory: The folder for downloaded files and built wheels.
        now: The current time for the whole run, in seconds since the epoch.
        progress: Called with the numbers of facts requested and received.
        transport: The HTTP client to use in place of the one that `config` describes.
        stored_repository: Called with the URL and the revision of each git dependency. It may
            return a local repository, which is then read in place of the host.
        on_wheel: Called, in any thread, with each wheel that is downloaded whole for its metadata
            (`IndexConfig.whole_up_to`), and with its path. The wheel has been verified.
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
        stored_repository: Callable[[GitSource], Path | None] = lambda _source: None,
        on_wheel: Callable[[CandidateFile, Path], object] = lambda _file, _path: None,
    ) -> None:
        self.config = config
        self.cache = cache
        self.now = now
        self.stored_repository = stored_repository
        self.on_wheel = on_wheel
        self.request: ResolveRequest | None = None
        """The caller's latest request. Its sources and its rules on files also hold for builds."""
        self._directory = directory
        self._progress = progress
        self._has_confirmed = False
        self.unmet_build_requirements: list[str] = []
        """The projects in each conflict that has kept a source archive from being built."""
        self.build_warnings: list[str] = []
        """The warnings from resolving the requirements of the builds so far."""
        self._built: dict[str, Path] = {}
        self.transport = transport or Transport(
            (*config.indexes, *config.credentials, *filter(is_on_web, config.find_links)),
            config.connection,
            # Offline, the relay may still be asked, but only for what it has already.
            only_cached=config.offline and config.relay_kind is not RelayKind.NONE,
            relay=config.relay,
        )
        self.downloads = Downloads(directory / "files", self.transport, offline=config.offline)
        self.indexes = ProjectPages(config, self.transport, cache, now)
        self.cache_keys = CacheKeys(config, self.transport)
        self.readers = DependencyReaders(self)
        self.facts = self.readers.open_facts(progress)

    def solve(
        self,
        request: ResolveRequest,
        facts: FactFetcher | None = None,
        *,
        with_hints: bool = True,
        confirms_failure: bool = False,
        on_conflict: Callable[[Explanation], object] = lambda _first: None,
    ) -> Solution | Impossible:
        """Return the solution, or the explanation why there is none.

        Raises DpipError if an index fails.

        Args:
            request: The requirements, the target environment and the options.
            facts: The source of pages and metadata. Default: that of this run.
            with_hints: Whether a failure suggests what to change, which may take seconds more.
            confirms_failure: Whether to call `confirm_pages` before failing, and to solve again if
                a page has changed. Set it if a failure ends the command, and not for a mere trial.
            on_conflict: Called with the first conflict at once, before the search for hints.
        """
        is_for_build = facts is not None
        if facts is None:
            self.request, facts = request, self.facts
            self.cache_keys.package_sources = request.sources
        hashed, start = HashedFacts(request, facts, self.downloads), monotonic()
        try:
            outcome = run_search(request, hashed, hashed.fetch)
        except DpipError as error:
            # The release may have got a wheel meanwhile, or have been deleted.
            is_dead = isinstance(error, HttpFailure) and error.status in DEAD_LINK
            may_be_over = is_dead or isinstance(error, BuildFailed)
            if confirms_failure and may_be_over and self.confirm_pages():
                return self.solve(request, with_hints=with_hints, on_conflict=on_conflict)
            raise with_requirement_chain(error, request, facts.records()) from error.__cause__
        if not is_for_build and self._ask_supplemental_indexes(request):
            return self.solve(
                request,
                with_hints=with_hints,
                confirms_failure=confirms_failure,
                on_conflict=on_conflict,
            )
        if isinstance(outcome, Impossible):
            seconds = monotonic() - start
            if confirms_failure and self.confirm_pages():
                return self.solve(request, with_hints=with_hints, on_conflict=on_conflict)
            if with_hints:
                on_conflict(outcome.explanation)
                outcome = add_hints(outcome, request, hashed, hashed.fetch, seconds)
            explanation = self._naming_hiding_indexes(outcome.explanation)
            hints = (*self._about_dropped_files(request, (), facts), *explanation.hints)
            return Impossible(replace(explanation, hints=hints))
        for pin in outcome.pins:
            debug_log.debug("chose %s from %s", pin.file.filename or pin.name, pin.file.url)
        warnings = (*outcome.warnings, *self._about_dropped_files(request, outcome.pins, facts))
        if not is_for_build:
            warnings += tuple(sorted(set(self.build_warnings)))
        outcome = replace(outcome, warnings=warnings)
        if self.config.find_links:
            # A folder lists no hashes, but its files are cheap to hash. Other files without one
            # take a download, which is left to callers that need it.
            return with_hashes(outcome, self.downloads, is_on_disk)
        return outcome

    def confirm_pages(self) -> bool:
        """Check the pages read so far with their indexes, and return whether any has changed.

        If so, it is worth solving again: from now on, all pages are current. Only the first call
        makes requests, and none does when offline. Raises DpipError if an index fails.
        """
        if self._has_confirmed:
            return False
        self._has_confirmed = True
        current = self.indexes.confirmed()
        if current is None:
            return False
        self._use_pages(current)
        return True

    def _use_pages(self, pages: ProjectPages) -> None:
        # A fact never changes, so the new pages need a new fetcher.
        self.facts.close()
        self.indexes = pages
        self.facts = self.readers.open_facts(self._progress)

    def _ask_supplemental_indexes(self, request: ResolveRequest) -> bool:
        """Extend the rule to the projects that need those indexes; return whether any is new.

        A supplemental index is often PyPI. Like poetry and pdm, dpip tells it only those names for
        which the other indexes cannot meet a requirement.
        """
        rule = self.config.rule
        if not rule.supplemental or (unmet := _unmet_names(request, self.facts)) <= rule.search_all:
            return False
        self.config = replace(self.config, rule=replace(rule, search_all=rule.search_all | unmet))
        config = replace(self.config, refresh=self.config.refresh or self._has_confirmed)
        self._use_pages(ProjectPages(config, self.transport, self.cache, self.now))
        return True

    def _about_dropped_files(
        self, request: ResolveRequest, pins: Sequence[Pin], facts: FactFetcher
    ) -> list[str]:
        if not (dropped := facts.dropped_files()):
            return []
        from dpip.resolver.search import dropped_files  # noqa: PLC0415 - rarely needed

        return list(dropped_files.about_dropped_files(dropped, request, pins, facts.records()))

    def _naming_hiding_indexes(self, explanation: Explanation) -> Explanation:
        """Add a hint for each index that keeps others from being asked for a project in conflict.

        The others are not asked now either, because the name may be a private one.
        """
        by_index: dict[tuple[str, str], list[str]] = {}
        for name in dict.fromkeys(bound.name for bound in explanation.bounds):
            hidden = self.indexes.hiding_index(name)
            if hidden and self.config.rule.strategy == "first-index":
                index, skipped = hidden
                by_index.setdefault((index, ", ".join(skipped)), []).append(name)
        hints = [
            f"{index} is the first index that has {', '.join(names)}, so it hides any versions on"
            f" {others}; if you trust all indexes equally, use {self.config.best_match_setting}"
            for (index, others), names in by_index.items()
        ]
        further = tuple(map(self._naming_hiding_indexes, explanation.further))
        return replace(explanation, hints=(*hints, *explanation.hints), further=further)

    @contextmanager
    def with_pinned(self, files: Iterable[tuple[str, str]]) -> Iterator[Resolver]:
        """Yield a resolver with the same connections and cache, and these `pinned_files`."""
        config = replace(self.config, pinned_files=frozenset(files))
        other = Resolver(config, self.cache, self._directory, self.now, transport=self.transport)
        try:
            yield other
        finally:
            other.facts.close()

    def with_locked_hashes(self, page: ProjectPage, request: ResolveRequest) -> ProjectPage:
        """Return a page with a SHA-256 for the files that a request pins with hashes.

        `solve` does this by itself. It takes downloads if the index gives no hashes. Raises
        DpipError.
        """
        return with_locked_hashes(page, request, self.downloads)

    def download(
        self,
        pins: Sequence[Pin],
        directory: Path,
        progress: Callable[[int, int, str], Any] = lambda _total, _done, _name: None,
    ) -> list[Path]:
        """Download and verify the files of pins; return their paths in `directory`, in order.

        Raises DpipError; see `download_pins.py`.

        Pins without a file are skipped. `progress` is called with the total number of bytes, those
        done, and the package.
        """
        return download_pins.download(pins, directory, self.downloads, progress)

    def wheel(self, pin: Pin, readers: DependencyReaders | None = None) -> Path:
        """Return a pin's wheel, downloaded or built. Raises DpipError.

        A build backend may run. `readers` are those of another build, if that needs this wheel.
        """
        file, readers = pin.file, readers or self.readers
        if not pin.has_file:
            # A folder or a repository has no hash to cache its wheel by. It is built in each run,
            # but only once. Two projects may build wheels of one name at the same time.
            if pin.url not in self._built:
                folder = self._built_folder(self.cache_keys.of_source_tree(pin.url))
                self._built[pin.url] = readers.direct_urls.wheel(pin.url, folder)
            return self._built[pin.url]
        path, sha256 = self.downloads.verified(file)
        if file.kind == "wheel":
            return path
        # Not beside the archive: that may be in a cloned repository, with wheels of a stranger.
        subdirectory = fragment(pin.url).get("subdirectory", "")
        folder = self._built_folder(self.cache_keys.of_build(sha256, file.filename, subdirectory))
        built = sorted(folder.glob("*.whl"))
        # dpip on another Python may have built one.
        built = [wheel for wheel in built if current_target().rank(wheel.name) is not None]
        # Options such as --config-settings may give another wheel than that of a plain build.
        if built and not self.config.builds:
            return built[0]
        # The second folder is never looked into, so later plain runs do not get such a wheel.
        target = folder / "with-options" if self.config.builds else folder
        return self._build(path, pin, readers.sdists, target)

    def _built_folder(self, key: str) -> Path:
        return self._directory / "built" / key

    def _build(self, path: Path, pin: Pin, sdists: SdistReader, target: Path) -> Path:
        """Build the wheel of a source archive, and move it into `target` when it is complete."""
        from dpip.resolver.metadata.sdist import unpack  # noqa: PLC0415 - rarely needed

        target.mkdir(parents=True, exist_ok=True)
        with self.processes.temporary_directory("dpip-sdist-", target) as directory:
            tree = project_folder(unpack(path, directory / "tree", pin.file.filename), pin.url)
            wheel = sdists.build(tree, pin.file.filename).wheel(directory / "out")
            return wheel.replace(target / wheel.name)

    def close(self) -> None:
        """Stop requests and builds, and close the connections and the cache."""
        self.facts.close()
        # `cached_property` keeps it there. If it was never used, it is not created to be stopped.
        if "processes" in self.__dict__:
            self.processes.stop()
        self.transport.close()
        self.cache.close()

    @cached_property
    def processes(self) -> BuildProcesses:
        """The running builds."""
        from dpip.resolver.metadata.isolated_build import BuildProcesses  # noqa: PLC0415

        # Since Python 3.12, several threads may get here, and `stop` must reach all their builds.
        new = BuildProcesses(self._directory)
        first: BuildProcesses = self.__dict__.setdefault("processes", new)
        return first


BUILD_ORIGIN = "[build-system] requires"
MAX_REASON = 300
"""Maximum length of the reason in an error message."""


class DependencyReaders:
    """Reads what packages require. `chain` names the projects whose builds are in progress.

    A build runs in a worker thread of a resolve. Its requirements (PEP 518) are resolved with
    separate facts and threads, because two runs that share them could wait for each other. A
    project that is being built cannot be a build requirement from source of itself, even
    indirectly; this ends cycles.
    """

    def __init__(self, resolver: Resolver, chain: tuple[str, ...] = ()) -> None:
        self._resolver = resolver
        self._chain = chain
        self.metadata = MetadataReader(
            resolver.config,
            resolver.transport,
            resolver.cache,
            resolver.downloads,
            lambda: self.sdists,
            keys=resolver.cache_keys,
            on_wheel=resolver.on_wheel,
        )

    def open_facts(self, progress: Callable[[int, int], Any] = lambda *_: None) -> FactFetcher:
        """Return the facts for one resolve. Only the pages are shared with others."""
        pages = self._resolver.indexes
        return FactFetcher(pages, self.metadata, lambda: self.direct_urls, progress)

    @cached_property
    def direct_urls(self) -> DirectUrlReader:
        """Reads direct references."""
        from dpip.resolver.metadata.direct_url import DirectUrlReader  # noqa: PLC0415

        resolver = self._resolver
        return DirectUrlReader(
            resolver.config,
            resolver.downloads,
            self.metadata,
            self.sdists,
            resolver.stored_repository,
        )

    @cached_property
    def sdists(self) -> SdistReader:
        """Reads and builds source archives."""
        from dpip.resolver.metadata.sdist import SdistReader  # noqa: PLC0415 - rarely needed

        return SdistReader(self._resolver.config, self._resolver.processes, self.provide)

    def provide(
        self, requires: Sequence[str], where: str, sources: Sequence[PackageSource]
    ) -> list[Path]:
        """Return the wheels to install for the build of `where`. Raises BuildFailed."""
        name = _project_of(where)
        if name in self._chain:
            chain = " > ".join((*self._chain, name))
            raise BuildFailed(f"{where} requires itself to build ({chain})")
        # A build requirement may have only a source archive too. Its build sees the longer chain.
        inner = DependencyReaders(self._resolver, (*self._chain, name))
        facts = inner.open_facts()
        try:
            request = _build_request(requires, sources, self._resolver)
            solution = self._resolver.solve(request, facts, with_hints=False)
        finally:
            facts.close()
        if not isinstance(solution, Solution):
            self._resolver.unmet_build_requirements += solution.explanation.projects()
            reason = solution.explanation.cause[:MAX_REASON]
            raise BuildFailed(f"{where}: its build requirements cannot be met: {reason}")
        for warning in solution.warnings:
            kind = type(warning)  # An InstallerWarning stays one.
            self._resolver.build_warnings.append(kind(f"in the build of {where}: {warning}"))
        return [self._resolver.wheel(pin, inner) for pin in solution.pins]


def _unmet_names(request: ResolveRequest, facts: FactFetcher) -> set[str]:
    """Return the projects on which a search has seen a requirement that their page cannot meet."""
    from dpip.resolver.stored import matching_versions  # noqa: PLC0415 - rarely needed

    wanted = [each.requirement for each in (*request.requirements, *request.constraints)]
    wanted += [each for record in facts.records() for each in record.requires]
    urls = [*{*(each.url for each in wanted), *(each.url for each in request.sources)} - {""}]
    for url in urls:  # grows meanwhile
        if isinstance(direct := facts.direct(url), DirectReference):
            wanted += direct.dependencies.requires
            urls += {*(x.url for x in wanted), *(x.url for x in direct.sources)} - {"", *urls}
    return {
        each.name
        for each in wanted
        if not each.url and isinstance(page := facts.project(each.name), ProjectPage)
        if (request.universal or request.target.matches(each.marker) or "extra" in each.marker)
        and not any(matching_versions(each, page, request.target))
    }


def _project_of(where: str) -> str:
    """Return the project name in a source archive's file name; a path is returned as it is."""
    if "/" in where:
        return where
    return project_from_filename(where) or where


def _build_request(
    requires: Sequence[str], sources: Sequence[PackageSource], resolver: Resolver
) -> ResolveRequest:
    given = tuple(
        UserRequirement(records.parse_requirement(line, BUILD_ORIGIN), BUILD_ORIGIN)
        for line in requires
    )
    constraints = (resolver.config.builds or BuildOptions()).constraints
    # The build runs on this Python and this machine, whatever the outer resolve is for.
    request = ResolveRequest(given, current_target(), constraints)
    outer = resolver.request or request
    inherited = [each for each in outer.sources if not sources_of(each.name, sources)]
    # The code of build requirements runs, so safeguards matter most here. pip passes on the same.
    return replace(
        request,
        sources=(*sources, *inherited),
        formats=outer.formats,
        prefer_binary=outer.prefer_binary,
        releases=outer.releases,
        exclude_newer=outer.exclude_newer,
        exclude_newer_packages=outer.exclude_newer_packages,
    )


def add_hints(
    outcome: Impossible,
    request: ResolveRequest,
    facts: Facts,
    fetch: Callable[..., None],
    seconds: float,
) -> Impossible:
    """Return a failure with what the user can change. `seconds` is how long its search has taken.

    `fetch` is called with a FactRequest, and with the most seconds that it may take.
    """
    from dpip.resolver.search import diagnosis  # noqa: PLC0415 - rarely needed

    # A hint is found by solving again with a changed request, which takes about as long as the
    # search did. So hints get as much time as that has taken, within two limits.
    timeouts, now = Timeouts.from_environment(), monotonic()
    end = now + min(max(timeouts.hints, seconds), timeouts.longest_hints)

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
