"""Reads limits on the upload time of files: dates, times and ages."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from dpip.base.errors import UsageError
from dpip.base.times import parse_time
from dpip.base.units import OFF, parse_duration
from dpip.resolver.search.request import NEVER
from dpip.simple.names import normalize


def date(text: str) -> float:
    """Read a date or a time in ISO 8601, such as `2026-11-20`, or an age such as `7 days`.

    Returns seconds since the epoch. As for uv, a date means the end of that day in this machine's
    time zone. A time without a zone is in UTC. Raises UsageError.
    """
    if (moment := _before_now(text)) is not None:
        return moment
    if (moment := parse_time(text)) is None:
        raise _invalid(text)
    if len(text) > len("2026-11-20"):
        return moment
    try:
        return (datetime.fromisoformat(text) + timedelta(days=1)).timestamp()
    except (OSError, OverflowError, ValueError):
        return moment  # The first and the last year are beyond the system's time zones.


def cutoff(value: object) -> float:
    """Return the time that a value of uv's `exclude-newer` stands for. Raises UsageError."""
    return NEVER if value in (False, "false") else date(str(value))


def pip_date(text: str) -> float:
    """Read a time as pip does: a date means its first moment, in this machine's time zone.

    It accepts a date or a time in ISO 8601, or an age.
    """
    if (moment := _before_now(text)) is not None:
        return moment
    try:
        return datetime.fromisoformat(text).timestamp()
    except (OSError, OverflowError, ValueError):
        raise _invalid(text) from None


def _invalid(text: str) -> UsageError:
    hint = "use a date such as 2026-11-20 or 2026-11-20T08:00:00Z, or an age such as '7 days'"
    return UsageError(f"invalid date: {text!r}", hint=hint)


def _before_now(text: str) -> float | None:
    try:
        age = parse_duration(text.strip().removesuffix(" ago").replace(",", " "))
    except UsageError:
        return None
    if text.strip().lower() in {"", *OFF}:
        return None
    if not age:
        return NEVER  # This lifts a limit, for one command or one package.
    # Whole hours, so that a repeated command gets the same result from the cache.
    return max(0.0, datetime.now(UTC).timestamp() - age) // 3600 * 3600


def package_date(text: str) -> tuple[str, float]:
    """Read `NAME=DATE`, such as `lamp=2026-11-20` or `lamp=7 days`; `false` means no limit."""
    name, _, limit = text.partition("=")
    return normalize(name), NEVER if limit == "false" else date(limit)
