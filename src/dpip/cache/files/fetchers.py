"""FileFetchers that choose among others: by the project of a file, or by its URL."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractAsyncContextManager

    from dpip.cache.protocols import FileFetcher
    from dpip.simple.client import FileStream, Range
    from dpip.simple.page import Validators
    from dpip.store.catalog.file_records import FileRecord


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


def fetcher_for(files: FileFetcher, record: FileRecord) -> FileFetcher:
    """Return the fetcher for a file, its metadata and its provenance."""
    return files.fetcher_for(record.project) if isinstance(files, FilesByProject) else files


class FilesByScheme(FilesByUrl):
    """Reads URLs of one scheme from `content`, and all others from `default`."""

    def __init__(self, default: FileFetcher, scheme: str, content: FileFetcher) -> None:
        self._default = default
        self._scheme = scheme
        self._content = content

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Return the fetcher for the URL's scheme."""
        return self._content if url.startswith(self._scheme) else self._default
