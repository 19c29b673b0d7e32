"""Metrics for Prometheus, and the statistics of requests."""

from __future__ import annotations

import asyncio
import shutil
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

import prometheus_client
from prometheus_client import CollectorRegistry, Counter, Histogram, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest

from dpip.base.errors import DpipError
from dpip.base.handlers.responses import uncached
from dpip.cache.files.traffic import BytesBySource, MissReason, Traffic
from dpip.node.health.problems import PARTS
from dpip.node.monitoring import logs
from dpip.node.monitoring.refusals import PATHS, RecentRequests, RefusedHosts
from dpip.store.checks.problems import status_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from prometheus_client import Metric
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.node.core import NodeCore
    from dpip.node.interfaces.service import Service


BUCKETS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)
"""Upper bounds of the histogram of durations, in seconds."""
_PACKAGE_ROUTES = frozenset(path.strip("/") for path in PATHS)

# Otherwise each counter would come with a second series, for the time at which it was created.
prometheus_client.disable_created_metrics()  # type: ignore[no-untyped-call]


class RequestStats:
    """Statistics of requests since the start. `registry` has them as metrics."""

    def __init__(self, traffic: Traffic | None = None) -> None:
        self._traffic = traffic or Traffic()
        self.recent = RecentRequests()
        self.refused_hosts = RefusedHosts()
        self.registry = registry = CollectorRegistry()
        self._durations = Histogram(
            "dpip_request_duration_seconds",
            "Time to answer a request, until its last byte, by the first part of its path.",
            ["route"],
            buckets=BUCKETS,
            registry=registry,
        )
        self.errors = Counter(
            "dpip_errors", "Error responses by kind.", ["error"], registry=registry
        )
        self._responses = Counter(
            "dpip_requests",
            "Requests by route and HTTP status.",
            ["route", "status"],
            registry=registry,
        )
        self._package_requests = Counter(
            "dpip_package_requests", "Requests for pages and files.", registry=registry
        )
        self._package_failures = Counter(
            "dpip_package_failures",
            "Requests for pages and files that failed because of the node or upstream.",
            registry=registry,
        )

    def count(self, route: str, status: int, seconds: float, *, failed: bool) -> None:
        """Count one request. Its `status` is 0 if the client left before the response.

        `failed` is for errors of the node or upstream. Not every 5xx is one: 504 also means "not
        stored".
        """
        self._durations.labels(route).observe(seconds)
        self._responses.labels(route, status).inc()
        if route in _PACKAGE_ROUTES:
            self._package_requests.inc()
            self._package_failures.inc(failed)
            self._traffic.add(time.time(), requests=1, failures=failed)


async def answer_metrics(
    core: NodeCore, stats: RequestStats, services: Sequence[Service], _request: Request
) -> Response:
    """Answer `/metrics`."""
    more = [metric for service in services for metric in await service.metrics()]
    body = await asyncio.to_thread(generate_latest, _Collector(core, stats, more))
    return uncached(body, CONTENT_TYPE_LATEST)


@dataclass(frozen=True, slots=True)
class _Collector:
    core: NodeCore
    stats: RequestStats
    of_features: list[Metric]

    def collect(self) -> Iterator[Metric]:
        yield from ProcessCollector(registry=None).collect()
        yield from self.stats.registry.collect()
        yield from _activity(self.core)
        yield from _health(self.core)
        yield from _losses(self.core)
        yield from _savings(self.core.traffic)
        yield from self.of_features


def _activity(core: NodeCore) -> Iterator[Metric]:
    stored, disk = core.stored.catalog.totals(), shutil.disk_usage(core.settings.home)
    yield GaugeMetricFamily("dpip_pages", "Project pages stored.", stored["pages"])
    yield GaugeMetricFamily("dpip_archives", "Archives stored.", stored["archives"])
    yield GaugeMetricFamily(
        "dpip_archive_bytes", "Bytes of the stored archives.", stored["archive_bytes"]
    )
    yield GaugeMetricFamily(
        "dpip_upstream_questions",
        "Requests to upstream for project pages since start.",
        core.pages.requests,
    )
    yield GaugeMetricFamily(
        "dpip_upstream_transfers", "File downloads started since start.", core.origin.transfers
    )
    yield GaugeMetricFamily(
        "dpip_disk_free_bytes", "Free bytes on the disk of the node's data directory.", disk.free
    )
    yield GaugeMetricFamily(
        "dpip_disk_size_bytes", "Size of the disk of the node's data directory.", disk.total
    )
    yield GaugeMetricFamily(
        "dpip_time_seconds", "The node's clock, in seconds since 1970.", time.time()
    )


def _health(core: NodeCore) -> Iterator[Metric]:
    current, failing = core.problems.current(), core.supervisor.failing
    parts = {one.part for one in current}
    is_ready = status_of(current) != "not-ready"
    yield GaugeMetricFamily("dpip_ready", "1 if the node is ready, else 0; see /readyz.", is_ready)
    if core.certificate is not None and (expiry := core.certificate.expires_at) is not None:
        text = "When the certificate for HTTPS expires, in seconds since 1970."
        yield GaugeMetricFamily("dpip_certificate_expiry_timestamp_seconds", text, expiry)
    if core.settings.archive_url:
        text = "1 if the bucket answered the last check, else 0."
        yield GaugeMetricFamily("dpip_bucket_up", text, "bucket" not in parts)
    if not core.settings.offline:
        yield GaugeMetricFamily(
            "dpip_upstream_up",
            "0 if the upstream index does not answer, or refuses all projects, else 1.",
            core.index.upstream.health.shown_failure is None,
        )
    faults = CounterMetricFamily(
        "dpip_faults", "Faults that the node worked around; see its log.", labels=["fault"]
    )
    yield _with_values(faults, logs.faults)
    problems = GaugeMetricFamily(
        "dpip_problem", "1 if this part of the node has a problem, else 0.", labels=["part"]
    )
    # Each has a series from the start, so that an alert sees it change.
    yield _with_values(problems, {part: part in parts for part in PARTS})
    tasks = GaugeMetricFamily(
        "dpip_background_task_up", "1 if a background task is healthy, else 0.", labels=["task"]
    )
    names = {*core.supervisor.tasks, *failing}
    yield _with_values(tasks, {name: name not in failing for name in names})


def _losses(core: NodeCore) -> Iterator[Metric]:
    is_state_damaged = bool(core.losses.state_damage)
    try:
        # From the record, so that it also counts what `dpip store verify` or a backup has found.
        lost = len(core.stored.state.lost_uploads())
        yield GaugeMetricFamily("dpip_lost_uploads", "Uploads that are missing or damaged.", lost)
    except DpipError:
        is_state_damaged = True
    yield GaugeMetricFamily(
        "dpip_state_damaged", "1 if state.db is missing or damaged, else 0.", is_state_damaged
    )


def _savings(traffic: Traffic) -> Iterator[Metric]:
    total = traffic.total
    served = CounterMetricFamily(
        "dpip_served_bytes", "Bytes of files by their source.", labels=["source"]
    )
    yield _with_values(served, BytesBySource.of(total)._asdict())
    missed = CounterMetricFamily(
        "dpip_missed_bytes", "Bytes from upstream, by why no peer sent them.", labels=["reason"]
    )
    yield _with_values(missed, {reason.name.lower(): total[reason.name] for reason in MissReason})
    ratio = GaugeMetricFamily(
        "dpip_savings_ratio", "Share of this month's bytes from peers or the cache."
    )
    if (percent := traffic.summary(time.time()).percent) is not None:
        ratio.add_metric([], percent / 100)
    yield ratio


def _with_values(
    metric: CounterMetricFamily | GaugeMetricFamily, values: Mapping[str, float]
) -> Metric:
    """Return a metric that has one label, with a sample for each value of that."""
    for label, value in sorted(values.items()):
        metric.add_metric([label], value)
    return metric
