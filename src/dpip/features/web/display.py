"""The filters of the templates: sizes, times and names for people."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any

from dpip.base.units import counted, format_ago, format_size
from dpip.features.guard.rules import issuer_name, moment

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.features.peers.peer import PeerStatus

_ORIGINS = {
    "upstream": "from upstream",
    "peer": "from a peer",
    "upload": "uploaded",
    "disk": "found on disk",
    "pip-cache": "from pip's cache",
}


def peer_name(peer: PeerStatus) -> str:
    """Return what a node of the KOI network calls itself, and the address of any other peer."""
    if not peer.rid:
        return peer.url.partition("://")[2]
    return peer.rid.split(":", 2)[-1].rpartition("+")[0][:60] or "unnamed"


FILTERS: dict[str, Callable[..., Any]] = {
    "ago": format_ago,
    "counted": counted,
    "issuer": issuer_name,
    "moment": moment,
    "number": "{:,}".format,
    "origin": lambda origin: _ORIGINS.get(origin, origin),
    "peer_name": peer_name,
    "quote": shlex.quote,
    "size": format_size,
}
