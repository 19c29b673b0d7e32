"""Get one file from peers, while passing it on.

A peer that knows the content is in one of three stages: it has all of it (COMPLETE), gets it from
upstream (FETCHING), or gets it from another peer or still looks for one (FOLLOWING). For each file,
all nodes agree on an order, which is also a tree (`rules.py`). A node follows the nearest of its
ancestors that has or wants the file. If there is none, it asks all peers, and prefers them by
stage; of those that only follow, it takes one that comes before it in the order. If there is none
either, it is this node's turn to ask upstream, and the others follow it.

A node follows one peer at a time and appends its pieces to a `Sink`. From a peer that has a recipe
it tries a delta first (`deltas.py`). No claim of a peer is believed for long:

- If a peer dies, its followers choose again. The one that is now first leaves the rest to the next
  source, which continues from the byte at which it stands.
- If little arrives, the node goes to the start of the chain. If that is slow as well, it takes
  another peer that is further. Without one, `hedging.py` decides.
- A lie shows at the end, and the last peer may only have passed it on. So the node starts again,
  and now reads only from peers that claim to have verified the content. A peer that sends wrong
  bytes with this claim is excluded.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import tempfile
import time
from collections import Counter
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, cast

from dpip.cache.files.sources import BlobReader
from dpip.cache.files.traffic import MissReason
from dpip.features.peers.peer import PeerFailed
from dpip.features.peers.protocol import PeerHolding, Stage
from dpip.features.peers.transfer import deltas, hedging
from dpip.features.peers.transfer.rules import ancestors, choose_source, ranked_before
from dpip.home import disk_errors
from dpip.ipfs import CID
from dpip.ipfs.errors import IpfsError
from dpip.simple.repository import FileNotFound, UpstreamInvalid, UpstreamUnavailable
from dpip.store.catalog.file_records import BY_URL

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dpip.cache.files.sources import FileRequest, Sink
    from dpip.features.peers.network import PeerNetwork
    from dpip.features.peers.peer import Peer
    from dpip.features.peers.transfer.server import SharedContent

log = logging.getLogger(__name__)
MAX_SKIPPED = 6
"""Slow or lying peers after which a transfer gives up."""
MAX_CHOICES = 40
"""Times that one call of `Follower.read` chooses a peer, whatever the reasons."""
MAX_SWITCHES = 3
"""Skipped peers after which a slow one is no longer left just because another is further."""
MAX_STALLS = 2
"""Slow periods that are forgiven: to a chain of peers, or to a peer that sends almost nothing."""
MAX_BROKEN_OFFERS = 10
"""Offers that peers withdraw, or fail to serve, after which a transfer gives up."""
MAX_SAMPLE_DELAY = 10
"""Slow periods after which even the last node in the order takes a sample."""
SLOW_PENALTY = 30.0
LIE_PENALTY = 600.0
"""Seconds for which all transfers leave a peer out, as is SLOW_PENALTY."""
UNCHECKED_SIZE = 2**25
"""Bytes of a file of unknown size that are accepted before upstream is asked for the size."""
READ_SIZE = 2**20
_BEYOND_THE_END = 2**59
"""An offset at which a peer has no bytes, so that it only says how far it is."""
UPSTREAM_ERRORS = (FileNotFound, UpstreamInvalid, UpstreamUnavailable)


class _Verdict(Enum):
    """Why a transfer does not ask a peer again. As a last resort, it asks all but liars."""

    LOST = auto()
    """It offers the file from its catalog, but has lost it."""
    SLOW = auto()
    LIAR = auto()


class _Overflow(PeerFailed):
    """A peer has sent more than the file has, so what it sent before is wrong too."""


class _SizeLimit:
    """What is known of the size of a file. `most` is the most bytes that it can have."""

    def __init__(self, request: FileRequest) -> None:
        size = request.record.size
        self.most = min(size or request.max_size, request.max_size)
        self.exact = self.most if size else 0
        """The size, or 0 if it is unknown."""
        self._has_asked = False

    async def ask_if_due(self, sink: Sink) -> None:
        """Ask upstream for a size that the page lacks, or a peer could fill `max_file_size`."""
        if not self.exact and not self._has_asked and sink.position > UNCHECKED_SIZE:
            self._has_asked = True
            with contextlib.suppress(*UPSTREAM_ERRORS):
                if (sample := await sink.sample(0, 1)) and sample.size:
                    self.most = self.exact = min(self.most, sample.size)


class Follower(BlobReader):
    """All peers together, as one source of a download. `on_end` gets what `close` is told."""

    name = "peer"
    is_trusted = False

    def __init__(
        self,
        network: PeerNetwork,
        content: SharedContent,
        request: FileRequest,
        recipes: deltas.Recipes,
        on_end: Callable[[Follower, int], None],
    ) -> None:
        self.content = content
        self._network = network
        self._client = network.client
        self._table = network.table
        self._own_id = network.local.id
        self._recipes = recipes
        self._on_end = on_end
        self._size = _SizeLimit(request)
        self._is_for_stranger = request.is_for_stranger
        self._asks_only_chosen = request.is_for_stranger and request.record.index_url in BY_URL
        """A stranger can make up a URL. As a peer, it could then send a "file" of any size."""
        self._period = network.timeouts.peer_progress
        self._patience = network.timeouts.peer_rebuild
        self._sink: Sink
        self._is_last_resort = False
        self._skipped: dict[Peer, _Verdict] = {}
        self._senders: set[tuple[Peer, Stage]] = set()
        """Who has sent the bytes in the sink, and what each claimed at the time."""
        self._suspect: Peer | None = None
        """The peer that is to blame if the content is wrong, if that is certain."""
        self._deltas_tried: set[Peer] = set()
        self._written = 0
        """The bytes in the sink that are from peers."""
        self._stalls = 0
        self._broken_offers: Counter[Peer] = Counter()
        self._sample_rate: float | None = None
        """The rate of the next source, which is measured once at most."""
        self.source: PeerHolding | None = None
        """The peer that is followed, or was followed last."""
        self.received = 0
        """Bytes from peers over the network, including wrong ones."""
        self.delta_received: int | None = None
        """Bytes over the network for the delta, if the file was rebuilt from one."""
        self.mismatches = 0
        self.miss_reason = MissReason.ABSENT
        """Why the content has not come from peers, if it has not. The last cause counts."""

    @property
    def has_peers(self) -> bool:
        """Whether other nodes may be reading along."""
        return bool(self._table.known)

    async def close(self, used: int | None) -> None:
        """End the download. `used` bytes of the stored file are from peers."""
        self._on_end(self, used or 0)

    async def read(self, sink: Sink, *, last_resort: bool) -> bool:
        """Return True at the end of the content, False if this node has to ask the next source.

        As a last resort, peers that have failed before are asked too, but only for a whole copy.
        """
        if last_resort:
            # Upstream has failed, so it is worth greeting the unresponsive peers again.
            await self._network.wait_for_all()
        else:
            # A node that has just started for this install knows no peers yet.
            await self._network.wait_ready()
        self._sink, self._suspect, self._is_last_resort = sink, None, last_resort
        if not sink.position:
            # The caller may have dropped the bytes of an earlier call.
            self._forget_bytes()
        if last_resort:
            # Slow peers get another chance, liars do not.
            self._skipped = {
                peer: why for peer, why in self._skipped.items() if why is _Verdict.LIAR
            }
        elif self._table.is_cut_off:
            # Peers were found but none answers, as behind a firewall. So none will be asked.
            self.miss_reason = MissReason.UNREACHABLE
        self.content.stage = Stage.FOLLOWING
        use_tree = not last_resort
        try:
            for _ in range(MAX_CHOICES):
                if (source := await self._choose(use_tree=use_tree)) is None:
                    break
                self.source = source
                if await self._rebuild(source) or await self._follow(source):
                    self._suspect = source.peer if self._is_only_sender(source.peer) else None
                    return True
                # Without a peer that is left out, the tree has another ancestor in its place. One
                # that is still a candidate would only be chosen again, so then everybody is asked.
                is_left_out = source.peer not in self._candidates()
                use_tree = is_left_out and not last_resort
            return False
        finally:
            # Tells this node's own followers that it has a source now, and waits for no peer.
            self.content.stage = Stage.FETCHING

    def _is_only_sender(self, peer: Peer) -> bool:
        """Return whether all bytes are from one peer, which claimed to have verified them.

        Otherwise a wrong hash proves nothing against it: it may have passed on the lie of another,
        or have continued a wrong beginning.
        """
        has_other_bytes = self._written != self._sink.position
        return self._senders <= {(peer, Stage.COMPLETE)} and not has_other_bytes

    def reject(self) -> None:
        """Note that the content was wrong, and that the bytes from peers are dropped."""
        self.mismatches += 1
        if self._suspect is not None:
            self._skip(self._suspect, _Verdict.LIAR, "wrong hash")
        self._forget_bytes()

    def _forget_bytes(self) -> None:
        self._written, self.delta_received = 0, None
        self._senders.clear()

    def _candidates(self) -> list[Peer]:
        """Return the peers that may be asked; none if this transfer has given up on peers."""
        # A hostile machine can pose as many peers, so the limits are for all of them together.
        if max(len(self._skipped), self.mismatches) >= MAX_SKIPPED:
            return []
        if self._broken_offers.total() >= MAX_BROKEN_OFFERS:
            return []
        usable = self._table.usable(even_failed=self._is_last_resort)
        if self._asks_only_chosen:
            usable = self._network.only_chosen(usable)
        return [peer for peer in usable if peer not in self._skipped]

    def _peers_before(self) -> list[Peer]:
        """Return the candidates that come before this node in the order for the content."""
        return ranked_before(self.content.id.key, self._own_id, self._candidates())

    async def _choose(self, *, use_tree: bool) -> PeerHolding | None:
        """Return the peer to follow; None if it is this node's turn to ask upstream."""
        if use_tree:
            # The usual case when many nodes install at once: a request or two for each node.
            for peer in ancestors(self._peers_before()):
                if holding := await self._ask(peer):
                    return holding
        self.content.askers.clear()
        holdings = await self._ask_all(self._candidates())
        if self._is_last_resort:
            # Upstream has failed for this node, so it does not wait for others that depend on it.
            return next((one for one in holdings if one.stage is Stage.COMPLETE), None)
        # A peer may have said no, and begun to want the content a moment later. Then it has asked
        # us by now, or will see our decision. Without this, both nodes would ask upstream.
        late = [
            PeerHolding(peer, Stage.FOLLOWING, 0)
            for peer in self._candidates()
            if peer.id in self.content.askers
        ]
        return choose_source([*late, *holdings], self._peers_before())

    async def _ask_all(self, peers: Iterable[Peer]) -> list[PeerHolding]:
        """Return the answers of peers, up to the first one that has everything."""
        tasks = [asyncio.create_task(self._ask(peer)) for peer in peers]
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

    async def _ask(self, peer: Peer) -> PeerHolding | None:
        try:
            return await self._client.ask(peer, self.content.id)
        except PeerFailed as error:
            self._unreachable(peer, error)
            return None

    async def _rebuild(self, source: PeerHolding) -> bool:
        """Write the file from a delta; return False if there is none, or it is not worth it."""
        peer, recipes, size = source.peer, self._recipes, source.available
        if not source.recipe:
            # The peer keeps the file whole.
            return False
        if not deltas.MIN_SIZE < size <= self._size.most:
            # A small file is not worth the round trips, and one above the limit is a lie.
            return False
        if self._sink.position:
            # A delta yields the whole file, so it cannot continue one that has begun.
            return False
        if peer in self._deltas_tried:
            return False
        self._deltas_tried.add(peer)
        request = partial(self._client.blocks, peer, self.content.id)
        delta = deltas.Delta(recipes.blocks, size, request, recipes.has_public)
        try:
            recipe = CID.parse(source.recipe)
            if not await self._fetch_delta(source, delta, recipe):
                return False
        except (PeerFailed, IpfsError, OSError) as error:
            # The whole file may still work, and shows whose fault it is.
            log.info("no delta from %s: %s", peer.location.url, error)
            return False
        finally:
            self.received += delta.received
        # Not straight into the sink: if rebuilding fails, the whole file can still be requested.
        folder = self.content.path.parent
        with disk_errors(folder), tempfile.TemporaryFile(dir=folder) as file:
            target = cast("BinaryIO", file)
            if not await recipes.rebuild(recipe, size, target, patience=self._patience):
                return False
            file.seek(0)
            self._senders.add((peer, Stage.COMPLETE))
            self.delta_received = delta.received
            while data := await asyncio.to_thread(file.read, READ_SIZE):
                self._written += len(data)
                await self._sink.write(data)
        return True

    async def _fetch_delta(self, source: PeerHolding, delta: deltas.Delta, recipe: CID) -> bool:
        """Fetch the missing blocks; return False if that is too slow, or not worth it."""
        meter = hedging.RateMeter(self._period, time.monotonic())
        fetching = asyncio.create_task(delta.fetch(recipe))
        try:
            while not (await asyncio.wait([fetching], timeout=self._period))[0]:
                if await self._gives_up(source, meter, delta.progress):
                    return False
            return fetching.result()
        finally:
            fetching.cancel()
            await asyncio.gather(fetching, return_exceptions=True)

    async def _follow(self, source: PeerHolding) -> bool:
        """Read from a peer; return True at the end of the content, False to choose again."""
        peer = source.peer
        # Its delta was too slow.
        if peer in self._skipped:
            return False
        meter = hedging.RateMeter(self._period, time.monotonic(), max(0, self._progress(source)))
        is_before = peer in self._peers_before()
        while (holding := await self._read(source)) is not None:
            source = self.source = holding
            if source.stage is Stage.COMPLETE and self._sink.position >= source.available:
                return True
            if source.stage is Stage.FOLLOWING and not is_before:
                # The peer has lost its own source, and comes after this node in the order. It may
                # choose this node next, and then each would wait for the other.
                break
            if await self._gives_up(source, meter, self._progress(source)):
                return False
        # Once may be honest: its download has failed, say. But a peer that offers everything and
        # sends nothing would be chosen again and again.
        self._broken_offers[peer] += 1
        if self._broken_offers[peer] > 1:
            self._skip(peer, _Verdict.SLOW, "it does not send what it offers")
        return False

    def _awaits_verification(self, source: PeerHolding) -> bool:
        """Return whether to take no bytes from a peer until it has verified all of them.

        That is so after a wrong hash: only a peer that claims to have verified the content can be
        blamed for the next one.
        """
        return self.mismatches > 0 and source.stage is not Stage.COMPLETE

    def _progress(self, source: PeerHolding) -> int:
        """Return a number that grows by the bytes that arrive here, or at a peer we wait for."""
        # Nothing arrives here either while the peer is catching up with what this node has.
        if self._awaits_verification(source) or source.available < self._sink.position:
            # Only a claim, so it must not be able to grow for long.
            return min(source.available, self._size.exact or UNCHECKED_SIZE)
        return self._sink.position

    async def _read(self, source: PeerHolding) -> PeerHolding | None:
        """Request one piece; return how far the peer is, or None if it is no source any more."""
        await self._size.ask_if_due(self._sink)
        position = self._sink.position
        offset = _BEYOND_THE_END if self._awaits_verification(source) else position
        try:
            holding = await self._client.read(source.peer, self.content.id, offset, self._receive)
        except _Overflow:
            self._forget_bytes()
            await self._sink.discard()
            return None
        except PeerFailed as error:
            self._unreachable(source.peer, error)
            return None
        if holding is None and source.stage is Stage.COMPLETE:
            self._skipped.setdefault(source.peer, _Verdict.LOST)  # that needs no penalty
        if self._sink.position == position:
            # An honest peer waits before it sends nothing; another one must not keep us busy.
            await asyncio.sleep(0.01)
        return holding

    def _limit_for(self, peer: Peer) -> int:
        """Return the most bytes that the file may have if this peer sends it."""
        if self._size.exact or not self._is_for_stranger or self._network.only_chosen([peer]):
            return self._size.most
        # Upstream cannot tell the size, and the peer may be the stranger who wants the file.
        # Twice, so that there is time to ask upstream after the first part.
        return min(self._size.most, 2 * UNCHECKED_SIZE)

    async def _receive(self, source: PeerHolding, data: bytes) -> None:
        peer = source.peer
        self.received += len(data)
        if self._sink.position + len(data) > (limit := self._limit_for(peer)):
            self._skip(peer, _Verdict.LIAR, "too many bytes")
            raise _Overflow(f"more than {limit} bytes")
        if self._awaits_verification(source):
            # Accepting them would let a liar blame its own source again and again.
            self._skip(peer, _Verdict.LIAR, "unverified bytes")
            raise PeerFailed("unverified bytes were not requested")
        self._senders.add((peer, source.stage))
        self._written += len(data)
        await self._sink.write(data)

    async def _gives_up(self, source: PeerHolding, meter: hedging.RateMeter, progress: int) -> bool:
        """Return whether to choose again, because too little arrives from a peer."""
        if (rate := meter.low_rate(progress, self._size.exact, time.monotonic())) is None:
            return False
        # A peer that follows another may not be the cause: the next choice skips the chain.
        is_chain = source.stage is Stage.FOLLOWING and rate < hedging.MIN_RATE
        if is_chain:
            self._stalls += 1
            if self._stalls <= MAX_STALLS:
                return True
        elif not await self._is_too_slow(source, rate, meter.slow_periods):
            return False
        self.miss_reason = MissReason.SLOW
        self._skip(source.peer, _Verdict.SLOW, "too slow")
        return True

    async def _is_too_slow(self, source: PeerHolding, rate: float, periods: int) -> bool:
        """Return whether to leave a peer whose rate has been low for so many periods.

        Low means below 0.5 MB/s, or over a minute for the file. That alone is no reason: a peer
        that passes on a running download is as slow as upstream. So it is left for a peer that
        is further, or if a sample from upstream comes three times as fast (`hedging.py`).
        """
        # A peer with the whole file has no excuse for a trickle. Any other must just keep moving.
        useless_rate = hedging.USELESS_RATE if source.stage is Stage.COMPLETE else 0
        if periods >= MAX_STALLS and rate <= useless_rate:
            return True
        if rate >= hedging.MIN_RATE and self._sample_rate is not None:
            # It is low only for the size of the file, so other peers need not be asked.
            return hedging.is_too_slow(rate, self._sample_rate)

        others = await self._ask_all(set(self._candidates()) - {source.peer})
        best = choose_source(others, ())
        # If one peer after the other is slow, the cause is more likely this node's own network.
        may_switch = rate < hedging.MIN_RATE and len(self._skipped) < MAX_SWITCHES
        if may_switch and best is not None and best.available > self._progress(source):
            return True

        if rate <= 0:
            # Any sample would win against a pause. If it lasts, the first rule above applies.
            return False
        # One node after the other, so that upstream does not get a request from each.
        turn = len({one.peer for one in others}.intersection(self._peers_before()))
        if periods <= min(turn, MAX_SAMPLE_DELAY):
            return False
        if self._sample_rate is None:
            self._sample_rate = await self._measure_next_source()
        return hedging.is_too_slow(rate, self._sample_rate)

    async def _measure_next_source(self) -> float:
        """Return its rate in bytes per second; 0 if there is none."""
        started = time.monotonic()
        try:
            async with asyncio.timeout(2 * self._client.timeout):
                sample = await self._sink.sample(0, hedging.sample_size(self._size.exact))
        except UpstreamInvalid:
            # It does not support ranges, but it answers. So it is taken to be just fast enough.
            return hedging.MIN_RATE
        except (*UPSTREAM_ERRORS, TimeoutError):
            return 0.0
        return len(sample.data) / max(time.monotonic() - started, 1e-3) if sample else 0.0

    def _skip(self, peer: Peer, verdict: _Verdict, why: str) -> None:
        """Leave a peer out of this transfer, and of all others for a while."""
        if self._skipped.get(peer) is not _Verdict.LIAR:
            self._skipped[peer] = verdict
        self._table.exclude(peer, why, LIE_PENALTY if verdict is _Verdict.LIAR else SLOW_PENALTY)

    def _unreachable(self, peer: Peer, error: PeerFailed) -> None:
        # `_receive` raises the same error for a liar, which it has skipped, and which did answer.
        if peer not in self._skipped:
            self.miss_reason = MissReason.UNREACHABLE
            self._table.exclude(peer, error.message)
