"""Webhook delivery of queued events to subscribers.

Each target has its own queue (lane) and task, so a slow target does not delay the others. A lane
sends one batch at a time, in order. Failures are retried with exponential back-off. If the target
rejects a batch, it is split until the invalid event is found and dropped.
"""

from __future__ import annotations

import logging
from datetime import datetime, timedelta
from typing import TYPE_CHECKING
from uuid import uuid4

from ..bundle import utc_now
from ..errors import KoiError, UnreachablePeer, UnusableAnswer
from ..model import decode
from ..protocol import wire
from ..protocol.api_models import EventsPayload
from ..protocol.consts import BROADCAST_EVENTS_PATH
from ..protocol.edge import EdgeType
from ..protocol.errors import ErrorType
from ..protocol.event import Event
from ..protocol.node import NodeType
from ..rid import RID, KoiNetNode
from .backoff import next_delay
from .caller import SEQUENCE_HEADER, Caller, Endpoint

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from ..outbox import Batch, Outbox
    from .background import Runner
    from .response_handler import ResponseHandler

logger = logging.getLogger(__name__)

FIRST_BACKOFF = 0.5
MAX_BACKOFF = 60.0
MAX_ABSENCE = timedelta(days=60)
"""How long events are kept for an unreachable node; after that, the node is forgotten."""
_INVALID_BATCH = {400, 413, 422}


class Delivery:
    """Sends the events in the outbox; `wake` starts the lanes of the given targets."""

    def __init__(
        self,
        outbox: Outbox,
        caller: Caller,
        runner: Runner,
        responses: ResponseHandler,
        clock: Callable[[], datetime] = utc_now,
    ) -> None:
        self._clock = clock
        self.on_gone: Callable[[KoiNetNode], None] = lambda _: None
        """Called with a node that has been unreachable for MAX_ABSENCE."""
        self._outbox = outbox
        self._caller = caller
        self._runner = runner
        self._responses = responses
        self._active: set[KoiNetNode] = set()
        self._backing_off: set[KoiNetNode] = set()
        self._again: set[KoiNetNode] = set()
        self._stopped = False
        self._faults: dict[KoiNetNode, str] = {}

    @property
    def problem(self) -> str:
        """The reason why deliveries fail, if the cause is this node itself; else empty."""
        return next(iter(tuple(self._faults.values())), "")

    def is_webhook(self, target: KoiNetNode) -> bool:
        """Return whether this node calls the target; otherwise, the target polls."""
        profile = self._caller.graph.get_node_profile(target)
        if profile is None:
            peer = self._caller.peers.get(target)
            return peer is not None and bool(peer.url)
        if profile.node_type != NodeType.FULL:
            return False
        edge = self._caller.graph.get_edge_profile(source=self._caller.identity.rid, target=target)
        return edge is None or edge.edge_type == EdgeType.WEBHOOK

    def wake(self, targets: Iterable[KoiNetNode]) -> None:
        """Start the lanes of those targets that have a webhook. May be called from any thread."""
        webhooks = [target for target in sorted(targets) if self.is_webhook(target)]
        if webhooks and not self._stopped:
            self._runner.soon(self._start, webhooks)

    def start(self) -> None:
        """Start every lane with queued events, also after `stop`."""
        self._stopped = False
        targets = [RID.from_string(text) for text in self._outbox.targets()]
        self.wake([target for target in targets if isinstance(target, KoiNetNode)])

    @property
    def busy(self) -> bool:
        """Whether a lane is sending, as opposed to backing off after a failure."""
        return bool(self._active - self._backing_off)

    def stop(self) -> None:
        """Prevent further lanes from starting."""
        self._stopped = True

    def _start(self, targets: list[KoiNetNode]) -> None:
        for target in targets:
            if target in self._active:
                self._again.add(target)
            elif not self._stopped:
                self._active.add(target)
                self._runner.spawn(self._run_lane(target))

    async def _run_lane(self, target: KoiNetNode) -> None:
        backoff = FIRST_BACKOFF
        try:
            while not self._stopped and self.is_webhook(target):
                self._again.discard(target)
                try:
                    more = await self.deliver(target)
                except Exception as error:
                    if not isinstance(error, KoiError):
                        logger.exception("delivery to %s failed", target)
                        self._faults[target] = str(error) or type(error).__name__
                    if self._is_gone(target, error, backoff):
                        return
                    self._backing_off.add(target)
                    await self._caller.back_off(target, backoff)
                    self._backing_off.discard(target)
                    backoff = next_delay(backoff, MAX_BACKOFF)
                    continue
                backoff = FIRST_BACKOFF
                self._faults.pop(target, None)
                self._reached(target)
                if not more and target not in self._again:
                    return
        finally:
            self._active.discard(target)
            self._backing_off.discard(target)
            self._faults.pop(target, None)

    def _is_gone(self, target: KoiNetNode, error: Exception, backoff: float) -> bool:
        """Record that a target is unreachable; return True if it should be forgotten.

        The second failure in a row is logged once, as a warning for the operator.
        """
        absence = self._outbox.failed(target, self._clock())
        peer = self._caller.peers.record(target)
        if backoff > FIRST_BACKOFF and not peer.problem:
            peer.problem = str(error) or type(error).__name__
            logger.warning("cannot deliver events to %s, keeping them queued: %s", target, error)
        else:
            logger.debug("cannot deliver to %s, retrying in %.1f s: %s", target, backoff, error)
        if absence < MAX_ABSENCE:
            return False
        logger.warning("removed %s: it was unreachable for %d days", target, absence.days)
        self._outbox.drop(target)
        self.on_gone(target)
        return True

    def _reached(self, target: KoiNetNode) -> None:
        peer = self._caller.peers.get(target)
        if peer is not None and peer.problem:
            peer.problem = ""
            logger.info("%s can be reached again", target)

    async def deliver(self, target: KoiNetNode) -> bool:
        """Send the next batch; return whether there was one. Raises errors that justify a retry."""
        batch = self._outbox.batch(target)
        if batch is None:
            return False
        peer = await self._caller.peer(target, None)
        try:
            await self._send(target, peer, batch)
        except UnusableAnswer as error:
            await self._handle_rejection(target, peer, batch, error)
            return True
        self._outbox.confirm(target, batch.last)
        return True

    async def _send(self, target: KoiNetNode, peer: Endpoint, batch: Batch) -> None:
        visible = self._responses.visible_events(batch.events, target if peer.signed else None)
        if not visible:
            return
        if peer.signed:
            # The signature of an earlier attempt may cover an event that is hidden by now.
            signature = batch.token if visible == batch.events else ""
            payload = wire.events_payload(visible)
            body, token = self._caller.envelopes.seal(payload, target, signature=signature)
        else:
            events = [decode(event, Event) for event in visible]
            body, token = wire.plain_payload(EventsPayload(events)), batch.token or uuid4().hex
        if not batch.token:
            self._outbox.attempt(target, batch.last, token)
        sequence = f"{self._outbox.epoch}:{batch.first}-{batch.last}"
        headers = {} if peer.signed else {SEQUENCE_HEADER: sequence}
        await self._caller.post(peer, BROADCAST_EVENTS_PATH, body, headers)

    async def _handle_rejection(
        self, target: KoiNetNode, peer: Endpoint, batch: Batch, error: UnusableAnswer
    ) -> None:
        if error.code == ErrorType.UnknownNode:
            if await self._caller.introduce_if_due(peer, error):
                return
            raise UnreachablePeer(f"{target} does not know this node yet") from None
        if self._caller.other_format(peer, error):
            # A message without events shows whether the format was rejected, or an event.
            await self._caller.broadcast(peer, [])
            if (await self._caller.peer(target, None)).signed != peer.signed:
                self._outbox.attempt(target, batch.last, "")
                raise UnreachablePeer(str(error)) from None
        if error.status not in _INVALID_BATCH or error.code == ErrorType.InvalidTarget:
            raise UnreachablePeer(str(error)) from None
        if batch.first == batch.last:
            logger.warning("dropped an event that %s rejected: %s", target, error)
            self._outbox.confirm(target, batch.last)
            return
        self._outbox.attempt(target, (batch.first + batch.last) // 2, "")
