"""Archives and their metadata files for the server, downloaded if missing.

A file is named by a key: its SHA-256, `url-…` if its index gives none, or `blake2b-…` if only its
URL is known (`store/catalog/digest_paths.py`). `Files.open` takes an archive from the first of
these places:

1. The store, if the copy there has the right size.
2. Its recipe and chunks, if maintenance has deleted the whole file.
3. A download, which all clients share and which is stored (`downloads.py`).
4. Its host, without storing it. A full disk or a failing bucket must not fail an install that would
   work without dpip.

The metadata of a wheel is harder, because there are two versions of it: the file that the index
offers beside the wheel (PEP 658, the "sidecar"), and METADATA in the wheel. They should be equal,
but need not be.

- Clients of the node's own index get that of the wheel (`_own_metadata`). Until the wheel is here,
  the sidecar stands in for it. Then the two are compared, and the wheel wins.
- A tool behind the proxy has the page of the index itself, and gets the sidecar
  (`_relayed_metadata`): pip compares it with the hash on that page, and uv locks what it says.

The catalog stores the two apart (`store/catalog/metadata_keys.py`). What is read from the URL of
a wheel by ranges counts as a sidecar, and must have the sidecar's hash if the page gives one.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import hashlib
import logging
import time
from functools import partial
from typing import TYPE_CHECKING

from cachetools import FIFOCache, LRUCache

from dpip.base.errors import DiskFull, DpipError, HomeNotWritable
from dpip.base.storage_threads import to_storage_thread
from dpip.cache.files.archive_metadata import (
    NotAnSdist,
    NotAWheel,
    read_pkg_info,
    read_remote_metadata,
    read_wheel_metadata,
)
from dpip.cache.files.downloads import Waiter
from dpip.cache.files.fetchers import is_plain_http
from dpip.ipfs.archive import RemoteStoreError
from dpip.ipfs.archive.zips import TAIL
from dpip.simple.archive_metadata import MAX_METADATA
from dpip.simple.client import metadata_url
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
from dpip.store.archives.content_store import StoreDamaged, may_rebuild, rebuild_archive
from dpip.store.catalog.digest_paths import DigestPath, blake2b_of
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable
    from concurrent.futures import Future

    from dpip.cache.files.downloads import Downloader
    from dpip.cache.files.partial_download import PartialDownload
    from dpip.cache.protocols import FetcherOf, FileFetcher
    from dpip.ipfs.archive import StoredArchive
    from dpip.ipfs.disk import Archives
    from dpip.simple.client import FileStream
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

    MetadataPeers = Callable[[FileRecord], Awaitable[bytes | None]]
    """Returns the metadata file of a wheel from a peer, with the hash that is on its page."""


log = logging.getLogger(__name__)
MAX_CACHED = 100_000
"""Files whose size or verification is cached in memory."""
MAX_UNSTORED = 1000
"""Files that are not stored, and whose size is cached in memory."""
STORE_BACKOFF = 30.0
"""Seconds after a failure of a remote store in which upstream is asked first."""
_DAMAGED = {"fault": "damaged-file"}


class Files:
    """The FileSource of a node: stored archives first, then downloads.

    `contents` are the archives of the downloader, with those that are kept as chunks.
    `locate_upload` gets the hash of a file that is not among them, and adds it if another server of
    the team has received it.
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
    ) -> None:
        self._metadata_peers = metadata_peers
        self._locate_upload = locate_upload
        self.used: set[str] = set()
        """The archives that were served since their use was last written."""
        self.damaged: set[str] = set()
        """The archives that a check has found damaged. Each is hashed before it is served again."""
        self._contents = contents
        self._archives = contents.files
        self._catalog = downloader.catalog
        self._downloader = downloader
        self._fetcher_of = fetcher_of
        self._offline = offline
        self._requested: FileRecord | None = None
        """Set by `for_file`, as are the next six."""
        self._reason = "the node's own index lists it"
        self._asks_peers = True
        self._is_for_stranger = False
        self._waiter = Waiter.CLIENT
        self._must_download = self._relays_metadata = False
        self._store_backoff_until = 0.0
        self._sizes: FIFOCache[str, int] = FIFOCache(MAX_CACHED)
        """What the catalog says, by SHA-256."""
        self._unstored_sizes: LRUCache[str, int] = LRUCache(MAX_UNSTORED)
        """By URL."""
        self._verified: set[str] = set()
        """Keys of wheels whose metadata is verified: by the hash on their page, or by the wheel."""
        self._metadata: dict[tuple[str, str], asyncio.Task[bytes]] = {}
        """The running searches for metadata, by the key and the URL of the wheel."""
        self._invalid_sdists: FIFOCache[tuple[str, str], str] = FIFOCache(MAX_CACHED)
        """Why an archive has no PKG-INFO, by its verified SHA-256 and its name."""

    def for_index(self, catalog: Catalog) -> Files:
        """Return the stored files of another index. Downloads need credentials: see `for_file`."""
        files = copy.copy(self)
        files._catalog = catalog
        # Metadata is stored for each index apart: what one says about a hash may be a lie.
        files._verified, files._metadata = set(), {}
        return files

    def for_file(
        self,
        record: FileRecord,
        origin: FileFetcher,
        *,
        uses_store: bool = True,
        asks_peers: bool = True,
        relays_metadata: bool = False,
        waiter: Waiter = Waiter.CLIENT,
        reason: str = "",
        is_for_stranger: bool = False,
    ) -> Files:
        """Return these files for one request: `record` comes from `origin`.

        Unless `uses_store`, a stored copy is not used. Unless `asks_peers`, only the origin is
        asked. With `relays_metadata`, the client has the page of the index itself, so it gets that
        index's metadata file, even if the wheel differs. The `reason` for all this is for the log.
        A download that `is_for_stranger` never holds up one with another hash for a reader.
        """
        files = copy.copy(self)
        files._requested = record
        files._must_download = not uses_store
        files._asks_peers = asks_peers
        files._reason = reason
        files._is_for_stranger = is_for_stranger
        files._fetcher_of = lambda _: origin
        files._relays_metadata, files._waiter = relays_metadata, waiter
        return files

    def whole(self, key: str, filename: str) -> WholeFile | None:
        """Return a file if it is stored, and mark it as used."""
        archive = self._find_stored(key, filename)
        # Hashing a file for each request would be slow, but a truncated one shows by its size.
        if archive is None or self._is_suspect(archive):
            return None
        self.used.add(archive.sha256)
        return self._edition(key, archive)

    async def _whole_or_upload(self, key: str, filename: str) -> WholeFile | None:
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

        if not (self._catalog.is_stored(sha256) or self._archives.find(sha256, path.filename)):
            return False
        try:
            blake2b = await to_storage_thread(digest)
        except (OSError, DpipError):
            return True
        if blake2b == path.blake2b:
            with contextlib.suppress(DiskFull, HomeNotWritable):
                await asyncio.wrap_future(self._catalog.set_mark(path.key, sha256))
        return blake2b not in {None, path.blake2b}

    def _edition(self, key: str, archive: StoredArchive) -> WholeFile:
        return WholeFile(archive, self._downloader.editions.get(key))

    def _find_stored(self, key: str, filename: str) -> StoredArchive | None:
        if self._must_download:
            return None
        archive = self._archives.find(key, filename)
        if archive is None and key.startswith("url-"):
            # The store is by hash. The catalog knows it if the file has been downloaded before.
            record = self._find(key, filename)
            if record is not None and record.sha256 is not None:
                return self._archives.find(record.sha256, filename)
        return archive

    def _size(self, archive: StoredArchive) -> int:
        """Return the expected size of a stored file: the catalog's, if it has one."""
        if archive.sha256 not in self._sizes and (known := self._catalog.archive(archive.sha256)):
            self._sizes[archive.sha256] = known.size
        return self._sizes.get(archive.sha256, archive.size)

    def _is_suspect(self, archive: StoredArchive) -> bool:
        return archive.size != self._size(archive) or archive.sha256 in self.damaged

    async def _drop_damaged(self, key: str, filename: str) -> None:
        """Delete a stored file that has the wrong size or was found damaged, to download it again.

        Its hash decides, because the recorded size may be wrong instead, or the file be mended.
        """
        archive = self._find_stored(key, filename)
        if archive is not None and self._is_suspect(archive):
            if await to_storage_thread(archive.hash_if_present) == archive.sha256:
                self._sizes[archive.sha256] = archive.size
            elif self._find_stored(key, filename) == archive:
                # Not replaced by the right file in the meantime.
                text = "%s is damaged: %d bytes, expected %d"
                log.error(text, filename, archive.size, self._size(archive), extra=_DAMAGED)
                with contextlib.suppress(OSError):
                    self._archives.delete(archive.sha256)
        self.damaged.discard(archive.sha256 if archive else key)

    async def open(self, key: str, filename: str) -> WholeFile | ArrivingFile:
        """Return a file, downloading it if necessary; concurrent requests share one download."""
        if self._downloader.is_about_to_store(key):
            # It may have come from another URL, whose download this request would not join.
            await self.store_now()
        if (whole := self.whole(key, filename)) is not None:
            if whole.archive.path is not None:
                return whole
            # It is in a bucket. If the bucket has lost it, it is downloaded again.
            with contextlib.suppress(FileNotFoundError):
                return await self._open_remote(key, filename, whole)
        record = self._record(key, filename)
        await self._drop_damaged(key, filename)
        # The recorded size may have been the wrong one, and has been corrected.
        if (whole := self.whole(key, filename)) is not None:
            return whole
        if (made := await self._rebuild(record)) is not None:
            return self._edition(key, made)
        if not self._offline and not self._downloader.has_room(record.size):
            self._catalog.failures.note("file", DiskFull("no room on the disk"))
            return await self._stream_unstored(record, "no room on the disk")
        download = self._fetch(record)
        if self._downloader.is_about_to_store(key):
            # Only since the check above. This client may go on to look for the file in the store.
            await self.store_now()
        try:
            stored = await download.wait_started()
        except (DiskFull, HomeNotWritable) as error:
            # Files from peers pass through the disk, and an offline node must not ask upstream.
            if self._offline:
                raise
            return await self._stream_unstored(record, error.message)
        if stored is None:
            return ArrivingFile(download.chunks(), download.size, key, download.edition)
        # It has arrived within the first moment, as most small files do, and is verified.
        return self._edition(key, stored)

    async def store_now(self) -> None:
        """Store the files that the tools of commands have got, see `Downloader.store_now`."""
        await self._downloader.store_now()

    async def unstored(self, key: str, filename: str, *, must_ask: bool) -> UnstoredFile | None:
        """Return a file that only a download could bring, to read parts of it from its host.

        On an index without metadata files, uv and poetry read the metadata of each candidate with
        HEAD and a few ranges. Most candidates are rejected, so downloading them would be a waste.

        With `must_ask`, which is for HEAD, the host is asked even if the size is known: the answer
        tells the tool whether it can request ranges. None means that the caller should use `open`.
        """
        record = self._find(key, filename)
        if record is None or self._offline or not record.url.startswith(("http://", "https://")):
            return None
        # Whoever resumes a download must get bytes that fit its beginning, or an error.
        if self._downloader.has_begun(record) or self._find_stored(key, filename):
            return None
        if await self._rebuild(record) is not None:
            return None
        host = self._fetcher_of(record.project)
        size = None
        if not must_ask:
            size = self._unstored_sizes.get(record.url, record.size)
        if size is None:
            try:
                # Not HEAD, for which signed links are not valid.
                size = (await host.read_range(record.url, 0, 1)).size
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

    async def _read_part(self, record: FileRecord, size: int, offset: int, count: int) -> bytes:
        """Return a range from the host. Raises UpstreamInvalid if it sends anything else."""

        async def read(start: int, length: int) -> bytes:
            sent = await self._fetcher_of(record.project).read_range(record.url, start, length)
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
        if is_for_metadata and not record.sidecar and self._catalog.metadata(record) is None:
            with contextlib.suppress(DpipError):
                body = await read_remote_metadata(record.filename, size, read_again)
                await _wait_for_write(self._catalog.put_sent_metadata(record, body))
        return data

    async def _open_remote(
        self, key: str, filename: str, whole: WholeFile
    ) -> WholeFile | ArrivingFile:
        """Return a file of a remote store, or upstream's copy while the store is down.

        Raises FileNotFoundError if the store has lost it.
        """
        # After a failure the store is not tried first, or each file would wait for its time-out.
        is_backing_off = time.monotonic() < self._store_backoff_until
        if not is_backing_off and await self._is_readable(whole.archive):
            return whole
        reason, record = "the object store is unavailable", self._find(key, filename)
        # An uploaded package has no URL, and so no other source.
        if record is not None and "://" in record.url and not self._offline:
            with contextlib.suppress(FileNotFound, UpstreamUnavailable):
                return await self._stream_unstored(record, reason)
        # Upstream cannot help, so the store is tried after all: it may be back.
        if is_backing_off and await self._is_readable(whole.archive):
            return whole
        raise _store_unavailable(filename)

    async def _is_readable(self, archive: StoredArchive) -> bool:
        try:
            async with asyncio.timeout(self._downloader.timeouts.object_store):
                # The last byte, because any other read fetches more than it needs.
                await to_storage_thread(archive.read, max(0, archive.size - 1))
        except (RemoteStoreError, TimeoutError) as error:
            log.warning("the object store is unavailable: %s", error.strerror or "timed out")
            self._store_backoff_until = time.monotonic() + STORE_BACKOFF
            return False
        return True

    async def _stream_unstored(self, record: FileRecord, reason: str) -> ArrivingFile:
        """Return a file as upstream sends it; the end is held back until the hash is verified.

        It cannot be resumed, so that clients do not join parts of two unverified transfers. After a
        failure the file gets a new edition.
        """
        if record.is_known_by_digest:
            # Rules about its SHA-256 could not be applied. The caller gets that from the page.
            raise FileNotFound(f"{record.filename} cannot be stored: {reason}")
        if record.is_verifiable and is_plain_http(self._fetcher_of(record.project)):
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
            async with self._fetcher_of(record.project).open_file(record.url) as stream:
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

    async def metadata(self, key: str, filename: str) -> bytes:
        """Return the METADATA bytes of a wheel; concurrent requests share the work."""
        if not filename.endswith(".whl"):
            # As for unknown and private files: other words would tell which hashes are private.
            raise FileNotFound(f"no page lists a file {filename!r} with that hash")
        if self._relays_metadata:
            return await self._relayed_metadata(self._record(key, filename))
        return await self._own_metadata(key, filename)

    def has_metadata(self, key: str, filename: str) -> bool:
        """Return whether the catalog has the metadata of a file."""
        record = self._find(key, filename)
        stored = self._catalog.metadata(record) if record else self._catalog.archive_metadata(key)
        return stored is not None

    async def _relayed_metadata(self, record: FileRecord) -> bytes:
        """Return the metadata file of the index; in an outage, at least that of the wheel.

        If the index gives no hash for it, `record` may have the hash of the wheel's own metadata.
        """
        key, filename, expected = record.key, record.filename, record.metadata_sha256
        stored_sidecar = self._catalog.sent_metadata(record)
        if expected and stored_sidecar is not None and _has_hash(stored_sidecar, expected):
            self._note_hash_match(record)
            return stored_sidecar

        # Whether `_own_metadata` is being read, is stored, or can be read from a stored wheel.
        has_own = bool(
            (key, record.url) in self._metadata
            or self._catalog.metadata(record)
            or self._find_stored(key, filename)
        )
        # The hash on the page may show that the two are the same.
        if expected and has_own and stored_sidecar is None:
            with contextlib.suppress(NotAWheel):
                body = await self._own_metadata(key, filename)
                if _has_hash(body, expected):
                    return body

        # Clients must not keep the following for ever. This object is a copy for one request
        # (`for_file`), so a new set changes only this response.
        self._verified = set()
        # Without a hash, the index may have changed the file, so it is asked each time.
        sent = await self._sent_metadata(record)
        if sent is not None and sent != stored_sidecar and _is_metadata(sent, expected):
            await _wait_for_write(self._catalog.put_sent_metadata(record, sent))
        # Even a wrong file is passed on, so that the tool says what it would say without dpip.
        # The other two are for outages.
        return sent or stored_sidecar or await self._own_metadata(key, filename)

    async def _sent_metadata(self, record: FileRecord) -> bytes | None:
        """Return the metadata file of the index, even a wrong one; None in an outage."""
        if self._offline:
            return None
        try:
            return await self._read_sidecar(record)
        except AccessDenied:
            # A refusal of credentials is no outage. The tool must hear of it, and not get a stored
            # copy.
            raise
        except UpstreamUnavailable:
            return None

    async def _own_metadata(self, key: str, filename: str) -> bytes:
        """Return the metadata of the wheel itself, or the sidecar until the wheel is stored."""
        record = self._find(key, filename)
        sha256 = record.sha256 if record and record.sha256 else key
        if (of_wheel := self._catalog.archive_metadata(sha256)) is not None:
            self._add_verified(key)
            return of_wheel
        if record and (claimed := self._catalog.claimed_metadata(record)) is not None:
            if record.metadata_sha256:
                self._note_hash_match(record)
                return claimed
            # Without a hash on the page, it is compared with the wheel as soon as that is stored.
            if self._find_stored(key, filename) is None:
                self._verified.discard(key)
                return claimed
        # A request for another URL may claim the same hash, and must not supply this one's answer.
        search = key, record.url if record else ""
        task = self._metadata.get(search)
        if task is None:
            task = self._metadata[search] = asyncio.create_task(self._find_metadata(key, filename))
            task.add_done_callback(lambda _: self._metadata.pop(search))
        # A client that disconnects must not cancel the search for the others.
        return await asyncio.shield(task)

    def is_metadata_verified(self, key: str) -> bool:
        """Return whether clients may keep the metadata that was just returned for a wheel."""
        return key in self._verified

    def _note_hash_match(self, record: FileRecord) -> None:
        """Note that metadata has the hash on its page, if the index itself has sent that page."""
        page = self._catalog.page_record(record.project)
        # The word of a team server or a peer must not stay in a tool's cache after trust has ended.
        if page is not None and page.sender:
            self._verified.discard(record.key)
        else:
            self._add_verified(record.key)

    def _add_verified(self, key: str) -> None:
        if len(self._verified) >= MAX_CACHED:
            self._verified.clear()
        self._verified.add(key)

    async def check_metadata(self, record: FileRecord) -> None:
        """Compare the metadata and hash of a downloaded file with its page."""
        key = record.key
        # The hash has just become known, and from now on the file can be requested by it.
        if (
            record.sha256 is None
            and (archive := self._find_stored(key, record.filename)) is not None
        ):
            key = archive.sha256
        if record.filename.endswith(".whl") and self._catalog.metadata(record) is not None:
            try:
                # Now that the wheel is stored, this reads it, and corrects what differs.
                await self.metadata(key, record.filename)
            except DpipError as error:
                log.warning("metadata of %s: %s", record.filename, error.message)

    async def _rebuild(self, record: FileRecord) -> StoredArchive | None:
        """Return an archive that is made from its recipe; None if it has to be downloaded."""
        if record.sha256 is None or self._must_download:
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

    def _fetch(self, record: FileRecord) -> PartialDownload:
        return self._downloader.fetch(
            record,
            origin=self._fetcher_of(record.project),
            shareable=self._asks_peers,
            waiter=self._waiter,
            reason=self._reason,
            is_for_stranger=self._is_for_stranger,
        )

    def _find(self, key: str, filename: str) -> FileRecord | None:
        # The relay has chosen this record among all that list the file, and its page may not be
        # in the catalog yet: large pages are written after an install.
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
            return await self._read_metadata(key, filename)
        except NotAWheel:
            # Stop offering a metadata file, because installers fail if a promised one is missing.
            # With a hash, the promise is that of the index, or it is withdrawn already.
            record = self._find(key, filename)
            if record is not None and record.metadata_sha256 is None:
                with contextlib.suppress(DiskFull, HomeNotWritable):
                    await asyncio.wrap_future(self._catalog.correct_metadata(record, None))
            raise

    async def any_metadata(self, key: str, filename: str) -> bytes:
        """Return the metadata of a listed wheel or source distribution.

        A source distribution is downloaded for this. Raises FileNotFound, NotAWheel and NotAnSdist.
        """
        if filename.endswith(".whl"):
            return await self.metadata(key, filename)

        record = self._record(key, filename)
        whole = await self._whole_or_upload(record.key, record.filename)
        stored = whole.archive if whole else await self._rebuild(record)
        archive = stored or await self._fetch(record).wait_finished()
        return await self._pkg_info(archive)

    async def _pkg_info(self, archive: StoredArchive) -> bytes:
        """Return the PKG-INFO of a stored archive. Unpacking can take seconds, so it is kept."""
        key = archive.sha256, archive.filename
        if (reason := self._invalid_sdists.get(key)) is not None:
            raise NotAnSdist(reason)
        body = await to_storage_thread(self._catalog.archive_metadata, archive.sha256)
        if body is not None:
            return body
        try:
            body = await to_storage_thread(read_pkg_info, archive)
        except NotAnSdist as error:
            self._invalid_sdists[key] = error.message
            raise
        await _wait_for_write(self._catalog.put_archive_metadata(archive.sha256, body))
        return body

    async def _read_metadata(self, key: str, filename: str) -> bytes:
        """Return the metadata of a wheel, and store it. A stored wheel need not be on any page."""
        whole = await self._whole_or_upload(key, filename)
        if whole is None:
            return await self._fetch_metadata(self._record(key, filename))
        record = self._find(key, filename)
        claimed = self._catalog.claimed_metadata(record) if record else None
        try:
            body = await to_storage_thread(read_wheel_metadata, filename, whole.archive)
        except FileUnreadable as error:
            # If the wheel is in a bucket that is down, its index can stand in. The result is not
            # compared with the wheel, and so does not count as verified.
            if whole.archive.path is not None:
                raise
            if "://" not in self._record(key, filename).url:
                log.warning("%s", error.message)
                raise _store_unavailable(filename) from None
            return claimed or await self._fetch_metadata(self._record(key, filename))
        except NotAWheel:
            # The page promises a metadata file, and installers fail if it is missing.
            if claimed is not None:
                return claimed
            record = self._record(key, filename)
            sidecar = await self._fetch_sidecar(record) if record.sidecar else None
            if sidecar is None:
                raise
            await _wait_for_write(self._catalog.put_sent_metadata(record, sidecar))
            return sidecar
        await _wait_for_write(self._catalog.put_archive_metadata(whole.archive.sha256, body))
        if record and claimed is not None and claimed != body:
            # Otherwise resolvers would go on choosing dependencies that the wheel does not have.
            log.warning("%s: the index serves other metadata than the wheel contains", filename)
            await asyncio.wrap_future(self._catalog.correct_metadata(record, body))
        self._add_verified(key)
        return body

    async def _fetch_metadata(self, record: FileRecord) -> bytes:
        """Return and store the metadata from the sidecar, peers, ranges or the whole wheel."""
        body = None
        if record.sidecar and not self._offline:
            body = await self._fetch_sidecar(record)
        # As with archives, peers take no part in what comes from other indexes.
        if body is None and self._metadata_peers is not None and record.index_url == OWN_INDEX:
            body = await self._metadata_peers(record)
        if body is None and not self._offline:
            # NotAWheel is among these: only the whole file can be verified.
            with contextlib.suppress(FileNotFound, UpstreamInvalid, UpstreamUnavailable):
                body = await self._metadata_by_range(record)
        if body is not None:
            self._verified.discard(record.key)
            await _wait_for_write(self._catalog.put_sent_metadata(record, body))
            return body
        # Offline, or if its host has deleted it, a wheel may still come from chunks or a peer.
        whole = await self._rebuild(record) or await self._fetch(record).wait_finished()
        body = await to_storage_thread(read_wheel_metadata, record.filename, whole)
        await _wait_for_write(self._catalog.put_archive_metadata(whole.sha256, body))
        return body

    async def _fetch_sidecar(self, record: FileRecord) -> bytes | None:
        """Return upstream's metadata file, or None if it is unavailable or wrong twice."""
        if not record.metadata_sha256 and is_plain_http(self._fetcher_of(record.project)):
            return None
        # A file that was damaged on its way is usually right the second time.
        with contextlib.suppress(DpipError):
            for _ in range(2):
                body = await self._read_sidecar(record)
                if _is_metadata(body, record.metadata_sha256):
                    return body
        return None

    async def _read_sidecar(self, record: FileRecord) -> bytes:
        return await self._fetcher_of(record.project).read(metadata_url(record.url), MAX_METADATA)

    async def _metadata_by_range(self, record: FileRecord) -> bytes:
        upstream = self._fetcher_of(record.project)
        # A zip archive has its directory at the end, and most wheels have METADATA near it.
        tail = await upstream.read_tail(record.url, TAIL)
        size = tail.size
        if size is None:
            raise UpstreamInvalid(f"{record.filename}: no size in the response to a range request")

        async def read(start: int, count: int) -> bytes:
            if start >= tail.offset:
                return tail.data[start - tail.offset : start - tail.offset + count]
            return (await upstream.read_range(record.url, start, count)).data

        body = await read_remote_metadata(record.filename, size, read)
        # Whoever can make the request for the sidecar fail must not get around its hash that way.
        if record.metadata_sha256 and not _has_hash(body, record.metadata_sha256):
            raise UpstreamInvalid(
                f"{record.filename}: the metadata read by ranges does not match the page's hash"
            )
        return body


async def _wait_for_write(write: Future[None]) -> None:
    """Wait for the catalog to store metadata. A request does not fail if it cannot."""
    try:
        await asyncio.wrap_future(write)
    except (DiskFull, HomeNotWritable) as error:
        log.warning("metadata is forwarded without storing it: %s", error.message)


def _has_hash(body: bytes, sha256: str | None) -> bool:
    return sha256 is not None and hashlib.sha256(body).hexdigest() == sha256.lower()


def _store_unavailable(filename: str) -> UpstreamUnavailable:
    message = f"cannot read {filename}: the object store is unavailable"
    return UpstreamUnavailable(message, hint="see the node's log", retry_after=0)


def _is_metadata(body: bytes, sha256: str | None) -> bool:
    if sha256 is not None:
        return _has_hash(body, sha256)
    # All metadata has the field Name, which an empty body or an error page hardly has.
    return b"name:" in body.lower()
