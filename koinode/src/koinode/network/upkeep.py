"""Periodic maintenance: reads providers' journals, and renews lost subscriptions.

An event is sent once, along the edges that exist at that time, and not to nodes that get it from
its sender. So a node can miss an event without noticing: another node fails before it has sent
the event to its subscribers, or this node rejects the event because a different node introduced
the object (`policy.py`). Reading the providers' journals closes these gaps. It takes one small
request, and returns only the changes.

A subscription can also be lost: when a node introduces itself again, its peers first forget it
and its edges. So this node proposes its subscription again to providers that have none for it.

Each provider is checked soon after it becomes known, then at intervals that double.
"""

from __future__ import annotations

import logging
import random
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from ..bundle import Bundle
from ..journal import NO_CURSOR
from ..processor.default_handlers import subscribe, types_of_interest
from ..protocol.edge import EdgeStatus
from ..protocol.event import Event, EventType
from ..protocol.node import NodeType

if TYPE_CHECKING:
    from collections.abc import Sequence

    from ..node import NodeInterface
    from ..rid import KoiNetNode, RIDType

logger = logging.getLogger(__name__)

BEAT = 5.0
"""The average number of seconds between two checks for due providers."""
SOON = timedelta(seconds=5)
"""How long a provider may be without a subscription of this node before one is proposed again."""
FIRST_READING = timedelta(seconds=20)
"""When the journal of a new provider is read for the second time."""
LONGEST = timedelta(minutes=5)
"""The longest interval between two reads of the same journal."""
MAX_CONCURRENT = 10
"""The maximum number of providers handled in one check."""
RECHECK_PAUSE = 1.0
"""Seconds before a provider is asked about a change that another node reported."""


@dataclass(slots=True)
class Turn:
    """The schedule of one provider; `is_subscribed`: it has approved this node's subscription."""

    is_subscribed: bool
    at: datetime
    pause: timedelta

    def is_due(self, now: datetime) -> bool:
        """Return True if the provider is due, also after the clock was set back."""
        return self.at <= now or self.at > now + self.pause

    def passed(self, now: datetime) -> None:
        """Schedule the next check. Without a subscription, the interval has no upper limit."""
        self.pause = min(self.pause * 2, LONGEST) if self.is_subscribed else self.pause * 2
        self.at = now + self.pause


class Upkeep:
    """Reads the journals of a node's providers, and renews subscriptions. One for each node."""

    def __init__(self, node: NodeInterface) -> None:
        self._node = node
        self._turns: dict[KoiNetNode, Turn] = {}
        self._doubted: set[KoiNetNode] = set()
        self._begun = False
        self.problem = ""
        """The error of the last check; empty if there was none."""

    def begin(self) -> None:
        """Start, unless it is running. A node without providers does not need this."""
        if not self._begun:
            self._begun = True
            self._node.network.runner.spawn(self._run())

    async def _run(self) -> None:
        order = random.Random()  # prevents nodes from sending requests in step
        try:
            while True:
                await self._node.network.runner.sleep(order.uniform(0.5, 1.5) * BEAT)
                try:
                    self.look()
                    self.problem = ""
                except Exception as error:  # a later check may succeed
                    logger.exception("cannot synchronize with providers")
                    self.problem = str(error) or type(error).__name__
        finally:
            self._begun = False

    def look(self) -> None:
        """Handle the providers that are due."""
        node, now = self._node, self._node.processor.now()
        subscribed = set(node.graph.get_neighbors("in", EdgeStatus.APPROVED))
        turns = {}
        for provider in providers(node):
            turn = self._turns.get(provider)
            if turn is None or turn.is_subscribed != (provider in subscribed):
                is_lost = turn is not None and turn.is_subscribed
                pause = FIRST_READING if provider in subscribed else SOON
                turn = Turn(provider in subscribed, now if is_lost else now + pause, pause)
            turns[provider] = turn
        self._turns = turns
        due = [one for one, turn in turns.items() if turn.is_due(now)]
        for provider in sorted(due, key=lambda one: turns[one].at)[:MAX_CONCURRENT]:
            turns[provider].passed(now)
            if turns[provider].is_subscribed:
                read_journal(node, provider)
            else:
                resubscribe(node, provider)

    def recheck(self, provider: KoiNetNode) -> None:
        """Read a provider's journal soon, because another node reported a change of its objects.

        May be called from any thread. Several reports within `RECHECK_PAUSE` cause one read.
        """
        if provider not in self._doubted:
            self._doubted.add(provider)
            self._node.network.runner.spawn(self._recheck_later(provider))

    async def _recheck_later(self, provider: KoiNetNode) -> None:
        await self._node.network.runner.sleep(RECHECK_PAUSE)
        self._doubted.discard(provider)
        read_journal(self._node, provider)
        turn = self._turns.get(provider)
        if turn is None or turn.is_subscribed:  # the provider may not have received the change yet
            self._turns[provider] = Turn(True, self._node.processor.now() + SOON, SOON)


def providers(node: NodeInterface) -> list[KoiNetNode]:
    """Return the nodes that provide events of interest to this node."""
    return [
        rid
        for rid, profile in node.graph.profiles()
        if rid != node.identity.rid
        and profile.node_type == NodeType.FULL
        and types_of_interest(node.processor, profile)
    ]


def types_to_read(node: NodeInterface, provider: KoiNetNode) -> Sequence[RIDType]:
    """Return the types for which to read a provider's journal: those that a cursor covers.

    Providers without a journal are left out, because listing all their objects is expensive;
    nodes of other libraries send every event to all subscribers.
    """
    edge = node.graph.get_edge_profile(source=provider, target=node.identity.rid)
    if edge is None or node.network.cursors.get(provider, edge.rid_types) == NO_CURSOR:
        return ()
    return edge.rid_types


def read_journal(node: NodeInterface, provider: KoiNetNode) -> None:
    """Fetch the changes at a provider since its journal was last read."""
    node.network.catch_up(provider, types_to_read(node, provider))


def resubscribe(node: NodeInterface, provider: KoiNetNode) -> None:
    """Propose this node's subscription to a provider again."""
    edge = node.graph.edge_between(provider, node.identity.rid)
    held = None if edge is None else node.cache.read(edge)
    if held is not None:
        # With a new time, because the provider may have forgotten the old proposal.
        bundle = Bundle.generate(held.rid, held.contents, now=node.processor.now())
        node.network.push_event_to(Event.from_bundle(EventType.NEW, bundle), provider)
        return
    profile = node.graph.get_node_profile(provider)
    if profile is not None:
        subscribe(node.processor, provider, profile)
