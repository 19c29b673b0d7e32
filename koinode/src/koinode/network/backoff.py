"""Exponential back-off: how long to wait before the next attempt."""

from __future__ import annotations

import math


def next_delay(delay: float, longest: float = math.inf) -> float:
    """Return the delay that follows `delay`: twice as long, up to `longest`. All are in seconds."""
    return min(2 * delay, longest)
