"""Mounts ASGI applications by the first segment of the path. They get the whole path."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from dpip.simple.server.asgi import send_whole
from dpip.simple.server.routes import Router

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from dpip.simple.server.asgi import Receive, Scope, Send

    Application = Callable[[Scope, Receive, Send], Awaitable[None]]


def mount(applications: Mapping[str, Application]) -> Application:
    """Return the router for `{"simple": simple, "ipfs": gateway, "": page}`.

    `RequestMonitor` answers the errors that it and the applications raise.
    """
    return Router(
        {
            f"/{segment}{below}": application
            for segment, application in applications.items()
            for below in ("", "/{_:rest}")
        }
    )


class LazyApplication:
    """An application that is built at its first request, to save imports."""

    def __init__(self, build: Callable[[], Application]) -> None:
        self._build = build
        self._application: Application | None = None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if self._application is None:
            self._application = self._build()
        await self._application(scope, receive, send)


async def send_json(send: Send, status: int, value: Any) -> None:
    """Send a JSON response that must not be cached."""
    body = json.dumps(value).encode() + b"\n"
    await send_text(send, status, body, b"application/json")


async def send_text(send: Send, status: int, body: bytes, content_type: bytes) -> None:
    """Send a response of any type that must not be cached."""
    headers = [
        (b"content-type", content_type),
        (b"content-length", b"%d" % len(body)),
        (b"cache-control", b"no-store"),
        (b"x-content-type-options", b"nosniff"),
    ]
    await send_whole(send, status, headers, body)
