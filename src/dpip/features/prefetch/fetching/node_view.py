"""The real indexes as the planner sees them: through the node, which stores what passes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.errors import DpipError
from dpip.features.prefetch.concerns import in_one_line
from dpip.features.prefetch.planning.view import IndexView
from dpip.resolver.errors import LoginNeeded
from dpip.resolver.search.facts import DirectReference, ProjectPage, UnavailableFact

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from dpip.features.prefetch.fetching.node_client import PrefetchClient
    from dpip.features.prefetch.planning.view import OnReading
    from dpip.features.prefetch.stored.offered import IndexOrder
    from dpip.features.prefetch.stored.packages import StoredPackages
    from dpip.resolver import Impossible, ResolveRequest, Solution
    from dpip.resolver.search.facts import CandidateFile


class NodeView(IndexView):
    """The indexes as a connected node shows them, after its rules."""

    is_offline = False

    def __init__(self, stored: StoredPackages, node: PrefetchClient) -> None:
        super().__init__(stored)
        self._node = node
        self._asked_for_links: set[str] = set()

    def page(
        self, name: str, _version: str, order: IndexOrder, pinned: Collection[str] = (), /
    ) -> ProjectPage | UnavailableFact:
        """Return the current page of a project."""
        return self._node.page(name, order.urls, order.rule, pinned)

    def with_locked_hashes(
        self, page: ProjectPage, order: IndexOrder, request: ResolveRequest, /
    ) -> ProjectPage | UnavailableFact:
        """Return a page with hashes for the files of a lock, which may take downloads."""
        try:
            return self._node.resolver(order.urls, rule=order.rule).with_locked_hashes(
                page, request
            )
        except DpipError as error:
            return UnavailableFact("broken", in_one_line(error))

    def solve(
        self, request: ResolveRequest, order: IndexOrder, on_reading: OnReading
    ) -> Solution | Impossible:
        """Resolve a request with the pages that the node sends. Raises DpipError."""
        node = self._node
        named = tuple(self.stored.index_at(source.index) for source in request.sources)
        sources = list(request.sources)
        for number, source in enumerate(sources):
            if source.index:
                sources[number] = replace(source, index=node.url_of(named[number]))
        request = replace(request, sources=tuple(sources))
        given = (*request.requirements, *request.constraints, *request.overrides)
        for url in (*(each.requirement.url for each in given), *(each.url for each in sources)):
            node.relay.named_files.add_direct(url)
        if order.has_only_links:
            order = order._replace(urls=())
        resolver = node.resolver(order.urls, named, order.link_pages, order.rule)
        try:
            return resolver.solve(request, with_hints=False)
        except LoginNeeded:
            pinned = [
                (wanted.requirement.name, digest.removeprefix("sha256:"))
                for wanted in given
                for digest in wanted.hashes
            ]
            if not pinned:
                raise
            with resolver.with_pinned(pinned) as for_pins:
                resolver = for_pins
                return resolver.solve(request, with_hints=False)
        finally:
            archives = (resolver.facts.direct(each.requirement.url) for each in given)
            on_reading(x.dependencies for x in archives if isinstance(x, DirectReference))
            on_reading(resolver.facts.records())

    def archive_at(self, url: str, hashes: Sequence[str] = ()) -> CandidateFile:
        """Return the file at a URL, and tell the node that it is a requirement."""
        file = super().archive_at(url, hashes)
        self._node.add_archive(file, url)
        return file

    def why_withheld(self, *projects: str) -> str:
        """Return why the node withholds files of one of some projects; may be empty."""
        return self._node.why_withheld(projects)

    def expect(self, name: str, order: IndexOrder) -> None:
        """Send the request for a page, without waiting for the answer."""
        self._node.resolver(order.urls, rule=order.rule).facts.prefetch([name])

    def store_link_page(self, url: str) -> None:
        """Request a page of --find-links, once."""
        if url not in self._asked_for_links:
            self._asked_for_links.add(url)
            self._node.store_link_page(url)

    def store_answers(self, index: str, names: Sequence[str]) -> None:
        """Request pages only so that the node stores them."""
        self._node.resolver((index,)).facts.prefetch(names)
        for name in names:
            self._node.page(name, (index,))
        self.wait_for_pages()

    def wait_for_pages(self) -> None:
        """Wait for the node, which sends a page before it has stored it."""
        self._node.relay.wait_for_pages()
