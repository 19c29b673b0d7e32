"""Download files from peers, verified by their hash.

Up to three peers are asked for a file at a time, and must respond within a tenth of a second. A
file is fetched by recipe if most of its blocks are stored here already, else as a whole; the next
peer continues a partial download. No client gets data before the SHA-256 is verified. If a peer is
slow, upstream is used in parallel (`mirror/files/hedging.py`). A peer that fails is not asked for a
while.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
from asyncio import FIRST_COMPLETED
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from dpip.errors import DpipError
from dpip.mirror.files.hedging import OFFER_TIMEOUT, PeerDownload
from dpip.peers.downloads.scores import FAILURE_PENALTY, UNREACHABLE_PENALTY, PeerScores

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
    from pathlib import Path

    from dpip.mirror.catalog.file_records import FileRecord
    from dpip.mirror.files.hedging import PeerProgress, TransferMethod
    from dpip.peers.downloads.http_transfer import HttpTransfer
    from dpip.peers.downloads.scores import Savings

    Sign = Callable[[str], Mapping[str, str]]


log = logging.getLogger(__name__)
PEERS_AT_ONCE = 3
MAX_ASKED = 20
"""Peers that are asked at once which files of a project they have."""
SLOW_REPLY = 0.5
"""Seconds after which the next peers are asked as well."""


class PeerDirectory(Protocol):
    """Finds peers that may have a file."""

    def peers_for(self, record: FileRecord) -> Sequence[str]:
        """Return base URLs of peers, the most likely ones first."""
        ...


class PeerDownloader:
    """Downloads files from peers; a `PeerSource`.

    `transfers` are tried in order, then `http`. With `exhaustive` there is never another source, so
    all peers are asked and waited for. `clock` is monotonic, in seconds.
    """

    def __init__(
        self,
        directory: PeerDirectory,
        *,
        transfers: Sequence[Transfer],
        http: HttpTransfer,
        savings: Savings,
        clock: Callable[[], float],
        exhaustive: bool = False,
    ) -> None:
        self._directory = directory
        self._transfers = (*transfers, http)
        self._http = http
        self._savings = savings
        self._clock = clock
        self._exhaustive = exhaustive
        self._scores = PeerScores()

    @property
    def scores(self) -> PeerScores:
        """What each peer has sent, and which ones fail."""
        return self._scores

    async def aclose(self) -> None:
        """Stop new transfers and close all connections."""
        for transfer in self._transfers:
            transfer.close()
        await self._http.aclose()

    def record(
        self, download: PeerDownload | None, progress: PeerProgress, from_upstream: int
    ) -> None:
        """Count the traffic of a download; see `PeerSource`."""
        self._savings.record(download, progress.received, from_upstream)

    async def fetch(
        self, record: FileRecord, path: Path, progress: PeerProgress, *, exhaustive: bool = False
    ) -> PeerDownload | None:
        """Write the whole verified file to `path`; return None if no peer has it."""
        exhaustive = exhaustive or self._exhaustive
        attempt = Attempt(record, path, progress)
        urls = self._choose_peers(record, exhaustive)
        timeout = REPLY_TIMEOUT if exhaustive else OFFER_TIMEOUT
        try:
            async with contextlib.aclosing(self._offers(urls, record, timeout)) as offers:
                async for offer in offers:
                    progress.offered = True
                    method = await self._fetch_from(offer, attempt)
                    if method is not None:
                        self._scores.note(offer.url, size=path.stat().st_size)
                        return PeerDownload(path.stat().st_size, method)
        except OSError as error:
            # A local disk error: the download from upstream reports it.
            log.warning("cannot download %s from peers: %s", record.filename, error)
        known = self._directory.peers_for(record)
        progress.unreachable = bool(known) and not self._scores.available(known, self._clock())
        return None

    async def metadata(self, record: FileRecord) -> bytes | None:
        """Return a wheel's metadata file, verified by the hash on its page, or None.

        Asks three peers in parallel, with a short timeout.
        """
        if not record.metadata_sha256:
            return None
        urls = self._choose_peers(record, self._exhaustive)[:PEERS_AT_ONCE]
        requests = [asyncio.create_task(self._metadata(url, record)) for url in urls]
        try:
            max_wait = STALL_TIMEOUT if self._exhaustive else OFFER_TIMEOUT
            for answer in asyncio.as_completed(requests, timeout=max_wait):
                with contextlib.suppress(TimeoutError):
                    body = await answer
                    if body is not None:
                        return body
        finally:
            await _cancel(requests)
        return None

    async def stored_files(self, record: FileRecord) -> set[str]:
        """Return the SHA-256 hashes of files that peers have, those of the project of a file.

        They are claims of the peers, which decide only what a page lists during an outage.
        """
        urls = self._scores.available(self._directory.peers_for(record), self._clock())[:MAX_ASKED]
        requests = [asyncio.create_task(self._stored_files(url, record.project)) for url in urls]
        if requests:
            await asyncio.wait(requests, timeout=SLOW_REPLY)
        found = [task.result() for task in requests if task.done()]
        for url, task in zip(urls, requests, strict=True):
            if not task.done():
                self._penalize(url, UNREACHABLE_PENALTY, f"{url} does not answer")
        await _cancel(requests)
        return set().union(*found)

    async def _stored_files(self, url: str, project: str) -> set[str]:
        try:
            return await self._http.stored_files(url, project)
        except PeerFailed as error:
            self._penalize(url, UNREACHABLE_PENALTY, error.message)
            return set()

    async def _metadata(self, url: str, record: FileRecord) -> bytes | None:
        try:
            body = await self._http.metadata(url, record)
        except PeerFailed as error:
            self._penalize(url, UNREACHABLE_PENALTY, error.message)
            return None
        if body is None or hashlib.sha256(body).hexdigest() == record.metadata_sha256:
            return body
        self._penalize(
            url, FAILURE_PENALTY, f"{record.filename}.metadata from {url}: wrong SHA-256"
        )
        return None

    def _choose_peers(self, record: FileRecord, exhaustive: bool) -> list[str]:
        urls, now = self._directory.peers_for(record), self._clock()
        if exhaustive:
            return self._scores.ordered(urls, now)
        return self._scores.available(urls, now)[:PEERS_AT_ONCE]

    async def _offers(
        self, urls: Sequence[str], record: FileRecord, max_wait: float
    ) -> AsyncGenerator[Offer, None]:
        """Yield offers as they arrive, until `max_wait` seconds after the last request.

        Three peers are asked at a time, and the next three when these have responded or are slow.
        The late response of a slow peer still counts, because it may be the only one with the file.
        """
        clock = asyncio.get_running_loop().time
        requests: set[asyncio.Task[Offer | None]] = set()
        try:
            for first in range(0, len(urls), PEERS_AT_ONCE):
                batch = urls[first : first + PEERS_AT_ONCE]
                requests |= {asyncio.create_task(self._ask(url, record), name=url) for url in batch}
                is_last = first + PEERS_AT_ONCE >= len(urls)
                until = clock() + (max_wait if is_last else SLOW_REPLY)
                while requests:
                    done, requests = await asyncio.wait(
                        requests, timeout=max(0, until - clock()), return_when=FIRST_COMPLETED
                    )
                    if not done:
                        break
                    for offer in filter(None, (task.result() for task in done)):
                        yield offer
            if requests and max_wait > OFFER_TIMEOUT:
                names = ", ".join(task.get_name() for task in requests)
                log.info("%s: no response within %.0f s from %s", record.filename, max_wait, names)
        finally:
            await _cancel(requests)

    async def _ask(self, url: str, record: FileRecord) -> Offer | None:
        try:
            offer = await self._http.ask(url, record)
        except PeerFailed as error:
            self._penalize(url, UNREACHABLE_PENALTY, error.message)
            return None
        self._scores.note(url)
        return offer

    async def _fetch_from(self, offer: Offer, attempt: Attempt) -> TransferMethod | None:
        """Download the file from a peer; return the method that succeeded, or None."""
        try:
            for transfer in self._transfers:
                while await transfer.fetch(offer, attempt):
                    if await self._is_right(attempt):
                        return transfer.method
                    was_continued = attempt.continued
                    attempt.reset()
                    # The wrong bytes may come from the previous peer: try again from the start.
                    if not was_continued:
                        self._savings.count_invalid()
                        raise PeerFailed(f"{offer.url}: wrong SHA-256")
        except PeerFailed as error:
            self._penalize(
                offer.url, FAILURE_PENALTY, f"{attempt.record.filename} from {error.message}"
            )
        return None

    async def _is_right(self, attempt: Attempt) -> bool:
        return await asyncio.to_thread(_sha256, attempt.path) == attempt.record.sha256

    def _penalize(self, url: str, seconds: float, reason: str) -> None:
        log.info("%s", reason)
        self._scores.note(url, problem=reason)
        self._scores.penalize(url, self._clock(), seconds)


async def _cancel(tasks: Collection[asyncio.Task[Any]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _sha256(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


STALL_TIMEOUT = 2.0
"""Seconds without data after which a transfer fails."""
REPLY_TIMEOUT = 10.0
"""Seconds for a peer to respond if there is no other source of a file."""


class PeerFailed(DpipError):
    """A peer closed the connection, stalled, or sent invalid data."""

    slug = "neighbour-failed"
    side = "theirs"
    default_hint = "no action needed: the file is downloaded from another source"


def unsigned(_path: str) -> Mapping[str, str]:
    """Return no headers: requests for public files need no signature."""
    return {}


@dataclass(frozen=True, slots=True)
class Offer:
    """A peer that has a file, and its recipe if it offers one.

    `sign` returns the headers of a request for a path of this peer.
    """

    url: str
    recipe: str | None = None
    sign: Sign = unsigned


@dataclass(slots=True)
class Attempt:
    """A partial download from peers.

    `written` bytes at `path` are a prefix of the file, so the next peer can continue; `continued`
    means that one has. Nothing is verified before the file is complete.
    """

    record: FileRecord
    path: Path
    progress: PeerProgress
    written: int = 0
    continued: bool = False

    @property
    def size(self) -> int | None:
        """Size of the file in bytes, None if its page does not have it."""
        return self.record.size

    def reset(self) -> None:
        """Delete the partial file."""
        self.written, self.continued = 0, False
        self.progress.fraction = 0.0
        self.path.unlink(missing_ok=True)


class Transfer(Protocol):
    """A method to download a file from a peer."""

    method: TransferMethod

    async def fetch(self, offer: Offer, attempt: Attempt) -> bool:
        """Write the file; return False if this method is not available, or not worth it.

        The caller verifies the SHA-256. Raises PeerFailed if the peer should not be asked for a
        while.
        """
        ...

    def close(self) -> None:
        """Start nothing new; running transfers end by themselves."""
        ...
