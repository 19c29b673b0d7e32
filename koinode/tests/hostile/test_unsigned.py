"""A node that takes both wires: whoever has a key is not spoken for without it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests import raw
from tests.interop.child import OURS, Child
from tests.interop.subjects import Subject

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.process

NOTE = "orn:test.note"


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Child]:
    """Return a coordinator that takes plain and signed messages."""
    home = tmp_path_factory.mktemp("both")
    with Child(OURS, "coordinator", home, allow_unsigned=True) as child:
        yield child


def test_unsigned_poll_for_a_signing_node_is_refused(both: Child) -> None:
    subject = Subject(both, "signed")
    peer = subject.meet(name="keyed")
    stolen = raw.post(subject.url, raw.POLL, {"rid": peer.rid})
    assert stolen.status in {400, 422}
    subject.polled(peer, lambda e: e["rid"] == both.rid)


def test_unsigned_event_cannot_change_a_signed_object(both: Child) -> None:
    signed, plain = Subject(both, "signed"), Subject(both, "plain")
    owner, thief = signed.meet(name="owner"), plain.meet(name="thief")
    rid = f"{NOTE}:{owner.rid[-8:]}"
    signed.send_events(owner, raw.event("NEW", rid, {"owner": True}))
    signed.settles(owner, rid, {"owner": True})
    plain.send_events(thief, raw.event("UPDATE", rid, {"owner": False}))
    plain.send_events(thief, raw.event("FORGET", rid))
    plain.send_events(thief, raw.event("FORGET", owner.rid))
    plain.send_events(thief, raw.event("NEW", owner.rid, owner.profile | {"public_key": None}))
    plain.stays(thief, rid, {"owner": True})
    assert owner.held(signed.url, signed.rid, owner.rid) == owner.profile


def test_unsigned_event_cannot_introduce_a_signing_node(both: Child) -> None:
    """The name of a node with a key ends in the hash of that key."""
    plain, absent = Subject(both, "plain"), raw.Peer(name="absent")
    thief = plain.meet(name="impostor")
    plain.send_events(
        thief, raw.event("NEW", absent.rid, absent.profile | {"public_key": thief.rid})
    )
    plain.stays(thief, absent.rid, None)
