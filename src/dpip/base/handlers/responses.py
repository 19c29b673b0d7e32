"""What handlers return: streamed bodies, checks on them, and errors.

A handler takes a request and returns a response, or raises a `DpipError`. It never sends anything
itself. So a rule around a handler is a plain function: it awaits the handler, and then changes the
headers of the response or catches the error.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING, Any

from starlette.responses import Response, StreamingResponse

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import resources

if TYPE_CHECKING:
    from collections.abc import AsyncIterable, Awaitable, Callable
    from contextlib import AbstractAsyncContextManager

    from starlette.requests import Request
    from starlette.types import Receive, Scope, Send

    Handler = Callable[[Request], Awaitable[Response]]
    Check = Callable[[], Awaitable[object]]
    """Raises a DpipError if a response must not be sent, or not any further."""

NOT_CACHED = {"cache-control": "no-store", "x-content-type-options": "nosniff"}


class StreamedResponse(StreamingResponse):
    """A body in chunks. If they end with an error, the client sees a broken transfer.

    Starlette's own class would leave the chunks open when the client has gone, and take an error
    of our disk for a disconnect.
    """

    async def __call__(self, _scope: Scope, _receive: Receive, send: Send) -> None:
        """Send the response."""
        start = {"status": self.status_code, "headers": self.raw_headers}
        length, sent, has_more = int(self.headers.get("content-length", -1)), 0, True
        async with closing(self.body_iterator) as chunks:
            await send({"type": "http.response.start", **start})
            async for chunk in chunks:
                # A message of its own for the end would make a small file a tenth slower.
                sent += len(chunk)
                has_more = sent != length
                await send({"type": "http.response.body", "body": chunk, "more_body": has_more})
        if has_more:
            await send({"type": "http.response.body", "body": b""})


class ErrorResponse(Response):
    """A response that is counted and logged as `error`. Handlers raise their errors instead.

    `reason` is the reason phrase, which is all that installers show of an error.
    """

    def __init__(self, error: DpipError, body: bytes, status: int, *, reason: str) -> None:
        super().__init__(body, status)
        self.error = error
        self.reason = f"{reason}; {error.short_hint}" if error.short_hint else reason

    async def __call__(self, _scope: Scope, _receive: Receive, send: Send) -> None:
        """Send the response."""
        start = {"status": self.status_code, "headers": self.raw_headers, "reason": self.reason}
        await send({"type": "http.response.start", **start})
        await send({"type": "http.response.body", "body": self.body})


def uncached(body: bytes, content_type: str, status: int = 200) -> Response:
    """Return a response of any type that must not be cached."""
    return Response(body, status, {"content-type": content_type, **NOT_CACHED})


def uncached_json(value: Any, status: int = 200) -> Response:
    """Return a JSON response that must not be cached."""
    return uncached(json.dumps(value).encode() + b"\n", "application/json", status)


async def checked_throughout(answering: Awaitable[Response], check: Check) -> Response:
    """Await a handler, for as long as a condition holds that may change while the handler waits.

    `check` runs when the handler has ended, and before each chunk of a streamed body. Its error
    takes the place of the handler's.
    """
    try:
        response = await answering
    except DpipError:
        await check()
        raise
    await check()
    if isinstance(response, StreamingResponse):
        response.body_iterator = _checked(response.body_iterator, check)
    return response


async def _checked(chunks: AsyncIterable[Any], check: Check) -> AsyncGenerator[bytes]:
    async with closing(chunks):
        async for chunk in chunks:
            await check()
            yield chunk


async def holding_back_last(
    chunks: AsyncIterable[Any], check: Check | None = None
) -> AsyncGenerator[bytes]:
    """Yield the last of some chunks only when they have ended without an error, and after `check`.

    A client that has all the bytes takes a transfer for complete, however it ends.
    """
    held = b""
    async with closing(chunks):
        async for chunk in chunks:
            if held:
                yield held
            held = chunk
    if check is not None:
        await check()
    yield held


async def begun(request: Request, chunks: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    """Return the same chunks, once the first is there. Until then, an error still gets a status."""
    resources(request).push_async_callback(chunks.aclose)
    first = await anext(chunks, b"")

    async def from_the_start() -> AsyncGenerator[bytes]:
        yield first
        async for chunk in chunks:
            yield chunk

    return from_the_start()


def closing(chunks: AsyncIterable[Any]) -> AbstractAsyncContextManager[AsyncIterable[Any]]:
    """Close chunks that come from a generator, which `async for` does not if it is left early."""
    if isinstance(chunks, AsyncGenerator):
        return contextlib.aclosing(chunks)
    return contextlib.nullcontext(chunks)
