"""What a node tells commands about its peers."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypedDict, cast

from dpip.ipc.admin import AdminCommand
from dpip.ipc.answers import Health, ServiceHealth

if TYPE_CHECKING:
    from dpip.features.peers.peer import PeerStatus


class PeerJson(TypedDict):
    """A `PeerStatus`."""

    url: str | None
    rid: str | None
    files: int
    size: int
    failures: int
    problem: str
    other_urls: list[str]


def peer_json(peer: PeerStatus) -> PeerJson:
    """Return the JSON form of a peer."""
    return {
        "url": peer.url,
        "rid": peer.rid,
        "files": peer.files,
        "size": peer.size,
        "failures": peer.failures,
        "problem": peer.problem,
        "other_urls": peer.other_urls,
    }


class PeerHealth(ServiceHealth, total=False):
    """What `/healthz` says about peers. Only the owner gets `peer_list`."""

    peers_failing: int
    bytes_from_peers: int
    peer_bytes_received: int
    files_from_deltas: int
    bytes_from_deltas: int
    delta_bytes_received: int
    bytes_saved_by_deltas: int
    bytes_wasted: int
    hash_mismatches: int
    peer_list: list[PeerJson]


def peer_health(health: Health) -> PeerHealth:
    """Return `/healthz` with the keys of this feature, which the type of the core cannot name."""
    return cast("PeerHealth", health)


# Both answer with the RID of the peer.
ADD_PEER: AdminCommand[str] = AdminCommand("add_peer")
REMOVE_PEER: AdminCommand[str] = AdminCommand("remove_peer")
