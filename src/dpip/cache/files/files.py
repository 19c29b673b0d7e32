"""Archives and their metadata files for the server, downloaded if missing."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import hashlib
import logging
import time
from functools import partial
from typing import TYPE_CHECKING

from cachetools import LRUCache

from dpip.base.errors import DiskFull, DpipError, HomeNotWritable
from dpip.cache.files.archive_metadata import (
    NotAWheel,
    read_pkg_info,
    read_remote_metadata,
    read_wheel_metadata,
)
from dpip.cache.protocols import fetcher_for
from dpip.ipfs.archive import RemoteStoreError
from dpip.ipfs.archive.zips import TAIL
from dpip.simple.archive_metadata import MAX_METADATA
from dpip.simple.client.index_client import metadata_url
from dpip.simple.repository import (
    AccessDenied,
    ArrivingFile,
    FileNotFound,
    FileNotListed,
    FileUnreadable,
    UnstoredFile,
    UpstreamInvalid,
    UpstreamUnavailable,
    WholeFile,
)
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.content_store import StoreDamaged

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from dpip.base.timeouts import Timeouts
    from dpip.cache.files.downloads import Downloader
    from dpip.cache.files.partial_download import Editions, PartialDownload
    from dpip.cache.protocols import FileFetcher
    from dpip.ipfs.archive import ArchiveStore, StoredArchive
    from dpip.simple.client.index_client import FileStream
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

    Metadata = Awaitable[bytes | None]
    ShareMetadata = Callable[[FileRecord, Callable[[], Metadata]], Metadata]


log = logging.getLogger(__name__)
MAX_CACHED = 100_000
"""Files whose size or verification is cached in memory."""
MAX_UNSTORED = 1000
"""Files that are not stored, and whose size is cached in memory."""
STORE_PAUSE = 30.0
"""Seconds after a failure of a remote store in which upstream is asked first."""


class Files:
    """The FileSource of a node: stored archives first, then downloads."""

    def __init__(
        self,
        *,
        archives: ArchiveStore,
        catalog: Catalog,
        downloader: Downloader,
        upstream: FileFetcher,
        offline: bool,
        timeouts: Timeouts,
        rebuild_archive: Callable[[str], StoredArchive | None] = lambda _: None,
        on_use: Callable[[str], None] = lambda _: None,
        share_metadata: ShareMetadata = lambda _, download: download(),
    ) -> None:
        """`share_metadata` gets a metadata file from peers, or calls its second argument for it."""
        self._share_metadata = share_metadata
        self._archives = archives
        self._catalog = catalog
        self._downloader = downloader
        self._upstream = upstream
        self._offline = offline
        self._timeouts = timeouts
        self._rebuild_archive = rebuild_archive
        self._on_use = on_use
        self._requested: FileRecord | None = None
        self._must_download = self._relays_metadata = False
        self._store_paused_until = 0.0
        self._sizes: dict[str, int] = {}
        self._unstored_sizes: LRUCache[str, int] = LRUCache(MAX_UNSTORED)
        """By URL."""
        self._verified: set[str] = set()
        """Keys of wheels whose metadata is verified: by the hash on their page, or by the wheel."""
        self._metadata: dict[str, asyncio.Task[bytes]] = {}

    def for_index(self, catalog: Catalog) -> Files:
        """Return the stored files of another index. Downloads need a login: see `for_file`."""
        files = copy.copy(self)
        files._catalog = catalog
        files._verified, files._metadata = set(), {}
        return files

    def for_file(
        self,
        record: FileRecord,
        origin: FileFetcher,
        *,
        download: bool = False,
        relays_metadata: bool = False,
    ) -> Files:
        """Return these files for one request: `record` comes from `origin`.

        With `download`, a stored copy is not used. With `relays_metadata`, the client has the
        page of the index itself, so it gets that index's metadata file, even if the wheel differs.
        """
        files = copy.copy(self)
        files._requested, files._upstream, files._must_download = record, origin, download
        files._relays_metadata = relays_metadata
        return files

    def whole(self, key: str, filename: str) -> WholeFile | None:
        """Return a file if it is stored, and mark it as used."""
        found = self._find_stored(key, filename)
        if found is None or found.size != self._size(found):
            return None
        self._on_use(found.sha256)
        return self._edition(key, found)

    def _edition(self, key: str, found: StoredArchive) -> WholeFile:
        return WholeFile(found, self._downloader.editions.get(key))

    def _find_stored(self, key: str, filename: str) -> StoredArchive | None:
        if self._must_download:
            return None
        found = self._archives.find(key, filename)
        if found is not None:
            return found
        record = self._find(key, filename) if key.startswith("url-") else None
        if record is None or record.sha256 is None:
            return None
        return self._archives.find(record.sha256, filename)

    def _size(self, found: StoredArchive) -> int:
        """Return the expected size of a stored file: the catalog's, if it has one."""
        size = self._sizes.get(found.sha256)
        if size is None:
            known = self._catalog.archive(found.sha256)
            if known is None:
                return found.size
            size = known.size
            self._cache_size(found.sha256, size)
        return size

    def _cache_size(self, sha256: str, size: int) -> None:
        self._sizes[sha256] = size
        if len(self._sizes) > MAX_CACHED:
            del self._sizes[next(iter(self._sizes))]

    async def _drop_damaged(self, key: str, filename: str) -> None:
        """Delete a stored file of the wrong size, so that it is downloaded again.

        Its hash decides, because the recorded size may be wrong instead.
        """
        found = self._find_stored(key, filename)
        if found is None or found.size == (size := self._size(found)):
            return
        if await asyncio.to_thread(found.hash) == found.sha256:
            self._cache_size(found.sha256, found.size)
        elif self._find_stored(key, filename) == found:
            # Not replaced by the right file in the meantime.
            log.error(
                "%s is damaged: %d bytes, expected %d",
                filename,
                found.size,
                size,
                extra={"fault": "damaged-file"},
            )
            with contextlib.suppress(OSError):
                self._archives.delete(found.sha256)

    async def open(self, key: str, filename: str) -> WholeFile | ArrivingFile:
        """Return a file, downloading it if necessary; concurrent requests share one download."""
        if (whole := self.whole(key, filename)) is not None:
            with contextlib.suppress(FileNotFoundError):
                return (
                    whole if whole.archive.path else await self._open_remote(key, filename, whole)
                )
        record = self._record(key, filename)
        await self._drop_damaged(key, filename)
        if (whole := self.whole(key, filename)) is not None:
            return whole
        if (made := await self._rebuild(record)) is not None:
            return self._edition(key, made)
        if not self._offline and not self._downloader.has_room(record.size):
            return await self._stream_unstored(record, "no room on the disk")
        download = self._fetch(record)
        try:
            stored = await download.wait_started()
        except (DiskFull, HomeNotWritable) as error:
            if self._offline:
                raise
            return await self._stream_unstored(record, error.message)
        if stored is None:
            return ArrivingFile(download.chunks(), download.size, key, download.edition)
        return self._edition(key, stored)

    async def unstored(self, key: str, filename: str, *, must_ask: bool) -> UnstoredFile | None:
        """Return a file that only a download could bring, to read parts of it from its host."""
        record = self._find(key, filename)
        if record is None or self._offline or not record.url.startswith(("http://", "https://")):
            return None
        # Whoever resumes a download must get bytes that fit its beginning, or an error.
        if self._downloader.has_begun(record) or self._find_stored(key, filename):
            return None
        if await self._rebuild(record) is not None:
            return None
        host = fetcher_for(self._upstream, record)
        size = None if must_ask else self._unstored_sizes.get(record.url, record.size)
        if size is None:
            try:
                # Not HEAD, for which signed links are not valid.
                size = (await host.read_range(record.url, 0, 1)).size
            except UpstreamInvalid:
                if not must_ask:
                    raise
                size = record.size or await _announced_size(host, record.url)
                return None if size is None else UnstoredFile(size, None)
        if size is None:
            return None
        self._unstored_sizes[record.url] = size
        return UnstoredFile(size, partial(self._read_part, record, size))

    async def _read_part(self, record: FileRecord, size: int, offset: int, count: int) -> bytes:
        """Return a range from the host. Raises UpstreamInvalid if it sends anything else."""

        async def read(start: int, length: int) -> bytes:
            sent = await fetcher_for(self._upstream, record).read_range(record.url, start, length)
            if (sent.offset, len(sent.data), sent.size) != (start, min(length, size - start), size):
                self._unstored_sizes.pop(record.url, None)
                raise UpstreamInvalid(f"{record.filename}: the index has sent another range")
            return sent.data

        data = await read(offset, count)

        async def read_again(start: int, length: int) -> bytes:
            is_at_hand = start >= offset
            return data[start - offset :][:length] if is_at_hand else await read(start, length)

        # Whoever reads the end of a wheel is after its metadata, and will want that offline too.
        is_for_metadata = record.filename.endswith(".whl") and offset + count == size
        if is_for_metadata and not record.sidecar and self._catalog.metadata(record.key) is None:
            with contextlib.suppress(DpipError):
                body = await read_remote_metadata(record.filename, size, read_again)
                await self._store_metadata(record.key, body)
        return data

    async def _open_remote(
        self, key: str, filename: str, whole: WholeFile
    ) -> WholeFile | ArrivingFile:
        """Return a file of a remote store, or upstream's copy while the store is down.

        Raises FileNotFoundError if the store has lost it.
        """
        is_paused = time.monotonic() < self._store_paused_until
        if not is_paused and await self._is_readable(whole.archive):
            return whole
        reason, record = "the object store is unavailable", self._find(key, filename)
        if record is not None and "://" in record.url and not self._offline:
            with contextlib.suppress(FileNotFound, UpstreamUnavailable):
                return await self._stream_unstored(record, reason)
        if is_paused and await self._is_readable(whole.archive):
            return whole
        raise UpstreamUnavailable(
            f"cannot read {filename}: {reason}", hint="see the node's log", retry_after=0
        )

    async def _is_readable(self, archive: StoredArchive) -> bool:
        try:
            async with asyncio.timeout(self._timeouts.object_store):
                # The last byte, because any other read fetches more than it needs.
                await asyncio.to_thread(archive.read, max(0, archive.size - 1))
        except (RemoteStoreError, TimeoutError) as error:
            log.warning("the object store is unavailable: %s", error.strerror or "timed out")
            self._store_paused_until = time.monotonic() + STORE_PAUSE
            return False
        return True

    async def _stream_unstored(self, record: FileRecord, reason: str) -> ArrivingFile:
        log.warning("%s is forwarded without storing it: %s", record.filename, reason)
        return await stream_unstored(
            fetcher_for(self._upstream, record), record, self._downloader.editions
        )

    async def metadata(self, key: str, filename: str) -> bytes:
        """Return the METADATA bytes of a wheel; concurrent requests share the work."""
        if not filename.endswith(".whl"):
            # As for unknown and private files: other words would tell which hashes are private.
            raise FileNotFound(f"no page lists a file {filename!r} with that hash")
        if self._relays_metadata:
            return await self._relayed_metadata(self._record(key, filename))
        return await self._own_metadata(key, filename)

    async def _relayed_metadata(self, record: FileRecord) -> bytes:
        """Return the metadata file of the index; in an outage, at least that of the wheel."""
        key, filename, expected = record.key, record.filename, record.metadata_sha256
        has_own = bool(
            key in self._metadata or self._catalog.metadata(key) or self._find_stored(key, filename)
        )
        # The wheel's own metadata may replace that under its key, and the hash in `record`. So a
        # file without a hash, or one that differs from the wheel, is also kept apart.
        apart = self._catalog.metadata(f"{key}.metadata")
        if expected and has_own and apart is None:
            with contextlib.suppress(NotAWheel):
                if _is_of(body := await self._own_metadata(key, filename), expected):
                    return body
        # Clients must not keep the following for ever.
        self._verified = set()
        if apart is not None and _is_of(apart, expected):
            return apart
        sent = await self._sent_metadata(record)
        if sent is not None and sent != apart and _is_metadata(sent, expected):
            if not has_own:
                await self._store_metadata(key, sent)
            if has_own or not expected:
                await self._store_metadata(f"{key}.metadata", sent)
        return sent or apart or await self._own_metadata(key, filename)

    async def _sent_metadata(self, record: FileRecord) -> bytes | None:
        """Return the metadata file of a peer or the index, even a wrong one; None in an outage."""
        sent: bytes | None = None

        async def download() -> bytes | None:
            nonlocal sent
            try:
                if not self._offline:
                    sent = await self._upstream.read(metadata_url(record.url), MAX_METADATA)
            except UpstreamUnavailable as error:
                if isinstance(error, AccessDenied):
                    raise
            return sent if sent and _is_of(sent, record.metadata_sha256) else None

        is_own = record.index_url == OWN_INDEX
        return await (self._share_metadata(record, download) if is_own else download()) or sent

    async def _own_metadata(self, key: str, filename: str) -> bytes:
        stored = self._catalog.metadata(key)
        if stored is not None and not self._needs_verification(key, filename, stored):
            return stored
        task = self._metadata.get(key)
        if task is None:
            task = self._metadata[key] = asyncio.create_task(self._find_metadata(key, filename))
            task.add_done_callback(lambda _: self._metadata.pop(key))
        return await asyncio.shield(task)

    def vouches(self, key: str) -> bool:
        """Return whether the metadata returned for a wheel is verified."""
        return key in self._verified

    def _needs_verification(self, key: str, filename: str, stored: bytes) -> bool:
        """Return whether stored metadata must still be compared with the wheel on disk."""
        if key in self._verified:
            return False
        record = self._find(key, filename)
        if record is not None and _is_of(stored, record.metadata_sha256):
            self._mark_verified(key)
            return False
        return self._find_stored(key, filename) is not None

    def _mark_verified(self, key: str) -> None:
        if len(self._verified) >= MAX_CACHED:
            self._verified.clear()
        self._verified.add(key)

    async def check_metadata(self, record: FileRecord) -> None:
        """Compare the metadata and hash of a downloaded file with its page."""
        key = record.key
        if record.sha256 is None and (found := self._find_stored(key, record.filename)) is not None:
            key = found.sha256
        if record.filename.endswith(".whl") and self._catalog.metadata(record.key) is not None:
            try:
                await self.metadata(key, record.filename)
            except DpipError as error:
                log.warning("metadata of %s: %s", record.filename, error.message)

    async def _rebuild(self, record: FileRecord) -> StoredArchive | None:
        if record.sha256 is None or self._must_download:
            return None
        try:
            found = await asyncio.to_thread(self._rebuild_archive, record.sha256)
        except StoreDamaged as error:
            log.warning(
                "cannot rebuild %s: %s",
                record.filename,
                error.message,
                extra={"fault": "damaged-file"},
            )
            return None
        return found if found is not None and found.size == self._size(found) else None

    def _fetch(self, record: FileRecord) -> PartialDownload:
        origin, is_own = fetcher_for(self._upstream, record), record.index_url == OWN_INDEX
        return self._downloader.fetch(record, origin=origin, shareable=is_own)

    def _find(self, key: str, filename: str) -> FileRecord | None:
        requested = self._requested
        if requested is not None and requested[:2] == (key, filename):
            return requested
        return self._catalog.file(key, filename)

    def _record(self, key: str, filename: str) -> FileRecord:
        record = self._find(key, filename)
        if record is None:
            # `node/access/private_packages.py` sends the same text for private files.
            raise FileNotListed(f"no page lists a file {filename!r} with that hash")
        return record

    async def _find_metadata(self, key: str, filename: str) -> bytes:
        try:
            return await self._read_metadata(key, filename, lambda: self._record(key, filename))
        except NotAWheel:
            await self._withdraw_metadata(key, filename)
            raise

    async def _withdraw_metadata(self, key: str, filename: str) -> None:
        """Stop offering a metadata file, because installers fail if a promised file is missing."""
        record = self._find(key, filename)
        if record is None or record.metadata_sha256 is not None:
            return
        with contextlib.suppress(DiskFull, HomeNotWritable):
            await asyncio.wrap_future(self._catalog.correct_metadata(record, None))

    async def metadata_of(self, record: FileRecord) -> bytes:
        """Read and store the metadata of a file, even if no page lists it yet.

        A source distribution is downloaded for this. Raises FileNotFound, NotAWheel and NotAnSdist.
        """
        if record.filename.endswith(".whl"):
            return await self._read_metadata(record.key, record.filename, lambda: record)

        whole = self.whole(record.key, record.filename)
        stored = whole.archive if whole else await self._rebuild(record)
        body = await asyncio.to_thread(
            read_pkg_info, stored or await self._fetch(record).wait_finished()
        )
        await self._store_metadata(record.key, body)
        return body

    async def any_metadata(self, key: str, filename: str) -> bytes:
        """Return the metadata of a listed wheel or source distribution."""
        if filename.endswith(".whl"):
            return await self.metadata(key, filename)
        return await self.metadata_of(self._record(key, filename))

    async def _read_metadata(
        self, key: str, filename: str, record: Callable[[], FileRecord]
    ) -> bytes:
        whole = self.whole(key, filename)
        if whole is None:
            body = await self._fetch_metadata(record())
            await self._store_metadata(key, body)
            return body
        stored = self._catalog.metadata(key)
        try:
            body = await asyncio.to_thread(read_wheel_metadata, filename, whole.archive)
        except FileUnreadable:
            if whole.archive.path is not None or "://" not in record().url:
                raise
            return stored or await self._fetch_metadata(record())
        except NotAWheel:
            # The page promises a metadata file, and installers fail if it is missing.
            sidecar = stored or (await self._fetch_sidecar(record()) if record().sidecar else None)
            if sidecar is None:
                raise
            body = sidecar
        if stored is None:
            await self._store_metadata(key, body)
        elif stored != body:
            log.warning("%s: the index serves other metadata than the wheel contains", filename)
            await asyncio.wrap_future(self._catalog.correct_metadata(record(), body))
        self._mark_verified(key)
        return body

    async def _store_metadata(self, key: str, body: bytes) -> None:
        try:
            await asyncio.wrap_future(self._catalog.put_metadata(key, body))
        except (DiskFull, HomeNotWritable) as error:
            log.warning("metadata is forwarded without storing it: %s", error.message)

    async def _fetch_metadata(self, record: FileRecord) -> bytes:
        """Try peers, the metadata file, range requests, and then the whole wheel."""

        async def download() -> bytes | None:
            is_offered = record.sidecar and not self._offline
            return await self._fetch_sidecar(record) if is_offered else None

        is_own = record.index_url == OWN_INDEX
        body = await (self._share_metadata(record, download) if is_own else download())
        if body is not None:
            return body
        if self._offline:
            return await self._metadata_from_file(record)
        try:
            return await self._metadata_by_range(record)
        except (UpstreamInvalid, UpstreamUnavailable):
            # Also after NotAWheel: only the whole file can be verified.
            return await self._metadata_from_file(record)

    async def _fetch_sidecar(self, record: FileRecord) -> bytes | None:
        """Return upstream's metadata file, or None if it is unavailable or wrong twice."""
        expected = record.metadata_sha256
        for _ in range(2):
            try:
                body = await fetcher_for(self._upstream, record).read(
                    metadata_url(record.url), MAX_METADATA
                )
            except DpipError:
                return None
            if _is_metadata(body, expected):
                return body
        return None

    async def _metadata_by_range(self, record: FileRecord) -> bytes:
        upstream = fetcher_for(self._upstream, record)
        tail = await upstream.read_tail(record.url, TAIL)
        size = tail.size
        if size is None:
            raise UpstreamInvalid(f"{record.filename}: no size in the response to a range request")

        async def read(start: int, count: int) -> bytes:
            if start >= tail.offset:
                return tail.data[start - tail.offset : start - tail.offset + count]
            return (await upstream.read_range(record.url, start, count)).data

        return await read_remote_metadata(record.filename, size, read)

    async def _metadata_from_file(self, record: FileRecord) -> bytes:
        whole = await self._rebuild(record) or await self._fetch(record).wait_finished()
        return await asyncio.to_thread(read_wheel_metadata, record.filename, whole)


async def _announced_size(host: FileFetcher, url: str) -> int | None:
    """Return the size in the headers of a file, and hang up."""
    async with host.open_file(url) as stream:
        return stream.size


def _is_of(body: bytes, sha256: str | None) -> bool:
    return sha256 is not None and hashlib.sha256(body).hexdigest() == sha256.lower()


def _is_metadata(body: bytes, sha256: str | None) -> bool:
    return b"name:" in body.lower() if sha256 is None else _is_of(body, sha256)


async def stream_unstored(
    upstream: FileFetcher, record: FileRecord, editions: Editions
) -> ArrivingFile:
    """Return a file as upstream sends it; the end is held back until the hash is verified.

    It cannot be resumed, so that clients do not join parts of two unverified transfers. After a
    failure the file gets a new edition.
    """
    opened: list[FileStream] = []
    chunks = _checked(upstream, record, editions, opened)
    await anext(chunks)
    return ArrivingFile(chunks, opened[0].size, record.key, resumable=False)


async def _checked(
    upstream: FileFetcher, record: FileRecord, editions: Editions, opened: list[FileStream]
) -> AsyncGenerator[bytes, None]:
    digest, pending, is_unverified = hashlib.sha256(), b"", False
    try:
        async with upstream.open_file(record.url) as stream:
            opened.append(stream)
            async for chunk in stream.chunks:
                # The first yield is empty, and tells `stream_unstored` that upstream responds. An
                # empty file has no end to hold back, so it must be refused before.
                is_unverified = is_unverified or bool(pending)
                yield pending
                digest.update(chunk)
                pending = chunk
            if not pending or record.sha256 not in {None, digest.hexdigest()}:
                raise UpstreamInvalid(
                    f"{record.filename} is empty, or its SHA-256 differs from the index",
                    retry_after=0,
                )
            is_unverified = False
            yield pending
    finally:
        if is_unverified:
            await editions.increment(record.key)
