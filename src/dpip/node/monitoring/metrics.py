"""Metrics for Prometheus, and the monitoring of requests."""

from __future__ import annotations

import asyncio
import logging
import random
import re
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

from dpip.errors import DpipError
from dpip.index.files.traffic import SOURCES, MissReason, Traffic
from dpip.node.http.mounts import send_text
from dpip.node.monitoring.logs import logged_faults
from dpip.node.monitoring.refusals import RecentRequests
from dpip.simple.repository import UpstreamInvalid, UpstreamUnavailable
from dpip.simple.server.asgi import header, send_error
from dpip.store.catalog.totals import totals

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from prometheus_client import Metric

    from dpip.index.files.sources import OriginSource
    from dpip.node.guarding import Guarding
    from dpip.node.http.mounts import Application
    from dpip.node.index import Index
    from dpip.node.monitoring.status import Readiness
    from dpip.node.supervisor import Supervisor
    from dpip.peers.peer import PeerStatus
    from dpip.settings import Settings
    from dpip.simple.server.asgi import Message, Receive, Scope, Send
    from dpip.store.catalog.catalog import Catalog


log = logging.getLogger(__name__)
BUCKETS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)
"""Upper bounds of the histogram of durations, in seconds."""
REQUEST_ID = b"x-request-id"
_SAFE_ID = re.compile(r"[A-Za-z0-9._:-]{1,64}")
_LONGEST_PATH = 200
_PACKAGE_ROUTES = frozenset({"simple", "files", "packages", "pypi", "upstream", "extra"})


class InternalError(DpipError):
    """An unexpected error in the node; its log has the details."""

    default_hint = "see the log of the node"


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


class RequestMonitor:
    """Gives each request to `application` an ID, counts it in `stats`, and logs failures."""

    def __init__(self, application: Application, stats: RequestStats) -> None:
        self._application = application
        self._stats = stats

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request. Errors that `application` raises become error responses."""
        if scope["type"] != "http":
            await self._application(scope, receive, send)
            return
        began, status, name = time.perf_counter(), 0, _request_id(scope)
        refused: DpipError | None = None
        broke_off = False

        async def noting(message: Message) -> None:
            nonlocal status, refused
            if message["type"] == "http.response.start":
                status = message["status"]
                if message["status"] >= 400 and "error" in message:
                    # With 421, another host answers in place of the node.
                    refused = message["error"] if message["status"] != 421 else None
                    self._note_error(scope, message, name)
                # A copy, because applications cache their messages.
                headers = [*message.get("headers", ()), (REQUEST_ID, name.encode())]
                message = {**message, "headers": headers}
            await send(message)

        try:
            await self._application(scope, receive, noting)
        except ConnectionError:
            # The client is gone.
            raise
        except Exception as error:  # noqa: BLE001 - the border of every application
            broke_off = bool(status)
            await self._answer_error(scope, noting, error, name, started=broke_off)
        finally:
            seconds, path = time.perf_counter() - began, scope["path"]
            log.debug(
                "%s %.200s: HTTP %d in %.3f s (request %s)",
                scope["method"],
                path,
                status,
                seconds,
                name,
            )
            self._stats.count(
                path, status, seconds, failed=broke_off or (status >= 500 and refused is not None)
            )
            self._stats.recent.add(scope, began, refused)

    async def _answer_error(
        self, scope: Scope, send: Send, error: Exception, name: str, *, started: bool
    ) -> None:
        path = scope["path"][:_LONGEST_PATH]
        if not isinstance(error, DpipError):
            cause = f"answering {path}: {error}"
            log.error("%s (request %s)", cause, name, exc_info=error, extra={"cause": cause})
            error = InternalError("the node failed to answer")
        if not started:
            await send_error(send, error)
            return
        # The server closes the connection, because the response is incomplete.
        self._stats.errors[error.slug] += 1
        cause = f"broke off {path}: {error.slug}"
        log.warning(
            "broke off %s: %s (request %s)", path, error.message, name, extra={"cause": cause}
        )

    def _note_error(self, scope: Scope, message: Message, name: str) -> None:
        """Count an error response, and log it unless it is the client's fault."""
        error: DpipError = message["error"]
        self._stats.errors[error.slug] += 1
        if message["status"] < 500 and not isinstance(error, UpstreamInvalid | UpstreamUnavailable):
            return
        request = f"{scope['method']} {scope['path'][:_LONGEST_PATH]}"
        log.warning(
            "%s failed: %s (%s, HTTP %d, request %s)",
            request,
            error.message,
            error.slug,
            message["status"],
            name,
            # The text of the error may differ each time.
            extra={"cause": f"{request}: {error.slug}"},
        )


def _request_id(scope: Scope) -> str:
    """Return the ID that a proxy gave the request, or a new one."""
    given = header(scope, REQUEST_ID)
    return given if given and _SAFE_ID.fullmatch(given) else random.randbytes(6).hex()


@dataclass(frozen=True, slots=True, eq=False)
class Metrics:
    """The application at `/metrics`."""

    settings: Settings
    catalog: Catalog
    index: Index
    origin: OriginSource
    traffic: Traffic
    stats: RequestStats
    peers: Callable[[], list[PeerStatus]]
    supervisor: Supervisor
    readiness: Readiness
    guarding: Guarding

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        del scope, receive
        body, content_type = await asyncio.to_thread(self._exposition, self.peers())
        await send_text(send, 200, body, content_type.encode())

    def _exposition(self, peers: list[PeerStatus]) -> tuple[bytes, str]:
        registry, stored = CollectorRegistry(), totals(self.catalog)
        ProcessCollector(registry=registry)
        disk = shutil.disk_usage(self.settings.home)
        values: dict[str, tuple[str, float]] = {
            "dpip_pages": ("Project pages stored.", stored["pages"]),
            "dpip_archives": ("Archives stored.", stored["archives"]),
            "dpip_archive_bytes": ("Bytes of the stored archives.", stored["archive_bytes"]),
            "dpip_upstream_questions": (
                "Requests to upstream for project pages since start.",
                self.index.sources.requests,
            ),
            "dpip_upstream_transfers": (
                "File downloads started since start.",
                self.origin.transfers,
            ),
            "dpip_ready": (
                "1 if the node is ready, else 0; see /readyz.",
                not self.readiness.problems(),
            ),
            "dpip_disk_free_bytes": (
                "Free bytes on the disk of the node's home.",
                disk.free,
            ),
            "dpip_disk_size_bytes": ("Size of the disk of the node's home.", disk.total),
            "dpip_peers": ("Known peers, as `dpip peers` lists them.", len(peers)),
            "dpip_peers_failing": (
                "Peers whose last request failed.",
                sum(bool(peer.problem) for peer in peers),
            ),
            "dpip_time_seconds": ("The node's clock, in seconds since 1970.", time.time()),
        }
        if not self.settings.offline:
            values["dpip_upstream_up"] = (
                "1 if the upstream index answered the last request, else 0.",
                self.index.upstream.failure is None,
            )
        values |= _download_metrics(self.traffic)
        for name, (text, value) in values.items():
            Gauge(name, text, registry=registry).set(value)
        registry.register(self)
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
        parts = {problem.part for problem in self.readiness.problems()}
        for part in sorted({"background", "disk", "routes", "upstream", *parts}):
            problems.add_metric([part], part in parts)
        yield problems
        tasks = GaugeMetricFamily(
            "dpip_background_task_up", "1 if a background task is healthy, else 0.", labels=["task"]
        )
        failing = self.supervisor.failing
        for name in sorted({*self.supervisor.tasks, *failing}):
            tasks.add_metric([name], name not in failing)
        yield tasks
        yield from self.guarding.collect()
        yield from _savings_metrics(self.traffic)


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


def _download_metrics(traffic: Traffic) -> dict[str, tuple[str, int]]:
    """Return the metrics of downloads from peers, with their help texts."""
    total = traffic.total
    return {
        "dpip_peer_files": ("Files downloaded from peers.", total["peer_files"]),
        "dpip_peer_received_bytes": ("Bytes transferred for them.", total["peer_received"]),
        "dpip_peer_wasted_bytes": ("Bytes from peers that were wasted.", total["peer_wasted"]),
        "dpip_peer_hash_mismatches": ("Wrong files from peers.", total["hash_mismatches"]),
        "dpip_delta_files": ("Files rebuilt from deltas.", total["delta_files"]),
        "dpip_delta_bytes": ("Size of the files rebuilt from deltas.", total["delta_size"]),
        "dpip_delta_received_bytes": ("Bytes transferred for them.", total["delta_received"]),
    }
