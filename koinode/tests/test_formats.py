"""A peer with a key may only understand plain messages; these never count as signed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from koinode import RID, Bundle, EventType, KnowledgeSource, KoiNetNode, RIDType
from koinode.protocol import wire
from koinode.protocol.api_models import BundlesPayload, ManifestsPayload
from koinode.protocol.consts import FETCH_MANIFESTS_PATH
from koinode.responder import ACCEPTED, Reply, Responder
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path

NOTE = RIDType.from_string("orn:test.note")
FIRST, SECOND = (RID.from_string(f"orn:test.note:{number}") for number in (1, 2))


class Impostor(Responder):
    """Has no private key, and offers one note in plain responses."""

    def __init__(self, note: Bundle) -> None:
        self._note = note

    def broadcast(self, body: bytes, numbers: str = "") -> Reply:
        return ACCEPTED

    def answer(self, path: str, body: bytes, headers: Any) -> Reply:
        if path == FETCH_MANIFESTS_PATH:
            return Reply(200, wire.plain_payload(ManifestsPayload([self._note.manifest])))
        return Reply(200, wire.plain_payload(BundlesPayload([self._note])))


class Choosy(Responder):
    """Rejects every message about the first note."""

    def broadcast(self, body: bytes, numbers: str = "") -> Reply:
        is_invalid = str(FIRST).encode() in body
        return Reply(422, b"{}") if is_invalid else super().broadcast(body, numbers)


def write(ring: Ring, rid: RID) -> None:
    ring[0].processor.handle(bundle=Bundle.generate(rid, {}, now=ring.clock()))
    ring.settle()


def test_a_plain_response_does_not_count_as_signed_by_the_node_that_was_asked(
    tmp_path: Path,
) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE], allow_unsigned=True) as ring:
        ring.network.join("impostor", Impostor(Bundle.generate(FIRST, {}, now=ring.clock())))
        alias = KoiNetNode("alias", ring[1].identity.rid.id)
        profile = ring[1].identity.profile.model_copy(
            update={"base_url": "http://impostor/koi-net"}
        )
        ring[0].processor.handle(bundle=Bundle.generate(alias, profile, now=ring.clock()))
        ring[0].processor.flush_kobj_queue()
        ring[0].network.catch_up(alias, [NOTE])
        ring.settle()
        record = ring[0].network.records.record(FIRST)
        assert record is not None
        assert record.source_node is None


def test_a_plain_response_does_not_complete_a_signed_event(tmp_path: Path) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE], allow_unsigned=True) as ring:
        ring.network.join("node1", Impostor(Bundle.generate(FIRST, {}, now=ring.clock())))
        ring[0].processor.handle(
            rid=FIRST,
            event_type=EventType.NEW,
            source=KnowledgeSource.External,
            sender=ring[1].identity.rid,
        )
        ring.settle()
        assert not ring[0].cache.exists(FIRST)


@pytest.mark.parametrize("takes_plain", [False, True])
def test_events_are_still_signed_after_one_was_rejected(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, *, takes_plain: bool
) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        ring[0].envelopes.allow_unsigned = True
        ring[1].envelopes.allow_unsigned = takes_plain
        ring.network.join("node1", Choosy(ring[1]))
        write(ring, FIRST)
        write(ring, SECOND)
        assert caplog.text.count("dropped an event") == 1
        record = ring[1].network.records.record(SECOND)
        assert record is not None
        assert record.source_node == ring[0].identity.rid


def test_a_missed_deletion_arrives_from_a_provider_without_a_key(tmp_path: Path) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE], keyless=True, allow_unsigned=True) as ring:
        write(ring, FIRST)
        assert ring[1].cache.exists(FIRST)
        ring.kill(1)
        ring[0].processor.handle(rid=FIRST, event_type=EventType.FORGET)
        ring[0].processor.flush_kobj_queue()
        ring[0].network.outbox.drop(ring[1].identity.rid)
        ring.restart(1)
        ring.settle()
        assert not ring[1].cache.exists(FIRST)
