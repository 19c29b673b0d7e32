"""Metrics for Prometheus, and the statistics of requests."""

from __future__ import annotations

import asyncio
import shutil
import time
from bisect import bisect_left
from collections import Counter
from dataclasses import dataclass, field
from itertools import accumulate
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry, Gauge, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest

from dpip.base.handlers.responses import uncached
from dpip.cache.files.traffic import SOURCES, MissReason, Traffic
from dpip.node.monitoring.logs import logged_faults
from dpip.node.monitoring.refusals import RecentRequests
from dpip.store.catalog.totals import totals

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from prometheus_client import Metric
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.node.core import NodeCore
    from dpip.node.service import Service


BUCKETS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)
"""Upper bounds of the histogram of durations, in seconds."""
_PACKAGE_ROUTES = frozenset({"simple", "files", "packages", "pypi", "upstream"})


@dataclass(slots=True)
class DurationHistogram:
    """A histogram of the requests below one path."""

    buckets: list[int] = field(default_factory=lambda: [0] * (len(BUCKETS) + 1))
    total: float = 0.0

    def add(self, seconds: float) -> None:
        """Count one request."""
        self.buckets[bisect_left(BUCKETS, seconds)] += 1
        self.total += seconds


@dataclass(slots=True)
class RequestStats:
    """Statistics of requests since the start."""

    routes: frozenset[str] = frozenset()
    """First path segments with statistics of their own."""
    durations: dict[str, DurationHistogram] = field(default_factory=dict)
    errors: Counter[str] = field(default_factory=Counter)
    """Error responses by the slug of their error."""
    responses: Counter[tuple[str, int]] = field(default_factory=Counter)
    """Responses by route and status; 0 if the client left before."""
    package_requests: int = 0
    package_failures: int = 0
    """Errors of the node or upstream. Not every 5xx is one: 504 also means "not stored"."""
    recent: RecentRequests = field(default_factory=RecentRequests)
    traffic: Traffic = field(default_factory=Traffic)

    def count(self, path: str, status: int, seconds: float, *, failed: bool) -> None:
        """Count one request."""
        route = path[1:].partition("/")[0]
        key = route if route in self.routes else "other"
        if key not in self.durations:
            self.durations[key] = DurationHistogram()
        self.durations[key].add(seconds)
        self.responses[key, status] += 1
        if key in _PACKAGE_ROUTES:
            self.package_requests += 1
            self.package_failures += failed
            self.traffic.add(time.time(), requests=1, failures=failed)


@dataclass(frozen=True, slots=True, eq=False)
class Metrics:
    """Answers `/metrics`."""

    core: NodeCore
    stats: RequestStats
    services: Sequence[Service]

    async def answer(self, _request: Request) -> Response:
        """Return all metrics."""
        more = [metric for service in self.services for metric in await service.metrics()]
        body, content_type = await asyncio.to_thread(self._exposition, more)
        return uncached(body, content_type)

    def _exposition(self, more: list[Metric]) -> tuple[bytes, str]:
        registry, stored = CollectorRegistry(), totals(self.core.stored.catalog)
        ProcessCollector(registry=registry)
        disk = shutil.disk_usage(self.core.settings.home)
        values: dict[str, tuple[str, float]] = {
            "dpip_pages": ("Project pages stored.", stored["pages"]),
            "dpip_archives": ("Archives stored.", stored["archives"]),
            "dpip_archive_bytes": ("Bytes of the stored archives.", stored["archive_bytes"]),
            "dpip_upstream_questions": (
                "Requests to upstream for project pages since start.",
                self.core.pages.requests,
            ),
            "dpip_upstream_transfers": (
                "File downloads started since start.",
                self.core.origin.transfers,
            ),
            "dpip_ready": (
                "1 if the node is ready, else 0; see /readyz.",
                not self.core.readiness.problems(),
            ),
            "dpip_disk_free_bytes": (
                "Free bytes on the disk of the node's home.",
                disk.free,
            ),
            "dpip_disk_size_bytes": ("Size of the disk of the node's home.", disk.total),
            "dpip_time_seconds": ("The node's clock, in seconds since 1970.", time.time()),
        }
        if not self.core.settings.offline:
            values["dpip_upstream_up"] = (
                "1 if the upstream index answered the last request, else 0.",
                self.core.index.upstream.health.failure is None,
            )
        for name, (text, value) in values.items():
            Gauge(name, text, registry=registry).set(value)
        registry.register(self)
        registry.register(_Collected(more))
        return generate_latest(registry), CONTENT_TYPE_LATEST

    def collect(self) -> Iterable[Metric]:
        """Yield the metrics with labels."""
        requests = HistogramMetricFamily(
            "dpip_request_duration_seconds",
            "Time to answer a request, until its last byte, by the first part of its path.",
            labels=["route"],
        )
        bounds = [*map(str, BUCKETS), "+Inf"]
        for route, durations in sorted(self.stats.durations.items()):
            counts = list(zip(bounds, accumulate(durations.buckets), strict=True))
            requests.add_metric([route], counts, durations.total)
        yield requests
        errors = CounterMetricFamily("dpip_errors", "Error responses by kind.", labels=["error"])
        for slug, count in sorted(self.stats.errors.items()):
            errors.add_metric([slug], count)
        yield errors
        responses = CounterMetricFamily(
            "dpip_requests", "Requests by route and HTTP status.", labels=["route", "status"]
        )
        for (route, status), count in sorted(self.stats.responses.items()):
            responses.add_metric([route, str(status)], count)
        yield responses
        yield CounterMetricFamily(
            "dpip_package_requests", "Requests for pages and files.", self.stats.package_requests
        )
        yield CounterMetricFamily(
            "dpip_package_failures",
            "Requests for pages and files that failed because of the node or upstream.",
            self.stats.package_failures,
        )
        faults = CounterMetricFamily(
            "dpip_faults", "Faults that the node worked around; see its log.", labels=["fault"]
        )
        for fault, count in logged_faults().items():
            faults.add_metric([fault], count)
        yield faults
        problems = GaugeMetricFamily(
            "dpip_problem", "1 if this part of the node is not ready, else 0.", labels=["part"]
        )
        parts = {problem.part for problem in self.core.readiness.problems()}
        for part in sorted({"background", "disk", "routes", "upstream", *parts}):
            problems.add_metric([part], part in parts)
        yield problems
        tasks = GaugeMetricFamily(
            "dpip_background_task_up", "1 if a background task is healthy, else 0.", labels=["task"]
        )
        failing = self.core.supervisor.failing
        for name in sorted({*self.core.supervisor.tasks, *failing}):
            tasks.add_metric([name], name not in failing)
        yield tasks
        yield from _savings_metrics(self.core.traffic)


def _savings_metrics(traffic: Traffic) -> Iterable[Metric]:
    served = CounterMetricFamily(
        "dpip_served_bytes", "Bytes of files by their source.", labels=["source"]
    )
    for source in SOURCES:
        served.add_metric([source], traffic.total[source])
    yield served
    missed = CounterMetricFamily(
        "dpip_missed_bytes", "Bytes from upstream, by why no peer sent them.", labels=["reason"]
    )
    for reason in MissReason:
        missed.add_metric([reason.name.lower()], traffic.total[reason.name])
    yield missed
    ratio = GaugeMetricFamily(
        "dpip_savings_ratio", "Share of this month's bytes from peers or the cache."
    )
    if (percent := traffic.summary(time.time()).percent) is not None:
        ratio.add_metric([], percent / 100)
    yield ratio


@dataclass(frozen=True, slots=True, eq=False)
class _Collected:
    metrics: list[Metric]

    def collect(self) -> Iterable[Metric]:
        return self.metrics
