"""A peer that was forgotten is told so, and one that introduces itself again never is."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

import pytest
from tests import raw
from tests.listener import FullPeer
from tests.nodes import full_node, partial_node, until

from koinode import RID, Event, EventType, KnowledgeSource, KoiNetNode, NodeInterface
from koinode.processor.default_handlers import coordinator_handlers
from koinode.rid import KoiNetEdge

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

ASK = {"type": "fetch_rids", "rid_types": ["orn:test.none"]}


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeInterface]:
    with full_node(tmp_path / "node", allow_unsigned=False) as node:
        yield node


def asked(node: NodeInterface, peer: raw.Peer) -> raw.Answer:
    assert node.identity.profile.base_url is not None
    return peer.send(node.identity.profile.base_url, str(node.identity.rid), raw.RIDS, ASK)


def introduced(node: NodeInterface, peer: raw.Peer) -> None:
    assert node.identity.profile.base_url is not None
    rid = str(node.identity.rid)
    answer = peer.broadcast(node.identity.profile.base_url, rid, peer.introduction())
    assert answer.status == 200


def test_forgotten_peer_is_unknown_until_its_introduction(node: NodeInterface) -> None:
    peer = raw.Peer()
    rid = RID.from_string(peer.rid)
    introduced(node, peer)
    assert asked(node, peer).status == 200, "at once, before the profile is processed"
    until(lambda: node.cache.exists(rid))
    node.processor.handle(rid=rid, event_type=EventType.FORGET)
    until(lambda: not node.cache.exists(rid))
    assert asked(node, peer).json["error"] == "unknown_node"
    introduced(node, peer)
    assert asked(node, peer).status == 200
    until(lambda: node.cache.exists(rid))


def test_peer_stays_known_during_a_new_introduction(node: NodeInterface) -> None:
    peer = raw.Peer()
    for _ in range(30):
        introduced(node, peer)
        assert [asked(node, peer).status for _ in range(3)] == [200] * 3


def test_unknown_node_is_answered_with_new_and_no_forget(
    node: NodeInterface,
) -> None:
    """Nodes of koi-net 2 accept an introduction, and know its sender a moment later."""
    unknown = (400, raw.compact({"type": "error_response", "error": "unknown_node"}))
    with FullPeer() as peer:
        introduced(node, peer)
        until(lambda: node.cache.exists(RID.from_string(peer.rid)))
        answers = iter([unknown])
        peer.misbehave = lambda _: next(answers, "behave")
        event = Event.from_rid(EventType.FORGET, RID.from_string("orn:test.note:1"))
        node.network.push_event_to(event, RID.from_string(peer.rid))  # type: ignore[arg-type]
        until(lambda: "orn:test.note:1" in {event["rid"] for event in peer.heard})
        announced = [event for event in peer.heard if event["rid"] == str(node.identity.rid)]
        assert [event["event_type"] for event in announced] == ["NEW"]


def test_slow_peer_gets_one_introduction(node: NodeInterface) -> None:
    """However many requests it answers with `unknown_node` until it has learned of this node."""
    unknown = (400, raw.compact({"type": "error_response", "error": "unknown_node"}))
    with FullPeer() as peer:
        introduced(node, peer)
        target = RID.from_string(peer.rid)
        until(lambda: node.cache.exists(target))
        answers: Iterator[Any] = iter([unknown, "behave", unknown, unknown, unknown])
        peer.misbehave = lambda _: next(answers, "behave")
        for _ in range(3):
            node.network.request_handler.fetch_rids(target)
        announced = [event for event in peer.heard if event["rid"] == str(node.identity.rid)]
        assert [event["event_type"] for event in announced] == ["NEW"]
        assert next(answers, None) is None


def test_a_subscriber_may_repeat_an_earlier_proposal_after_a_forget(node: NodeInterface) -> None:
    """Coordinators of koi-net 2 propose, forget and propose, and the node may be faster."""
    with FullPeer() as peer:
        introduced(node, peer)
        until(lambda: node.cache.exists(RID.from_string(peer.rid)))
        me, url = str(node.identity.rid), node.identity.profile.base_url
        rid, start = raw.edge_rid(me, peer.rid), datetime.now(UTC)
        edge = {"source": me, "target": peer.rid, "edge_type": "WEBHOOK", "status": "PROPOSED"}
        contents = edge | {"rid_types": [raw.NODE]}
        assert url is not None

        def approvals() -> list[str]:
            found = [event for event in peer.heard if event["rid"] == rid]
            return [one["manifest"]["timestamp"] for one in found if one["event_type"] == "UPDATE"]

        peer.broadcast(url, me, [raw.event("NEW", rid, contents, at=start)])
        until(lambda: len(approvals()) == 1)
        again = raw.event("NEW", rid, contents, at=start + timedelta(microseconds=1))
        peer.broadcast(url, me, [raw.event("FORGET", rid), again])
        until(lambda: len(set(approvals())) == 2)
        assert node.graph.get_edge_profile(rid=KoiNetEdge(rid.rpartition(":")[2])) is not None


def test_a_proposal_of_a_node_whose_clock_is_ahead_is_approved(node: NodeInterface) -> None:
    with FullPeer() as peer:
        introduced(node, peer)
        until(lambda: node.cache.exists(RID.from_string(peer.rid)))
        me, url = str(node.identity.rid), node.identity.profile.base_url
        edge = {"source": me, "target": peer.rid, "edge_type": "WEBHOOK", "status": "PROPOSED"}
        rid, ahead = raw.edge_rid(me, peer.rid), datetime.now(UTC) + timedelta(minutes=5)
        assert url is not None
        peer.broadcast(url, me, [raw.event("NEW", rid, edge | {"rid_types": []}, at=ahead)])
        until(lambda: ("UPDATE", rid) in {(e["event_type"], e["rid"]) for e in peer.heard})


@pytest.mark.full
@pytest.mark.parametrize("by", ["URL", "RID@URL"])
def test_node_rejoins_a_coordinator_that_sent_forget(tmp_path: Path, by: str) -> None:
    options = {"allow_unsigned": False, "event": [KoiNetNode], "handlers": coordinator_handlers}
    with full_node(tmp_path / "hub", **options) as hub:
        url = hub.identity.profile.base_url
        contact = url if by == "URL" else f"{hub.identity.rid}@{url}"
        with partial_node(tmp_path / "leaf", first_contact=contact, allow_unsigned=False) as leaf:

            def heard() -> bool:
                for event in leaf.network.poll_neighbors():
                    leaf.processor.handle(event=event, source=KnowledgeSource.External)
                leaf.processor.flush_kobj_queue()
                return leaf.cache.exists(hub.identity.rid)

            until(heard)
            leave = Event.from_rid(EventType.FORGET, hub.identity.rid)
            hub.network.push_event_to(leave, leaf.identity.rid)
            until(lambda: not heard())
            until(heard)
