"""Download archives: one transfer per file for all clients, verified by SHA-256.

An interrupted transfer is resumed with a Range request. If upstream ignores Range, the part that is
already on disk is skipped. A file with a wrong hash is deleted, and never stored. If no client has
received a byte of it, it is downloaded again at once; otherwise it gets a new edition
(`partial_download.py`), so that no client resumes a wrong file.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import shutil
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.home import disk_errors
from dpip.ipfs.disk.archive_store import SharedArchiveStore
from dpip.mirror.catalog.catalog import ArchiveRecord
from dpip.mirror.files.hedging import update_rate
from dpip.mirror.files.partial_download import (
    Editions,
    PartialDownload,
    PartState,
    PartWriter,
    delete_part,
    read_from,
)
from dpip.mirror.files.peer_race import FleetResult, PeerRace
from dpip.mirror.files.soundness import is_sound, wrong_hash
from dpip.mirror.files.traffic import MissReason, Traffic
from dpip.mirror.protocols import fetcher_for
from dpip.simple.client.upstream import Validators, is_retryable
from dpip.simple.repository import (
    FileNotFound,
    NotStored,
    UpstreamInvalid,
    UpstreamUnavailable,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
    from pathlib import Path

    from dpip.ipfs.disk.archive_store import ArchiveStore, StoredArchive
    from dpip.mirror.catalog.catalog import Catalog
    from dpip.mirror.catalog.file_records import FileRecord
    from dpip.mirror.files.owner_files import Audience
    from dpip.mirror.files.peer_race import FleetSource, PeerSource
    from dpip.mirror.protocols import FileFetcher
    from dpip.simple.client.upstream import FileStream

log = logging.getLogger(__name__)
SPARE = 2**20
"""Bytes that a new file must leave free: the catalog has to grow with it."""
MAX_INTERRUPTIONS = 5
"""Consecutive interruptions without progress after which a download fails."""
MAX_ATTEMPTS = 3
"""Downloads of a file per request if a transfer does not start, or the hash is wrong."""
CHECK_DELAY = 0.1
"""Seconds before clients get the first bytes. A file that is complete by then is verified first."""
LONG_CHECK_DELAY = 5.0
"""The same after a failed download. Installers wait for at least 15 seconds."""
MAX_RETRY_DELAY = 600.0
"""Longest time in seconds until a file with a wrong hash is downloaded again."""
MAX_STORE_WAIT = 3.0
"""Seconds for which clients wait until a verified file is in the store."""
MAX_INVALID_FILES = 1000
MAX_FOLLOW_UP_DELAY = 5.0
KEEP_ALIVE_AFTER = 8.0
"""Seconds of a download from the fleet after which clients get single bytes."""
KEEP_ALIVE_INTERVAL = 0.5
KEEP_ALIVE_BYTES = 2**14
"""The most for one file. Each waiting member requests them, so small files get fewer."""


class _PeerFinished(Exception):
    """A peer sent the whole file before any client read from upstream's transfer."""


@dataclass(frozen=True, slots=True)
class _InvalidFile:
    """A file with a wrong hash in `times` consecutive requests, last at `failed_at` (epoch)."""

    times: int
    failed_at: float
    message: str

    def retry_in(self, now: float) -> float:
        """Return the seconds until upstream is asked again: at first 0, then 4, 16, 64 …"""
        pause = min(MAX_RETRY_DELAY, 4.0 ** min(self.times - 1, 9)) if self.times > 1 else 0.0
        return self.failed_at + pause - now if self.failed_at <= now else 0.0


class Downloader:
    """Downloads files into the archives and the catalog.

    `peers` are asked before upstream, and in parallel if they are slow (`hedging.py`). With
    `offline`, upstream is never asked. `now` returns seconds since the epoch. `check_delay`: see
    `PartialDownload`. `on_stored` is called for each stored file, after its clients were notified;
    `on_invalid` with the project of a file whose hash differs from its page. Files of projects for
    which `is_private` is true are not offered to other homes in a shared store.
    `fleet` is asked in place of upstream; `traffic` counts where files came from.
    """

    def __init__(
        self,
        *,
        upstream: FileFetcher,
        archives: ArchiveStore,
        catalog: Catalog,
        now: Callable[[], float],
        max_size: int,
        retry_delay: float = 0.2,
        check_delay: float = 0.0,
        peers: PeerSource | None = None,
        fleet: FleetSource | None = None,
        traffic: Traffic | None = None,
        offline: bool = False,
        audience: Audience | None = None,
        on_stored: Callable[[FileRecord], Coroutine[None, None, None]] | None = None,
        on_invalid: Callable[[str], None] = lambda _: None,
        is_private: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self._upstream = upstream
        self._archives = archives
        self._catalog = catalog
        self._now = now
        self._max_size = max_size
        self._retry_delay = retry_delay
        self._check_delay = check_delay
        self._peers = peers
        self._fleet = fleet
        self._from_fleet: dict[str, FleetResult] = {}
        self._origins: dict[str, FileFetcher] = {}
        self._unshared: set[str] = set()
        self._traffic = traffic or Traffic()
        self._offline = offline
        self._audience = audience
        self._on_stored = on_stored
        self._on_invalid = on_invalid
        self._is_private = is_private
        self._shared = archives if isinstance(archives, SharedArchiveStore) else None
        self.editions = Editions(catalog)
        self._invalid: dict[str, _InvalidFile] = {}
        self._running: dict[str, PartialDownload] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._none_running = asyncio.Event()
        self._rate: float | None = None
        self.transfers = 0
        """Downloads started since the node started, for the metrics."""

    @property
    def has_peers(self) -> bool:
        """Whether files can come from peers."""
        return self._peers is not None

    def has_room(self, size: int | None) -> bool:
        """Return whether there is room on the disk for a file of that size."""
        return shutil.disk_usage(self._archives.scratch).free > (size or 0) + SPARE

    def _part(self, key: str) -> Path:
        """Return where the bytes of an arriving file are collected, also after a restart."""
        return self._archives.scratch / f"{key}.part"

    async def metadata(
        self, record: FileRecord, download: Callable[[], Awaitable[bytes | None]]
    ) -> bytes | None:
        """Return the metadata file of a wheel from peers, or else from `download`."""
        if self._peers is not None and (body := await self._peers.metadata(record)) is not None:
            return body
        return await (self._fleet.metadata(record, download) if self._fleet else download())

    def fetch(
        self, record: FileRecord, *, origin: FileFetcher | None = None, shareable: bool = True
    ) -> PartialDownload:
        """Return the download of a file, starting it if none is running.

        It continues if all clients disconnect, so that the next one finds the whole file. `origin`
        is asked in place of upstream. Unless `shareable`, peers and the bucket are neither asked
        for the file nor offered it. The call that starts a download decides both.
        """
        download = self._running.get(record.key)
        if download is None:
            if self._audience is not None:
                self._audience.before_download(record)
            self._origins[record.key] = origin or fetcher_for(self._upstream, record)
            if not shareable:
                self._unshared.add(record.key)
            download = self._running[record.key] = PartialDownload(record.key)
            self._none_running.clear()
            self._traffic.start_download(record.key)
            self._run_in_background(
                asyncio.create_task(self._run(record, download), name=f"fetch {record.filename}")
            )
        return download

    def _run_in_background(self, task: asyncio.Task[None]) -> None:
        """Keep a reference to a task until it ends; `close` cancels it."""
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def wait_idle(self) -> None:
        """Wait until no download is running."""
        while self._tasks:
            await asyncio.wait(self._tasks)

    async def close(self) -> None:
        """Cancel all downloads; the partial files stay on disk, to be resumed."""
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _run(self, record: FileRecord, download: PartialDownload) -> None:
        try:
            download.finish(await self._adopt_or_transfer(record, download))
            if self._on_stored is not None:
                self._run_in_background(asyncio.create_task(self._follow_up(record)))
        except DpipError as error:
            # Messages may contain a hash or a time, so equal errors are grouped by slug.
            extra = {"cause": f"fetching {record.filename}: {error.slug}"}
            extra["fault"] = error.context.get("fault", "")
            log.warning("fetching %s failed: %s", record.filename, error.message, extra=extra)
            download.finish(error)
        except asyncio.CancelledError:
            stopped = f"fetching {record.filename} was stopped"
            download.finish(UpstreamUnavailable(stopped, retry_after=0))
            raise
        finally:
            del self._running[record.key], self._origins[record.key]
            self._unshared.discard(record.key)
            if not self._running:
                self._none_running.set()
            self._from_fleet.pop(record.key, None)
            if self._fleet is not None:
                self._fleet.release(record.key)

    async def _follow_up(self, record: FileRecord) -> None:
        """Call `on_stored`. Running downloads go first, unless a page lacks the file's hash."""
        assert self._on_stored is not None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(MAX_FOLLOW_UP_DELAY if record.sha256 else 0):
                await self._none_running.wait()
        await self._on_stored(record)

    async def _adopt_or_transfer(
        self, record: FileRecord, download: PartialDownload
    ) -> StoredArchive:
        """Use another home's copy in a shared store, or download the file and offer it there."""
        is_private = record.key in self._unshared or self._is_private(record.project)
        if self._shared is None or record.sha256 is None or is_private:
            return await self._transfer(record, download)
        found = await asyncio.to_thread(
            self._shared.adopt, record.sha256, record.filename, self._max_size
        )
        if found is not None:
            stored, cid = found
            await self._record(record, stored, str(cid), "bucket")
            self._traffic.count_cached(stored.size, self._now())
        else:
            stored = await self._transfer(record, download)
            await asyncio.to_thread(self._shared.share, stored.sha256)
        return stored

    async def _transfer(self, record: FileRecord, download: PartialDownload) -> StoredArchive:
        download.resumed = self._part(record.key).exists()
        if record.sha256 is None and download.resumed:
            # Without a hash, nothing proves that the old part belongs to the same file.
            await self._drop_part(download)
        skip_reason = self._reason_to_skip_upstream(record)
        race = self._start_race(record, exhaustive=skip_reason is not None)
        try:
            for attempt in range(1, MAX_ATTEMPTS + 1):
                try:
                    sha256, cid, from_peer = await self._race(record, download, race, skip_reason)
                    return await self._store_and_count(
                        record, sha256, cid, race, from_peer=from_peer
                    )
                except UpstreamInvalid as error:
                    is_temporary = is_retryable(error) and record.key not in self._invalid
                    again = download.resumed or is_temporary
                    again = again and not download.has_readers and attempt < MAX_ATTEMPTS
                    if not download.has_readers:
                        download.restart()
                    await self._drop_part(download)
                    if not again:
                        if is_retryable(error):
                            await self._note_invalid(record, error)
                        raise
            raise AssertionError("the last try returns or raises")
        finally:
            if race is not None:
                race.record(0, is_used=False)
                self._run_in_background(
                    asyncio.create_task(race.close(), name=f"end {record.filename}")
                )

    async def _store_and_count(
        self, record: FileRecord, sha256: str, cid: str, race: PeerRace | None, *, from_peer: bool
    ) -> StoredArchive:
        shared = self._from_fleet.get(record.key, FleetResult())
        origin = "peer" if from_peer or shared.from_peers else "upstream"
        stored = await self._store(record, sha256, cid, origin)
        reason = race.miss_reason if race and shared.reason is MissReason.ABSENT else shared.reason
        from_peers = stored.size if from_peer else shared.from_peers
        self._traffic.count_download(stored.size, from_peers, reason, self._now())
        return stored

    async def _drop_part(self, download: PartialDownload) -> None:
        """Delete a partial file that is wrong or unused; clients may have received bytes of it."""
        if download.resumed or download.has_readers:
            await self.editions.increment(download.key)
        download.resumed = False
        await asyncio.to_thread(delete_part, self._part(download.key))

    async def _note_invalid(self, record: FileRecord, error: UpstreamInvalid) -> None:
        """Remember that upstream's file has a wrong hash, to wait longer before each retry.

        Its page is expired as well: the file may have been replaced.
        """
        await asyncio.wrap_future(self._catalog.expire_page_of(record))
        self._on_invalid(record.project)
        before = self._invalid.pop(record.key, None)
        times = before.times + 1 if before else 1
        self._invalid[record.key] = _InvalidFile(times, self._now(), error.message)
        if len(self._invalid) > MAX_INVALID_FILES:
            del self._invalid[next(iter(self._invalid))]

    def _start_race(self, record: FileRecord, *, exhaustive: bool) -> PeerRace | None:
        if self._peers is None or record.sha256 is None or record.key in self._unshared:
            return None
        return PeerRace(
            self._peers,
            record,
            self._archives.scratch,
            rate=self._rate,
            exhaustive=exhaustive,
        )

    async def _race(
        self,
        record: FileRecord,
        download: PartialDownload,
        race: PeerRace | None,
        skip_reason: DpipError | None,
    ) -> tuple[str, str, bool]:
        """Complete the partial file; return its SHA-256, its CID, and whether it came from a peer.

        `skip_reason` is the error to raise instead of asking upstream, None to ask it.
        """
        if race is not None and await (
            race.wait_finished() if skip_reason else race.wait_while_fast()
        ):
            return await self._use_peer_file(download, race)
        if skip_reason is not None:
            part = self._part(record.key)
            fleet = None if record.key in self._unshared else self._fleet
            found = await fleet.fetch(record, None, part) if fleet else FleetResult()
            if found.path is None:
                raise skip_reason
            # A copy, because members may be reading the file.
            return await self._replace_part(download, partial(shutil.copyfile, found.path))
        try:
            return await self._download_part(record, download, race)
        except _PeerFinished:
            assert race is not None
            return await self._use_peer_file(download, race)

    def _reason_to_skip_upstream(self, record: FileRecord) -> DpipError | None:
        """Return why upstream is not asked for a file, or None."""
        if "://" not in record.url:
            return FileNotFound(
                f"{record.filename} is not stored here, and is not on any index",
                hint="upload it again, restore a backup, or start the node that has it",
            )
        if self._offline:
            return NotStored(f"{record.filename} is not stored, and the node is offline")
        previous = self._invalid.get(record.key)
        seconds = previous.retry_in(self._now()) if previous else 0.0
        if previous is None or seconds <= 0:
            return None
        return UpstreamInvalid(
            f"{previous.message}. Repeated failures: next attempt in {seconds:.0f} s"
        )

    async def _use_peer_file(
        self, download: PartialDownload, race: PeerRace
    ) -> tuple[str, str, bool]:
        """Replace the partial file by the whole file from a peer."""
        race.record(0, is_used=True)
        return await self._replace_part(download, race.path.replace)

    async def _replace_part(
        self, download: PartialDownload, create: Callable[[Path], object]
    ) -> tuple[str, str, bool]:
        await self._drop_part(download)
        with disk_errors(part := self._part(download.key)):
            await asyncio.to_thread(create, part)
        writer = PartWriter(part, download.advance)
        try:
            await writer.resume()
            return (*await writer.finish(), True)
        except BaseException:
            await writer.abandon()
            raise

    async def _download_part(
        self, record: FileRecord, download: PartialDownload, race: PeerRace | None
    ) -> tuple[str, str, bool]:
        writer = PartWriter(self._part(record.key), download.advance)
        from_peer = False
        try:
            position = await writer.resume()
            if writer.found is PartState.DAMAGED:
                await self.editions.increment(record.key)
            download.edition = self.editions.get(record.key)
            has_failed = download.edition or writer.found is not PartState.NOTHING
            download.check_delay = LONG_CHECK_DELAY if has_failed else self._check_delay
            if writer.found is PartState.UNKNOWN:
                download.check_delay = inf
            if not position or position != record.size:
                from_peer = await self._fill_part(record, download, writer, race)
            return (*await writer.finish(), from_peer)
        except BaseException:
            await writer.abandon()
            raise

    async def _fill_part(
        self,
        record: FileRecord,
        download: PartialDownload,
        writer: PartWriter,
        race: PeerRace | None,
    ) -> bool:
        """Download the rest of the file; return whether it came from a peer."""
        start = writer.received
        downloading = self._download_once(record, download, writer)
        if race is None:
            await downloading
            return False
        if not await race.beats(asyncio.create_task(downloading)):
            return False
        if not download.has_readers:
            download.restart()
            raise _PeerFinished
        race.record(writer.received - start, is_used=True)
        async for piece in read_from(race.path, writer.received):
            await writer.write(piece)
        return True

    async def _store(self, record: FileRecord, sha256: str, cid: str, origin: str) -> StoredArchive:
        part = self._part(record.key)
        if record.sha256 is not None and sha256 != record.sha256:
            raise UpstreamInvalid(
                f"{record.filename}: hash mismatch: expected SHA-256 {record.sha256}, got"
                f" {sha256}; the file was not stored",
                retry_after=0,
                fault="wrong-hash",
            )
        if record.sha256 is None and not await asyncio.to_thread(is_sound, part):
            raise UpstreamInvalid(
                f"{record.filename} is damaged, and the index gives no hash; it was not stored",
                retry_after=0,
            )
        if record.other_hashes and (name := await asyncio.to_thread(wrong_hash, part, record)):
            raise UpstreamInvalid(
                f"{record.filename}: hash mismatch: its {name} differs from the index; the file was"
                " not stored",
                retry_after=0,
                fault="wrong-hash",
            )
        self._invalid.pop(record.key, None)
        if self._audience is not None:
            self._audience.before_storing(record, sha256)
        with disk_errors(part):
            whole = await self._put(record, sha256)
        await self._record(record, whole, cid, origin)
        return whole

    async def _put(self, record: FileRecord, sha256: str) -> StoredArchive:
        """Move a verified file into the store. Clients do not wait for a slow upload."""
        part, download = self._part(record.key), self._running[record.key]
        timer = asyncio.get_running_loop().call_later(MAX_STORE_WAIT, download.release, part)
        try:
            return await asyncio.to_thread(self._archives.put, part, sha256, record.filename)
        finally:
            timer.cancel()

    async def _record(self, record: FileRecord, file: StoredArchive, cid: str, origin: str) -> None:
        stored = ArchiveRecord(
            file.sha256, record.filename, file.size, cid=cid, origin=origin, stored_at=self._now()
        )
        await asyncio.wrap_future(self._catalog.put_archive(stored, record))

    async def _download_once(
        self, record: FileRecord, download: PartialDownload, writer: PartWriter
    ) -> None:
        """Get the rest of a file from the fleet, or from upstream on behalf of the fleet."""
        part, result = self._part(record.key), FleetResult()
        if self._fleet is not None and record.key not in {*self._from_fleet, *self._unshared}:
            upstream = self._origins[record.key]
            fetching = asyncio.create_task(self._fleet.fetch(record, upstream, part))
            try:
                await self._keep_clients_waiting(record, download, writer, fetching)
                result = fetching.result() if fetching.done() else FleetResult(MissReason.SLOW)
            finally:
                fetching.cancel()
                await asyncio.wait([fetching])
        self._from_fleet[record.key] = result
        if result.path is None:
            await self._download(record, download, writer, writer.received)
            return
        with disk_errors(result.path):
            download.start(part, result.path.stat().st_size)
            async for piece in read_from(result.path, writer.received):
                await writer.write(piece)

    async def _keep_clients_waiting(
        self,
        record: FileRecord,
        download: PartialDownload,
        writer: PartWriter,
        fetching: asyncio.Task[FleetResult],
    ) -> None:
        """Wait for the fleet for as long as clients can be kept from timing out.

        Installers unpack files as they arrive, so they must not get unverified bytes of peers.
        They get the start of the file from upstream instead, one byte at a time.
        """
        await asyncio.wait([fetching], timeout=KEEP_ALIVE_AFTER)
        if fetching.done():
            return
        upstream = self._origins[record.key]
        length = min(KEEP_ALIVE_BYTES, 256 + (record.size or self._max_size) // 2**13)
        try:
            async with asyncio.timeout(LONG_CHECK_DELAY):
                head = await upstream.read_range(record.url, writer.received, length)
        except UpstreamInvalid:
            # It does not support ranges.
            return
        except (DpipError, TimeoutError):
            await asyncio.wait([fetching])
            return
        download.start(self._part(record.key), head.size)
        for byte in head.data[:-1] if head.offset == writer.received else b"":
            if fetching.done():
                break
            await writer.write(bytes([byte]))
            await asyncio.wait([fetching], timeout=KEEP_ALIVE_INTERVAL)

    async def _download(
        self, record: FileRecord, download: PartialDownload, writer: PartWriter, position: int
    ) -> None:
        """Download from `position` to the end, resuming after interruptions."""
        interruptions, known = 0, None
        clock = asyncio.get_running_loop().time
        while True:
            before, started = position, clock()
            try:
                async with self._origins[record.key].open_file(
                    record.url, offset=position, known=known
                ) as stream:
                    self.transfers += 1
                    if position and record.sha256 is None and not _is_same(known, stream):
                        raise UpstreamInvalid(
                            f"{record.filename} may have changed during the download, and the"
                            " index gives no hash",
                            retry_after=0,
                        )
                    known = stream.validators
                    self._check_size(record, stream.size)
                    download.start(self._part(record.key), stream.size)
                    async for chunk in _from(stream, position):
                        position += len(chunk)
                        self._check_size(record, position)
                        await writer.write(chunk)
                self._rate = update_rate(self._rate, position - before, clock() - started)
                if stream.size is None or position == stream.size:
                    return
                raise UpstreamUnavailable(
                    f"{record.filename}: connection closed before the end of the file",
                    retry_after=0,
                )
            except UpstreamUnavailable as error:
                interruptions = 1 if position > before else interruptions + 1
                limit = MAX_INTERRUPTIONS if position else MAX_ATTEMPTS - 1
                if interruptions > limit or not (position or is_retryable(error)):
                    raise
                requested = error.retry_after if is_retryable(error) else None
                await asyncio.sleep(max(self._retry_delay * interruptions, requested or 0.0))

    def _check_size(self, record: FileRecord, size: int | None) -> None:
        if size is not None and size > self._max_size:
            raise UpstreamInvalid(
                f"{record.filename} is larger than {self._max_size} bytes",
                hint="increase the setting max_file_size to allow it",
            )


def _is_same(known: Validators | None, stream: FileStream) -> bool:
    """Return whether a resumed transfer is of the same version of the file, by its validators."""
    return known == stream.validators and known != Validators()


async def _from(stream: FileStream, position: int) -> AsyncIterator[bytes]:
    """Yield the bytes of a stream from `position` on."""
    skip = position - stream.offset
    async for chunk in stream.chunks:
        if skip < len(chunk):
            yield chunk[skip:] if skip > 0 else chunk
        skip = max(0, skip - len(chunk))
