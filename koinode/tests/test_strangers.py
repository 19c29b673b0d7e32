"""A stranger cannot speak for another node, or make its events wait."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from koinode import RID, Bundle, Event, EventType, KoiNetEdge, KoiNetNode, NodeInterface, RIDType
from koinode.model import to_plain
from koinode.protocol import wire
from koinode.protocol.edge import EdgeProfile, EdgeStatus, EdgeType
from koinode.responder import Responder
from koinode.testing import Ring

NOTE = RIDType.from_string("orn:test.note")
BLOCK = RID.from_string("orn:test.note:block")
ME, FRIEND, STRANGER = 0, 1, 2


def is_stranger(node: KoiNetNode | None) -> bool:
    return node is None or node.name == f"node{STRANGER}"


@pytest.fixture
def ring(tmp_path: Path) -> Iterator[Ring]:
    with Ring(3, tmp_path, rid_types=[NOTE], is_stranger=is_stranger) as made:
        yield made


def send(sender: NodeInterface, receiver: NodeInterface, events: list[Event]) -> None:
    payload = wire.events_payload([event.signed_form() for event in events])
    body, _ = sender.envelopes.seal(payload, receiver.identity.rid)
    assert Responder(receiver).broadcast(body).status == 200


def from_the_future(ring: Ring, rid: RID, contents: dict[str, Any]) -> Event:
    bundle = Bundle.generate(rid, contents, now=ring.clock() + timedelta(minutes=9))
    return Event.from_bundle(EventType.NEW, bundle)


def edge(source: KoiNetNode, target: KoiNetNode, status: EdgeStatus) -> dict[str, Any]:
    plain: dict[str, Any] = to_plain(
        EdgeProfile(source, target, EdgeType.WEBHOOK, status, [KoiNetNode])
    )
    return plain


@pytest.mark.parametrize("status", EdgeStatus)
@pytest.mark.parametrize("ends", [(FRIEND, ME), (ME, FRIEND), (ME, ME)])
def test_an_edge_of_this_node_counts_only_from_its_other_end(
    ring: Ring, ends: tuple[int, int], status: EdgeStatus
) -> None:
    source, target = (ring[end].identity.rid for end in ends)
    forged = from_the_future(ring, KoiNetEdge("forged"), edge(source, target, status))
    send(ring[STRANGER], ring[ME], [forged])
    ring.settle()
    assert not any(node.cache.exists(forged.rid) for node in ring.nodes)
    ring[FRIEND].processor.handle(bundle=Bundle.generate(BLOCK, {}, now=ring.clock()))
    ring.settle()
    assert ring[ME].cache.exists(BLOCK)


def test_a_stranger_cannot_take_the_rid_of_a_subscription(ring: Ring) -> None:
    me, stranger = ring[ME].identity.rid, ring[STRANGER].identity.rid
    newcomer = ring.add().identity.rid
    contents = edge(stranger, KoiNetNode("other", "1"), EdgeStatus.APPROVED)
    rids = KoiNetEdge.generate(me, newcomer), KoiNetEdge.generate(newcomer, me)
    send(ring[STRANGER], ring[ME], [from_the_future(ring, rid, contents) for rid in rids])
    ring.settle()
    assert ring[ME].graph.delivers(me, newcomer, NOTE)
    assert ring[ME].graph.delivers(newcomer, me, NOTE)


def test_a_node_corrects_a_profile_that_a_stranger_has_made_up_for_it(ring: Ring) -> None:
    newcomer = ring.add().identity
    contents = newcomer.bundle.contents | {"base_url": "http://node2/elsewhere"}
    send(ring[STRANGER], ring[ME], [from_the_future(ring, newcomer.rid, contents)])
    ring[ME].processor.flush_kobj_queue()
    assert ring[ME].network.outbox.is_stranger(newcomer.rid), "until it has sent its profile itself"
    ring.settle()
    assert ring[ME].graph.get_node_profile(newcomer.rid) == newcomer.profile
    assert not ring[ME].network.outbox.is_stranger(newcomer.rid)


def test_the_introducer_loses_its_say_once_a_node_has_sent_its_own_profile(ring: Ring) -> None:
    newcomer = ring.add().identity
    send(ring[STRANGER], ring[ME], [Event.from_bundle(EventType.NEW, newcomer.bundle)])
    ring[ME].processor.flush_kobj_queue()
    assert not ring[ME].graph.is_first_hand(newcomer.rid)
    ring.settle()
    send(ring[STRANGER], ring[ME], [Event.from_rid(EventType.FORGET, newcomer.rid)])
    ring[ME].processor.flush_kobj_queue()
    assert ring[ME].graph.is_first_hand(newcomer.rid)
    ring.kill(ME)
    ring.restart(ME)
    assert ring[ME].graph.is_first_hand(newcomer.rid)


@pytest.mark.parametrize(("room", "queued"), [(2**20, 101), (100, 1)])
def test_what_a_friend_forwards_of_strangers_does_not_hold_up_its_own_events(
    ring: Ring, monkeypatch: pytest.MonkeyPatch, room: int, queued: int
) -> None:
    monkeypatch.setattr("koinode.processor.inbox.MAX_UNTRUSTED_BYTES", room)
    rids = [*(KoiNetNode("made-up", str(number)) for number in range(100)), BLOCK]
    send(ring[FRIEND], ring[ME], [from_the_future(ring, rid, {}) for rid in rids])
    processor = ring[ME].processor
    assert (processor.queue_size, processor.queue_size_without_strangers) == (queued, 1)


def test_nothing_is_fetched_for_a_stranger(ring: Ring) -> None:
    ring.network.paths.clear()
    send(ring[STRANGER], ring[ME], [Event.from_rid(EventType.NEW, BLOCK)] * 100)
    ring[ME].processor.flush_kobj_queue()
    assert (ring[ME].processor.queue_size, ring.network.paths.total()) == (0, 0)


def test_the_event_of_a_friend_waits_for_no_queue_of_strangers(ring: Ring) -> None:
    inbox = ring[ME].inbox
    flood = [Event.from_rid(EventType.FORGET, KoiNetEdge(str(number))) for number in range(2000)]
    send(ring[STRANGER], ring[ME], flood)
    send(ring[FRIEND], ring[ME], [Event.from_bundle(EventType.NEW, Bundle.generate(BLOCK, {}))])
    assert (inbox.size, ring[ME].processor.queue_size_without_strangers) == (2001, 1)
    assert BLOCK in [item.kobj.rid for item in (inbox.take(), inbox.take()) if item]


def test_a_stranger_cannot_bar_a_rid_for_its_author(ring: Ring) -> None:
    events = [from_the_future(ring, BLOCK, {}), Event.from_rid(EventType.FORGET, BLOCK)]
    send(ring[STRANGER], ring[ME], events)
    ring[ME].processor.flush_kobj_queue()
    true = Bundle.generate(BLOCK, {"v": 1}, now=ring.clock())
    send(ring[FRIEND], ring[ME], [Event.from_bundle(EventType.NEW, true)])
    ring[ME].processor.flush_kobj_queue()
    assert ring[ME].cache.read(BLOCK) == true
