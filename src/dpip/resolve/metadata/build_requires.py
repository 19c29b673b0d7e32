"""Build requirements: resolves and fetches what isolated builds need (PEP 518).

A build runs in a worker thread of a resolve. Its requirements are resolved with separate facts and
threads, because two runs that share them could wait for each other. A project that is being built
cannot be a build requirement from source of itself, even indirectly; this ends cycles.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from dpip.resolve.errors import BuildFailed
from dpip.resolve.names import normalize

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from dpip.resolve.fetch.fetcher import FactFetcher
    from dpip.resolve.fetch.project_pages import IndexClient
    from dpip.resolve.metadata.direct_url import DirectUrlReader
    from dpip.resolve.metadata.isolated_build import BuildOptions
    from dpip.resolve.metadata.sdist import SdistReader
    from dpip.resolve.metadata.sources import MetadataReader
    from dpip.resolve.resolver import Resolver
    from dpip.resolve.search.facts import PackageSource, ProjectPage, UnavailableFact
    from dpip.resolve.search.request import ResolveRequest

ORIGIN = "[build-system] requires"
MAX_REASON = 300
"""Maximum length of the reason in an error message."""


class BuildRequirements:
    """Provides build requirements. `chain` names the projects whose builds are in progress."""

    def __init__(self, resolver: Resolver, pages: SharedPages, chain: tuple[str, ...] = ()) -> None:
        self._resolver = resolver
        self._pages = pages
        self._chain = chain

    def sdist_reader(self) -> SdistReader:
        """Return a reader of source archives whose builds use these build requirements."""
        from dpip.resolve.metadata.isolated_build import IsolatedBuilder
        from dpip.resolve.metadata.sdist import SdistReader

        return SdistReader(
            IsolatedBuilder(self.provide, self._resolver.processes, self._resolver.config.builds)
        )

    def provide(
        self, requires: Sequence[str], where: str, sources: Sequence[PackageSource] = ()
    ) -> list[Path]:
        """Return the wheels to install for the build of `where`. Raises BuildFailed."""
        from dpip.resolve.search.result import Solution

        name = project_of(where)
        if name in self._chain:
            chain = " > ".join((*self._chain, name))
            raise BuildFailed(f"{where} requires itself to build ({chain})")
        inner = BuildRequirements(self._resolver, self._pages, (*self._chain, name))
        facts = inner.facts()
        try:
            request = _request(requires, self._resolver.config.builds, sources)
            solution = self._resolver.solve(request, facts, with_hints=False)
        finally:
            facts.close()
        if not isinstance(solution, Solution):
            reason = _reason(solution.explanation.lines[-1])
            raise BuildFailed(f"{where}: its build requirements cannot be met: {reason}")
        return [self._resolver.wheel(pin, inner) for pin in solution.pins]

    def facts(self) -> FactFetcher:
        """Return facts for one resolve. Only the pages are shared."""
        from dpip.resolve.fetch.fetcher import FactFetcher

        return FactFetcher(self._pages, self._metadata, self.direct_urls)

    def direct_urls(self) -> DirectUrlReader:
        """Return a reader of direct references whose builds use these build requirements."""
        return self._resolver.direct_url_reader(self._metadata(), self.sdist_reader())

    def _metadata(self) -> MetadataReader:
        return self._resolver.metadata_reader(self.sdist_reader)


class SharedPages:
    """Project pages, cached in memory for all builds of a run."""

    def __init__(self, pages: IndexClient) -> None:
        self._pages = pages
        self._kept: dict[str, ProjectPage | UnavailableFact] = {}
        self._lock = threading.Lock()

    def cached(self, name: str) -> ProjectPage | UnavailableFact | None:
        """Return a page without any request, or None."""
        with self._lock:
            found = self._kept.get(name)
        return found or self._pages.cached(name)

    def project(self, name: str) -> ProjectPage | UnavailableFact:
        """Return a page, and request it if needed."""
        found = self._pages.project(name)
        with self._lock:
            return self._kept.setdefault(name, found)


def project_of(where: str) -> str:
    """Return the project name in a source archive's file name; a path is returned as it is."""
    stem, dash, _ = where.rpartition("-")
    return normalize(stem) if dash and "/" not in where else where


def _reason(line: str) -> str:
    """Return the reason in the last sentence of an explanation, without its standard phrases."""
    from dpip.resolve.search.report import CONCLUSION

    _, _, rest = line.partition(f"({ORIGIN})")
    reason = (rest or line).removesuffix(f", {CONCLUSION}.")
    return reason.removeprefix(",").strip().removeprefix("and ").removeprefix("but ")[:MAX_REASON]


def _request(
    requires: Sequence[str], options: BuildOptions | None, sources: Sequence[PackageSource]
) -> ResolveRequest:
    from dpip.resolve.markers.environment import current_target
    from dpip.resolve.metadata import records
    from dpip.resolve.search.request import ResolveRequest, UserRequirement

    given = tuple(
        UserRequirement(records.parse_requirement(line, ORIGIN), ORIGIN) for line in requires
    )
    constraints = options.constraints if options else ()
    return ResolveRequest(given, current_target(), constraints, sources=tuple(sources))
