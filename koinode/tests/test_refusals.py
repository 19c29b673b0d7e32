"""Refused objects are logged with a remedy, and can be handed over to a successor."""

from __future__ import annotations

import logging
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.schedules import NOTE
from tests.sensors import NOTE_1, NOTE_2, PROCESSOR, SENSOR, Sensors

from koinode import RID, Bundle, Event, EventType, KoiNetNode
from koinode.processor.refusals import GRACE_SECONDS
from koinode.successors import Successors
from koinode.testing import MemoryCache, Ring

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

CACHES = pytest.mark.parametrize("cache", [None, MemoryCache()], ids=["Cache", "own cache"])


def refusals(caplog: pytest.LogCaptureFixture, level: int = logging.WARNING) -> list[str]:
    found = [one for one in caplog.records if one.name == "koinode.processor.refusals"]
    return [one.getMessage() for one in found if one.levelno == level]


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Sensors]:
    with Sensors(tmp_path) as network:
        yield network


def rebuild_sensor(network: Sensors) -> tuple[KoiNetNode, KoiNetNode]:
    """Publish two notes and rebuild the sensor; return its old and its new RID."""
    for rid in (NOTE_1, NOTE_2):
        network.publish(SENSOR, rid, {"version": 1})
    network.run(2)
    old = network[SENSOR].identity.rid
    network.rebuild(SENSOR)
    network.run(10)
    return old, network[SENSOR].identity.rid


def test_refused_update_is_logged_once_with_object_sender_and_remedy(
    network: Sensors, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    old, new = rebuild_sensor(network)
    for version in (2, 3):
        for rid in (NOTE_1, NOTE_2):
            network.publish(SENSOR, rid, {"version": version})
        network.run(60)
    assert network.received() == {"version": 1}
    (warning,) = refusals(caplog)
    assert warning.startswith(f"refused {NOTE_1} from {new}: ")
    assert f"add '{old}: [{new}]' to koi_net.successors" in warning
    (second,) = refusals(caplog, logging.INFO)
    assert second.startswith(f"refused {NOTE_2} from {new}: ")


@CACHES
@pytest.mark.parametrize("by_setting", [False, True], ids=["hand_over", "successors"])
def test_hand_over_fetches_refused_updates_and_keeps_other_objects(
    tmp_path: Path, cache: MemoryCache | None, by_setting: bool
) -> None:
    with Sensors(tmp_path, processor_cache=cache) as network:
        old, new = rebuild_sensor(network)
        network.publish(SENSOR, NOTE_1, {"version": 2})
        network.run(60)
        assert network.received() == {"version": 1}
        if by_setting:
            network.machines[PROCESSOR].successors[old] = [new]
            network.kill(PROCESSOR)
            network.restart(PROCESSOR)
        else:
            network[PROCESSOR].hand_over(old, new)
        network.run(1)
        assert (network.received(), network.received(NOTE_2)) == ({"version": 2}, {"version": 1})
        network.publish(SENSOR, NOTE_2, {"version": 3})
        network.run(1)
        assert network.received(NOTE_2) == {"version": 3}


def test_hand_over_applies_a_refused_forget(
    network: Sensors, caplog: pytest.LogCaptureFixture
) -> None:
    old, new = rebuild_sensor(network)
    network.publish(SENSOR, NOTE_1, {"version": 1})
    network[SENSOR].processor.handle(rid=NOTE_1, event_type=EventType.FORGET)
    network.run(60)
    assert refusals(caplog)[0].startswith(f"refused FORGET of {NOTE_1} from {new}")
    network[PROCESSOR].hand_over(old, new)
    network.run(1)
    assert (network.received(), network.received(NOTE_2)) == (None, {"version": 1})


def test_hand_over_gives_no_rights_to_other_nodes(network: Sensors) -> None:
    old, new = rebuild_sensor(network)
    network[PROCESSOR].hand_over(old, KoiNetNode("other", "0" * 64))
    network[PROCESSOR].hand_over(KoiNetNode("other", "1" * 64), new)
    network.publish(SENSOR, NOTE_1, {"version": 2})
    network.run(5)
    assert network.received() == {"version": 1}


def test_successors_of_successors_count_and_cycles_end() -> None:
    a, b, c = (KoiNetNode(name, "1") for name in "abc")
    successors = Successors()
    for pair in [(a, b), (b, c), (c, b)]:
        successors.add(*pair)
    assert (successors.of(a), successors.of(c)) == ([b, c], [b])


@pytest.mark.parametrize("confirms", [True, False])
def test_conflict_is_logged_only_if_the_introducer_does_not_confirm_it(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, confirms: bool
) -> None:
    with Ring(3, tmp_path, rid_types=[NOTE]) as ring:
        relay, author, reader = ring.nodes
        author.processor.handle(bundle=Bundle.generate(NOTE_1, {"version": 1}, now=ring.clock()))
        author.processor.flush_kobj_queue()
        author.network.outbox.drop(reader.identity.rid)
        relay.network.catch_up(author.identity.rid, [NOTE])
        ring.step()
        reader.network.catch_up(relay.identity.rid, [NOTE])
        ring.step()
        record = reader.network.records.record(NOTE_1)
        assert record is not None
        assert record.source_node == relay.identity.rid
        if not confirms:
            ring.kill(0)
        author.processor.handle(bundle=Bundle.generate(NOTE_1, {"version": 2}, now=ring.clock()))
        for _ in range(int(GRACE_SECONDS) + 5):
            ring.step()
            ring.advance(1.0)
        assert len(refusals(caplog)) == (0 if confirms else 1)


def test_time_in_the_future_is_logged(network: Sensors, caplog: pytest.LogCaptureFixture) -> None:
    ahead = network.clock() + timedelta(hours=1)
    network[SENSOR].processor.handle(bundle=Bundle.generate(NOTE_1, {}, now=ahead))
    network.run(60)
    (warning,) = refusals(caplog)
    assert str(NOTE_1) in warning
    assert "check the clocks" in warning


def test_event_whose_contents_nobody_supplies_is_logged_on_one_line(
    network: Sensors, caplog: pytest.LogCaptureFixture
) -> None:
    event = Event.from_rid(EventType.NEW, RID.from_string("orn:test.note:a\nERROR forged"))
    network[SENSOR].network.push_event_to(event, network[PROCESSOR].identity.rid)
    network.run(2)
    (warning,) = refusals(caplog)
    assert "orn:test.note:a\\nERROR forged" in warning
    assert "no node supplied it" in warning


def test_node_with_its_own_cache_knows_who_may_change_an_object(tmp_path: Path) -> None:
    with Sensors(tmp_path, processor_cache=MemoryCache()) as network:
        network.publish(SENSOR, NOTE_1, {"version": 1})
        network.run(1)
        network.kill(PROCESSOR)
        network.restart(PROCESSOR)
        network.publish(SENSOR, NOTE_1, {"version": 2})
        forget = Event.from_rid(EventType.FORGET, NOTE_1)
        network[0].network.push_event_to(forget, network[PROCESSOR].identity.rid)
        network.run(2)
        assert network.received() == {"version": 2}
        network[SENSOR].processor.handle(rid=NOTE_1, event_type=EventType.FORGET)
        network.run(1)
        assert network.received() is None
