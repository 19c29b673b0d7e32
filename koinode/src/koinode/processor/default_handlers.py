"""Default handlers, which implement the standard behaviour of a node.

Pass `handlers=[…]` to a node to replace them all. `coordinator_handlers` is the list for
coordinators.
"""

from __future__ import annotations

import dataclasses
import logging
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from ..bundle import Bundle
from ..canonical import matches
from ..errors import InvalidContents
from ..knowledge import (
    STOP_CHAIN,
    HandlerType,
    KnowledgeHandler,
    KnowledgeObject,
    KnowledgeSource,
    StopChain,
)
from ..model import to_plain
from ..protocol.edge import EdgeProfile, EdgeStatus, EdgeType, generate_edge_bundle
from ..protocol.event import Event, EventType
from ..protocol.node import NodeProfile, NodeType
from ..rid import KoiNetEdge, KoiNetNode, RIDType
from ..signing import key_id

if TYPE_CHECKING:
    from .view import Processor

logger = logging.getLogger(__name__)

APPROVAL_DELAY = 2.0
"""Seconds after which events that were already on their way have arrived."""

Outcome = KnowledgeObject | StopChain | None


@KnowledgeHandler.create(HandlerType.RID)
def basic_rid_handler(processor: Processor, kobj: KnowledgeObject) -> Outcome:
    """Reject events of other nodes about this node; apply a FORGET to the cache too."""
    if kobj.rid == processor.identity.rid and kobj.source == KnowledgeSource.External:
        return STOP_CHAIN
    if kobj.event_type == EventType.FORGET:
        kobj.normalized_event_type = EventType.FORGET
        return kobj
    return None


@KnowledgeHandler.create(HandlerType.Manifest)
def basic_manifest_handler(processor: Processor, kobj: KnowledgeObject) -> Outcome:
    """Accept new and newer objects, by hash and time; ignore the event type NEW or UPDATE."""
    known = processor.cached_manifest(kobj.rid)
    if kobj.manifest is None:
        return STOP_CHAIN
    if known is None:
        kobj.normalized_event_type = EventType.NEW
        return kobj
    dated = type(kobj.rid) not in processor.network.undated
    if known.sha256_hash == kobj.manifest.sha256_hash:
        if not (processor.is_unverified(kobj.rid) and matches(kobj.contents, known.sha256_hash)):
            return STOP_CHAIN
    elif dated and kobj.manifest.timestamp <= known.timestamp:
        return STOP_CHAIN
    kobj.normalized_event_type = EventType.UPDATE
    return kobj


@KnowledgeHandler.create(HandlerType.Bundle, rid_types=[KoiNetNode])
def secure_profile_handler(processor: Processor, kobj: KnowledgeObject) -> Outcome:
    """Accept node bundles only if they are valid profiles whose key matches the RID."""
    if kobj.event_type == EventType.FORGET or kobj.source == KnowledgeSource.Internal:
        return None
    profile = _node_profile(kobj)
    if profile is None or not isinstance(kobj.rid, KoiNetNode):
        return STOP_CHAIN
    if profile.public_key:
        if key_id(profile.public_key) != kobj.rid.id:
            return STOP_CHAIN
    elif kobj.rid.names_key:
        return STOP_CHAIN
    own = processor.identity.profile.base_url
    return STOP_CHAIN if own is not None and profile.base_url == own else None


@KnowledgeHandler.create(
    HandlerType.Bundle, rid_types=[KoiNetEdge], source=KnowledgeSource.External
)
def edge_negotiation_handler(processor: Processor, kobj: KnowledgeObject) -> Outcome:
    """Approve subscriptions to types that this node provides, and reject others.

    When another node approves this node's subscription, synchronise with it once more.
    """
    if kobj.event_type == EventType.FORGET:
        return None
    edge = _edge_profile(kobj)
    if edge is None:
        return STOP_CHAIN
    if edge.target == processor.identity.rid and edge.status == EdgeStatus.APPROVED:
        _approved(processor, edge)
    if edge.source != processor.identity.rid:
        return None
    if kobj.sender is not None and kobj.sender != edge.target:
        return STOP_CHAIN
    peer = processor.network.graph.get_node_profile(edge.target)
    if peer is None:
        return STOP_CHAIN
    offered = {*processor.identity.profile.provides.event, KoiNetNode, KoiNetEdge}
    if edge.edge_type == EdgeType.WEBHOOK and peer.node_type == NodeType.PARTIAL:
        return _refuse(processor, kobj, edge)
    if not set(edge.rid_types) <= offered:
        return _refuse(processor, kobj, edge)
    if edge.status == EdgeStatus.APPROVED:
        return None  # a subscriber may have kept an approval that this node has lost
    approved = dataclasses.replace(edge, status=EdgeStatus.APPROVED)
    now = processor.now()
    if kobj.manifest is not None:  # the other node's clock may be ahead
        now = max(now, kobj.manifest.timestamp + timedelta(microseconds=1))
    processor.handle(
        bundle=Bundle.generate(kobj.rid, to_plain(approved), now=now), event_type=EventType.UPDATE
    )
    return None


def _approved(processor: Processor, edge: EdgeProfile) -> None:
    """Synchronise with a provider again after it has approved this node's subscription.

    The first synchronisation was at the time of the proposal. Events between that and the
    approval were not sent to this node. The proposal need not be in the cache any more: it is
    deleted if the provider introduces itself again in the meantime.
    """
    known = processor.network.graph.get_edge_profile(source=edge.source, target=edge.target)
    provider = processor.network.graph.get_node_profile(edge.source)
    if provider and provider.node_type == NodeType.FULL:
        wanted = types_of_interest(processor, edge.source, provider)
        asked = {*wanted, *(known.rid_types if known else ())}
        rid_types = [kind for kind in edge.rid_types if kind in asked]
        processor.network.catch_up(edge.source, rid_types, after=APPROVAL_DELAY)


def _refuse(processor: Processor, kobj: KnowledgeObject, edge: EdgeProfile) -> StopChain:
    logger.info("refusing %s's subscription to %s", edge.target, edge.rid_types)
    processor.network.push_event_to(Event.from_rid(EventType.FORGET, kobj.rid), edge.target)
    return STOP_CHAIN


@KnowledgeHandler.create(
    HandlerType.Network, rid_types=[KoiNetNode], source=KnowledgeSource.External
)
def coordinator_contact(processor: Processor, kobj: KnowledgeObject) -> Outcome:
    """Subscribe to a node that provides types of interest, and synchronise with it."""
    profile = _node_profile(kobj)
    node, network = kobj.rid, processor.network
    if (
        kobj.normalized_event_type == EventType.FORGET
        or not profile
        or not isinstance(node, KoiNetNode)
    ):
        return None
    subscribe(processor, node, profile)
    edge = network.graph.vouched_edge(node, processor.identity.rid)
    if kobj.normalized_event_type == EventType.NEW and edge and edge.status == EdgeStatus.APPROVED:
        # The approval arrived before the profile, when the provider's URL was not known.
        network.catch_up(node, types_of_interest(processor, node, profile))
    return None


def subscribe(processor: Processor, node: KoiNetNode, profile: NodeProfile) -> None:
    """Propose a subscription, unless there is one for the same types."""
    me = processor.identity
    wanted = types_of_interest(processor, node, profile)
    if node == me.rid or profile.node_type != NodeType.FULL:
        return
    _warn_of_missing_types(processor, node, profile)
    if not wanted:
        return
    edge = processor.network.graph.vouched_edge(node, me.rid)
    if edge is not None and _same_subscription(set(edge.rid_types), set(wanted)):
        return
    kind = EdgeType.WEBHOOK if me.profile.node_type == NodeType.FULL else EdgeType.POLL
    _propose(processor, node, wanted, kind)
    processor.network.catch_up(node, wanted)


def _warn_of_missing_types(processor: Processor, node: KoiNetNode, profile: NodeProfile) -> None:
    """Warn of types that will never arrive, most likely because they are mistyped."""
    wanted = set(processor.rid_types_of_interest or ())
    # A partial node with no interest in nodes never hears of another provider.
    is_only = processor.identity.profile.node_type == NodeType.PARTIAL and KoiNetNode not in wanted
    if is_only and (missing := wanted - {KoiNetEdge, *profile.provides.event}):
        logger.warning(
            "%s does not provide %s; it provides: %s",
            node,
            ", ".join(sorted(map(str, missing))),
            ", ".join(map(str, profile.provides.event)),
        )


def _same_subscription(given: set[RIDType], wanted: set[RIDType]) -> bool:
    """Compare types, except nodes and edges, which every node provides."""
    always: set[RIDType] = {KoiNetNode, KoiNetEdge}
    return wanted <= given and given - always == wanted - always


def _propose(
    processor: Processor, node: KoiNetNode, rid_types: list[RIDType], kind: EdgeType
) -> None:
    me = processor.identity.rid
    now = processor.now()
    bundle = generate_edge_bundle(node, me, rid_types, kind, now=now)
    known = processor.network.graph.edge_between(node, me)
    if known is not None:
        bundle = Bundle.generate(known, bundle.contents, now=now)
    processor.handle(bundle=bundle, event_type=EventType.NEW)


def types_of_interest(
    processor: Processor, node: KoiNetNode, profile: NodeProfile
) -> list[RIDType]:
    """Return the types that a node provides and this one wants; None wants all, [] none."""
    wanted = processor.rid_types_of_interest
    offered = [kind for kind in profile.provides.event if processor.network.wants(node, kind)]
    return [kind for kind in offered if wanted is None or kind in wanted]


@KnowledgeHandler.create(HandlerType.Network)
def basic_network_output_filter(processor: Processor, kobj: KnowledgeObject) -> Outcome:
    """Send events of the types that this node provides to their subscribers.

    Events about this node and its edges are also sent. An event from another node is not sent to
    subscribers that certainly get it from elsewhere; otherwise, in a fully connected network,
    each event would be sent along each edge.
    """
    me = processor.identity
    graph = processor.network.graph
    mine = False
    if kobj.source == KnowledgeSource.Internal:
        edge = _edge_profile(kobj) if isinstance(kobj.rid, KoiNetEdge) else None
        if edge is not None and me.rid in (edge.source, edge.target):
            mine = True
            other = edge.target if edge.source == me.rid else edge.source
            if graph.get_node_profile(other) is not None:
                kobj.network_targets.add(other)
        mine = mine or kobj.rid == me.rid
    kind = type(kobj.rid)
    if mine or kind in me.profile.provides.event:
        senders = _other_senders(kobj, me.rid)
        for subscriber in graph.get_neighbors("out", allowed_type=kind):
            if not any(graph.delivers(sender, subscriber, kind) for sender in senders):
                kobj.network_targets.add(subscriber)
    if kobj.sender is not None:
        kobj.network_targets.discard(kobj.sender)
    return kobj


def _other_senders(kobj: KnowledgeObject, me: KoiNetNode) -> set[KoiNetNode]:
    """Return the nodes that also send this event: its sender, and both ends of an edge."""
    if kobj.sender is None:
        return set()
    edge = _edge_profile(kobj) if isinstance(kobj.rid, KoiNetEdge) else None
    if edge is None or me in {edge.source, edge.target}:
        return {kobj.sender}
    return {kobj.sender, edge.source, edge.target}


@KnowledgeHandler.create(HandlerType.Final, rid_types=[KoiNetNode])
def forget_node_handler(processor: Processor, kobj: KnowledgeObject) -> Outcome:
    """Delete the edges of a node that was forgotten."""
    if kobj.normalized_event_type == EventType.FORGET and isinstance(kobj.rid, KoiNetNode):
        for edge in processor.network.graph.edges_of(kobj.rid):
            processor.handle(rid=edge, event_type=EventType.FORGET)
    return None


@KnowledgeHandler.create(
    HandlerType.Network, rid_types=[KoiNetNode], source=KnowledgeSource.External
)
def handshake_handler(processor: Processor, kobj: KnowledgeObject) -> Outcome:
    """Respond to the introduction of a node, and subscribe to its nodes and edges."""
    introduces = kobj.event_type == EventType.NEW and kobj.sender in {None, kobj.rid}
    if not introduces or not isinstance(kobj.rid, KoiNetNode):
        return None
    me = processor.identity
    processor.network.push_event_to(Event.from_bundle(EventType.NEW, me.bundle), kobj.rid)
    profile = _node_profile(kobj)
    wanted = [] if profile is None else types_of_interest(processor, kobj.rid, profile)
    rid_types = list(dict.fromkeys([*wanted, KoiNetNode, KoiNetEdge]))
    _propose(processor, kobj.rid, rid_types, EdgeType.WEBHOOK)
    return None


def _node_profile(kobj: KnowledgeObject) -> NodeProfile | None:
    bundle = kobj.bundle
    try:
        return None if bundle is None else bundle.validate_contents(NodeProfile)
    except InvalidContents:
        return None


def _edge_profile(kobj: KnowledgeObject) -> EdgeProfile | None:
    bundle = kobj.bundle
    try:
        return None if bundle is None else bundle.validate_contents(EdgeProfile)
    except InvalidContents:
        return None


default_handlers: Final = [
    basic_rid_handler,
    basic_manifest_handler,
    secure_profile_handler,
    edge_negotiation_handler,
    coordinator_contact,
    basic_network_output_filter,
    forget_node_handler,
]
coordinator_handlers: Final = [*default_handlers, handshake_handler]
STANDARD_HANDLERS: Final = tuple(coordinator_handlers)
