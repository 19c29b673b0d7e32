"""Requests without a socket, and ASGI applications from handlers, for tests of either."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from starlette.requests import Request
from starlette.types import ASGIApp, Message

from dpip.node.monitoring.metrics import RequestStats
from dpip.node.monitoring.monitor import RequestMonitor


def request_for(
    path: str = "/",
    headers: Mapping[str, str] | None = None,
    *,
    method: str = "GET",
    query: str = "",
    client: str | None = None,
    body: bytes = b"",
) -> Request:
    """Return a request as the node's HTTP server would."""

    received: asyncio.Queue[Message] = asyncio.Queue()
    received.put_nowait({"type": "http.request", "body": body, "more_body": False})
    receive = received.get  # After the body it waits, as for a client that stays connected.

    scope = {
        "type": "http",
        "http_version": "1.1",
        "method": method,
        "path": path,
        "raw_path": path.encode(),
        "query_string": query.encode(),
        "headers": [(k.lower().encode(), v.encode("latin-1")) for k, v in (headers or {}).items()],
        "client": None if client is None else (client, 1),
    }
    return Request(scope, receive)


def monitored(handler: Any, stats: RequestStats | None = None) -> ASGIApp:
    """Return the application that answers with a handler as a node does, for strangers."""
    return RequestMonitor(
        handler, stats or RequestStats(), is_owner=lambda _: False, routes=frozenset({"simple"})
    )


@dataclass(frozen=True)
class Answer:
    """Response of an application. `broken` is True if it was aborted."""

    status: int
    headers: dict[str, str]
    body: bytes
    broken: bool = False
    pieces: int = 1
    reason: str | None = None


async def ask(
    application: ASGIApp, path: str = "/", headers: Mapping[str, str] | None = None, **options: Any
) -> Answer:
    """Call an application with one request, see `request_for`, and collect its answer."""
    sent: list[Message] = []

    async def send(message: Message) -> None:
        sent.append(message)

    request = request_for(path, headers, **options)
    await application(request.scope, request.receive, send)
    start, bodies = sent[0], sent[1:]
    found: dict[str, str] = {}
    for key, value in start["headers"]:
        name, text = key.decode(), value.decode()
        found[name] = f"{found[name]}, {text}" if name in found else text
    return Answer(
        status=start["status"],
        headers=found,
        body=b"".join(message.get("body", b"") for message in bodies),
        broken=not bodies or bodies[-1].get("more_body", False),
        pieces=len(bodies),
        reason=start.get("reason"),
    )
