"""Fill one partial file from an ordered list of sources (`sources.py`).

Each source continues where the previous one stopped. If none reaches the end, all are asked once
more, as a last resort. Nothing here knows which source is which, only whether it is trusted:

- Clients get the bytes of a trusted source as they arrive. Installers unpack files while they
  download them, so from the first untrusted byte on, clients wait until the hash is verified.
- So that they do not time out meanwhile, they get a preview: the next bytes from a trusted source,
  one at a time. If that runs out, the untrusted sources are given up.
- If the hash is wrong and untrusted bytes took part, only these are dropped, and the sources are
  asked again.

Why did a file come from upstream, and not from a peer?
-------------------------------------------------------

The sources are the shared bucket, peers, the team server and the URL on the page ("upstream"), in
this order. So upstream sends whatever the others have left. The node logs one line for each file:

    lamp-1.0.tar.gz came from upstream (12 kB): no peer was asked. Plan: the client gives its
    hash; the request has credentials (for the owner; sources: store, host, tool)

The plan is from `node/relay/files/decision.py`. A link of `/simple/` needs none, so its line ends
with "the node's own index lists it". The words before the plan are one of four reasons
(`FileTransfer.miss_reason`). If little was saved, `dpip status` shows the main one.

- "no peer was asked", or in the status "files that are not shared": the plan says why. Of the
  node's own index, these are the private files, and those without a SHA-256 on their page.
- "peers out of reach": a peer stopped answering, or none has answered this node's greeting.
  `features/peers/table.py` knows which peers are left out and for how long, and `dpip peers` shows
  it.
- "peers too slow": clients could not wait any longer (`FileTransfer._read`), or the peer was much
  slower than upstream (`Follower._gives_up` in `features/peers/transfer/follow.py`).
- "no peer had it": everything else. There are no peers, or this node was the first to want the
  file. Or the peer that has it was left out after an earlier failure, or sent wrong bytes. Or it
  does not share the file, because there it is blocked or private, or upstream needs credentials:
  such a peer answers as if it did not have it. The docstring of `follow.py` says how a peer is
  chosen.

The team server is asked for the same files as peers, if it is connected. It has no reason of its
own: if it fails, the log says "a file does not come from the team server".
"""

from __future__ import annotations

import asyncio
from collections import Counter
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DiskFull, DpipError
from dpip.cache.files.partial_download import PartState, PartWriter
from dpip.cache.files.sources import ORIGIN, StoredCopy
from dpip.cache.files.traffic import MissReason
from dpip.simple.repository import FileNotFound, UpstreamInvalid, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from dpip.base.timeouts import Timeouts
    from dpip.cache.files.partial_download import Editions, PartialDownload
    from dpip.cache.files.sources import BlobReader, FileRequest
    from dpip.simple.client import Range
    from dpip.simple.page import Validators

MAX_MISMATCHES = 6
"""Wrong files with untrusted bytes after which only trusted sources are asked."""
PREVIEW_BYTES = 2**14
"""The most for one file. Each waiting node requests them, so small files get fewer."""
HASHED_LATER = 2**20
"""Bytes of a file from which on it is worth reading it again after an install, for more hashes."""
FAST_DOWNLOAD = 20 * 2**20
"""Bytes per second that one of the many downloads of an install hardly exceeds."""


class Transferred(NamedTuple):
    """The hashes of a complete partial file, which may be wrong."""

    sha256: str
    cid: str | None
    """None if it is left for later."""
    blake2b: str
    """Empty unless the URL of the file has such a digest, and if it is left for later."""


class FileTransfer:
    """The `Sink` of one download.

    `run` works on three levels. `_complete` repeats until the hash is right, `_ask_sources` goes
    through the sources, and `_read` lets one of them send.
    """

    def __init__(
        self,
        request: FileRequest,
        readers: Sequence[BlobReader],
        download: PartialDownload,
        editions: Editions,
        timeouts: Timeouts,
        *,
        has_room: Callable[[int], bool],
    ) -> None:
        self._has_room = has_room
        self._request = request
        self.record = request.record
        self.path = request.path
        """The partial file."""
        self._readers = readers
        self.download = download
        self._editions = editions
        self._timeouts = timeouts
        self._writer: PartWriter
        self._reader = readers[-1]
        """The source that is being asked, or was asked last."""
        self._errors: dict[BlobReader, DpipError] = {}
        """The sources that have failed, in order. They are not asked again."""
        self._preview: asyncio.Task[None] | None = None
        self._mismatches = 0
        self._is_too_late = False
        """Whether clients have waited for untrusted bytes as long as they can."""
        self._is_discarding = False
        self._has_failed_before = False
        self.is_resumed = self.path.exists()
        """Whether the file continues an earlier download, whose bytes clients may have."""
        self.sizes: Counter[str] = Counter()
        """The bytes that each source has added to the file, by its name."""

    @property
    def source(self) -> str:
        """The name of the source that has sent the end of the file."""
        return self._reader.name

    @property
    def validators(self) -> Validators:
        """The validators that came with the end of the file."""
        return self._reader.validators

    @property
    def is_from_origin(self) -> bool:
        """Whether the URL of the file has sent every byte of it, and in this download."""
        return self.source == ORIGIN and self.sizes[ORIGIN] == self.position

    @property
    def has_peers(self) -> bool:
        """Whether other nodes may be waiting for the file to be stored."""
        return any(reader.has_peers for reader in self._readers)

    @property
    def miss_reason(self) -> MissReason:
        """Why the file did not come from peers: the answer that `dpip status` adds up."""
        if self._is_too_late:
            return MissReason.SLOW
        for reader in self._readers:
            if reader.miss_reason is not None:
                return reader.miss_reason
        return MissReason.ABSENT

    async def run(self) -> Transferred | StoredCopy:
        """Complete the partial file, or find a copy in the store.

        Raises the error of the last source that failed, DiskFull and HomeNotWritable.
        """
        self._writer = self._new_writer()
        self.sizes.clear()
        try:
            await self._resume()
            if (copy := await self._complete()) is not None:
                return copy
            result = Transferred(*await self._writer.finish(), self._writer.blake2b)
        finally:
            self._stop_preview()
            await self._writer.close()
        # The preview came by a request of its own, so the hash does not cover it. If it differs,
        # clients have a wrong beginning, and must not get the end.
        if not self.download.matches_preview(self.path):
            message = f"{self.record.filename}: a range from the index differs from the file"
            raise UpstreamInvalid(message, retry_after=0)
        return result

    def _new_writer(self) -> PartWriter:
        has_digest = self.record.digest_path is not None
        return PartWriter(self.path, self.download.advance, with_blake2b=has_digest)

    async def _resume(self) -> None:
        """Take over what an earlier download has left, and decide how soon clients may read."""
        download, writer = self.download, self._writer
        await writer.resume()
        if writer.part_state is PartState.DAMAGED:
            # A client of the earlier download may have bytes that can no longer be verified.
            await self._editions.increment(download.key)
        download.edition = self._editions.get(download.key)

        self._has_failed_before = download.edition > 0 or writer.part_state is not PartState.NOTHING
        if writer.part_state is PartState.UNKNOWN:
            # Nothing shows that the bytes on disk are intact, so clients wait for the hash.
            download.check_delay = inf
        elif self._has_failed_before:
            # It may fail again. As long as no client has a byte, it can be repeated unnoticed.
            download.check_delay = self._timeouts.hash_check_after_failure
        else:
            download.check_delay = self._timeouts.hash_check

    async def _complete(self) -> StoredCopy | None:
        """Ask the sources until the file has no untrusted bytes, or the right hash."""
        while True:
            try:
                if (copy := await self._ask_sources()) is not None:
                    return copy
                # The last source counts even if it has added no byte: a peer may claim that
                # the file is empty, or ends where an earlier download has stopped.
                if self._reader.is_trusted and not self._writer.has_untrusted:
                    # No peer can be to blame. `Downloader` checks the hash.
                    return None
                if self.record.matches(await self._writer.sha256(), self._writer.blake2b):
                    return None
            except UpstreamInvalid:
                # Untrusted bytes may have led beyond the end of the file.
                if not self._writer.has_untrusted:
                    raise
            # The file is wrong. The readers leave out whoever they suspect, and are asked again.
            self._mismatches += 1
            for reader in self._readers:
                reader.reject()
            await self.discard()
            if self.position and not self.download.has_readers:
                # What is left of an earlier attempt may be the wrong part. After this error,
                # `Downloader` deletes it.
                raise UpstreamInvalid(f"{self.record.filename}: hash mismatch", retry_after=0)

    async def _ask_sources(self) -> StoredCopy | None:
        """Ask the sources in order, until one says that the file is complete.

        The second round is for a failure of upstream. Then a slow peer, or one that has failed
        before, is better than no file.
        """
        for last_resort in (False, True):
            for reader in self._readers:
                if self.position and self.position == self.record.size:
                    # All bytes are here, though no source has said so: a peer has gone after
                    # its last one, say. There is no range left to request.
                    return None
                if not self._may_ask(reader, last_resort=last_resort):
                    continue
                try:
                    outcome = await self._read(reader, last_resort=last_resort)
                except (FileNotFound, UpstreamUnavailable) as error:
                    self._errors[reader] = error
                    continue
                if isinstance(outcome, StoredCopy):
                    return outcome
                if outcome:
                    return None
        # The last error is usually that of upstream, which the tool would have got without dpip.
        no_source = FileNotFound(f"no source has {self.record.filename}")
        raise next(reversed(self._errors.values()), no_source)

    def _may_ask(self, reader: BlobReader, *, last_resort: bool) -> bool:
        if reader in self._errors:
            return False
        if reader.is_trusted:
            return True
        if self._mismatches >= MAX_MISMATCHES:
            # Otherwise lying peers could keep the download going for ever.
            return False
        # Clients that are out of time need bytes that they can get at once, if there are any.
        return last_resort or not self._is_too_late

    async def _read(self, reader: BlobReader, *, last_resort: bool) -> bool | StoredCopy:
        """Let one source send; return what `BlobReader.read` does."""
        self._reader = reader
        # Clients also wait if upstream continues a file that a peer has begun.
        clients_must_wait = not reader.is_trusted or self._writer.has_untrusted
        if clients_must_wait:
            outcome = await self._read_during_preview(reader, last_resort=last_resort)
            if outcome is not None:
                return outcome
            # Without the untrusted bytes, clients can get those of a trusted source at once.
            self._is_too_late = True
            await self.discard()
        self._stop_preview()
        if not reader.is_trusted:
            return False
        return await reader.read(self, last_resort=last_resort)

    async def _read_during_preview(
        self, reader: BlobReader, *, last_resort: bool
    ) -> bool | StoredCopy | None:
        """Let a source send while clients wait; return None if they cannot wait for its end."""
        # Clients wait for all sources together, so the next one continues the same preview.
        if self._preview is None:
            self._preview = asyncio.create_task(self._send_preview())
        reading = asyncio.create_task(reader.read(self, last_resort=last_resort))
        try:
            await asyncio.wait([reading, self._preview], return_when=asyncio.FIRST_COMPLETED)
            return reading.result() if reading.done() else None
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)

    def _stop_preview(self) -> None:
        if self._preview is not None:
            self._preview.cancel()
        self._preview = None

    async def _send_preview(self) -> None:
        """Return when clients cannot be kept waiting any longer.

        pip gives up after 15 seconds without a byte, and a large wheel from a peer can take
        minutes. A single byte now and then is enough to keep it waiting.
        """
        await asyncio.sleep(self._timeouts.unverified_file)
        download = self.download
        # Clients have all trusted bytes but the last one, which is always held back.
        offset = max(0, download.written - 1)
        # Enough for two minutes, and one more for each megabyte of the file.
        size = self.record.size or self._request.max_size
        length = min(PREVIEW_BYTES, 256 + size // 2**13)

        sample = None
        try:
            # There is only one preview for a file, because only one is compared with it later.
            if not download.preview:
                async with asyncio.timeout(self._timeouts.preview):
                    sample = await self.sample(offset, length)
        except UpstreamInvalid:
            # Upstream answers, but sends no ranges. Only the file itself can keep clients waiting.
            return
        except (DpipError, TimeoutError):
            pass

        if sample is None:
            # No trusted source answers, or it has had its turn. It would not help to give up.
            await asyncio.Event().wait()
        elif sample.offset == offset:
            download.start(self.path, sample.size)
            # Without the last byte of the sample, which may be the last one of the file.
            for count in range(1, len(sample.data)):
                download.set_preview(offset, sample.data[:count])
                await asyncio.sleep(self._timeouts.preview_byte)

    @property
    def position(self) -> int:
        """The bytes that have arrived; see `Sink`."""
        return self._writer.received

    def start(self, size: int | None) -> None:
        """Let clients read, unless an untrusted source is in the way; see `Sink`."""
        # Its size may be wrong too, and clients would take a file that is cut there for complete.
        if self._writer.has_untrusted or not self._reader.is_trusted:
            return
        # Many pages give no size. So far no client has a byte, and the file can still be forwarded.
        if size is not None and not self.position and not self._has_room(size):
            raise DiskFull("no room on the disk")
        if size is not None and self.is_from_origin:
            self._expect_from_origin(size)
        self.download.start(self.path, size)

    def _expect_from_origin(self, size: int) -> None:
        """Leave out what would only delay the clients of a file that its own URL sends."""
        self._writer.size = size
        if self._request.may_hash_later and size > HASHED_LATER:
            self._writer.leave_out_cid()
            # Peers may ask for the file by this digest as soon as it is stored.
            if self.record.sha256 is not None and not self.has_peers:
                self._writer.leave_out_blake2b()
        if not self._has_failed_before and size > FAST_DOWNLOAD * self.download.check_delay:
            # It will not be verified by then. uv begins with its largest wheels, and would only
            # be kept from unpacking them.
            self.download.check_delay = 0.0

    async def write(self, data: bytes) -> None:
        """Append bytes of the current source; see `Sink`."""
        self.sizes[self._reader.name] += len(data)
        await self._writer.write(data, is_trusted=self._reader.is_trusted)

    async def discard(self) -> None:
        """Drop the untrusted bytes; see `Sink`."""
        if self._writer.has_untrusted or self._is_discarding:
            # The caller may be cancelled half-way; then the next call finishes the work.
            self._is_discarding = True
            # Closing cuts them off. A hash cannot be rewound, so a new writer hashes the rest.
            await self._writer.close()
            self._writer = self._new_writer()
            await self._writer.resume()
            self._is_discarding = False
            self.sizes.clear()

    async def sample(self, offset: int, length: int) -> Range | None:
        """Return a range from the first trusted source that can be asked; see `Sink`."""
        for reader in self._readers:
            is_usable = reader.is_trusted and reader not in self._errors
            if is_usable and (sampled := await reader.read_range(offset, length)) is not None:
                return sampled
        return None
