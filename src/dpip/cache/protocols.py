"""Interfaces of an index as a source of pages and files. `IndexClient` has both."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol, TypeGuard, runtime_checkable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from contextlib import AbstractAsyncContextManager

    from dpip.simple.client import Fetched, FileStream, Range
    from dpip.simple.model import ProjectEntry
    from dpip.simple.page import Validators
    from dpip.store.catalog.file_records import FileRecord

ONLY_FILES_AT = "only_files_at"
"""In the context of a PageFetcher's error: a stored page may stand in only if all its links begin
with this text."""


class PageFetcher(Protocol):
    """An index with conditional requests for pages.

    Raises UpstreamUnavailable for a temporary failure, UpstreamInvalid for a faulty response, and
    ProjectNotFound. File URLs in pages are absolute.
    """

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a page, or that it has not changed since `known`."""
        ...

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the project list."""
        ...


@runtime_checkable
class FilteringFetcher(Protocol):
    """A PageFetcher that shows only some files of another one's pages."""

    async def filter_page(self, name: str, fetched: Fetched) -> Fetched:
        """Return a page without the files that are filtered out. Raises ProjectNotFound."""
        ...

    def is_current(self, etag: str | None) -> bool:
        """Return whether a page stored with this validator was filtered by the current rules."""
        ...


def is_filtering(source: object) -> TypeGuard[FilteringFetcher]:
    """Return whether a source of pages is a FilteringFetcher."""
    # Each request for a page asks this. `isinstance` would inspect the protocol anew every time.
    return issubclass(type(source), FilteringFetcher)


class FileFetcher(Protocol):
    """Files by URL. Errors as in PageFetcher; a missing file raises FileNotFound."""

    def open_file(
        self, url: str, *, offset: int = 0, known: Validators | None = None
    ) -> AbstractAsyncContextManager[FileStream]:
        """Open a file at `offset`, or at 0 if the server does not support ranges."""
        ...

    async def read(self, url: str, limit: int) -> bytes:
        """Return a small file as a whole."""
        ...

    async def read_tail(self, url: str, length: int) -> Range:
        """Return the last bytes of a file. Raises UpstreamInvalid if ranges are not supported."""
        ...

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        """Return a range of a file. Raises UpstreamInvalid if ranges are not supported."""
        ...


class FileCopies(Protocol):
    """A cache of upstream's files: the team server. Whole archives come by a `BlobSource`."""

    def fetcher_for(self, record: FileRecord, sender: str, origin: FileFetcher) -> FileFetcher:
        """Return who is asked for the metadata, ranges and provenance of a file.

        That is `origin`, unless the cache has the file. It then turns to `origin` if it fails.
        `sender` is that of the project's stored page.
        """
        ...


FetcherOf = Callable[[str], FileFetcher]
"""Returns who is asked for the files of a project, their metadata and their provenance."""
