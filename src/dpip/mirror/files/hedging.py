"""Hedged requests: when to ask upstream in addition to peers. Pure.

Downloads from peers cost upstream nothing, so peers are asked first. Upstream is asked as well if
no peer offers the file within OFFER_TIMEOUT, if no bytes arrive for a while, or if the rest of the
file would take longer than a download from upstream. Both then continue, and the first file with
the right hash is used.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

OFFER_TIMEOUT = 0.1
"""Seconds for peers to offer a file."""
STALL_TIME = 0.5
"""Seconds without data after which a peer counts as slow."""
MIN_RATE_TIME = 0.3
"""Seconds of a transfer before its rate is used."""
UPSTREAM_LATENCY = 0.5
"""Expected seconds until upstream sends the first byte."""
DEFAULT_RATE = 2**20
"""Bytes per second that are expected of upstream before the first measurement."""
MIN_RATE_BYTES = 2**18
"""Size in bytes from which on a transfer is used to measure upstream's rate."""
RATE_WEIGHT = 0.3
"""Weight of the latest transfer in the moving average of upstream's rate."""

TransferMethod = Literal["recipe", "whole"]


@dataclass(slots=True)
class PeerProgress:
    """Progress of a download from peers. Written by the downloading thread.

    `received` counts bytes over the network, including wrong ones; `fraction` is the part of the
    file that is done, 0 to 1. Set `cancelled` to stop the download.
    """

    offered: bool = False
    received: int = 0
    fraction: float = 0.0
    cancelled: bool = False
    unreachable: bool = False
    """Whether none of the known peers could be asked."""


@dataclass(frozen=True, slots=True)
class PeerDownload:
    """A finished download of `size` bytes from peers."""

    size: int
    method: TransferMethod


@dataclass(slots=True)
class ProgressMonitor:
    """Monitors a transfer since `started`; `rate` is upstream's, in bytes per second."""

    size: int | None
    rate: float | None
    started: float
    _offered_at: float | None = None
    _last: tuple[int, float] = (0, 0.0)
    _moved_at: float = 0.0

    def is_slow(self, progress: PeerProgress, now: float) -> bool:
        """Return whether upstream should be asked as well."""
        if not progress.offered:
            return now - self.started >= OFFER_TIMEOUT
        if self._offered_at is None:
            self._offered_at = self._moved_at = now
        if (progress.received, progress.fraction) != self._last:
            self._last, self._moved_at = (progress.received, progress.fraction), now
        if now - self._moved_at >= STALL_TIME:
            return True
        return self._time_left(progress.fraction, now - self._offered_at) > self._upstream_time()

    def _time_left(self, share: float, elapsed: float) -> float:
        if elapsed < MIN_RATE_TIME or share <= 0:
            return 0.0
        return elapsed / share * (1 - share)

    def _upstream_time(self) -> float:
        if self.size is None:
            return float("inf")
        return UPSTREAM_LATENCY + self.size / (self.rate or DEFAULT_RATE)


def update_rate(rate: float | None, size: int, seconds: float) -> float | None:
    """Return upstream's rate after a transfer of `size` bytes; small ones are ignored."""
    if size < MIN_RATE_BYTES or seconds <= 0:
        return rate
    return size / seconds if rate is None else rate + RATE_WEIGHT * (size / seconds - rate)
