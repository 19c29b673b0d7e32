"""Numbers for people: sizes, times, and the series of the plots."""

from __future__ import annotations

import math
import shlex
import time
from collections import Counter
from dataclasses import dataclass
from itertools import accumulate
from typing import TYPE_CHECKING, Any

from dpip.base.times import moment
from dpip.base.units import counted, format_ago, format_size
from dpip.cache.files.sources import ORIGIN
from dpip.cache.files.traffic import HOUR, BytesBySource
from dpip.features.guard.rules import issuer_name
from dpip.simple.routing import DEFAULT_SOURCE, TEAM

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from dpip.features.peers.peer import PeerStatus

DAYS = 7
BAR_HOURS = 3
_ORIGINS = {
    "upstream": "from upstream",
    "peer": "from a peer",
    "team": "from the team server",
    "upload": "uploaded",
    "disk": "found on disk",
    "pip-cache": "from pip's cache",
}


@dataclass(frozen=True, slots=True)
class WeekPlot:
    """The traffic of seven days in UTC. Bars and days have labels; the bars end at the present."""

    bars: list[tuple[str, BytesBySource]]
    days: list[tuple[str, BytesBySource]]
    total: BytesBySource
    saved: list[int]
    """The running total of saved bytes before the first bar, and after each."""
    requests: int
    failures: int
    width: int = DAYS * 24 // BAR_HOURS


def plot_week(hours: Mapping[int, Mapping[str, int]], now: float) -> WeekPlot:
    """Return the series for today and the six days before."""
    last = int(now // HOUR)
    first = (last // 24 - DAYS + 1) * 24

    def summed(start: int, end: int) -> Counter[str]:
        return sum((Counter(hours.get(hour, {})) for hour in range(start, end)), Counter())

    def series(step: int, label: str) -> list[tuple[str, BytesBySource]]:
        return [
            (
                time.strftime(label, time.gmtime(start * HOUR)),
                BytesBySource.of(summed(start, start + step)),
            )
            for start in range(first, last + 1, step)
        ]

    bars, week = series(BAR_HOURS, "%a %H:%M"), summed(first, last + 1)
    return WeekPlot(
        bars=bars,
        days=series(24, "%a"),
        total=BytesBySource.of(week),
        saved=list(accumulate((bar.saved for _, bar in bars), initial=0)),
        requests=week["requests"],
        failures=week["failures"],
    )


def axis_top(value: int) -> int:
    """Return a round number that is at least `value`, and whose half is round too."""
    power: int = 10 ** int(math.log10(max(value, 1000)))
    return next(step * power for step in (1, 2, 3, 4, 6, 8, 10) if step * power >= value)


def origin_of(origin: str, source: str) -> str:
    """Return where a stored file has come from. `source` is that of its project."""
    if origin == ORIGIN and source != DEFAULT_SOURCE:
        # It has come from its URL, which is not upstream's.
        return _ORIGINS[TEAM] if source == TEAM else "from the index of its route"
    return _ORIGINS.get(origin, origin)


def peer_name(peer: PeerStatus) -> str:
    """Return what a node of the KOI network calls itself, and the address of any other peer."""
    if not peer.rid:
        return peer.url.partition("://")[2]
    return peer.rid.split(":", 2)[-1].rpartition("+")[0][:60] or "unnamed"


def sentence(hint: str) -> str:
    """Return a hint, which may be a clause, as a sentence of its own."""
    return hint[:1].upper() + hint[1:].removesuffix(".") + "." if hint else ""


FILTERS: dict[str, Callable[..., Any]] = {
    "ago": format_ago,
    "axis_top": axis_top,
    "counted": counted,
    "issuer": issuer_name,
    "moment": moment,
    "number": "{:,}".format,
    "origin": origin_of,
    "peer_name": peer_name,
    "percent": lambda part, whole: round(100 * part / whole, 1) if whole else 0,
    "quote": shlex.quote,
    "sentence": sentence,
    "size": format_size,
}
