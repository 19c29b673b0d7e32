"""Partial downloads: a growing file on disk that many clients read.

The downloader appends to the file and calls `advance`. Each client has its own read position, so a
slow one delays nobody and a late one misses nothing. The last byte is held back until the hash is
verified, so that no client gets a complete wrong file. Clients get their first bytes after a short
delay: a file that is complete by then is verified before, and can be downloaded again unnoticed.

The bytes of a growing file, and when clients get them:

    | trusted: at once, but for the last one | from the first untrusted byte on: after the hash |
    0                                        written

`PartialDownload` is the side of the clients, `PartWriter` that of the sources. `Editions` keeps
clients from resuming a file whose beginning was wrong.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import hashlib
import logging
import os
import struct
import zlib
from math import inf
from typing import TYPE_CHECKING

from dpip.archives import StoredArchive
from dpip.base.errors import DpipError
from dpip.base.system.files import open_shared, read_at, remove
from dpip.home import disk_errors
from dpip.ipfs.unixfs import FileHasher
from dpip.simple.repository import FileUnreadable
from dpip.store.catalog.digest_paths import new_blake2b
from dpip.store.catalog.file_records import BY_URL, OWN_INDEX, FileRecord

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from pathlib import Path
    from typing import BinaryIO

    from dpip.store.catalog.catalog import Catalog


SEND_SIZE = 256 * 1024


class PartialDownload:
    """State of one download. `size` is the total in bytes once upstream has sent it.

    `FileTransfer` reports what arrives, and sets the `edition` and the `check_delay`: the seconds
    after the start at which clients get the first bytes. `Downloader` reports the result.
    `on_unwanted` is called whenever the last client stops waiting or reading.
    """

    def __init__(self, key: str, on_unwanted: Callable[[], object] = lambda: None) -> None:
        self.key = key
        self._on_unwanted = on_unwanted
        self.clients = 0
        """How many wait for the file, or are reading it."""
        self.is_abandoned = False
        """Whether it is being stopped, because it had no client."""
        self.size: int | None = None
        self.written = 0
        """The bytes at the start of the file that come from trusted sources."""
        self.preview = b""
        """Bytes that clients get from memory, while those in the file are not trusted."""
        self._preview_offset = 0
        self.edition = 0
        self.check_delay = 0.0
        self.has_readers = False
        """Whether clients may have bytes of the file, so that it cannot be restarted unnoticed."""
        self._started = 0.0
        self.is_released = False
        """Whether the file is verified, although it is not stored yet; see `release`."""
        self._part: Path | None = None
        self._outcome: StoredArchive | DpipError | None = None
        """None while the download runs."""
        self._changed = asyncio.Event()
        """Set at the next change; see `_wake`."""

    def start(self, part: Path, size: int | None) -> None:
        """Set the path and the total size; called when upstream starts to send."""
        # Each source and each resumed connection calls this, but the delay counts from the first.
        if self._part is None:
            self._started = asyncio.get_running_loop().time()
        self._part, self.size = part, size
        self._wake()

    def restart(self) -> None:
        """Discard everything received so far. Only allowed without readers."""
        assert not self.has_readers, "clients have received data"
        self._part, self.size, self.written, self.preview = None, None, 0, b""
        self.is_released = False

    def advance(self, written: int) -> None:
        """Report that the first `written` bytes can be read."""
        self.written = written
        self._wake()

    def set_preview(self, offset: int, data: bytes) -> None:
        """Let clients have `data` as the bytes at `offset`. It must not include the last byte."""
        self._preview_offset, self.preview = offset, data
        self._wake()

    def matches_preview(self, part: Path) -> bool:
        """Return whether a complete file has the bytes that clients got as a preview."""
        if not self.preview:
            return True
        with disk_errors(part), open_shared(part) as file:
            file.seek(self._preview_offset)
            return file.read(len(self.preview)) == self.preview

    def release(self, part: Path, size: int) -> None:
        """Let clients read all of a verified file that is not stored yet."""
        self.is_released, self.written = True, size
        self.start(part, size)

    def finish(self, outcome: StoredArchive | DpipError) -> None:
        """End the download with the verified file, or with an error."""
        self._outcome = outcome
        if isinstance(outcome, StoredArchive):
            self.written = outcome.size
        self._wake()

    @contextlib.contextmanager
    def _as_client(self) -> Iterator[None]:
        self.clients += 1
        try:
            yield
        finally:
            self.clients -= 1
            if not self.clients and self._outcome is None:
                self._on_unwanted()

    async def wait_started(self) -> StoredArchive | None:
        """Wait until clients may read (None) or the download has ended; raises its error."""
        with self._as_client():
            while self._outcome is None:
                changed, seconds = self._changed, self._seconds_until_readable()
                if seconds <= 0:
                    self.has_readers = True
                    return None
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(seconds if seconds < inf else None):
                        await changed.wait()
        return await self.wait_finished()

    def _seconds_until_readable(self) -> float:
        """Return how long clients wait for their first byte, unless something changes."""
        if self._part is None:
            # No trusted source has begun to send, so the answer may still be an error.
            return inf
        if self.size == 0:
            # An empty file has no last byte that could be held back.
            return inf
        if self.is_released:
            return 0.0
        return self._started + self.check_delay - asyncio.get_running_loop().time()

    async def wait_finished(self) -> StoredArchive:
        """Wait for the verified file; raises the error of the download."""
        with self._as_client():
            while self._outcome is None:
                await self._changed.wait()
        if isinstance(self._outcome, DpipError):
            raise self._outcome
        return self._outcome

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yield the file from its first byte; ends only if the file is complete and verified.

        The first chunk is empty. Whoever has taken it counts as a client until this is closed.
        """
        position, file = 0, None
        with self._as_client(), contextlib.ExitStack() as opened:
            yield b""
            # A released file is right, even if storing it has failed since, as on a full disk.
            while self.is_released or not isinstance(self._outcome, DpipError):
                changed = self._changed
                is_verified = self.is_released or self._outcome is not None
                # Any byte may turn out to be the last one: not all hosts state the size.
                held_back = 0 if is_verified else 1
                readable = self.written - held_back
                if position < readable:
                    # Not earlier: a file without trusted bytes may be replaced by another.
                    file = file or opened.enter_context(await self._open())
                    file.seek(position)
                    if not (chunk := file.read(min(SEND_SIZE, readable - position))):
                        raise FileUnreadable("the file was replaced during the download")
                elif is_verified:
                    return
                else:
                    # This client has all trusted bytes. While a peer sends, there may be a preview.
                    chunk = self.preview[position - self._preview_offset :]
                    if not chunk:
                        await changed.wait()
                        continue
                position += len(chunk)
                yield chunk
            raise self._outcome

    async def _open(self) -> BinaryIO:
        """Open the partial file, or the stored archive that it has become."""
        while True:
            changed, outcome = self._changed, self._outcome
            if isinstance(outcome, DpipError) and not self.is_released:
                raise outcome
            try:
                if isinstance(outcome, StoredArchive):
                    return outcome.open()
                assert self._part is not None, "chunks() before wait_started()"
                return open_shared(self._part)
            except FileNotFoundError:
                if outcome is not None:
                    # Not FileNotFound, after which installers do not retry.
                    raise FileUnreadable("the file was deleted during the download") from None
            except OSError as error:
                raise FileUnreadable(f"the file cannot be opened: {error.strerror}") from None
            # The file is renamed shortly before the outcome is set.
            await changed.wait()

    def _wake(self) -> None:
        # Each change gets an event of its own, so that none has to be cleared. A client takes the
        # event before it looks at the state, and so cannot miss a change in between.
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()


# Editions: an interrupted client keeps its part of a file and requests the rest. If bytes that were
# sent are wrong, or can no longer be verified, the file gets a new edition: its ETag changes, and
# ranges are only sent to clients that have the new one (`simple/server/file_responses.py`).
# Editions are stored, because a client may resume weeks later.


log = logging.getLogger(__name__)
_PREFIX = "edition:"
_BEHIND = "edition;"
"""Sorts directly after all keys with the prefix."""


class Editions:
    """Edition numbers of files by key, cached in memory. Most files stay at edition 0."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        rows = catalog.read("SELECT key, value FROM marks WHERE key>? AND key<?", _PREFIX, _BEHIND)
        self._numbers = {key.removeprefix(_PREFIX): int(value) for key, value in rows}

    def get(self, key: str) -> int:
        """Return the current edition of a file."""
        return self._numbers.get(key, 0)

    async def increment(self, key: str) -> None:
        """Start a new edition, because bytes that were sent may be wrong."""
        number = self._numbers[key] = self.get(key) + 1
        try:
            await asyncio.wrap_future(self._catalog.set_mark(_PREFIX + key, str(number)))
        except DpipError as error:
            log.warning("cannot store the edition of %s: %s", key, error.message)


# Writing: received data goes to disk, SHA-256 and CID in one pass. While one batch is written and
# hashed in threads (which releases the GIL), the next one is collected. The length and CRC-32 of
# each batch are stored in a second file: after a power failure they show which part is intact.
# Untrusted bytes, and all after them, get no checksums, so that no later download sends them on.


MAX_BUFFERED = 2**19
"""Bytes of a download that wait for the disk. A tool may start fifty downloads at once."""
READ_SIZE = 2**20
HASHED_AT_ONCE = 2**18
"""Bytes that take less time to write and hash than to pass to a thread, as most wheels do."""
_SUM = struct.Struct("<II")
"""The length and the CRC-32 of one batch."""


class PartState(enum.Enum):
    """What an earlier download left on disk."""

    NOTHING = "no data"
    INTACT = "all checksums match"
    DAMAGED = "damaged data was cut off"
    UNKNOWN = "data without checksums: only the whole file can be verified"


class PartWriter:
    """Appends to a partial file and hashes it. `advanced` gets the size of its trusted part."""

    def __init__(
        self, part: Path, advanced: Callable[[int], None], *, with_blake2b: bool = False
    ) -> None:
        self._path = part
        self._file = _open_part(part)
        self._checksums: BinaryIO | None = None
        """Opened when it is needed: most wheels arrive in one batch."""
        self.size: int | None = None
        """That of the complete file, if a trusted source has said it."""
        self._sha256 = hashlib.sha256()
        self._blake2b = new_blake2b() if with_blake2b else None
        self._content: FileHasher | None = FileHasher()
        self._advanced = advanced
        self._waiting: list[bytes] = []
        self._waiting_size = 0
        self._flush: asyncio.Task[None] | None = None
        """The task that writes `_waiting` to disk. It ends when nothing is waiting."""
        self._has_room = asyncio.Event()
        self._written = 0
        self._first_untrusted: int | None = None
        """The offset of the first untrusted byte."""
        self.received = 0
        """Bytes received, including those of earlier downloads; valid after a cancelled `write`."""
        self.part_state = PartState.NOTHING
        """Set by `resume`."""

    @property
    def has_untrusted(self) -> bool:
        """Whether the file has bytes of an untrusted source."""
        return self._first_untrusted is not None

    def leave_out_cid(self) -> None:
        """Compute no CID from now on."""
        self._content = None

    def leave_out_blake2b(self) -> None:
        """Compute no BLAKE2b from now on."""
        self._blake2b = None

    async def resume(self) -> None:
        """Verify and hash the data of an earlier download."""
        size = 0
        # The file is open for appending, so the position is its size. Most are new, and need no
        # thread.
        if self._file.tell() or _sums_of(self._path).exists():
            size = await asyncio.to_thread(self._check)
        for offset in range(0, size, READ_SIZE):
            data = read_at(self._file.fileno(), READ_SIZE, offset)
            await asyncio.to_thread(self._hash, data)
        self._advanced(size)
        self.received = self._written = size

    def _check(self) -> int:
        """Cut off damaged data; return the remaining size."""
        part, sums = self._file.fileno(), self._open_checksums().fileno()
        size = os.fstat(part).st_size
        checksums = read_at(sums, os.fstat(sums).st_size, 0)
        if not checksums:
            # The node was killed after `finish`, say, or while it wrote only untrusted bytes.
            self.part_state = PartState.UNKNOWN if size else PartState.NOTHING
            return size
        # Clients only get bytes whose checksum is written, so the rest can be cut off. That is no
        # damage, and neither is half a checksum at the end.
        batches = len(checksums) // _SUM.size
        intact_size = intact_batches = 0
        for length, checksum in _SUM.iter_unpack(checksums[: batches * _SUM.size]):
            data = read_at(part, length, intact_size)
            if len(data) != length or zlib.crc32(data) != checksum:
                break
            intact_size += length
            intact_batches += 1
        self.part_state = PartState.INTACT if intact_batches == batches else PartState.DAMAGED
        os.ftruncate(part, intact_size)
        os.ftruncate(sums, intact_batches * _SUM.size)
        return intact_size

    def _open_checksums(self) -> BinaryIO:
        self._checksums = self._checksums or _open_part(_sums_of(self._path))
        return self._checksums

    async def write(self, data: bytes, *, is_trusted: bool = True) -> None:
        """Add received data; waits only if too much is buffered.

        Raises DiskFull or HomeNotWritable, possibly for data of an earlier call.
        """
        if not is_trusted and self._first_untrusted is None:
            self._first_untrusted = self.received
        self._waiting.append(data)
        self._waiting_size += len(data)
        self.received += len(data)
        if self._flush is not None and self._flush.done():
            self._flush.result()  # raises if an earlier batch could not be written
            self._flush = None
        self._flush = self._flush or asyncio.create_task(self._write_waiting())
        if self._waiting_size >= MAX_BUFFERED:
            self._has_room.clear()
            await self._has_room.wait()

    async def sha256(self) -> str:
        """Write the buffered data; return the SHA-256 of the file so far, in hexadecimal."""
        if self._flush is not None:
            # The caller may be cancelled, but not the write.
            await asyncio.shield(self._flush)
        return self._sha256.hexdigest()

    @property
    def blake2b(self) -> str:
        """The BLAKE2b-256 of what `sha256` has covered, in hexadecimal; "" unless it is wanted."""
        return self._blake2b.hexdigest() if self._blake2b else ""

    async def finish(self) -> tuple[str, str | None]:
        """Complete the file; return the SHA-256 in hexadecimal, and the CID if it is wanted."""
        sha256 = await self.sha256()
        if self._content is None:
            cid = None
        elif self._written <= HASHED_AT_ONCE:
            cid = str(self._content.finish().cid)
        else:
            cid = str((await asyncio.to_thread(self._content.finish)).cid)
        self._file.close()
        if self._checksums is not None:
            self._checksums.close()
            _sums_of(self._path).unlink(missing_ok=True)
        return sha256, cid

    async def close(self) -> None:
        """Close the files. Of an unfinished download, the trusted part is kept."""
        if self._flush is not None:
            if not self._flush.done():
                await asyncio.wait([self._flush])
            # Retrieved, or asyncio would log it. The download has ended anyway.
            self._flush.exception()
        # `finish` has closed it, and the complete file must stay as it is.
        if self._file.closed:
            return
        with contextlib.suppress(OSError):
            with self._file, self._checksums or contextlib.nullcontext():
                if self._first_untrusted is not None:
                    self._file.truncate(self._trusted_part(self._written))
                is_empty = not self._file.seek(0, os.SEEK_END)
            if is_empty:
                delete_part(self._path)

    async def _write_waiting(self) -> None:
        try:
            while self._waiting:
                data = b"".join(self._waiting)
                self._waiting, self._waiting_size = [], 0
                self._has_room.set()
                if self._written + len(data) <= HASHED_AT_ONCE:
                    self._append_and_hash(data)
                else:
                    await asyncio.to_thread(self._append_and_hash, data)
                self._written += len(data)
                self._advanced(self._trusted_part(self._written))
        finally:
            # Also after an error, or `write` would wait for ever.
            self._has_room.set()

    def _trusted_part(self, size: int) -> int:
        """Return how many of the first `size` bytes come before the first untrusted one."""
        return size if self._first_untrusted is None else min(size, self._first_untrusted)

    def _hash(self, data: bytes) -> None:
        # Leaves are hashed in threads of their own: start them first.
        for hasher in (self._content, self._sha256, self._blake2b):
            if hasher is not None:
                hasher.update(data)

    def _append_and_hash(self, data: bytes) -> None:
        view = memoryview(data)
        # The untrusted bytes may begin before this batch, in it, or not at all.
        trusted_end = self._trusted_part(self._written + len(data))
        trusted = view[: max(0, trusted_end - self._written)]
        with disk_errors(self._path):
            # The file has no buffer, so one call may write only a part.
            while view:
                view = view[self._file.write(view) :]
            # A file that is complete with its first batch will not be resumed.
            if trusted and len(trusted) != self.size:
                self._open_checksums().write(_SUM.pack(len(trusted), zlib.crc32(trusted)))
        self._hash(data)


def _open_part(path: Path) -> BinaryIO:
    with disk_errors(path):
        return path.open("ab+", buffering=0)


def delete_part(part: Path) -> None:
    """Delete a partial file and its checksums, if they exist."""
    remove(part)
    remove(_sums_of(part))


def _sums_of(part: Path) -> Path:
    return part.with_suffix(".sums")


def download_id(record: FileRecord) -> str:
    """Return what identifies a download. Any index can claim any hash, so indexes share none."""
    if record.index_url == OWN_INDEX:
        return record.key
    claimant = record.index_url
    if record.index_url in BY_URL:
        # Likewise, any lock file can claim any hash for a URL.
        claimant += record.url
    return f"{record.key}-{hashlib.sha256(claimant.encode()).hexdigest()[:16]}"
