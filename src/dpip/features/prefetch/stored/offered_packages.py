"""The stored packages as a tool sees them: those of several indexes, chosen by its rule.

The tool is pip, uv or the like, and its `IndexRule` says which indexes it asks for a name. The node
is dpip's local server, and the home is its data folder.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.http.urls import index_root
from dpip.features.prefetch.stored.index import NODE_INDEX, not_stored
from dpip.projects.without_builds import not_fetched
from dpip.resolver.inputs import IndexRule
from dpip.resolver.search.facts import (
    CandidateFile,
    DirectReference,
    ProjectPage,
    UnavailableFact,
    split_page_key,
)
from dpip.resolver.stored import (
    is_file_of,
    linked_project,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from dpip.features.prefetch.stored.index import StoredIndex
    from dpip.features.prefetch.stored.packages import StoredPackages
    from dpip.resolver.search.facts import Dependencies


class IndexOrder(NamedTuple):
    """The indexes that a tool asks, in order."""

    urls: tuple[str, ...]
    has_other_sources: bool = False
    """Whether the node answers for private, routed and followed names, whichever index is asked."""
    link_pages: tuple[str, ...] = ()
    """The pages of --find-links, whose files are added to those of the index."""
    has_only_links: bool = False
    """Whether no index is asked after all, as with --no-index."""
    rule: IndexRule = IndexRule()
    is_certain: bool = False
    """Whether the order is certain. It is not if either pip or `uv pip` may install the file."""

    def searching_all(self, names: Iterable[str]) -> IndexOrder:
        """Return this order, with later indexes asked for `names` even if an earlier has them."""
        return self._replace(rule=replace(self.rule, search_all=self.rule.search_all.union(names)))


@dataclass(frozen=True, slots=True)
class OfferedPackages:
    """The packages in a home, as an offline node offers them: `Facts` for the solver.

    A project comes from its source, or else from the indexes that the rule of `order` chooses.
    """

    stored: StoredPackages
    order: IndexOrder
    on_reading: Callable[[Iterable[Dependencies]], None] = lambda _: None
    """Is called with the metadata that the solver reads."""
    pinned_hashes: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The hashes that the request has for each project. No cooldown withholds these files."""

    def asked_for(self, name: str) -> dict[str, StoredIndex]:
        """Return the indexes that a tool asks for a project: what is stored of each, by URL."""
        if self.order.has_other_sources and self.stored.own.has_other_source(name):
            return {NODE_INDEX: self.stored.own}
        rule = self.order.rule
        asked: dict[str, StoredIndex] = {}
        for url in rule.indexes_for(name, self.order.urls):
            earlier_pages = (earlier.has_page(name) for earlier in asked.values())
            if rule.also_asks(url, name) or not any(earlier_pages):
                asked[url] = self.stored.answering(url, name)
        return asked

    def listed(self, name: str, version: str | None) -> ProjectPage | UnavailableFact:
        """Return a project with the listed files of one version, or of all versions for None."""
        return self._merged(name, lambda index: index.listed(name, version))

    def _merged(
        self, name: str, read: Callable[[StoredIndex], ProjectPage | UnavailableFact]
    ) -> ProjectPage | UnavailableFact:
        """Return the pages that `read` gives for the asked indexes, merged by the tool's rule."""
        facts = {
            url: read(index) for url, index in self.asked_for(name).items() if index.has_page(name)
        }
        if pages := {url: page for url, page in facts.items() if isinstance(page, ProjectPage)}:
            return self.order.rule.merge(pages)
        return next(iter(facts.values()), not_stored(name))

    def project(self, key: str) -> ProjectPage | UnavailableFact:
        """Return a project with its stored files. `key` is its name, and perhaps its one index."""
        name, source = split_page_key(key)
        pinned = self.pinned_hashes.get(name, frozenset())
        if source:
            return self.stored.answering(self.stored.index_at(source), name).project(name, pinned)
        from_indexes = self._on_indexes(name, pinned)
        urls = self.stored.urls
        links = (file for url in self.order.link_pages for file in urls.links_on(url) or ())
        stored_links = urls.stored_among(file for file in links if is_file_of(file.filename, name))
        page = from_indexes if isinstance(from_indexes, ProjectPage) else None
        # Without a page or a linked file, `from_indexes` says why the project is unavailable.
        return linked_project(name, stored_links, page) or from_indexes

    def _on_indexes(self, name: str, pinned: frozenset[str]) -> ProjectPage | UnavailableFact:
        """Return a project with the stored files of its indexes, without those of --find-links."""
        # The files of snapshots count even with --no-index, and are found on the indexes' pages.
        if self.order.has_only_links and not self.stored.urls.in_snapshots(name):
            return not_stored(name)
        order = self.order
        if order.rule.supplemental:
            # Stored pages take no request, so the supplemental indexes are read too, as the last.
            order = order.searching_all([name])
        offered = OfferedPackages(self.stored, order)
        return offered._merged(name, lambda index: index.project(name, pinned))

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        dependencies = self.stored.for_file(file).dependencies(file)
        if not isinstance(dependencies, UnavailableFact):
            self.on_reading([dependencies])
        return dependencies

    def direct(self, url: str) -> DirectReference | UnavailableFact:
        """Return the package at a URL, if it is an archive and stored."""
        if not index_root(url):
            return UnavailableFact("offline", not_fetched(url))
        reference = self.stored.urls.direct(url)
        if not isinstance(reference, UnavailableFact):
            self.on_reading([reference.dependencies])
        return reference
