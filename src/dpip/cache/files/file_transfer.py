"""Fill one partial file from an ordered list of sources (`sources.py`).

Each source continues where the previous one stopped. If none reaches the end, all are asked once
more, as a last resort. Nothing here knows which source is which, only whether it is trusted:

- Clients get the bytes of a trusted source as they arrive. Installers unpack files while they
  download them, so from the first untrusted byte on, clients wait until the hash is verified.
- So that they do not time out meanwhile, they get a preview: the next bytes from a trusted source,
  one at a time. If that runs out, the untrusted sources are given up.
- If the hash is wrong and untrusted bytes took part, only these are dropped, and the sources are
  asked again.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.cache.files.partial_download import PartState, PartWriter
from dpip.cache.files.sources import StoredCopy
from dpip.cache.files.traffic import MissReason
from dpip.simple.repository import FileNotFound, UpstreamInvalid, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.base.timeouts import Timeouts
    from dpip.cache.files.partial_download import Editions, PartialDownload
    from dpip.cache.files.sources import BlobReader, FileRequest
    from dpip.simple.client import Range

MAX_MISMATCHES = 6
"""Wrong files with untrusted bytes after which only trusted sources are asked."""
PREVIEW_INTERVAL = 0.5
PREVIEW_BYTES = 2**14
"""The most for one file. Each waiting node requests them, so small files get fewer."""


class Transferred(NamedTuple):
    """The hashes of a complete partial file, which may be wrong."""

    sha256: str
    cid: str


class FileTransfer:
    """The `Sink` of one download."""

    def __init__(
        self,
        request: FileRequest,
        readers: Sequence[BlobReader],
        download: PartialDownload,
        editions: Editions,
        timeouts: Timeouts,
    ) -> None:
        self._request = request
        self._record = request.record
        self._readers = readers
        self._download = download
        self._editions = editions
        self._timeouts = timeouts
        self._writer: PartWriter
        self._reader = readers[-1]
        self._errors: dict[BlobReader, DpipError] = {}
        self._preview: asyncio.Task[None] | None = None
        self._mismatches = 0
        self._is_too_late = self._is_discarding = False
        self.sizes: Counter[str] = Counter()
        """The bytes that each source has added to the file, by its name."""

    @property
    def source(self) -> str:
        """The name of the source that has sent the end of the file."""
        return self._reader.name

    @property
    def miss_reason(self) -> MissReason:
        """Why the file did not come from peers: the answer that `dpip status` adds up."""
        if self._is_too_late:
            return MissReason.SLOW
        reasons = (reader.miss_reason for reader in self._readers)
        return next(filter(None, reasons), MissReason.ABSENT)

    async def run(self) -> Transferred | StoredCopy:
        """Complete the partial file, or find a copy in the store.

        Raises the error of the last source that failed, DiskFull and HomeNotWritable.
        """
        self._writer = PartWriter(self._request.path, self._download.advance)
        self.sizes.clear()
        try:
            await self._resume()
            if (copy := await self._complete()) is not None:
                return copy
            found = Transferred(*await self._writer.finish())
        finally:
            self._stop_preview()
            await self._writer.close()
        if not self._download.matches_preview(self._request.path):
            message = f"{self._record.filename}: a range from the index differs from the file"
            raise UpstreamInvalid(message, retry_after=0)
        return found

    async def _resume(self) -> None:
        download, writer = self._download, self._writer
        await writer.resume()
        if writer.found is PartState.DAMAGED:
            await self._editions.increment(download.key)
        download.edition = self._editions.get(download.key)
        has_failed = download.edition or writer.found is not PartState.NOTHING
        download.check_delay = (
            self._timeouts.hash_check_after_failure if has_failed else self._timeouts.hash_check
        )
        if writer.found is PartState.UNKNOWN:
            download.check_delay = inf

    async def _complete(self) -> StoredCopy | None:
        """Ask the sources until the file has no untrusted bytes, or the right hash."""
        while True:
            try:
                if (copy := await self._ask_sources()) is not None:
                    return copy
                is_trusted = self._reader.is_trusted and not self._writer.has_untrusted
                if is_trusted or await self._writer.sha256() == self._record.sha256:
                    return None
            except UpstreamInvalid:
                # Untrusted bytes may have led beyond the end of the file.
                if not self._writer.has_untrusted:
                    raise
            self._mismatches += 1
            for reader in self._readers:
                reader.reject()
            await self.discard()
            if self.position and not self._download.has_readers:
                # What is left of an earlier attempt may be the wrong part.
                raise UpstreamInvalid(f"{self._record.filename}: hash mismatch", retry_after=0)

    async def _ask_sources(self) -> StoredCopy | None:
        for last_resort in (False, True):
            for reader in self._readers:
                if self.position and self.position == self._record.size:
                    return None
                is_too_late = self._is_too_late and not last_resort
                is_given_up = is_too_late or self._mismatches >= MAX_MISMATCHES
                if reader in self._errors or (is_given_up and not reader.is_trusted):
                    continue
                try:
                    if outcome := await self._read(reader, last_resort=last_resort):
                        return outcome if isinstance(outcome, StoredCopy) else None
                except (FileNotFound, UpstreamUnavailable) as error:
                    self._errors[reader] = error
        no_source = FileNotFound(f"no source has {self._record.filename}")
        raise next(reversed(self._errors.values()), no_source)

    async def _read(self, reader: BlobReader, *, last_resort: bool) -> bool | StoredCopy:
        self._reader = reader
        if not reader.is_trusted or self._writer.has_untrusted:
            self._preview = self._preview or asyncio.create_task(self._send_preview())
            reading = asyncio.create_task(reader.read(self, last_resort=last_resort))
            try:
                await asyncio.wait([reading, self._preview], return_when=asyncio.FIRST_COMPLETED)
                if reading.done():
                    return reading.result()
            finally:
                reading.cancel()
                await asyncio.gather(reading, return_exceptions=True)
            self._is_too_late = True
            await self.discard()
        self._stop_preview()
        return reader.is_trusted and await reader.read(self, last_resort=last_resort)

    def _stop_preview(self) -> None:
        if self._preview is not None:
            self._preview.cancel()
        self._preview = None

    async def _send_preview(self) -> None:
        """Return when clients cannot be kept waiting any longer."""
        await asyncio.sleep(self._timeouts.unverified_file)
        download, head = self._download, None
        offset = max(0, download.written - 1)
        length = min(PREVIEW_BYTES, 256 + (self._record.size or self._request.max_size) // 2**13)
        with contextlib.suppress(DpipError, TimeoutError):
            try:
                async with asyncio.timeout(self._timeouts.preview):
                    head = None if download.preview else await self.sample(offset, length)
            except UpstreamInvalid:
                return
        if head is None:
            # No trusted source answers, so it would not help to give up.
            await asyncio.Event().wait()
        elif head.offset == offset:
            download.start(self._request.path, head.size)
            for count in range(1, len(head.data)):
                download.set_preview(offset, head.data[:count])
                await asyncio.sleep(PREVIEW_INTERVAL)

    @property
    def position(self) -> int:
        """The bytes that have arrived; see `Sink`."""
        return self._writer.received

    def start(self, size: int | None) -> None:
        """Let clients read, unless untrusted bytes are in the way; see `Sink`."""
        if not self._writer.has_untrusted:
            self._download.start(self._request.path, size)

    async def write(self, data: bytes) -> None:
        """Append bytes of the current source; see `Sink`."""
        self.sizes[self._reader.name] += len(data)
        await self._writer.write(data, is_trusted=self._reader.is_trusted)

    async def discard(self) -> None:
        """Drop the untrusted bytes; see `Sink`."""
        if self._writer.has_untrusted or self._is_discarding:
            # The caller may be cancelled half-way; then the next call finishes the work.
            self._is_discarding = True
            await self._writer.close()
            self._writer = PartWriter(self._request.path, self._download.advance)
            await self._writer.resume()
            self._is_discarding = False
            self.sizes.clear()

    async def sample(self, offset: int, length: int) -> Range | None:
        """Return a range from the first trusted source that can be asked; see `Sink`."""
        for reader in self._readers:
            is_usable = reader.is_trusted and reader not in self._errors
            if is_usable and (found := await reader.read_range(offset, length)) is not None:
                return found
        return None
