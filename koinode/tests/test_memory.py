"""The bodies of requests and responses take limited memory, however many and however nested."""

from __future__ import annotations

import asyncio
import gc
import tracemalloc
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests import raw
from tests.listener import FullPeer
from tests.nodes import make, partial_node
from tests.test_server import ask

from koinode import RID, Event, EventType, KoiNetNode, server
from koinode.canonical import content_hash, wire_form
from koinode.errors import UnusableAnswer
from koinode.memory import DecodedSize
from koinode.responder import Responder

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from koinode import NodeInterface

MEGABYTE = b" " * (1 << 20)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeInterface]:
    made = make(tmp_path / "node", base_url="http://127.0.0.1:9/koi-net")
    yield made
    made.store.close()


@pytest.mark.parametrize(
    "item", [b"[]", b"[[[[0]]]]", b"{}", b'{"ab":{"cd":1.5}}', b'"ab"', b'"\\ud83d\\ude00%s"']
)
def test_the_estimate_is_close_to_the_decoded_size_or_above(item: bytes) -> None:
    body = b"[%s]" % b",".join([item.replace(b"%s", b"x" * 500)] * 2000)
    size = DecodedSize()
    for start in range(0, len(body), 1000):
        size.add(body[start : start + 1000])
    tracemalloc.start()
    try:
        msgspec.json.decode(body)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 1.2 * size.total


@pytest.mark.parametrize("text", ["x", "\n"])
def test_the_canonical_forms_of_a_long_string_take_a_few_copies_of_it(text: str) -> None:
    # The number makes both forms search the JSON for strings.
    contents = {"text": text * 200_000, "number": 1e21}
    tracemalloc.start()
    try:
        wire_form(contents)
        content_hash(contents)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 20 * 200_000


@pytest.mark.parametrize("part", ["rid", "type", "key", "contents"])
def test_a_refused_message_takes_a_few_copies_and_leaves_nothing_in_caches(
    node: NodeInterface, part: str
) -> None:
    peer, long = raw.Peer(), "x" * 3_000_000
    if part == "key":
        peer.public_key = long
    rid = {"rid": f"orn:test.note:{long}", "type": f"orn:{long}:1"}.get(part, "orn:test.note:1")
    contents = {"text": long if part == "contents" else ""}
    events = [*peer.introduction(), raw.event("NEW", rid, contents)]
    payload = {"type": "events_payload", "events": events}
    body = raw.compact(peer.envelope(payload, str(node.identity.rid), signed={}))
    tracemalloc.start()
    try:
        assert Responder(node).broadcast(body).status in {400, 422}
        gc.collect()
        kept, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert kept < len(long)
    assert peak < 8 * len(body)


def test_a_short_body_of_many_lists_is_too_large(node: NodeInterface) -> None:
    async def run() -> list[int]:
        async with server.running(node) as application:
            bodies = (b'{"x":[' + b"[]," * 300_000 + b"[]]}", b'{"x":"%s"}' % (MEGABYTE * 15))
            return [(await ask(application, raw.RIDS, [body]))[0] for body in bodies]

    assert asyncio.run(run()) == [413, 200]


def test_unfinished_bodies_give_way_to_other_requests(node: NodeInterface) -> None:
    async def run() -> None:
        async with server.running(node) as application:
            unfinished = [
                asyncio.create_task(ask(application, raw.RIDS, [*[MEGABYTE] * 15, None]))
                for _ in range(10)
            ]
            for body in (b"{}", b"{}" + MEGABYTE * 12):
                honest = asyncio.create_task(ask(application, raw.RIDS, [body[:1], body[1:]]))
                assert (await honest)[0] == 200
            statuses = [task.result()[0] for task in unfinished if task.done()]
            # Two of them fit into 40 MiB, and one beside the second honest body.
            assert statuses == [503] * 9
            for task in unfinished:
                task.cancel()

    asyncio.run(run())


def test_answers_that_nobody_reads_are_given_up_and_their_events_kept(
    node: NodeInterface, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "MAX_BODIES_BYTES", 1 << 20)
    peers = [KoiNetNode("peer", str(number)) for number in range(2)]
    large = Event.from_rid(EventType.FORGET, RID.from_string("orn:a.b:" + "c" * 600_000))
    node.network.outbox.push(large.signed_form(), peers)

    async def poll(application: server.App, peer: KoiNetNode) -> None:
        async def receive() -> dict[str, Any]:
            return {"type": "http.request", "body": raw.compact({"rid": str(peer)})}

        async def send(message: Any) -> None:
            if message["type"] == "http.response.body":
                await asyncio.Event().wait()

        scope = {"type": "http", "method": "POST", "path": raw.POLL, "headers": []}
        await application(scope, receive, send)

    async def run() -> None:
        async with server.running(node) as application:
            polls = [asyncio.create_task(poll(application, peer)) for peer in peers]
            done, waiting = await asyncio.wait(
                polls, timeout=20, return_when=asyncio.FIRST_COMPLETED
            )
            assert [task.result() for task in done] == [None]
            given_up = peers[polls.index(done.pop())]
            # A node of koi-net confirms an answer just by polling again.
            assert node.network.outbox.poll(given_up) is not None
            waiting.pop().cancel()

    asyncio.run(run())


@pytest.mark.process
def test_the_response_of_a_stranger_has_the_limit_of_a_request(tmp_path: Path) -> None:
    with (
        FullPeer() as stranger,
        partial_node(tmp_path / "node", is_stranger=lambda _: True) as node,
    ):
        rid = RID.from_string(stranger.rid)
        stranger.misbehave = lambda _: (200, b"[" + b"[]," * 300_000 + b"[]]")
        with pytest.raises(UnusableAnswer, match="too large"):
            node.network.request_handler.fetch_rids(node=rid, url=stranger.base_url)
