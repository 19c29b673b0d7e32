"""Download a file from peers and, if they are slow, from upstream at the same time.

Peers write to a file of their own, which is verified before it is used. So clients that read
upstream's transfer never get unverified bytes from peers.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from dpip.mirror.files.hedging import PeerProgress, ProgressMonitor
from dpip.mirror.files.traffic import MissReason
from dpip.simple.repository import FileNotFound, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from dpip.mirror.catalog.file_records import FileRecord
    from dpip.mirror.files.hedging import PeerDownload
    from dpip.mirror.protocols import FileFetcher

POLL_INTERVAL = 0.05
"""Seconds between checks of the peers' progress."""
_numbers = itertools.count()


class PeerSource(Protocol):
    """Files and metadata from peers."""

    async def fetch(
        self, record: FileRecord, path: Path, progress: PeerProgress, *, exhaustive: bool = False
    ) -> PeerDownload | None:
        """Write the whole verified file to `path`; return None if no peer has it. Never raises.

        With `exhaustive`, all peers are asked, and waited for: there is no other source.
        """
        ...

    async def metadata(self, record: FileRecord) -> bytes | None:
        """Return a wheel's metadata file, verified by the hash on its page. Never raises."""
        ...

    def record(
        self, download: PeerDownload | None, progress: PeerProgress, from_upstream: int
    ) -> None:
        """Count the traffic of a download; `download` is None if the file came from upstream.

        `from_upstream` is the number of bytes that upstream sent in the meantime.
        """
        ...


@dataclass(frozen=True, slots=True)
class FleetResult:
    """The verified file at `path`, if any, and why not all of it came from peers."""

    reason: MissReason = MissReason.ABSENT
    path: Path | None = None
    from_peers: int = 0


class FleetSource(Protocol):
    """Nodes that agree on which of them downloads a file from upstream."""

    async def fetch(
        self, record: FileRecord, upstream: FileFetcher | None, part: Path
    ) -> FleetResult:
        """Get a file. Without a path in the result, peers expect it to arrive at `part`."""
        ...

    async def metadata(
        self, record: FileRecord, download: Callable[[], Awaitable[bytes | None]]
    ) -> bytes | None:
        """Return a wheel's metadata file from a member, or call `download` for all of them."""
        ...

    def release(self, key: str) -> None:
        """Delete the result of `fetch`, after the file was stored or its download failed."""
        ...


class PeerRace:
    """The peers' side of the race for one file; temporary files go to `folder`."""

    def __init__(
        self,
        peers: PeerSource,
        record: FileRecord,
        folder: Path,
        *,
        rate: float | None = None,
        exhaustive: bool = False,
    ) -> None:
        # The store's check deletes leftover files with this prefix.
        name = f"making-near-{os.getpid()}-{next(_numbers)}"
        self.path = folder / name
        self.progress = PeerProgress()
        self._peers = peers
        self._record = record
        self._rate = rate
        self._recorded = False
        self.task = self._begin(exhaustive=exhaustive)

    def _begin(self, *, exhaustive: bool) -> asyncio.Task[PeerDownload | None]:
        obtaining = self._peers.fetch(self._record, self.path, self.progress, exhaustive=exhaustive)
        return asyncio.create_task(obtaining, name=f"near {self._record.filename}")

    async def wait_while_fast(self) -> bool:
        """Wait for the peers while they are fast enough; return whether they have the file."""
        clock = asyncio.get_running_loop().time
        pace = ProgressMonitor(self._record.size, self._rate, clock())
        while not self.task.done() and not pace.is_slow(self.progress, clock()):
            await asyncio.wait({self.task}, timeout=POLL_INTERVAL)
        return self.task.done() and self.task.result() is not None

    @property
    def miss_reason(self) -> MissReason:
        """Why the file did not come from the peers."""
        if self.progress.offered:
            return MissReason.SLOW
        return MissReason.UNREACHABLE if self.progress.unreachable else MissReason.ABSENT

    async def wait_finished(self) -> bool:
        """Wait for the peers; return whether they have the file."""
        return await asyncio.shield(self.task) is not None

    async def beats(self, download: asyncio.Task[None]) -> bool:
        """Return True if a peer finished before `download`, which is then cancelled.

        If the download fails, the peers are asked again and waited for. Raises the error of the
        download if they do not have the file either.
        """
        try:
            await asyncio.wait({download, self.task}, return_when=asyncio.FIRST_COMPLETED)
            if not download.done() and self.task.result() is None:
                await asyncio.wait({download})
            if not download.done():
                return True
            passing = isinstance(download.exception(), (UpstreamUnavailable, FileNotFound))
            if passing and await self.retry_all():
                return True
            await download
        finally:
            download.cancel()
            await asyncio.gather(download, return_exceptions=True)
        return False

    async def retry_all(self) -> bool:
        """Wait for the peers, and ask all of them again if they did not have the file."""
        if await asyncio.shield(self.task) is not None:
            return True
        self.task = self._begin(exhaustive=True)
        return await asyncio.shield(self.task) is not None

    def record(self, from_upstream: int, *, is_used: bool) -> None:
        """Count the traffic of the peers; only the first call counts."""
        if not self._recorded:
            self._recorded = True
            gift = self.task.result() if is_used else None
            self._peers.record(gift, self.progress, from_upstream)

    async def close(self) -> None:
        """Cancel the download from peers and delete its temporary file."""
        self.progress.cancelled = True
        self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.gather(self.task, return_exceptions=True)
        self.path.unlink(missing_ok=True)
