"""Reads and shows the times that indexes and files give, such as upload times (PEP 700)."""

from __future__ import annotations

from datetime import UTC, datetime

LATEST = float(2**34)
"""A time in the year 2514, in seconds since the epoch. Every system can turn it into a date."""


def parse_time(text: str | None) -> float | None:
    """Return a time in ISO 8601 as seconds since the epoch; None if it is missing or invalid.

    A time without a zone is in UTC. One before 1970 gives 0, and one after `LATEST` gives that.
    """
    try:
        moment = datetime.fromisoformat(text or "")
    except ValueError:
        return None
    return min(max(0.0, moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()), LATEST)


def moment(seconds: float) -> str:
    """Return a time since the epoch as in "2026-01-31 12:00 UTC"."""
    # Times come from indexes and other nodes, and `datetime` raises for those out of its range.
    return f"{datetime.fromtimestamp(min(max(seconds, 0), LATEST), UTC):%Y-%m-%d %H:%M} UTC"
