"""What a node takes from outside has bounds: its queue, its database, each peer's lane."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests import raw
from tests.nodes import full_node, make, until

from koinode import RID, Bundle, Event, EventType, KnowledgeSource, KoiNetNode
from koinode import outbox as outboxes
from koinode.processor import inbox, interface
from koinode.responder import Responder
from koinode.store import Store

if TYPE_CHECKING:
    from pathlib import Path

PEER = KoiNetNode("peer", "1")


def note(number: int) -> Bundle:
    return Bundle.generate(RID.from_string(f"orn:test.note:{number}"), {"text": "x" * 1000})


def test_full_queue_returns_503(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """503 and when to come back; what is processed makes room again."""
    with full_node(tmp_path / "node", allow_unsigned=True) as node:
        peer = raw.PlainPeer()
        url, rid = str(node.identity.profile.base_url), str(node.identity.rid)
        assert peer.broadcast(url, rid, peer.introduction()).status == 200
        until(lambda: node.cache.exists(RID.from_string(peer.rid)))
        monkeypatch.setattr(inbox, "MAX_QUEUED", -1)
        event = raw.event("NEW", "orn:test.note:1", {"v": 1})
        busy = peer.broadcast(url, rid, [event])
        assert (busy.status, busy.headers["retry-after"]) == (503, "5")
        monkeypatch.undo()
        assert peer.broadcast(url, rid, [event]).status == 200
        until(lambda: node.cache.exists(RID.from_string("orn:test.note:1")))


def test_full_database_refuses_new_objects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """What is known may still change, and what this node says itself is always kept."""
    monkeypatch.setattr(interface, "CHECK_EVERY", 1)
    node = make(tmp_path / "node", max_bytes=1)
    node.start()
    known, own, new = note(1), note(2), note(3)
    assert node.cache.write(known)
    node.processor.handle(bundle=own)
    for bundle in (new, Bundle.generate(own.rid, {"v": 2})):
        event = Event.from_bundle(EventType.NEW, bundle)
        node.processor.handle(event=event, source=KnowledgeSource.External)
    node.processor.flush_kobj_queue()
    assert node.cache.exists(own.rid)
    assert not node.cache.exists(new.rid)
    assert f"refused {new.rid} from a node that does not sign: the database is full" in caplog.text
    node.close()


def test_full_lane_drops_the_oldest_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A node that never polls again costs a bounded amount, and loses what is oldest."""
    monkeypatch.setattr(outboxes, "MAX_PER_LANE", 500)
    store = Store(tmp_path / "x.sqlite3")
    outbox = outboxes.Outbox(store)
    event = Event.from_rid(EventType.FORGET, PEER).signed_form()
    with store.change():
        for _ in range(3000):
            outbox.push(event, [PEER], later=True)
    assert outbox.size(PEER) == 500
    assert caplog.messages == [f"the queue for {PEER} is full, dropping its oldest events"]
    batch = outbox.poll(PEER)
    assert batch is not None
    assert batch.last == 3000
    store.close()


@pytest.mark.parametrize("are_strangers", [False, True])
def test_lanes_share_a_quota_and_the_longest_lose_their_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, are_strangers: bool
) -> None:
    """Subscribers that never poll cost a bounded amount together, and others lose nothing."""
    limit = "MAX_QUEUED_FOR_STRANGERS" if are_strangers else "MAX_QUEUED_BYTES"
    monkeypatch.setattr(outboxes, limit, 1 << 20)
    idle = [KoiNetNode("idle", str(number)) for number in range(20)]
    received = 0
    for _ in range(3):  # What is queued still counts after a restart.
        store = Store(tmp_path / "x.sqlite3")
        outbox = outboxes.Outbox(store)
        outbox.is_stranger = lambda _: are_strangers
        for number in range(30):
            event = Event.from_bundle(EventType.NEW, note(number)).signed_form()
            outbox.push(event, [*idle, PEER])
            batch = outbox.poll(PEER, received=received)
            assert batch is not None
            assert batch.events == [event]
            received = batch.last
        assert store.size < 1.25 * (1 << 20)
        store.close()


def test_a_lane_that_was_emptied_while_sending_works_again(tmp_path: Path) -> None:
    store = Store(tmp_path / "x.sqlite3")
    outbox = outboxes.Outbox(store)
    outbox.push(b"1", [PEER])
    outbox.attempt(PEER, 1, "the signature of the first")
    outbox.drop(PEER)
    outbox.push(b"2", [PEER])
    assert outbox.batch(PEER) == outboxes.Batch(2, 2, [b"2"])
    store.close()


@pytest.mark.parametrize(
    "name", ["x" * 1000, "😀" * 250, "\x01" * 170], ids=["ascii", "emoji", "escaped"]
)
def test_the_rid_of_a_sender_has_a_limit(tmp_path: Path, name: str) -> None:
    with full_node(tmp_path / "node") as node:
        peer = raw.Peer(name)
        url, rid = str(node.identity.profile.base_url), str(node.identity.rid)
        assert peer.broadcast(url, rid, peer.introduction()).status == 422


def test_a_long_hash_is_not_stored_and_loses_no_other_event(tmp_path: Path) -> None:
    node = make(tmp_path / "node", base_url="http://127.0.0.1:9/koi-net")
    node.start()
    padded, honest = raw.Peer(), raw.Peer()
    events = [padded.introduction()[1], honest.introduction()[1]]
    events[0]["manifest"]["sha256_hash"] = "0" * 1_000_000
    payload = {"type": "events_payload", "events": events}
    body = raw.compact(padded.envelope(payload, str(node.identity.rid)))
    assert Responder(node).broadcast(body).status == 200
    node.processor.flush_kobj_queue()
    assert node.cache.exists(RID.from_string(honest.rid))
    assert node.store.size < 500_000
    node.close()


def test_a_restored_lane_continues_after_what_its_poller_has_received(tmp_path: Path) -> None:
    store = Store(tmp_path / "x.sqlite3")
    outbox = outboxes.Outbox(store)
    outbox.push(b"new", [PEER])
    assert outbox.poll(PEER, received=5) == outboxes.Batch(6, 6, [b"new"])
    assert outbox.poll(PEER, received=6) is None
    store.close()


def test_a_huge_number_in_a_poll_confirms_nothing(tmp_path: Path) -> None:
    node = make(tmp_path / "node")
    headers = {"koi-received": f"{node.network.outbox.epoch}:{'9' * 20}"}
    body = raw.compact({"rid": str(PEER)})
    assert Responder(node).answer("/events/poll", body, headers).status == 200
    outbox = node.network.outbox
    outbox.push(b"{}", [PEER])
    batch = outbox.poll(PEER, 0, received=10**17 - 1)
    assert batch is not None
    assert batch.last == 1
    node.close()
