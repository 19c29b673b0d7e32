"""When the origin of a file is asked: by downloads in turn, and rarely after wrong hashes.

Without this, each request for a file that is wrong at its host would download all of it again.
Other sources, such as peers, are asked all the same.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from cachetools import LRUCache

from dpip.base.backoff import backoff
from dpip.cache.files.partial_download import download_id
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.file_records import BY_URL
from dpip.store.catalog.url_contents import url_digest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from dpip.base.errors import DpipError
    from dpip.store.catalog.file_records import FileRecord

MAX_RETRY_DELAY = 600.0
"""Longest time in seconds until a file with a wrong hash is downloaded again."""
MAX_INVALID_FILES = 1000


@dataclass(frozen=True, slots=True)
class _InvalidFile:
    """A file with a wrong hash in `times` consecutive requests, last at `failed_at` (epoch).

    `sent` is the SHA-256 that it had when it was last complete, or "". `expected` is the SHA-256
    that the last request asked for.
    """

    times: int
    failed_at: float
    message: str
    sent: str
    expected: str | None
    place: str
    """Its URL without the query, whose signature may be new on each page."""

    def retry_in(self, now: float) -> float:
        """Return the seconds until upstream is asked again: at first 0, then 4, 16, 64 …"""
        if now < self.failed_at:
            # The clock was set back, which must not make the back-off longer.
            return 0.0
        delay = 0.0
        if self.times > 1:
            # One failure may be an accident, and the installer's own retry should get the file.
            delay = backoff(self.times - 1, first=4.0, longest=MAX_RETRY_DELAY, factor=4)
        return self.failed_at + delay - now


class OriginBackoff:
    """Remembers the wrong and the running downloads. `now` returns seconds since the epoch."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._invalid: LRUCache[str, _InvalidFile] = LRUCache(MAX_INVALID_FILES)
        """By `_origin_id`."""
        self._turns: WeakValueDictionary[tuple[str, bool], asyncio.Lock] = WeakValueDictionary()
        """An entry lasts only as long as a download holds it or waits for it."""

    @contextlib.asynccontextmanager
    async def turn(
        self, record: FileRecord, *, is_for_stranger: bool = False
    ) -> AsyncIterator[DpipError | None]:
        """Wait for the downloads of the same URL with other hashes; yield a refusal, or None.

        A second download is not refused, because the running one may be a stranger's with a
        made-up hash. Its result shows which of the waiting ones have the right hash. If
        the host is slow or fails, it shows nothing. So readers have a queue apart from strangers.
        """
        queue = _origin_id(record), is_for_stranger
        async with self._turns.setdefault(queue, asyncio.Lock()):
            refusal = self._refusal(record)
            if refusal is None:
                yield None
                return
        # This download asks only other sources, so the next one need not wait for it.
        yield refusal

    def _refusal(self, record: FileRecord) -> DpipError | None:
        """Return the error for a file whose origin is not asked again yet, or None."""
        previous = self._invalid.get(_origin_id(record))
        if previous is None:
            return None
        if record.index_url in BY_URL and previous.sent == record.sha256:
            # The failures were those of callers with a wrong hash, and this one has the right one.
            return None
        if record.index_url in BY_URL and not previous.sent and previous.expected != record.sha256:
            # Nothing shows what the URL has, so failures with another hash say nothing about this.
            return None
        if record.index_url not in BY_URL and previous.place != _place_of(record):
            # The page has been corrected, or another file has claimed this one's hash.
            return None
        seconds = previous.retry_in(self._now())
        if seconds <= 0:
            return None
        return UpstreamInvalid(
            f"{previous.message}. Repeated failures: next attempt in {seconds:.0f} s"
        )

    def note_invalid(self, record: FileRecord, error: UpstreamInvalid, sent: str) -> None:
        """Wait longer before the next attempt. `sent` is the SHA-256 of what has come, or ""."""
        times = 1
        previous = self._invalid.pop(_origin_id(record), None)
        if previous is not None:
            times += previous.times
            sent = sent or previous.sent
        self._invalid[_origin_id(record)] = _InvalidFile(
            times, self._now(), error.message, sent, record.sha256, _place_of(record)
        )

    def note_valid(self, record: FileRecord) -> None:
        """Forget the failures of a file."""
        self._invalid.pop(_origin_id(record), None)

    def was_invalid(self, record: FileRecord) -> bool:
        """Return whether a file was wrong the last time."""
        return _origin_id(record) in self._invalid


def _place_of(record: FileRecord) -> str:
    return record.url.partition("?")[0]


def _origin_id(record: FileRecord) -> str:
    """Return the key shared by downloads that ask their origin in turns and back off together.

    Without a page, the caller chooses the hash. Each made-up one would be another download.
    """
    if record.index_url in BY_URL and record.sha256 is not None:
        return f"{record.index_url} {url_digest(record.url)}"
    return download_id(record)
