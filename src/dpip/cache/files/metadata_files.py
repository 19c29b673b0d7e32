"""The metadata files of archives, from the catalog, the index, peers or the archive itself.

There are two versions of a wheel's metadata: the file that the index offers beside the wheel
(PEP 658, the "sidecar"), and METADATA in the wheel. They should be equal, but need not be.

- Clients of the node's own index get that of the wheel (`_own_metadata`). Until the wheel is here,
  the sidecar stands in for it. Then the wheel wins, unless the page has the hash of the sidecar.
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
from typing import TYPE_CHECKING, Protocol

from dpip.archives.zips import TAIL
from dpip.base.errors import DiskFull, DpipError, HomeNotWritable
from dpip.base.threads.storage import to_storage_thread
from dpip.cache.files.archive_metadata import NotAWheel, read_remote_metadata, read_stored_metadata
from dpip.cache.files.fetchers import is_plain_http
from dpip.simple.archive_metadata import MAX_METADATA
from dpip.simple.client import metadata_url
from dpip.simple.repository import (
    AccessDenied,
    FileNotFound,
    FileNotListed,
    FileUnreadable,
    UpstreamInvalid,
    UpstreamUnavailable,
    WheelMetadata,
    WholeFile,
)
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from concurrent.futures import Future

    from dpip.archives import StoredArchive
    from dpip.cache.protocols import FileFetcher
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

    MetadataPeers = Callable[[FileRecord], Awaitable[bytes | None]]
    """Returns the metadata file of a wheel from a peer, with the hash that is on its page."""


log = logging.getLogger(__name__)
MAX_DOWNLOADS = 16
"""Of whole files for their metadata. A search goes on without its clients, so these downloads never
count as abandoned, and must leave room for others."""


class ArchiveSource(Protocol):
    """The archives of one index or one request. See `Files` in `files.py`."""

    catalog: Catalog

    def nearest_host(self, record: FileRecord) -> FileFetcher:
        """Return who is asked for the metadata and the ranges of a file."""

    def find_record(self, key: str, filename: str) -> FileRecord | None:
        """Return what a page says about a file."""

    def listed_record(self, key: str, filename: str) -> FileRecord:
        """Return what a page says about a file. Raises FileNotListed."""

    def find_stored(self, key: str, filename: str) -> StoredArchive | None:
        """Return the stored copy of a file."""

    async def whole_or_upload(self, key: str, filename: str) -> WholeFile | None:
        """Return a stored file, also one that another server has received."""

    async def rebuild_or_download(self, record: FileRecord) -> StoredArchive:
        """Return a file that is not stored whole."""


class MetadataFiles:
    """Finds, checks and stores the metadata of the files of an `ArchiveSource`."""

    def __init__(
        self, archives: ArchiveSource, *, offline: bool, metadata_peers: MetadataPeers | None
    ) -> None:
        self._archives = archives
        self._offline = offline
        self._metadata_peers = metadata_peers
        self._relays_metadata = False
        self._downloads = asyncio.Semaphore(MAX_DOWNLOADS)
        self._metadata: dict[tuple[str, str], asyncio.Task[WheelMetadata]] = {}
        """The running searches for metadata, by the key and the URL of the wheel."""

    @property
    def _catalog(self) -> Catalog:
        return self._archives.catalog

    def for_index(self, archives: ArchiveSource) -> MetadataFiles:
        """Return the metadata files for the archives of another index."""
        files = copy.copy(self)
        files._archives = archives
        # Metadata is stored for each index apart: what one says about a hash may be a lie.
        files._metadata = {}
        return files

    def for_file(self, archives: ArchiveSource, *, relays_metadata: bool) -> MetadataFiles:
        """Return a view for one request, which shares searches and their results with this one."""
        files = copy.copy(self)
        files._archives = archives
        files._relays_metadata = relays_metadata
        return files

    async def metadata(self, key: str, filename: str) -> WheelMetadata:
        """Return the metadata of a wheel; concurrent requests share the work."""
        if not filename.endswith(".whl"):
            # As for unknown and private files: other words would tell which hashes are private.
            raise FileNotFound(f"no page lists a file {filename!r} with that hash")
        if self._relays_metadata:
            return await self._relayed_metadata(self._archives.listed_record(key, filename))
        return await self._own_metadata(key, filename)

    def has_metadata(self, key: str, filename: str) -> bool:
        """Return whether the catalog has the metadata of a file."""
        record = self._archives.find_record(key, filename)
        stored = self._catalog.metadata(record) if record else self._catalog.archive_metadata(key)
        return stored is not None

    async def _relayed_metadata(self, record: FileRecord) -> WheelMetadata:
        """Return the metadata file of the index; in an outage, at least that of the wheel.

        If the index gives no hash for it, `record` may have the hash of the wheel's own metadata.
        """
        key, filename, expected = record.key, record.filename, record.metadata_sha256
        stored_sidecar = self._catalog.sent_metadata(record)
        if expected and stored_sidecar is not None and _has_hash(stored_sidecar, expected):
            return self._with_pages_hash(record, stored_sidecar)

        # Whether `_own_metadata` is being read, is stored, or can be read from a stored wheel.
        has_own = bool(
            (key, record.url) in self._metadata
            or self._catalog.metadata(record)
            or self._archives.find_stored(key, filename)
        )
        # The hash on the page may show that the two are the same.
        if expected and has_own and stored_sidecar is None:
            with contextlib.suppress(NotAWheel):
                own = await self._own_metadata(key, filename)
                if _has_hash(own.body, expected):
                    return own

        # Without a hash, the index may have changed the file, so it is asked each time.
        sent = await self._sent_metadata(record)
        if sent is not None and sent != stored_sidecar and _is_metadata(sent, expected):
            await wait_for_write(self._catalog.put_sent_metadata(record, sent))
        # Even a wrong file is passed on, so that the tool says what it would say without dpip.
        # The other two are for outages.
        body = sent or stored_sidecar or (await self._own_metadata(key, filename)).body
        return WheelMetadata(body, is_verified=False)

    async def _sent_metadata(self, record: FileRecord) -> bytes | None:
        """Return the metadata file of the index, even a wrong one; None in an outage."""
        if self._offline or self._is_sidecar_unverifiable(record):
            return None
        try:
            return await self._read_sidecar(record)
        except AccessDenied:
            # A refusal of credentials is no outage. The tool must hear of it, and not get a stored
            # copy.
            raise
        except UpstreamUnavailable:
            return None

    async def _own_metadata(self, key: str, filename: str) -> WheelMetadata:
        """Return the metadata of a wheel. If its page has a hash for that, tools will check it."""
        record = self._archives.find_record(key, filename)
        best = await self._best_metadata(key, filename, record)
        if not (record and record.metadata_sha256) or _has_hash(best.body, record.metadata_sha256):
            return best
        # The index serves other bytes than the wheel contains.
        claimed = self._catalog.claimed_metadata(record)
        if claimed is None and not self._offline:
            claimed = await self._fetch_sidecar(record)
            if claimed is not None:
                await wait_for_write(self._catalog.put_sent_metadata(record, claimed))
        if claimed is None:
            return WheelMetadata(best.body, is_verified=False)
        return self._with_pages_hash(record, claimed)

    async def _best_metadata(
        self, key: str, filename: str, record: FileRecord | None
    ) -> WheelMetadata:
        """Return the metadata of the wheel itself, or the sidecar until the wheel is stored."""
        sha256 = record.sha256 if record and record.sha256 else key
        if (of_wheel := self._catalog.archive_metadata(sha256)) is not None:
            return WheelMetadata(of_wheel, is_verified=True)
        if record and (claimed := self._catalog.claimed_metadata(record)) is not None:
            if record.metadata_sha256:
                return self._with_pages_hash(record, claimed)
            # Without a hash on the page, it is compared with the wheel as soon as that is stored.
            if self._archives.find_stored(key, filename) is None:
                return WheelMetadata(claimed, is_verified=False)
        # A request for another URL may claim the same hash, and must not supply this one's answer.
        search = key, record.url if record else ""
        task = self._metadata.get(search)
        if task is None:
            task = self._metadata[search] = asyncio.create_task(self._find_metadata(key, filename))
            task.add_done_callback(lambda _: self._metadata.pop(search))
        # A client that disconnects must not cancel the search for the others.
        return await asyncio.shield(task)

    def _with_pages_hash(self, record: FileRecord, body: bytes) -> WheelMetadata:
        """Return metadata that has the hash on its page: verified, if the index has sent that."""
        page = self._catalog.page_record(record.project)
        # The word of a team server or a peer must not stay in a tool's cache after trust has ended.
        return WheelMetadata(body, is_verified=page is None or not page.sender)

    async def check_metadata(self, record: FileRecord) -> None:
        """Compare the metadata and hash of a downloaded file with its page."""
        key = record.key
        # The hash has just become known, and from now on the file can be requested by it.
        if (
            record.sha256 is None
            and (archive := self._archives.find_stored(key, record.filename)) is not None
        ):
            key = archive.sha256
        if record.filename.endswith(".whl") and self._catalog.metadata(record) is not None:
            try:
                # Now that the wheel is stored, this reads it, and corrects what differs.
                await self.metadata(key, record.filename)
            except DpipError as error:
                log.warning("metadata of %s: %s", record.filename, error.message)

    async def _find_metadata(self, key: str, filename: str) -> WheelMetadata:
        try:
            return await self._read_metadata(key, filename)
        except NotAWheel:
            # Stop offering a metadata file, because installers fail if a promised one is missing.
            # With a hash, the promise is that of the index, or it is withdrawn already.
            record = self._archives.find_record(key, filename)
            if record is not None and record.metadata_sha256 is None:
                await wait_for_write(self._catalog.correct_metadata(record, None))
            raise

    async def any_metadata(self, key: str, filename: str) -> bytes:
        """Return the metadata of a listed wheel or source distribution.

        A source distribution is downloaded for this. Raises FileNotFound, NotAWheel and NotAnSdist.
        """
        if filename.endswith(".whl"):
            return (await self.metadata(key, filename)).body

        record = self._archives.listed_record(key, filename)
        whole = await self._archives.whole_or_upload(record.key, record.filename)
        archive = whole.archive if whole else await self._download(record)
        return await self._pkg_info(filename, archive)

    async def _download(self, record: FileRecord) -> StoredArchive:
        async with self._downloads:
            return await self._archives.rebuild_or_download(record)

    async def _pkg_info(self, filename: str, archive: StoredArchive) -> bytes:
        """Return the PKG-INFO of a stored archive. Unpacking can take seconds, so it is kept."""
        body = await to_storage_thread(self._catalog.archive_metadata, archive.sha256)
        if body is not None:
            return body
        body = await read_stored_metadata(filename, archive)
        await wait_for_write(self._catalog.put_archive_metadata(archive.sha256, body))
        return body

    async def _read_metadata(self, key: str, filename: str) -> WheelMetadata:
        """Return the metadata of a wheel, and store it. A stored wheel need not be on any page."""
        whole = await self._archives.whole_or_upload(key, filename)
        if whole is None:
            return await self._fetch_metadata(self._archives.listed_record(key, filename))
        record = self._archives.find_record(key, filename)
        claimed = self._catalog.claimed_metadata(record) if record else None
        stored = self._catalog.archive(whole.archive.sha256)
        if record is None and filename != (stored or whole.archive).filename:
            # Otherwise each name that a client makes up would have the archive parsed again.
            raise FileNotListed(f"no page lists a file {filename!r} with that hash")
        try:
            body = await read_stored_metadata(filename, whole.archive)
        except FileUnreadable as error:
            # If the wheel is in a bucket that is down, its index can stand in. The result is not
            # compared with the wheel, and so does not count as verified.
            if whole.archive.path is not None:
                raise
            if "://" not in self._archives.listed_record(key, filename).url:
                log.warning("%s", error.message)
                raise store_unavailable(filename) from None
            if claimed:
                return WheelMetadata(claimed, is_verified=False)
            return await self._fetch_metadata(self._archives.listed_record(key, filename))
        except NotAWheel:
            # The page promises a metadata file, and installers fail if it is missing.
            if claimed is not None:
                return WheelMetadata(claimed, is_verified=False)
            record = self._archives.listed_record(key, filename)
            sidecar = await self._fetch_sidecar(record) if record.sidecar else None
            if sidecar is None:
                raise
            await wait_for_write(self._catalog.put_sent_metadata(record, sidecar))
            return WheelMetadata(sidecar, is_verified=False)
        await wait_for_write(self._catalog.put_archive_metadata(whole.archive.sha256, body))
        if record and claimed is not None and claimed != body:
            # Otherwise resolvers would go on choosing dependencies that the wheel does not have.
            log.warning("%s: the index serves other metadata than the wheel contains", filename)
            await wait_for_write(self._catalog.correct_metadata(record, body))
        return WheelMetadata(body, is_verified=True)

    async def _fetch_metadata(self, record: FileRecord) -> WheelMetadata:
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
            await wait_for_write(self._catalog.put_sent_metadata(record, body))
            return WheelMetadata(body, is_verified=False)
        # Offline, or if its host has deleted it, a wheel may still come from chunks or a peer.
        whole = await self._download(record)
        body = await read_stored_metadata(record.filename, whole)
        await wait_for_write(self._catalog.put_archive_metadata(whole.sha256, body))
        return WheelMetadata(body, is_verified=True)

    async def _fetch_sidecar(self, record: FileRecord) -> bytes | None:
        """Return upstream's metadata file, or None if it is unavailable or wrong twice."""
        if self._is_sidecar_unverifiable(record):
            return None
        # A file that was damaged on its way is usually right the second time.
        with contextlib.suppress(DpipError):
            for _ in range(2):
                body = await self._read_sidecar(record)
                if _is_metadata(body, record.metadata_sha256):
                    return body
        return None

    def _is_sidecar_unverifiable(self, record: FileRecord) -> bool:
        return not record.metadata_sha256 and is_plain_http(self._archives.nearest_host(record))

    async def _read_sidecar(self, record: FileRecord) -> bytes:
        host = self._archives.nearest_host(record)
        return await host.read(metadata_url(record.url), MAX_METADATA)

    async def _metadata_by_range(self, record: FileRecord) -> bytes:
        upstream = self._archives.nearest_host(record)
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


async def wait_for_write(write: Future[None]) -> None:
    """Wait for the catalog to store metadata. A request does not fail if it cannot."""
    try:
        await asyncio.wrap_future(write)
    except (DiskFull, HomeNotWritable) as error:
        log.warning("an answer is forwarded without storing it: %s", error.message)


def _has_hash(body: bytes, sha256: str | None) -> bool:
    return sha256 is not None and hashlib.sha256(body).hexdigest() == sha256.lower()


def _is_metadata(body: bytes, sha256: str | None) -> bool:
    if sha256 is not None:
        return _has_hash(body, sha256)
    # All metadata has the field Name, which an empty body or an error page hardly has.
    return b"name:" in body.lower()


def store_unavailable(filename: str) -> UpstreamUnavailable:
    """Return the error for a file whose only copy is in a bucket that does not answer."""
    message = f"cannot read {filename}: the object store is unavailable"
    return UpstreamUnavailable(message, hint="see the node's log", retry_after=0)
