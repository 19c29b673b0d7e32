"""Sizes, durations and counts as people read them. `quantities.py` parses the first two."""

import time
from collections.abc import Sequence


def format_size(count: float) -> str:
    """Return a number of bytes as in "3.1 GB"."""
    for unit in ("B", "kB", "MB", "GB"):
        if round(count, 1) < 999.5:
            return f"{round(count, 1):.3g} {unit}"
        count /= 1000
    return f"{count:,.1f} TB"


def format_duration(seconds: float) -> str:
    """Return a time as in "80 ms", "0.8 s", "12 s", "3 min 5 s" or "2 h 10 min"."""
    if seconds < 0.0995:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 9.95:
        return f"{seconds:.1f} s"
    minutes, rest = divmod(round(seconds), 60)
    if minutes < 60:
        return f"{minutes} min {rest} s" if minutes else f"{rest} s"
    return f"{minutes // 60} h {minutes % 60} min"


def format_days(seconds: float) -> str:
    """Return a long period as in "1 day" or "0.5 days"."""
    days = f"{seconds / 86400:.4g}"
    return f"{days} day{'' if days == '1' else 's'}"


def format_ago(moment: float) -> str:
    """Return a past time, in seconds since the epoch, as in "3 hours ago"."""
    seconds = time.time() - moment
    for length, unit in ((86400, "day"), (3600, "hour"), (60, "minute")):
        if seconds >= length:
            return f"{counted(int(seconds // length), unit)} ago"
    return "just now"


def counted(count: int, noun: str) -> str:
    """Return a number with its noun, as in "1,024 files"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def shortened(items: Sequence[str], limit: int = 10, *, hint: str = "") -> list[str]:
    """Return the first items, and then one such as "and 3 more", which ends with `hint`."""
    if len(items) <= limit:
        return list(items)
    return [*items[:limit], f"and {len(items) - limit} more {hint}".rstrip()]


def short_list(items: Sequence[str], limit: int = 10) -> str:
    """Return the first items as in "ant, bee and 3 more"."""
    parts = shortened(items, limit)
    return " ".join([", ".join(parts[:limit]), *parts[limit:]])
