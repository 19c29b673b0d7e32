"""Sizes, durations and counts as people write and read them.

Sizes and durations have one syntax in settings, options and the files of projects and mirrors: a
number and a unit.
"""

import difflib
import re
import time
from collections.abc import Sequence

from dpip.base.errors import UsageError

OFF = frozenset({"0", "false", "no", "off"})
"""The ways to turn a setting off. As a duration, each is zero."""
_BYTES = {"": 1, "b": 1, "byte": 1, "bytes": 1} | {
    prefix + suffix: base**power
    for power, prefix in enumerate("kmgt", 1)
    for suffix, base in (("", 1024), ("ib", 1024), ("b", 1000))
}
_SECONDS = {
    unit: seconds
    for units, seconds in (
        ("ms", 0.001),
        ("s sec secs second seconds", 1),
        ("m min mins minute minutes", 60),
        ("h hr hrs hour hours", 3600),
        ("d day days", 86400),
        ("w wk wks week weeks", 7 * 86400),
    )
    for unit in units.split()
}
_AMOUNT = r"(\d{1,18}(?:\.\d+)?) *([a-z]*)"


def parse_size(text: str) -> int:
    """Return the bytes of `10GB`, `500 MB`, `1.5 GiB` or `4096`. Raises UsageError.

    As in GNU programs, kB, MB, GB and TB are powers of 1000; KiB and K, MiB and M, … of 1024.
    """
    match = re.fullmatch(_AMOUNT, text.strip().lower())
    if match is None or match[2] not in _BYTES or ("." in match[1] and not match[2]):
        hint = "use a size such as 500MB or 10GB"
        if match and match[2].startswith(tuple("kmgt")):
            hint = f"did you mean {match[1]}{match[2][0].upper()}B?"
        raise UsageError(f"invalid size: {text!r}", hint=hint)
    number, scale = match[1], int(_BYTES[match[2]])
    return int(number) * scale if number.isdigit() else round(float(number) * scale)


def parse_duration(text: str) -> float:
    """Return the seconds of `7 days`, `1d 12h` or `P7D`; 0 for "" and "0". Raises UsageError.

    A number needs its unit: a cooldown of `7` is hardly meant to be one of seven seconds.
    """
    plain = text.strip().lower()
    if plain in {"", *OFF}:
        return 0.0
    if months := re.fullmatch(r"(\d{1,4}) *M", text.strip()):
        # It means months to systemd, and a cooldown of minutes would protect nobody.
        hint = f"write {months[1]}min for minutes, or {30 * int(months[1])}d for months"
        raise UsageError(f"invalid duration: {text!r}", hint=hint)
    # In ISO 8601, an M before the T means months.
    if match := re.fullmatch(r"p([\dwd]*)(?:t(\w+))?", plain):
        plain = match[1] + (match[2] or "")
    parts = re.findall(_AMOUNT, plain)
    if not parts or re.sub(_AMOUNT, "", plain).strip():
        raise UsageError(f"invalid duration: {text!r}", hint=_DURATION_HINT)
    for number, unit in parts:
        if unit not in _SECONDS:
            raise UsageError(f"invalid duration: {text!r}", hint=_unit_hint(number, unit))
    return sum(float(number) * _SECONDS[unit] for number, unit in parts)


_DURATION_HINT = "use a duration such as 30s, 12h or '7 days'"


def _unit_hint(number: str, unit: str) -> str:
    if not unit:
        return f"add a unit, as in {number}h or '{number} days'"
    units = ("seconds", "minutes", "hours", "days", "weeks")
    similar = difflib.get_close_matches(unit, units, n=1, cutoff=0.7)
    return f"did you mean '{number} {similar[0]}'?" if similar else _DURATION_HINT


def format_size(count: float) -> str:
    """Return a number of bytes as in "3.1 GB"."""
    for unit in ("B", "kB", "MB", "GB"):
        if round(count, 1) < 999.5:
            return f"{round(count, 1):.3g} {unit}"
        count /= 1000
    return f"{count:,.1f} TB"


def format_limit(count: int) -> str:
    """Return a limit in bytes exactly, as in "16 MiB", "2 GB" or "1,234 bytes"."""
    for unit, size in (
        ("GiB", 2**30),
        ("GB", 10**9),
        ("MiB", 2**20),
        ("MB", 10**6),
        ("KiB", 2**10),
    ):
        if count and count % size == 0:
            return f"{count // size} {unit}"
    return f"{count:,} bytes"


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
