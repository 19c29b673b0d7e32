"""The one rule for when a source is too slow. Pure.

A fixed rate cannot decide it: peers that pass on a running download are as slow as upstream,
and must not be left for it. So a source below a floor is only under suspicion. The hedge is a small
sample from the next source, requested while the first keeps its place. The download moves, at the
byte at which it stands, only if the sample was several times faster.

Rates are bytes per second, times are monotonic seconds.
"""

from __future__ import annotations

from dataclasses import dataclass

MIN_RATE = 2**19
"""Rate below which a source is compared with others."""
LONG_TRANSFER = 60.0
"""Seconds for a whole file above which a faster source is compared too."""
USELESS_RATE = 2**13
"""Rate at which a source with the whole file is given up, even if there is no other."""
SLOWER = 3
"""How many times slower than the next one a source may be."""
MIN_SAMPLE = 2**17
MAX_SAMPLE = 2**22
SAMPLE_SHARE = 500
"""A sample is the size of the file divided by this: a larger one depends less on latency."""


@dataclass(slots=True)
class RateMeter:
    """Measures a transfer over periods of `period` seconds, from `mark` bytes at `since`."""

    period: float
    since: float
    mark: int = 0
    slow_periods: int = 0

    def low_rate(self, progress: int, size: int, now: float) -> float | None:
        """Return the rate of a period that has just ended, if it is low; else None.

        `progress` is the bytes so far, `size` those of the file, or 0 if that is unknown.
        """
        if (elapsed := now - self.since) < self.period:
            return None
        rate = (progress - self.mark) / elapsed
        self.since, self.mark = now, max(self.mark, progress)
        if rate >= max(MIN_RATE, size / LONG_TRANSFER):
            return None
        self.slow_periods += 1
        return rate


def sample_size(size: int) -> int:
    """Return the bytes to request from the next source, for a file of `size` bytes."""
    return min(max(MIN_SAMPLE, size // SAMPLE_SHARE), MAX_SAMPLE)


def is_too_slow(rate: float, sample_rate: float) -> bool:
    """Return whether a source with a low rate is left for the one that sent the sample."""
    return rate * SLOWER < sample_rate
