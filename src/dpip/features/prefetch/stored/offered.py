"""The stored packages as a tool sees them: those of several indexes, chosen by its rule."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.http.urls import index_root
from dpip.features.prefetch.stored.index import OWN, not_stored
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
    from collections.abc import Callable, Iterable

    from dpip.features.prefetch.stored.index import StoredIndex
    from dpip.features.prefetch.stored.packages import StoredPackages
    from dpip.resolver.search.facts import Dependencies


class IndexOrder(NamedTuple):
    """The indexes that a tool asks, in order."""

    urls: tuple[str, ...]
    has_other_sources: bool = False
    """Whether the node answers for the names with another source, whichever index is asked."""
    link_pages: tuple[str, ...] = ()
    """The pages of --find-links, whose files are added to those of the index."""
    has_only_links: bool = False
    """Whether no index is asked after all, as with --no-index."""
    rule: IndexRule = IndexRule()
    is_certain: bool = False
    """False for a file of pip, for which `uv pip` has an order of its own."""

    def searching_all(self, names: Iterable[str]) -> IndexOrder:
        """Return the same order, in which the supplemental indexes are asked for more names."""
        return self._replace(rule=replace(self.rule, search_all=self.rule.search_all.union(names)))


@dataclass(frozen=True, slots=True)
class OfferedPackages:
    """The packages in a home, as an offline node offers them: `Facts` for the solver.

    A project comes from its source, or else from the indexes that the rule of `order` chooses.
    """

    stored: StoredPackages
    order: IndexOrder
    on_reading: Callable[[Iterable[Dependencies]], None] = lambda _: None
    """Gets the metadata that the solver reads."""

    def asked_for(self, name: str) -> dict[str, StoredIndex]:
        """Return the indexes that a tool asks for a project, with the places of their answers."""
        if self.order.has_other_sources and self.stored.own.has_other_source(name):
            return {OWN: self.stored.own}
        rule = self.order.rule
        places: dict[str, StoredIndex] = {}
        for index in rule.indexes_for(name, self.order.urls):
            if rule.also_asks(index, name) or not any(x.has_page(name) for x in places.values()):
                places[index] = self.stored.answering(index, name)
        return places

    def listed(self, name: str, version: str | None) -> ProjectPage | UnavailableFact:
        """Return a project with the files on its stored pages that may be of a version, or all."""
        return self._merged(name, lambda place: place.listed(name, version))

    def _merged(
        self, name: str, read: Callable[[StoredIndex], ProjectPage | UnavailableFact]
    ) -> ProjectPage | UnavailableFact:
        facts = {
            index: read(place)
            for index, place in self.asked_for(name).items()
            if place.has_page(name)
        }
        if pages := {index: page for index, page in facts.items() if isinstance(page, ProjectPage)}:
            return self.order.rule.merge(pages)
        return next(iter(facts.values()), not_stored(name))

    def project(self, key: str) -> ProjectPage | UnavailableFact:
        """Return a project with the files that are stored."""
        name, source = split_page_key(key)
        if source:
            return self.stored.answering(self.stored.index_at(source), name).project(name)
        urls = self.stored.urls
        has_index = not self.order.has_only_links or urls.in_snapshots(name)
        # Here it costs nothing to look at the supplemental indexes too. They are tried last.
        order = self.order.searching_all([name] if self.order.rule.supplemental else [])
        offered = OfferedPackages(self.stored, order)
        listed: ProjectPage | UnavailableFact = not_stored(name)
        if has_index:
            listed = offered._merged(name, lambda place: place.project(name))
        linked = (file for url in self.order.link_pages for file in urls.links_on(url) or ())
        stored = urls.stored_among(file for file in linked if is_file_of(file.filename, name))
        page = listed if isinstance(listed, ProjectPage) else None
        return linked_project(name, stored, page) or listed

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact:
        """Return the dependencies of a stored file, without building it."""
        read = self.stored.for_file(file).dependencies(file)
        self.on_reading([] if isinstance(read, UnavailableFact) else [read])
        return read

    def direct(self, url: str) -> DirectReference | UnavailableFact:
        """Return the package at a URL, if it is an archive and stored."""
        if not index_root(url):
            return UnavailableFact("offline", not_fetched(url))
        read = self.stored.urls.direct(url)
        self.on_reading([] if isinstance(read, UnavailableFact) else [read.dependencies])
        return read
