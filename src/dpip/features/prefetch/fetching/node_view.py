"""The real indexes as the planner sees them: through the node, which stores what passes.

The node is dpip's local server. The base class, `IndexView`, documents each method in full.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.errors import DpipError
from dpip.features.prefetch.concerns import in_one_line
from dpip.features.prefetch.planning.index_view import IndexView
from dpip.resolver.errors import LoginNeeded
from dpip.resolver.search.facts import DirectReference, ProjectPage, UnavailableFact

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from dpip.features.prefetch.fetching.node_client import PrefetchClient
    from dpip.features.prefetch.planning.index_view import OnReading
    from dpip.features.prefetch.stored.offered_packages import IndexOrder
    from dpip.features.prefetch.stored.packages import StoredPackages
    from dpip.resolver import Impossible, ResolveRequest, Solution
    from dpip.resolver.search.facts import CandidateFile


class NodeView(IndexView):
    """The indexes as a connected node shows them, after its rules."""

    is_offline = False

    def __init__(self, stored: StoredPackages, client: PrefetchClient) -> None:
        super().__init__(stored)
        self._client = client
        self._requested_link_pages: set[str] = set()

    def page(
        self, name: str, _version: str, order: IndexOrder, pinned: Collection[str] = (), /
    ) -> ProjectPage | UnavailableFact:
        """Return the current page of a project."""
        return self._client.page(name, order.urls, order.rule, pinned)

    def with_locked_hashes(
        self, page: ProjectPage, order: IndexOrder, request: ResolveRequest, /
    ) -> ProjectPage | UnavailableFact:
        """Return a page with hashes for the files of a lock, which may take downloads."""
        try:
            return self._client.resolver(order.urls, rule=order.rule).with_locked_hashes(
                page, request
            )
        except DpipError as error:
            return UnavailableFact("broken", in_one_line(error))

    def solve(
        self, request: ResolveRequest, order: IndexOrder, on_reading: OnReading
    ) -> Solution | Impossible:
        """Resolve a request with the pages that the node sends. Raises DpipError."""
        # A source ties a package to one index. Point it to the URL at which that index is asked.
        source_indexes = tuple(self.stored.index_at(source.index) for source in request.sources)
        sources = []
        for source, index in zip(request.sources, source_indexes, strict=True):
            if source.index:
                sources.append(replace(source, index=self._client.url_of(index)))
            else:
                sources.append(source)
        request = replace(request, sources=tuple(sources))

        lines = (*request.requirements, *request.constraints, *request.overrides)
        required_urls = [line.requirement.url for line in lines]
        for url in (*required_urls, *(source.url for source in sources)):
            self._client.relay.named_files.add_direct(url)

        indexes = () if order.has_only_links else order.urls
        resolver = self._client.resolver(indexes, source_indexes, order.link_pages, order.rule)
        try:
            return resolver.solve(request, with_hints=False)
        except LoginNeeded:
            # Try again with only the files whose hashes are pinned. These cannot be a stranger's,
            # whichever index they come from.
            pinned = [
                (line.requirement.name, digest.removeprefix("sha256:"))
                for line in lines
                for digest in line.hashes
            ]
            if not pinned:
                raise
            with resolver.with_pinned(pinned) as for_pins:
                resolver = for_pins  # `finally` reports what this resolver has read.
                return resolver.solve(request, with_hints=False)
        finally:
            facts = map(resolver.facts.direct, required_urls)
            on_reading(fact.dependencies for fact in facts if isinstance(fact, DirectReference))
            on_reading(resolver.facts.records())

    def archive_at(self, url: str, hashes: Sequence[str] = ()) -> CandidateFile:
        """Return the file at a URL, and tell the node that it is a requirement."""
        file = super().archive_at(url, hashes)
        self._client.add_archive(file, url)
        return file

    def why_withheld(self, *projects: str) -> str | None:
        """Return why the node withholds files of any of the projects; None if it does not."""
        return self._client.why_withheld(projects)

    def request_early(self, name: str, order: IndexOrder) -> None:
        """Send the request for a page, without waiting for the answer."""
        self._client.resolver(order.urls, rule=order.rule).facts.prefetch([name])

    def store_link_page(self, url: str) -> None:
        """Request a page of --find-links, once."""
        if url not in self._requested_link_pages:
            self._requested_link_pages.add(url)
            self._client.store_link_page(url)

    def store_answers(self, index: str, names: Sequence[str]) -> None:
        """Request pages only so that the node stores them."""
        self._client.resolver((index,)).facts.prefetch(names)
        for name in names:
            self._client.page(name, (index,))
        self.wait_for_pages()

    def wait_for_pages(self) -> None:
        """Wait for the node, which sends a page before it has stored it."""
        self._client.relay.wait_for_pages()
