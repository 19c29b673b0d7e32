"""Get one file or page from the fleet, while passing it on.

A node follows one peer at a time (`rules.py`) and appends its pieces to a temporary file. No claim
of a peer is believed for long:

- If a peer dies, its followers choose again. The one that is now first continues at upstream from
  the byte at which it stands.
- If little arrives, the node goes to the start of the chain. If that is slow as well, it takes
  another peer that is further. Without one, a sample from upstream shows whether it is faster.
- If the file's CID is known, only verified leaves are written and passed on. A lie costs one leaf.
- Otherwise a lie shows at the end, and the last peer may only have passed it on. So the node starts
  again, and now reads only from peers that claim to have verified the content. A peer that sends
  wrong bytes with this claim is excluded.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.home import disk_errors
from dpip.ipfs.errors import IpfsError
from dpip.mirror.files.traffic import MissReason
from dpip.peers.downloads.peer_downloads import PeerFailed
from dpip.peers.fleet.rules import PeerHolding, Stage, ancestors, choose_source, ranked_before
from dpip.peers.fleet.verification import LeafVerifier
from dpip.simple.repository import FileNotFound, UpstreamInvalid, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable
    from pathlib import Path

    from dpip.ipfs.unixfs.files import Extent
    from dpip.mirror.protocols import FileFetcher
    from dpip.peers.fleet.client import FleetClient
    from dpip.peers.fleet.members import Membership
    from dpip.peers.fleet.server import SharedContent

MIN_RATE = 2**19
"""Bytes per second below which a peer is compared with upstream."""
LONG_TRANSFER = 60.0
"""Seconds for a whole file above which a faster peer is compared with upstream too."""
USELESS_RATE = 2**13
"""Bytes per second at which a peer with the whole file is given up, even without an upstream."""
PERIOD = 2.0
"""Time over which the rate of a peer is measured, as a multiple of the time for a response."""
MIN_SAMPLE = 2**17
MAX_SAMPLE = 2**22
SAMPLE_SHARE = 500
"""A sample is the size of the file divided by this: a larger one depends less on latency."""
SLOWER = 3
"""How many times slower than upstream a peer may be."""
MAX_SKIPPED = 6
"""Slow or lying peers after which a transfer gives up."""
MAX_CHOICES = 40
MAX_SWITCHES = 3
MAX_STALLS = 2
MAX_BROKEN_OFFERS = 10
"""Offers that peers withdraw, or fail to serve, after which a transfer gives up."""
MAX_SAMPLE_DELAY = 10
"""Slow periods after which even the last node in the order takes a sample."""
SLOW_PENALTY = 30.0
LIE_PENALTY = 600.0
UNCHECKED_SIZE = 2**25
"""Bytes of a file of unknown size that are accepted before upstream is asked for the size."""
_END = 2**59
UPSTREAM_ERRORS = (FileNotFound, UpstreamInvalid, UpstreamUnavailable)


@dataclass(slots=True)
class Wanted:
    """Content of at most `limit` bytes.

    A file is at `url` of `upstream`, unless the node is offline. A document has a `timeout`.
    """

    is_right: Callable[[Path], bool]
    limit: int
    is_size_known: bool = False
    upstream: FileFetcher | None = None
    url: str = ""
    leaves: Callable[[], Awaitable[list[Extent]]] | None = None
    timeout: float | None = None


class FleetTransfer:
    """One transfer into `content.path`."""

    def __init__(
        self, client: FleetClient, members: Membership, content: SharedContent, wanted: Wanted
    ) -> None:
        self._client = client
        self._members = members
        self._content = content
        self._wanted = wanted
        self._period = PERIOD * client.timeout
        self._skipped: set[str] = set()
        self._senders: set[tuple[str, Stage]] = set()
        self._written = 0
        self._leaves: list[Extent] | None = None
        self._verifier: LeafVerifier | None = None
        self._stalls = 0
        self._broken_offers: Counter[str] = Counter()
        self._source: PeerHolding | None = None
        self._upstream_rate: float | None = None
        self.received = 0
        """Bytes from peers, including wrong ones."""
        self.from_peers = 0
        """Bytes of the content that came from peers."""
        self.mismatches = 0
        self.reason = MissReason.UNREACHABLE if members.is_cut_off else MissReason.ABSENT

    async def run(self) -> bool:
        """Return True once the content is verified, False if the caller has to ask upstream."""
        try:
            async with asyncio.timeout(self._wanted.timeout):
                if await self._try_sources():
                    return True
        except TimeoutError:
            if (last := self._source) is not None:
                # A peer that is still waiting for the document may have a slow upstream.
                penalty = SLOW_PENALTY if last.stage is Stage.COMPLETE else 0
                self._skip(last.url, penalty, "too slow")
        self._discard()
        self._content.stage = Stage.FETCHING
        return False

    async def _try_sources(self) -> bool:
        use_tree = True
        for _ in range(MAX_CHOICES):
            source = self._source = await self._choose(use_tree=use_tree)
            if source is None and not self._written:
                break
            if source is None:
                if not await self._take_over():
                    break
            elif not await self._follow(source):
                use_tree = source.url not in self._candidates()
                continue
            if self._written and await asyncio.to_thread(self._wanted.is_right, self._content.path):
                self._content.stage = Stage.COMPLETE
                if source is not None and self._wanted.url:
                    self._members.scores.note(source.url, size=self.from_peers)
                return True
            self._reject(source)
        return False

    def _candidates(self) -> dict[str, str]:
        if max(len(self._skipped), self.mismatches) >= MAX_SKIPPED:
            return {}
        if self._broken_offers.total() >= MAX_BROKEN_OFFERS:
            return {}
        return {url: id_ for url, id_ in self._members.usable().items() if url not in self._skipped}

    def _before(self) -> list[str]:
        return ranked_before(self._content.key, self._members.id, self._candidates())

    async def _choose(self, *, use_tree: bool) -> PeerHolding | None:
        for url in ancestors(self._before()) if use_tree else ():
            if holding := await self._ask(url):
                return holding
        self._content.askers.clear()
        holdings = await self._ask_all(self._candidates())
        # A node that began after it had answered has asked us by now, or will see our decision.
        late = [
            PeerHolding(url, Stage.FOLLOWING, 0)
            for url, node_id in self._candidates().items()
            if node_id in self._content.askers
        ]
        return choose_source([*late, *holdings], self._before())

    async def _ask_all(self, urls: Iterable[str]) -> list[PeerHolding]:
        """Return the answers of peers, up to the first one that has everything."""
        tasks = [asyncio.create_task(self._ask(url)) for url in urls]
        holdings = []
        try:
            for answer in asyncio.as_completed(tasks):
                if holding := await answer:
                    holdings.append(holding)
                    if holding.stage is Stage.COMPLETE:
                        break
        finally:
            for task in tasks:
                task.cancel()
        return holdings

    async def _ask(self, url: str) -> PeerHolding | None:
        try:
            return await self._client.ask(url, self._content.key, self._members.id)
        except PeerFailed as error:
            self._unreachable(url, error)
            return None

    async def _follow(self, source: PeerHolding) -> bool:
        """Read from a peer; return True at the end of the content, False to choose again."""
        await self._expect_leaves()
        since, mark, slow_periods = time.monotonic(), max(0, self._progress(source)), 0
        is_before = source.url in self._before()
        while (holding := await self._read(source)) is not None:
            source = holding
            if source.stage is Stage.COMPLETE and self._position >= source.available:
                return True
            if source.stage is Stage.FOLLOWING and not is_before:
                break
            if (elapsed := time.monotonic() - since) < self._period:
                continue
            rate = (self._progress(source) - mark) / elapsed
            if rate < max(MIN_RATE, self._size / LONG_TRANSFER):
                slow_periods += 1
                if await self._is_too_slow(source, rate, slow_periods):
                    self.reason = MissReason.SLOW
                    self._skip(source.url, SLOW_PENALTY, "too slow")
                    return False
                if rate < MIN_RATE and source.stage is Stage.FOLLOWING:
                    return False
            since, mark = time.monotonic(), max(mark, self._progress(source))
        self._broken_offers[source.url] += 1
        if self._broken_offers[source.url] > 1:
            self._skip(source.url, SLOW_PENALTY, "it does not send what it offers")
        return False

    async def _expect_leaves(self) -> None:
        if self._leaves is None and self._wanted.leaves is not None:
            self._leaves = []
            with contextlib.suppress(*UPSTREAM_ERRORS, TimeoutError):
                async with asyncio.timeout(self._client.timeout):
                    self._leaves = await self._wanted.leaves()
        self._verifier = LeafVerifier(self._leaves, self._written) if self._leaves else None

    @property
    def _position(self) -> int:
        """Bytes that have arrived, including those of an incomplete leaf."""
        return self._written + (len(self._verifier.pending) if self._verifier else 0)

    @property
    def _size(self) -> int:
        return self._wanted.limit if self._wanted.is_size_known else 0

    def _only_waits(self, source: PeerHolding) -> bool:
        return self.mismatches > 0 and source.stage is not Stage.COMPLETE

    def _progress(self, source: PeerHolding) -> int:
        """Return a number that grows by the bytes that arrive here, or at a peer we wait for."""
        if self._only_waits(source) or source.available < self._position:
            # Only a claim, so it must not be able to grow for long.
            return min(source.available, self._size or UNCHECKED_SIZE)
        return self._position

    async def _read(self, source: PeerHolding) -> PeerHolding | None:
        await self._find_size()
        position = self._position
        offset = _END if self._only_waits(source) else position
        try:
            holding = await self._client.read(source.url, self._content.key, offset, self._receive)
        except PeerFailed as error:
            self._unreachable(source.url, error)
            return None
        if holding is None and source.stage is Stage.COMPLETE:
            self._skipped.add(source.url)
        if self._position == position:
            # An honest peer waits before it sends nothing; another one must not keep us busy.
            await asyncio.sleep(0.01)
        return holding

    async def _find_size(self) -> None:
        wanted = self._wanted
        if wanted.upstream and not wanted.is_size_known and self._written > UNCHECKED_SIZE:
            wanted.is_size_known = True
            with contextlib.suppress(*UPSTREAM_ERRORS):
                size = (await wanted.upstream.read_range(wanted.url, 0, 1)).size
                wanted.limit = min(wanted.limit, size or wanted.limit)

    def _receive(self, source: PeerHolding, data: bytes) -> None:
        self.received += len(data)
        if self._written + len(data) > self._wanted.limit:
            self._discard()
            self._skip(source.url, LIE_PENALTY, "too many bytes")
            raise PeerFailed(f"{source.url}: more than {self._wanted.limit} bytes")
        if self._only_waits(source):
            # Accepting them would let a liar blame its own source again and again.
            self._skip(source.url, LIE_PENALTY, "unverified bytes")
            raise PeerFailed(f"{source.url}: unverified bytes were not requested")
        self._senders.add((source.url, source.stage))
        try:
            for piece in self._verifier.feed(data) if self._verifier else [data]:
                self.from_peers += len(piece)
                self._append(piece)
        except IpfsError as error:
            # A peer that does not know the CID cannot verify what it passes on.
            self._skip(
                source.url, LIE_PENALTY if source.stage is Stage.COMPLETE else 0, "wrong hash"
            )
            raise PeerFailed(f"{source.url}: {error}") from None

    def _append(self, data: bytes) -> None:
        with disk_errors(self._content.path), self._content.path.open("ab") as file:
            file.write(data)
        self._written += len(data)

    async def _is_too_slow(self, source: PeerHolding, rate: float, periods: int) -> bool:
        if source.stage is Stage.FOLLOWING and rate < MIN_RATE:
            self._stalls += 1
            return self._stalls > MAX_STALLS
        if periods >= MAX_STALLS and rate <= (
            USELESS_RATE if source.stage is Stage.COMPLETE else 0
        ):
            return True
        if rate >= MIN_RATE and self._upstream_rate is not None:
            return rate * SLOWER < self._upstream_rate
        others = await self._ask_all(self._candidates().keys() - {source.url})
        best = choose_source(others, ())
        # If one peer after the other is slow, the cause is more likely this node's own network.
        may_switch = rate < MIN_RATE and len(self._skipped) < MAX_SWITCHES
        if may_switch and best is not None and best.available > self._progress(source):
            return True
        # One node after the other, so that upstream does not get a request from each.
        turn = len({one.url for one in others}.intersection(self._before()))
        if self._wanted.upstream is None or rate <= 0 or periods <= min(turn, MAX_SAMPLE_DELAY):
            return False
        if self._upstream_rate is None:
            self._upstream_rate = await self._sample(self._wanted.upstream)
        return rate * SLOWER < self._upstream_rate

    async def _sample(self, upstream: FileFetcher) -> float:
        """Return upstream's rate in bytes per second."""
        length = min(max(MIN_SAMPLE, self._size // SAMPLE_SHARE), MAX_SAMPLE)
        started = time.monotonic()
        try:
            async with asyncio.timeout(2 * self._client.timeout):
                sample = await upstream.read_range(self._wanted.url, 0, length)
        except UpstreamInvalid:
            # It does not support ranges.
            return MIN_RATE
        except (*UPSTREAM_ERRORS, TimeoutError):
            return 0.0
        return len(sample.data) / max(time.monotonic() - started, 1e-3)

    async def _take_over(self) -> bool:
        """Get the rest from upstream; return whether that worked."""
        wanted = self._wanted
        if wanted.upstream is None:
            return False
        self._content.stage = Stage.FETCHING
        with contextlib.suppress(*UPSTREAM_ERRORS):
            async with wanted.upstream.open_file(wanted.url, offset=self._written) as stream:
                if stream.offset != self._written:
                    self._discard()
                async for data in stream.chunks:
                    if self._written + len(data) > wanted.limit:
                        return False
                    self._append(data)
            return True
        return False

    def _reject(self, source: PeerHolding | None) -> None:
        self.mismatches += 1
        self._content.stage = Stage.FOLLOWING
        if source is not None and self._senders <= {(source.url, Stage.COMPLETE)}:
            self._skip(source.url, LIE_PENALTY, "wrong hash")
        self._discard()

    def _discard(self) -> None:
        self._content.path.unlink(missing_ok=True)
        self._written = self.from_peers = 0
        self._senders.clear()

    def _skip(self, url: str, seconds: float, why: str) -> None:
        self._skipped.add(url)
        self._members.exclude(url, why, seconds)

    def _unreachable(self, url: str, error: PeerFailed) -> None:
        if url not in self._skipped:
            self.reason = MissReason.UNREACHABLE
            self._members.exclude(url, error.message)
