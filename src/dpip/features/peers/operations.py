"""What `dpip peers add` and `remove` do in a running node.

Each command blocks, returns the RID that it was about, and raises PeerCommandFailed.
"""

from __future__ import annotations

from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from koinode import EventType, KoiError, KoiNetNode
from koinode.network.contact import Contact
from koinode.protocol.consts import PREFIX

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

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
    on_failure = ExitStack()

    async def introduce() -> KoiNetNode | None:
        peer = await network.caller.peer(contact.rid, contact.url)
        if peer.rid is not None and peer.rid in blocked:
            blocked.remove(peer.rid)  # or its response would be ignored
            on_failure.callback(blocked.add, peer.rid)
        await network.caller.introduce(peer, again=True)
        for _ in range(int(seconds / POLL_INTERVAL)):
            rid = peer.rid or network.caller.node_at(contact.url)
            if rid is not None and network.graph.get_node_profile(rid) is not None:
                return rid
            await runner.sleep(POLL_INTERVAL)
        return None

    with on_failure:
        rid = runner.call(introduce())
        if rid is None:
            raise PeerCommandFailed(
                f"{contact.url} has not responded to the introduction",
                hint="that node has to call this one back: check `host` and `public_url` here; in"
                " a private network, both nodes need the setting peer_networks",
            )
        on_failure.pop_all()
    return str(rid)


@_koi_errors()
def disconnect(own: NodeInterface, blocked: BlockedNodes, added: Iterable[str], text: str) -> str:
    """Disconnect from a peer, and ignore it until it is added again."""
    nodes = _find(own, added, text) or _without_profile(own, blocked, text)
    if len({node.id for node in nodes}) > 1:
        raise PeerCommandFailed(
            f"several nodes claim {text[:200]!r}: {', '.join(map(str, nodes))}",
            hint="remove them by their RIDs",
        )
    blocked.add(nodes[0])
    forget_blocked(own, blocked)
    return str(nodes[0])


@_koi_errors()
def forget_blocked(own: NodeInterface, blocked: BlockedNodes) -> None:
    """Delete the profiles and subscriptions of the nodes that were removed, on any server."""
    for node, _ in own.graph.profiles():
        if node in blocked and node != own.identity.rid:
            for edge in own.graph.edges_of(node):
                own.processor.handle(rid=edge, event_type=EventType.FORGET)
            own.processor.handle(rid=node, event_type=EventType.FORGET)


def _find(own: NodeInterface, added: Iterable[str], text: str) -> list[KoiNetNode]:
    """Return the known nodes that have this RID, this key hash at its end, or this URL."""
    known = {rid for rid, _ in own.graph.profiles()} | set(map(_node_named, added))
    found = {rid for rid in known if text in {str(rid), rid.id}}
    if "://" in text:
        found.update(own.graph.nodes_at(contact_url(text)), own.graph.nodes_at(text))
    return sorted(found - {own.identity.rid}, key=str)


def _without_profile(own: NodeInterface, blocked: BlockedNodes, text: str) -> list[KoiNetNode]:
    """Return the node with a key, because a peer can withdraw its profile and return later."""
    with suppress(KoiError):
        node = _node_named(text)
        if node.names_key and node.id != own.identity.rid.id and node not in blocked:
            return [node]
    raise LookupError(f"unknown node: {text[:200]!r}")


def _node_named(text: str) -> KoiNetNode:
    """Return the node with a RID or a key hash."""
    reference = text.removeprefix(f"{KoiNetNode.text}:")
    return KoiNetNode(reference) if "+" in reference else KoiNetNode("peer", reference)


def contact_url(contact: str) -> str:
    """Return a contact (URL or RID@URL) with the path prefix of KOI-net, which may be omitted."""
    contact = contact.rstrip("/")
    return contact if contact.endswith(PREFIX) else contact + PREFIX
