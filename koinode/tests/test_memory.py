"""The bodies of requests and responses take limited memory, however many and however nested."""

from __future__ import annotations

import asyncio
import gc
import tracemalloc
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests import raw
from tests.asking import ask
from tests.listener import FullPeer
from tests.nodes import make, partial_node

from koinode import RID, Bundle, Cache, Event, EventType, KoiNetNode, server
from koinode.canonical import content_hash, wire_form
from koinode.errors import UnusableAnswer
from koinode.journal import JournalRid
from koinode.memory import DecodedSize
from koinode.network import transport
from koinode.network.address import AddressPolicy
from koinode.network.response_handler import MAX_JOURNAL_PAGES, PIECE_BYTES
from koinode.protocol.api_models import FetchBundles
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


def write_notes(node: NodeInterface, count: int) -> list[RID]:
    """Store objects of 15 kB."""
    rids = [RID.from_string(f"orn:test.note:{number}") for number in range(count)]
    for rid in rids:
        node.cache.write(Bundle.generate(rid, {"text": "x" * 15_000}))
    return rids


async def fetch(application: server.App, rids: list[RID], *, hangs_up: bool) -> int:
    """Request bundles, and hang up or never read. Return the bytes that the app has written."""
    messages = [{"type": "http.request", "body": FetchBundles(rids).to_json()}]
    written = 0

    async def receive() -> dict[str, Any]:
        if not messages and not hangs_up:
            await asyncio.Event().wait()
        return messages.pop() if messages else {"type": "http.disconnect"}

    async def send(message: Any) -> None:
        nonlocal written
        written += len(message.get("body", b""))
        if message.get("more_body") and not hangs_up:
            await asyncio.Event().wait()

    scope = {"type": "http", "method": "POST", "path": raw.BUNDLES, "headers": []}
    await application(scope, receive, send)
    return written


def test_a_response_is_made_in_small_pieces_and_has_each_object_once(node: NodeInterface) -> None:
    rids = write_notes(node, 30)
    pieces = list(node.network.response_handler.stream(FetchBundles(rids * 10)))
    assert max(map(len, pieces)) < 2 * PIECE_BYTES
    assert len(msgspec.json.decode(b"{" + b"".join(pieces))["bundles"]) == 30


def test_a_listing_of_long_rids_holds_few_of_them(node: NodeInterface) -> None:
    assert isinstance(node.cache, Cache)
    for number in range(50):
        node.cache.write(Bundle.generate(RID.from_string(f"a:{number}{'x' * 20_000}"), {}))
    tracemalloc.start()
    try:
        assert sum(1 for _ in node.cache.scan("rid", durable=True)) == 50
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 500_000


def test_a_response_has_few_pages_of_the_journal(node: NodeInterface) -> None:
    rids: list[RID] = [JournalRid(f"era:{number}") for number in range(10)]
    answer = node.network.response_handler.fetch_bundles(FetchBundles(rids))
    assert [bundle.rid for bundle in answer.bundles] == rids[:MAX_JOURNAL_PAGES]
    assert answer.not_found == rids[MAX_JOURNAL_PAGES:]


def test_a_stream_ends_when_its_client_has_gone(node: NodeInterface) -> None:
    rids = write_notes(node, 50)

    async def run() -> int:
        async with server.running(node) as application:
            return await fetch(application, rids, hangs_up=True)

    assert asyncio.run(run()) < 2 * PIECE_BYTES


@pytest.mark.parametrize(
    ("limit", "value"), [("MAX_BODIES_BYTES", 1 << 20), ("BODY_SECONDS", 0.05)]
)
def test_streams_that_nobody_reads_are_given_up(
    node: NodeInterface, monkeypatch: pytest.MonkeyPatch, limit: str, value: float
) -> None:
    monkeypatch.setattr(server, limit, value)
    rids = write_notes(node, 10)

    async def run() -> None:
        async with server.running(node) as application:
            unread = [
                asyncio.create_task(fetch(application, rids, hangs_up=False)) for _ in range(10)
            ]
            ending = asyncio.as_completed(unread, timeout=20)
            for _ in range(7):  # at most three fit into the budget
                await next(ending)
            for task in unread:
                task.cancel()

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


def test_a_stalled_response_gives_way_to_smaller_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport, "MAX_READ_FROM_STRANGERS", 10_000)
    large_is_counted = asyncio.Event()

    class ObservedSize(DecodedSize):
        def add(self, part: bytes) -> None:
            super().add(part)
            if self.length == 9000:
                large_is_counted.set()

    monkeypatch.setattr(transport, "DecodedSize", ObservedSize)

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            stalls = b"/stalls" in await reader.readuntil(b"\r\n\r\n")
            declared, sent = (9001, 9000) if stalls else (2000, 2000)
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % declared + b" " * sent)
            await reader.read()

    async def run() -> None:
        client = transport.HttpTransport(AddressPolicy(local=True))
        async with await asyncio.start_server(answer, "127.0.0.1") as listener:
            url = f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
            get = partial(client.send, body=None, headers={}, seconds=20, to_stranger=True)
            try:
                stalled = asyncio.create_task(get(f"{url}/stalls"))
                await asyncio.wait_for(large_is_counted.wait(), 20)
                assert len((await get(f"{url}/honest")).body) == 2000
                with pytest.raises(UnusableAnswer, match="too large"):
                    await stalled
            finally:
                await client.close()

    asyncio.run(run())
