"""Where the bytes of files came from, and why not from peers. Pure.

A download counts once, for its source. Every request for the file but the first counts for the
cache. What the team server sends is not saved by this node: that server counts it, as saved if it
had the file.
"""

from __future__ import annotations

import enum
import json
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.units import format_size

if TYPE_CHECKING:
    from collections.abc import Mapping

HOUR = 3600
HOURS_KEPT = 8 * 24
HIGH_UPSTREAM_SHARE = 0.4
"""The share of bytes from upstream above which the summary names a reason."""
MAX_UNSERVED = 10_000
SAVED_UNSERVED = 1000
"""Downloads that no client has received yet, and that are remembered beyond a restart."""


class MissReason(enum.StrEnum):
    """Why bytes came from upstream."""

    ABSENT = "no peer had it"
    SLOW = "peers too slow"
    NOT_SHARED = "files that are not shared"
    UNREACHABLE = "peers out of reach"


class BytesBySource(NamedTuple):
    """Bytes of files by where they came from. Every figure about savings follows from these."""

    cache: int
    peers: int
    team: int
    upstream: int

    @classmethod
    def of(cls, counters: Mapping[str, int]) -> BytesBySource:
        """Return the bytes in counters of `Traffic`."""
        cache, peers, team, upstream = (counters.get(name, 0) for name in cls._fields)
        return cls(cache, peers - team, team, upstream)

    @property
    def saved(self) -> int:
        """Bytes that neither upstream nor the team server had to send."""
        return self.cache + self.peers

    @property
    def size(self) -> int:
        """All bytes."""
        return sum(self)

    @property
    def percent(self) -> int | None:
        """The share that is saved; None without any bytes."""
        return 100 * self.saved // self.size if self.size else None


@dataclass(frozen=True, slots=True)
class SavingsSummary:
    """The savings of a month. `percent` is None before the first file."""

    percent: int | None
    saved_bytes: int
    team_bytes: int
    reason: MissReason | None
    text: str


class Traffic:
    """Counters since the home was created, for this month, and for each of the latest hours.

    Times are seconds since the epoch. The counters are:

        cache, peers, upstream     bytes of files by their source
        team                       those of the bytes from peers that the team server sent
        each `MissReason.name`     bytes from upstream by why no peer sent them
        peer_files                 files with bytes from peers
        peer_received              bytes that peers sent for them over the network
        delta_files, delta_size    files that were rebuilt from deltas, and their bytes
        delta_received             bytes that peers sent for these
        peer_wasted                bytes from peers that became part of no file
        hash_mismatches            wrong files with bytes from peers
        requests, failures         requests for pages and files, and those that failed
    """

    def __init__(self) -> None:
        self.total: Counter[str] = Counter()
        self.hours: dict[int, Counter[str]] = {}
        """By hours since the epoch."""
        self.has_changed = False
        """Whether something was counted since the last `encode`."""
        self._month = ""
        self._monthly: Counter[str] = Counter()
        self._unserved: dict[str, None] = {}

    @property
    def saved_by_deltas(self) -> int:
        """Bytes that did not have to be transferred at all."""
        return max(0, self.total["delta_size"] - self.total["delta_received"])

    def start_download(self, key: str) -> None:
        """Note that the next response with a file is not a cache hit."""
        self._unserved[key] = None
        if len(self._unserved) > MAX_UNSERVED:
            del self._unserved[next(iter(self._unserved))]

    def count_download(self, sizes: Mapping[str, int], reason: MissReason, now: float) -> None:
        """Count a stored file by the bytes from each source; `reason` applies to upstream's."""
        cached, from_peers = sizes.get("bucket", 0), sizes.get("peer", 0) + sizes.get("team", 0)
        rest = sum(sizes.values()) - cached - from_peers
        self.add(now, cache=cached, peers=from_peers, upstream=rest, **{reason.name: rest})
        if from_team := sizes.get("team", 0):
            self.add(now, team=from_team)

    def count_response(self, key: str, size: int, now: float) -> None:
        """Count a whole file that is sent to a client."""
        if key in self._unserved:
            del self._unserved[key]
            self.has_changed = True
        else:
            self.add(now, cache=size)

    def add(self, now: float, **amounts: int) -> None:
        """Add to counters."""
        if self._month != (month := _month(now)):
            self._month, self._monthly = month, Counter()
        for counters in (self.total, self._monthly, self._hour(int(now // HOUR))):
            for name, amount in amounts.items():
                counters[name] += amount
        self.has_changed = True

    def _hour(self, hour: int) -> Counter[str]:
        # By number, not by age: a clock that is wrong for a moment must not erase the week.
        if hour not in self.hours:
            if len(self.hours) >= HOURS_KEPT:
                del self.hours[next(iter(self.hours))]
            self.hours[hour] = Counter()
        return self.hours[hour]

    def this_month(self, now: float) -> Counter[str]:
        """Return the counters of the current calendar month, in UTC."""
        return self._monthly if self._month == _month(now) else Counter()

    def summary(self, now: float) -> SavingsSummary:
        """Return the savings of the current calendar month, in UTC."""
        counts = self.this_month(now)
        sources = BytesBySource.of(counts)
        percent, saved, reason = sources.percent, sources.saved, None
        if percent is None:
            return SavingsSummary(None, 0, 0, None, "no downloads this month")
        text = f"{percent} % from peers or the cache, {format_size(saved)} saved this month"
        if sources.team:
            text += f"; {format_size(sources.team)} came from the team server"
        if sources.upstream > HIGH_UPSTREAM_SHARE * sources.size:
            reason = max(MissReason, key=lambda one: counts[one.name])
            text += f"; main reason: {reason} ({format_size(counts[reason.name])})"
        return SavingsSummary(percent, saved, sources.team, reason, text)

    def encode(self) -> str:
        """Return the counters as JSON."""
        self.has_changed = False
        hours = {hour: +counters for hour, counters in self.hours.items()}
        unserved = list(self._unserved)[-SAVED_UNSERVED:]
        return json.dumps([self._month, self._monthly, self.total, hours, unserved])

    @classmethod
    def decode(cls, text: str) -> Traffic:
        """Return the counters in that JSON; invalid data counts as zero."""
        traffic = cls()
        try:
            traffic._month, monthly, total, hours, unserved = json.loads(text)
            traffic._monthly, traffic.total = _counters(monthly), _counters(total)
            traffic.hours = {int(hour): _counters(table) for hour, table in hours.items()}
            traffic._unserved = dict.fromkeys(unserved)
        except (ValueError, TypeError, AttributeError):
            return cls()
        return traffic


def _counters(table: Mapping[str, int]) -> Counter[str]:
    return Counter({name: int(count) for name, count in table.items()})


def _month(now: float) -> str:
    date = datetime.fromtimestamp(now, UTC)
    return f"{date.year}-{date.month:02}"
