"""The cached indexes of a node, by URL.

All indexes share the catalog, the archive store and the downloader. The node's own index, in which
each name has one source, is for all clients. Any other index may be a company's, so only the owner
of the home can use it, and peers learn nothing about it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.guard.serving import GuardedFiles, GuardedPages
from dpip.simple.server.file_server import FileServer
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.guard.catalogs import Guards
    from dpip.guard.policy import Guard
    from dpip.index.files.files import Files
    from dpip.node.index import Index
    from dpip.simple.server.file_responses import FileHandler
    from dpip.store.catalog.catalog import Catalog


@dataclass(frozen=True, slots=True)
class CachedIndex:
    """What a node has of one index, and the rules for it. `forget` drops a page from memory."""

    catalog: Catalog
    pages: GuardedPages
    files: Files
    guard: Guard
    forget: Callable[[str], None]
    offline: bool

    def file_handler(self, files: Files | None = None) -> FileHandler:
        """Return what serves the files that are not blocked, without access control.

        `files` are those for the request of a tool, which has the link and the login itself.
        """
        server = FileServer(
            pages=self.pages,
            files=files or self.files,
            offline=self.offline,
            stored_metadata=self.catalog.metadata,
            renews_links=files is None,
        )
        return GuardedFiles(server.answer, self.guard).answer


class CachedIndexes:
    """Opens indexes at their first use. `pages` and `files` are those of the node's own index."""

    def __init__(
        self, index: Index, guards: Guards, pages: GuardedPages, files: Files, *, offline: bool
    ) -> None:
        self._index = index
        self._guards = guards
        main = guards.main
        self.own = CachedIndex(main.catalog, pages, files, main, index.forget_page, offline)
        self._open = {OWN_INDEX: self.own}

    def get(self, url: str) -> CachedIndex:
        """Return the index at a URL without credentials, or the node's own for OWN_INDEX."""
        if url not in self._open:
            guard = self._guards.of(url)
            pages = self._index.pages_of_extra(url)
            client = self._index.client(url)
            self._open[url] = CachedIndex(
                guard.catalog,
                GuardedPages(pages, guard),
                self.own.files.for_index(guard.catalog, client, pages.forget),
                guard,
                pages.forget,
                self.own.offline,
            )
        return self._open[url]
