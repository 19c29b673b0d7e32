"""Which node asks upstream, and which one every other node follows. Pure.

All nodes sort their peers by the hash of peer and content (rendezvous hashing), so they agree on
an order without a leader, and each file has another one. Of the nodes that want a file, the first
asks upstream. A node never downloads a file just because a peer wants it.

The order is also a tree, numbered like a heap. A node asks its ancestors first and follows the
nearest one that wants the file too; only if there is none does it ask everybody. A node waits only
for nodes before it in the order, or for one that has a source already, so there are no cycles.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from dpip.features.peers.protocol import Stage

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.features.peers.peer import Peer
    from dpip.features.peers.protocol import PeerHolding

CHILDREN = 3


def ranked_before(key: str, own_id: str, peers: Iterable[Peer]) -> list[Peer]:
    """Return the peers before this node, in order."""

    def rank(node_id: str) -> bytes:
        return hashlib.sha256(f"{key} {node_id}".encode()).digest()

    own = rank(own_id)
    ranks = {peer: rank(peer.id) for peer in peers}
    return sorted((peer for peer in ranks if ranks[peer] < own), key=ranks.__getitem__)


def ancestors(before: Sequence[Peer]) -> list[Peer]:
    """Return the ancestors of the node that comes after `before`, the nearest first."""
    position, ancestors = len(before), []
    while position:
        position = (position - 1) // CHILDREN
        ancestors.append(before[position])
    return ancestors


def choose_source(holdings: Sequence[PeerHolding], before: Sequence[Peer]) -> PeerHolding | None:
    """Return the peer to follow, or None if this node has to ask upstream."""
    for stage in (Stage.COMPLETE, Stage.FETCHING):
        if at_stage := [one for one in holdings if one.stage is stage]:
            return max(at_stage, key=lambda one: one.available)
    by_peer = {one.peer: one for one in holdings}
    return next((by_peer[peer] for peer in before if peer in by_peer), None)
