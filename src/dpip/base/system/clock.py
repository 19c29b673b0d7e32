"""The clock of a laptop, which sleeps, and whose time can be set."""

import time


def is_recent(moment: float, seconds: float) -> bool:
    """Return whether a time of `time.time` was less than some seconds ago, sleep included."""
    # The age is negative if the clock was set back, and then it says nothing.
    return 0 <= time.time() - moment < seconds


def clock_offset() -> float:
    """Return a number of seconds that grows while the machine sleeps."""
    # The monotonic clock stands still during that time.
    return time.time() - time.monotonic()
