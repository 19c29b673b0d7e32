"""Peer records: the connection state of each peer.

A peer that responds with `unknown_node` needs an introduction. Nodes of koi-net 2 accept an
introduction first and process it a moment later; a second one in the meantime makes them delete
the subscriptions that followed the first. So only one introduction is sent at a time, and the
next one not before `INTRODUCTION_SECONDS` have passed.
"""

from __future__ import annotations

import threading
from collections import Counter, OrderedDict
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .rid import RID, KoiNetNode, RIDType

MAX_PEERS = 10_000
INTRODUCTION_SECONDS = 10.0
"""The time that a peer may need to process an introduction."""


class PeerState(StrEnum):
    """The state of the connection between this node and a peer."""

    UNKNOWN = "unknown"
    """No messages were exchanged yet."""
    INTRODUCING = "introducing"
    """An introduction is being sent to the peer."""
    INTRODUCED = "introduced"
    """The peer accepted an introduction, or one is queued for it."""
    KNOWN = "known"
    """The peer responds to this node's requests."""
    FORGOTTEN = "forgotten"
    """The peer sent a FORGET for itself; it introduces itself again only to new nodes."""
    REPLACED = "replaced"
    """Another node responds at the peer's URL."""


@dataclass(slots=True)
class Peer:
    """The state of a peer, in addition to its profile in the cache."""

    state: PeerState = PeerState.UNKNOWN
    url: str = ""
    """The URL at which the peer was found, or that the operator configured."""
    rid: KoiNetNode | None = None
    """In a record for a URL: the node that responds there, None if it does not identify itself."""
    key: str = ""
    """The public key from the peer's introduction, whose profile may not be processed yet."""
    is_plain: bool = False
    """Whether the last message that the peer accepted was unsigned."""
    introduced: float | None = None
    """The time of the last introduction to the peer, by the runner's clock."""
    problem: str = ""
    """The error of the last delivery to the peer; empty if there was none."""
    catch_up_problem: str = ""
    """Why this node keeps failing to fetch what it has missed from the peer; usually empty."""
    slow_listings: Counter[RIDType] = field(default_factory=Counter)
    """How often in a row the peer's list of all objects of a type has timed out."""
    abandoned_listings: dict[RIDType, str] = field(default_factory=dict)
    """The types whose list cannot arrive, and is no longer requested, each with the reason."""
    message_count: int = 0
    """The number of signed messages from the peer. If it increases, the peer can be reached."""

    def awaits_introduction(self, now: float) -> bool:
        """Return True if the last introduction was long enough ago to send another one."""
        if self.state is PeerState.INTRODUCING:
            return False
        return self.introduced is None or now - self.introduced >= INTRODUCTION_SECONDS


class Peers:
    """The records, by RID, or by URL for peers that do not identify themselves. Thread-safe.

    Records of peers that this node has not called share a limited number of places.
    """

    def __init__(self) -> None:
        self._peers: OrderedDict[RID | str, Peer] = OrderedDict()
        self._lock = threading.Lock()

    def get(self, name: RID | str) -> Peer | None:
        """Return the record of a peer, or None."""
        return self._peers.get(name)

    def record(self, name: RID | str) -> Peer:
        """Return the record of a peer; create it if necessary."""
        with self._lock:
            peer = self._peers.get(name)
            if peer is None:
                peer = self._peers[name] = Peer()
                self._evict()
            return peer

    def _evict(self) -> None:
        for name in list(self._peers)[: max(0, len(self._peers) - MAX_PEERS)]:
            if self._peers[name].url:
                self._peers.move_to_end(name)
            else:
                del self._peers[name]

    def remove(self, name: RID | str) -> None:
        """Delete the record of a peer."""
        with self._lock:
            self._peers.pop(name, None)

    def is_replaced(self, node: KoiNetNode | None) -> bool:
        """Return True if another node responds at this node's URL."""
        peer = None if node is None else self._peers.get(node)
        return peer is not None and peer.state is PeerState.REPLACED

    def items(self) -> list[tuple[RID | str, Peer]]:
        """Return all records with their RID or URL."""
        with self._lock:
            return list(self._peers.items())
