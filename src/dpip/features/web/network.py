"""The peers of a node, and their places in the picture of the network."""

from __future__ import annotations

import hashlib
import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from dpip.features.peers.news.trust import key_hash
from dpip.features.peers.peer import PeerStatus
from dpip.features.peers.status import KoiState, NoNetworkState
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.settings import Settings

MAX_DRAWN = 11


@dataclass(frozen=True, slots=True)
class PeerView:
    """A peer. Without a `rid` it only shares files. Name and URL are its own claims."""

    name: str
    url: str
    activity: PeerStatus
    rid: str = ""
    is_trusted: bool = False
    sends_news: bool = False
    gets_news: bool = False
    waiting: int = 0

    @property
    def key(self) -> str:
        """The last part of the path of its page."""
        return hashlib.sha256((self.rid or self.url).encode()).hexdigest()[:16]


class PeerPlace(NamedTuple):
    """A peer in the picture: its position in percent, and the width of its line in pixels."""

    peer: PeerView
    x: float
    y: float
    width: float


def read_peers(settings: Settings, activity: Sequence[PeerStatus]) -> list[PeerView]:
    """Return the nodes of the KOI network and the peers in `activity`, busiest first. Blocks."""
    try:
        nodes = KoiState(Home(settings.home).koi).peers()
    except NoNetworkState:
        nodes = []
    peers, by_rid = [], {one.rid: one for one in activity}
    for node in nodes:
        url, rid = str(node["url"] or "").removesuffix("/koi-net"), node["rid"]
        peers.append(
            PeerView(
                rid.split(":", 2)[-1].rpartition("+")[0][:60] or "unnamed",
                url if url.startswith(("http://", "https://")) else "",
                by_rid.get(rid, PeerStatus()),
                rid,
                is_trusted=key_hash(rid) in map(key_hash, settings.trusted_nodes),
                sends_news=node["tells_us"] == "approved",
                gets_news=node["we_tell"] == "approved",
                waiting=node["waiting"],
            )
        )
    peers += [
        PeerView(one.url.partition("://")[2], one.url, one) for one in activity if not one.rid
    ]
    return sorted(peers, key=lambda peer: (-peer.activity.size, peer.name))


def arrange(peers: list[PeerView]) -> list[PeerPlace]:
    """Put failing and busy peers on an ellipse, whose top is left free for upstream."""
    drawn = sorted(peers, key=lambda peer: not peer.activity.problem)[:MAX_DRAWN]
    largest = max((peer.activity.size for peer in drawn), default=0) or 1
    places = []
    # By name, so that peers stay where they are while their figures change.
    for number, peer in enumerate(sorted(drawn, key=lambda peer: (peer.name, peer.key)), 1):
        angle = math.tau * number / (len(drawn) + 1)
        x, y = 50 + 35 * math.sin(angle), 50 - 36 * math.cos(angle)
        width = 1.5 + 5 * peer.activity.size / largest
        places.append(PeerPlace(peer, round(x, 1), round(y, 1), round(width, 1)))
    return places
