"""The gateway as a handler of Starlette's requests."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast

from starlette.requests import ClientDisconnect
from starlette.responses import Response, StreamingResponse

from ..errors import IpfsError
from .answer import SHARED_HEADERS
from .dispatch import answer
from .request import GatewayRequest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Coroutine, Iterator

    from starlette.requests import Request
    from starlette.types import Receive, Scope, Send

    from .content import ContentSource
    from .workers import GatewayWorkers

log = logging.getLogger(__name__)
T = TypeVar("T")


async def serve(source: ContentSource, request: Request) -> Response:
    """Answer a request below `/ipfs/` or `/ipns/`. Never fetches missing blocks.

    Errors of content are responses, as the specification has them.

    Args:
        source: All that this client may read. It is read in the threads of its `workers`, for as
            long as the client is connected.
        request: Other methods than GET, HEAD and OPTIONS get status 405.
    """
    if request.method not in {"GET", "HEAD"}:
        status = 200 if request.method == "OPTIONS" else 405
        return Response(None, status, {"allow": "GET, HEAD, OPTIONS", **SHARED_HEADERS})
    work = partial(answer, source, GatewayRequest.parse(request))
    try:
        answered = await _while_connected(request.receive, source.workers.run(request, work))
    except ClientDisconnect:
        # Nobody reads this response. Its status is the one that nginx logs for such a request.
        return Response(None, 499)
    body, headers = answered.body, answered.headers | SHARED_HEADERS
    if answered.length is not None:
        headers["content-length"] = str(answered.length)
    elif isinstance(body, bytes) and answered.status != 304 and (body or request.method == "GET"):
        headers["content-length"] = str(len(body))
    if request.method == "HEAD":
        response = Response(None, int(answered.status))
    elif isinstance(body, bytes):
        response = Response(body, int(answered.status))
    else:
        pieces = _made_ahead(body, source.workers, request, holds_nodes=answered.holds_nodes)
        response = _ContentStream(pieces, int(answered.status))
    # Starlette would refuse file names that are not Latin-1.
    response.raw_headers = [
        (name.encode(), value.encode("utf-8", "surrogateescape")) for name, value in headers.items()
    ]
    return response


class _ContentStream(StreamingResponse):
    """A body that breaks off where a block is missing or invalid."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        pieces = cast("AsyncGenerator[bytes]", self.body_iterator)
        try:
            async with contextlib.aclosing(pieces):
                await _while_connected(receive, self.stream_response(send))
        except ClientDisconnect:
            log.debug("%s: the client has gone", scope["path"])
        except IpfsError as error:
            # Without the end of the body, the server closes the connection. This is the only way to
            # tell the client that the response is incomplete.
            log.warning("%s: response aborted: %s", scope["path"], error)


async def _made_ahead(
    pieces: Iterator[bytes], workers: GatewayWorkers, request: Request, *, holds_nodes: bool
) -> AsyncGenerator[bytes]:
    """Yield the pieces of a body; the next one is created while one is being sent."""
    next_piece = partial(next, pieces, None)
    turn = workers.long_walks.take(request) if holds_nodes else contextlib.nullcontext()
    async with turn:
        coming = asyncio.create_task(workers.run(request, next_piece))
        try:
            while (piece := await coming) is not None:
                coming = asyncio.create_task(workers.run(request, next_piece))
                yield piece
        finally:
            coming.cancel()
            await asyncio.gather(coming, return_exceptions=True)


async def _while_connected(receive: Receive, work: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine; cancel it and raise ClientDisconnect if the client goes."""

    async def wait_for_disconnect() -> None:
        while (await receive())["type"] != "http.disconnect":
            pass  # a part of the request's body, which means nothing here

    working = asyncio.create_task(work)
    watching = asyncio.create_task(wait_for_disconnect())
    try:
        await asyncio.wait([working, watching], return_when=asyncio.FIRST_COMPLETED)
        if not working.done():
            raise ClientDisconnect
        return working.result()
    finally:
        working.cancel()
        watching.cancel()
        await asyncio.gather(working, watching, return_exceptions=True)
