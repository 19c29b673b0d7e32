"""Access policy: which nodes may change an object. Can be replaced.

The reference implementation accepts an UPDATE or FORGET of any object from any node, so one
malicious node can empty a network. Here, only the node that introduced a RID, or the holder of a
trusted key, may change it. Also, a node may always change its own profile, and either end of an
edge the edge. A node that sends its own profile becomes its introducer. Unsigned messages count as
one anonymous sender, which cannot change objects introduced by a node with a key.

An edge that names this node counts only from its other end, because this node acts on it and signs
it. And an edge cannot take the RID that belongs to two other nodes.

The introducer need not be the author, because nodes forward objects. So if another node reports a
change, the introducer is asked for its version (`network/upkeep.py`). If the
introducer no longer exists, the operator can name its successor (`successors.py`).

Times are limited: a manifest from the far future would block all later updates of its RID. A
forgotten object is only accepted again with a later time, except a subscription that its subscriber
proposes again.
"""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import Enum, auto
from typing import Protocol

import msgspec

from ..cache import Record
from ..errors import InvalidContents
from ..knowledge import KnowledgeObject, KnowledgeSource
from ..model import convert
from ..protocol.edge import EdgeProfile
from ..protocol.event import EventType
from ..rid import RID, KoiNetEdge, KoiNetNode
from ..schema import IMPORTED

ANONYMOUS = ""
"""The recorded source of unsigned objects."""


class Facts(msgspec.Struct, frozen=True, gc=False):
    """The local state on which a policy bases its decision.

    `forgotten` is the time up to which manifests of the RID are rejected, `edge` the current
    profile if the object is an edge, `keyed` the nodes that sign.
    """

    now: datetime
    me: KoiNetNode
    record: Record | None
    forgotten: datetime | None
    edge: EdgeProfile | None
    keyed: Container[KoiNetNode]


class Refusal(Enum):
    """Why `SourcePolicy` does not accept an object."""

    FUTURE = auto()
    OUTDATED = auto()
    NOT_SOURCE = auto()
    OTHER_EDGE = auto()


class Policy(Protocol):
    """Decides whether to accept an external object; called once its manifest is known."""

    def admits(self, kobj: KnowledgeObject, facts: Facts) -> bool:
        """Return whether the node should process this object."""
        ...


@dataclass(frozen=True, slots=True)
class SourcePolicy:
    """The default policy: only the introducer of a RID and trusted nodes may change it."""

    trusted: frozenset[KoiNetNode] = field(default_factory=frozenset)
    clock_skew: timedelta = timedelta(minutes=10)

    def admits(self, kobj: KnowledgeObject, facts: Facts) -> bool:
        """Return whether time, tombstone and sender permit it."""
        return self.refusal(kobj, facts) is None

    def refusal(self, kobj: KnowledgeObject, facts: Facts) -> Refusal | None:
        """Return why an object is not accepted, or None if it is."""
        if kobj.source == KnowledgeSource.Internal:
            return None
        if kobj.manifest is not None:
            if kobj.manifest.timestamp > facts.now + self.clock_skew:
                return Refusal.FUTURE
            if not self._is_current(kobj, kobj.manifest.timestamp, facts):
                return Refusal.OUTDATED
        if isinstance(kobj.rid, KoiNetEdge):
            sent = _edge_in(kobj)
            if sent is not None and not kobj.rid.fits(sent.source, sent.target):
                return Refusal.OTHER_EDGE
            edges = filter(None, (sent, facts.edge))
            if any(_is_own_edge_from_third_node(edge, kobj.sender, facts) for edge in edges):
                return Refusal.NOT_SOURCE
        if facts.record is None or self._authorised(kobj, facts, facts.record):
            return None
        return Refusal.NOT_SOURCE

    def _is_current(self, kobj: KnowledgeObject, stamp: datetime, facts: Facts) -> bool:
        if kobj.event_type == EventType.FORGET:
            # The cached version is newer than the one that this FORGET refers to.
            return facts.record is None or stamp >= facts.record.manifest.timestamp
        if facts.forgotten is None or _is_about_sender(kobj, facts) or _subscribes(kobj):
            return True
        return stamp > facts.forgotten or (stamp == facts.forgotten and _introduces(kobj))

    def _authorised(self, kobj: KnowledgeObject, facts: Facts, record: Record) -> bool:
        if kobj.sender in self.trusted or _is_about_sender(kobj, facts):
            return True
        if facts.edge is not None and isinstance(kobj.rid, KoiNetEdge):
            ends = {facts.edge.source, facts.edge.target}
            return kobj.sender in ends or (kobj.sender is None and bool(_unkeyed(ends, facts)))
        return record.source in {IMPORTED, ANONYMOUS if kobj.sender is None else str(kobj.sender)}


def is_forwarded(kobj: KnowledgeObject, me: KoiNetNode) -> bool:
    """Return whether a node sends a third one's profile, or an edge that is not with node `me`."""
    if kobj.sender is None:
        return False
    if isinstance(kobj.rid, KoiNetNode):
        return kobj.rid != kobj.sender
    if not isinstance(kobj.rid, KoiNetEdge):
        return False
    if kobj.contents is None:
        usual_rids = KoiNetEdge.generate(me, kobj.sender), KoiNetEdge.generate(kobj.sender, me)
        return kobj.rid not in usual_rids
    return str(me) not in (kobj.contents.get("source"), kobj.contents.get("target"))


def _edge_in(kobj: KnowledgeObject) -> EdgeProfile | None:
    """Return the edge in an object; None if it has no contents yet, or invalid ones."""
    try:
        return None if kobj.contents is None else convert(kobj.contents, EdgeProfile)
    except InvalidContents:
        return None


def _is_own_edge_from_third_node(
    edge: EdgeProfile, sender: KoiNetNode | None, facts: Facts
) -> bool:
    """Return whether an edge names this node, and its sender is not the other end."""
    if facts.me not in {edge.source, edge.target}:
        return False
    other = edge.target if edge.source == facts.me else edge.source
    if sender is None:
        # Two nodes sign their messages only if both have a key.
        return other == facts.me or (other in facts.keyed and facts.me in facts.keyed)
    return sender != other


def _is_about_sender(kobj: KnowledgeObject, facts: Facts) -> bool:
    """Return whether a node sends its own RID; unsigned only if the node has no key."""
    if not isinstance(kobj.rid, KoiNetNode):
        return False
    return kobj.sender == kobj.rid or (kobj.sender is None and kobj.rid not in facts.keyed)


def _subscribes(kobj: KnowledgeObject) -> bool:
    """Return whether a subscriber proposes its edge.

    Nodes of koi-net 2 forget the edge first, and may have made the proposal before this node
    approved an earlier one.
    """
    if not isinstance(kobj.rid, KoiNetEdge) or kobj.event_type != EventType.NEW:
        return False
    return kobj.sender is not None and (kobj.contents or {}).get("target") == str(kobj.sender)


def _introduces(kobj: KnowledgeObject) -> bool:
    """Return whether this is a NEW for a node: other nodes may forward introductions."""
    return isinstance(kobj.rid, KoiNetNode) and kobj.event_type == EventType.NEW


def _unkeyed(ends: set[KoiNetNode], facts: Facts) -> set[RID]:
    return {end for end in ends if end != facts.me and end not in facts.keyed}
