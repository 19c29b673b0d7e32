"""The sources of a file's bytes. `file_transfer.py` asks them in order.

A `BlobSource` lives as long as the node, and opens one `BlobReader` for each download. A reader
appends to a `Sink` from wherever the previous one stopped. The bucket and the origin are here,
peers in `features/peers/transfer/exchange.py`.
"""

from __future__ import annotations

import abc
import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol

from dpip.base.threads.storage import to_storage_thread
from dpip.cache.files.fetchers import is_plain_http
from dpip.simple.client import file_too_large, is_retryable
from dpip.simple.page import Validators
from dpip.simple.repository import (
    FileNotFound,
    NotStored,
    UpstreamInvalid,
    UpstreamUnavailable,
)

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from dpip.archives import StoredArchive
    from dpip.base.errors import DpipError
    from dpip.cache.files.traffic import MissReason
    from dpip.cache.protocols import FetcherOf, FileFetcher
    from dpip.ipfs.disk import SharedArchiveStore
    from dpip.simple.client import FileStream, Range
    from dpip.store.catalog.file_records import FileRecord

ORIGIN = "upstream"
"""The name of the reader for the URL of a file."""
MAX_INTERRUPTIONS = 5
"""Consecutive interruptions without progress after which a download fails."""
MAX_FAILED_STARTS = 2
"""The same for a download that has no byte yet."""


@dataclass(frozen=True, slots=True)
class FileRequest:
    """A file of at most `max_size` bytes, which is collected at `path`.

    `Downloader.fetch` explains `origin`, `shareable`, `reason` and `is_for_stranger`.
    `origin_error` is set while the origin is not asked, because it has sent wrong bytes for this
    file. With `may_hash_later`, only the hashes that verify the file have to be computed while it
    arrives.
    """

    record: FileRecord
    path: Path
    max_size: int
    origin: FileFetcher | None = None
    shareable: bool = True
    origin_error: DpipError | None = None
    may_hash_later: bool = False
    reason: str = ""
    is_for_stranger: bool = False


class StoredCopy(NamedTuple):
    """A verified file that a source has added to the store without a transfer."""

    archive: StoredArchive
    cid: str


class Sink(Protocol):
    """Where a reader puts the bytes of a file."""

    @property
    def position(self) -> int:
        """The bytes that have arrived, from any source."""
        ...

    def start(self, size: int | None) -> None:
        """Note that a trusted source begins to send a file of `size` bytes."""
        ...

    async def write(self, data: bytes) -> None:
        """Append bytes. Raises DiskFull and HomeNotWritable."""
        ...

    async def discard(self) -> None:
        """Drop all bytes from the first one of an untrusted source on."""
        ...

    async def sample(self, offset: int, length: int) -> Range | None:
        """Return a range from the next trusted source; see `BlobReader.read_range`."""
        ...


class BlobReader(abc.ABC):
    """One source's part in one download."""

    name: str
    """The origin that the catalog records for the file."""
    is_trusted = True
    """Whether clients may get the source's bytes before the hash of the file is verified."""
    miss_reason: MissReason | None = None
    """Why the source did not send the file, if that is worth reporting."""
    validators = Validators()
    """Those with which the URL of the file has sent it."""

    @property
    def has_peers(self) -> bool:
        """Whether other nodes may be reading along. They get the file's end once it is stored."""
        return False

    @abc.abstractmethod
    async def read(self, sink: Sink, *, last_resort: bool) -> bool | StoredCopy:
        """Append the file to `sink`; return True at its end, False to leave the rest to the next.

        With `last_resort`, all sources were asked once, so this one should try harder. A reader
        that raises UpstreamUnavailable or FileNotFound is not asked again.
        """

    async def read_range(self, offset: int, length: int) -> Range | None:  # noqa: ARG002
        """Return a range of the file, or None if the source cannot be asked for one.

        Raises UpstreamInvalid if it does not support ranges, and the other errors of `FileFetcher`.
        """
        return None

    def reject(self) -> None:  # noqa: B027 - optional
        """Note that the file had a wrong hash, and that untrusted bytes are dropped."""

    async def close(self, used: int | None) -> None:  # noqa: B027 - optional
        """End the download. `used` bytes of the file are from here; None if it was not stored."""


class BlobSource(Protocol):
    """A place that files come from."""

    def open(self, request: FileRequest) -> BlobReader | None:
        """Return the reader for one download; None if the source takes no part in it."""
        ...


@dataclass(frozen=True, slots=True)
class BucketSource:
    """The copies of other homes, in an object store that they share.

    Files from later sources are offered there, unless `is_private` is true for their project.
    """

    archives: SharedArchiveStore
    is_private: Callable[[str], bool]

    def open(self, request: FileRequest) -> BlobReader | None:
        """Return a reader for a public file whose hash is known."""
        record = request.record
        if record.sha256 is None or not request.shareable or self.is_private(record.project):
            return None
        return _BucketReader(self.archives, request, record.sha256)


class _BucketReader(BlobReader):
    name = "bucket"

    def __init__(self, bucket: SharedArchiveStore, request: FileRequest, sha256: str) -> None:
        self._bucket = bucket
        self._request = request
        self._sha256 = sha256

    async def read(self, sink: Sink, *, last_resort: bool) -> bool | StoredCopy:
        del sink
        if last_resort:
            return False
        record, max_size = self._request.record, self._request.max_size
        imported = await to_storage_thread(
            self._bucket.adopt, self._sha256, record.filename, max_size, record.required_blake2b
        )
        return imported is not None and StoredCopy(imported[0], str(imported[1]))

    async def close(self, used: int | None) -> None:
        if used == 0:
            await to_storage_thread(self._bucket.share, self._sha256)


@dataclass(slots=True)
class OriginSource:
    """The URL that a file has on its page: at an index, or at the gateways of a followed one.

    With `offline` it is never asked. `retry_delay` is the first delay after an interruption, in
    seconds.
    """

    fetcher_of: FetcherOf
    offline: bool = False
    retry_delay: float = 0.2
    transfers: int = 0
    """Transfers started so far, for the metrics."""

    def open(self, request: FileRequest) -> BlobReader:
        """Return the reader for one download."""
        return _OriginReader(self, request)


class _OriginReader(BlobReader):
    """Resumes with a Range request. If the server ignores that, the start is skipped."""

    name = ORIGIN

    def __init__(self, source: OriginSource, request: FileRequest) -> None:
        self._source = source
        self._request = request
        self._record = request.record
        self._fetcher = request.origin or source.fetcher_of(request.record.project)
        if is_plain_http(self._fetcher) and self._record.is_verifiable:
            # Without ranges, uv reads a wheel only as far as its metadata. So it would not notice
            # that the last byte is held back.
            self.is_trusted = False
        self._has_sent_wrong_file = False

    def reject(self) -> None:
        self._has_sent_wrong_file = not self.is_trusted

    def _refusal(self) -> DpipError | None:
        """Return why the origin is not asked, or None."""
        filename = self._record.filename
        if "://" not in self._record.url:
            return FileNotFound(
                f"{filename} is not stored here, and is not on any index",
                hint="upload it again, restore a backup, or start the node that has it",
            )
        if self._source.offline:
            return NotStored(f"{filename} is not stored, and the node is offline")
        if self._has_sent_wrong_file:
            message = f"{filename}: hash mismatch; without HTTPS, the network may have altered it"
            return UpstreamInvalid(message, retry_after=0)
        return self._request.origin_error

    async def read_range(self, offset: int, length: int) -> Range | None:
        if self._refusal() is not None:
            return None
        return await self._fetcher.read_range(self._record.url, offset, length)

    async def read(self, sink: Sink, *, last_resort: bool) -> bool:
        del last_resort
        if (refusal := self._refusal()) is not None:
            raise refusal
        record, interruptions, known = self._record, 0, None
        while True:
            before = sink.position
            try:
                async with self._fetcher.open_file(
                    record.url, offset=before, known=known
                ) as stream:
                    self._source.transfers += 1
                    is_same_version = known == stream.validators and known != Validators()
                    if before and not record.is_verifiable and not is_same_version:
                        raise UpstreamInvalid(
                            f"{record.filename} may have changed during the download, and the"
                            " index gives no hash",
                            retry_after=0,
                        )
                    known = self.validators = stream.validators
                    await self._copy(stream, sink)
                if stream.size is None or sink.position == stream.size:
                    return True
                raise UpstreamUnavailable(
                    f"{record.filename}: connection closed before the end of the file",
                    retry_after=0,
                )
            except UpstreamUnavailable as error:
                interruptions = 1 if sink.position > before else interruptions + 1
                limit = MAX_INTERRUPTIONS if sink.position else MAX_FAILED_STARTS
                if interruptions > limit or not (sink.position or is_retryable(error)):
                    raise
                requested = error.retry_after if is_retryable(error) else None
                await asyncio.sleep(max(self._source.retry_delay * interruptions, requested or 0.0))

    async def _copy(self, stream: FileStream, sink: Sink) -> None:
        self._check_size(stream.size)
        if self.is_trusted:
            sink.start(stream.size)
        skip = max(0, sink.position - stream.offset)
        async for chunk in stream.chunks:
            if new := chunk[skip:]:
                self._check_size(sink.position + len(new))
                await sink.write(new)
            skip = max(0, skip - len(chunk))

    def _check_size(self, size: int | None) -> None:
        if size is not None and size > self._request.max_size:
            raise file_too_large(self._record.filename, self._request.max_size)
