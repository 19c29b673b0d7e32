"""A node whose policy admits more than before gets what it has refused."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

import pytest

from koinode import RID, Bundle, EventType, KnowledgeObject, RIDType
from koinode.errors import UnreachablePeer
from koinode.responder import Reply, Responder
from koinode.testing import Ring

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from koinode.processor.policy import Facts

NOTE = RIDType.from_string("orn:test.note")
RID_1 = RID.from_string("orn:test.note:1")


class Gate:
    """A policy that admits everything or nothing."""

    is_open = True

    def admits(self, kobj: KnowledgeObject, facts: Facts) -> bool:
        del kobj, facts
        return self.is_open


@pytest.fixture
def gate() -> Gate:
    return Gate()


@pytest.fixture
def ring(tmp_path: Path, gate: Gate) -> Iterator[Ring]:
    with Ring(2, tmp_path, rid_types=[NOTE], policy=gate) as ring:
        yield ring


def read_journal(ring: Ring) -> None:
    ring.settle()
    ring[1].network.catch_up(ring[0].identity.rid, ring.rid_types)
    ring.settle()


def test_refused_forget_of_an_object_from_elsewhere_is_applied(ring: Ring, gate: Gate) -> None:
    ring[1].processor.handle(bundle=Bundle.generate(RID_1, {}, now=ring.clock()))
    ring.settle()
    gate.is_open = False
    ring[0].processor.handle(rid=RID_1, event_type=EventType.FORGET)
    read_journal(ring)
    assert ring[1].cache.exists(RID_1)
    gate.is_open = True
    ring[1].network.resynchronize()
    ring.settle()
    assert not ring[1].cache.exists(RID_1)


def test_read_in_progress_does_not_move_the_cursor_forward_again(ring: Ring, gate: Gate) -> None:
    def refuse_then_open(objects: list[KnowledgeObject]) -> None:
        ring[1].processor.accept(objects)
        if not gate.is_open and any(one.rid == RID_1 for one in objects):
            ring[1].processor.flush_kobj_queue()
            gate.is_open = True
            ring[1].network.resynchronize()

    gate.is_open = False
    ring[1].network.on_found = refuse_then_open
    ring[0].processor.handle(bundle=Bundle.generate(RID_1, {}, now=ring.clock()))
    read_journal(ring)
    assert ring[1].cache.exists(RID_1)


@pytest.mark.parametrize("cause", ["full", "clock"])
def test_what_was_refused_for_a_while_comes_after_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        read_journal(ring)
        ahead = timedelta(hours=1 if cause == "clock" else 0)
        monkeypatch.setattr(ring[1].processor._effects, "_is_full", lambda: cause == "full")
        ring[0].processor.handle(bundle=Bundle.generate(RID_1, {}, now=ring.clock() + ahead))
        read_journal(ring)
        assert not ring[1].cache.exists(RID_1)
        ring.kill(1)
        ring.clock.advance(ahead.total_seconds())
        ring.restart(1)
        ring.settle()
        assert ring[1].cache.exists(RID_1)


def test_wrong_contents_are_replaced_by_those_of_their_hash(ring: Ring) -> None:
    true = ring[0].cache.write(Bundle.generate(RID_1, {"v": 1}, now=ring.clock()))
    ring[1].network.records.put(Bundle(true.manifest, {}), source="", verified=False)
    read_journal(ring)
    assert ring[1].cache.read(RID_1) == true


def wait(ring: Ring) -> None:
    for _ in range(3):
        ring.advance(5)
        ring.settle()


class Failing(Responder):
    """Answers the requests for its journal with `status`, unless that is 0."""

    status = 0

    def answer(self, path: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        if self.status and b"koi.journal" in body:
            return Reply(self.status, b"")
        return super().answer(path, body, headers)

    def node(self) -> Reply:
        return Reply(self.status, b"")


@pytest.mark.parametrize(("status", "is_read_later"), [(503, True), (429, True), (500, False)])
def test_a_passing_error_is_not_the_lack_of_a_journal(
    ring: Ring, status: int, is_read_later: bool
) -> None:
    wait(ring)  # for the reads that follow the approvals
    provider = Failing(ring[0])
    ring.network.join("node0", provider)
    ring[1].network.cursors.clear()
    provider.status = status
    read_journal(ring)
    provider.status = 0
    wait(ring)
    assert (ring[1].network.cursors.get(ring[0].identity.rid, NOTE) != "-") == is_read_later


@pytest.mark.parametrize(("status", "text"), [(404, "RID@URL"), (401, "401"), (502, "502")])
def test_a_failed_discovery_names_its_cause(ring: Ring, status: int, text: str) -> None:
    contact = Failing(ring[0])
    contact.status = status
    ring.network.join("contact", contact)
    network = ring[1].network
    with pytest.raises(UnreachablePeer, match=text):
        network.runner.call(network.caller.discover("http://contact/koi-net"))
