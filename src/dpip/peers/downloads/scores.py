"""Traffic statistics of downloads from peers, and a temporary penalty for failing peers.

A file from a peer counts with its size, minus all bytes that were transferred for it: from peers,
including failed attempts, and from upstream in parallel. Bytes from peers for files that finally
came from upstream are `wasted`.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field, fields, replace
from typing import TYPE_CHECKING, Any

from dpip.mirror.files.traffic import Traffic

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from dpip.mirror.files.hedging import PeerDownload


@dataclass(slots=True)
class DownloadTotals:
    """Counters of files and bytes since the home was created."""

    files: int = 0
    size: int = 0
    moved: int = 0
    beside: int = 0
    recipe_files: int = 0
    recipe_size: int = 0
    recipe_moved: int = 0
    wasted: int = 0
    refused: int = 0
    """Files from peers with a wrong hash."""

    @property
    def saved(self) -> int:
        """Bytes that did not have to be transferred."""
        return max(0, self.size - self.moved - self.beside)


@dataclass(slots=True)
class Savings:
    """Totals of a home, and those since the node started."""

    total: DownloadTotals = field(default_factory=DownloadTotals)
    since_start: DownloadTotals = field(default_factory=DownloadTotals)
    traffic: Traffic = field(default_factory=Traffic)

    def count_invalid(self) -> None:
        """Count a file with a wrong hash."""
        self._add(refused=1)

    def record(self, download: PeerDownload | None, received: int, from_upstream: int) -> None:
        """Record a peer download, or wasted bytes if `download` is None."""
        if download is None:
            self._add(wasted=received)
            return
        self._add(files=1, size=download.size, moved=received, beside=from_upstream)
        if download.method == "recipe":
            self._add(recipe_files=1, recipe_size=download.size, recipe_moved=received)

    def _add(self, **amounts: int) -> None:
        for totals in (self.total, self.since_start):
            for name, amount in amounts.items():
                setattr(totals, name, getattr(totals, name) + amount)


def encode(totals: DownloadTotals) -> str:
    """Return totals as a line of JSON."""
    return json.dumps(asdict(totals))


def decode(text: str) -> DownloadTotals:
    """Return totals from that JSON; invalid data counts as zero."""
    try:
        table: Any = json.loads(text)
    except ValueError:
        return DownloadTotals()
    if not isinstance(table, dict):
        return DownloadTotals()
    known = {one.name for one in fields(DownloadTotals)}
    good = {k: v for k, v in table.items() if k in known and isinstance(v, int)}
    return DownloadTotals(**good)


UNREACHABLE_PENALTY = 5.0
"""Seconds for which an unreachable peer is not asked."""
FAILURE_PENALTY = 60.0
"""Seconds for which a peer is not asked after a failed transfer or a wrong file."""
MAX_PEERS = 10_000


@dataclass(slots=True)
class PeerActivity:
    """What a peer has sent since the start. `problem` is why the last request failed, if it did."""

    files: int = 0
    size: int = 0
    failures: int = 0
    problem: str = ""


class PeerScores:
    """Peers that are not asked for a while after a failure, by URL. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._until: dict[str, float] = {}
        self._activity: dict[str, PeerActivity] = {}

    def note(self, url: str, *, size: int = 0, problem: str = "") -> None:
        """Record the result of a request: an answer, a file of `size` bytes, or a problem."""
        if url not in self._activity and len(self._activity) >= MAX_PEERS:
            del self._activity[next(iter(self._activity))]
        activity = self._activity.setdefault(url, PeerActivity())
        activity.files += bool(size)
        activity.size += size
        activity.failures += bool(problem)
        activity.problem = problem[:300]

    def report(self, urls: Iterable[str], unreachable: Container[str]) -> dict[str, PeerActivity]:
        """Return the activity of peers. The `unreachable` ones fail even without a download."""
        found = {url: replace(self._activity.get(url, PeerActivity())) for url in urls}
        for url, activity in found.items():
            if url in unreachable and not activity.problem:
                activity.problem = "events cannot be delivered"
        return found

    def penalize(self, url: str, now: float, seconds: float) -> None:
        """Do not ask a peer for some seconds."""
        if len(self._until) >= MAX_PEERS:
            self._until = {one: until for one, until in self._until.items() if until > now}
        self._until[url] = max(now + seconds, self._until.get(url, 0.0))

    def available(self, urls: Iterable[str], now: float) -> list[str]:
        """Return the peers without a recent failure, in the given order."""
        return [url for url in urls if self._until.get(url, 0.0) <= now]

    def ordered(self, urls: Iterable[str], now: float) -> list[str]:
        """Return all peers, those with a recent failure last."""
        found = list(urls)
        sound = set(self.available(found, now))
        return sorted(found, key=lambda url: url not in sound)
