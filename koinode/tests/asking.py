"""Requests to the ASGI application, without a socket."""

from __future__ import annotations

import asyncio
from typing import Any


async def ask(
    application: Any,
    path: str,
    parts: list[bytes | None],
    *,
    method: str = "POST",
    headers: Any = (),
) -> tuple[int, bytes]:
    """Send a request in parts; a part that is None never comes."""
    waiting = list(parts)
    sent: list[dict[str, Any]] = []

    async def receive() -> dict[str, Any]:
        part = waiting.pop(0) if waiting else None
        if part is None:
            await asyncio.sleep(60)
        return {"type": "http.request", "body": part, "more_body": bool(waiting)}

    async def send(message: Any) -> None:
        sent.append(message)

    scope = {"type": "http", "method": method, "path": path, "root_path": "", "query_string": b"",
             "headers": list(headers)}  # fmt: skip
    await application(scope, receive, send)
    return sent[0]["status"], b"".join(message.get("body", b"") for message in sent[1:])
