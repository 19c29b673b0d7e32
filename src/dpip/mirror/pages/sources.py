"""The sources of the routing table: one `Pages` for each.

A source is "upstream", "private" (uploaded packages), or the URL of an index. `simple.routing`
decides which project has which source.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.errors import UsageError
from dpip.simple.names import normalize
from dpip.simple.routing import DEFAULT_SOURCE, Routes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping
    from contextlib import AbstractAsyncContextManager

    from dpip.mirror.pages.pages import Pages
    from dpip.mirror.protocols import FileFetcher
    from dpip.simple.client.upstream import FileStream, Range, Validators


PRIVATE = "private"
NETWORK = "network"
"""The source of the names that are private to peers."""


class PageSources:
    """The current routing table, and the pages of every source in it.

    `pages` is a live mapping: `set_routes` adds new sources before the table takes effect.
    """

    def __init__(self, table: Mapping[str, str], make: Callable[[str], Pages]) -> None:
        self._make = make
        self.pages: dict[str, Pages] = {name: make(name) for name in (DEFAULT_SOURCE, PRIVATE)}
        self.routes = Routes()
        self.set_routes(table)

    def set_routes(self, table: Mapping[str, str]) -> None:
        """Replace the routing table. Raises UsageError if it is invalid."""
        routes = Routes.from_patterns(table)
        for name in sorted(routes.sources - self.pages.keys()):
            self.pages[name] = self._make(name)
        self.routes = routes

    @property
    def requests(self) -> int:
        """Requests to all sources since the node started."""
        return sum(pages.requests for pages in self.pages.values())

    async def close(self) -> None:
        """Cancel running requests to the sources."""
        for pages in self.pages.values():
            await pages.close()


def normalize_route(pattern: str, source: str) -> tuple[str, str]:
    """Return a normalized row of the routing table. Raises UsageError."""
    Routes.from_patterns({pattern: source})
    if source not in {DEFAULT_SOURCE, PRIVATE} and not source.startswith(("https://", "http://")):
        raise UsageError(
            f"invalid source: {source!r}", hint="use upstream, private or an index URL"
        )
    if pattern.endswith("*"):
        stem = normalize(pattern.rstrip("*-_."))
        return (f"{stem}-*" if stem else "*"), source
    return normalize(pattern), source


def add_peer_routes(table: Mapping[str, str], private_names: Iterable[str]) -> dict[str, str]:
    """Return a routing table with routes for these names, unless it routes them already."""
    routes = Routes.from_patterns(table)
    new = [
        name
        for name in private_names
        if name not in table and routes.source_of(name) == DEFAULT_SOURCE
    ]
    return {**table, **dict.fromkeys(new, NETWORK)}


class FilesByUrl:
    """A FileFetcher that chooses another one by URL."""

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Return the fetcher for a URL."""
        raise NotImplementedError

    def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AbstractAsyncContextManager[FileStream]:
        """Open a file at `offset`."""
        return self.fetcher_for_url(url).open_file(url, offset=offset, known=known)

    async def read(self, url: str, limit: int) -> bytes:
        """Return a small file as a whole."""
        return await self.fetcher_for_url(url).read(url, limit)

    async def read_tail(self, url: str, length: int) -> Range:
        """Return the last bytes of a file."""
        return await self.fetcher_for_url(url).read_tail(url, length)

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        """Return a range of a file."""
        return await self.fetcher_for_url(url).read_range(url, offset, length)


class FilesByProject(FilesByUrl):
    """Requests the files of a project only from the index that its page came from.

    Other indexes may be inside a company network, and we may have passwords for them: a public page
    that links there must not be followed with these credentials. `index_of` returns a project's own
    index.
    """

    def __init__(self, default: FileFetcher, index_of: Callable[[str], FileFetcher | None]) -> None:
        self.default = default
        self._index_of = index_of

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Return the default fetcher, for URLs that belong to no project."""
        del url
        return self.default

    def fetcher_for(self, project: str) -> FileFetcher:
        """Return the fetcher for the files of a project."""
        return self._index_of(project) or self.default


class FilesByScheme(FilesByUrl):
    """Reads URLs of one scheme from `content`, and all others from `default`."""

    def __init__(self, default: FileFetcher, scheme: str, content: FileFetcher) -> None:
        self._default = default
        self._scheme = scheme
        self._content = content

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Return the fetcher for the URL's scheme."""
        return self._content if url.startswith(self._scheme) else self._default
