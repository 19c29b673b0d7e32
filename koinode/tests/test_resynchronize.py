"""A node whose policy admits more than before gets what it has refused."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from koinode import RID, Bundle, EventType, KnowledgeObject, RIDType
from koinode.testing import Ring

if TYPE_CHECKING:
    from collections.abc import Iterator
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
