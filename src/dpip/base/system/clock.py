"""The clock of a laptop, which sleeps, and whose time can be set."""

import time

SHORTEST_SLEEP = 1.0
"""Seconds by which the clock has to jump to show a sleep."""


def is_recent(moment: float, seconds: float) -> bool:
    """Return whether a time of `time.time` was less than some seconds ago, sleep included."""
    # The age is negative if the clock was set back, and then it says nothing.
    return 0 <= time.time() - moment < seconds


def clock_offset() -> float:
    """Return a number of seconds that grows while the machine sleeps."""
    # The monotonic clock stands still during that time.
    return time.time() - time.monotonic()


_last_wake = 0, clock_offset()
"""Its number, and the offset since then."""


def count_wakes() -> int:
    """Return how often this process has found that the machine has slept, or its clock was set."""
    global _last_wake  # noqa: PLW0603 - a fact about the whole process
    (wakes, known), offset = _last_wake, clock_offset()
    if abs(offset - known) > SHORTEST_SLEEP:
        _last_wake = wakes + 1, offset
    return _last_wake[0]
