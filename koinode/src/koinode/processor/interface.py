"""Knowledge processor of a node (`node.processor`): queue, handlers, and execution of effects.

Objects are processed one at a time, in the order of `inbox.py`. If parts of an object have to be
fetched from another node, it is set aside until they arrive, as are later objects with the same
RID, and processing continues with the others. An object is deleted from the queue in the same
transaction as its effects, so after a crash it is processed again as a whole.

Nothing is fetched for a stranger, and its objects are never set aside. Otherwise it could announce
a RID, never answer, and so hold back the real object with that RID.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from ..bundle import utc_now
from ..cache import EVERYBODY, Record, Tombstones
from ..errors import InvalidContents, UnreadableState
from ..knowledge import (
    HandlerType,
    KnowledgeEventType,
    KnowledgeHandler,
    KnowledgeObject,
    KnowledgeSource,
    StopChain,
)
from ..protocol.event import EventType, ReceivedEvent
from ..protocol.wire import SequenceRange
from ..rid import RID, KoiNetEdge, KoiNetNode, RIDType
from .default_handlers import STANDARD_HANDLERS
from .inbox import Inbox, Item
from .kobj_queue import KnowledgeQueue
from .pipeline import Broadcast, Effect, Fetch, UpdateCache, run
from .policy import ANONYMOUS, Facts, Refusal, SourcePolicy
from .refusals import RefusalLog, is_change

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from datetime import datetime

    from ..bundle import Bundle, Manifest
    from ..cache import BundleCache
    from ..identity import NodeIdentity
    from ..knowledge import HandlerFunction
    from ..network.interface import NetworkInterface
    from ..protocol.event import Event
    from .pipeline import Run
    from .policy import Policy

logger = logging.getLogger(__name__)

MAX_BYTES = 16 << 30
COMMIT_EVERY = 256
MAX_TYPES = 10_000
CHECK_EVERY = 256
FAILURE_SECONDS = 0.5
MAX_FETCHES = 10_000
"""The number of objects whose missing parts are being fetched; further ones are dropped."""
GATHER_SECONDS = 0.002  # one wake-up and one commit for a burst of events
STREAM_SECONDS = 0.025
"""Replaces GATHER_SECONDS while events keep arriving. Whenever the worker runs, it competes with
the server for the database and the interpreter, so fewer and longer runs are cheaper."""
STREAM_EVENTS = 8
"""The number of objects, with no idle time of STREAM_SECONDS between them, that make a stream."""
_STANDARD = frozenset(id(handler) for handler in STANDARD_HANDLERS)


class _Job:
    """One object in the pipeline; `has_custom_handler`: one that is not a default has seen it."""

    __slots__ = ("handlers", "has_custom_handler", "item", "run")

    def __init__(self, item: Item, handlers: _Handlers) -> None:
        self.item = item
        self.handlers = handlers
        self.has_custom_handler = False
        self.run: Run | None = None


class _Handlers:
    """The handlers for one RID type, by phase; `only_standard`: all are default handlers."""

    __slots__ = ("by_phase", "only_standard")

    def __init__(self, handlers: Sequence[KnowledgeHandler], kind: RIDType) -> None:
        matching = [handler for handler in handlers if handler.wants_type(kind)]
        self.only_standard = all(id(handler) in _STANDARD for handler in matching)
        self.by_phase = {
            phase: [handler for handler in matching if handler.handler_type is phase]
            for phase in HandlerType
        }


class _Effects:
    """Executes the effects. Changes wait for `commit`, except in third-party caches."""

    def __init__(
        self,
        network: NetworkInterface,
        *,
        inbox: Inbox,
        policy: Policy,
        clock: Callable[[], datetime],
        max_bytes: int,
    ) -> None:
        self._max_bytes = max_bytes
        self._size_checks = 0
        self._full = False
        self.policy = policy
        self._store = network.store
        self._cache = network.cache
        self._records = network.records
        self._network = network
        self.refusals = RefusalLog(network)
        self._inbox = inbox
        self._outbox = network.outbox
        self._tombstones = Tombstones(network.store)
        self._keyed = network.graph.keyed
        self.clock = clock
        self._to_wake: set[KoiNetNode] = set()
        self.known: tuple[RID | None, Record | None] = None, None
        """The RID and record of the current object, while they cannot have changed."""

    def admit(self, kobj: KnowledgeObject) -> bool:
        """Ask the policy about an object, and act on its answer; return whether to go on."""
        if kobj.source == KnowledgeSource.Internal:
            return True
        record = self.record(kobj.rid)
        self.known = kobj.rid, record
        forgotten, latest = self._tombstones.stamps(kobj.rid, kobj.sender)
        facts = self._facts(kobj, record, forgotten)
        if not self.policy.admits(kobj, facts):
            self._on_refusal(kobj, facts)
            return False
        if record is not None:
            if _follows_forwarded_profile(kobj, record):
                self._replace_forwarded_profile(kobj, record)
            return True
        if kobj.event_type == EventType.FORGET:
            self._note_early_forget(kobj)
            return True
        if latest not in {None, forgotten} and kobj.manifest and kobj.manifest.timestamp <= latest:
            # Another node has forgotten this version; the sender may not have received the FORGET.
            self._ask_again(kobj.sender)
        if self._is_full():
            self._refuse_until_restart(kobj, "the database is full; raise max_bytes")
            return False
        return True

    def _facts(
        self, kobj: KnowledgeObject, record: Record | None, forgotten: datetime | None
    ) -> Facts:
        graph = self._network.graph
        edge = graph.get_edge_profile(rid=kobj.rid) if isinstance(kobj.rid, KoiNetEdge) else None
        return Facts(
            now=self.clock(),
            me=self._network.identity.rid,
            record=self._handed_over(record, kobj.sender),
            forgotten=forgotten,
            edge=edge,
            keyed=self._keyed,
        )

    def _refuse_until_restart(self, kobj: KnowledgeObject, reason: str) -> None:
        """Log a refusal that the operator can remedy. A journal lists the object only once."""
        self.refusals.refuse(kobj, f"{reason}, and restart this node")
        if kobj.sender and self._network.graph.edge_between(
            kobj.sender, self._network.identity.rid
        ):
            self._network.cursors.rewind_at_next_start(kobj.sender)

    def _replace_forwarded_profile(self, kobj: KnowledgeObject, record: Record) -> None:
        """Make a node the source of its profile, which it has just sent itself.

        A profile has no signature of its own, so a third node can make one up, with any URL and
        any time.
        """
        assert kobj.manifest is not None
        is_same = record.verified and record.manifest.sha256_hash == kobj.manifest.sha256_hash
        bundle = self._cache.read(kobj.rid) if is_same else None
        # Without the forwarded copy, the handlers take the profile for new, whatever its time.
        self._records.delete(kobj.rid, later=True)
        self.known = None, None
        if bundle is not None:
            # Nothing has changed, so the handlers need not announce the node again.
            self._records.put(bundle, source=str(kobj.sender), verified=True, later=True)
            self._network.graph.apply(kobj.rid, bundle.contents, sender=kobj.sender)

    def _handed_over(self, record: Record | None, sender: KoiNetNode | None) -> Record | None:
        """Return the record with the sender as its source, if that is the source's successor."""
        successors = self._network.successors
        source = record.source_node if successors and record is not None else None
        if record is not None and source is not None and sender in successors.of(source):
            return replace(record, source=str(sender))
        return record

    def _on_refusal(self, kobj: KnowledgeObject, facts: Facts) -> None:
        """Log why the policy refused an object, unless nothing is lost with it."""
        record = facts.record
        if record is not None:
            if not is_change(kobj, record):
                return
            self._recheck_source(kobj, record)
        refusal = (
            self.policy.refusal(kobj, facts) if isinstance(self.policy, SourcePolicy) else None
        )
        if refusal is Refusal.OTHER_EDGE:
            self.refusals.refuse(kobj, "its RID is not the hash of its source and its target")
        if isinstance(kobj.rid, KoiNetNode | KoiNetEdge) and kobj.sender != kobj.rid:
            return  # forwarded by a third node; the nodes concerned send these themselves
        if not isinstance(self.policy, SourcePolicy):
            self.refusals.refuse(kobj, "the policy does not admit it", logging.DEBUG)
        elif refusal is Refusal.FUTURE:
            reason = "its time is in the future; check the clocks of both nodes"
            self._refuse_until_restart(kobj, reason)
        elif refusal is Refusal.OUTDATED and record is None:
            self.refusals.refuse(kobj, "it was forgotten, and needs a later time", logging.INFO)
        elif refusal is Refusal.NOT_SOURCE and record is not None:
            self.refusals.conflict(kobj, record)

    def _recheck_source(self, kobj: KnowledgeObject, record: Record) -> None:
        """If another node reports a change of an object, query the node that introduced it.

        The introducer need not be the author. It may have forwarded the object, and does not
        forward changes that this node gets from the author.
        """
        source = record.source_node
        if source is not None and source != kobj.sender:
            for node in (source, *self._network.successors.of(source)):
                self._ask_again(node)

    def _ask_again(self, node: KoiNetNode | None) -> None:
        """Read a node's journal soon, and again later, when it may have received the change."""
        if self._network.upkeep is not None and node is not None:
            self._network.upkeep.recheck(node)

    def _is_full(self) -> bool:
        """Return whether the database has reached its size limit; checks it only now and then."""
        if self._size_checks % CHECK_EVERY == 0:
            self._full = self._store.size > self._max_bytes
        self._size_checks += 1
        return self._full

    def _note_early_forget(self, kobj: KnowledgeObject) -> None:
        if kobj.manifest is not None and not isinstance(kobj.rid, KoiNetNode):
            stamp = kobj.manifest.timestamp
            self._tombstones.add(kobj.rid, stamp, sender=_sender_of(kobj), later=True)

    def record(self, rid: RID) -> Record | None:
        """Return the cached metadata of an object, without its contents."""
        if rid is self.known[0]:
            return self.known[1]
        return self._records.record(rid)

    def read(self, effect: Fetch) -> Any:
        """Return a manifest or bundle from the cache, or None."""
        bundle = self._cache.read(effect.rid)
        return bundle.manifest if bundle and effect.what == "manifest" else bundle

    async def fetch(self, effect: Fetch) -> Any:
        """Return a manifest or bundle from another node, or None."""
        if effect.what == "manifest":
            return await self._network.find_manifest(effect.rid, effect.sender)
        return await self._network.find_bundle(effect.rid, effect.sender)

    def store(self, kobj: KnowledgeObject, item: Item, *, resumable: bool) -> None:
        """Write an object to the cache, or delete it.

        `resumable`: record this in the queue, so that a restart continues after this step.
        """
        self.known = None, None
        if kobj.bundle is None:
            return
        with self._store.change(later=True) as connection:
            self._change(kobj, kobj.bundle)
            if item.id and resumable:
                item.kobj = kobj
                self._inbox.update(item, connection=connection)
        forgotten = kobj.normalized_event_type == EventType.FORGET
        internal = kobj.source == KnowledgeSource.Internal
        if isinstance(kobj.rid, KoiNetNode | KoiNetEdge):
            self._network.graph.apply(
                kobj.rid,
                None if forgotten else kobj.contents,
                sender=self._network.identity.rid if internal else kobj.sender,
            )
        # An introduction is a FORGET and a NEW; the sender must stay known between the two.
        if forgotten and kobj.rid != self._inbox.rid_after(item):
            self._network.envelopes.forget(kobj.rid)

    def _change(self, kobj: KnowledgeObject, bundle: Bundle) -> None:
        is_external = kobj.source == KnowledgeSource.External
        if kobj.normalized_event_type != EventType.FORGET:
            source = _sender_of(kobj) if is_external else None
            self._records.put(bundle, source=source, verified=kobj.verified, later=True)
            return
        barred = EVERYBODY
        # Or a stranger could bar any RID for its author, by introducing and forgetting it.
        is_its_own = kobj.rid == kobj.sender or isinstance(kobj.rid, KoiNetEdge)
        if is_external and not is_its_own and self._inbox.is_stranger(kobj.sender):
            barred = _sender_of(kobj)
        self._records.delete(bundle.rid, later=True)
        self._tombstones.add(bundle.rid, bundle.manifest.timestamp, sender=barred, later=True)

    def broadcast(self, effect: Broadcast, kobj: KnowledgeObject) -> None:
        """Queue the event for its targets, unless its contents do not match their hash."""
        targets = effect.targets - {self._network.identity.rid}
        if kobj.verified and targets:
            self._outbox.push(effect.event.signed_form(), targets, later=True)
            self._to_wake |= targets

    def commit(self) -> None:
        """Commit all changes, then start the deliveries."""
        self._store.commit()
        if self._to_wake:
            targets, self._to_wake = self._to_wake, set()
            self._network.delivery.wake(targets)


def _sender_of(kobj: KnowledgeObject) -> str:
    return ANONYMOUS if kobj.sender is None else str(kobj.sender)


def _follows_forwarded_profile(kobj: KnowledgeObject, record: Record) -> bool:
    """Return whether a node sends its own profile, of which only a forwarded copy is stored."""
    is_complete = kobj.manifest is not None and kobj.contents is not None
    if not is_complete or kobj.event_type == EventType.FORGET:
        return False
    return kobj.sender == kobj.rid and record.source_node != kobj.sender


class ProcessorInterface:
    """Queues objects and runs them through the pipeline, optionally in a thread of its own."""

    cache: BundleCache
    network: NetworkInterface
    identity: NodeIdentity
    handlers: list[KnowledgeHandler]
    kobj_queue: KnowledgeQueue
    use_kobj_processor_thread: bool
    worker_thread: threading.Thread | None = None

    def __init__(
        self,
        cache: BundleCache,
        network: NetworkInterface,
        identity: NodeIdentity,
        use_kobj_processor_thread: bool,
        default_handlers: Sequence[KnowledgeHandler] = (),
        *,
        policy: Policy | None = None,
        clock: Callable[[], datetime] = utc_now,
        max_bytes: int = MAX_BYTES,
    ) -> None:
        self.cache = cache
        self.network = network
        self.identity = identity
        self.use_kobj_processor_thread = use_kobj_processor_thread
        self.rid_types_of_interest: list[RIDType] | None = [KoiNetNode]
        self.failures = 0
        self.problem = ""
        """The error that prevents the worker thread from processing the queue; empty if none."""
        self.inbox = self._inbox = Inbox(network.store)
        self._effects = _Effects(
            network,
            inbox=self._inbox,
            policy=policy or SourcePolicy(),
            clock=clock,
            max_bytes=max_bytes,
        )
        self.handlers = list(default_handlers)
        self.prepare_handlers: Callable[[Sequence[Any]], list[KnowledgeHandler]] = list
        """Turns `handlers` into those to run. A node class also lists its components there."""
        self._indexed_handlers: list[KnowledgeHandler] = []
        self._by_type: dict[str, _Handlers] = {}
        self.kobj_queue = KnowledgeQueue(self)
        if use_kobj_processor_thread:
            self.worker_thread = self._worker()
        self._changed = threading.Condition()
        self._flush_requested = threading.Event()
        self._step_lock = threading.RLock()
        self._resumable: deque[tuple[_Job, Any]] = deque()
        self._suspended: dict[RID, deque[Item]] = {}
        self._busy_thread: int | None = None
        self._current: Item | None = None
        """The object whose handlers `_busy_thread` is running."""
        self._uncommitted = 0
        self._stopping = False

    # Handlers

    def add_handler(self, handler: KnowledgeHandler) -> None:
        """Append a handler to the list `handlers`, which may also be modified directly."""
        self.handlers.append(handler)

    def register_handler(
        self,
        handler_type: HandlerType,
        rid_types: Sequence[RIDType] | None = None,
        source: KnowledgeSource | None = None,
        event_types: Sequence[KnowledgeEventType] | None = None,
    ) -> Callable[[HandlerFunction], HandlerFunction]:
        """Register the decorated function as a handler of this node."""

        def decorator(func: HandlerFunction) -> HandlerFunction:
            self.add_handler(KnowledgeHandler(func, handler_type, rid_types, source, event_types))
            return func

        return decorator

    def now(self) -> datetime:
        """Return the current time, by the node's clock."""
        return self._effects.clock()

    def cached_manifest(self, rid: RID) -> Manifest | None:
        """Return the cached manifest of an object, or None."""
        record = self._effects.record(rid)
        return None if record is None else record.manifest

    def is_unverified(self, rid: RID) -> bool:
        """Return whether the cached contents of an object do not match their hash."""
        record = self._effects.record(rid)
        return record is not None and not record.verified

    # The queue

    def handle(  # noqa: PLR0917 (the original signature)
        self,
        rid: RID | None = None,
        manifest: Manifest | None = None,
        bundle: Bundle | None = None,
        event: Event | None = None,
        kobj: KnowledgeObject | None = None,
        event_type: KnowledgeEventType = None,
        source: KnowledgeSource = KnowledgeSource.Internal,
        sender: KoiNetNode | None = None,
    ) -> None:
        """Queue one object; it is durable when this returns.

        Raises QueueFull if the queue is full, InvalidContents if no object was given.
        """
        knowledge = kobj
        if event is not None:
            knowledge = KnowledgeObject.from_event(event, source)
            knowledge.sender = sender or getattr(event, "sender", None)
        elif bundle is not None:
            knowledge = KnowledgeObject.from_bundle(bundle, event_type, source)
        elif manifest is not None:
            knowledge = KnowledgeObject.from_manifest(manifest, event_type, source)
        elif rid is not None:
            knowledge = KnowledgeObject.from_rid(rid, event_type, source)
        if knowledge is None:
            raise InvalidContents("one of rid, manifest, bundle, event or kobj is needed")
        knowledge.sender = knowledge.sender or sender
        if isinstance(event, ReceivedEvent) and (event.lane or event.token):
            batch = SequenceRange(event.lane, event.seq, event.seq) if event.lane else None
            self._inbox.add([knowledge], token=event.token.encode(), batch=batch)
            self.wake()
        else:
            self.accept([knowledge])

    def accept(self, kobjs: Sequence[KnowledgeObject], *, later: bool = False) -> None:
        """Queue several objects with one commit; with `later`, the caller has to commit."""
        inside = self._busy_thread == threading.get_ident()
        self._inbox.add(kobjs, later=later or inside, caused_by=self._current if inside else None)
        self.wake()

    def wake(self) -> None:
        """Notify the worker thread of new objects."""
        with self._changed:
            self._changed.notify_all()

    @property
    def queue_size(self) -> int:
        """The number of accepted objects that are not processed yet."""
        return self._inbox.size

    @property
    def queue_size_without_strangers(self) -> int:
        """The number of objects behind which a new one of this node would wait."""
        return self._inbox.size_without_strangers

    # Processing

    def start(self) -> None:
        """Start the worker thread, if this processor has one."""
        self._stopping = False
        if self._working:
            return
        if self.use_kobj_processor_thread:
            self.worker_thread = self.worker_thread or self._worker()
            self.worker_thread.start()

    def _worker(self) -> threading.Thread:
        return threading.Thread(target=self._work, name="koi-processor", daemon=True)

    def stop(self) -> None:
        """Finish the current object and stop; queued objects stay queued."""
        self._stopping = True
        self.wake()
        if self._working:
            assert self.worker_thread is not None
            self.worker_thread.join()
            self.worker_thread = None
        with self._step_lock:
            self._commit()

    def flush_kobj_queue(self, timeout: float | None = None) -> None:
        """Process all queued objects, or wait until the worker thread has done so."""
        if self._busy_thread == threading.get_ident():
            return
        if self._working:
            self._flush_requested.set()
            with self._changed:
                self._changed.wait_for(lambda: self._inbox.size == 0 or self._stopping, timeout)
            # The queue is empty before the worker commits, and other nodes see only committed data.
            self.network.store.commit()
            return
        while True:
            with self._step_lock:
                idle = not self._step()
                if idle:
                    self._commit()
            if idle and not self._wait_for_fetches():
                return

    @property
    def _working(self) -> bool:
        return self.worker_thread is not None and self.worker_thread.ident is not None

    def process_kobj(self, kobj: KnowledgeObject) -> None:
        """Process one object immediately, without the queue."""
        with self._step_lock:
            job = self._job(Item(0, kobj))
            value: Any = None
            while isinstance(effect := self._advance(job, value), Fetch):
                value = self.network.runner.call(self._effects.fetch(effect))
            self._commit()

    def _work(self) -> None:
        streak = 0
        while not self._stopping:
            try:
                with self._step_lock:
                    busy = self._step()
                    if not busy:
                        self._commit()
                self.problem = ""
            except Exception as error:  # no object may end this thread
                logger.exception("the queue cannot be processed, trying again")
                self.problem = str(error) or type(error).__name__
                time.sleep(FAILURE_SECONDS)
                busy = False
            if busy:
                streak += 1
                continue
            if self._wait_for_work() > STREAM_SECONDS:
                streak = 0
            self._flush_requested.wait(GATHER_SECONDS if streak < STREAM_EVENTS else STREAM_SECONDS)
            self._flush_requested.clear()

    def _wait_for_work(self) -> float:
        """Wait up to a second for an object to process; return the seconds waited."""
        started = time.monotonic()
        with self._changed:
            if not self._resumable and not self._inbox.waiting and not self._stopping:
                self._changed.notify_all()
                self._changed.wait(1.0)
        return time.monotonic() - started

    def _wait_for_fetches(self) -> bool:
        """Wait for responses of other nodes; return whether there is work to do."""
        with self._changed:
            while self._suspended and not self._resumable and not self._inbox.waiting:
                if not self.network.runner.run_pending():
                    self._changed.wait(1.0)
            return bool(self._resumable or self._inbox.waiting)

    def _step(self) -> bool:
        """Process one object, or resume one; return whether there was one."""
        if self._resumable:
            job, value = self._resumable.popleft()
            self._drive(job, value)
            return True
        item = self._inbox.take()
        if item is None:
            return False
        if item.is_of_stranger:
            self._drive_without_fetching(self._job(item))
        elif self._suspended and item.kobj.rid in self._suspended:
            self._suspended[item.kobj.rid].append(item)
        else:
            self._drive(self._job(item), None)
        return True

    def _job(self, item: Item) -> _Job:
        if self._indexed_handlers != self.handlers or len(self._by_type) > MAX_TYPES:
            self._indexed_handlers = list(self.handlers)
            self._by_type.clear()
        kind = type(item.kobj.rid)
        if kind.text not in self._by_type:
            self._by_type[kind.text] = _Handlers(
                self.prepare_handlers(self._indexed_handlers), kind
            )
        job = _Job(item, self._by_type[kind.text])
        chain = partial(self._chain, job)
        job.run = run(item.kobj, chain, self._effects.admit, stored=item.stored)
        return job

    def _chain(
        self, job: _Job, phase: HandlerType, kobj: KnowledgeObject
    ) -> KnowledgeObject | StopChain:
        for handler in job.handlers.by_phase[phase]:
            if not handler.wants_event(kobj):
                continue
            given = kobj
            if id(handler) not in _STANDARD:
                job.has_custom_handler = True
                given = kobj.model_copy()  # changes that the handler does not return are discarded
                self._effects.known = None, None
            result = handler.func(self, given)
            if isinstance(result, StopChain):
                return result
            if isinstance(result, KnowledgeObject):
                kobj = result
        return kobj

    def call_handler_chain(
        self, handler_type: HandlerType, kobj: KnowledgeObject
    ) -> KnowledgeObject | StopChain:
        """Run the handlers of one phase on an object, without the rest of the pipeline."""
        return self._chain(self._job(Item(0, kobj)), handler_type, kobj)

    def _drive_without_fetching(self, job: _Job) -> None:
        while isinstance(effect := self._advance(job, None), Fetch):
            reason = f"the event has no {effect.what}, and nothing is fetched for a stranger"
            self._effects.refusals.refuse(job.item.kobj, reason, logging.INFO)

    def _drive(self, job: _Job, value: Any) -> None:
        """Process an object and those that wait for it, until one of them needs another node."""
        rid = job.item.kobj.rid
        waiting = self._suspended.get(rid, deque())
        try:
            while (effect := self._next_fetch(job, value)) is None and waiting:
                job, value = self._job(waiting.popleft()), None
        except UnreadableState:
            self._inbox.put_back(self._suspended.pop(rid, ()))
            raise
        if effect is None:
            self._suspended.pop(rid, None)
        else:
            self._suspended[rid] = waiting
            self.network.runner.spawn(self._obtain(job, effect))

    def _next_fetch(self, job: _Job, value: Any) -> Fetch | None:
        effect = self._advance(job, value)
        while isinstance(effect, Fetch) and len(self._suspended) >= MAX_FETCHES:
            self._effects.refusals.refuse(job.item.kobj, "too many objects are being fetched")
            effect = self._advance(job, None)  # as if the other node did not have the object
        return effect if isinstance(effect, Fetch) else None

    async def _obtain(self, job: _Job, effect: Fetch) -> None:
        value = None
        try:
            value = await self._effects.fetch(effect)
            if value is None:
                reason = f"the event has no {effect.what}, and no node supplied it"
                self._effects.refusals.refuse(job.item.kobj, reason)
        finally:
            self._resumable.append((job, value))
            self.wake()

    def _advance(self, job: _Job, value: Any) -> Effect | None:
        """Run until an effect needs another node, and return that effect; None at the end.

        All effects of an object are one transaction, unless there are custom handlers: these may
        take long, and have to see the stored object.
        """
        try:
            if job.handlers.only_standard:
                with self.network.store.change(later=True):
                    effect = self._run(job, value)
            else:
                effect = self._run(job, value)
        except UnreadableState:
            self._inbox.put_back([job.item])
            raise
        if effect is None:
            self._uncommitted += 1
            if job.has_custom_handler or self._uncommitted >= COMMIT_EVERY:
                self._commit()
        return effect

    def _run(self, job: _Job, value: Any) -> Effect | None:
        assert job.run is not None
        self._effects.known = None, None
        rollbacks = self.network.store.rollbacks
        before = self._busy_thread, self._current
        self._busy_thread, self._current = threading.get_ident(), job.item
        try:
            while True:
                effect = job.run.send(value)
                value = None
                if isinstance(effect, UpdateCache):
                    resumable = not job.handlers.only_standard
                    self._effects.store(effect.kobj, job.item, resumable=resumable)
                elif isinstance(effect, Broadcast):
                    self._effects.broadcast(effect, job.item.kobj)
                elif effect.origin == "network":
                    return effect
                else:
                    value = self._effects.read(effect)
        except StopIteration:
            pass
        except Exception as error:  # custom handlers may raise anything
            if isinstance(error, UnreadableState) and rollbacks != self.network.store.rollbacks:
                raise  # not the object's fault, but a full disk or the like: it stays queued
            self.failures += 1
            logger.exception("processing of %s failed", job.item.kobj.rid)
        finally:
            self._busy_thread, self._current = before
        if job.item.id:
            self._inbox.finish(job.item)
        return None

    def _commit(self) -> None:
        self._uncommitted = 0
        self._effects.commit()
        if self._inbox.size == 0:
            self.wake()
