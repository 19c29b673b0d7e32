"""Nothing falls between the look at what a provider has and its approval of the subscription."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.sensors import COORDINATOR, NOTE_1, PROCESSOR, SENSOR, Sensors

from koinode import (
    RID,
    Bundle,
    Event,
    EventType,
    HandlerType,
    KnowledgeHandler,
    KnowledgeSource,
    RIDType,
)
from koinode.processor.default_handlers import coordinator_handlers
from koinode.rid import KoiNetEdge
from koinode.testing import MemoryCache, Ring

if TYPE_CHECKING:
    from pathlib import Path

    from koinode import KnowledgeObject
    from koinode.processor.interface import ProcessorInterface

NOTE = RIDType.from_string("orn:test.note")
LATE = Bundle.generate(RID.from_string("orn:test.note:late"), {})


def learn(processor: ProcessorInterface, kobj: KnowledgeObject) -> None:
    """As the first node: keep a note, and tell nobody, on the point of approving an edge."""
    me = processor.identity.rid
    if me.name == "node0" and (kobj.contents or {}).get("source") == str(me):
        processor.cache.write(LATE)


@pytest.mark.parametrize("journal", [True, False], ids=["with a journal", "without one"])
def test_objects_from_before_the_approval_are_fetched(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, journal: bool
) -> None:
    late = KnowledgeHandler(learn, HandlerType.Bundle, [KoiNetEdge], KnowledgeSource.External)
    if not journal:
        monkeypatch.setattr("koinode.network.interface.Journal", lambda _: None)
    with Ring(2, tmp_path, rid_types=[NOTE], handlers=[late, *coordinator_handlers]) as ring:
        for _ in range(2):
            ring.advance(5.0)
            ring.settle()
        assert ring[0].cache.exists(LATE.rid)
        assert ring[1].cache.exists(LATE.rid)


@pytest.mark.parametrize("cache", [None, MemoryCache()], ids=["with a journal", "without one"])
def test_introduction_during_the_approval_loses_no_object(
    tmp_path: Path, cache: MemoryCache | None
) -> None:
    with Sensors(tmp_path, sensor_cache=cache, connect=False) as network:
        sensor, processor = network[SENSOR], network[PROCESSOR]
        for _ in range(5):
            for number in (SENSOR, COORDINATOR):
                network.work(number)
        sensor.processor.handle(  # as if the coordinator had told the sensor already
            bundle=processor.identity.bundle,
            source=KnowledgeSource.External,
            sender=processor.identity.rid,
        )
        sensor.processor.flush_kobj_queue()
        for _ in range(10):  # the processor proposes and catches up; the sensor only queues
            for number in (PROCESSOR, COORDINATOR):
                network.work(number)
        assert sensor.processor.queue_size
        me = sensor.identity
        events = [
            Event.from_rid(EventType.FORGET, me.rid),
            Event.from_bundle(EventType.NEW, me.bundle),
        ]
        sensor.network.request_handler.broadcast_events(url="http://node2/koi-net", events=events)
        network.work(PROCESSOR)
        assert processor.graph.edge_between(me.rid, processor.identity.rid) is None
        sensor.cache.write(Bundle.generate(NOTE_1, {"version": 1}, now=network.clock()))
        network.run(4)
        assert network.received() == {"version": 1}


def test_subscription_that_only_the_provider_lost_is_renewed(tmp_path: Path) -> None:
    with Sensors(tmp_path, sensor_cache=MemoryCache()) as network:
        sensor = network[SENSOR]
        edge = sensor.graph.edge_between(sensor.identity.rid, network[PROCESSOR].identity.rid)
        assert edge is not None
        sensor.cache.delete(edge)
        sensor.graph.generate()
        network.publish(SENSOR, NOTE_1, {"version": 1})
        network.run(40)
        assert network.received() == {"version": 1}


@pytest.mark.parametrize("case", ["forwarded", "before the profile"])
def test_approval_without_a_proposal_is_followed_by_a_catch_up(tmp_path: Path, case: str) -> None:
    with Sensors(tmp_path, sensor_cache=MemoryCache()) as network:
        sensor, processor = network[SENSOR], network[PROCESSOR]
        provider = sensor.identity.rid
        rid = sensor.graph.edge_between(provider, processor.identity.rid)
        approval = rid and sensor.cache.read(rid)
        assert approval
        arrivals = [(approval, network[COORDINATOR].identity.rid)]
        if case == "before the profile":
            arrivals = [(approval, provider), (sensor.identity.bundle, provider)]
        for bundle, _ in arrivals:
            processor.cache.delete(bundle.rid)
        processor.graph.generate()
        sensor.cache.write(Bundle.generate(NOTE_1, {"version": 1}, now=network.clock()))
        for bundle, sender in arrivals:
            processor.processor.handle(
                bundle=bundle, source=KnowledgeSource.External, sender=sender
            )
        network.work(PROCESSOR)
        network.run(3)
        assert network.received() == {"version": 1}
