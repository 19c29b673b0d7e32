"""The queue, through crashes: every accepted object once, in order."""

from __future__ import annotations

import tempfile
import tracemalloc
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from koinode import (
    RID,
    Bundle,
    Event,
    EventType,
    KnowledgeObject,
    KnowledgeSource,
    KoiNetNode,
    RIDType,
)
from koinode.errors import QueueFull, UnreadableState
from koinode.processor import inbox as module
from koinode.processor.inbox import Inbox
from koinode.protocol.wire import SequenceRange
from koinode.responder import Responder
from koinode.store import Store
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path

TOKEN = b"t" * 16


class Queue:
    """An inbox with its store, as a node has it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.open()

    def open(self) -> None:
        self.store = Store(self.path / "koi.sqlite3")
        self.inbox = Inbox(self.store)

    def add(self, *names: str, **options: Any) -> bool:
        rids = [RID.from_string(f"orn:test.a:{name}") for name in names]
        return self.inbox.add([KnowledgeObject(rid) for rid in rids], **options)

    def take(self) -> Any:
        return self.inbox.take()

    def rest(self) -> list[str]:
        found = []
        while item := self.take():
            found.append(item.kobj.rid.reference)
            self.inbox.finish(item)
        return found

    def crash(self) -> None:
        self.store.abandon()
        self.open()


@pytest.fixture
def queue(tmp_path: Path) -> Any:
    queue = Queue(tmp_path)
    yield queue
    queue.store.close()


def test_committed_object_is_not_processed_again(queue: Queue) -> None:
    queue.add("a", "b", "c")
    queue.inbox.finish(queue.take())
    queue.store.commit()
    queue.inbox.finish(queue.take())  # processed, but nothing says so when the node dies
    queue.crash()
    assert queue.rest() == ["b", "c"]
    queue.store.commit()
    queue.crash()
    assert (queue.inbox.size, queue.rest()) == (0, [])


def test_an_object_that_others_overtake_is_not_lost(queue: Queue) -> None:
    queue.add("slow", "b", "c")
    queue.take()
    queue.inbox.finish(queue.take())
    queue.store.commit()
    queue.crash()
    assert queue.rest() == ["slow", "c"]


def test_stored_flag_survives_a_restart(queue: Queue) -> None:
    queue.add("a", "b")
    item = queue.take()
    item.kobj.normalized_event_type = EventType.NEW
    with queue.store.change() as connection:
        queue.inbox.update(item, connection=connection)
    queue.crash()
    again = queue.take()
    assert (again.stored, again.kobj.normalized_event_type) == (True, EventType.NEW)


def test_a_long_queue_is_left_on_the_disk(queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "LOAD_BATCH_SIZE", 8)
    names = [str(n) for n in range(60)]
    queue.add(*names)
    assert queue.take().kobj.rid.reference == "0"
    assert len(queue.inbox._main.loaded) == 7
    queue.add("60")
    assert queue.rest() == [*names[1:], "60"]


def test_copies_are_recognised_by_signature_and_by_number(queue: Queue) -> None:
    for is_new in (True, False):
        assert queue.inbox.has_seen(TOKEN) != is_new
        assert queue.add("a", token=TOKEN) == is_new
        assert queue.add("b", "c", batch=SequenceRange("peer", 4, 5)) == is_new
        queue.crash()
    assert queue.add("c", "d", batch=SequenceRange("peer", 5, 6)), "a part of it is new"
    assert queue.rest() == ["a", "b", "c", "d"]


@pytest.mark.parametrize(
    "text", ["", "x", ":1-2", "x:1", "x:1-", "x:-2", "x:a-b", "x" * 200 + ":1-2", "x:1-" + "9" * 20]
)
def test_invalid_sequence_header_is_ignored(text: str) -> None:
    assert SequenceRange.parse(text) is None
    assert SequenceRange.parse("a:b:1-20") == ("a:b", 1, 20)


def test_sequence_numbers_of_one_sender_do_not_hide_events_of_another(queue: Queue) -> None:
    rid = RID.from_string("orn:a.b:c")
    for name, number in (("liar", 999), ("honest", 1)):
        kobj = KnowledgeObject(rid, sender=KoiNetNode(name, "1"))
        assert queue.inbox.add([kobj], batch=SequenceRange("queue", number, number))
        assert not queue.inbox.add([kobj], batch=SequenceRange("queue", number, number))


def test_the_oldest_signatures_are_dropped(queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_SEEN", 20)
    for number in range(40):
        assert queue.inbox.accept_token(b"%016d" % number)
    assert queue.store.row("SELECT count(*) FROM seen")[0] <= 20


def test_one_sender_cannot_fill_the_queue(queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_PER_SENDER", 2)
    objects = [KnowledgeObject(RID.from_string("orn:a.b:c"), sender=KoiNetNode("x", "1"))]
    queue.inbox.add(objects * 2)
    with pytest.raises(QueueFull):
        queue.inbox.add(objects, token=TOKEN)
    assert not queue.inbox.has_seen(TOKEN), "it may come again"
    queue.add("of somebody else")
    queue.rest()
    queue.inbox.add(objects)


def test_strangers_share_one_quota(queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_UNTRUSTED_BYTES", 100)
    friend = KoiNetNode("x", "1")
    queue.inbox.is_stranger = lambda sender: sender != friend
    rid = RID.from_string("orn:a.b:c")
    unsigned = KnowledgeObject(rid, source=KnowledgeSource.External)
    queue.inbox.add([unsigned] * 2)
    for refused in (unsigned, KnowledgeObject(rid, sender=KoiNetNode("y", "2"))):
        with pytest.raises(QueueFull):
            queue.inbox.add([refused])
    queue.inbox.add([KnowledgeObject(rid, sender=friend)])
    queue.add("the node's own")
    queue.rest()
    queue.inbox.add([unsigned])


def test_the_two_lanes_take_turns_and_keep_their_order_through_a_crash(queue: Queue) -> None:
    queue.inbox.is_stranger = lambda _: True
    rids = [RID.from_string(f"orn:a.b:{name}") for name in "xyz"]
    queue.inbox.add([KnowledgeObject(rid, source=KnowledgeSource.External) for rid in rids])
    queue.add("a", "b")
    queue.crash()
    assert queue.rest() == ["a", "x", "b", "y", "z"]


def test_one_message_cannot_exceed_the_quota(queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_UNTRUSTED_BYTES", 10_000)
    queue.inbox.is_stranger = lambda _: True
    kobj = KnowledgeObject(RID.from_string("a:b"), sender=KoiNetNode("x" * 900, "1"))
    tracemalloc.start()
    try:
        with pytest.raises(QueueFull):
            queue.inbox.add([kobj] * 5000)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 500_000
    assert queue.inbox.size == 0
    assert queue.inbox.add([kobj] * 5)


def test_rolled_back_objects_are_processed_again(queue: Queue) -> None:
    queue.add("a", "b", "c")
    queue.inbox.finish(queue.take())
    with pytest.raises(UnreadableState), queue.store.change() as connection:
        connection.execute("no SQL")
    assert queue.rest() == ["a", "b", "c"]
    assert queue.inbox.size == 0


class Crashes(RuleBasedStateMachine):
    """Model: the names accepted and not committed as finished, in order."""

    def __init__(self) -> None:
        super().__init__()
        self._directory = tempfile.TemporaryDirectory()
        self._saved = module.LOAD_BATCH_SIZE
        module.LOAD_BATCH_SIZE = 6
        self.queue = Queue(Path(self._directory.name))
        self.names = 0
        self.waiting: list[str] = []  # nobody took them
        self.taken: dict[str, Any] = {}
        self.finished: list[str] = []  # since the last commit

    @rule(count=st.integers(1, 5))
    def add(self, count: int) -> None:
        names = [f"{self.names + number:05}" for number in range(count)]
        self.names += count
        self.queue.add(*names)
        self.waiting += names
        self.finished.clear()  # any commit is one for all

    @rule(count=st.integers(1, 8))
    def take(self, count: int) -> None:
        for _ in range(count):
            item = self.queue.take()
            assert (item is None) == (not self.waiting)
            if item is not None:
                name = self.waiting.pop(0)
                assert item.kobj.rid.reference == name
                self.taken[name] = item

    @rule(which=st.randoms(use_true_random=False), count=st.integers(1, 8))
    def finish(self, which: Any, count: int) -> None:
        for _ in range(min(count, len(self.taken))):
            name = which.choice(sorted(self.taken))
            self.queue.inbox.finish(self.taken.pop(name))
            self.finished.append(name)

    @rule()
    def commit(self) -> None:
        self.queue.store.commit()
        self.finished.clear()

    @rule()
    def crash(self) -> None:
        self.queue.crash()
        self.waiting = sorted([*self.waiting, *self.taken, *self.finished])
        self.taken.clear()
        self.finished.clear()

    @invariant()
    def counts(self) -> None:
        assert self.queue.inbox.size == len(self.waiting) + len(self.taken)

    def teardown(self) -> None:
        self.crash()
        assert self.queue.rest() == self.waiting
        module.LOAD_BATCH_SIZE = self._saved
        self.queue.store.close()
        self._directory.cleanup()


TestCrashes = Crashes.TestCase
TestCrashes.settings = settings(max_examples=40, stateful_step_count=30, deadline=None)


def test_an_unsigned_broadcast_cannot_mark_polled_events_as_received(tmp_path: Path) -> None:
    kind = RIDType.from_string("orn:test.note")
    with Ring(2, tmp_path, rid_types=[kind], keyless=True, allow_unsigned=True) as ring:
        provider, poller = ring[0].network, ring[1].network
        Responder(ring[1]).broadcast(b'{"events":[]}', f"{provider.outbox.epoch}:1-999999")
        ring[0].network.delivery.is_webhook = lambda _: False  # type: ignore[method-assign,assignment]
        note = Bundle.generate(RID.from_string("orn:test.note:1"), {}, now=ring.clock())
        provider.outbox.push(
            Event.from_bundle(EventType.NEW, note).signed_form(), [ring[1].identity.rid]
        )
        for event in poller.runner.call(poller._poll_one(ring[0].identity.rid, None))[1]:
            ring[1].processor.handle(event=event, source=KnowledgeSource.External)
        assert ring[1].processor.queue_size == 1
