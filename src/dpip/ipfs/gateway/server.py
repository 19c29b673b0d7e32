"""The gateway as a handler of Starlette's requests."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from functools import partial
from typing import TYPE_CHECKING

from starlette.requests import ClientDisconnect
from starlette.responses import Response

from dpip.base.handlers.turns import while_connected

from ..errors import IpfsError
from .answer import SHARED_HEADERS
from .dispatch import answer
from .request import GatewayRequest
from .workers import giving_way

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator

    from starlette.requests import Request
    from starlette.types import Receive, Scope, Send

    from .answer import GatewayResponse
    from .content import ContentSource
    from .workers import GatewayWorkers

log = logging.getLogger(__name__)
SEND_SIZE = 2**16
"""Bytes that are sent at once. So a slow client is seen to read, and a connection whose response
has ended keeps little in its buffer."""


async def serve(source: ContentSource, request: Request) -> Response:
    """Answer a request below `/ipfs/` or `/ipns/`. Never fetches missing blocks.

    Errors of content are responses, as the specification has them. Other methods than GET, HEAD and
    OPTIONS get status 405. `source` is all that this client may read. It is read in the threads of
    its `workers`, for as long as the client is connected.
    """
    if request.method not in {"GET", "HEAD"}:
        status = 200 if request.method == "OPTIONS" else 405
        return Response(None, status, {"allow": "GET, HEAD, OPTIONS", **SHARED_HEADERS})
    turns = contextlib.ExitStack()
    if (task := asyncio.current_task()) is not None:
        # A response gives its turns back once it is sent. This is for one that never is.
        task.add_done_callback(lambda _: turns.close())

    async def answer_in_turn() -> GatewayResponse:
        # Taken first, because an answer already holds a block or the first piece of a file.
        turns.enter_context(await source.workers.responses.take(request))
        work = partial(answer, source, GatewayRequest.parse(request))
        return await source.workers.run(request, work)

    try:
        answered = await while_connected(request.receive, answer_in_turn())
    except ClientDisconnect:
        # Nobody reads this response. Its status is the one that nginx logs for such a request.
        return Response(None, 499)
    body, headers = answered.body, answered.headers | SHARED_HEADERS
    if answered.length is not None:
        headers["content-length"] = str(answered.length)
    elif isinstance(body, bytes) and answered.status != 304 and (body or request.method == "GET"):
        headers["content-length"] = str(len(body))
    response: Response
    if request.method == "HEAD":
        turns.close()
        response = Response(None, int(answered.status))
    elif isinstance(body, bytes) and len(body) <= SEND_SIZE:
        turns.close()
        response = Response(body, int(answered.status))
    else:
        response = _ContentStream(answered, source.workers, request, turns)
    # Starlette would refuse file names that are not Latin-1.
    response.raw_headers = [
        (name.encode(), value.encode("utf-8", "surrogateescape")) for name, value in headers.items()
    ]
    return response


class _ContentStream(Response):
    """A body that breaks off where a block is missing or invalid, or if its client blocks others.

    It closes `turns` when it ends.
    """

    def __init__(
        self,
        answered: GatewayResponse,
        workers: GatewayWorkers,
        request: Request,
        turns: contextlib.ExitStack,
    ) -> None:
        super().__init__(None, int(answered.status))
        self._answered = answered
        self._workers = workers
        self._request = request
        self._turns = turns

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        # Without the end of the body, the server closes the connection. This is the only way to
        # tell the client that the response is incomplete.
        try:
            with self._turns:
                await while_connected(receive, self._stream(send))
        except ClientDisconnect:
            log.debug("%s: the client has gone", scope["path"])
        except TimeoutError:
            log.debug("%s: the client does not read, and others wait", scope["path"])
        except IpfsError as error:
            log.warning("%s: response aborted: %s", scope["path"], error)

    async def _stream(self, send: Send) -> None:
        workers, held = self._workers, [self._workers.responses]
        if self._answered.holds_nodes:
            self._turns.enter_context(await workers.long_walks.take(self._request))
            held.append(workers.long_walks)

        async def send_body(part: bytes, *, is_last: bool = False) -> None:
            async with giving_way(held):
                await send({"type": "http.response.body", "body": part, "more_body": not is_last})

        status, headers = self.status_code, self.raw_headers
        await send({"type": "http.response.start", "status": status, "headers": headers})
        pieces = _made_ahead(self._answered.body, workers, self._request)
        async with contextlib.aclosing(pieces):
            async for piece in pieces:
                for start in range(0, len(piece), SEND_SIZE):
                    await send_body(piece[start : start + SEND_SIZE])
        await send_body(b"", is_last=True)


async def _made_ahead(
    body: bytes | Iterator[bytes], workers: GatewayWorkers, request: Request
) -> AsyncGenerator[bytes]:
    """Yield the pieces of a body; the next one is created while one is being sent."""
    if isinstance(body, bytes):
        yield body
        return
    next_piece = partial(next, body, None)
    coming = asyncio.create_task(workers.run(request, next_piece))
    try:
        while (piece := await coming) is not None:
            coming = asyncio.create_task(workers.run(request, next_piece))
            yield piece
    finally:
        coming.cancel()
        await asyncio.gather(coming, return_exceptions=True)
