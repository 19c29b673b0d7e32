"""Requests without a valid token have one budget for their heads and bodies, on every port."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import select
import socket
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import pytest
from tests.lib.nodes import LocalNode, node
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.node.http.wire import converse

from dpip.node.http import stranger_budget
from dpip.node.http.server import serve
from dpip.node.http.stranger_budget import FREE_BODY, FREE_HEAD, StrangerBudget

pytestmark = pytest.mark.promise(name="availability")

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

BODY = 100_000
LARGE_HEAD = {"x-padding": "x" * 5000}


@pytest.fixture(autouse=True)
def _small_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stranger_budget, "BODIES_PER_ADDRESS", 3 * BODY)
    monkeypatch.setattr(stranger_budget, "BODIES", 5 * BODY)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[LocalNode]:
    with node(tmp_path, "--offline", DPIP_CLUSTER="127.0.0.1", DPIP_PEER_PORT="0") as running:
        yield running


def status_of(port: int, path: str, headers: dict[str, str], body: bytes | None = None) -> int:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as client:
        client.request("GET" if body is None else "POST", path, body, headers)
        return client.getresponse().status


def peer_port(server: LocalNode) -> int:
    return until(lambda: server.node.features.peers.network.local.port)


def main_port(server: LocalNode) -> int:
    return urlsplit(server.url).port or 0


@pytest.mark.process
def test_unfinished_bodies_share_one_budget_on_all_ports(server: LocalNode) -> None:
    head = b"POST /team/ HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % (2 * BODY)
    with contextlib.ExitStack() as stack:
        clients = []
        for _ in range(10):
            client = stack.enter_context(socket.create_connection(("127.0.0.1", main_port(server))))
            with contextlib.suppress(ConnectionError):
                client.sendall(head + bytes(BODY))
            clients.append(client)
        # The server answers none of them, so those that can be read are closed.
        until(lambda: len(select.select(clients, [], [], 0)[0]) == 7)
        until(lambda: server.node.core.stranger_budget._all_bodies == 3 * BODY)
        # Their address has no room left, not even on another port. The largest body has to go.
        peer = stack.enter_context(socket.create_connection(("127.0.0.1", peer_port(server))))
        peer.sendall(head + bytes(BODY // 4))
        until(lambda: len(select.select(clients, [], [], 0)[0]) == 8)


@pytest.mark.process
def test_a_token_and_small_requests_are_spared_by_the_budget(
    server: LocalNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, secret = main_port(server), token(server)
    monkeypatch.setattr(stranger_budget, "BODIES_PER_ADDRESS", 0)
    monkeypatch.setattr(stranger_budget, "HEAD_RATE_PER_ADDRESS", 1)

    assert status_of(port, "/healthz", LARGE_HEAD) == 503
    assert status_of(peer_port(server), "/", LARGE_HEAD) == 503
    assert status_of(port, "/healthz", LARGE_HEAD | {"authorization": "Bearer made-up"}) == 503
    with pytest.raises(ConnectionError):
        status_of(port, "/team/", {}, bytes(BODY))

    assert status_of(port, "/healthz", LARGE_HEAD | {"authorization": f"Bearer {secret}"}) == 200
    assert upload(server, secret, wheel("acme-tool", "1.0", size=10 * BODY))[0] == 200
    assert status_of(port, "/healthz", {}) == 200
    assert status_of(port, "/team/", {}, bytes(FREE_BODY)) == 400, "it is read, and is no query"


def test_large_heads_wait_for_their_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    delays: list[int] = []

    async def note_delay(seconds: float) -> None:
        delays.append(round(seconds / 1000))

    # Each head takes 4,000 seconds of its address, and 1,000 seconds of all.
    monkeypatch.setattr(stranger_budget, "HEAD_RATE_PER_ADDRESS", 1)
    monkeypatch.setattr(stranger_budget, "HEAD_RATE", 4)
    monkeypatch.setattr(stranger_budget, "BURST", 4001)
    monkeypatch.setattr(stranger_budget, "MAX_WAIT", 4500)
    monkeypatch.setattr(asyncio, "sleep", note_delay)

    async def enter(addresses: str) -> list[bool]:
        budget = StrangerBudget()
        return [await budget.wait_for_head(each.encode(), FREE_HEAD + 4000) for each in addresses]

    assert asyncio.run(enter("aaab")) == [True, True, False, True]
    assert delays == [4]
    delays.clear()
    assert asyncio.run(enter("abcdefghi")) == [True] * 8 + [False]
    assert delays == [1, 2, 3, 4]


@dataclass(eq=False)
class Sender:
    address: bytes
    has_unread_body: bool = True
    is_refused: bool = False

    def refuse_body(self) -> None:
        self.is_refused = True


def test_the_address_that_has_sent_most_loses_its_largest_unfinished_body() -> None:
    budget = StrangerBudget()
    complete, large, small = Sender(b"a", has_unread_body=False), Sender(b"a"), Sender(b"a")
    other, newest = Sender(b"b"), Sender(b"c")
    sizes = {complete: 1.5, large: 1, small: 0.5, other: 2, newest: 0.5}
    for sender, size in sizes.items():
        budget.hold_body(sender, int(size * BODY))
    assert [sender for sender in sizes if sender.is_refused] == [large]


def test_a_body_leaves_the_budget_with_its_request() -> None:
    async def reading(scope: Any, receive: Any, send: Any) -> None:
        while (await receive())["more_body"]:
            pass
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body", "body": b""})

    # `converse` lets the server answer after each packet of an odd length.
    head = b"POST / HTTP/1.1\r\nHost: xy\r\nContent-Length: %d\r\n\r\n" % (BODY + 1)
    packets = [head, bytes(BODY + 1)] * 5
    assert asyncio.run(converse(reading, packets)).count(b"HTTP/1.1 204") == 5


@pytest.mark.process
@pytest.mark.parametrize("first_chunk", [0, 900_000])
def test_a_body_of_tiny_chunks_loses_its_connection(
    server: LocalNode, monkeypatch: pytest.MonkeyPatch, first_chunk: int
) -> None:
    for limit in ("BODIES", "BODIES_PER_ADDRESS"):
        monkeypatch.setattr(stranger_budget, limit, 2**30)

    def post(chunks: list[bytes]) -> bytes:
        head = b"POST /team/ HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
        body = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks if chunk)
        with socket.create_connection(("127.0.0.1", main_port(server))) as client:
            with contextlib.suppress(ConnectionError):
                client.sendall(head + body + b"0\r\n\r\n")
                return client.recv(12)
            return b""

    assert post([bytes(first_chunk), *[b" "] * 16_000]) == b""
    assert post([bytes(first_chunk), *[b" " * 500] * 32]) == b"HTTP/1.1 400"


@pytest.mark.parametrize("reads_body", [False, True])
def test_a_body_whose_response_is_never_read_keeps_no_other_out(reads_body: bool) -> None:
    async def scenario() -> None:
        budget, stop = StrangerBudget(), asyncio.Event()
        url: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        responding: asyncio.Queue[None] = asyncio.Queue()

        async def application(scope: Any, receive: Any, send: Any) -> None:
            is_slow = scope["path"] == "/slow"
            while (reads_body or not is_slow) and (await receive())["more_body"]:
                pass
            await send({"type": "http.response.start", "status": 200, "headers": []})
            if is_slow:
                responding.put_nowait(None)
                await stop.wait()
            await send({"type": "http.response.body", "body": b""})

        async def post(path: bytes, size: int) -> asyncio.StreamReader:
            reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(await url).port)
            stack.callback(writer.close)
            head = b"POST %b HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % (path, size)
            writer.write(head + bytes(size))
            return reader

        server = serve(
            application, host="127.0.0.1", port=0, ready=url.set_result, stop=stop, budget=budget
        )
        serving = asyncio.create_task(server)
        with contextlib.ExitStack() as stack:
            stack.callback(stop.set)
            for _ in range(3):
                await post(b"/slow", BODY)
                await responding.get()
            assert await (await post(b"/", BODY // 2)).read(12) == b"HTTP/1.1 200"
        await serving

    asyncio.run(scenario())
