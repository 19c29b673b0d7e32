"""The ranges of wheels that were read lately, which spare the next resolution those requests.

If an index has no metadata files, uv and poetry read each wheel's metadata in about four requests,
one after the other. Nothing can verify these bytes. So, like the metadata that is read from them,
they serve only the same index, URL and claimed hash, and they are kept in memory for a short time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cachetools import TTLCache

if TYPE_CHECKING:
    from collections.abc import Hashable

    from dpip.cache.protocols import FileFetcher
    from dpip.simple.client import Range
    from dpip.store.catalog.file_records import FileRecord

MAX_BYTES = 16 * 2**20
MAX_AGE = 3600.0
"""In seconds."""
_ENTRY_SIZE = 1000
"""Bytes that are counted for each range besides its data."""


class RecentRanges:
    """Reads ranges from hosts, and keeps those of wheels whose page gives a hash."""

    def __init__(self) -> None:
        self._ranges: TTLCache[Hashable, Range] = TTLCache(MAX_BYTES, MAX_AGE, getsizeof=_size)

    async def read(self, host: FileFetcher, file: FileRecord, start: int, length: int) -> Range:
        """Return what `host.read_range` does, or did a short while ago."""
        key = file.index_url, file.url, file.sha256, start, length
        if (kept := self._ranges.get(key)) is not None:
            return kept
        sent = await host.read_range(file.url, start, length)
        # Without a hash, the URL may have other content at any time.
        is_fixed_wheel = file.sha256 is not None and file.filename.endswith(".whl")
        is_as_asked = (sent.offset, len(sent.data)) == (start, length)
        if is_fixed_wheel and is_as_asked and file.size in {None, sent.size}:
            self._ranges[key] = sent
        return sent


def _size(kept: Range) -> int:
    return min(MAX_BYTES, _ENTRY_SIZE + len(kept.data))
