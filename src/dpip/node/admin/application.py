"""`/admin/`: HTTP for the operations of the admin API. `ipc/admin.py` describes the protocol."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
from collections.abc import AsyncGenerator
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl

import msgspec

from dpip.errors import DpipError, UsageError
from dpip.node.http.mounts import send_text
from dpip.simple.server.routes import Router, read_body

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from dpip.simple.server.asgi import Receive, Scope, Send

    Operations = Mapping[str, Callable[..., Any]]
    """Coroutine functions by name, or asynchronous generators for operations that take long."""


MAX_REQUEST = 2**26
"""Bytes. The hashes of a very large lock file take a few megabytes."""


class AdminApplication(Router):
    """Runs `questions` for GET and `changes` for POST.

    An operation gets the address of the caller if it has the parameter `client`.
    """

    def __init__(self, questions: Operations, changes: Operations) -> None:
        super().__init__(
            {
                f"{method} /admin/{name}": partial(_answer, operation)
                for method, operations in (("GET", questions), ("POST", changes))
                for name, operation in operations.items()
            }
        )


async def _answer(
    operation: Callable[..., Any], scope: Scope, receive: Receive, send: Send
) -> None:
    try:
        running = operation(**await _arguments(operation, scope, receive))
        if isinstance(running, AsyncGenerator):
            await _stream(running, receive, send)
            return
        status, answer = 200, await running
    except DpipError as error:
        status, answer = 400, _described(error)
    await send_text(send, status, _line(answer), b"application/json")


async def _arguments(operation: Callable[..., Any], scope: Scope, receive: Receive) -> Any:
    """Return the arguments in a request. Raises UsageError if the operation has others."""
    body = await read_body(scope, receive, MAX_REQUEST) if scope["method"] == "POST" else b""
    query = scope["query_string"].decode("latin-1")
    signature = inspect.signature(operation)
    try:
        found = dict(parse_qsl(query, keep_blank_values=True, errors="surrogateescape"))
        found |= json.loads(body or "{}")
        if "client" in signature.parameters:
            found["client"] = str((scope.get("client") or ("",))[0])
        signature.bind(**found)
    except (TypeError, ValueError) as error:
        raise UsageError(f"invalid arguments for {scope['path']}: {error}") from None
    return found


async def _stream(reports: AsyncGenerator[Any], receive: Receive, send: Send) -> None:
    """Send each report as a line, until the last one or until the client has gone."""

    async def forward() -> None:
        headers = [(b"content-type", b"application/jsonl"), (b"cache-control", b"no-store")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        last = b""
        try:
            async with contextlib.aclosing(reports):
                async for one in reports:
                    await send(
                        {"type": "http.response.body", "body": _line(one), "more_body": True}
                    )
        except DpipError as error:
            last = _line(_described(error))
        await send({"type": "http.response.body", "body": last})

    sending, gone = asyncio.create_task(forward()), asyncio.ensure_future(receive())
    try:
        await asyncio.wait((sending, gone), return_when=asyncio.FIRST_COMPLETED)
    finally:
        gone.cancel()
        sending.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await sending


def _described(error: DpipError) -> dict[str, Any]:
    return {**error.as_dict(), "exit_code": error.exit_code}


def _line(value: object) -> bytes:
    # msgspec cannot encode the surrogates in paths that are not UTF-8.
    return json.dumps(msgspec.to_builtins(value)).encode() + b"\n"
