"""How the planner sees indexes, and which of them a tool asks.

The node is dpip's local server. It has an index of its own (`NODE_INDEX`), which it fills from its
upstream, such as PyPI. It keeps the pages of a project's other indexes apart: those are "relayed".
A link page is a web page of --find-links.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.http.urls import index_root
from dpip.features.prefetch.planning.requirements import pinned_hashes
from dpip.features.prefetch.reading.needs import Installer, Needs
from dpip.features.prefetch.stored.index import NODE_INDEX
from dpip.features.prefetch.stored.offered_packages import IndexOrder, OfferedPackages
from dpip.resolver.stored import archive_at, is_file_of, solve_stored
from dpip.simple.filenames import parse_version

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Sequence

    from dpip.features.prefetch.stored.packages import StoredPackages
    from dpip.resolver import Impossible, ResolveRequest, Solution
    from dpip.resolver.search.facts import CandidateFile, Dependencies, ProjectPage, UnavailableFact

    OnReading = Callable[[Iterable[Dependencies]], None]


class IndexView:
    """The indexes as an offline node shows them. `NodeView` overrides this to ask the real ones."""

    is_offline = True

    def __init__(self, stored: StoredPackages) -> None:
        self.stored = stored

    def page(
        self, name: str, version: str, order: IndexOrder, _pinned: Collection[str] = (), /
    ) -> ProjectPage | UnavailableFact:
        """Return a project with all files of a version, whether they are stored or not.

        Other versions may be missing, unless `version` is empty or invalid. If an index may hide
        the project for lack of a login, the page has only the files whose SHA-256 is pinned.
        """
        return self.stored_page(name, version, order)

    def stored_page(
        self, name: str, version: str, order: IndexOrder
    ) -> ProjectPage | UnavailableFact:
        """Return a project like `page`, but always from the stored pages."""
        wanted = version if parse_version(version) else None
        return OfferedPackages(self.stored, order).listed(name, wanted)

    def is_absent(self, name: str, order: IndexOrder) -> bool:
        """Return whether all indexes and link pages of an order are known to lack a project."""
        linked = (file for url in order.link_pages for file in self.stored.urls.links_on(url) or ())
        if any(is_file_of(file.filename, name) for file in linked):
            return False
        if order.has_only_links:
            return True
        if not self.is_offline:
            # The page is requested only so that the node stores the answers that are read below.
            self.page(name, "", order)
            self.wait_for_pages()
        asked = OfferedPackages(self.stored, order).asked_for(name)
        return not any(
            index.has_page(name) or self.stored.unanswered(url, [name])
            for url, index in asked.items()
        )

    def with_locked_hashes(
        self, page: ProjectPage, _order: IndexOrder, _request: ResolveRequest, /
    ) -> ProjectPage | UnavailableFact:
        """Return a page with hashes for the files of a lock. Stored files have them already."""
        return page

    def solve(
        self, request: ResolveRequest, order: IndexOrder, on_reading: OnReading
    ) -> Solution | Impossible:
        """Resolve a request. `on_reading` gets the metadata that is read. Raises DpipError."""
        offered = OfferedPackages(self.stored, order, on_reading, pinned_hashes(request))
        return solve_stored(request, offered)

    def archive_at(self, url: str, hashes: Sequence[str] = ()) -> CandidateFile:
        """Return the file at a URL, for which a lock file may allow some `hashes`."""
        file = archive_at(url)
        if len(hashes) == 1 and not file.sha256:
            return replace(file, sha256=hashes[0].removeprefix("sha256:"))
        return file

    def why_withheld(self, *_projects: str) -> str | None:
        """Return why the node withholds files of any of the projects; None without a node."""
        return None

    def request_early(self, name: str, order: IndexOrder) -> None:
        """Begin to get a page that is needed soon."""

    def store_link_page(self, url: str) -> None:
        """Store a page of --find-links, if that is possible."""

    def store_answers(self, index: str, names: Sequence[str]) -> None:
        """Store what an index says about some projects, if that is possible."""

    def wait_for_pages(self) -> None:
        """Wait until the pages that were read are stored."""


def order_for_locked(stored: StoredPackages, needs: Needs, locked_to: str) -> IndexOrder:
    """Return where a tool looks for a locked package. `locked_to` is the index in the lock file."""
    if needs.indexes.is_for_locked:
        return order_for_solving(stored, needs)
    if index_root(locked_to):
        return IndexOrder((stored.index_at(locked_to),))
    return _default_last(stored, needs, extra=())


def order_for_solving(stored: StoredPackages, needs: Needs) -> IndexOrder:
    """Return where a tool looks for requirements, which include those of builds."""
    indexes, rule = needs.indexes, needs.indexes.rule
    has_limits = rule.supplemental or rule.included or rule.excluded or indexes.is_for_locked
    is_default_last = indexes.urls[-1:] == (indexes.default,)
    has_own_order = indexes.urls and (has_limits or not is_default_last)
    if needs.installer is not Installer.PROJECT_TOOL or not has_own_order:
        return _default_last(stored, needs, indexes.urls)._replace(rule=rule)
    # The project's tool keeps to the order in which the indexes are declared.
    answering = {url: stored.index_at(url) for url in indexes.urls}
    urls = tuple(dict.fromkeys(answering.values()))
    return IndexOrder(
        urls,
        link_pages=indexes.link_pages,
        has_only_links=indexes.no_index,
        rule=rule.with_urls(answering),
        is_certain=True,
    )


def _default_last(stored: StoredPackages, needs: Needs, extra: Sequence[str]) -> IndexOrder:
    """Return an order with the `extra` indexes first, and the tool's default index last."""
    indexes = needs.indexes
    last = stored.index_at(indexes.default)
    # Leave out the indexes for which the node's own one answers, such as PyPI behind a mirror.
    relayed = [url for url in extra if url in stored.relayed]
    if last == NODE_INDEX:
        # If upstream is among the extra indexes, it goes last, in the place of the node's index.
        # Both have the same pages, which must not be preferred to those of the other indexes.
        last = next((url for url in relayed if url in stored.upstream), NODE_INDEX)
    return IndexOrder(
        urls=(*(url for url in relayed if url != last), last),
        # Whichever index pip asks, the node itself answers for private and routed names.
        has_other_sources=needs.installer is not Installer.PROJECT_TOOL and last != NODE_INDEX,
        link_pages=indexes.link_pages,
        has_only_links=indexes.no_index,
        is_certain=needs.installer is Installer.PROJECT_TOOL,
    )
