"""Download archives: one transfer per file for all clients, verified by a hash.

The bytes come from an ordered list of sources (`sources.py`, `file_transfer.py`). A file with a
wrong hash (`verification.py`) is deleted, and never stored. If no client has received a byte of it,
it is downloaded again at once; otherwise it gets a new edition (`partial_download.py`), so that no
client resumes a wrong file. If it stays wrong, its host is asked less and less often
(`origin_backoff.py`).

On a small machine, all that the node does during an install is time that the tool lacks. So what
the tool does not need is put off (`Waiter`):

    verified ── downloads pause ──> stored ── downloads have ended ──> CID and BLAKE2b

Only the tools of a command get a file before it is stored, because only a command can wait for
that at its end (`store_now`). By then it is mostly done, because the tool has been installing. A
command that starts meanwhile waits for it too.

A download whose clients have all gone is *abandoned*. It goes on, because a client that has timed
out will ask again. But a host gets only so many requests at once, so on a busy node it is stopped.
Its partial file stays, and the next request continues from there.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import logging
import os
import shutil
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DiskFull, DpipError, HomeNotWritable
from dpip.base.system.names import inside
from dpip.base.units import format_size
from dpip.cache.files.file_transfer import FileTransfer
from dpip.cache.files.origin_backoff import OriginBackoff
from dpip.cache.files.partial_download import Editions, PartialDownload, delete_part, download_id
from dpip.cache.files.sources import ORIGIN, FileRequest, StoredCopy
from dpip.cache.files.traffic import MissReason, Traffic
from dpip.cache.files.verification import verify
from dpip.cache.postponement import Postponement
from dpip.home import disk_errors
from dpip.ipfs.disk import SharedArchiveStore
from dpip.simple.client import is_retryable
from dpip.simple.repository import UpstreamInvalid, UpstreamUnavailable
from dpip.store.archives.partial_files import RENEWAL_INTERVAL
from dpip.store.catalog.file_records import BY_URL, OWN_INDEX
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.catalog.url_contents import UrlContent, note_content
from dpip.store.catalog.writer import NotStorable
from dpip.store.checks.rebuild import complete_hashes
from dpip.store.sqlite import DatabaseBusy, DatabaseDamaged

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Sequence
    from pathlib import Path

    from dpip.archives import ArchiveStore, StoredArchive
    from dpip.base.timeouts import Timeouts
    from dpip.cache.files.file_transfer import Transferred
    from dpip.cache.files.restricted_files import PrivateFiles
    from dpip.cache.files.sources import BlobSource
    from dpip.cache.protocols import FileFetcher
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

log = logging.getLogger(__name__)
_ERRORS_OF_STORE = (DatabaseBusy, DatabaseDamaged, DiskFull, HomeNotWritable, NotStorable)
SPARE = 2**20
"""Bytes that a new file must leave free: the catalog has to grow with it."""
MAX_ATTEMPTS = 3
"""Downloads of a file per request if the hash is wrong."""
MAX_WITH_ABANDONED = 8
"""Downloads that may run before abandoned ones are stopped. It is far below `FILE_REQUESTS`."""
ABANDONED_AFTER = 0.5
"""Seconds without a client. One that has timed out asks again within that time."""
STORING_THREADS = 16
"""Threads that wait for the disk or a bucket. A disk commits simultaneous syncs together."""
MAX_FOLLOW_UP_DELAY = 5.0
"""Longest time in seconds for which a follow-up waits for other downloads."""


class Waiter(enum.Enum):
    """Who waits for a download. That decides which work is put off."""

    NOBODY = "no install, as when a mirror is synchronized"
    CLIENT = "any client: hashes that do not verify a large file are computed afterwards"
    COMMAND = "a tool under `dpip run`: a file with a known SHA-256 is also stored afterwards"


class Downloader:
    """Downloads files into the archives and the catalog.

    `sources` are asked in order. `now` returns seconds since the epoch. `traffic` counts where
    files came from. `private_files` marks those that are not for everybody. `is_of_team` says
    whether a project has the team server as its source.
    """

    def __init__(
        self,
        *,
        sources: Sequence[BlobSource],
        archives: ArchiveStore,
        catalog: Catalog,
        now: Callable[[], float],
        max_size: int,
        timeouts: Timeouts,
        traffic: Traffic | None = None,
        private_files: PrivateFiles | None = None,
        is_of_team: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self._is_of_team = is_of_team
        self._sources = sources
        self._archives = archives
        self._has_bucket = isinstance(archives, SharedArchiveStore)
        self.catalog = catalog
        self._now = now
        self._max_size = max_size
        self.timeouts = timeouts
        self._traffic = traffic or Traffic()
        self._follow_ups: list[Callable[[FileRecord], Awaitable[None]]] = []
        self._private_files = private_files
        self.editions = Editions(catalog)
        self._backoff = OriginBackoff(now)
        self._running: dict[str, PartialDownload] = {}
        """By `download_id`."""
        self._for_commands: set[PartialDownload] = set()
        """The running downloads for which only the tools of commands wait."""
        self._receiving: dict[PartialDownload, asyncio.Task[None]] = {}
        """The running downloads that can be stopped, because they do not have all bytes yet."""
        self._unwanted: dict[PartialDownload, asyncio.TimerHandle | None] = {}
        """Those whose last client has gone, each with a timer until it counts as abandoned."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._following_up: set[asyncio.Task[None]] = set()
        self._until_received = Postponement(timeouts.quiet_downloads)
        """Puts off storing while bytes arrive."""
        self._until_none_runs = Postponement(0)
        """Puts off follow-ups while any file arrives or is being stored."""
        self._until_quiet = Postponement(timeouts.quiet_tools)
        """Puts off hashing for a while longer, since the tool then installs."""
        self._hashing = asyncio.Lock()
        self._storing = ThreadPoolExecutor(STORING_THREADS, "store")

    def after_storing(self, follow_up: Callable[[FileRecord], Awaitable[None]]) -> None:
        """Have a function called for each new file of the node's own index, after its clients."""
        self._follow_ups.append(follow_up)

    def has_room(self, size: int | None) -> bool:
        """Return whether there is room on the disk for a file of that size."""
        try:
            return shutil.disk_usage(self._archives.scratch).free > (size or 0) + SPARE
        except FileNotFoundError:
            return False  # not even for the folder
        except OSError:
            return True  # the download fails with the real reason, such as wrong permissions

    def has_begun(self, record: FileRecord) -> bool:
        """Return whether clients may have the beginning of a file from a download."""
        if download_id(record) in self._running:
            return True
        if self.editions.get(record.key) > 0:
            # A download has failed after clients got bytes of it.
            return True
        # A download was interrupted, perhaps by the end of an earlier node.
        return self._part(record).exists()

    def _part(self, record: FileRecord) -> Path:
        """Return where the bytes of an arriving file are collected, also after a restart."""
        return inside(self._archives.scratch, f"{download_id(record)}.part")

    def fetch(
        self,
        record: FileRecord,
        *,
        origin: FileFetcher | None = None,
        shareable: bool = True,
        waiter: Waiter = Waiter.NOBODY,
        reason: str = "",
        is_for_stranger: bool = False,
    ) -> PartialDownload:
        """Return the download of a file, starting it if none is running.

        `origin` is asked in place of upstream. Unless `shareable`, peers and the bucket are neither
        asked for the file nor offered it. The `reason` for that is logged with the result. The call
        that starts a download decides all of this, the `waiter`, and whether it `is_for_stranger`.
        """
        if self._has_bucket:
            # To read a file again would be another download, and no command waits for uploads.
            waiter = Waiter.NOBODY
        download = self._running.get(download_id(record))
        if download is not None:
            if waiter is not Waiter.COMMAND and not download.is_released:
                # This client may look for the file in the store as soon as it has the end.
                self._for_commands.discard(download)
            return download
        if self._private_files is not None:
            self._private_files.before_download(record)
        request = FileRequest(
            record=record,
            path=self._part(record),
            max_size=self._max_size,
            origin=origin,
            shareable=shareable,
            may_hash_later=waiter is not Waiter.NOBODY,
            reason=reason,
            is_for_stranger=is_for_stranger,
        )
        return self._start(request, waiter)

    async def wait_for_follow_ups(self) -> None:
        """Wait for the follow-ups and hashes of the files stored by now, not for later ones."""
        if self._following_up:
            await asyncio.wait(set(self._following_up))

    def is_about_to_store(self, key: str) -> bool:
        """Return whether the tool of a command has got a file that is not stored yet."""
        return any(each.key == key and each.is_released for each in self._for_commands)

    async def store_now(self) -> None:
        """Store the files that the tools of any command have got, and wait for that.

        A container may end with its command. So a disk that takes too long counts as a failure.
        """
        seconds = self.timeouts.storing_for_command
        if not await self.store_within(seconds):
            error = DpipError(
                f"the disk has not taken it within {seconds:g} seconds",
                hint="the node goes on with it for as long as it runs",
            )
            self.catalog.failures.note("file", error)

    async def store_within(self, seconds: float) -> bool:
        """Begin to store these files; return whether that has ended after some seconds."""
        self._until_received.end()
        try:
            async with asyncio.timeout(seconds):
                for download in [each for each in self._for_commands if each.is_released]:
                    with contextlib.suppress(DpipError):
                        await download.wait_finished()
        except TimeoutError:
            return False
        return True

    async def close(self) -> None:
        """Cancel all downloads and end their threads; the partial files stay, to be resumed."""
        await self.store_within(self.timeouts.storing)
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            # Not `gather`: for finished tasks it returns before they have left the set.
            await asyncio.wait(self._tasks)
        # A slow upload is not waited for. A new pool has no threads until it is used.
        self._storing.shutdown(wait=False, cancel_futures=True)
        self._storing = ThreadPoolExecutor(STORING_THREADS, "store")

    # Downloading

    def _start(self, request: FileRequest, waiter: Waiter) -> PartialDownload:
        """Register a download, and run it in a task. `_run` removes it again."""
        record = request.record
        download: PartialDownload = PartialDownload(record.key, lambda: self._on_unwanted(download))
        self._running[download_id(record)] = download
        if waiter is Waiter.COMMAND:
            self._for_commands.add(download)
        self._traffic.start_download(record.key)
        task = asyncio.create_task(self._run(request, download), name=f"fetch {record.filename}")
        self._run_in_background(task)
        self._receiving[download] = task
        self._stop_abandoned()
        return download

    def _on_unwanted(self, download: PartialDownload) -> None:
        """Let a download count as abandoned after a moment, in which its client may come back."""

        def abandon() -> None:
            self._unwanted[download] = None
            self._stop_abandoned()

        if timer := self._unwanted.pop(download, None):
            timer.cancel()
        if download in self._receiving:
            loop = asyncio.get_running_loop()
            self._unwanted[download] = loop.call_later(ABANDONED_AFTER, abandon)

    def _stop_abandoned(self) -> None:
        """Stop abandoned downloads while too many run, the least advanced ones first."""
        abandoned = [
            download
            for download, timer in self._unwanted.items()
            if timer is None and not download.clients
        ]
        for download in sorted(abandoned, key=lambda each: each.written):
            if len(self._receiving) > MAX_WITH_ABANDONED:
                download.is_abandoned = True
                self._receiving[download].cancel()
                self._end_receiving(download)

    def _end_receiving(self, download: PartialDownload) -> None:
        self._receiving.pop(download, None)
        if timer := self._unwanted.pop(download, None):
            timer.cancel()

    def _run_in_background(self, task: asyncio.Task[None]) -> None:
        """Keep a reference to a task until it ends; `close` cancels it."""
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run(self, request: FileRequest, download: PartialDownload) -> None:
        record, is_for_stranger = request.record, request.is_for_stranger
        renewing = asyncio.create_task(_keep_renewing(request.path))
        try:
            with self._until_none_runs.busy(), self._until_quiet.busy():
                async with self._backoff.turn(record, is_for_stranger=is_for_stranger) as refusal:
                    stored = await self._download(replace(request, origin_error=refusal), download)
                self.catalog.failures.note("file", None)
                download.finish(stored)
            if self._follow_ups and record.index_url == OWN_INDEX:
                self._start_follow_up(self._follow_up(record))
        except DpipError as error:
            self._report_failure(record, download, error)
            download.finish(error)
        except asyncio.CancelledError:
            # The node is stopping, or the download was abandoned. Installers try again after this.
            stopped = f"fetching {record.filename} was stopped"
            download.finish(UpstreamUnavailable(stopped, retry_after=0))
            raise
        except Exception:
            # A fault of dpip. Nobody awaits this task, and its clients would wait for ever.
            log.exception("fetching %s failed", record.filename)
            failed = f"fetching {record.filename} failed because of a fault in dpip"
            download.finish(UpstreamInvalid(failed, hint="see `dpip node logs`, and report it"))
        finally:
            renewing.cancel()
            self._end_receiving(download)
            del self._running[download_id(record)]
            self._for_commands.discard(download)

    def _report_failure(
        self, record: FileRecord, download: PartialDownload, error: DpipError
    ) -> None:
        # Messages may contain a hash or a time, so equal errors are grouped by slug.
        extra = {"cause": f"fetching {record.filename}: {error.slug}"}
        extra["fault"] = error.context.get("fault", "")
        log.warning("fetching %s failed: %s", record.filename, error.message, extra=extra)
        if download.is_released or isinstance(error, _ERRORS_OF_STORE):
            # The tool has the file, or gets it from its host. Only dpip can tell the user.
            self.catalog.failures.note("file", error)

    async def _download(self, request: FileRequest, download: PartialDownload) -> StoredArchive:
        """Store a file, and count which source has sent how much of it."""
        readers = [reader for source in self._sources if (reader := source.open(request))]
        transfer = FileTransfer(
            request, readers, download, self.editions, self.timeouts, has_room=self.has_room
        )
        stored, sizes = None, transfer.sizes
        try:
            stored = await self._transfer(transfer)
            # What an earlier download has left counts for the source that completed it.
            sizes[transfer.source] += stored.size - sizes.total()
        finally:
            for reader in readers:
                used = None if stored is None else sizes[reader.name]
                await reader.close(used)
        if self._is_of_team(request.record.project):
            # The URL of such a file is the team server's, and nothing has come from upstream.
            sizes = Counter(team=sizes.total())
        self._traffic.count_download(sizes, transfer.miss_reason, self._now())
        _log_sources(request, transfer)
        return stored

    async def _transfer(self, transfer: FileTransfer) -> StoredArchive:
        """Store a file; start again if it is wrong, as long as no client would notice."""
        record, download = transfer.record, transfer.download
        if not record.is_verifiable and transfer.is_resumed:
            # Without a hash, nothing proves that the old part belongs to the same file.
            await self._drop_part(transfer)
        for attempt in range(1, MAX_ATTEMPTS + 1):
            sent = ""
            try:
                with self._until_received.busy():
                    result = await transfer.run()
                # From here on, to stop could leave a file in the store that nothing records.
                self._end_receiving(download)
                if isinstance(result, StoredCopy):
                    # Another home has put the file into the shared bucket.
                    await self._record(transfer, result.archive, result.cid)
                    return result.archive
                sent = result.sha256
                blake2b = await verify(
                    transfer.record, transfer.path, result, is_from_origin=transfer.is_from_origin
                )
                self._backoff.note_valid(record)
                return await self._store(transfer, result, blake2b)
            except UpstreamInvalid as error:
                # Decided first, because `_drop_part` forgets that the download was resumed.
                tries_again = attempt < MAX_ATTEMPTS and self._may_retry(transfer, error)
                if not download.has_readers:
                    download.restart()
                await self._drop_part(transfer)
                if tries_again:
                    continue
                if is_retryable(error):
                    # The file may have been replaced, and its page would then have a new hash.
                    await asyncio.wrap_future(self.catalog.expire_page_of(record))
                    if sent and record.sha256 not in {None, sent}:
                        await asyncio.wrap_future(self.catalog.forget_download(record))
                    self._backoff.note_invalid(record, error, sent)
                raise
        raise AssertionError("the last try returns or raises")

    def _may_retry(self, transfer: FileTransfer, error: UpstreamInvalid) -> bool:
        """Return whether a wrong file is downloaded again for the clients that wait for it."""
        if transfer.download.has_readers:
            # They have a beginning that may be wrong, so their responses have to fail.
            return False
        if transfer.is_resumed:
            # The fault may be in the part that was on disk, and not upstream's.
            return True
        # A wrong hash may be a flipped bit, but a file above the size limit stays too large. One
        # that was wrong for the last request too is probably wrong at its host.
        return is_retryable(error) and not self._backoff.was_invalid(transfer.record)

    async def _drop_part(self, transfer: FileTransfer) -> None:
        """Delete a partial file that is wrong or unused; clients may have received bytes of it."""
        download = transfer.download
        if transfer.is_resumed or download.has_readers:
            await self.editions.increment(download.key)
        transfer.is_resumed = False
        await asyncio.to_thread(delete_part, transfer.path)

    # Storing

    async def _store(
        self, transfer: FileTransfer, result: Transferred, blake2b: str
    ) -> StoredArchive:
        """Put a verified file into the store and the catalog."""
        record, part, sha256 = transfer.record, transfer.path, result.sha256
        await self._serve_before_storing(transfer)
        await self._note_digest_path(record, sha256, blake2b)
        # Before the file is in the store, where anybody could request it by its hash.
        if self._private_files is not None:
            await self._private_files.before_storing(record, sha256)
        with disk_errors(part):
            whole = await self._put(transfer, sha256)
        try:
            await self._record(transfer, whole, result.cid)
        except DpipError:
            # Later requests would get the file from the disk, and nothing would ever record it. A
            # bucket has files of other nodes too.
            if not self._has_bucket and self.catalog.archive(sha256) is None:
                with contextlib.suppress(OSError):
                    self._archives.delete(sha256)
            raise
        if result.cid is None:
            self._start_follow_up(self._hash_later(sha256))
        return whole

    async def _note_digest_path(self, record: FileRecord, sha256: str, blake2b: str) -> None:
        """If the URL of a file contains its BLAKE2b, as on PyPI, note which SHA-256 that means."""
        path = record.digest_path
        if path is None or path.blake2b != blake2b:
            return
        marking = self.catalog.set_mark(path.key, sha256)
        if record.is_known_by_digest:
            # Rules about a SHA-256 need this before a client gets the last byte. Otherwise it is
            # enough that `_record` waits for a later write.
            await asyncio.wrap_future(marking)

    async def _serve_before_storing(self, transfer: FileTransfer) -> None:
        """If only the tools of commands wait for a verified file, let them have it first."""
        record, download = transfer.record, transfer.download
        # Other files have to be in the catalog first: rules look up their hash there, and the
        # warning about a deleted file their source.
        if download in self._for_commands and record.sha256 and transfer.is_from_origin:
            download.release(transfer.path, transfer.position)
            if not transfer.has_peers:
                await self._until_received.wait(self.timeouts.postponed_file)

    async def _put(self, transfer: FileTransfer, sha256: str) -> StoredArchive:
        """Move a verified file into the store. Clients do not wait for a slow upload."""
        record, download, part = transfer.record, transfer.download, transfer.path
        loop, size = asyncio.get_running_loop(), part.stat().st_size
        # If the store is a bucket, `put` is an upload, during which installers could time out.
        timer = loop.call_later(self.timeouts.storing, download.release, part, size)
        if not (record.sha256 or record.is_known_by_digest):
            # Its clients do have to wait: rules look up its hash in the catalog.
            timer.cancel()
        try:
            put = self._archives.put
            return await loop.run_in_executor(self._storing, put, part, sha256, record.filename)
        finally:
            timer.cancel()

    async def _record(self, transfer: FileTransfer, file: StoredArchive, cid: str | None) -> None:
        record, origin = transfer.record, transfer.source
        stored = ArchiveRecord(
            sha256=file.sha256,
            filename=record.filename,
            size=file.size,
            cid=cid,
            origin=origin,
            stored_at=self._now(),
        )
        # A page says which file a URL has. Without one, only a lock file does, which any repository
        # may bring along. So that counts for later requests only if the URL has sent every byte.
        is_from_url = record.index_url not in BY_URL or transfer.is_from_origin
        if is_from_url and record.index_url in BY_URL:
            # Writes keep their order, so it is enough to wait for the next one.
            note_content(self.catalog, record, UrlContent(file.sha256, transfer.validators))
        if record.is_known_by_digest:
            # From now on it is like a file whose SHA-256 was known beforehand.
            record = record._replace(key=file.sha256)
        await asyncio.wrap_future(self.catalog.put_archive(stored, record, is_from_url=is_from_url))

    # What was put off

    def _start_follow_up(self, follow_up: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(follow_up)
        self._run_in_background(task)
        self._following_up.add(task)
        task.add_done_callback(self._following_up.discard)

    async def _follow_up(self, record: FileRecord) -> None:
        """Call the follow-ups. Running downloads go first, unless a page lacks the file's hash."""
        # Follow-ups read the wheel or fetch attestations, and would slow down the install that
        # is downloading the other files.
        await self._until_none_runs.wait(MAX_FOLLOW_UP_DELAY if record.sha256 else 0)
        for follow_up in self._follow_ups:
            await follow_up(record)

    async def _hash_later(self, sha256: str) -> None:
        """Compute the hashes that a download has left out. After a kill, the next node does."""
        await self._until_quiet.wait(MAX_FOLLOW_UP_DELAY)
        async with self._hashing:
            try:
                await complete_hashes(self.catalog, self._archives, sha256)
            except (DpipError, OSError) as error:
                log.warning("cannot compute the CID of the archive %s: %s", sha256, error)


async def _keep_renewing(part: Path) -> None:
    """Show other processes that the download of a partial file is running, until cancelled."""
    while True:
        # The file may not exist yet, or may have been moved into the store.
        with contextlib.suppress(OSError):
            os.utime(part)
        await asyncio.sleep(RENEWAL_INTERVAL)


def _log_sources(request: FileRequest, transfer: FileTransfer) -> None:
    """Log where a file has come from, and why. `file_transfer.py` explains the line."""
    parts = [f"{source} ({format_size(size)})" for source, size in transfer.sizes.items() if size]
    text = f"{request.record.filename} came from {' and '.join(parts) or transfer.source}"
    if transfer.sizes[ORIGIN]:
        if transfer.miss_reason is MissReason.NOT_SHARED:
            text += ": no peer was asked"
        else:
            text += f": {transfer.miss_reason}"
    if request.reason:
        log.info("%s. Plan: %s", text, request.reason)
    else:
        log.debug("%s", text)  # the sync of a mirror would fill the log
