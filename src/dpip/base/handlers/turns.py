"""Lets the clients of a server take turns at costly work, and ends work whose client has gone.

Clients are told apart by their network, so one that wants too much mostly delays itself. The
package `ipfs` uses this module, which must therefore import nothing of dpip but `base/system`.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakValueDictionary

from starlette.requests import ClientDisconnect

from dpip.base.system.sockets import client_network

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from starlette.requests import Request
    from starlette.types import Receive

T = TypeVar("T")


class Turns:
    """Limits how many requests do something at once, in total and for each client's network."""

    def __init__(self, total: int, per_client: int) -> None:
        self._total = asyncio.Semaphore(total)
        self._per_client = per_client
        self._clients: WeakValueDictionary[bytes, asyncio.Semaphore] = WeakValueDictionary()
        """An entry lasts only as long as a request holds it or waits for it."""
        self.waiting = 0
        """Requests that wait for other clients, and not just behind their own client's."""

    async def take(self, request: Request) -> contextlib.ExitStack:
        """Wait for a turn, and return it. Closing it gives it back, and may be repeated."""
        of_client = self._turns_of_client(request)
        with contextlib.ExitStack() as turn:
            await of_client.acquire()
            turn.callback(of_client.release)
            self.waiting += 1
            try:
                await self._total.acquire()
            finally:
                self.waiting -= 1
            turn.callback(self._total.release)
            return turn.pop_all()

    async def take_while_connected(self, request: Request) -> contextlib.ExitStack:
        """Like `take`, but raise ConnectionResetError if the client goes away while it waits.

        So a client cannot leave a queue of work behind. Read the request's body before this.
        """
        if not (self._total.locked() or self._turns_of_client(request).locked()):
            return await self.take(request)
        try:
            return await while_connected(request.receive, self.take(request))
        except ClientDisconnect:
            raise ConnectionResetError("the client is gone") from None

    def _turns_of_client(self, request: Request) -> asyncio.Semaphore:
        network = client_network(request.client.host if request.client else "")
        return self._clients.setdefault(network, asyncio.Semaphore(self._per_client))


async def while_connected(receive: Receive, work: Coroutine[Any, Any, T]) -> T:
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
