"""Periodic maintenance: reads providers' journals, and renews lost subscriptions.

An event is sent once, along the edges that exist at that time, and not to nodes that get it from
its sender. So a node can miss an event without noticing: another node fails before it has sent
the event to its subscribers, or this node rejects the event because a different node introduced
the object (`policy.py`). Reading the providers' journals closes these gaps. It takes a small
request for each group of types, and returns only the changes.

A subscription can also be lost: when a node introduces itself again, its peers first forget it
and its edges. So this node proposes its subscription again to providers that have none for it.
The provider may lose it without this node hearing of it, so approved subscriptions are looked up
there as well.

Each provider is checked soon after it becomes known, then at intervals that double.
"""

from __future__ import annotations

import logging
import math
import random
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Protocol

from ..bundle import Bundle
from ..errors import KoiError
from ..protocol.api_models import FetchManifests, ManifestsPayload
from ..protocol.consts import FETCH_MANIFESTS_PATH
from ..protocol.edge import EdgeStatus
from ..protocol.event import Event, EventType
from ..protocol.node import NodeType
from .backoff import next_delay

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from ..journal import Cursors
    from ..protocol.node import NodeProfile
    from ..rid import KoiNetNode, RIDType
    from .background import Runner
    from .caller import Caller
    from .graph import NetworkGraph

logger = logging.getLogger(__name__)

CHECK_INTERVAL = 5.0
"""The average number of seconds between two checks for due providers."""
RETRY_INTERVAL = timedelta(seconds=5)
"""How long a provider may be without a subscription of this node before one is proposed again."""
FIRST_READ_INTERVAL = timedelta(seconds=20)
"""When the journal of a new provider is read for the second time."""
LONGEST = timedelta(minutes=5)
"""The longest interval between two reads of the same journal."""
MAX_CONCURRENT = 10
"""The maximum number of providers handled in one check."""
RECHECK_DELAY = 1.0
"""Seconds before a provider is asked about a change that another node reported."""


class _Network(Protocol):
    graph: NetworkGraph
    cursors: Cursors
    runner: Runner
    caller: Caller

    def push_event_to(self, event: Event, node: KoiNetNode) -> None: ...

    def catch_up(self, node: KoiNetNode, rid_types: Sequence[RIDType]) -> None: ...


@dataclass(slots=True)
class Schedule:
    """When to check one provider; `is_subscribed`: it has approved this node's subscription."""

    is_subscribed: bool
    at: datetime
    interval: timedelta

    def is_due(self, now: datetime) -> bool:
        """Return True if the provider is due, also after the clock was set back."""
        return self.at <= now or self.at > now + self.interval

    def postpone(self, now: datetime) -> None:
        """Schedule the next check. Without a subscription, the interval has no upper limit."""
        longest = LONGEST.total_seconds() if self.is_subscribed else math.inf
        self.interval = timedelta(seconds=next_delay(self.interval.total_seconds(), longest))
        self.at = now + self.interval


class Upkeep:
    """Reads the journals of a node's providers, and renews subscriptions. One for each node.

    `wanted_types` returns the types of a provider that are of interest; `subscribe` proposes a
    subscription to them; `publish` processes a bundle of this node.
    """

    def __init__(
        self,
        network: _Network,
        *,
        clock: Callable[[], datetime],
        wanted_types: Callable[[KoiNetNode, NodeProfile], Sequence[RIDType]],
        subscribe: Callable[[KoiNetNode, NodeProfile], None],
        publish: Callable[[Bundle], None],
    ) -> None:
        self._network = network
        self._graph = network.graph
        self._me = network.graph.identity.rid
        self._clock = clock
        self._wanted_types = wanted_types
        self._subscribe = subscribe
        self._publish = publish
        self._schedules: dict[KoiNetNode, Schedule] = {}
        self._rechecking: set[KoiNetNode] = set()
        self._running = False
        self.problem = ""
        """The error of the last check; empty if there was none."""

    def start(self) -> None:
        """Start, unless it is running. A node without providers does not need this."""
        if not self._running:
            self._running = True
            self._network.runner.spawn(self._run())

    async def _run(self) -> None:
        jitter = random.Random(str(self._me))  # prevents nodes from sending requests in step
        try:
            while True:
                await self._network.runner.sleep(jitter.uniform(0.5, 1.5) * CHECK_INTERVAL)
                try:
                    self.check()
                    self.problem = ""
                except Exception as error:  # a later check may succeed
                    logger.exception("cannot synchronize with providers")
                    self.problem = str(error) or type(error).__name__
        finally:
            self._running = False

    def check(self) -> None:
        """Handle the providers that are due."""
        now = self._clock()
        subscribed = set(self._graph.get_neighbors("in", EdgeStatus.APPROVED))
        schedules = {}
        for provider in self._providers():
            schedule = self._schedules.get(provider)
            is_subscribed = provider in subscribed
            if schedule is None or schedule.is_subscribed != is_subscribed:
                is_lost = schedule is not None and schedule.is_subscribed
                interval = FIRST_READ_INTERVAL if is_subscribed else RETRY_INTERVAL
                schedule = Schedule(is_subscribed, now if is_lost else now + interval, interval)
            schedules[provider] = schedule
        self._schedules = schedules
        due = [provider for provider, schedule in schedules.items() if schedule.is_due(now)]
        for provider in sorted(due, key=lambda one: schedules[one].at)[:MAX_CONCURRENT]:
            schedules[provider].postpone(now)
            if schedules[provider].is_subscribed:
                self._read_journal(provider)
                self._network.runner.spawn(self._verify(provider))
            else:
                self._resubscribe(provider)

    def recheck(self, provider: KoiNetNode) -> None:
        """Read a provider's journal soon, because another node reported a change of its objects.

        May be called from any thread. Several reports within `RECHECK_DELAY` cause one read.
        """
        if provider not in self._rechecking:
            self._rechecking.add(provider)
            self._network.runner.spawn(self._recheck_later(provider))

    async def _recheck_later(self, provider: KoiNetNode) -> None:
        await self._network.runner.sleep(RECHECK_DELAY)
        self._rechecking.discard(provider)
        self._read_journal(provider)
        schedule = self._schedules.get(provider)
        if schedule is None or schedule.is_subscribed:  # it may not have received the change yet
            at = self._clock() + RETRY_INTERVAL
            self._schedules[provider] = Schedule(True, at, RETRY_INTERVAL)

    def _providers(self) -> list[KoiNetNode]:
        """Return the nodes that provide events of interest to this node."""
        return [
            rid
            for rid, profile in self._graph.profiles()
            if rid != self._me
            and profile.node_type == NodeType.FULL
            and self._wanted_types(rid, profile)
        ]

    def _read_journal(self, provider: KoiNetNode) -> None:
        """Fetch the changes at a provider since its journal was last read.

        Providers without a journal are left out, because listing all their objects is expensive;
        nodes of other libraries send every event to all subscribers.
        """
        edge = self._graph.get_edge_profile(source=provider, target=self._me)
        if edge is not None and self._network.cursors.has_journal(provider):
            self._network.catch_up(provider, edge.rid_types)

    async def _verify(self, provider: KoiNetNode) -> None:
        """Propose an approved subscription again if the provider no longer has it."""
        caller, rid = self._network.caller, self._graph.edge_between(provider, self._me)
        if rid is None:
            return
        try:
            peer, request = await caller.peer(provider, None), FetchManifests(rids=[rid])
            answer = await caller.ask(peer, FETCH_MANIFESTS_PATH, request, ManifestsPayload)
            edge = self._graph.get_edge_profile(rid)
            if (
                rid in answer.payload.not_found
                and edge is not None
                and edge.status == EdgeStatus.APPROVED
            ):
                logger.info("%s has lost the subscription of this node, renewing it", provider)
                proposal = replace(edge, status=EdgeStatus.PROPOSED)
                self._publish(Bundle.generate(rid, proposal, now=self._clock()))
        except KoiError as error:
            logger.debug("cannot verify the subscription at %s: %s", provider, error)

    def _resubscribe(self, provider: KoiNetNode) -> None:
        """Propose this node's subscription to a provider again."""
        edge = self._graph.edge_between(provider, self._me)
        proposal = None if edge is None else self._graph.cache.read(edge)
        if proposal is not None:
            # A provider ignores the proposals of nodes whose profile it does not have.
            if (own := self._graph.cache.read(self._me)) is not None:
                self._network.push_event_to(Event.from_bundle(EventType.NEW, own), provider)
            # With a new time, because the provider may have forgotten the old proposal.
            bundle = Bundle.generate(proposal.rid, proposal.contents, now=self._clock())
            self._network.push_event_to(Event.from_bundle(EventType.NEW, bundle), provider)
        elif (profile := self._graph.get_node_profile(provider)) is not None:
            self._subscribe(provider, profile)
