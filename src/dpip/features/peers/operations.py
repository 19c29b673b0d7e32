"""What `dpip peers add` and `remove` do in a running node.

Each command blocks, returns the RID that it was about, and raises PeerCommandFailed.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from koinode import EventType, KoiError, KoiNetNode
from koinode.network.contact import Contact
from koinode.protocol.consts import PREFIX

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.features.peers.blocked_nodes import BlockedNodes
    from koinode import NodeInterface

POLL_INTERVAL = 0.25


class PeerCommandFailed(DpipError):
    """The node could not add or remove a peer."""

    slug = "peer-command-failed"


@contextmanager
def _koi_errors() -> Iterator[None]:
    try:
        yield
    except (KoiError, LookupError, ValueError) as error:
        raise PeerCommandFailed(str(error)) from None


@_koi_errors()
def connect(own: NodeInterface, blocked: BlockedNodes, text: str, seconds: float) -> str:
    """Connect to a peer at URL or RID@URL, which has `seconds` to respond."""
    contact = Contact.parse(contact_url(text))
    runner, network = own.network.runner, own.network

    async def introduce() -> KoiNetNode | None:
        peer = await network.caller.peer(contact.rid, contact.url)
        if peer.rid is not None:
            blocked.remove(peer.rid)
        await network.caller.introduce(peer, again=True)
        for _ in range(int(seconds / POLL_INTERVAL)):
            rid = peer.rid or network.caller.node_at(contact.url)
            if rid is not None and network.graph.get_node_profile(rid) is not None:
                return rid
            await runner.sleep(POLL_INTERVAL)
        return None

    rid = runner.call(introduce())
    if rid is None:
        raise PeerCommandFailed(
            f"{contact.url} has not responded to the introduction",
            hint="that node has to call this one back: check `host` and `public_url` here; in a"
            " private network, both nodes need the setting peer_networks",
        )
    return str(rid)


@_koi_errors()
def disconnect(own: NodeInterface, blocked: BlockedNodes, text: str) -> str:
    """Disconnect from a peer, and ignore it until it is added again."""
    node = _find(own, text)
    blocked.add(node)
    for edge in own.graph.edges_of(node):
        own.processor.handle(rid=edge, event_type=EventType.FORGET)
    own.processor.handle(rid=node, event_type=EventType.FORGET)
    return str(node)


def _find(own: NodeInterface, text: str) -> KoiNetNode:
    """Return a node by its RID, the key hash at its end, or its URL."""
    for rid, profile in own.graph.profiles():
        url = (profile.base_url or "").removesuffix(PREFIX).rstrip("/")
        if rid != own.identity.rid and text.rstrip("/") in {str(rid), rid.id, url}:
            return rid
    raise LookupError(f"unknown node: {text[:200]!r}")


def contact_url(contact: str) -> str:
    """Return a contact (URL or RID@URL) with the path prefix of KOI-net, which may be omitted."""
    contact = contact.rstrip("/")
    return contact if contact.endswith(PREFIX) else contact + PREFIX
