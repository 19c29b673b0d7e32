"""Find peers in the KOI network, in the graph of the running node."""

from __future__ import annotations

import asyncio
import contextlib
import random
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.features.peers.events.rids import IpnsName
from dpip.features.peers.events.trust import is_listed, key_hashes
from dpip.features.peers.operations import contact_url
from dpip.features.peers.peer import PeerLocation
from koinode import RID, KoiError, KoiNetNode
from koinode.errors import ForbiddenAddress
from koinode.network.address import AddressPolicy
from koinode.network.contact import Contact
from koinode.network.dial import dialer
from koinode.protocol.consts import PREFIX
from koinode.protocol.node import NodeType

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from dpip.settings import Settings
    from koinode import Cache, NodeInterface
    from koinode.network.address import Address


class PeerGraph:
    """A `Discovery` of the full nodes in the graph of a KOI node, which `node` returns.

    `dial` connects only to allowed addresses, which include the setting `peer_networks`.
    `is_added` returns whether a RID is that of a peer from `dpip peers add`, and `is_blocked`
    whether a node has been removed, which may have happened on another server.
    """

    def __init__(
        self,
        node: Callable[[], NodeInterface | None],
        settings: Settings,
        is_added: Callable[[str], bool] = lambda _: False,
        is_blocked: Callable[[KoiNetNode], bool] = lambda _: False,
    ) -> None:
        self._is_blocked = is_blocked
        self._node = node
        self._networks = tuple(settings.peer_networks)
        self._trusted = key_hashes(settings.trusted_nodes)
        self._contacts = settings.first_contact
        self._is_added = is_added
        self._contact_timeout = settings.timeouts.first_contact if settings.first_contact else 0.0
        """Seconds for which the first search waits for a first contact to answer."""
        self.dial = dialer(self)

    def own_url(self) -> str:
        """Return the base URL by which peers know this node, or an empty string."""
        node = self._node()
        return (node.identity.profile.base_url or "").removesuffix(PREFIX) if node else ""

    def locations(self) -> list[PeerLocation]:
        """Return the nodes that have a server at an allowed address."""
        if (node := self._node()) is None:
            return []
        addresses = self._addresses(node)
        locations = []
        for rid, profile in node.graph.profiles():
            url = profile.base_url
            is_peer = rid != node.identity.rid and not self._is_blocked(rid)
            if profile.node_type == NodeType.FULL and url and is_peer:
                with contextlib.suppress(KoiError):
                    addresses.check_url(url)
                    # Anybody can send a profile with a trusted key, and choose its name and URL.
                    is_trusted = is_listed(rid, self._trusted) and node.graph.is_first_hand(rid)
                    locations.append(PeerLocation(url.removesuffix(PREFIX), str(rid), is_trusted))
        return locations

    def is_chosen(self, location: PeerLocation) -> bool:
        """Return whether the owner has named a node: by its key, as a contact, or by adding it."""
        if location.is_trusted:
            return True
        if (node := self._node()) is None:
            return False
        is_named = self._is_added(location.rid)
        for written in self._contacts:
            contact = Contact.parse(contact_url(written))
            if location.url + PREFIX == contact.url:
                return True
            # The URL in a node's profile may differ from the one in the setting.
            answered = node.network.caller.peers.get(contact.url)
            rid = contact.rid or (answered.rid if answered else None)
            is_named = is_named or (rid is not None and str(rid) == location.rid)
        if not is_named:
            return False
        # Until a node has spoken for itself, its profile may be a stranger's, with another URL.
        named = RID.from_string(location.rid)
        return isinstance(named, KoiNetNode) and node.graph.is_first_hand(named)

    async def search(self) -> None:
        """Wait for the first contact, once. After that the KOI node learns of others by itself."""
        seconds, self._contact_timeout = self._contact_timeout, 0.0
        for _ in range(int(seconds / 0.05)):
            if self.locations():
                return
            await asyncio.sleep(0.05)

    async def aclose(self) -> None:
        """Do nothing: the KOI node has an owner of its own."""

    def peers_for_heads(self, names: Sequence[str]) -> list[str]:
        """Return base URLs of peers, those first that announced heads of these IPNS names."""
        urls = [url for name in names for url in self.ordered_peers(IpnsName(name))[:1]]
        return list(dict.fromkeys([*urls, *self.ordered_peers(None)]))

    def ordered_peers(self, rid: RID | None) -> list[str]:
        """Return base URLs of peers, the one that announced `rid` first, the others at random."""
        node = self._node()
        announcer = _announcer(node, rid) if node and rid else None
        locations = self.locations()
        locations.sort(key=lambda one: (one.rid != announcer, random.random()))
        return [one.url for one in locations]

    def check_address(self, address: Address, host: str, port: int) -> None:
        """Raise ForbiddenAddress for an address that this node may not call."""
        node = self._node()
        if node is None:
            raise ForbiddenAddress(f"{host}: this node is not connected to a network")
        self._addresses(node).check_address(address, host, port)

    def _addresses(self, node: NodeInterface) -> AddressPolicy:
        policy = AddressPolicy.for_node(
            node.identity.profile.base_url,
            allowed=self._networks,
            named=tuple(Contact.parse(contact_url(written)).url for written in self._contacts),
        )
        return replace(policy, local=node.network.is_local)


def _announcer(node: NodeInterface, rid: RID) -> str | None:
    cache: Cache = node.cache  # type: ignore[assignment]
    record = cache.record(rid)
    return None if record is None else record.source
