"""Time-outs limit silence and the lowest rate of a transfer, and not its whole time."""

from __future__ import annotations

import asyncio
import selectors
import socket
from contextlib import closing
from typing import TYPE_CHECKING, Any, TypeVar

import pytest
from tests import raw
from tests.nodes import make, until

from koinode import RID, Bundle, Event, EventType, KoiNetNode, server
from koinode.errors import PeerTooSlow
from koinode.memory import LOWEST_RATE
from koinode.network import interface
from koinode.network.address import AddressPolicy
from koinode.network.caller import Endpoint
from koinode.network.transport import DEFAULT_TIMEOUT, HttpTransport
from koinode.outbox import BATCH_BYTES
from koinode.protocol.api_models import FetchBundles
from koinode.testing import Ring

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterator
    from pathlib import Path

    from koinode import NodeInterface

T = TypeVar("T")
NOTE = RID.from_string("orn:test.note:1")
LINES = [
    pytest.param([(1, 2 * LOWEST_RATE)] * 100, True, id="slow"),
    pytest.param([(1, 1)] * 100, False, id="trickling"),
    pytest.param([(0, 100 * LOWEST_RATE), (60, 1)], False, id="fast, and then silent"),
]
"""Pauses in seconds, each with the bytes that follow it; and whether such a body arrives."""


class _Impatient(selectors.DefaultSelector):
    """Moves a clock forward instead of waiting for a timer."""

    now = 0.0

    def select(self, timeout: float | None = None) -> Any:
        events = super().select(0)
        if not events:
            self.now += min(timeout or 0.0, 0.1)
        return events


def in_virtual_time(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine. Time only passes while it has nothing to do, and no work in a thread."""
    selector = _Impatient()

    class Loop(asyncio.SelectorEventLoop):
        def time(self) -> float:
            return selector.now

        def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:  # type: ignore[override]
            del executor
            future = self.create_future()
            future.set_result(func(*args))
            return future

    with asyncio.Runner(loop_factory=lambda: Loop(selector)) as runner:
        return runner.run(work)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeInterface]:
    with closing(make(tmp_path / "node", base_url="http://127.0.0.1:1/koi-net")) as node:
        yield node


async def request(line: list[tuple[int, int]], body: bytes | None = None, wait: float = 0) -> int:
    """Return the length of a response that starts after `wait` seconds, and comes over a line."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(len(body or b""))
            await asyncio.sleep(wait)
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % sum(n for _, n in line))
            for pause, length in line:
                await asyncio.sleep(pause)
                writer.write(b" " * length)
            await reader.read()

    client = HttpTransport(AddressPolicy(local=True))
    with closing(
        await asyncio.start_server(answer, sock=socket.create_server(("127.0.0.1", 0)))
    ) as s:
        url = f"http://127.0.0.1:{s.sockets[0].getsockname()[1]}/"
        try:
            return len((await client.send(url, body, {}, DEFAULT_TIMEOUT)).body)
        finally:
            await client.close()


@pytest.mark.parametrize(("line", "arrives"), LINES)
def test_reading_a_response(line: list[tuple[int, int]], arrives: bool) -> None:
    if arrives:
        assert in_virtual_time(request(line)) == sum(length for _, length in line)
    else:
        with pytest.raises(PeerTooSlow):
            in_virtual_time(request(line))


def test_a_large_request_gets_the_time_to_be_sent() -> None:
    wait = 3 * DEFAULT_TIMEOUT
    assert in_virtual_time(request([(0, 4)], b" " * BATCH_BYTES, wait)) == 4
    with pytest.raises(PeerTooSlow):
        in_virtual_time(request([(0, 4)], b"{}", wait))


@pytest.mark.parametrize(("line", "arrives"), LINES)
def test_receiving_a_request(
    node: NodeInterface, line: list[tuple[int, int]], arrives: bool
) -> None:
    rest, sent = list(line), []

    async def receive() -> dict[str, Any]:
        if not rest:
            return {"type": "http.request", "body": b"{}"}
        pause, length = rest.pop(0)
        await asyncio.sleep(pause)
        return {"type": "http.request", "body": b" " * length, "more_body": True}

    async def send(message: Any) -> None:
        sent.append(message)

    scope = {"type": "http", "method": "POST", "path": raw.RIDS, "headers": []}
    in_virtual_time(server.App(node)(scope, receive, send))
    assert sent[0]["status"] == (200 if arrives else 408)


@pytest.mark.parametrize(("rate", "arrives"), [(2 * LOWEST_RATE, True), (LOWEST_RATE / 4, False)])
def test_sending_a_response(node: NodeInterface, rate: float, arrives: bool) -> None:
    node.cache.write(Bundle.generate(NOTE, {"text": "x" * 200 * LOWEST_RATE}))
    messages, sent = [{"type": "http.request", "body": FetchBundles([NOTE]).to_json()}], []

    async def receive() -> dict[str, Any]:
        if not messages:
            await asyncio.Event().wait()
        return messages.pop()

    async def send(message: Any) -> None:
        await asyncio.sleep(len(message.get("body", b"")) / rate)
        sent.append(message)

    scope = {"type": "http", "method": "POST", "path": raw.BUNDLES, "headers": []}
    in_virtual_time(server.App(node)(scope, receive, send))
    assert ("more_body" not in sent[-1]) == arrives


@pytest.mark.parametrize(("size", "portions"), [(10, [4, 4, 2]), (BATCH_BYTES // 3, [2] * 5)])
def test_a_poll_takes_a_burst_in_portions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int, portions: list[int]
) -> None:
    monkeypatch.setattr(interface, "POLL_LIMIT", 4)
    with Ring(1, tmp_path) as ring:
        contact, line = "http://node0/koi-net", ring.network.line("leaf")
        with closing(make(tmp_path / "leaf", first_contact=contact, transport=line)) as leaf:
            leaf.start()
            until(lambda: ring.step() or ring[0].graph.get_node_profile(leaf.identity.rid))  # type: ignore[func-returns-value]
            while leaf.network.poll_neighbors():
                pass
            event = Event.from_bundle(EventType.NEW, Bundle.generate(NOTE, {"text": "x" * size}))
            for _ in range(10):
                ring[0].network.push_event_to(event, leaf.identity.rid)
            assert [len(leaf.network.poll_neighbors()) for _ in portions] == portions
            assert leaf.network.poll_neighbors() == []


def test_a_slow_poll_holds_back_no_other_and_is_not_repeated(
    node: NodeInterface, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow, fast = (KoiNetNode(name, "0") for name in ("slow", "fast"))
    has_arrived, asked = asyncio.Event(), []

    async def poll_peer(peer: Endpoint) -> list[Event]:
        asked.append(peer.rid)
        if peer.rid == slow:
            await has_arrived.wait()
        return [Event.from_rid(EventType.NEW, NOTE)]

    peers = [(slow, "http://slow"), (fast, "http://fast")]
    monkeypatch.setattr(node.network, "_polled", lambda: peers)
    monkeypatch.setattr(node.network, "_poll_peer", poll_peer)
    node.network.caller.timeout = 0.05
    for _ in range(2):
        assert [peer for peer, _ in node.network.poll()] == [fast]
    assert asked.count(slow) == 1
    node.network.runner.soon(has_arrived.set)
    until(lambda: slow in dict(node.network.poll()))
