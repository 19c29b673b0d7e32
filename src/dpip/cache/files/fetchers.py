"""FileFetchers that choose among others by the URL of a file."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.simple.repository import UpstreamInvalid

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager

    from dpip.cache.protocols import FileFetcher
    from dpip.simple.client import FileStream, Range
    from dpip.simple.page import Validators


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


class FilesByScheme(FilesByUrl):
    """Reads URLs of one scheme from `content`, and all others from `default`."""

    def __init__(self, default: FileFetcher, scheme: str, content: FileFetcher) -> None:
        self._default = default
        self._scheme = scheme
        self._content = content

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Return the fetcher for the URL's scheme."""
        return self._content if url.startswith(self._scheme) else self._default


class PlainHttpFiles(FilesByUrl):
    """Files that anybody on the network could alter, while their pages and hashes are signed.

    That is the case with a team server without HTTPS. Only a hash can show that such bytes are
    right. A range has none, so ranges are refused, and callers download the whole file instead.
    """

    def __init__(self, fetcher: FileFetcher) -> None:
        self._fetcher = fetcher

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Return the fetcher for whole files."""
        del url
        return self._fetcher

    async def read_tail(self, url: str, length: int) -> Range:
        """Raise UpstreamInvalid."""
        return await self.read_range(url, 0, length)

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        """Raise UpstreamInvalid."""
        del url, offset, length
        raise UpstreamInvalid("a range that comes without HTTPS cannot be verified")


def is_plain_http(fetcher: FileFetcher) -> bool:
    """Return whether nothing from a fetcher may be used before a hash has confirmed it."""
    return isinstance(fetcher, PlainHttpFiles)
