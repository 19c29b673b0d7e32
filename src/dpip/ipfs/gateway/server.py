"""The gateway as a handler of Starlette's requests."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import TYPE_CHECKING, cast

from starlette.responses import Response, StreamingResponse

from ..errors import IpfsError
from .answer import SHARED_HEADERS
from .dispatch import answer
from .request import GatewayRequest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator

    from starlette.requests import Request
    from starlette.types import Receive, Scope, Send

    from .content import ContentSource

log = logging.getLogger(__name__)


async def serve(source: ContentSource, request: Request) -> Response:
    """Answer a request below `/ipfs/` or `/ipns/`. Never fetches missing blocks.

    Errors of content are responses, as the specification has them.

    Args:
        source: All that this client may read. It is read in other threads.
        request: Other methods than GET, HEAD and OPTIONS get status 405.
    """
    if request.method not in {"GET", "HEAD"}:
        status = 200 if request.method == "OPTIONS" else 405
        return Response(None, status, {"allow": "GET, HEAD, OPTIONS", **SHARED_HEADERS})
    answered = await asyncio.to_thread(answer, source, GatewayRequest.parse(request))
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
        response = _ContentStream(_made_ahead(body), int(answered.status))
    # Starlette would refuse file names that are not Latin-1.
    response.raw_headers = [
        (name.encode(), value.encode("utf-8", "surrogateescape")) for name, value in headers.items()
    ]
    return response


class _ContentStream(StreamingResponse):
    """A body that breaks off where a block is missing or invalid."""

    async def __call__(self, scope: Scope, _receive: Receive, send: Send) -> None:
        pieces = cast("AsyncGenerator[bytes]", self.body_iterator)
        try:
            async with contextlib.aclosing(pieces):
                await self.stream_response(send)
        except IpfsError as error:
            # Without the end of the body, the server closes the connection. This is the only way to
            # tell the client that the response is incomplete.
            log.warning("%s: response aborted: %s", scope["path"], error)


async def _made_ahead(pieces: Iterator[bytes]) -> AsyncGenerator[bytes]:
    """Yield the pieces of a body; the next one is created while one is being sent."""
    coming = asyncio.create_task(asyncio.to_thread(next, pieces, None))
    try:
        while (piece := await coming) is not None:
            coming = asyncio.create_task(asyncio.to_thread(next, pieces, None))
            yield piece
    except BaseException:
        await asyncio.gather(coming, return_exceptions=True)
        raise
