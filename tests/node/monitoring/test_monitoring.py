from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.simple import asking
from tests.simple.asking import Answer, monitored

from dpip.base.handlers.responses import StreamedResponse
from dpip.node.monitoring.metrics import RequestStats
from dpip.node.monitoring.monitor import RequestMonitor
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable


def ask(stats: RequestStats, handler: Any) -> Answer:
    """Return what a client of a handler gets."""
    return asyncio.run(asking.ask(monitored(handler, stats), "/simple/demo/"))


def counted(stats: RequestStats, name: str) -> dict[str, float]:
    """Return the samples of a metric by the values of their labels."""
    samples = (sample for metric in stats.registry.collect() for sample in metric.samples)
    return {" ".join(one.labels.values()): one.value for one in samples if one.name == name}


async def down(request: Request) -> Response:
    raise UpstreamUnavailable("the index is down")


async def missing(request: Request) -> Response:
    raise ProjectNotFound("no such project")


async def broken(request: Request) -> Response:
    raise RuntimeError("a fault")


async def broken_off(request: Request) -> Response:
    async def chunks() -> AsyncIterator[bytes]:
        yield b"a"
        raise UpstreamUnavailable("the index went away")

    return StreamedResponse(chunks())


def test_a_failed_request_has_a_line_in_the_log(caplog: pytest.LogCaptureFixture) -> None:
    stats = RequestStats()
    ask(stats, down)
    (record,) = caplog.records
    for part in ("/simple/demo/", "the index is down"):
        assert part in record.getMessage()
    assert counted(stats, "dpip_errors_total") == {"upstream-unavailable": 1}
    assert counted(stats, "dpip_request_duration_seconds_count") == {"simple": 1}


def test_not_found_is_counted_but_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    stats = RequestStats()
    assert ask(stats, missing).status == 404
    assert counted(stats, "dpip_errors_total") == {"project-not-found": 1}
    assert not caplog.records


@pytest.mark.parametrize("is_owner", [True, False])
@pytest.mark.parametrize("headers", [{}, {"content-type": "text/plain"}])
def test_only_the_owner_and_the_log_get_the_urls_in_an_error(
    is_owner: bool, headers: dict[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    async def failing(request: Request) -> Response:
        raise UpstreamUnavailable("https://index.example/SECRET/ is down").with_headers(headers)

    answer = asyncio.run(asking.ask(RequestMonitor(failing, RequestStats(), lambda _: is_owner)))
    assert "is down" in str(answer.reason)
    assert ("SECRET" in str(answer.reason), b"SECRET" in answer.body) == (is_owner, is_owner)
    assert "SECRET" in caplog.text


def test_the_headers_of_an_error_are_for_one_request_only() -> None:
    shared = UpstreamUnavailable("the download has failed", retry_after=3)

    async def noting(request: Request) -> Response:
        raise shared.with_headers({"dpip-note": "mine"})

    async def plain(request: Request) -> Response:
        raise shared

    first, second = ask(RequestStats(), noting), ask(RequestStats(), plain)
    assert (first.headers["dpip-note"], "dpip-note" in second.headers) == ("mine", False)
    assert (first.status, first.headers["retry-after"], first.body) == (503, "3", second.body)


def test_an_internal_error_is_answered_and_logged(caplog: pytest.LogCaptureFixture) -> None:
    stats = RequestStats()
    answer = ask(stats, broken)
    assert answer.status == 500
    assert b"a fault" not in answer.body
    assert any(record.exc_info for record in caplog.records)
    assert counted(stats, "dpip_errors_total") == {"internal-error": 1}


def test_an_interrupted_response_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    answer = ask(stats := RequestStats(), broken_off)
    (remembered,) = stats.recent.since(0, client="")
    assert "the index went away" in str(remembered), "the command asks for this reason"
    assert (answer.status, answer.body, answer.broken) == (200, b"a", True)
    with caplog.at_level(logging.WARNING):
        assert "broke off /simple/demo/" in caplog.records[0].getMessage()


def test_every_request_is_counted_and_in_the_debug_log(caplog: pytest.LogCaptureFixture) -> None:
    async def answer(request: Request) -> Response:
        return cached

    cached = Response()
    caplog.set_level(logging.DEBUG)
    stats = RequestStats()
    ask(stats, answer)
    ask(stats, answer)
    assert caplog.text.count("GET /simple/demo/: HTTP 200") == 2
    assert counted(stats, "dpip_requests_total") == {"simple 200": 2}
    assert counted(stats, "dpip_package_requests_total") == {"": 2}
    assert counted(stats, "dpip_package_failures_total") == {"": 0}


@pytest.mark.parametrize("route", ["simple", "private"])
def test_a_failed_request_for_a_package_is_counted(route: str) -> None:
    stats = RequestStats()
    stats.count(route, 503, 0.1, failed=True)
    assert counted(stats, "dpip_package_failures_total") == {"": 1}
