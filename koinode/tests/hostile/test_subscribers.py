"""Full peers that subscribe, or are asked for something, and then behave badly."""

from __future__ import annotations

import time
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests import raw
from tests.interop.child import eventually
from tests.listener import Answer, FullPeer
from tests.nodes import full_node, until

from koinode import RID

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.interop.subjects import Subject

pytestmark = pytest.mark.process

NOTE = "orn:test.note"


def introduce(victim: Subject, peer: FullPeer) -> None:
    victim.send_events(peer, *peer.introduction())
    eventually(lambda: victim.knows(peer), "the node knows the peer")


def subscribe(victim: Subject, peer: FullPeer) -> None:
    """Have the peer ask to be called about nodes."""
    contents = {
        "source": victim.rid,
        "target": peer.rid,
        "edge_type": "WEBHOOK",
        "status": "PROPOSED",
        "rid_types": [raw.NODE],
    }
    rid = raw.edge_rid(victim.rid, peer.rid)
    victim.send_events(peer, raw.event("NEW", rid, contents))
    approved = contents | {"status": "APPROVED"}
    eventually(lambda: peer.held(victim.url, victim.rid, rid) == approved, "the edge is approved")


def endless(peer: FullPeer) -> Callable[[str], Answer | str]:
    return lambda _: (200, b'"' + b"x" * 80_000_000)


def slowly(_: str) -> Answer | str:
    time.sleep(8)
    return 200, b"null"


MOODS: dict[str, Callable[[FullPeer], Callable[[str], Answer | str]]] = {
    "unresponsive": lambda peer: peer.unresponsive,
    "hangs-up": lambda _: lambda _: None,
    "error": lambda _: lambda _: (500, b"oh no"),
    "garbage": lambda _: lambda _: (200, b"\x00\xff{{{"),
    "empty": lambda _: lambda _: (200, b""),
    "list": lambda _: lambda _: (200, b"[]"),
    "huge": endless,
    "elsewhere": lambda _: lambda _: (307, b"http://127.0.0.1:1/koi-net/events/broadcast"),
    "slow": lambda _: slowly,
}


@pytest.mark.parametrize("fault", MOODS)
def test_faulty_subscriber_does_not_delay_others(victim: Subject, fault: str) -> None:
    with ExitStack() as stack:
        bad = stack.enter_context(FullPeer(name="bad"))
        good = stack.enter_context(FullPeer(name="good"))
        for peer in (bad, good):
            introduce(victim, peer)
            subscribe(victim, peer)
        bad.misbehave = MOODS[fault](bad)
        started = time.monotonic()
        for n in range(5):
            newcomer = victim.meet(name=f"newcomer{n}")
            eventually(lambda: newcomer.rid in {e["rid"] for e in good.heard}, "the event")  # noqa: B023
        assert time.monotonic() - started < 5 * 8, "each waited for the bad one"


@pytest.mark.parametrize("fault", MOODS)
def test_provider_that_lacks_the_announced_object(victim: Subject, fault: str) -> None:
    """A RID-only event makes the node ask for the rest, of a peer that fails to answer."""
    with FullPeer(name="provider", state=(NOTE,)) as bad:
        introduce(victim, bad)
        bad.misbehave = MOODS[fault](bad)
        victim.send_events(bad, raw.event("NEW", f"{NOTE}:missing-{bad.rid[-8:]}"))
        eventually(lambda: bool(bad.asked(raw.MANIFESTS) or bad.asked(raw.BUNDLES)), "it asks")
        peer = victim.meet()
        rid = f"{NOTE}:meanwhile-{peer.rid[-8:]}"
        started = time.monotonic()
        victim.send_events(peer, raw.event("NEW", rid, {"v": 1}))
        victim.settles(peer, rid, {"v": 1})
        assert time.monotonic() - started < 8, "one provider held everybody up"


def test_a_rid_only_event_is_completed_from_its_sender(victim: Subject) -> None:
    with FullPeer(name="provider", state=(NOTE,)) as peer:
        introduce(victim, peer)
        rid = f"{NOTE}:fetched-{peer.rid[-8:]}"
        peer.holds[rid] = raw.bundle(rid, {"v": 1})
        victim.send_events(peer, raw.event("NEW", rid))
        victim.settles(peer, rid, {"v": 1})


def asked_with(victim: Subject, liar: FullPeer, rid: str, answer: bytes) -> None:
    """Make the node ask about a RID, and have it answered so."""
    liar.misbehave = lambda _: (200, answer)
    before = len(liar.listener.received)
    victim.send_events(liar, raw.event("NEW", rid))
    eventually(lambda: len(liar.listener.received) > before, "it asks")


def test_provider_response_is_validated(victim: Subject) -> None:
    """Answers for another, by another, or about another RID are not taken."""
    with FullPeer(name="liar", state=(NOTE,)) as liar:
        introduce(victim, liar)
        wrong = raw.Peer(name="wrong")
        rid, other = f"{NOTE}:asked-{liar.rid[-8:]}", f"{NOTE}:other-{liar.rid[-8:]}"
        manifests = {"type": "manifests_payload", "not_found": []}
        honest = manifests | {"manifests": [raw.manifest(rid, {"v": 1})]}
        answers = {
            "of-another-key": wrong.envelope(honest, victim.rid),
            "for-another": liar.envelope(honest, wrong.rid),
            "of-another-rid": liar.envelope(
                manifests | {"manifests": [raw.manifest(other, {"v": 1})]}, victim.rid
            ),
            "nothing": liar.envelope(
                {"type": "manifests_payload", "manifests": [], "not_found": [rid]}, victim.rid
            ),
            "unsigned": honest,
        }
        for answer in answers.values():
            asked_with(victim, liar, rid, raw.compact(answer))
        liar.misbehave = lambda _: "behave"
        peer = victim.meet()
        assert peer.held(victim.url, victim.rid, rid) is None
        assert peer.held(victim.url, victim.rid, other) is None


def test_offline_subscriber_receives_missed_events(victim: Subject) -> None:
    with FullPeer(name="away") as peer:
        introduce(victim, peer)
        subscribe(victim, peer)
        peer.misbehave = lambda _: (503, b"")
        missed = [victim.meet(name=f"missed{n}").rid for n in range(6)]
        time.sleep(1)
        peer.misbehave = lambda _: "behave"
        eventually(lambda: set(missed) <= {e["rid"] for e in peer.heard}, "all it missed", 40)
        assert victim.knows(peer), "who was away is not forgotten"


def test_objects_that_a_provider_never_delivers_take_limited_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("koinode.processor.interface.MAX_FETCHES", 3)
    with full_node(tmp_path, allow_unsigned=False) as node, FullPeer() as peer:
        assert node.identity.profile.base_url is not None
        address = node.identity.profile.base_url, str(node.identity.rid)
        peer.broadcast(*address, peer.introduction())
        until(lambda: node.cache.exists(RID.from_string(peer.rid)))
        peer.misbehave = peer.unresponsive
        promised = [raw.event("NEW", f"orn:test.promise:{number}") for number in range(50)]
        peer.broadcast(*address, [*promised, raw.event("NEW", "orn:test.note:1", {})])
        until(lambda: node.cache.exists(RID.from_string("orn:test.note:1")))
        assert node.processor.queue_size <= 4
