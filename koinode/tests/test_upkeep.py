"""What was missed is learned from journals, and subscriptions that were lost are made again."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from koinode import (
    RID,
    Bundle,
    Event,
    EventType,
    KnowledgeSource,
    KoiNetNode,
    NodeInterface,
    RIDType,
)
from koinode.network.upkeep import LONGEST, RECHECK_DELAY, RETRY_INTERVAL
from koinode.protocol.edge import EdgeStatus
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path

NOTE = RIDType.from_string("orn:test.note")
RID_1 = RID.from_string("orn:test.note:1")


def write(ring: Ring, node: NodeInterface, version: int) -> Bundle:
    note = Bundle.generate(RID_1, {"version": version}, now=ring.clock())
    node.processor.handle(bundle=note)
    return note


def held(ring: Ring) -> list[object]:
    return [bundle and bundle.contents for bundle in (n.cache.read(RID_1) for n in ring.nodes)]


def learn_by_way_of(ring: Ring, relay: int, late: int) -> None:
    """Have a node hear of a note from one that did not write it."""
    lost = ring[late].identity.rid
    write(ring, ring[-1], 1)
    ring[-1].processor.flush_kobj_queue()
    ring[-1].network.outbox.drop(lost)
    ring.settle()
    ring[late].network.catch_up(ring[relay].identity.rid, [NOTE])
    ring.settle()
    record = ring[late].cache.record(RID_1)  # type: ignore[attr-defined]
    assert record.source == str(ring[relay].identity.rid)


@pytest.mark.parametrize("forgets", [True, False], ids=["FORGET", "UPDATE"])
def test_change_of_a_forwarded_object_arrives(tmp_path: Path, *, forgets: bool) -> None:
    with Ring(4, tmp_path, rid_types=[NOTE]) as ring:
        learn_by_way_of(ring, relay=1, late=2)
        if forgets:
            ring[-1].processor.handle(rid=RID_1, event_type=EventType.FORGET)
        else:
            write(ring, ring[-1], 2)
        ring.settle()
        for _ in range(2):  # it is asked for at the first, and waited for until the second
            ring.advance(RECHECK_DELAY)
            ring.settle()
        assert held(ring) == [None if forgets else {"version": 2}] * 4


def test_third_node_cannot_change_a_forwarded_object(tmp_path: Path) -> None:
    with Ring(4, tmp_path, rid_types=[NOTE]) as ring:
        learn_by_way_of(ring, relay=1, late=2)
        write(ring, ring[0], 9)
        ring[0].processor.flush_kobj_queue()
        ring.settle()
        ring.advance(LONGEST.total_seconds())
        ring.settle()
        assert held(ring)[1:] == [{"version": 1}] * 3


def test_lost_event_is_read_from_the_journal(tmp_path: Path) -> None:
    with Ring(3, tmp_path, rid_types=[NOTE]) as ring:
        write(ring, ring[0], 1)
        ring[0].processor.flush_kobj_queue()
        ring[0].network.outbox.drop(ring[2].identity.rid)
        ring.settle()
        assert held(ring)[2] is None
        for _ in range(2):
            ring.advance(LONGEST.total_seconds())
        ring.settle()
        assert held(ring)[2] == {"version": 1}


def test_a_provider_that_could_not_be_read_is_read_later(tmp_path: Path) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        write(ring, ring[0], 1)
        ring[0].processor.flush_kobj_queue()
        ring[0].network.outbox.drop(ring[1].identity.rid)
        ring[1].network.cursors.clear()
        ring.network.part(["node0"], ["node1"])
        ring[1].network.catch_up(ring[0].identity.rid, [NOTE])
        for _ in range(10):
            ring.advance(200.0)
        ring.network.heal()
        ring.advance(LONGEST.total_seconds())
        ring.settle()
        assert held(ring)[1] == {"version": 1}


def test_message_from_a_provider_ends_the_backoff(
    tmp_path: Path,
) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        write(ring, ring[0], 1)
        ring[0].processor.flush_kobj_queue()
        ring[0].network.outbox.drop(ring[1].identity.rid)
        ring[1].network.cursors.clear()
        ring.network.part(["node0"], ["node1"])
        ring[1].network.catch_up(ring[0].identity.rid, [NOTE])
        for _ in range(60):
            ring.advance(1.0)
            ring.step()
        assert held(ring)[1] is None
        ring.network.heal()
        ring[0].processor.handle(bundle=Bundle.generate(RID.from_string("orn:test.note:2"), {}))
        for _ in range(10):
            ring.advance(1.0)
            ring.step()
        assert held(ring)[1] == {"version": 1}


def test_journal_interval_grows(tmp_path: Path) -> None:
    with Ring(2, tmp_path) as ring:
        counts = []
        for _ in range(20):
            ring.network.requests = 0
            for _ in range(60):
                ring.advance(1.0)
                ring.settle()
            counts.append(ring.network.requests)
        assert sum(counts[:3]) > 0
        assert sum(counts[10:]) <= 2 * 2 * 2, "two nodes, ten minutes"


def unresponsive(node: NodeInterface) -> list[KoiNetNode]:
    providers = node.graph.get_neighbors("in", EdgeStatus.APPROVED)
    return [rid for rid, _ in node.graph.profiles() if rid not in {*providers, node.identity.rid}]


@pytest.mark.parametrize("loser", [1, 2])
def test_a_subscription_that_was_lost_is_made_again(tmp_path: Path, loser: int) -> None:
    with Ring(3, tmp_path) as ring:
        one, other = ring[1], ring[2]
        edge = one.graph.edge_between(other.identity.rid, one.identity.rid)
        assert edge is not None
        assert not unresponsive(one)
        ring[loser].processor.handle(rid=edge, event_type=EventType.FORGET)
        ring.settle(rounds=3)
        assert unresponsive(one) == [other.identity.rid]
        _wait(ring)
        assert not unresponsive(one)
        assert one.identity.rid in other.graph.get_neighbors("out", EdgeStatus.APPROVED)


def test_a_proposal_that_was_not_answered_is_made_again(tmp_path: Path) -> None:
    with Ring(3, tmp_path) as ring:
        one, other = ring[1], ring[2]
        edge = one.graph.edge_between(other.identity.rid, one.identity.rid)
        assert edge is not None
        proposal = one.cache.read(edge)
        assert proposal is not None
        one.processor.handle(rid=edge, event_type=EventType.FORGET)
        ring.settle(rounds=3)
        contents = {**proposal.contents, "status": "PROPOSED"}
        one.cache.write(Bundle.generate(edge, contents, now=proposal.manifest.timestamp))
        one.graph.generate()
        assert unresponsive(one) == [other.identity.rid]
        _wait(ring)
        assert not unresponsive(one)


def _wait(ring: Ring) -> None:
    """Let the time pass in which a provider is noticed and asked."""
    for _ in range(2):
        ring.advance(2 * RETRY_INTERVAL.total_seconds())
        ring.settle()


def test_forget_that_overtakes_its_object_is_applied(tmp_path: Path) -> None:
    """The author's FORGET overtakes the note, which another node passes on."""
    with Ring(3, tmp_path, rid_types=[NOTE]) as ring:
        author, relay, late = ring.nodes
        for _ in range(8):  # from now on, journals are read every few minutes
            ring.advance(LONGEST.total_seconds())
            ring.settle()
        note = write(ring, author, 1)
        author.processor.flush_kobj_queue()
        author.network.outbox.drop(late.identity.rid)
        author.processor.handle(rid=RID_1, event_type=EventType.FORGET)
        author.processor.flush_kobj_queue()
        author.network.outbox.drop(relay.identity.rid)
        relay.processor.handle(
            event=Event.from_bundle(EventType.NEW, note),
            source=KnowledgeSource.External,
            sender=author.identity.rid,
        )
        relay.processor.flush_kobj_queue()
        ring.settle()  # `late` hears of the end
        assert late.cache.read(RID_1) is None
        late.processor.handle(
            event=Event.from_bundle(EventType.NEW, note),
            source=KnowledgeSource.External,
            sender=relay.identity.rid,
        )
        late.processor.flush_kobj_queue()
        assert late.cache.read(RID_1) is not None
        ring.advance(RECHECK_DELAY)
        late.network.runner.run_pending()  # it asks, and the relay has not heard of the end yet
        gone = Event.from_manifest(EventType.FORGET, note.manifest)
        relay.processor.handle(
            event=gone, source=KnowledgeSource.External, sender=author.identity.rid
        )
        relay.processor.flush_kobj_queue()
        relay.network.outbox.drop(late.identity.rid)
        ring.advance(RETRY_INTERVAL.total_seconds())
        ring.settle()
        assert held(ring) == [None] * 3


def test_events_are_delivered_after_stop_and_start(tmp_path: Path) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        ring[0].stop()
        ring[0].start()
        write(ring, ring[0], 1)
        ring.settle(rounds=10)
        assert ring[0].network.outbox.size(ring[1].identity.rid) == 0
        assert held(ring) == [{"version": 1}] * 2
