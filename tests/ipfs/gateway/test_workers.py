"""How the clients of a gateway share its threads and its memory."""

from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING

import pytest
from starlette.requests import Request
from tests.ipfs import costly
from tests.ipfs.gateway.asking import Reply
from tests.ipfs.in_memory import MemoryRecords
from tests.lib.waiting import until_async

from dpip.ipfs import CID, MemoryBlockstore
from dpip.ipfs.gateway import ContentSource, GatewayWorkers, serve, workers

if TYPE_CHECKING:
    from starlette.types import Message

CONTENT = b"x" * 300_000


def request_from(address: str, target: str = "/") -> Request:
    """Return the request of a client that stays connected."""
    path, _, query = target.partition("?")
    scope = {
        "type": "http",
        "method": "GET",
        "path": path,
        "raw_path": path.encode(),
        "query_string": query.encode(),
        "headers": [],
        "client": (address, 1),
    }
    return Request(scope, asyncio.Queue["Message"]().get)


class Client(Reply):
    """Requests a block, and reads nothing of the body until `reads` is set."""

    def __init__(self, source: ContentSource, address: str, query: str) -> None:
        super().__init__()
        self.reads = asyncio.Event()
        target = f"/ipfs/{CID.of(CONTENT)}?{query}"
        self.task = asyncio.create_task(self._ask(source, request_from(address, target)))

    async def _ask(self, source: ContentSource, request: Request) -> None:
        response = await serve(source, request)
        await response(request.scope, request.receive, self.take)

    async def take(self, message: Message) -> None:
        if message["type"] == "http.response.body":
            await self.reads.wait()
        await super().take(message)


@pytest.fixture
def source(monkeypatch: pytest.MonkeyPatch) -> ContentSource:
    """A gateway with room for two responses, one for each client, and no patience."""
    monkeypatch.setattr(workers, "RESPONSES", 2)
    monkeypatch.setattr(workers, "RESPONSES_PER_CLIENT", 1)
    monkeypatch.setattr(workers, "LONG_WALKS", 1)
    monkeypatch.setattr(workers, "PATIENCE", 0.001)
    store = MemoryBlockstore()
    costly.add_leaf(store, CONTENT)
    return ContentSource(store, MemoryRecords())


@pytest.mark.parametrize(("query", "room"), [("", 2), ("format=raw", 2), ("format=car", 1)])
def test_an_unread_response_gives_way(source: ContentSource, query: str, room: int) -> None:
    async def story() -> None:
        blocked = [Client(source, f"192.0.2.{number}", query) for number in range(room)]
        await until_async(lambda: all(client.status for client in blocked))
        honest = Client(source, "192.0.2.99", query)
        honest.reads.set()
        await until_async(honest.task.done)
        assert honest.complete
        assert CONTENT in honest.body
        assert any(client.task.done() and not client.complete for client in blocked)

    asyncio.run(story())


def test_a_network_waits_behind_its_own_slow_response(source: ContentSource) -> None:
    async def story() -> None:
        slow, second = (Client(source, f"2001:db8::{number}", "") for number in (1, 2))
        other = Client(source, "2001:db8:0:1::1", "")
        second.reads.set()
        other.reads.set()
        await other.task
        assert not second.status
        slow.reads.set()
        await asyncio.gather(slow.task, second.task)
        assert slow.body == second.body == other.body == CONTENT

    asyncio.run(story())


def test_a_client_cannot_take_all_threads_by_hanging_up() -> None:
    gateway, may_end, begun = GatewayWorkers(), threading.Event(), list[None]()

    def decode() -> None:
        begun.append(None)
        may_end.wait()

    async def story() -> None:
        for count in range(1, workers.THREADS + 1):
            asking = asyncio.create_task(gateway.run(request_from("192.0.2.1"), decode))
            await asyncio.sleep(0)
            await until_async(lambda: len(begun) >= min(count, 2))  # noqa: B023 - awaited here
            asking.cancel()
            await asyncio.wait([asking])
        other = asyncio.create_task(gateway.run(request_from("192.0.2.2"), lambda: len(begun)))
        await until_async(other.done)
        assert other.result() == workers.THREADS_PER_CLIENT
        may_end.set()
        assert await gateway.run(request_from("192.0.2.1"), lambda: "again") == "again"

    try:
        asyncio.run(story())
    finally:
        may_end.set()
        gateway.close()
