"""How clients share what is scarce on a server: threads and memory.

A request of a hundred bytes can cost a second of processor time, or a response of many megabytes
that its client never reads. So costly work waits for a turn (`base/handlers/turns.py`), and large
responses count against a `ResponseBudget`. Both tell clients apart by their network, so that a
client who wants too much mostly delays itself.
"""

from __future__ import annotations

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import CLIENT_LABEL, client_address, resources
from dpip.base.handlers.turns import Turns
from dpip.base.system.sockets import client_network

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Collection

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler

T = TypeVar("T")
LARGE_RESPONSE = 2**18
"""Bytes above which a body counts against the budget. A download of a file holds as many."""
RESPONSE_BUDGET, RESERVE = 64 * 2**20, 32 * 2**20
"""Bytes of large bodies that may wait in memory. The reserve is for a client's first one."""
ALWAYS_ALLOWED = 4 * 2**20
"""Bytes that each client may have waiting. Sixteen downloads of files would hold as many."""


class NodeBusy(DpipError):
    """Too many large responses wait for their clients to read them."""

    slug = "node-busy"
    default_hint = "try again in a moment"
    http_status = 503


class SharedThreads:
    """Threads for one kind of costly work, which clients use in turns.

    The default thread pool stays free for other requests. Only those who have a turn queue work
    for these threads, so little is left to do for a client that has gone. Clients with a token
    have `total` turns of their own, so that strangers cannot keep them waiting.
    """

    def __init__(self, name: str, total: int, per_client: int, *, threads: int) -> None:
        self._of_members = Turns(total, per_client)
        self._of_strangers = Turns(total, per_client)
        self._threads = ThreadPoolExecutor(threads, name)

    @contextlib.asynccontextmanager
    async def turn(self, request: Request) -> AsyncIterator[Callable[..., Awaitable[Any]]]:
        """Hold a turn, and give `run`. Raises as `Turns.take_while_connected` does."""
        with await self.take(request):
            yield self.run

    async def take(self, request: Request) -> contextlib.ExitStack:
        """Wait for a turn, and return it, as `Turns.take_while_connected` does."""
        turns = self._of_members if request.get(CLIENT_LABEL) else self._of_strangers
        return await turns.take_while_connected(request)

    async def run(self, function: Callable[..., T], /, *arguments: Any) -> T:
        """Call a function in one of the threads. Work for a request must hold a `turn`."""
        return await asyncio.wrap_future(self._threads.submit(function, *arguments))

    async def aclose(self) -> None:
        """Wait for the work that is queued, and let the threads end."""
        await asyncio.to_thread(self._threads.shutdown)


class _Sending(NamedTuple):
    """A large body that its client has not read yet."""

    client: str | bytes
    body: bytes


class ResponseBudget:
    """Limits the memory of large bodies that wait for their clients to read them.

    Pages and metadata are sent from memory. Clients with a token have a budget of their own, so
    strangers cannot use it up.
    """

    def __init__(self) -> None:
        self._of_members: dict[object, _Sending] = {}
        self._of_strangers: dict[object, _Sending] = {}

    async def answer(self, handler: Handler, request: Request) -> Response:
        """Return the response of a handler, or raise NodeBusy if there is no room for it."""
        response = await handler(request)
        if self._admits(request, response):
            return response
        # The error's traceback would keep the body alive until the next garbage collection.
        del response
        raise NodeBusy("too many large responses are waiting to be read")

    def _admits(self, request: Request, response: Response) -> bool:
        """Count a response until its request ends, and return True; or return False."""
        # A streamed response has no body. It holds one piece at a time.
        body = getattr(response, "body", b"")
        if len(body) <= LARGE_RESPONSE:
            return True
        if label := request.get(CLIENT_LABEL):
            sending, new = self._of_members, _Sending(label, body)
        else:
            network = client_network(client_address(request))
            sending, new = self._of_strangers, _Sending(network, body)
        if not _has_room(sending.values(), new):
            return False
        key = object()
        sending[key] = new
        resources(request).callback(sending.pop, key)
        return True


def _has_room(sending: Collection[_Sending], new: _Sending) -> bool:
    # Many clients may be sent the same object, such as a cached page. It counts once.
    sizes = {id(other.body): len(other.body) for other in sending}
    of_client = sum(len(other.body) for other in sending if other.client == new.client)
    if id(new.body) in sizes or of_client + len(new.body) <= ALWAYS_ALLOWED:
        return True
    limit = RESPONSE_BUDGET if of_client else RESPONSE_BUDGET + RESERVE
    return sum(sizes.values()) + len(new.body) <= limit
