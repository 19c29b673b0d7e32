"""Archives for the server, downloaded if missing. `metadata_files.py` has their metadata.

A file is named by a key: its SHA-256, `url-…` if its index gives none, or `blake2b-…` if only its
URL is known (`store/catalog/digest_paths.py`). `Files.open` takes an archive from the first of
these places:

1. The store, if the copy there has the right size.
2. Its recipe and chunks, if maintenance has deleted the whole file.
3. A download, which all clients share and which is stored (`downloads.py`).
4. Its host, without storing it. A full disk or a failing bucket must not fail an install that would
   work without dpip.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import hashlib
import logging
import time
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from cachetools import FIFOCache, LRUCache

from dpip.archives import RemoteStoreError
from dpip.base.errors import DiskFull, DpipError, HomeNotWritable
from dpip.base.threads.storage import to_storage_thread
from dpip.cache.files.archive_metadata import (
    read_remote_metadata,
)
from dpip.cache.files.downloads import Waiter
from dpip.cache.files.fetchers import is_plain_http
from dpip.cache.files.metadata_files import MetadataFiles, store_unavailable, wait_for_write
from dpip.cache.files.recent_ranges import RecentRanges
from dpip.simple.repository import (
    ArrivingFile,
    FileNotFound,
    FileNotListed,
    UnstoredFile,
    UpstreamInvalid,
    UpstreamUnavailable,
    WholeFile,
)
from dpip.store.archives.content_store import StoreDamaged, may_rebuild, rebuild_archive
from dpip.store.catalog.digest_paths import DigestPath, blake2b_of

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from dpip.archives import StoredArchive
    from dpip.cache.files.downloads import Downloader
    from dpip.cache.files.metadata_files import MetadataPeers
    from dpip.cache.files.partial_download import PartialDownload
    from dpip.cache.protocols import FetcherOf, FileCopies, FileFetcher
    from dpip.ipfs.disk import Archives
    from dpip.simple.client import FileStream, Range
    from dpip.simple.repository import WheelMetadata
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord


log = logging.getLogger(__name__)
MAX_CACHED = 100_000
"""Files whose size is cached in memory."""
MAX_UNSTORED = 1000
"""Files that are not stored, and whose size is cached in memory."""
STORE_BACKOFF = 30.0
"""Seconds after a failure of a remote store in which upstream is asked first."""
_DAMAGED = {"fault": "damaged-file"}


@dataclass(slots=True)
class _Backoff:
    """Until when a store is not tried first. The copies that `Files.for_file` makes share it."""

    until: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class FileOptions:
    """How one request may get its file. The defaults are those of the node's own index."""

    uses_store: bool = True
    asks_peers: bool = True
    relays_metadata: bool = False
    """The client has the index's own page, so it gets that index's metadata file in any case."""
    waiter: Waiter = Waiter.CLIENT
    reason: str = "the node's own index lists it"
    """Why it is so, for the log."""
    is_for_stranger: bool = False
    """Such a download never holds up one with another hash for a reader."""


class Files:
    """The FileSource of a node: stored archives first, then downloads.

    `contents` are the archives of the downloader, with those that are kept as chunks.
    `locate_upload` gets the hash of a file that is not among them, and adds it if another server of
    the team has received it. `copies` are asked for parts of a file before its host is.
    """

    def __init__(
        self,
        contents: Archives,
        downloader: Downloader,
        fetcher_of: FetcherOf,
        *,
        offline: bool,
        metadata_peers: MetadataPeers | None = None,
        locate_upload: Callable[[str], Awaitable[None]] | None = None,
        copies: FileCopies | None = None,
    ) -> None:
        self._copies = copies
        self.metadata_files = MetadataFiles(self, offline=offline, metadata_peers=metadata_peers)
        self._locate_upload = locate_upload
        self.used: set[str] = set()
        """The archives that were served since their use was last written."""
        self.damaged: set[str] = set()
        """The archives that a check has found damaged. Each is hashed before it is served again."""
        self._contents = contents
        self._archives = contents.files
        self.catalog = downloader.catalog
        self._downloader = downloader
        self.fetcher_of = fetcher_of
        self._offline = offline
        self._requested: FileRecord | None = None
        """Set by `for_file`, as are the options."""
        self._options = FileOptions()
        self._store_backoff = _Backoff()
        self._sizes: FIFOCache[str, int] = FIFOCache(MAX_CACHED)
        """What the catalog says, by SHA-256."""
        self._unstored_sizes: LRUCache[str, int] = LRUCache(MAX_UNSTORED)
        """By URL."""
        self._ranges = RecentRanges()

    def for_index(self, catalog: Catalog) -> Files:
        """Return the stored files of another index. Downloads need credentials: see `for_file`."""
        files = copy.copy(self)
        files.catalog = catalog
        files.metadata_files = self.metadata_files.for_index(files)
        return files

    def for_file(self, record: FileRecord, origin: FileFetcher, options: FileOptions) -> Files:
        """Return these files for one request: `record` comes from `origin`."""
        files = copy.copy(self)
        files._requested, files._options = record, options
        files.fetcher_of = lambda _: origin
        files.metadata_files = self.metadata_files.for_file(
            files, relays_metadata=options.relays_metadata
        )
        return files

    def nearest_host(self, record: FileRecord) -> FileFetcher:
        """Return who is asked for the metadata, the ranges and the provenance of a file."""
        origin = self.fetcher_of(record.project)
        if self._copies is None or not self._options.asks_peers:
            return origin
        page = self.catalog.page_record(record.project)
        return self._copies.fetcher_for(record, page.sender if page else "", origin)

    def whole(self, key: str, filename: str) -> WholeFile | None:
        """Return a file if it is stored, and mark it as used."""
        archive = self.find_stored(key, filename)
        # Hashing a file for each request would be slow, but a truncated one shows by its size.
        if archive is None or self._is_suspect(archive):
            return None
        self.used.add(archive.sha256)
        return self._edition(key, archive)

    async def whole_or_upload(self, key: str, filename: str) -> WholeFile | None:
        """Like `whole`, but also find an upload that this server has not seen in the bucket yet."""
        whole = self.whole(key, filename)
        if whole is None and self._locate_upload is not None:
            await self._locate_upload(key)
            whole = self.whole(key, filename)
        return whole

    async def is_other_than(self, sha256: str, path: DigestPath) -> bool:
        """Return whether a file is stored, and is not shown to have the digest in a URL."""

        def digest() -> str | None:
            archive = self._archives.find(sha256) or rebuild_archive(self._contents, sha256)
            if archive is None:
                return None
            with archive.open() as file:
                return blake2b_of(file)

        if not (self.catalog.is_stored(sha256) or self._archives.find(sha256, path.filename)):
            return False
        try:
            blake2b = await to_storage_thread(digest)
        except (OSError, DpipError):
            return True
        if blake2b == path.blake2b:
            with contextlib.suppress(DiskFull, HomeNotWritable):
                await asyncio.wrap_future(self.catalog.set_mark(path.key, sha256))
        return blake2b not in {None, path.blake2b}

    def _edition(self, key: str, archive: StoredArchive) -> WholeFile:
        return WholeFile(archive, self._downloader.editions.get(key))

    def find_stored(self, key: str, filename: str) -> StoredArchive | None:
        """Return the stored copy of a file, unchecked; None also if this request may not use it."""
        if not self._options.uses_store:
            return None
        archive = self._archives.find(key, filename)
        if archive is None and key.startswith("url-"):
            # The store is by hash. The catalog knows it if the file has been downloaded before.
            record = self.find_record(key, filename)
            if record is not None and record.sha256 is not None:
                return self._archives.find(record.sha256, filename)
        return archive

    def _size(self, archive: StoredArchive) -> int:
        """Return the expected size of a stored file: the catalog's, if it has one."""
        if archive.sha256 not in self._sizes and (known := self.catalog.archive(archive.sha256)):
            self._sizes[archive.sha256] = known.size
        return self._sizes.get(archive.sha256, archive.size)

    def _is_suspect(self, archive: StoredArchive) -> bool:
        return archive.size != self._size(archive) or archive.sha256 in self.damaged

    async def _drop_damaged(self, key: str, filename: str) -> None:
        """Delete a stored file that has the wrong size or was found damaged, to download it again.

        Its hash decides, because the recorded size may be wrong instead, or the file be mended.
        """
        if not self._options.uses_store:
            # This request does not see the stored file, and so cannot clear it.
            return
        archive = self.find_stored(key, filename)
        if archive is not None and self._is_suspect(archive):
            if await to_storage_thread(archive.hash_if_present) == archive.sha256:
                self._sizes[archive.sha256] = archive.size
            elif self.find_stored(key, filename) == archive:
                # Not replaced by the right file in the meantime.
                text = "%s is damaged: %d bytes, expected %d"
                log.error(text, filename, archive.size, self._size(archive), extra=_DAMAGED)
                with contextlib.suppress(OSError):
                    self._archives.delete(archive.sha256)
        self.damaged.discard(archive.sha256 if archive else key)

    async def open(
        self, key: str, filename: str, *, needs_hash: bool = False
    ) -> WholeFile | ArrivingFile:
        """Return a file, downloading it if necessary; concurrent requests share one download."""
        if self._downloader.is_about_to_store(key):
            # It may have come from another URL, whose download this request would not join.
            await self.wait_for_storing()
        if (whole := self.whole(key, filename)) is not None:
            if whole.archive.path is not None:
                return whole
            # It is in a bucket. If the bucket has lost it, it is downloaded again.
            with contextlib.suppress(FileNotFoundError):
                return await self._open_remote(key, filename, whole)
        record = self.listed_record(key, filename)
        await self._drop_damaged(key, filename)
        # The recorded size may have been the wrong one, and has been corrected.
        if (whole := self.whole(key, filename)) is not None:
            return whole
        if (made := await self._rebuild(record)) is not None:
            return self._edition(key, made)
        if not self._offline and not self._downloader.has_room(record.size):
            self.catalog.failures.note("file", DiskFull("no room on the disk"))
            return await self._stream_unstored(record, "no room on the disk", needs_hash=needs_hash)
        try:
            download = await self._fetch(record)
            if self._downloader.is_about_to_store(key):
                # Only since the check above. This client may go on to look for it in the store.
                await self.wait_for_storing()
            stored = await download.wait_started()
        except (DiskFull, HomeNotWritable) as error:
            # Files from peers pass through the disk, and an offline node must not ask upstream.
            if self._offline:
                raise
            return await self._stream_unstored(record, error.message, needs_hash=needs_hash)
        if stored is None:
            chunks = download.chunks()
            # On a busy node, seconds may pass until the response reads its first bytes.
            await anext(chunks)
            return ArrivingFile(chunks, download.size, key, download.edition)
        # It has arrived within the first moment, as most small files do, and is verified.
        return self._edition(key, stored)

    async def wait_for_storing(self) -> None:
        """Store the files that the tools of commands have got, and wait a while for that."""
        await self._downloader.store_within(self._downloader.timeouts.storing)

    async def unstored(self, key: str, filename: str, *, must_ask: bool) -> UnstoredFile | None:
        """Return a file that only a download could bring, to read parts of it from its host.

        On an index without metadata files, uv and poetry read the metadata of each candidate with
        HEAD and a few ranges. Most candidates are rejected, so downloading them would be a waste.

        With `must_ask`, which is for HEAD, a range is read even if the size is known: the answer
        tells the tool whether it can request ranges. None means that the caller should use `open`.
        """
        record = self.find_record(key, filename)
        if record is None or self._offline or not record.url.startswith(("http://", "https://")):
            return None
        # Whoever resumes a download must get bytes that fit its beginning, or an error.
        if self._downloader.has_begun(record) or self.find_stored(key, filename):
            return None
        if await self._rebuild(record) is not None:
            return None
        host = self.nearest_host(record)
        size = None
        if not must_ask:
            size = self._unstored_sizes.get(record.url, record.size)
        if size is None:
            try:
                # Not HEAD, for which signed links are not valid.
                size = (await self._read_range(record, 0, 1)).size
            except UpstreamInvalid:
                # The host sends no ranges. HEAD still gets the size, but no offer of ranges.
                if not must_ask:
                    raise
                if not (size := record.size):
                    async with host.open_file(record.url) as stream:
                        size = stream.size
                return None if size is None else UnstoredFile(size, None)
        if size is None:
            return None
        self._unstored_sizes[record.url] = size
        return UnstoredFile(size, partial(self._read_part, record, size))

    async def _read_range(self, record: FileRecord, start: int, length: int) -> Range:
        host = self.nearest_host(record)
        if not self._options.uses_store:
            return await host.read_range(record.url, start, length)
        return await self._ranges.read(host, record, start, length)

    async def _read_part(self, record: FileRecord, size: int, offset: int, count: int) -> bytes:
        """Return a range from the host. Raises UpstreamInvalid if it sends anything else."""

        async def read(start: int, length: int) -> bytes:
            sent = await self._read_range(record, start, length)
            if (sent.offset, len(sent.data), sent.size) != (start, min(length, size - start), size):
                # The file may have been replaced by one of another size.
                self._unstored_sizes.pop(record.url, None)
                raise UpstreamInvalid(f"{record.filename}: the index has sent another range")
            return sent.data

        data = await read(offset, count)

        async def read_again(start: int, length: int) -> bytes:
            if start >= offset:
                # The client's range reaches the end of the file, so it has these bytes too.
                return data[start - offset :][:length]
            return await read(start, length)

        # Whoever reads the end of a wheel is after its metadata, and will want that offline too.
        is_for_metadata = record.filename.endswith(".whl") and offset + count == size
        if is_for_metadata and not record.sidecar and self.catalog.metadata(record) is None:
            with contextlib.suppress(DpipError):
                body = await read_remote_metadata(record.filename, size, read_again)
                await wait_for_write(self.catalog.put_sent_metadata(record, body))
        return data

    async def _open_remote(
        self, key: str, filename: str, whole: WholeFile
    ) -> WholeFile | ArrivingFile:
        """Return a file of a remote store, or upstream's copy while the store is down.

        Raises FileNotFoundError if the store has lost it.
        """
        # After a failure the store is not tried first, or each file would wait for its time-out.
        is_backing_off = time.monotonic() < self._store_backoff.until
        if not is_backing_off and await self._is_readable(whole.archive):
            return whole
        reason, record = "the object store is unavailable", self.find_record(key, filename)
        # An uploaded package has no URL, and so no other source.
        if record is not None and "://" in record.url and not self._offline:
            with contextlib.suppress(FileNotFound, UpstreamUnavailable):
                return await self._stream_unstored(record, reason)
        # Upstream cannot help, so the store is tried after all: it may be back.
        if is_backing_off and await self._is_readable(whole.archive):
            return whole
        raise store_unavailable(filename)

    async def _is_readable(self, archive: StoredArchive) -> bool:
        try:
            async with asyncio.timeout(self._downloader.timeouts.object_store):
                # The last byte, because any other read fetches more than it needs.
                await to_storage_thread(archive.read, max(0, archive.size - 1))
        except (RemoteStoreError, TimeoutError) as error:
            log.warning("the object store is unavailable: %s", error.strerror or "timed out")
            self._store_backoff.until = time.monotonic() + STORE_BACKOFF
            return False
        return True

    async def _stream_unstored(
        self, record: FileRecord, reason: str, *, needs_hash: bool = False
    ) -> ArrivingFile:
        """Return a file as upstream sends it; the end is held back until the hash is verified.

        It cannot be resumed, so that clients do not join parts of two unverified transfers. After a
        failure the file gets a new edition.
        """
        if record.is_known_by_digest or (needs_hash and not record.sha256):
            # Rules about its SHA-256 could not be applied: only a stored file has it recorded.
            raise FileNotFound(f"{record.filename} cannot be stored: {reason}")
        if record.is_verifiable and is_plain_http(self.fetcher_of(record.project)):
            # A tool may use the beginning of a file, and never notice that its end is held back.
            raise FileNotFound(
                f"{record.filename} cannot be stored ({reason}), and a file from a team server"
                " without HTTPS is not passed on before it is verified",
                hint="see `dpip status`",
            )
        log.warning("%s is forwarded without storing it: %s", record.filename, reason)
        opened: list[FileStream] = []
        chunks = self._checked(record, opened)
        # Errors up to the first chunk are raised here, while they can still become a status.
        await anext(chunks)
        return ArrivingFile(chunks, opened[0].size, record.key, resumable=False)

    async def _checked(self, record: FileRecord, opened: list[FileStream]) -> AsyncGenerator[bytes]:
        """Yield a file one chunk behind upstream, and the last chunk only if the hash is right."""
        digest, pending, has_sent_unverified = hashlib.sha256(), b"", False
        try:
            async with self.fetcher_of(record.project).open_file(record.url) as stream:
                opened.append(stream)
                async for chunk in stream.chunks:
                    # The first yield is empty, and tells the caller that upstream responds. An
                    # empty file has no end to hold back, so it must be refused before.
                    has_sent_unverified = has_sent_unverified or bool(pending)
                    yield pending
                    digest.update(chunk)
                    pending = chunk
                if not pending or record.sha256 not in {None, digest.hexdigest()}:
                    raise UpstreamInvalid(
                        f"{record.filename} is empty, or its SHA-256 differs from the index",
                        retry_after=0,
                    )
                has_sent_unverified = False
                yield pending
        finally:
            # Also if the client has gone: it may come back for the rest once the file is stored.
            if has_sent_unverified:
                await self._downloader.editions.increment(record.key)

    async def metadata(self, key: str, filename: str) -> WheelMetadata:
        """Return the metadata of a wheel; concurrent requests share the work."""
        return await self.metadata_files.metadata(key, filename)

    async def rebuild_or_download(self, record: FileRecord) -> StoredArchive:
        """Return a file that is not stored whole, once it is complete."""
        if (made := await self._rebuild(record)) is not None:
            return made
        download = await self._fetch(record)
        return await download.wait_finished()

    async def _rebuild(self, record: FileRecord) -> StoredArchive | None:
        """Return an archive that is made from its recipe; None if it has to be downloaded."""
        if record.sha256 is None or not self._options.uses_store:
            return None
        try:
            # This spares a new file the thread.
            if not may_rebuild(self._contents, record.sha256):
                return None
            archive = await asyncio.to_thread(rebuild_archive, self._contents, record.sha256)
        except StoreDamaged as error:
            log.warning("cannot rebuild %s: %s", record.filename, error.message, extra=_DAMAGED)
            return None
        if archive is None or archive.size != self._size(archive):
            return None
        return archive

    async def _fetch(self, record: FileRecord) -> PartialDownload:
        """Return the download of a file. One that is just being stopped is followed by another."""
        while True:
            download = self._downloader.fetch(
                record,
                origin=self.fetcher_of(record.project),
                shareable=self._options.asks_peers,
                waiter=self._options.waiter,
                reason=self._options.reason,
                is_for_stranger=self._options.is_for_stranger,
            )
            if not download.is_abandoned:
                return download
            with contextlib.suppress(DpipError):
                await download.wait_finished()

    def find_record(self, key: str, filename: str) -> FileRecord | None:
        """Return what a page says about a file; None if none lists it."""
        # The relay has chosen this record among all that list the file, and its page may not be
        # in the catalog yet: large pages are written after an install.
        requested = self._requested
        if requested is not None and requested[:2] == (key, filename):
            return requested
        return self.catalog.file(key, filename)

    def listed_record(self, key: str, filename: str) -> FileRecord:
        """Return what a page says about a file. Raises FileNotListed."""
        record = self.find_record(key, filename)
        if record is None:
            # `node/access/private_packages.py` sends the same text for private files.
            raise FileNotListed(f"no page lists a file {filename!r} with that hash")
        return record
