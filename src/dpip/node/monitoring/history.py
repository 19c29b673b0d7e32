"""Traffic by the hour, for the plots of the web page.

Nothing is counted here: the history samples counters that only grow, and books their growth to the
current hour. So requests cost nothing extra, and an idle node writes nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import msgspec

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dpip.mirror.files.traffic import Traffic
    from dpip.mirror.sync.queue import SyncQueue
    from dpip.node.monitoring.metrics import RequestStats

MARK = "traffic-history"
HOUR = 3600
HOURS_KEPT = 8 * 24
SAMPLE_INTERVAL = 60.0


class TrafficSample(NamedTuple):
    """Bytes of downloads by their source, and requests for packages."""

    cache: int = 0
    peers: int = 0
    upstream: int = 0
    requests: int = 0
    failures: int = 0

    @property
    def saved(self) -> int:
        """Bytes that upstream did not have to send."""
        return self.cache + self.peers

    @property
    def size(self) -> int:
        """All bytes."""
        return self.saved + self.upstream


def sample(traffic: Traffic, stats: RequestStats) -> TrafficSample:
    """Return the current values of a node's counters."""
    sizes = traffic.total["cache"], traffic.total["peers"], traffic.total["upstream"]
    return TrafficSample(*sizes, stats.package_requests, stats.package_failures)


def add_up(samples: Iterable[TrafficSample]) -> TrafficSample:
    """Return the sum of samples."""
    return TrafficSample(*map(sum, zip(*samples, strict=True)))


class TrafficHistory:
    """The growth of `counters` in each hour, stored in the catalog. Use it in one thread."""

    def __init__(
        self, marks: SyncQueue, counters: Callable[[], TrafficSample], clock: Callable[[], float]
    ) -> None:
        self._marks = marks
        self._counters = counters
        self._clock = clock
        self._last = self._saved = counters()
        try:
            stored = marks.get_mark(MARK) or "{}"
            self._hours = msgspec.json.decode(stored, type=dict[int, TrafficSample])
        except msgspec.MsgspecError:
            self._hours = {}

    def hours(self) -> dict[int, TrafficSample]:
        """Return the traffic until now, by hours since 1970."""
        now = self._counters()
        if now != self._last:
            hour = int(self._clock() // HOUR)
            growth = TrafficSample(*(max(0, a - b) for a, b in zip(now, self._last, strict=True)))
            self._hours[hour] = add_up([growth, self._hours.get(hour, TrafficSample())])
            self._last = now
            # By number, not by age: a clock that is wrong for a moment must not erase the week.
            if len(self._hours) > HOURS_KEPT:
                del self._hours[next(iter(self._hours))]
        return dict(self._hours)

    async def save(self) -> None:
        """Take a sample, and store the history if it has changed."""
        hours = self.hours()
        if self._saved != self._last:
            self._marks.set_mark(MARK, msgspec.json.encode(hours).decode())
            self._saved = self._last
