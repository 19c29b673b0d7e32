"""Where the bytes of files came from, and why not from peers. Pure.

A download counts once, for its source. Every request for the file but the first counts for the
cache.
"""

from __future__ import annotations

import enum
import json
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime

SOURCES = ("cache", "peers", "upstream")
GOOD_PERCENT = 60
"""Savings below which the summary names a reason."""
MAX_UNSERVED = 10_000


class MissReason(enum.StrEnum):
    """Why bytes came from upstream."""

    ABSENT = "no peer had it"
    SLOW = "peers too slow"
    NOT_SHARED = "files that are not shared"
    UNREACHABLE = "peers out of reach"


@dataclass(frozen=True, slots=True)
class SavingsSummary:
    """The savings of a month. `percent` is None before the first file."""

    percent: int | None
    saved_bytes: int
    reason: MissReason | None
    text: str


class Traffic:
    """Bytes by source and by `MissReason.name`. Times are seconds since the epoch."""

    def __init__(self) -> None:
        self.total: Counter[str] = Counter()
        self._month = ""
        self._monthly: Counter[str] = Counter()
        self._unserved: dict[str, None] = {}

    def start_download(self, key: str) -> None:
        """Note that the next response with a file is not a cache hit."""
        self._unserved[key] = None
        if len(self._unserved) > MAX_UNSERVED:
            del self._unserved[next(iter(self._unserved))]

    def count_download(self, size: int, from_peers: int, reason: MissReason, now: float) -> None:
        """Count a stored file; `reason` applies to the part that did not come from peers."""
        rest = size - from_peers
        self._add({"peers": from_peers, "upstream": rest, reason.name: rest}, now)

    def count_response(self, key: str, size: int, now: float) -> None:
        """Count a whole file that is sent to a client."""
        if key in self._unserved:
            del self._unserved[key]
        else:
            self.count_cached(size, now)

    def count_cached(self, size: int, now: float) -> None:
        """Count a file that was stored already, here or in a shared object store."""
        self._add({"cache": size}, now)

    def _add(self, amounts: dict[str, int], now: float) -> None:
        if self._month != (month := _month(now)):
            self._month, self._monthly = month, Counter()
        self.total.update(amounts)
        self._monthly.update(amounts)

    def summary(self, now: float) -> SavingsSummary:
        """Return the savings of the current calendar month, in UTC."""
        counts = self._monthly if self._month == _month(now) else Counter()
        saved = counts["cache"] + counts["peers"]
        if not saved + counts["upstream"]:
            return SavingsSummary(None, 0, None, "no downloads this month")
        percent = 100 * saved // (saved + counts["upstream"])
        text = f"{percent} % from peers or the cache, {format_size(saved)} saved this month"
        if percent >= GOOD_PERCENT:
            return SavingsSummary(percent, saved, None, text)
        reason = max(MissReason, key=lambda one: counts[one.name])
        text += f"; main reason: {reason} ({format_size(counts[reason.name])})"
        return SavingsSummary(percent, saved, reason, text)

    def encode(self) -> str:
        """Return the counters as JSON."""
        return json.dumps([self._month, self._monthly, self.total])

    @classmethod
    def decode(cls, text: str) -> Traffic:
        """Return the counters in that JSON; invalid data counts as zero."""
        traffic = cls()
        try:
            traffic._month, *tables = json.loads(text)
            traffic._monthly, traffic.total = (
                Counter({name: int(size) for name, size in table.items()}) for table in tables
            )
        except (ValueError, TypeError, AttributeError):
            return cls()
        return traffic


def _month(now: float) -> str:
    date = datetime.fromtimestamp(now, UTC)
    return f"{date.year}-{date.month:02}"


def format_size(count: float) -> str:
    """Return a number of bytes as in "3.1 GB"."""
    for unit in ("B", "kB", "MB", "GB"):
        if count < 999.5:
            return f"{round(count, 1):.3g} {unit}"
        count /= 1000
    return f"{count:,.1f} TB"
