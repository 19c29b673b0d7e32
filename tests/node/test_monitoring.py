from __future__ import annotations

import asyncio
import logging
from typing import Any

import pytest

from dpip.node.monitoring.metrics import RequestMonitor, RequestStats
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable
from dpip.simple.server.asgi import send_error


def ask(stats: RequestStats, answer: Any, **headers: str) -> list[dict[str, Any]]:
    """Return the messages that a client of an application gets."""
    sent: list[dict[str, Any]] = []

    async def application(scope: Any, receive: Any, send: Any) -> None:
        await answer(send)

    async def send(message: Any) -> None:
        sent.append(dict(message))

    lines = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
    scope = {"type": "http", "method": "GET", "path": "/simple/demo/", "headers": lines}
    asyncio.run(RequestMonitor(application, stats)(scope, None, send))  # type: ignore[arg-type]
    return sent


async def down(send: Any) -> None:
    await send_error(send, UpstreamUnavailable("the index is down"))


async def missing(send: Any) -> None:
    await send_error(send, ProjectNotFound("no such project"))


async def raising(send: Any) -> None:
    raise UpstreamUnavailable("the index is down")


async def broken(send: Any) -> None:
    raise RuntimeError("a fault")


async def broken_off(send: Any) -> None:
    await send({"type": "http.response.start", "status": 200, "headers": []})
    raise UpstreamUnavailable("the index went away")


@pytest.mark.parametrize("answer", [down, raising])
def test_a_failed_request_has_a_line_in_the_log_and_its_id(
    answer: Any, caplog: pytest.LogCaptureFixture
) -> None:
    stats = RequestStats(frozenset({"simple"}))
    start, _ = ask(stats, answer, x_request_id="from-the-proxy:7")
    assert (b"x-request-id", b"from-the-proxy:7") in start["headers"]
    (record,) = caplog.records
    for part in ("/simple/demo/", "the index is down", "from-the-proxy:7"):
        assert part in record.getMessage()
    assert stats.errors == {"upstream-unavailable": 1}
    assert sum(stats.durations["simple"].buckets) == 1


def test_an_unsafe_request_id_is_replaced() -> None:
    start, _ = ask(RequestStats(), down, x_request_id="a\nb")
    ids = [value for name, value in start["headers"] if name == b"x-request-id"]
    assert len(ids) == 1
    assert ids[0].isalnum()


def test_not_found_is_counted_but_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    stats = RequestStats()
    assert ask(stats, missing)[0]["status"] == 404
    assert stats.errors == {"project-not-found": 1}
    assert not caplog.records


def test_an_internal_error_is_answered_and_logged(caplog: pytest.LogCaptureFixture) -> None:
    stats = RequestStats()
    start, body = ask(stats, broken)
    assert start["status"] == 500
    assert b"a fault" not in body["body"]
    assert any(record.exc_info for record in caplog.records)
    assert stats.errors == {"internal-error": 1}


def test_an_interrupted_response_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    assert len(ask(RequestStats(), broken_off)) == 1
    with caplog.at_level(logging.WARNING):
        assert "broke off /simple/demo/" in caplog.records[0].getMessage()


def test_every_request_has_its_own_id(caplog: pytest.LogCaptureFixture) -> None:
    cached = {"type": "http.response.start", "status": 200, "headers": []}
    caplog.set_level(logging.DEBUG)
    stats = RequestStats(frozenset({"simple"}))
    [(_, first)], [(_, second)] = (
        ask(stats, lambda send: send(cached))[0]["headers"] for _ in "12"
    )
    assert first != second
    assert f"request {second.decode()}" in caplog.text
    assert stats.responses == {("simple", 200): 2}
    assert (stats.package_requests, stats.package_failures) == (2, 0)
