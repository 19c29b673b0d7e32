"""Exponential back-off: how long to wait before the next attempt."""

_MAX_EXPONENT = 64
"""Failures may be counted for years, and a power beyond the range of a float raises an error."""


def backoff(failures: int, *, first: float, longest: float, factor: float = 2) -> float:
    """Return the seconds to wait after a number of consecutive failures.

    The delay is `first` seconds after one failure. Each further failure multiplies it by `factor`,
    up to `longest` seconds. With `first=1` and `longest=5`, the delays are 1, 2, 4, 5, 5 and so on.
    """
    return min(longest, first * factor ** min(failures - 1, _MAX_EXPONENT))
